//! `steerdns diff`: shows how a configuration change affects clients.

use std::cell::{Cell, LazyCell};
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use serde_json::json;

use super::answer_weights::AnswerWeights;
use super::audience_args::AudienceArgs;
use super::event_forecast::EventForecast;
use super::git_revision::GitRevision;
use super::impact_args::{FailureDomain, ROUNDING_TOLERANCE, check_moved_limit, parse_percent};
use super::live_notes::LiveNotes;
use super::live_server::LiveServer;
use super::redundancy::{OldKeys, find_worse_failures};
use super::simulation::{DEFAULT_PEAK_UTILIZATION, SimulationBaseline, skip_expectations};
use super::stored_nodes::StoredNodes;
use crate::cli::support::control_client::ControlClient;
use crate::cli::support::output::{ImpactFormat, format_full_diagnostics};
use crate::cli::{default_config_path, print_stderr_line, report_failure, write_stdout};
use steerdns_config::diagnostic::render;
use steerdns_config::read::{FileSystem, parent_directory};
use steerdns_config::server::{RemovalPolicy, ServerConfig};
use steerdns_config::validate::{MaskedNames, ValidatedConfig};
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::impact::route_succession::find_dropped_services;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::effective_settings::EffectiveSettings;
use steerdns_core::authority::publisher::simulate_balance::describe_load_reporting;
use steerdns_core::base::markdown::escape_sentence;
use steerdns_core::base::text::join_truncated;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;
use steerdns_core::health::check::leaf_checks;
use steerdns_core::health::detection_bound::DetectionBound;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::expectation::evaluate::{ExpectationResult, evaluate_expectations};
use steerdns_core::observability::expectation::spec::Expectation;
use steerdns_core::steering::path_trouble::remove_trouble;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::load::disk::local_file_system;
use steerdns_io::load::{ConfigLoader, EarlierLoad, LoadedConfig, find_clone};
use steerdns_io::state;

/// Maximum number of services that the note on dropped load names. The rest are only counted.
const DROPPED_LISTED_MAX: usize = 5;
/// How many commits before an invalid old version are tried.
const ANCESTORS_MAX: usize = 20;
const SERVER_SETTINGS_NOTE: &str = "nameservers with `[git]` do not take server settings from the repository, so change their own steerdns.toml too";

/// Show how a configuration change affects clients.
///
/// Reports how many clients move to another cluster and where they are located. Also lists the records,
/// services and nodes that are added, changed or removed, and any guarantees that the change breaks. Loads
/// both versions as `serve` would, and contacts the running server only if --live is set.
#[derive(Debug, clap::Args)]
pub(crate) struct DiffArgs {
    /// Old version: a directory that contains steerdns.toml, the path of that file, or a Git revision
    #[arg(default_value = "HEAD")]
    old: String,
    /// New version, in the same forms as OLD [default: the configuration on disk]
    new: Option<String>,
    /// Working copy of the zones repository, if steerdns.toml has a `[git]` table
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = ImpactFormat::Text)]
    format: ImpactFormat,
    /// Start from the running server's current health, overrides and inventory nodes, and also show the share
    /// of queries affected, based on how often it has recently returned each cluster
    #[arg(long)]
    live: bool,
    /// Assumed utilization of each cluster that has clients in the old version, as a percentage of its `capacity`
    /// [default: 70%]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    peak: Option<f64>,
    #[command(flatten)]
    event: AudienceArgs,
    /// Fail if more than this percentage of a service's clients move to another cluster; clients are counted
    /// both by IP address and by cluster size, or by queries with --live
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    fail_if_moved: Option<f64>,
    /// Fail if the new version breaks a guarantee that the old version met, such as that every client gets an
    /// answer
    #[arg(long)]
    fail_if_broken: bool,
    #[command(flatten)]
    server: ControlClient,
}

/// One of the two configuration versions being compared, compiled.
struct ConfigVersion {
    plan: Arc<Plan>,
    /// The plan without stored nodes, to which expectations apply.
    configured_plan: Arc<Plan>,
    locations: LocationTable,
    geo_fingerprint: u64,
    zones: Vec<(Name, Vec<Record>)>,
    simulation: SimulationBaseline,
    /// The server's state directory.
    state_dir: PathBuf,
    /// The settings of steerdns.toml that affect routing or reloads.
    settings: BTreeMap<&'static str, String>,
    effective_settings: EffectiveSettings,
    masked_names: MaskedNames,
    /// A message for each error that fails a reload but not a start. In the old version, it omits failed `expectations`.
    reload_errors: Vec<String>,
    expectations: Vec<Expectation>,
}

