//! `steerdns drill`: simulates a failure, or injects one into the running server.
//!
//! Failures are ranked by the number of clients left without an answer. Ties are broken by the amount of
//! overload, then the added latency, then the number of rerouted clients, and finally the number of responses
//! from which a node is removed. For the most severe failures, the simulation runs the server's load balancer
//! until the assignments stop changing. With --fail-if-over-capacity, it does so for every failure that causes an overload.

pub(crate) mod dns_client;
pub(crate) mod real;
pub(crate) mod report;
pub(crate) mod scheduled;

use std::collections::BTreeSet;
use std::process::ExitCode;

use serde_json::json;

use self::real::LiveDrillArgs;
use self::scheduled::{DrillRunOutcome, ScheduledDrillArgs};
use super::{print_stderr_line, report_failure, report_usage_error, write_stdout};
use crate::cli::analyze::answer_weights::AnswerWeights;
use crate::cli::analyze::audience_args::AudienceArgs;
use crate::cli::analyze::event_forecast::EventForecast;
use crate::cli::analyze::impact_args::{FailureDomain, ROUNDING_TOLERANCE, check_moved_limit, parse_percent};
use crate::cli::analyze::live_notes::LiveNotes;
use crate::cli::analyze::live_server::LiveServer;
use crate::cli::analyze::simulation::{
    DEFAULT_PEAK_UTILIZATION, FailureSimulator, SimulatedFailure, SimulationBaseline, cluster_of_node,
    skip_expectations,
};
use crate::cli::analyze::stored_nodes::{add_dynamic_nodes, add_stored_nodes};
use crate::cli::support::control_client::ControlClient;
use crate::cli::support::output::{ImpactFormat, format_full_diagnostics};
use steerdns_config::clusters::selectors::resolve_selector;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::report::ImpactReport;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::history::document::{ReportRow, ReportSection};
use steerdns_core::topology::cluster::Inventory;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_io::load::{ConfigLoader, find_clone};

/// Simulate a failure, or inject one with --real.
///
/// Uses the configuration to predict how the failure affects client routing, latency and cluster utilization.
/// Without --kill, simulates the worst single failure of each kind: node, cluster and region. Starts from
/// the running server's current health, overrides and nodes. If no server is running, assumes that all other
/// nodes are up.
///
/// With --audience, predicts whether an event fits, without a failure and with the worst failure of a cluster.
///
/// With --real, the running server treats the nodes as failed, and the drill measures how quickly they are
/// removed from rotation.
#[derive(Debug, clap::Args)]
pub(super) struct DrillArgs {
    /// Nodes to treat as failed: `CLUSTER`, `CLUSTER/NODE`, `NODE` or `region:NAME`, where `*` in a name
    /// matches any characters; may be repeated
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    kill: Vec<NodeSelector>,
    /// Simulate only the worst single failure of this kind
    #[arg(long, value_enum, value_name = "KIND", conflicts_with = "kill")]
    worst: Option<FailureDomain>,
    /// Nodes to treat as already down before the failure; may be repeated
    #[arg(long, value_name = "TARGET", value_parser = NodeSelector::parse)]
    down: Vec<NodeSelector>,
    /// Output format
    #[arg(long, value_enum, default_value_t = ImpactFormat::Text)]
    format: ImpactFormat,
    /// Require a running server, and weight clients by how often it has recently returned each cluster; the
    /// weights apply to rerouted traffic, cluster load and --fail-if-moved
    #[arg(long, conflicts_with = "audience")]
    live: bool,
    /// Use only the configuration, not the running server; assumes that all other nodes are up
    #[arg(long, conflicts_with = "live")]
    offline: bool,
    /// Assumed utilization of each cluster that has clients, as a percentage of its `capacity`; with --live, of
    /// the busiest cluster [default: 70%]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    peak: Option<f64>,
    #[command(flatten)]
    event: AudienceArgs,
    /// Fail if clients of any critical service get no healthy node
    #[arg(long)]
    fail_if_unanswered: bool,
    /// Fail if more than this percentage of all clients, counted by address, move to another cluster
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    fail_if_moved: Option<f64>,
    /// Fail if a cluster exceeds its `capacity` after load is rebalanced
    #[arg(long)]
    fail_if_over_capacity: bool,
    #[command(flatten)]
    real: LiveDrillArgs,
    #[command(flatten)]
    scheduled: ScheduledDrillArgs,
    #[command(flatten)]
    server: ControlClient,
}

