//! Predicts where an audience watches, with and without a failure, and how much larger it could be.

use serde::Serialize;

use super::impact_args::FailureDomain;
use super::simulation::{FailureSimulator, SimulationBaseline};
use crate::cli::support::output::ImpactFormat;
use crate::cli::support::table::format_table;
use steerdns_core::authority::impact::baseline::ImpactBaseline;
use steerdns_core::authority::impact::report::{ClusterLoadImpact, ImpactReport};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::history::document::{ReportRow, ReportSection};

const ROUNDING_MARGIN: f64 = 1e-6;
/// A smaller share of the demand is not worth a row.
const LISTED_SHARE_MIN: f64 = 0.0005;

#[derive(Serialize)]
pub(crate) struct EventForecast {
    pub(crate) without_failure: EventScenario,
    /// `null` if there is nothing to fail.
    pub(crate) with_failure: Option<EventScenario>,
    /// The cluster that a growing audience fills first, before any viewer moves.
    first_full: Option<FirstFullCluster>,
    /// The other failures that were examined. The limits apply to them too.
    #[serde(skip)]
    others: Vec<ImpactReport>,
    /// Those that the audience can use, by cluster index.
    #[serde(skip)]
    unlimited_cdns: Vec<usize>,
}

#[derive(Serialize)]
pub(crate) struct EventScenario {
    #[serde(flatten)]
    pub(crate) impact: ImpactReport,
    /// The largest multiple of the audience that fits without unlimited CDNs.
    headroom: f64,
}

#[derive(Serialize)]
struct FirstFullCluster {
    cluster: String,
    /// The multiple of the audience at which it is full.
    factor: f64,
}

impl EventForecast {
    /// `stage` has the audience. The failure is `kill`, or if that is empty, the one in `domain` that leaves the least headroom.
    /// With `checks_all`, the other failures in `domain` are simulated too, for limits.
    pub(crate) fn new(
        simulation: &SimulationBaseline,
        stage: &ImpactBaseline<'_>,
        kill: &[NodeSelector],
        domain: FailureDomain,
        checks_all: bool,
    ) -> EventForecast {
        let first_full = stage.find_first_full_cluster();
        let first_full =
            first_full.map(|(cluster, factor)| FirstFullCluster { cluster: cluster.to_string(), factor });

        let simulator = simulation.failure_simulator(stage);
        let without_failure = EventScenario::new(&simulator, &[]);
        let indexes = stage.audience_clusters().iter().map(|id| usize::from(id.0));
        let unlimited_cdns =
            indexes.filter(|index| is_unlimited_cdn(&without_failure.impact.clusters[*index])).collect();

        let mut kill = kill.to_vec();
        let mut others = Vec::new();
        if kill.is_empty() {
            let failures = simulator.simulate_each(domain.selectors(&simulation.snapshot.plan.inventory));
            let headrooms = simulator
                .find_headrooms(failures.iter().map(|failure| std::slice::from_ref(&failure.target)));
            let ranked = failures.iter().zip(headrooms);
            let worst = ranked.min_by(|a, b| a.1.total_cmp(&b.1).then(b.0.sums.cmp_severity(&a.0.sums)));
            kill.extend(worst.map(|(failure, _)| failure.target.clone()));

            if checks_all {
                let severe = simulator.most_severe(failures);
                others.extend(
                    severe.iter().map(|target| simulator.screen_failure(std::slice::from_ref(target))),
                );
            }
        }

        let with_failure = (!kill.is_empty()).then(|| EventScenario::new(&simulator, &kill));
        EventForecast { without_failure, with_failure, first_full, others, unlimited_cdns }
    }

    fn scenarios(&self) -> impl Iterator<Item = &EventScenario> {
        std::iter::once(&self.without_failure).chain(&self.with_failure)
    }

    pub(crate) fn all_impacts(&self) -> impl Iterator<Item = &ImpactReport> {
        self.scenarios().map(|scenario| &scenario.impact).chain(&self.others)
    }

    /// Says what no longer fits, if it did in the `old` forecast.
    pub(crate) fn describe_regression(&self, old: &EventForecast) -> Option<String> {
        let new_failure = self.all_impacts().find(|impact| !is_fitting(impact))?;
        match &new_failure.killed[..] {
            [] => is_fitting(&old.without_failure.impact).then(|| "the audience no longer fits".into()),
            killed => (old.all_impacts().all(is_fitting))
                .then(|| format!("the audience no longer fits if {} fails", killed.join(" and "))),
        }
    }

