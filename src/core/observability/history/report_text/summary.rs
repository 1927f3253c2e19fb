//! The five lines about the most severe incident at the top of a report, and the table of the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ReportSectionBuilder, describe_shift_cause, format_count, format_duration_ms, format_interval_length,
    format_name_list, format_secs, format_share,
};
use crate::authority::impact::displaced::DisplacementReason;
use crate::authority::impact::text::format_percent;
use crate::health::overrides::MARKET_SEPARATOR;
use crate::observability::history::document::ReportSection;
use crate::observability::history::report::{IncidentReport, NodeFailure};
use crate::observability::history::summary::IncidentSummary;

impl ReportSectionBuilder<'_> {
    pub(super) fn summary_lines(&self) -> Vec<(&'static str, String)> {
        vec![
            ("Failure", self.describe_main_incident()),
            ("Time", self.describe_time() + &self.describe_repeated_failures()),
            ("Time to detect", self.describe_detection()),
            ("Time to fail over", self.describe_failover()),
            ("Traffic affected", self.describe_traffic() + self.describe_paths()),
        ]
    }

    pub(super) fn other_incidents_section(&self) -> ReportSection {
        let mut rows = Vec::new();
        for summary in &self.report.other_incidents {
            let Some((since, until)) = summary.since.zip(summary.until) else { continue };
            let traffic = &summary.traffic;
            let cells = vec![
                format_interval_length(since, until, summary.ended),
                self.describe_cause(summary),
                if traffic.timeline.is_empty() {
                    "-".into()
                } else {
                    format_share(traffic.peak_share, traffic.basis)
                },
            ];

            let failure_servers =
                self.report.failures_of(summary).into_iter().flat_map(|failure| &failure.servers);
            let move_servers = self.report.moves_of(summary).into_iter().flat_map(|shift| &shift.servers);
            rows.push(self.build_row(
                since,
                cells,
                failure_servers.chain(move_servers),
                traffic.failed_s > 0.0,
            ));
        }
        self.build_section("Other incidents", &["Duration", "Description", "Peak share"], rows, "")
    }

    fn describe_main_incident(&self) -> String {
        let IncidentReport { summary, other_incidents, .. } = self.report;
        let mut sentences = Vec::new();
        if summary.nodes == 0 && other_incidents.iter().all(|other| other.nodes == 0) {
            sentences.push("No nodes were down.".to_owned());
        }
        if summary.since.is_some() {
            sentences.push(self.describe_cause(summary));
        }
        if !other_incidents.is_empty() {
            let verb = if other_incidents.len() == 1 { "is" } else { "are" };
            sentences.push(format!(
                "{} {verb} listed separately.",
                format_count(other_incidents.len(), "other incident")
            ));
        }
        sentences.join(" ")
    }

    fn describe_cause(&self, summary: &IncidentSummary) -> String {
        let failures = self.report.failures_of(summary);
        let Some(first) = failures.first() else {
            let moves = self.report.moves_of(summary);
            let cause = moves.first().map(|first| describe_shift_cause(&first.key)).unwrap_or_default();
            return format!("Rerouting started because {cause}.");
        };

        let cause = &first.cause;
        let others =
            if failures.iter().any(|failure| failure.cause != *cause) { ", among other errors" } else { "" };
        let nodes = format_count(summary.nodes, "node");
        let verb = if summary.nodes == 1 { "was" } else { "were" };
        let keys = name_affected_sites(&failures);
        let count = keys.len();
        let clusters = format_name_list(keys);
        match (self.describe_failed_clusters(summary), count) {
            (Some(failed), 1) => format!("{failed}: {nodes} failed ({cause}{others})."),
            (None, 1) => format!("{nodes} in cluster {clusters} {verb} down ({cause}{others})."),
            (failed, count) => format!(
                "{}{nodes} in {count} clusters were down ({clusters}). The first failure was in {} ({cause}).",
                failed.map(|failed| failed + ". In total, ").unwrap_or_default(),
                first.cluster
            ),
        }
    }

    /// Names the clusters whose clients had to leave because all nodes were down, if there are any.
    fn describe_failed_clusters(&self, summary: &IncidentSummary) -> Option<String> {
        let mut types: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for key in self.report.moves_of(summary).into_iter().map(|shift| &shift.key) {
            let has_failures = summary.clusters.contains(&key.from);
            if key.why == DisplacementReason::Down && !key.scaled_to_zero && has_failures {
                types.entry(&key.from).or_default().insert(&key.rtype);
            }
        }

        let failures = self.report.failures_of(summary).into_iter();
        let sites: BTreeMap<&str, &str> =
            failures.map(|failure| (&*failure.cluster, failure.site_key())).collect();
        let mut parts_by_site: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (cluster, types) in types {
            let name = match (types.contains("A"), types.contains("AAAA")) {
                (true, false) => format!("{cluster} (IPv4)"),
                // A CNAME follows the health of IPv4.
                (false, true) if !types.contains("CNAME") => format!("{cluster} (IPv6)"),
                _ => cluster.to_owned(),
            };
            parts_by_site.entry(sites.get(cluster).copied().unwrap_or(cluster)).or_default().push(name);
        }

        // The history does not record whether a site has further parts, so the failed ones are listed.
        let names = parts_by_site.iter().map(|(site, parts)| match &parts[..] {
            [only] => only.clone(),
            _ => format!("{site} ({})", parts.join(", ")),
        });
        let names = format_name_list(names.collect());
        match parts_by_site.len() {
            0 => None,
            1 => Some(format!("The whole cluster {names} was down")),
            count => Some(format!("{count} whole clusters were down: {names}")),
        }
    }

    fn describe_time(&self) -> String {
        let summary = &self.report.summary;
        let Some((since, until)) = summary.since.zip(summary.until) else {
            let subject =
                if self.report.paths.is_empty() { "incident" } else { "incident of a node or cluster" };
            return format!("No {subject} was recorded in this period.");
        };

        let start = self.format_date_time(since);
        let end = self.format_time(until);
        let zone = self.format_zone();
        let length = format_interval_length(since, until, summary.ended);
        match summary.ended {
            true => format!("{start} to {end} {zone} ({length})."),
            false => format!("Started at {start} {zone}, and no full recovery is recorded ({length})."),
        }
    }

    /// Returns a sentence with a leading space, unless nodes were down in only one period.
    fn describe_repeated_failures(&self) -> String {
        let mut periods: Vec<(u64, u64)> = Vec::new();
        for failure in self.report.failures_of(&self.report.summary) {
            match periods.last_mut() {
                Some((_, until_ms)) if failure.since.0 <= *until_ms => {
                    *until_ms = failure.until.0.max(*until_ms)
                }
                _ => periods.push((failure.since.0, failure.until.0)),
            }
        }

        let total = format_duration_ms(
            periods.iter().map(|(since_ms, until_ms)| until_ms.saturating_sub(*since_ms)).sum(),
        );
        match periods.len() {
            0 | 1 => String::new(),
            2 => format!(" Nodes were down twice, for {total} in all."),
            count => format!(" Nodes were down {count} times, for {total} in all."),
        }
    }

    fn describe_detection(&self) -> String {
        match self.report.summary.detection_s {
            Some(seconds) => {
                format!("Failed nodes were marked down within {seconds:.1} s of their first failed probe.")
            }
            None if self.report.summary.nodes == 0 => "Not applicable.".into(),
            None => "Not measured.".into(),
        }
    }

    fn describe_failover(&self) -> String {
        let failures = self.report.failures_of(&self.report.summary);
        let count_nodes = |predicate: fn(&NodeFailure) -> bool| {
            let matching = failures.iter().copied().filter(|failure| predicate(failure));
            matching.map(NodeFailure::machine).collect::<BTreeSet<_>>().len()
        };
        let late = count_nodes(|failure| failure.late);
        let stayed = count_nodes(|failure| failure.stayed);
        let removal = self.report.summary.failover_s.map(|seconds| {
            format!(
                "Removal from rotation took up to {seconds:.1} s from the first failed probe, and cached \
                 answers expired within one more TTL."
            )
        });
        let sentences = [
            removal,
            (late > 0)
                .then(|| format!("The detection target was missed for {}.", format_count(late, "node"))),
            (stayed > 0)
                .then(|| format!("{} remained in rotation while down.", format_count(stayed, "node"))),
        ];
        let sentences: Vec<String> = sentences.into_iter().flatten().collect();
        match (sentences.is_empty(), failures.is_empty()) {
            (true, true) => "Not applicable.".into(),
            (true, false) => "Not measured.".into(),
            (false, _) => sentences.join(" "),
        }
    }

    /// Returns a sentence with a leading space, or nothing. The history does not record whether a path's clients moved.
    fn describe_paths(&self) -> &'static str {
        if self.report.paths.is_empty() {
            ""
        } else {
            " Clients may have been moved off the network paths that are listed below."
        }
    }

    fn has_market_drain(&self) -> bool {
        let mut changes = self.report.changes.iter().map(|change| &change.content);
        changes.any(|change| change.done && change.details().target.contains(MARKET_SEPARATOR))
    }

    fn describe_traffic(&self) -> String {
        let traffic = &self.report.summary.traffic;
        if traffic.timeline.is_empty() {
            return if self.has_market_drain() && self.report.other_incidents.is_empty() {
                "Drains for some clients are listed below, and are not measured. Nothing else rerouted clients.".into()
            } else if !self.report.other_incidents.is_empty() {
                "This incident rerouted no clients to another cluster.".into()
            } else if self.report.paths.is_empty() {
                "No clients were rerouted to another cluster.".into()
            } else {
                "No failure, override or load rerouted clients.".into()
            };
        }
        let mean = format_share(traffic.mean_share, traffic.basis);
        let duration = format_secs(traffic.duration_s);
        let amount = match traffic.peak_s < traffic.duration_s {
            true => format!(
                "{mean} on average for {duration}, with a peak of {} for {}.",
                format_percent(traffic.peak_share),
                format_secs(traffic.peak_s)
            ),
            false => format!("{mean} for {duration}."),
        };
        let has_all_failed = traffic.timeline.iter().all(|step| step.failed_share >= step.affected_share);
        match traffic.failed_s > 0.0 {
            true if has_all_failed => {
                format!("{amount} All of this traffic received unhealthy nodes or no answer.")
            }
            true => format!(
                "{amount} For {}, up to {} received unhealthy nodes or no answer.",
                format_secs(traffic.failed_s),
                format_share(traffic.failed_peak_share, traffic.basis)
            ),
            false => format!("{amount} All of this traffic was rerouted."),
        }
    }
}

/// Returns one name for each site that has failures. That is the name of a part if no other part has any.
fn name_affected_sites(failures: &[&NodeFailure]) -> BTreeSet<String> {
    let mut names: BTreeMap<&str, &str> = BTreeMap::new();
    for failure in failures {
        let name = names.entry(failure.site_key()).or_insert(&failure.cluster);
        if **name != *failure.cluster {
            *name = failure.site_key();
        }
    }
    names.into_values().map(str::to_owned).collect()
}
