//! `steerdns drill --real`: starts a drill on the running server, and asks it over DNS meanwhile.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::io::{self, BufRead, IsTerminal, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::change::logged_in;
use super::drill::Format;
use super::drill_ask::{Question, Resolver};
use super::drill_record::Drilled;
use super::drill_report::{Asking, INTERRUPTED, RECOVERY_MAX, Report};
use super::print;
use super::running::{Running, json_from};
use crate::health::overrides::NodeSelector;
use crate::server::traffic::drill_requests::{DRILL_POLL_INTERVAL, DrillRequest};
use crate::steering::slots::SLOTS;

/// The error of a drill that the operator called off before it began.
pub(super) const CALLED_OFF: &str = "no drill was started";

/// A drill on the running server.
#[derive(Debug, clap::Args)]
pub(super) struct Real {
    /// Rehearse on the running server: it treats the nodes of --kill as failed, and the drill measures how fast they leave the answers
    #[arg(long, requires = "kill", conflicts_with_all = ["worst", "down", "live", "fail_if_unanswered", "fail_if_moved", "fail_if_over_capacity"])]
    real: bool,
    /// How long the drill lasts, at most 10m
    #[arg(long = "for", value_name = "TIME", default_value = "60s", requires = "real")]
    length: String,
    /// Do not ask for confirmation
    #[arg(long, requires = "real")]
    yes: bool,
    /// Execute the drill even if clients of a service would get no answer
    #[arg(long, requires = "real")]
    force: bool,
    /// Your name, for the audit log; by default the logged-in user
    #[arg(long, value_name = "NAME", requires = "real")]
    who: Option<String>,
    /// Your reason, for the audit log
    #[arg(long, value_name = "WORDS", requires = "real")]
    why: Option<String>,
}

impl Real {
    pub(super) fn is_wanted(&self) -> bool {
        self.real
    }

    /// Makes the drill, and prints its results.
    ///
    /// # Errors
    /// Why the drill did not begin, or broke off.
    pub(super) fn run(
        &self,
        server: &Running,
        kill: &[NodeSelector],
        format: Format,
    ) -> Result<Drilled, String> {
        let socket = server.socket()?;
        let kill = kill.iter().map(ToString::to_string).collect();
        let request = DrillRequest {
            kill,
            length: self.length.clone(),
            who: self.who.clone().unwrap_or_else(logged_in),
            why: self.why.clone().unwrap_or_default(),
            force: self.force,
            dry: true,
        };
        let report = super::wait(self.drill(&socket, request))??;
        print(match format {
            Format::Json => serde_json::to_string_pretty(&report).unwrap_or_default() + "\n",
            Format::Text | Format::Markdown => report.text(),
        });
        let is_called_off = report.faults.iter().any(|fault| fault == INTERRUPTED);
        Ok(Drilled {
            is_called_off,
            section: Some(report.section()),
            json: json!(report),
            faults: report.faults,
        })
    }

    async fn drill(&self, socket: &Path, request: DrillRequest) -> Result<Report, String> {
        let socket = Socket(socket.to_owned());
        let dry = socket.begin(&request).await?;
        if !self.yes && !is_confirmed(&dry, &self.length)? {
            return Err(CALLED_OFF.into());
        }
        // Signals are caught from here on, since Ctrl-C at the prompt must end the program.
        let mut end = Signals::new()?;
        let mut watching = Watching::new(&dry)?;
        tokio::select! {
            () = watching.find() => {}
            () = end.received() => return Err(CALLED_OFF.into()),
        }
        let who = request.who.clone();
        let told = socket.begin(&DrillRequest { dry: false, ..request }).await?;
        watching.began = Instant::now();
        let id = told["id"].as_u64().ok_or("the server's reply has no `id`")?;
        let path = format!("/drill?{}", super::query([("id", &*id.to_string()), ("who", &who)]));
        let mut tick = tokio::time::interval(DRILL_POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut look, mut interrupted) = (Value::Null, false);
        loop {
            let turn = async {
                tick.tick().await;
                watching.ask(look["state"] == "over").await;
                socket.ask("GET", &path, String::new()).await
            };
            // Ctrl-C ends the drill even while the server is slow to answer.
            let seen = tokio::select! {
                told = turn => told?,
                () = end.received() => {
                    interrupted = true;
                    socket.ask("DELETE", &path, String::new()).await?
                }
            };
            look = seen;
            let seconds = |key: &str| look[key].as_f64();
            let waited = seconds("elapsed_s").zip(seconds("ended_s")).map(|(now, ended)| now - ended);
            let is_late = waited.is_some_and(|waited| waited > RECOVERY_MAX.as_secs_f64());
            if interrupted || look["state"] == "over" && (is_back(&look) || is_late) {
                return Ok(watching.report(&told, &look, interrupted));
            }
        }
    }
}

