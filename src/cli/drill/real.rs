//! `steerdns drill --real`: starts a drill on the running server, and measures it with DNS queries.

use std::io::{self, BufRead, IsTerminal, Write as _};
use std::net::IpAddr;
use std::time::Instant;

use serde_json::json;

use super::DrillError;
use super::dns_client::{DrillClient, DrillQuery};
use super::report::{DrillQueryStats, LiveDrillReport, RECOVERY_TIMEOUT};
use super::scheduled::DrillRunOutcome;
use crate::cli::shutdown::StopSignals;
use crate::cli::support::control_client::ControlClient;
use crate::cli::support::offline_change::login_name;
use crate::cli::support::output::ImpactFormat;
use crate::cli::{print_stderr, print_stderr_line, write_stdout};
use steerdns_core::base::text::format_count;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::steering::slots::SLOTS;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::requests::{DrillRequest, StopDrillRequest, to_query_string};
use steerdns_io::admin::responses::{DrillDescription, DrillState, DrillStatus, DrillTestQuery};
use steerdns_server::DRILL_POLL_INTERVAL;

/// A drill on the running server.
#[derive(Debug, clap::Args)]
pub(crate) struct LiveDrillArgs {
    /// Run a live drill: the running server treats the nodes selected with --kill as failed, and the drill
    /// measures how quickly they are removed from rotation
    #[arg(long, requires = "kill", conflicts_with_all = ["worst", "down", "live", "offline", "fail_if_unanswered", "fail_if_moved", "fail_if_over_capacity"])]
    #[arg(conflicts_with = "audience")]
    real: bool,
    /// Duration of the live drill, at most 10m
    #[arg(
        long = "duration",
        visible_alias = "for",
        value_name = "DURATION",
        default_value = "60s",
        requires = "real"
    )]
    length: String,
    /// Skip the confirmation prompt
    #[arg(long, requires = "real")]
    yes: bool,
    /// Run the live drill even if clients of a service would get no healthy node
    #[arg(long, requires = "real")]
    force: bool,
    /// User to record in the audit log [default: the logged-in user]
    #[arg(long = "user", visible_alias = "who", value_name = "USER", requires = "real")]
    who: Option<String>,
    /// Reason to record in the audit log
    #[arg(long = "reason", visible_alias = "why", value_name = "REASON", requires = "real")]
    why: Option<String>,
}

impl LiveDrillArgs {
    pub(crate) fn is_requested(&self) -> bool {
        self.real
    }

    /// Fails if the drill did not start, or was aborted.
    pub(crate) fn run(
        &self,
        server: &ControlClient,
        kill: &[NodeSelector],
        format: ImpactFormat,
    ) -> Result<DrillRunOutcome, DrillError> {
        let endpoint = server.require_one_server("`drill --real`").map_err(String::from)?;
        let kill = kill.iter().map(ToString::to_string).collect();
        let request = DrillRequest {
            kill,
            length: self.length.clone(),
            who: self.who.clone().unwrap_or_else(login_name),
            why: self.why.clone().unwrap_or_default(),
            force: self.force,
            dry: true,
        };
        let report = crate::cli::block_on(self.execute_drill(server, endpoint, request))??;
        write_stdout(match format {
            ImpactFormat::Json => serde_json::to_string_pretty(&report).unwrap_or_default() + "\n",
            ImpactFormat::Text | ImpactFormat::Markdown => report.to_text(),
        });
        Ok(DrillRunOutcome {
            is_canceled: report.is_interrupted,
            section: Some(report.to_section()),
            json: json!(report),
            faults: report.faults,
        })
    }