/// The note on a simulation that does not start from a running server's state.
const OFFLINE_NOTE: &str =
    "This simulation uses no running server, so it ignores current outages and runtime overrides.";

/// Why a drill produced no result.
#[derive(derive_more::From)]
pub(crate) enum DrillError {
    /// The command line is invalid.
    Usage(String),
    /// The operator canceled the drill before it started.
    Canceled,
    /// The drill could not be run, or was aborted.
    #[from]
    Failed(String),
}

impl DrillArgs {
    /// Returns exit status 2 for a usage error.
    pub(super) fn run(mut self) -> ExitCode {
        self.server.args.is_config_a_checkout = !self.real.is_requested();

        let failure = |message: String| {
            _ = report_failure(&message);
            DrillRunOutcome { faults: vec![message], ..DrillRunOutcome::default() }
        };
        let period = match self.scheduled.prepare(self.real.is_requested()) {
            Ok(period) => period,
            Err(message) => return report_usage_error(message),
        };
        let outcome = match self.real.is_requested() {
            true => self.real.run(&self.server, &self.kill, self.format),
            false => self.simulate(),
        };
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(DrillError::Usage(message)) => return report_usage_error(message),
            Err(DrillError::Canceled) => {
                DrillRunOutcome { is_canceled: true, ..failure("drill canceled before it started".into()) }
            }
            Err(DrillError::Failed(message)) => failure(message),
        };
        self.scheduled.finish(&self.server, period, outcome)
    }

    fn simulate(&self) -> Result<DrillRunOutcome, DrillError> {
        let config = self.server.config_path()?;
        let clone = find_clone(config);
        let loaded = ConfigLoader {
            working_copy: clone.as_deref(),
            adjust: &skip_expectations,
            ..ConfigLoader::new(config)
        }
        .load();
        let loaded =
            loaded.map_err(|diagnostics| DrillError::Failed(format_full_diagnostics(diagnostics)))?;

        let live = if self.offline {
            None
        } else if self.live {
            Some(LiveServer::fetch(&self.server)?)
        } else {
            LiveServer::fetch_if_running(&self.server)?
        };
        let state_dir = &loaded.server.state;
        let locations = loaded.locations.unwrap_or_else(LocationTable::new_empty);
        let plan = match &live {
            Some(live) => {
                let plan = live.apply_market_drains(loaded.plan.into(), &locations, loaded.geo_fingerprint);
                add_dynamic_nodes(live.inventory_nodes().apply_to(&plan), state_dir).0
            }
            None => add_stored_nodes(loaded.plan, state_dir),
        };

        let resolve_all = |targets: &[NodeSelector]| -> Result<Vec<NodeSelector>, DrillError> {
            let results = targets.iter().map(|target| resolve_selector(target, &plan.inventory));
            results.collect::<Result<_, _>>().map_err(|error| DrillError::Usage(error.to_string()))
        };
        let kill = resolve_all(&self.kill)?;
        let down = resolve_all(&self.down)?;

        let (simulation, demand, notes) = match &live {
            Some(live) => {
                let (simulation, mut notes) = live.start_simulation(&plan, &down);
                live.check_configuration(&plan, "the configuration on disk", &mut notes);
                let mut demand = DemandModel::ClusterSize;
                if self.live {
                    let weights = AnswerWeights::fetch(&self.server)?;
                    weights.add_warning_to(&mut notes);
                    if let Some(counts) = weights.by_cluster() {
                        demand =
                            DemandModel::AnswerCounts(simulation.reassign_answer_counts(counts, &locations));
                    }
                }
                (simulation, demand, Some(notes))
            }
            None => (SimulationBaseline::new(&plan, &down), DemandModel::ClusterSize, None),
        };
        let peak = self.peak.unwrap_or(DEFAULT_PEAK_UTILIZATION);
        let mut stage = match (&self.event.audience, self.peak) {
            (Some(_), None) => ImpactBaseline::new_idle(&simulation.snapshot),
            _ => ImpactBaseline::new(&simulation.snapshot, &locations, &demand, peak),
        };
        if self.event.audience.is_some() {
            self.event
                .add_to(&mut stage, &simulation.snapshot.plan, &locations)
                .map_err(DrillError::Usage)?;
            let domain = self.worst.unwrap_or(FailureDomain::Cluster);
            let has_limit =
                self.fail_if_over_capacity || self.fail_if_unanswered || self.fail_if_moved.is_some();
            let forecast = EventForecast::new(&simulation, &stage, &kill, domain, has_limit);
            return self.report_event(&forecast, notes.as_ref(), &plan.inventory);
        }

        let simulator = simulation.failure_simulator(&stage);
        let mut impacts = Vec::new();
        // These are not shown, but the limits apply to every failure.
        let mut others = Vec::new();
        if kill.is_empty() {
            for kind in self.worst.map_or(FailureDomain::ALL.to_vec(), |kind| vec![kind]) {
                let failures = simulator.simulate_each(kind.selectors(&plan.inventory));
                let Some((worst, extremes)) = simulate_extremes(&failures, &simulator, &demand) else {
                    continue;
                };
                let has_overload = extremes.iter().chain([&worst]).any(ImpactReport::has_overload);
                if self.fail_if_over_capacity && !has_overload {
                    others.extend(find_remaining_overload(failures, &simulator));
                }
                impacts.push((Some(kind), worst));
                others.extend(extremes);
            }
        } else {
            impacts.push((None, simulator.compute_impact(&kill)));
        }

        if let Some(kind) = self.worst
            && impacts.is_empty()
        {
            return Err(DrillError::Failed(no_failure_reason(kind, &plan.inventory)));
        }
        self.print_impacts(&impacts, notes.as_ref());

        let reports = impacts.iter().map(|(_, impact)| impact).chain(&others);
        let mut reasons: BTreeSet<String> =
            reports.flat_map(|impact| self.threshold_violations(impact)).collect();
        if self.fail_if_unanswered && live.is_some() {
            reasons.extend(describe_current_outage(&simulation, &down, &locations));
        }
        Ok(DrillRunOutcome {
            faults: print_faults(reasons),
            is_canceled: false,
            section: Some(impacts_section(&impacts, notes.as_ref())),
            json: impacts_to_json(&impacts, notes.as_ref()),
        })
    }

    fn report_event(
        &self,
        forecast: &EventForecast,
        notes: Option<&LiveNotes>,
        inventory: &Inventory,
    ) -> Result<DrillRunOutcome, DrillError> {
        if let (Some(kind), None) = (self.worst, &forecast.with_failure) {
            return Err(DrillError::Failed(no_failure_reason(kind, inventory)));
        }

        let mut json = json!(forecast);
        if let Some(notes) = notes {
            notes.print_header(self.format);
            json["live"] = json!(notes);
        }
        write_stdout(match (self.format, notes) {
            (ImpactFormat::Json, _) => serde_json::to_string_pretty(&json).unwrap_or_default() + "\n",
            (format, Some(_)) => forecast.format_report("", format),
            (format, None) => format!("{OFFLINE_NOTE}\n{}", forecast.format_report("", format)),
        });

        // What fails without a failure would be repeated for each one.
        let violations = |impact| self.threshold_violations(impact);
        let mut reasons = BTreeSet::from_iter(violations(&forecast.without_failure.impact));
        if reasons.is_empty() {
            reasons.extend(forecast.all_impacts().flat_map(violations));
        }
        Ok(DrillRunOutcome {
            faults: print_faults(reasons),
            is_canceled: false,
            section: Some(forecast.to_summary()),
            json,
        })
    }

    fn print_impacts(&self, impacts: &[(Option<FailureDomain>, ImpactReport)], notes: Option<&LiveNotes>) {
        if let Some(notes) = notes {
            notes.print_header(self.format);
        }
        if self.format == ImpactFormat::Json {
            let json = impacts_to_json(impacts, notes);
            write_stdout(serde_json::to_string_pretty(&json).unwrap_or_default() + "\n");
            return;
        }
        let mut text = String::new();
        for (index, (kind, impact)) in impacts.iter().enumerate() {
            if let Some(kind) = kind {
                let line = if index == 0 { "" } else { "\n" };
                let mark = if self.format == ImpactFormat::Markdown { "##" } else { "==" };
                text += &format!("{line}{mark} Worst single {} failure\n", kind.as_str());
            }
            text += &if self.format == ImpactFormat::Markdown {
                impact.format_markdown()
            } else {
                impact.format_text()
            };
        }
        if notes.is_none() {
            text += &format!("\n{OFFLINE_NOTE}\n");
        }
        write_stdout(text);
    }

    fn threshold_violations(&self, impact: &ImpactReport) -> Vec<String> {
        let killed =
            if impact.killed.is_empty() { "without a failure".into() } else { impact.killed.join(", ") };
        let mut violations = Vec::new();
        if self.fail_if_unanswered && impact.unanswered > 0.0 {
            violations.push(format!(
                "{killed}: {:.1}% of clients of the worst-affected service, counted by address, get no healthy node",
                impact.unanswered * 100.0
            ));
        }
        let (moved, subject) = match (&impact.audience, &impact.queries) {
            (Some(audience), _) => (audience.moved, "the audience"),
            (None, Some(queries)) => (queries.moved, "all queries"),
            (None, None) => (impact.moved, "all clients, counted by address,"),
        };
        let violation = check_moved_limit(self.fail_if_moved, moved, subject);
        violations.extend(violation.map(|message| format!("{killed}: {message}")));
        if self.fail_if_over_capacity && impact.fullest.is_none() {
            let message = "no cluster with a `capacity` receives any traffic";
            violations.push(format!("cannot evaluate --fail-if-over-capacity: {message}"));
        }
        if self.fail_if_over_capacity {
            violations.extend(impact.overloaded_clusters().map(|over| {
                format!(
                    "{killed}: cluster {} is at {:.0}% of its capacity",
                    over.cluster,
                    over.full_after.unwrap_or(0.0) * 100.0
                )
            }));
        }
        violations
    }
}