#[derive(Clone, Copy)]
enum VersionRole<'v> {
    Old,
    /// Reuses the unchanged parts of the old version.
    New(EarlierLoad<'v>),
}

impl DiffArgs {
    pub(crate) fn run(mut self) -> ExitCode {
        self.server.args.is_config_a_checkout = true;
        self.compare_versions().unwrap_or_else(report_failure)
    }

    fn config_path(&self) -> PathBuf {
        self.server.args.explicit_path.clone().unwrap_or_else(default_config_path)
    }

    fn compare_versions(&self) -> Result<ExitCode, String> {
        let (mut old, base_note) = self.load_old_version()?;
        let role = VersionRole::New(old.as_earlier_load());
        let mut new = match &self.new {
            Some(new) => self.load_version(new, role)?,
            None => self.load_files(&self.config_path(), self.tree.as_deref(), local_file_system(), role)?,
        };
        let live = self.live.then(|| LiveServer::fetch(&self.server)).transpose()?;

        // Both versions get the same nodes, so that only the configuration differs.
        let live_nodes = live.as_ref().map(LiveServer::inventory_nodes);
        let is_from_disk = live_nodes.is_none();
        let mut stored = live_nodes.unwrap_or_else(|| StoredNodes::read(&new.state_dir));
        if is_from_disk && stored.is_empty() && old.state_dir != new.state_dir {
            stored = StoredNodes::read(&old.state_dir);
        }
        stored.follow_renames(&old.plan, &new.plan);
        if is_from_disk {
            stored.print_notes(&new.plan);
        }
        old.add_stored_nodes(&stored);
        new.add_stored_nodes(&stored);

        let weights =
            if self.live { AnswerWeights::fetch(&self.server)? } else { AnswerWeights::AddressSpace };
        let overlays = &mut MapOverlays::new(&new.locations);
        let mut change = ChangeReport::new(&old.as_side(), &new.as_side(), weights.by_cluster(), overlays);
        let is_steered_alike =
            change.moves.is_empty() && change.gone.is_empty() && new.has_same_steering(&old);
        if !is_steered_alike || !change.is_empty() {
            change.broken.extend(new.find_regressions(&old));
        }
        if !is_steered_alike {
            change.broken.extend(self.find_lost_redundancy(&old, &new, overlays));
        }
        let forecasts = self.forecast_event(&old, &new, overlays)?;
        if let [Some(before), Some(after)] = &forecasts {
            change.broken.extend(after.describe_regression(before));
        }
        let notes = live.map(|live| apply_live_state(&mut change, live, [&old, &new], &weights, overlays));

        change.compare_effective_settings(&old.effective_settings, &new.effective_settings);
        change.compare_settings(&old.settings, &new.settings);
        change.broken.extend(new.newly_masked_names(&old));
        change.broken.extend(new.removed_expectations(&old));
        if old.plan.accepts_updates() {
            // This works only where the server's state directory is available, as on a nameserver.
            let journal = state::read_journal(&new.state_dir).journal;
            change.broken.extend(
                DynamicZones::from_journal(&journal, &old.plan).describe_lost_records(&old.plan, &new.plan),
            );
        }

        if let Some(notes) = &notes {
            notes.print_header(self.format);
        }
        match self.format {
            ImpactFormat::Text => write_stdout(change.format_text()),
            ImpactFormat::Markdown => write_stdout(change.format_markdown()),
            ImpactFormat::Json => {
                let mut json = json!(change);
                json["summary"] = change.summary().into();
                if let [before, Some(after)] = &forecasts {
                    json["audience"] = json!({ "old": before, "new": after });
                }
                if let Some(notes) = &notes {
                    json["live"] = json!(notes);
                }
                write_stdout(serde_json::to_string_pretty(&json).unwrap_or_default() + "\n")
            }
        }
        for (forecast, prefix) in forecasts.iter().zip(["Old version. ", "New version. "]) {
            if let Some(forecast) = forecast.as_ref().filter(|_| self.format != ImpactFormat::Json) {
                write_stdout(forecast.format_report(prefix, self.format));
            }
        }

        let git_note = (!change.settings.is_empty()).then(|| SERVER_SETTINGS_NOTE.to_owned());
        for note in [base_note, git_note, describe_dropped_load(&old.plan, &new.plan)].into_iter().flatten() {
            print_note(&note, self.format);
        }

        let reasons = self.threshold_violations(&change);
        for reason in &reasons {
            print_stderr_line(format_args!("steerdns: {reason}"));
        }
        Ok(if reasons.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Nameservers reject an invalid commit, so its repair is compared with the last valid one. A note then says so.
    fn load_old_version(&self) -> Result<(ConfigVersion, Option<String>), String> {
        let error = match self.load_version(&self.old, VersionRole::Old) {
            Ok(version) => return Ok((version, None)),
            Err(error) if Path::new(&self.old).exists() => return Err(error),
            Err(error) => error,
        };

        for generation in 1..=ANCESTORS_MAX {
            let ancestor = format!("{}~{generation}", self.old);
            if let Ok(version) = self.load_version(&ancestor, VersionRole::Old) {
                let note = format!(
                    "`{}` is invalid, so the old version is `{ancestor}`, the last valid one",
                    self.old
                );
                return Ok((version, Some(note)));
            }
        }
        Err(error)
    }

    /// `name` is a directory, a steerdns.toml, or a git revision.
    fn load_version(&self, name: &str, role: VersionRole<'_>) -> Result<ConfigVersion, String> {
        let path = Path::new(name);
        let config = &self.config_path();
        let file = config.file_name().ok_or("--config must be the path of a file")?;
        if path.is_dir() {
            return self.load_files(&path.join(file), None, local_file_system(), role);
        }
        if path.is_file() {
            return self.load_files(path, None, local_file_system(), role);
        }
        let directory = self.tree.as_deref().unwrap_or(parent_directory(config));
        let directory: PathBuf = fs::canonicalize(directory)
            .map_err(|error| format!("cannot read `{}`: {error}", directory.display()))?;
        let revision = GitRevision::open(&directory, name)?;
        let revision_fs = FileSystem {
            read_file: &|path| revision.read_file(path),
            list_dir: &|path| revision.list_dir(path),
        };
        let (config, tree) = match &self.tree {
            Some(_) => (config.clone(), Some(&*directory)),
            None => (directory.join(file), None),
        };
        self.load_files(&config, tree, revision_fs, role).map_err(|message| {
            format!("cannot load the configuration at commit {}:\n{message}", revision.short_id())
        })
    }

    /// Simulates every single failure, which takes most of the command's time.
    fn find_lost_redundancy(
        &self,
        old: &ConfigVersion,
        new: &ConfigVersion,
        overlays: &mut MapOverlays<'_>,
    ) -> Vec<String> {
        let before = old.assume_load(self.peak.unwrap_or(DEFAULT_PEAK_UTILIZATION));
        let after = before.build_comparable(&new.simulation.snapshot, overlays);
        let old_simulator = old.simulation.failure_simulator(&before);
        let new_simulator = new.simulation.failure_simulator(&after);
        find_worse_failures((&old.plan.inventory, &old_simulator), (&new.plan.inventory, &new_simulator))
    }

    /// Returns the forecasts for the old and the new version, if there is an audience. The old one may lack the service or
    /// its capacities, and then has none.
    fn forecast_event(
        &self,
        old: &ConfigVersion,
        new: &ConfigVersion,
        overlays: &mut MapOverlays<'_>,
    ) -> Result<[Option<EventForecast>; 2], String> {
        if self.event.audience.is_none() {
            return Ok([None, None]);
        }

        let (before, after) = match self.peak {
            Some(peak) => {
                let before = old.assume_load(peak);
                let after = before.build_comparable(&new.simulation.snapshot, overlays);
                (before, after)
            }
            None => (
                ImpactBaseline::new_idle(&old.simulation.snapshot),
                ImpactBaseline::new_idle(&new.simulation.snapshot),
            ),
        };
        Ok([old.forecast_event(&self.event, before).ok(), Some(new.forecast_event(&self.event, after)?)])
    }

    fn threshold_violations(&self, change: &ChangeReport) -> Vec<String> {
        let measures = match change.queries {
            Some(queries) => vec![(change.most_moved_group(), queries, "the queries for", "")],
            None => vec![
                (change.most_moved_group(), change.moved, "the clients of", " (counted by address)"),
                (
                    change.most_moved_group_by_size(),
                    change.by_size,
                    "the clients of",
                    " (weighted by cluster size)",
                ),
            ],
        };

        let mut violations = Vec::new();
        for (group, moved, subject, basis) in measures {
            let Some(group) = group else { continue };
            let violation =
                check_moved_limit(self.fail_if_moved, moved, &format!("{subject} {}", group.format_names()));
            violations.extend(violation.map(|message| message + basis));
        }
        if self.fail_if_broken {
            violations.extend(change.broken.iter().cloned());
        }
        violations
    }
}

impl ConfigVersion {
    fn assume_load(&self, peak: f64) -> ImpactBaseline<'_> {
        ImpactBaseline::new(&self.simulation.snapshot, &self.locations, &DemandModel::ClusterSize, peak)
    }

    fn forecast_event<'v>(
        &'v self,
        event: &AudienceArgs,
        mut stage: ImpactBaseline<'v>,
    ) -> Result<EventForecast, String> {
        event.add_to(&mut stage, &self.simulation.snapshot.plan, &self.locations)?;
        Ok(EventForecast::new(&self.simulation, &stage, &[], FailureDomain::Cluster, true))
    }