    /// Does a dry run, asks for confirmation, starts the drill, and polls until the nodes recover or a signal
    /// arrives.
    async fn execute_drill(
        &self,
        server: &ControlClient,
        endpoint: &AdminEndpoint,
        request: DrillRequest,
    ) -> Result<LiveDrillReport, DrillError> {
        let preview = start_drill(server, &request).await?;
        let listener = preview
            .query_addr
            .ok_or_else(|| "the server did not report its DNS listen address".to_owned())?;
        let client = match endpoint {
            AdminEndpoint::Socket(_) => DrillClient::new(listener),
            AdminEndpoint::Remote(remote) => DrillClient::connect_remotely(remote, listener).await?,
        };
        if !self.yes && !confirm_drill(&preview, &self.length)? {
            return Err(DrillError::Canceled);
        }

        // Catch signals only from here on, because Ctrl-C at the prompt must terminate the program.
        let mut signals = StopSignals::new()?;
        let mut monitor = DrillMonitor::new(&preview, client);
        tokio::select! {
            () = monitor.find_affected_answers() => {}
            () = signals.recv() => return Err(DrillError::Canceled),
        }

        let who = request.who.clone();
        let why = request.why.clone();
        let description = start_drill(server, &DrillRequest { dry: false, ..request }).await?;
        monitor.started_at = Instant::now();
        let id = description.id.ok_or_else(|| {
            DrillError::Failed("invalid response from the server: missing drill `id`".into())
        })?;
        let path = format!("/drill?{}", to_query_string(&StopDrillRequest { id: Some(id), who, why }));

        let mut tick = tokio::time::interval(DRILL_POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut status = DrillStatus::default();
        let mut interrupted = false;
        loop {
            let poll = async {
                tick.tick().await;
                monitor.send_queries(status.state == DrillState::Over).await;
                server.request_json("GET", &path, String::new()).await
            };
            // Ctrl-C stops the drill even while the server is slow to respond.
            let latest = tokio::select! {
                reply = poll => reply?,
                () = signals.recv() => {
                    interrupted = true;
                    server.request_json("DELETE", &path, String::new()).await?
                }
            };

            status = latest;
            let waited = status.ended_secs.map(|ended| status.elapsed_secs - ended);
            let is_late = waited.is_some_and(|waited| waited > RECOVERY_TIMEOUT.as_secs_f64());
            if interrupted || status.state == DrillState::Over && (has_recovered(&status) || is_late) {
                return Ok(monitor.into_report(&description, &status, interrupted));
            }
        }
    }
}

async fn start_drill(server: &ControlClient, request: &DrillRequest) -> Result<DrillDescription, String> {
    server.request_json("POST", "/drill", serde_json::to_string(request).unwrap_or_default()).await
}

fn confirm_drill(preview: &DrillDescription, length: &str) -> Result<bool, String> {
    if !io::stdin().is_terminal() {
        return Err(
            "cannot prompt for confirmation because standard input is not a terminal; use --yes".into()
        );
    }
    let services = format_count(preview.services.len(), "service");
    print_stderr_line(format_args!(
        "The server will treat {} as failed for {length}. This affects {services}.",
        preview.nodes.join(", ")
    ));
    for other in &preview.not_in_rotation {
        print_stderr_line(format_args!("{other} is not in rotation, so the drill cannot measure it."));
    }
    if !preview.unserved.is_empty() {
        print_stderr_line(format_args!(
            "WARNING: clients of {} will get NO ANSWER.",
            preview.unserved.join(", ")
        ));
    }
    print_stderr("Start the drill? [yes/no] ");
    let _ = io::stderr().flush();
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).map_err(|error| error.to_string())?;
    Ok(is_yes(&line))
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// Returns whether every removed address is back in rotation, and every check that went down is up again.
fn has_recovered(status: &DrillStatus) -> bool {
    status.addresses.iter().all(|times| times.removed_secs.is_none() || times.restored_secs.is_some())
        && status.targets.iter().all(|times| times.down_secs.is_none() || times.up_secs.is_some())
}

/// Returns `None` if there are no times, or if any is `None` because that state was never reached.
fn latest_time(times: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    times.collect::<Option<Vec<f64>>>()?.into_iter().max_by(f64::total_cmp)
}

/// Sends DNS queries during the drill, and records their results.
struct DrillMonitor {
    started_at: Instant,
    failed_addresses: Vec<IpAddr>,
    client: DrillClient,
    queries: Vec<DrillQueryStats>,
}

impl DrillMonitor {
    fn new(description: &DrillDescription, client: DrillClient) -> DrillMonitor {
        let new_stats = |test_query: &DrillTestQuery| {
            let query = DrillQuery::parse(test_query)?;
            Some(DrillQueryStats {
                name: query.name.to_string(),
                r#type: if test_query.rtype == "A" { "A" } else { "AAAA" },
                client: query.client.clone(),
                seen: false,
                queries_sent: 0,
                unanswered: 0,
                last_answer_s: None,
                last_cached_s: None,
                query,
            })
        };
        DrillMonitor {
            started_at: Instant::now(),
            failed_addresses: description
                .addresses
                .iter()
                .filter_map(|address| address.parse().ok())
                .collect(),
            client,
            queries: description.queries.iter().filter_map(new_stats).collect(),
        }
    }