/// The control socket.
struct Socket(PathBuf);

impl Socket {
    async fn begin(&self, request: &DrillRequest) -> Result<Value, String> {
        self.ask("POST", "/drill", serde_json::to_string(request).unwrap_or_default()).await
    }

    async fn ask(&self, method: &str, path: &str, body: String) -> Result<Value, String> {
        json_from(&self.0, method, path, body).await
    }
}

/// Ctrl-C and SIGTERM, which end the drill.
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    term: tokio::signal::unix::Signal,
}

impl Signals {
    fn new() -> Result<Signals, String> {
        let unheard = |error: io::Error| format!("signals cannot be received: {error}");
        let of = |kind| signal(kind).map_err(unheard);
        Ok(Signals { interrupt: of(SignalKind::interrupt())?, term: of(SignalKind::terminate())? })
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.term.recv() => {}
        }
    }
}

/// The texts in an array of the server's report.
fn words(report: &Value, key: &str) -> Vec<String> {
    report[key].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Asks on the terminal whether to start the drill.
fn is_confirmed(dry: &Value, length: &str) -> Result<bool, String> {
    if !io::stdin().is_terminal() {
        return Err("standard input is no terminal, so nobody can confirm the drill: use --yes".into());
    }
    let services = dry["services"].as_array().map_or(0, Vec::len);
    eprintln!(
        "the server will treat {} as failed for {length}; {services} services use them",
        words(dry, "nodes").join(", ")
    );
    for other in words(dry, "not_in_answers") {
        eprintln!("{other} is in no answer now, so the drill cannot measure it");
    }
    if !words(dry, "left").is_empty() {
        eprintln!("clients of {} will get NO ANSWER", words(dry, "left").join(", "));
    }
    eprint!("start the drill? [yes/no] ");
    let _ = io::stderr().flush();
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).map_err(|error| error.to_string())?;
    Ok(line.trim() == "yes")
}

/// Whether all addresses are back that left the answers, and all targets that went down.
fn is_back(look: &Value) -> bool {
    let all = |key: &str, gone: &str, back: &str| {
        let of = look[key].as_array();
        of.is_some_and(|of| of.iter().all(|one| one[gone].is_null() || !one[back].is_null()))
    };
    all("addresses", "removed_s", "back_s") && all("targets", "down_s", "up_s")
}

/// The questions that are asked over DNS while the drill runs.
struct Watching {
    began: Instant,
    felled: Vec<IpAddr>,
    resolver: Resolver,
    asking: Vec<Asking>,
}

impl Watching {
    fn new(told: &Value) -> Result<Watching, String> {
        let each = |key: &str| told[key].as_array().cloned().unwrap_or_default();
        let parsed = |value: &Value| value.as_str()?.parse::<IpAddr>().ok();
        let at = told["asked_at"].as_str().and_then(|at| at.parse::<SocketAddr>().ok());
        let at = at.ok_or("the server does not say where it answers")?;
        let asking = |told: &Value| {
            let question = Question::of(told)?;
            Some(Asking {
                name: question.name.to_string(),
                r#type: if told["type"] == "A" { "A" } else { "AAAA" },
                client: question.client.clone(),
                seen: false,
                asked: 0,
                unanswered: 0,
                last_answer_s: None,
                last_cached_s: None,
                question,
            })
        };
        Ok(Watching {
            began: Instant::now(),
            felled: each("addresses").iter().filter_map(parsed).collect(),
            resolver: Resolver::new(at),
            asking: each("questions").iter().filter_map(asking).collect(),
        })
    }

