//! `steerdns drill`
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::Arc;

use serde_json::json;

use super::drill_real::{CALLED_OFF, Real};
use super::drill_record::{Drilled, Recorded};
use super::paper::{Failing, Paper};
use super::running::Running;
use super::summary::answers;
use super::{failed, print};
use crate::files::clusters::selectors::resolve_selector;
use crate::files::diagnostic::render;
use crate::health::overrides::NodeSelector;
use crate::insight::history::document::{ReportRow, ReportSection};
use crate::io::load::ConfigLoader;
use crate::places::cluster::Inventory;
use crate::places::geo::location_table::LocationTable;
use crate::serving::impact::baseline::{DemandModel, ImpactBaseline};
use crate::serving::impact::report::ImpactReport;
use crate::serving::plan::Plan;

/// Shows what a failure would do, from the files alone: where clients would go, at which latency, and how full clusters would get; without
/// --kill, for the worst single failure of a node, of a cluster and of a region. With --real, the running server treats the nodes as
/// failed, and the drill measures how fast they leave the answers.
#[derive(Debug, clap::Args)]
pub(super) struct Drill {
    /// What fails: `cluster`, `cluster/node`, `node` or `region:name`; `*` stands for any characters
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    kill: Vec<NodeSelector>,
    /// Show the worst single failure of this kind
    #[arg(long, value_enum, value_name = "KIND", conflicts_with = "kill")]
    worst: Option<Kind>,
    /// What is down before the failure
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    down: Vec<NodeSelector>,
    /// In which format the report is printed
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Weigh clients by how often the running server answered with each cluster: who moves, what clusters carry, --fail-if-moved
    #[arg(long)]
    live: bool,
    /// How full the fullest cluster is assumed to be, in percent of its `capacity`
    #[arg(long, value_name = "PERCENT", default_value = "70%", value_parser = percent)]
    peak: f64,
    /// Fail if clients of any service get no answer
    #[arg(long)]
    fail_if_unanswered: bool,
    /// Fail if more than this share of all clients move to another cluster
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    fail_if_moved: Option<f64>,
    /// Fail if a cluster exceeds its `capacity`, after load is balanced again
    #[arg(long)]
    fail_if_over_capacity: bool,
    #[command(flatten)]
    real: Real,
    #[command(flatten)]
    recorded: Recorded,
    #[command(flatten)]
    server: Running,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Format {
    /// For a terminal.
    Text,
    /// For programs.
    Json,
    /// For a ticket.
    Markdown,
}

/// Kinds of single failures.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Kind {
    Node,
    Cluster,
    Region,
}

impl Kind {
    pub(super) const ALL: [Kind; 3] = [Kind::Node, Kind::Cluster, Kind::Region];

    pub(super) fn word(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Cluster => "cluster",
            Kind::Region => "region",
        }
    }

    /// All nodes, clusters or regions of the files.
    pub(super) fn all(self, inventory: &Inventory) -> Vec<NodeSelector> {
        let clusters = &inventory.clusters;
        let keys: Vec<String> = match self {
            Kind::Cluster => clusters.iter().map(|cluster| cluster.key.to_string()).collect(),
            Kind::Region => {
                let regions: BTreeSet<_> =
                    clusters.iter().filter_map(|cluster| cluster.region.as_ref()).collect();
                regions.into_iter().map(|region| format!("region:{region}")).collect()
            }
            Kind::Node => {
                let nodes = |cluster: &crate::places::cluster::Cluster| {
                    let key = Arc::clone(&cluster.key);
                    cluster.nodes.iter().map(move |node| format!("{key}/{}", node.key)).collect::<Vec<_>>()
                };
                clusters.iter().flat_map(nodes).collect()
            }
        };
        keys.iter().filter_map(|key| NodeSelector::parse(key).ok()).collect()
    }
}

/// The rounding error that sums of many shares may have.
pub(super) const ROUNDING: f64 = 1e-9;

/// The exit status of a wrong command line.
pub(super) const USAGE: u8 = 2;