fn print_faults(reasons: BTreeSet<String>) -> Vec<String> {
    for reason in &reasons {
        print_stderr_line(format_args!("steerdns: {reason}"));
    }
    reasons.into_iter().collect()
}

/// Reports the clients that the server's `current` state has left without a healthy node. No simulated failure counts them,
/// because they have no answer to lose.
fn describe_current_outage(
    current: &SimulationBaseline,
    down: &[NodeSelector],
    locations: &LocationTable,
) -> Option<String> {
    let healthy = SimulationBaseline::new(&current.snapshot.plan, down);
    let baseline = ImpactBaseline::new(
        &healthy.snapshot,
        locations,
        &DemandModel::ClusterSize,
        DEFAULT_PEAK_UTILIZATION,
    );
    let unanswered = baseline.compute_score(&current.snapshot).unanswered;
    if unanswered <= 0.0 {
        return None;
    }

    Some(format!(
        "{:.1}% of clients of the worst-affected service, counted by address, already get no healthy node; use \
         --offline to assume that all nodes are up",
        unanswered * 100.0
    ))
}

/// Returns the worst of `failures`, if there are any. Also returns those that move the most clients and that cause the highest
/// overload, unless they are the same.
fn simulate_extremes(
    failures: &[SimulatedFailure],
    simulator: &FailureSimulator<'_>,
    demand: &DemandModel,
) -> Option<(ImpactReport, Vec<ImpactReport>)> {
    let most_moved =
        failures.iter().max_by(|a, b| moved_share(a, demand).total_cmp(&moved_share(b, demand)))?;
    let most_moved = most_moved.target.clone();

    let mut candidates = simulator.most_severe(select_contenders(failures));
    if !candidates.contains(&most_moved) {
        candidates.push(most_moved.clone());
    }
    let reports: Vec<ImpactReport> =
        candidates.iter().map(|target| simulator.screen_failure(std::slice::from_ref(target))).collect();

    // Among equal failures, the first one that `FailureDomain::selectors` lists counts.
    let (worst_target, worst) = candidates.iter().zip(&reports).rev().max_by(|a, b| a.1.cmp_severity(b.1))?;
    let most_moved = candidates.iter().position(|target| *target == most_moved).map(|index| &reports[index]);
    let fullest = reports.iter().rev().max_by(|a, b| a.score().overload.total_cmp(&b.score().overload));

    let mut extremes: Vec<ImpactReport> = Vec::new();
    for report in [most_moved, fullest].into_iter().flatten() {
        if extremes.iter().chain([worst]).all(|extreme| extreme.killed != report.killed) {
            extremes.push(report.clone());
        }
    }

    let worst = if worst.has_overload() {
        worst.clone()
    } else {
        simulator.compute_impact(std::slice::from_ref(worst_target))
    };
    Some((worst, extremes))
}