    fn add_stored_nodes(&mut self, stored: &StoredNodes) {
        if !stored.is_empty() {
            self.plan = stored.apply_to(&self.plan);
            self.simulation = SimulationBaseline::new(&self.plan, &[]);
        }
    }

    /// Returns whether both versions have the same inputs for a simulated failure. Static records are not among those.
    fn has_same_steering(&self, old: &ConfigVersion) -> bool {
        self.effective_settings == old.effective_settings
            && self.geo_fingerprint == old.geo_fingerprint
            && describe_load_reporting(&self.plan) == describe_load_reporting(&old.plan)
    }

    /// Describes the expectations that now fail, and the services that no longer detect a failure within one TTL.
    fn find_regressions(&self, old: &ConfigVersion) -> Vec<String> {
        let mut regressions: Vec<String> = Vec::new();
        let already_slow = slow_detection_services(&old.plan);
        regressions.extend(
            slow_detection_services(&self.plan)
                .into_iter()
                .filter(|(name, _)| !already_slow.contains_key(name))
                .map(|(_, message)| message),
        );

        let old_failures = LazyCell::new(|| old.find_failed_expectations());
        for message in &self.reload_errors {
            if !old.reload_errors.contains(message) && !old_failures.contains(message) {
                regressions.push(format!("failed expectation: {message}"));
            }
        }
        regressions
    }