    /// Asks each question until its answer holds a node that will fail, at most once a slot: a resolver gets the slots' addresses in turn.
    async fn find(&mut self) {
        for asking in &mut self.asking {
            for _ in 0..SLOTS {
                let Some(answer) = self.resolver.ask(&asking.question).await else { break };
                asking.seen = answer.addresses.iter().any(|address| self.felled.contains(address));
                if asking.seen {
                    break;
                }
            }
        }
    }

    /// Asks all questions once. After the end of the drill, it counts only whether there is an answer.
    async fn ask(&mut self, is_over: bool) {
        for asking in &mut self.asking {
            let answer = self.resolver.ask(&asking.question).await;
            asking.asked += 1;
            let Some(answer) = answer else {
                asking.unanswered += 1;
                continue;
            };
            if !is_over && answer.addresses.iter().any(|address| self.felled.contains(address)) {
                let now_s = self.began.elapsed().as_secs_f64();
                asking.last_answer_s = Some(now_s);
                let cached_s = now_s + f64::from(answer.ttl_s);
                asking.last_cached_s = Some(asking.last_cached_s.map_or(cached_s, |last| last.max(cached_s)));
            }
        }
    }

    fn report(self, told: &Value, look: &Value, interrupted: bool) -> Report {
        let all = |list: &str, key: &str| {
            let of = look[list].as_array().cloned().unwrap_or_default();
            let values: Option<Vec<f64>> = of.iter().map(|one| one[key].as_f64()).collect();
            values.and_then(|values| values.into_iter().max_by(f64::total_cmp))
        };
        let most = |of: fn(&Asking) -> Option<f64>| self.asking.iter().filter_map(of).max_by(f64::total_cmp);
        let (removed_s, last_answer_s) = (all("addresses", "removed_s"), most(|asking| asking.last_answer_s));
        let ended_s = look["ended_s"].as_f64();
        let ttls = told["services"].as_array().cloned().unwrap_or_default();
        let ttl_s = ttls.iter().filter_map(|service| service["ttl_s"].as_u64()).min();
        let unanswered = self.asking.iter().map(|asking| asking.unanswered).sum();
        let mut report = Report {
            kill: words(told, "kill"),
            not_in_answers: words(told, "not_in_answers"),
            passed: false,
            faults: Vec::new(),
            ttl_s,
            suspect_s: all("targets", "suspect_s"),
            down_s: all("targets", "down_s"),
            removed_s,
            last_answer_s,
            last_cached_s: most(|asking| asking.last_cached_s),
            ended_s,
            ended: look["why"].as_str().map(str::to_owned),
            recovery_s: all("addresses", "back_s").zip(ended_s).map(|(back, ended)| back - ended),
            asked: self.asking.iter().map(|asking| asking.asked).sum(),
            unanswered,
            questions: self.asking,
        };
        report.judge(interrupted);
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_whose_nodes_no_answer_ever_held_has_failed() {
        let questions = json!([{ "name": "play.example.", "type": "A" }]);
        let told = json!({ "asked_at": "127.0.0.1:53", "questions": questions });
        let look = json!({
            "addresses": [{ "removed_s": 1.0, "back_s": 12.0 }], "targets": [], "ended_s": 10.0,
        });
        let faults = |seen: bool, last_answer_s: Option<f64>| {
            let mut watching = Watching::new(&told).unwrap();
            let asking = &mut watching.asking[0];
            (asking.asked, asking.seen, asking.last_answer_s) = (9, seen, last_answer_s);
            watching.report(&json!({ "services": [{ "ttl_s": 5 }] }), &look, false).faults
        };
        assert!(faults(true, None).is_empty() && faults(false, Some(0.5)).is_empty());
        let never = "no DNS answer ever held one of these addresses, so nothing was measured";
        assert_eq!(faults(false, None), [never]);
    }
}