    /// Repeats each query until its answer contains an address that the drill will fail. Answers rotate
    /// through the nodes, so this tries up to `SLOTS` times.
    async fn find_affected_answers(&mut self) {
        for stats in &mut self.queries {
            for _ in 0..SLOTS {
                let Some(answer) = self.client.resolve(&stats.query).await else { break };
                stats.seen = answer.addresses.iter().any(|address| self.failed_addresses.contains(address));
                if stats.seen {
                    break;
                }
            }
        }
    }

    /// Records when an answer last contained a failed node's address. If the drill `is_over`, only counts
    /// whether there is an answer.
    async fn send_queries(&mut self, is_over: bool) {
        for stats in &mut self.queries {
            let answer = self.client.resolve(&stats.query).await;
            stats.queries_sent += 1;
            let Some(answer) = answer else {
                stats.unanswered += 1;
                continue;
            };
            if !is_over && answer.addresses.iter().any(|address| self.failed_addresses.contains(address)) {
                let now_secs = self.started_at.elapsed().as_secs_f64();
                stats.last_answer_s = Some(now_secs);
                let cached_secs = now_secs + f64::from(answer.ttl_secs);
                stats.last_cached_s =
                    Some(stats.last_cached_s.map_or(cached_secs, |last| last.max(cached_secs)));
            }
        }
    }

    fn into_report(
        self,
        description: &DrillDescription,
        status: &DrillStatus,
        interrupted: bool,
    ) -> LiveDrillReport {
        let max_over_queries = |field: fn(&DrillQueryStats) -> Option<f64>| {
            self.queries.iter().filter_map(field).max_by(f64::total_cmp)
        };
        let removed_secs = latest_time(status.addresses.iter().map(|times| times.removed_secs));
        let last_answer_secs = max_over_queries(|stats| stats.last_answer_s);
        let ended_secs = status.ended_secs;
        let ttl_secs = description.services.iter().map(|service| u64::from(service.ttl_secs)).min();
        let unanswered = self.queries.iter().map(|stats| stats.unanswered).sum();

        let mut report = LiveDrillReport {
            kill: description.kill.clone(),
            not_in_answers: description.not_in_rotation.clone(),
            passed: false,
            faults: Vec::new(),
            is_interrupted: false,
            ttl_s: ttl_secs,
            suspect_s: latest_time(status.targets.iter().map(|times| times.suspect_secs)),
            down_s: latest_time(status.targets.iter().map(|times| times.down_secs)),
            removed_s: removed_secs,
            last_answer_s: last_answer_secs,
            last_cached_s: max_over_queries(|stats| stats.last_cached_s),
            ended_s: ended_secs,
            ended: status.end_reason.clone(),
            recovery_s: latest_time(status.addresses.iter().map(|times| times.restored_secs))
                .zip(ended_secs)
                .map(|(back, ended)| back - ended),
            queries_sent: self.queries.iter().map(|stats| stats.queries_sent).sum(),
            unanswered,
            questions: self.queries,
        };
        report.evaluate(interrupted);
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_accepts_y_and_yes() {
        assert!(["y\n", "Y\n", "yes\n", " Yes\n"].into_iter().all(is_yes));
        assert!(!["", "\n", "n\n", "no\n", "yesterday\n"].into_iter().any(is_yes));
    }

    #[test]
    fn drill_fails_if_no_answer_ever_contained_its_nodes() {
        let questions = json!([{ "name": "play.example.", "type": "A" }]);
        let description =
            json!({ "asked_at": "127.0.0.1:53", "questions": questions, "services": [{ "ttl_s": 5 }] });
        let description = serde_json::from_value(description).unwrap();
        let status = json!({
            "addresses": [{ "removed_s": 1.0, "back_s": 12.0 }], "targets": [], "ended_s": 10.0,
        });
        let status = serde_json::from_value(status).unwrap();
        let faults = |seen: bool, last_answer_secs: Option<f64>| {
            let mut monitor =
                DrillMonitor::new(&description, DrillClient::new("127.0.0.1:53".parse().unwrap()));
            let stats = &mut monitor.queries[0];
            (stats.queries_sent, stats.seen, stats.last_answer_s) = (9, seen, last_answer_secs);
            monitor.into_report(&description, &status, false).faults
        };
        assert!(faults(true, None).is_empty() && faults(false, Some(0.5)).is_empty());
        let never = "nothing was measured: no DNS response contained the address of any target node";
        assert_eq!(faults(false, None), [never]);
    }
}