/// Returns the failures that can be the worst after load balancing, which changes a failure's rank only by relieving its
/// overload. Those are all that cause one, and the worst of the others.
fn select_contenders(failures: &[SimulatedFailure]) -> Vec<SimulatedFailure> {
    let without_overload = failures.iter().filter(|failure| failure.sums.overload <= 0.0);
    let worst =
        without_overload.rev().max_by(|a, b| a.sums.cmp_severity(&b.sums)).map(|failure| &failure.target);
    let contenders =
        failures.iter().filter(|failure| failure.sums.overload > 0.0 || Some(&failure.target) == worst);
    contenders.cloned().collect()
}

/// Returns a failure beyond the most severe ones whose overload remains after load balancing. A small overload can remain where
/// larger ones are resolved, because its clients may have no other cluster.
fn find_remaining_overload(
    mut failures: Vec<SimulatedFailure>,
    simulator: &FailureSimulator<'_>,
) -> Option<ImpactReport> {
    let checked = simulator.most_severe(failures.clone());
    failures.retain(|failure| failure.sums.overload > 0.0);
    // Rebalancing is slow, and the nodes of a cluster are mostly interchangeable.
    failures.dedup_by(|a, b| {
        let cluster = cluster_of_node(&a.target);
        let is_same_cluster = cluster.is_some() && cluster == cluster_of_node(&b.target);
        is_same_cluster && (a.sums.overload - b.sums.overload).abs() < ROUNDING_TOLERANCE
    });

    let unchecked = failures.iter().filter(|failure| !checked.contains(&failure.target));
    unchecked
        .map(|failure| simulator.screen_failure(std::slice::from_ref(&failure.target)))
        .find(ImpactReport::has_overload)
}