impl Drill {
    pub(super) fn run(self) -> ExitCode {
        let usage = |what| {
            failed(what);
            ExitCode::from(USAGE)
        };
        let begun = match self.recorded.begin(self.real.is_wanted()) {
            Ok(begun) => begun,
            Err(what) => return usage(what),
        };
        let drilled = match self.real.is_wanted() {
            true => self.real.run(&self.server, &self.kill, self.format).map_err(|what| (1, what)),
            false => self.on_paper(),
        };
        let drilled = match drilled {
            Ok(drilled) => drilled,
            Err((USAGE, what)) => return usage(what),
            Err((_, what)) => {
                failed(&what);
                Drilled { is_called_off: what == CALLED_OFF, faults: vec![what], ..Drilled::default() }
            }
        };
        self.recorded.end(&self.server, begun, drilled)
    }

    fn on_paper(&self) -> Result<Drilled, (u8, String)> {
        let config = self.server.config().map_err(|what| (1, what))?;
        let loaded = ConfigLoader::new(config).load();
        let loaded = loaded
            .map_err(|issues| (1, render::render_diagnostics(&issues, render::DiagnosticFormat::Full)))?;
        let demand = if self.live {
            DemandModel::AnswerCounts(answered(&self.server).map_err(|what| (1, what))?)
        } else {
            DemandModel::AddressSpace
        };
        let plan = Arc::new(loaded.plan);
        let resolved = |targets: &[NodeSelector]| -> Result<Vec<NodeSelector>, (u8, String)> {
            let each = targets.iter().map(|target| resolve_selector(target, &plan.inventory));
            each.collect::<Result<_, _>>().map_err(|unclear| (USAGE, unclear.to_string()))
        };
        let (kill, down) = (resolved(&self.kill)?, resolved(&self.down)?);
        let places = loaded.locations.unwrap_or_else(LocationTable::new_empty);
        let paper = Paper::new(&plan, &down);
        let stage = ImpactBaseline::new(&paper.before, &places, &demand, self.peak);
        let impacts = self.impacts(&kill, &paper.failing(&stage), &plan);
        if let Some(kind) = self.worst.filter(|_| impacts.is_empty()) {
            return Err((1, no_failure(kind, &plan.inventory)));
        }
        self.show(&impacts);
        let reasons: BTreeSet<String> = impacts.iter().flat_map(|(_, impact)| self.wrong(impact)).collect();
        for reason in &reasons {
            eprintln!("steerdns: {reason}");
        }
        let faults = reasons.into_iter().collect();
        Ok(Drilled { faults, is_called_off: false, section: Some(section(&impacts)), json: json(&impacts) })
    }

    /// The effects of the failure that --kill names, or of the worst one of each kind.
    fn impacts(
        &self,
        kill: &[NodeSelector],
        failing: &Failing<'_>,
        plan: &Plan,
    ) -> Vec<(Option<Kind>, ImpactReport)> {
        if !kill.is_empty() {
            return vec![(None, failing.impact(kill))];
        }
        let kinds = self.worst.map_or(Kind::ALL.to_vec(), |kind| vec![kind]);
        let worst = kinds.into_iter().filter_map(|kind| {
            let gravest = failing.gravest(failing.each(kind.all(&plan.inventory)));
            let impacts = gravest.into_iter().map(|target| failing.impact(&[target]));
            // Of equally grave failures, the first that `Kind::all` lists counts as the worst.
            let worst =
                impacts.reduce(|worst, next| if next.cmp_severity(&worst).is_gt() { next } else { worst });
            Some((Some(kind), worst?))
        });
        worst.collect()
    }

    fn show(&self, impacts: &[(Option<Kind>, ImpactReport)]) {
        if self.format == Format::Json {
            print(serde_json::to_string_pretty(&json(impacts)).unwrap_or_default() + "\n");
            return;
        }
        let mut text = String::new();
        for (at, (kind, impact)) in impacts.iter().enumerate() {
            if let Some(kind) = kind {
                let line = if at == 0 { "" } else { "\n" };
                let mark = if self.format == Format::Markdown { "##" } else { "==" };
                text += &format!("{line}{mark} the worst single {}:\n", kind.word());
            }
            text += &if self.format == Format::Markdown {
                impact.format_markdown()
            } else {
                impact.format_text()
            };
        }
        print(text);
    }

