//! `steerdns diff`

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use serde_json::json;

use super::drill::{Format, Kind, ROUNDING, answered, percent, too_many};
use super::paper::{Failure, Paper};
use super::revision::Revision;
use super::running::Running;
use super::{Config, failed, print};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::files::diagnostic::render;
use crate::files::read::{FileSystem, parent_directory};
use crate::files::validate::ValidatedConfig;
use crate::health::check::leaf_checks;
use crate::health::detection_bound::DetectionBound;
use crate::insight::expectation::spec::Expectation;
use crate::io::load::disk::local_file_system;
use crate::io::load::{ConfigLoader, LoadedConfig};
use crate::io::state;
use crate::places::geo::location_table::LocationTable;
use crate::serving::dynamic::DynamicZones;
use crate::serving::impact::baseline::{DemandModel, ImpactBaseline};
use crate::serving::impact::change::{ChangeReport, DiffSide};
use crate::serving::impact::report::ImpactScore;
use crate::serving::plan::Plan;

/// Shows what a change of the files does to viewers: how many move to another cluster, and from where; which records, services and nodes
/// are new, changed or gone; and which promises break. Reads both versions as `serve` would, and asks the running server only with --live.
#[derive(Debug, clap::Args)]
pub(super) struct Diff {
    /// The old version: a directory with a steerdns.toml, such a file, or a git revision
    #[arg(default_value = "HEAD")]
    old: String,
    /// The new version, likewise; by default the files on the disk
    new: Option<String>,
    /// Working copy of the repository that zones come from, where steerdns.toml has `[git]`
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// In which format the report is printed
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Show shares of queries, too, by how often the running server answered with each cluster
    #[arg(long)]
    live: bool,
    /// How full the fullest cluster is assumed to be, in percent of its `capacity`
    #[arg(long, value_name = "PERCENT", default_value = "70%", value_parser = percent)]
    peak: f64,
    /// Fail if more than this share of a service's clients move to another cluster; with --live, of its queries
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    fail_if_moved: Option<f64>,
    /// Fail if a promise breaks that the old version kept, e.g. that every client gets an answer
    #[arg(long)]
    fail_if_broken: bool,
    #[command(flatten)]
    config: Config,
}

/// One of the two versions of the files, compiled.
struct World {
    plan: Arc<Plan>,
    places: LocationTable,
    zones: Vec<(Name, Vec<Record>)>,
    paper: Paper,
    /// The server's state directory.
    state: PathBuf,
    /// Expectations that do not hold, as sentences.
    unexpected: Vec<String>,
    /// The question of each expectation, and the name in it.
    expects: BTreeMap<String, Name>,
}

impl Diff {
    pub(super) fn run(self) -> ExitCode {
        match self.compare() {
            Ok(code) => code,
            Err(what) => failed(what),
        }
    }