    fn find_failed_expectations(&self) -> Vec<String> {
        let expectations: Vec<&Expectation> = self.expectations.iter().collect();
        let results = evaluate_expectations(
            &self.configured_plan,
            &expectations,
            Some(&self.locations),
            Instant::now(),
        );
        let messages = results.into_iter().filter_map(|result| match result {
            ExpectationResult::Failed { message, .. } => Some(message),
            ExpectationResult::Passed | ExpectationResult::Inconclusive(_) => None,
        });
        messages.collect()
    }

    /// Returns a message for each name that has lost expectations since `old`.
    fn removed_expectations(&self, old: &ConfigVersion) -> Vec<String> {
        // An expectation with a different answer to the same query replaces the old one, also across a rename.
        let old_keys = OldKeys::new(&old.plan.inventory, &self.plan.inventory);
        let mut queries = HashSet::new();
        for expectation in &self.expectations {
            queries.insert(query_key(expectation, NodeSelector::to_string));
            queries.insert(query_key(expectation, |target| old_keys.target(target)));
        }

        let mut removed: BTreeMap<&Name, usize> = BTreeMap::new();
        for expectation in &old.expectations {
            // Inserting the key counts a repeated query once.
            if queries.insert(query_key(expectation, NodeSelector::to_string)) {
                *removed.entry(&expectation.name).or_default() += 1;
            }
        }

        let format_message = |(name, count): (&Name, usize)| match count {
            1 => format!("1 expectation for {name} was removed"),
            _ => format!("{count} expectations for {name} were removed"),
        };
        removed.into_iter().map(format_message).collect()
    }