    /// Why the --fail-if options reject an impact.
    fn wrong(&self, impact: &ImpactReport) -> Vec<String> {
        let killed = impact.killed.join(", ");
        let mut wrong = Vec::new();
        if self.fail_if_unanswered && impact.unanswered > 0.0 {
            wrong.push(format!(
                "{killed}: {:.1} % of a service's clients are not answered",
                impact.unanswered * 100.0
            ));
        }
        let (moved, of) = match &impact.queries {
            Some(queries) => (queries.moved, "the queries"),
            None => (impact.moved, "all clients"),
        };
        let too_many = too_many(self.fail_if_moved, moved, of);
        wrong.extend(too_many.map(|what| format!("{killed}: {what}")));
        if self.fail_if_over_capacity && impact.fullest.is_none() {
            let what = "no cluster with a `capacity` is asked for anything";
            wrong.push(format!("{what}: --fail-if-over-capacity has nothing to judge"));
        }
        if self.fail_if_over_capacity {
            wrong.extend(impact.overloaded_clusters().map(|over| {
                format!("{killed}: {} is at {:.0} %", over.cluster, over.full_after.unwrap_or(0.0) * 100.0)
            }));
        }
        wrong
    }
}

/// The impacts as JSON: that of --kill, or the worst one of each kind.
fn json(impacts: &[(Option<Kind>, ImpactReport)]) -> serde_json::Value {
    match impacts {
        [(None, impact)] => json!(impact),
        worst => {
            let of = |(kind, impact): &(Option<Kind>, ImpactReport)| {
                (kind.map_or("", Kind::word).to_owned(), json!(impact))
            };
            json!({ "worst": worst.iter().map(of).collect::<serde_json::Map<_, _>>() })
        }
    }
}

/// The impacts for the file of --report.
fn section(impacts: &[(Option<Kind>, ImpactReport)]) -> ReportSection {
    let row = |(kind, impact): &(Option<Kind>, ImpactReport)| ReportRow {
        cells: vec![
            kind.map_or("--kill".into(), |kind| format!("the worst single {}", kind.word())),
            impact.summary(),
        ],
        span: None,
        is_severe: impact.unanswered > 0.0 || impact.overloaded_clusters().next().is_some(),
    };
    let (title, columns) = ("The drill on paper".into(), vec!["failure", "what it would do"]);
    ReportSection { title, columns, rows: impacts.iter().map(row).collect(), remarks: Vec::new() }
}

/// A sentence if a larger share of clients or queries (`of`) than `most` moves to another cluster; `None` if not, or without a limit.
pub(super) fn too_many(most: Option<f64>, moved: f64, of: &str) -> Option<String> {
    let most = most.filter(|most| moved > *most + ROUNDING)?;
    Some(format!("{:.1} % of {of} change the cluster, more than {:.1} %", moved * 100.0, most * 100.0))
}

/// How often the running server answered with each cluster, since its start.
pub(super) fn answered(server: &Running) -> Result<BTreeMap<Arc<str>, u64>, String> {
    let status = server.read("/status")?;
    let counts: BTreeMap<Arc<str>, u64> =
        answers(&status).into_iter().map(|(cluster, count)| (cluster.into(), count)).collect();
    match counts.values().sum::<u64>() {
        0 => Err("the running server has answered nothing yet: leave --live out".into()),
        _ => Ok(counts),
    }
}

/// Why a kind has no worst failure.
fn no_failure(kind: Kind, inventory: &Inventory) -> String {
    match kind {
        Kind::Region if inventory.clusters.iter().all(|cluster| cluster.region.is_none()) => {
            "no cluster has a `region`: there is no worst one".into()
        }
        kind => format!("no {} is left that could fail: all are down", kind.word()),
    }
}

/// Parses `5%`, `5 %` or `5` into a share, 0.05.
pub(super) fn percent(text: &str) -> Result<f64, String> {
    let number = text.trim_end_matches('%').trim().parse::<f64>().ok();
    let number = number.filter(|number| number.is_finite() && (0.0..=1000.0).contains(number));
    number.map(|number| number / 100.0).ok_or_else(|| "write e.g. `5%`, from 0 to 1000".into())
}