    /// Renders text, or else Markdown. Each heading starts with `prefix`.
    pub(crate) fn format_report(&self, prefix: &str, format: ImpactFormat) -> String {
        let mut sections: Vec<ReportSection> = self.scenarios().map(EventScenario::to_section).collect();
        sections.push(self.to_summary());

        let mut out = String::new();
        for mut section in sections {
            section.title.insert_str(0, prefix);
            if format == ImpactFormat::Markdown {
                out += &section.to_markdown();
                continue;
            }

            let mut rows: Vec<Vec<String>> = section.rows.into_iter().map(|row| row.cells).collect();
            if !rows.is_empty() {
                rows.insert(0, section.columns.iter().map(|column| column.to_lowercase()).collect());
            }
            out += &format!("\n== {}\n", section.title);
            out.extend(format_table(&rows, false).into_iter().chain(section.remarks).map(|line| line + "\n"));
        }
        out
    }

    pub(crate) fn to_summary(&self) -> ReportSection {
        let mut lines = vec![format!("demand: {}", self.without_failure.impact.demand)];
        lines.extend(self.first_full.as_ref().map(|FirstFullCluster { cluster, factor }| {
            format!("{cluster} is the first to fill, at {} times this audience", format_factor(*factor))
        }));

        let mut line =
            format!("fits up to {} times this audience", format_factor(self.without_failure.headroom));
        let failure =
            self.with_failure.as_ref().map(|scenario| (scenario, scenario.impact.killed.join(" and ")));
        if let Some((scenario, killed)) = &failure {
            line += &format!("; up to {} times if {killed} fails", format_factor(scenario.headroom));
        }

        for &index in &self.unlimited_cdns {
            let cdn = &self.without_failure.impact.clusters[index];
            line += &format!("; that ignores {}, which would carry {}", cdn.cluster, format_traffic(cdn));
            if let Some((scenario, _)) = &failure {
                line +=
                    &format!(", or {} after that failure", format_traffic(&scenario.impact.clusters[index]));
            }
        }
        lines.push(line);
        ReportSection { title: "Headroom".into(), remarks: lines, ..ReportSection::default() }
    }
}

impl EventScenario {
    fn new(simulator: &FailureSimulator<'_>, kill: &[NodeSelector]) -> EventScenario {
        let impact = simulator.compute_impact(kill);
        let headroom =
            if impact.unanswered > 0.0 { 0.0 } else { simulator.find_headrooms(std::iter::once(kill))[0] };
        EventScenario { impact, headroom }
    }

    fn to_section(&self) -> ReportSection {
        let impact = &self.impact;
        let outcome = if is_fitting(impact) { "fits" } else { "DOES NOT FIT" };
        let title = match &impact.killed[..] {
            [] => format!("Without a failure: {outcome}"),
            killed => format!("If {} fails: {outcome}", killed.join(" and ")),
        };

        let mut clusters: Vec<&ClusterLoadImpact> = impact.clusters.iter().collect();
        clusters.retain(|cluster| cluster.share_after >= LISTED_SHARE_MIN || cluster.is_overloaded());
        clusters.sort_by(|a, b| b.share_after.total_cmp(&a.share_after));
        let rows = clusters.into_iter().map(to_row).collect();

        let mut remarks = Vec::new();
        if let Some(audience) = impact.audience {
            let rtt = audience
                .added_ms
                .filter(|_| audience.moved >= LISTED_SHARE_MIN)
                .map(|ms| format!("; added RTT: p50 {:.0} ms, p95 {:.0} ms", ms.median, ms.p95));
            remarks.push(format!(
                "{:.1}% of the viewers leave their nearest cluster{}",
                audience.moved * 100.0,
                rtt.unwrap_or_default()
            ));
        }
        if impact.unanswered > 0.0 {
            remarks.push(format!("{:.1}% get NO USABLE ANSWER", impact.unanswered * 100.0));
        }
        ReportSection { title, columns: vec!["Cluster", "Traffic", "Utilization"], rows, remarks }
    }
}

fn is_fitting(impact: &ImpactReport) -> bool {
    !impact.has_overload() && impact.unanswered <= 0.0
}

fn to_row(cluster: &ClusterLoadImpact) -> ReportRow {
    let is_severe = cluster.is_overloaded();
    let (traffic, utilization) = match (cluster.traffic_after, cluster.capacity_after, cluster.full_after) {
        (Some(traffic), Some(capacity), Some(full)) => {
            let warning = if is_severe { " OVER CAPACITY" } else { "" };
            (traffic.format_out_of(capacity), format!("{:.0}%{warning}", full * 100.0))
        }
        _ => (format_traffic(cluster), "-".into()),
    };
    ReportRow { cells: vec![cluster.cluster.clone(), traffic, utilization], is_severe }
}

fn format_traffic(cluster: &ClusterLoadImpact) -> String {
    cluster.traffic_after.map_or_default(|traffic| traffic.to_string())
}

/// Rounds down, so that 0.99 does not look as if it fitted.
fn format_factor(factor: f64) -> f64 {
    let scale = if factor < 1.2 { 100.0 } else { 10.0 };
    ((factor + ROUNDING_MARGIN) * scale).floor() / scale
}

fn is_unlimited_cdn(cluster: &ClusterLoadImpact) -> bool {
    cluster.is_cdn && cluster.capacity_after.is_none()
}