    /// Returns a message for each name that a service answers in `old`, and that a record now hides from a wildcard.
    fn newly_masked_names(&self, old: &ConfigVersion) -> Vec<String> {
        let old_services: HashSet<&Name> =
            old.plan.services.iter().flat_map(|service| service.names()).collect();
        let masked = self.masked_names.iter().filter(|(name, wildcard)| {
            old_services.contains(*wildcard) && !old.masked_names.contains_key(*name)
        });
        let messages = masked.map(|(name, wildcard)| {
            format!(
                "{name} has no address, because a record at or below it stops {wildcard} from matching; to restore the \
                 name, define a service for it"
            )
        });
        messages.collect()
    }

    fn as_side(&self) -> DiffSide<'_> {
        let ConfigVersion { locations, zones, simulation, .. } = self;
        DiffSide { snapshot: &simulation.snapshot, locations, zones, format_record: &render::format_record }
    }

    fn as_earlier_load(&self) -> EarlierLoad<'_> {
        EarlierLoad { plan: &self.plan, locations: &self.locations, geo_fingerprint: self.geo_fingerprint }
    }
}

impl DiffArgs {
    /// Files that come from a git repository are read from the working copy `tree`.
    fn load_files(
        &self,
        config: &Path,
        tree: Option<&Path>,
        disk: FileSystem<'_>,
        role: VersionRole<'_>,
    ) -> Result<ConfigVersion, String> {
        let zones = Cell::default();
        let expectations = Cell::default();
        let effective_settings = Cell::default();
        let masked_names = Cell::default();

        let adjust = |validated: &mut ValidatedConfig| {
            let all = validated.expectations.iter().map(|raw| &raw.expectation);
            expectations.set(all.cloned().collect());
            // The results of the old version matter only if the new one has failures.
            if matches!(role, VersionRole::Old) {
                skip_expectations(validated);
            }
            effective_settings.set(std::mem::take(&mut validated.effective_settings));
            masked_names.set(std::mem::take(&mut validated.masked_names));
            // A change outlasts the temporary trouble in an RTT table, so that must not affect its review.
            if !self.live {
                validated.parts.policies.iter_mut().for_each(|policy| remove_trouble(&mut policy.rtt_rows));
            }
            let all = validated.parts.zones.iter();
            zones.set(all.map(|zone| (zone.origin.clone(), zone.records.clone())).collect());
        };

        let loaded = ConfigLoader {
            working_copy: tree,
            find_active_copy: &|_| find_clone(config),
            adjust: &adjust,
            earlier_load: match role {
                VersionRole::Old => None,
                VersionRole::New(old) => Some(old),
            },
            ..ConfigLoader::from_file_system(disk, config)
        }
        .load();
        let loaded = loaded.map_err(format_full_diagnostics)?;
        let LoadedConfig {
            server, plan, geo_data, locations, geo_fingerprint, expectations: expected, ..
        } = loaded;

        let plan = Arc::new(plan);
        let locations = locations.unwrap_or_else(LocationTable::new_empty);
        let simulation = SimulationBaseline::new(&plan, &[]);
        let reload_errors = expected.failures.into_iter().map(|diagnostic| diagnostic.message).collect();
        let zones = zones.into_inner();
        Ok(ConfigVersion {
            configured_plan: Arc::clone(&plan),
            plan,
            locations,
            geo_fingerprint,
            zones,
            simulation,
            settings: describe_settings(&server, geo_data.builtin()),
            effective_settings: effective_settings.into_inner(),
            masked_names: masked_names.into_inner(),
            state_dir: server.state,
            reload_errors,
            expectations: expectations.into_inner(),
        })
    }
}

/// Says which services' load is missing from the overload checks of `new`, if any.
fn describe_dropped_load(old: &Plan, new: &Plan) -> Option<String> {
    let has_capacity = new
        .inventory
        .clusters
        .iter()
        .any(|cluster| !cluster.is_elastic && cluster.total_capacity().is_some());
    let services = find_dropped_services(old, new);
    if !has_capacity || services.is_empty() {
        return None;
    }

    Some(format!(
        "the overload checks omit the load of {}, because no service takes over those clients; if they will use \
         another service, add a CNAME to that service",
        join_truncated(services, DROPPED_LISTED_MAX)
    ))
}