    fn compare(&self) -> Result<ExitCode, String> {
        let old = self.world(&self.old)?;
        let new = match &self.new {
            Some(new) => self.world(new)?,
            None => World::of(&self.config.file(), self.tree(), local_file_system())?,
        };
        let counts = if self.live { Some(answered(&Running::of(self.config.named.clone()))?) } else { None };
        let mut change = ChangeReport::new(&old.side(), &new.side(), counts.as_ref());
        if !change.is_empty() {
            change.broken.extend(self.broken(&old, &new));
        }
        change.broken.extend(new.lost_expectations(&old));
        if old.plan.accepts_updates() {
            // Only where the server's state directory is at hand, as on a nameserver.
            let journal = state::read_journal(&new.state).journal;
            change.broken.extend(
                DynamicZones::from_journal(&journal, &old.plan).describe_lost_records(&old.plan, &new.plan),
            );
        }
        match self.format {
            Format::Text => print(change.format_text()),
            Format::Markdown => print(change.format_markdown()),
            Format::Json => {
                let mut json = json!(change);
                json["summary"] = change.summary().into();
                print(serde_json::to_string_pretty(&json).unwrap_or_default() + "\n")
            }
        };
        let reasons = self.wrong(&change);
        for reason in &reasons {
            eprintln!("steerdns: {reason}");
        }
        Ok(if reasons.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn tree(&self) -> Option<&Path> {
        self.tree.as_deref()
    }

    /// Reads the version that an argument names.
    fn world(&self, name: &str) -> Result<World, String> {
        let path = Path::new(name);
        let config = &self.config.file();
        let file = config.file_name().ok_or("--config is no file")?;
        if path.is_dir() {
            return World::of(&path.join(file), None, local_file_system());
        }
        if path.is_file() {
            return World::of(path, None, local_file_system());
        }
        let directory = self.tree().unwrap_or(parent_directory(config));
        let directory: PathBuf = fs::canonicalize(directory)
            .map_err(|error| format!("`{}` cannot be read: {error}", directory.display()))?;
        let revision = Revision::open(&directory, name)?;
        let of =
            FileSystem { read_file: &|path| revision.file(path), list_dir: &|path| revision.names(path) };
        let (config, tree) = match &self.tree {
            Some(_) => (config.clone(), Some(&*directory)),
            None => (directory.join(file), None),
        };
        World::of(&config, tree, of).map_err(|what| format!("{} does not load:\n{what}", revision.shown()))
    }

    /// The promises that the new version breaks, and that the old one kept or broke for fewer clients: expectations,
    /// N-1, and the one-TTL promise.
    fn broken(&self, old: &World, new: &World) -> Vec<String> {
        let mut broken: Vec<String> = Vec::new();
        let held = slow(&old.plan);
        broken.extend(
            slow(&new.plan).into_iter().filter(|(name, _)| !held.contains_key(name)).map(|(_, what)| what),
        );
        let is_new = |what: &&String| !old.unexpected.contains(what);
        broken.extend(new.unexpected.iter().filter(is_new).map(|what| format!("an expectation: {what}")));
        let before =
            ImpactBaseline::new(&old.paper.before, &old.places, &DemandModel::AddressSpace, self.peak);
        // The change does not alter how much clients ask for.
        let after = before.build_comparable(&new.paper.before, &new.places);
        let [was, is] = [(old, &before), (new, &after)].map(|(world, stage)| world.paper.failing(stage));
        let [olds, mut news] = [(old, &was), (new, &is)].map(|(world, failing)| {
            let all = Kind::ALL.into_iter().flat_map(|kind| kind.all(&world.plan.inventory));
            failing.each(all.collect())
        });
        let olds: HashMap<String, ImpactScore> =
            olds.into_iter().map(|failure| (failure.target.to_string(), failure.sums)).collect();
        for Failure { target, sums } in &news {
            let unanswered = olds.get(&target.to_string()).map_or(0.0, |sums| sums.unanswered);
            if sums.unanswered > unanswered + ROUNDING {
                let [is, was] = [sums.unanswered, unanswered].map(|share| format!("{:.1} %", share * 100.0));
                broken.push(format!(
                    "with {target} down, {is} of a service's clients are not answered ({was} before)"
                ));
            }
        }
        news.retain(|failure| failure.sums.overload > 0.0);
        for killed in is.gravest(news) {
            let is_old = olds.contains_key(&killed.to_string());
            let kill = std::slice::from_ref(&killed);
            let (before, impact) = (is_old.then(|| was.impact(kill)), is.impact(kill));
            let before = before.as_ref();
            for over in impact.overloaded_clusters() {
                let was = before.and_then(|impact| {
                    impact.clusters.iter().find(|of| of.cluster == over.cluster && !of.is_overloaded())
                });
                let is_new = before.is_none() || was.is_some();
                if is_new {
                    let of =
                        |full: Option<f64>| full.map_or("-".into(), |full| format!("{:.0} %", full * 100.0));
                    broken.push(format!(
                        "with {killed} down, {} carries {} of its capacity ({} before)",
                        over.cluster,
                        of(over.full_after),
                        of(was.and_then(|was| was.full_after)),
                    ));
                }
            }
        }
        broken
    }

    /// Why the --fail-if options reject a change.
    fn wrong(&self, change: &ChangeReport) -> Vec<String> {
        let mut wrong = Vec::new();
        if let Some(of) = change.most_moved_group() {
            let (moved, what) = match change.queries {
                Some(queries) => (queries, "the queries for"),
                None => (change.moved, "the clients of"),
            };
            wrong.extend(too_many(self.fail_if_moved, moved, &format!("{what} {}", of.format_names())));
        }
        if self.fail_if_broken {
            wrong.extend(change.broken.iter().cloned());
        }
        wrong
    }
}

impl World {
    /// Expectations of the old version that the new one no longer has, as sentences.
    fn lost_expectations(&self, old: &World) -> Vec<String> {
        let mut gone: BTreeMap<&Name, usize> = BTreeMap::new();
        for (_, name) in old.expects.iter().filter(|(question, _)| !self.expects.contains_key(*question)) {
            *gone.entry(name).or_default() += 1;
        }
        let sentence = |(name, count): (&Name, usize)| match count {
            1 => format!("an expectation of {name} is gone"),
            _ => format!("{count} expectations of {name} are gone"),
        };
        gone.into_iter().map(sentence).collect()
    }

    fn side(&self) -> DiffSide<'_> {
        let World { places, zones, paper, .. } = self;
        DiffSide { snapshot: &paper.before, locations: places, zones, format_record: &render::format_record }
    }

    /// Reads the files that `config` names from `disk`, and those that come from a repository from `tree`.
    fn of(config: &Path, tree: Option<&Path>, disk: FileSystem<'_>) -> Result<World, String> {
        let (zones, expects) = (Cell::default(), Cell::default());
        let adjust = |linked: &mut ValidatedConfig| {
            let all = linked.expectations.iter().map(|written| &written.expectation);
            // An expectation of another answer to the same question replaces the old one.
            let asked =
                |of: &Expectation| format!("{:?}", (&of.name, of.family, of.known_by, &of.clients, &of.down));
            expects.set(all.map(|of| (asked(of), of.name.clone())).collect());
            let all = linked.parts.zones.iter();
            zones.set(all.map(|zone| (zone.origin.clone(), zone.records.clone())).collect());
        };
        let loaded = ConfigLoader {
            working_copy: tree,
            adjust: &adjust,
            ..ConfigLoader::from_file_system(disk, config)
        }
        .load();
        let loaded =
            loaded.map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full))?;
        let LoadedConfig { server, plan, locations: places, expectations: expected, .. } = loaded;
        let (plan, places) = (Arc::new(plan), places.unwrap_or_else(LocationTable::new_empty));
        let paper = Paper::new(&plan, &[]);
        let unexpected = expected.failures.into_iter().map(|issue| issue.message).collect();
        let (zones, expects) = (zones.into_inner(), expects.into_inner());
        Ok(World { plan, places, zones, paper, state: server.state, unexpected, expects })
    }
}

/// Services whose answers may hold a silently dead node for longer than their TTL: a sentence for each, by name.
fn slow(plan: &Plan) -> BTreeMap<String, String> {
    let services = plan.services.iter().filter(|service| !service.is_exposed);
    let slow = services.filter_map(|service| {
        let clusters = &plan.policies[usize::from(service.policy.0)].clusters;
        let own = clusters.iter().filter_map(|id| plan.inventory.cluster(*id).check);
        let checks = service.check.map_or_else(|| own.collect::<Vec<_>>(), |check| vec![check]);
        let probing = checks.into_iter().flat_map(|check| leaf_checks(&plan.checks, check));
        let worst =
            probing.map(|id| DetectionBound::worst_case(&plan.checks[usize::from(id.0)]).total()).max()?;
        (worst.as_secs_f64() > f64::from(service.ttl_secs)).then(|| {
            let [name, ttl_s] = [service.owner.to_string(), service.ttl_secs.to_string()];
            let what = format!(
                "a silent death at {name} may go unseen for {:.1} s: longer than its TTL of {ttl_s} s",
                worst.as_secs_f64()
            );
            (name, what)
        })
    });
    slow.collect()
}