/// Returns the figure that --fail-if-moved limits.
fn moved_share(failure: &SimulatedFailure, demand: &DemandModel) -> f64 {
    match demand {
        DemandModel::AnswerCounts(_) => failure.sums.weighted.moved,
        DemandModel::ClusterSize => failure.sums.moved,
    }
}

fn impacts_to_json(
    impacts: &[(Option<FailureDomain>, ImpactReport)],
    notes: Option<&LiveNotes>,
) -> serde_json::Value {
    let mut json = match impacts {
        [(None, impact)] => json!(impact),
        worst => {
            let to_entry = |(kind, impact): &(Option<FailureDomain>, ImpactReport)| {
                (kind.map_or("", FailureDomain::as_str).to_owned(), json!(impact))
            };
            json!({ "worst": worst.iter().map(to_entry).collect::<serde_json::Map<_, _>>() })
        }
    };
    if let Some(notes) = notes {
        json["live"] = json!(notes);
    }
    json
}

/// A failure domain marks the worst single failure of that kind, and `None` the one given with `--kill`.
fn impacts_section(
    impacts: &[(Option<FailureDomain>, ImpactReport)],
    notes: Option<&LiveNotes>,
) -> ReportSection {
    let row = |(kind, impact): &(Option<FailureDomain>, ImpactReport)| ReportRow {
        cells: vec![
            kind.map_or("--kill".into(), |kind| format!("worst single {} failure", kind.as_str())),
            impact.summary(),
        ],
        is_severe: impact.unanswered > 0.0 || impact.has_overload(),
    };
    let title = "Simulated drill".into();
    let columns = vec!["Failure", "Impact"];
    let remarks = notes.map_or_else(|| vec![OFFLINE_NOTE.to_owned()], LiveNotes::to_lines);
    ReportSection { title, columns, rows: impacts.iter().map(row).collect(), remarks }
}

/// Explains why there is nothing of this `kind` to fail: all are already down, or no cluster has a region.
fn no_failure_reason(kind: FailureDomain, inventory: &Inventory) -> String {
    match kind {
        FailureDomain::Region if inventory.clusters.iter().all(|cluster| cluster.region.is_none()) => {
            "cannot simulate a region failure: no cluster has a `region`".into()
        }
        kind => format!("cannot simulate a {} failure: all nodes are already down", kind.as_str()),
    }
}