fn print_note(note: &str, format: ImpactFormat) {
    match format {
        ImpactFormat::Text => write_stdout(format!("\nnote: {note}\n")),
        ImpactFormat::Markdown => write_stdout(format!("\n**Note:** {}\n", escape_sentence(note))),
        ImpactFormat::Json => print_stderr_line(format_args!("steerdns: {note}")),
    }
}

/// Identifies what an expectation tests, without the expected answer.
fn query_key(expectation: &Expectation, format_target: impl Fn(&NodeSelector) -> String) -> String {
    let Expectation { name, family, known_by, clients, down, expected: _, min_share: _ } = expectation;
    let down: Vec<String> = down.iter().map(format_target).collect();
    format!("{:?}", (name, family, known_by, clients, down))
}

fn describe_settings(server: &ServerConfig, table: Option<BuiltinTable>) -> BTreeMap<&'static str, String> {
    let table = BuiltinTable::ALL.into_iter().find(|(_, candidate)| Some(*candidate) == table);
    let losses = RemovalPolicy::ALL.into_iter().find(|(_, policy)| *policy == server.reload.removal_policy);
    let mut settings = BTreeMap::from(server.describe_location_settings());
    settings.insert("geoip.builtin", table.map_or("unused", |(keyword, _)| keyword).into());
    settings.insert("reload.losses", losses.map_or("", |(keyword, _)| keyword).into());
    settings
}

/// Recomputes `change`, which assumes that all nodes are healthy, with the running server's health and
/// overrides. Keeps the guarantees that `change` reports as broken, because an outage must not hide them.
fn apply_live_state(
    change: &mut ChangeReport,
    mut live: LiveServer,
    [old, new]: [&ConfigVersion; 2],
    weights: &AnswerWeights,
    overlays: &mut MapOverlays<'_>,
) -> LiveNotes {
    // The comparison requires that all clients with the same cluster ranking get the same cluster.
    let had_slow_starts = live.finish_slow_starts(&old.plan);
    let (before, mut notes) = live.start_simulation(&old.plan, &[]);
    let (after, new_notes) = live.simulate_reload(&old.plan, &new.plan);
    notes.merge_warnings(new_notes);
    if had_slow_starts {
        notes.add_warning("this prediction applies once the current slow starts have finished");
    }
    live.check_configuration(&old.plan, "the old version", &mut notes);
    let counts = weights.by_cluster().map(|counts| before.reassign_answer_counts(counts, &old.locations));
    weights.add_warning_to(&mut notes);
    let current = ChangeReport::new(
        &DiffSide { snapshot: &before.snapshot, ..old.as_side() },
        &DiffSide { snapshot: &after.snapshot, ..new.as_side() },
        counts.as_ref(),
        overlays,
    );
    let healthy = std::mem::replace(change, current);
    if (healthy.moved - change.moved).abs().max((healthy.unanswered - change.unanswered).abs())
        > ROUNDING_TOLERANCE
    {
        notes
            .add_warning(format!("the effect differs once all nodes are in rotation: {}", healthy.summary()));
    }
    for message in healthy.broken {
        if !change.broken.contains(&message) {
            change.broken.push(message);
        }
    }
    notes
}

/// Returns a message, by DNS name, for each service that may take longer than its TTL to detect an
/// unresponsive node.
fn slow_detection_services(plan: &Plan) -> BTreeMap<String, String> {
    let services = plan.services.iter().filter(|service| !service.is_exposed);
    let slow = services.filter_map(|service| {
        let clusters = &plan.policy(service.policy).clusters;
        let cluster_checks = clusters.iter().filter_map(|id| plan.inventory.cluster(*id).check);
        let checks = service.check.map_or_else(|| cluster_checks.collect::<Vec<_>>(), |check| vec![check]);
        let probing = checks.into_iter().flat_map(|check| leaf_checks(&plan.checks, check));
        let worst = probing.map(|id| DetectionBound::worst_case(plan.check(id)).total()).max()?;
        (worst.as_secs_f64() > f64::from(service.ttl_secs)).then(|| {
            let [name, ttl_secs] = [service.owner.to_string(), service.ttl_secs.to_string()];
            let message = format!(
                "worst-case failure detection for {name} takes {:.1}s, longer than its TTL of {ttl_secs}s",
                worst.as_secs_f64()
            );
            (name, message)
        })
    });
    slow.collect()
}
