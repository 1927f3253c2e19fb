//! Runs scenario files, which contain configuration, events, queries and expected responses.
//!
//! ```text
//! # A comment.
//! with small                        uses the configuration in tests/scenarios/fixtures/small.txt
//! file zones/clusters.toml          defines a file from the indented lines below
//! append zones/clusters.toml        appends the indented lines to a file
//! load zones/                       starts the server with all nodes up; undefined files come from the repository
//! start                             the same, but no node has been probed yet
//! reload                            reloads the current configuration, as on SIGHUP
//! down fra/fra-1 gru by edge        fails probes until the nodes are down; `by` selects one check
//! up …     fail …     succeed …     up again; one failure; one success (`x 3` repeats it three times)
//! suspect sin/sin-1 for 3s          a late probe: the node is suspect for at most 3 s
//! drain sin/sin-1 for 60s           an operator override (also `hold-down`, `hold-up`, `clear`)
//! drain sin/sin-1 in 1h for 60s     the same, scheduled for later
//! canaries fail                     all canaries fail, or recover (`answer`)
//! after 1s                          advances time
//! ask play.live.example.com A ecs 20.2.0.0/16 from 9.9.9.9 tcp do nsid edns 512 chaos turn 1 in order
//!     NOERROR aa scope 16                                  RCODE, flags, ECS scope
//!     play.live.example.com. 5 A 192.0.2.11               a record; the order of addresses is ignored
//!     play.live.example.com. 5 A 1 of 192.0.2.11 192.0.2.12      that many of these, without duplicates
//!     authority: …    additional: …
//! ```
//!
//! `option 00 01 18 …` replaces `ecs` with the raw bytes of the client subnet option. The response is `later`
//! while the first probe results are pending, `later` followed by a response if the slow path produces one
//! (`_why`), or `nothing`. Each query for a steered address is also compared with its explanation.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};
use steerdns_core::observability::why_txt::answer_why_query;
use steerdns_io::admin::explain_request::ExplainRequest;

use super::dns_client::{TestQuery, TestResponse, test_now};
use super::sim_server::{MemoryFiles, SimServer};

/// The error for a command that needs a running server.
const NOT_STARTED: &str = "no server is running: use `load zones/` or `start` first";

/// A response that differs from the expected one.
#[derive(Debug)]
pub struct ResponseMismatch {
    /// The 1-based line number of the `ask` command.
    pub line: usize,
    /// The text of the `ask` command.
    pub query: String,
    /// The lines of the expected response.
    pub expected: Vec<String>,
    /// The lines of the actual response.
    pub actual: Vec<String>,
}

/// The result of a scenario.
#[derive(Debug, Default)]
pub struct ScenarioResult {
    /// The number of queries sent.
    pub query_count: usize,
    /// The responses that differ from the expected ones.
    pub mismatches: Vec<ResponseMismatch>,
    /// The scenario text, with each mismatch replaced by the actual response.
    pub updated_text: String,
}

impl std::fmt::Display for ResponseMismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "line {}: {}", self.line, self.query)?;
        for (title, lines) in [("expected", &self.expected), ("answered", &self.actual)] {
            writeln!(f, "  {title}")?;
            for line in lines {
                writeln!(f, "      {line}")?;
            }
        }
        Ok(())
    }
}

/// Runs a scenario. `with` commands read from `shared_dir`. An error names the invalid line.
pub fn run_scenario(text: &str, shared_dir: &Path) -> Result<ScenarioResult, String> {
    let mut runner = ScenarioRunner { files: MemoryFiles::default(), sim: None, shared_dir };
    let mut result = ScenarioResult::default();
    let lines: Vec<&str> = text.lines().collect();
    let mut index = 0;
    while index < lines.len() {
        let line = lines[index];
        let block_len =
            lines[index + 1..].iter().take_while(|line| line.starts_with(' ') || line.is_empty()).count();
        // Trailing empty lines only separate it from what follows.
        let block_len = lines[index + 1..index + 1 + block_len]
            .iter()
            .rposition(|line| !line.is_empty())
            .map_or(0, |last| last + 1);
        let block = &lines[index + 1..index + 1 + block_len];
        result.updated_text += &format!("{line}\n");
        if line.starts_with("ask ") {
            let mismatch = runner
                .run_query(line, block, index + 1)
                .map_err(|error| format!("line {}: {error}", index + 1))?;
            result.query_count += 1;
            match mismatch {
                None => result.updated_text.extend(block.iter().map(|line| format!("{line}\n"))),
                Some(mismatch) => {
                    result.updated_text.extend(mismatch.actual.iter().map(|line| format!("    {line}\n")));
                    result.mismatches.push(mismatch);
                }
            }
        } else {
            runner
                .run_command(line, block)
                .map_err(|error| format!("line {}: `{line}`: {error}", index + 1))?;
            result.updated_text.extend(block.iter().map(|line| format!("{line}\n")));
        }
        index += 1 + block_len;
    }
    Ok(result)
}

struct ScenarioRunner<'w> {
    files: MemoryFiles,
    sim: Option<SimServer>,
    shared_dir: &'w Path,
}

impl ScenarioRunner<'_> {
    /// Runs any command except `ask`. `block` holds the indented lines below it.
    fn run_command(&mut self, line: &str, block: &[&str]) -> Result<(), String> {
        let tokens: Vec<&str> = line.split_whitespace().collect();
        let text = || block.iter().map(|line| format!("{}\n", line.strip_prefix("    ").unwrap_or(line)));
        match tokens[..] {
            [] => {}
            [comment, ..] if comment.starts_with('#') => {}
            ["with", name] => {
                let path = self.shared_dir.join(format!("{name}.txt"));
                let text =
                    std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
                self.run_shared(&text)?;
            }
            ["file", path] => self.files.insert(path, &text().collect::<String>()),
            ["append", path] => self.files.append(path, &text().collect::<String>()),
            ["load", "zones/"] => {
                let mut sim = SimServer::start(&self.files)?;
                sim.bring_all_up();
                self.sim = Some(sim);
            }
            ["start"] => self.sim = Some(SimServer::start(&self.files)?),
            ["reload"] => self.sim.as_mut().ok_or(NOT_STARTED)?.reload(&self.files)?,
            ["after", time] => {
                let time = parse_duration(time)?;
                self.sim.as_mut().ok_or(NOT_STARTED)?.advance(time);
            }
            [action @ ("drain" | "hold-down" | "hold-up" | "clear"), target, ref rest @ ..] => {
                let (delay, lifetime) = match *rest {
                    ["in", delay, "for", lifetime] => {
                        (Some(parse_duration(delay)?), Some(parse_duration(lifetime)?))
                    }
                    ["in", delay] => (Some(parse_duration(delay)?), None),
                    ["for", lifetime] => (None, Some(parse_duration(lifetime)?)),
                    [] => (None, None),
                    _ => return Err("expected `[in DELAY] [for DURATION]` after the target".into()),
                };
                self.sim.as_mut().ok_or(NOT_STARTED)?.schedule_override(action, target, delay, lifetime)?;
            }
            ["canaries", state @ ("fail" | "answer")] => {
                self.sim.as_mut().ok_or(NOT_STARTED)?.set_canaries_up(state == "answer");
            }
            [action @ ("up" | "down" | "fail" | "succeed" | "suspect"), ref args @ ..] => {
                self.run_health_command(action, args)?
            }
            _ => return Err("unknown command".into()),
        }
        Ok(())
    }

    /// Runs the commands of a configuration that several scenarios share.
    fn run_shared(&mut self, text: &str) -> Result<(), String> {
        let lines: Vec<&str> = text.lines().collect();
        let mut index = 0;
        while index < lines.len() {
            let block_len =
                lines[index + 1..].iter().take_while(|line| line.starts_with(' ') || line.is_empty()).count();
            self.run_command(lines[index], &lines[index + 1..index + 1 + block_len])?;
            index += 1 + block_len;
        }
        Ok(())
    }

    /// Runs `up`, `down`, `fail`, `succeed` or `suspect` on the targets that `args` select.
    fn run_health_command(&mut self, action: &str, args: &[&str]) -> Result<(), String> {
        let sim = self.sim.as_mut().ok_or(NOT_STARTED)?;
        let value_after = |key: &str| {
            args.iter().position(|token| *token == key).and_then(|index| args.get(index + 1)).copied()
        };
        let (check, time) = (value_after("by"), value_after("for"));
        let times: usize = value_after("x").map_or(Ok(1), str::parse).map_err(|error| format!("{error}"))?;
        let selectors = args.iter().take_while(|token| !["by", "for", "x"].contains(token));
        for selector in selectors {
            let targets = sim.select_targets(selector, check);
            if targets.is_empty() {
                return Err(format!("no target matches `{selector}`"));
            }
            for target in targets {
                for _ in 0..times {
                    match action {
                        "up" => sim.bring_up(&target),
                        "down" => sim.bring_down(&target),
                        "fail" => sim.record_failure(&target),
                        "succeed" => sim.record_success(&target),
                        _ => sim.record_late_probe(
                            &target,
                            parse_duration(time.ok_or("missing `for DURATION`")?)?,
                        ),
                    }
                }
            }
        }
        Ok(())
    }

    /// Runs an `ask` command, and compares the response with the expected lines in `block`. Returns the
    /// mismatch, if any.
    fn run_query(
        &mut self,
        line: &str,
        block: &[&str],
        line_number: usize,
    ) -> Result<Option<ResponseMismatch>, String> {
        let sim = self.sim.as_ref().ok_or(NOT_STARTED)?;
        let QueryCommand { query, rotation, in_order } = parse_query_command(line)?;
        let actual = response_lines(sim, &query, rotation);
        let subnet = line.split_whitespace().skip_while(|token| *token != "ecs").nth(1);
        for subnet in [None, subnet.or(Some("20.2.1.0/24"))] {
            check_explanation(sim, &query, subnet)?;
        }

        let expected: Vec<String> =
            block.iter().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        let is_match = if in_order { expected == actual } else { matches_expected(&expected, &actual) };
        let mismatch = ResponseMismatch { line: line_number, query: line.into(), expected, actual };
        Ok((!is_match).then_some(mismatch))
    }
}

/// Checks that `_why` names the addresses of real answers, and a cause for each cluster that ranks above the chosen
/// one. `_why` covers only one address family, so `explain` provides its lines for AAAA.
fn check_explanation(sim: &SimServer, query: &TestQuery, subnet: Option<&str>) -> Result<(), String> {
    let qtype = match query.qtype {
        1 => "A",
        28 => "AAAA",
        _ => return Ok(()),
    };
    let build_query = |name: &str, qtype: &str| {
        let plain = TestQuery { peer: query.peer, transport: Transport::Tcp, ..TestQuery::new(name, qtype) };
        match subnet {
            Some(subnet) => plain.with_subnet(subnet),
            None => plain,
        }
    };
    let params =
        format!("name={}&type={qtype}&resolver={}&client={}", query.name, query.peer, subnet.unwrap_or(""));
    let explanation = ExplainRequest::from_query_string(&params)
        .and_then(|request| request.explain(&sim.snapshot, |_| Err(String::new()), &[], sim.now));
    let (Ok(explanation), false) = (explanation, sim.snapshot.is_warming_up) else { return Ok(()) };

    let lines = explanation.to_short_lines();
    let fail = |problem: &str| Err(format!("`_why` with subnet {subnet:?} {problem}: {lines:#?}"));
    if qtype == "A" && query.name.len() < 250 {
        let packet = build_query(&format!("_why.{}", query.name), "TXT").to_bytes();
        let why = answer_why_query(&sim.snapshot, &packet, query.peer, sim.now, &[], |_| Err(String::new()));
        if why.is_none_or(|why| why.lines != lines) {
            return fail("differs from `explain`");
        }
    }

    let words_after = |keyword: &str| -> Vec<String> {
        let rests = lines.iter().filter_map(|line| line.strip_prefix(keyword));
        rests
            .flat_map(str::split_whitespace)
            .map(|word| word.trim_end_matches([',', ':']).to_owned())
            .collect()
    };
    let answer = words_after("answer ");
    let named: Vec<IpAddr> = answer.iter().filter_map(|word| word.parse().ok()).collect();
    let rotates = answer.iter().any(|word| word == "rotates");
    let mut has_shorter_answer = false;
    for rotation in 0..16 {
        let ask = |name: &str| response_lines(sim, &build_query(name, qtype), 257 * rotation);
        let mut response = ask(&query.name);
        // With a client subnet, the resolver follows each CNAME itself. An external target ends with REFUSED.
        while let Some((_, target)) = response.last().and_then(|line| line.split_once(" CNAME ")) {
            response = ask(target);
        }

        let records =
            response.iter().filter(|line| is_address_record(line) && !line.starts_with("additional:"));
        let served: Vec<IpAddr> = records.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        if !served.iter().all(|address| named.contains(address)) {
            return fail(&format!("contradicts the answer {response:?}"));
        }
        has_shorter_answer |= served.len() < named.len();
    }
    if rotates != has_shorter_answer {
        return fail("is wrong about whether the addresses rotate");
    }

    let skipped = words_after("skipped ");
    let clusters = explanation.list.iter().map(|entry| &entry.cluster);
    let unexplained =
        clusters.take_while(|cluster| **cluster != answer[0]).filter(|cluster| !skipped.contains(cluster));
    // A long list ends with a count.
    let omitted: usize = skipped.iter().filter_map(|word| word.parse::<usize>().ok()).sum();
    if unexplained.count() != omitted {
        return fail("has no cause for a skipped cluster");
    }
    Ok(())
}

/// A parsed `ask` command.
struct QueryCommand {
    query: TestQuery,
    rotation: u32,
    in_order: bool,
}

/// Parses the line of an `ask` command.
fn parse_query_command(line: &str) -> Result<QueryCommand, String> {
    let mut tokens = line.split_whitespace().skip(1);
    let name = tokens.next().ok_or("missing query name")?;
    let name = if name.ends_with('.') { name.to_owned() } else { format!("{name}.") };
    let mut query = TestQuery::new(&name, tokens.next().ok_or("missing query type")?);
    let (mut rotation, mut in_order) = (0, false);
    while let Some(token) = tokens.next() {
        let mut value = || tokens.next().ok_or(format!("missing value after `{token}`"));
        match token {
            "ecs" => query = query.with_subnet(value()?),
            "from" => query.peer = value()?.parse::<IpAddr>().map_err(|error| error.to_string())?,
            "tcp" => query.transport = Transport::Tcp,
            "do" => {
                query.dnssec_ok = true;
                query.edns = query.edns.or(Some(1232));
            }
            "nsid" => {
                query.nsid = true;
                query.edns = query.edns.or(Some(1232));
            }
            "edns" => query.edns = Some(value()?.parse().map_err(|error| format!("{error}"))?),
            "chaos" => query.qclass = 3,
            "turn" => rotation = value()?.parse().map_err(|error| format!("{error}"))?,
            "in" => in_order = value()? == "order",
            "option" => {
                let bytes = tokens.by_ref().map(|byte| u8::from_str_radix(byte, 16));
                query.subnet = Some(bytes.collect::<Result<_, _>>().map_err(|error| error.to_string())?);
                query.edns = query.edns.or(Some(1232));
            }
            _ => return Err(format!("unknown query option `{token}`")),
        }
    }
    Ok(QueryCommand { query, rotation, in_order })
}

/// Answers a query from `sim`, and formats the response as in a scenario file. `rotation` is the initial
/// value of the worker's rotation counters.
pub fn response_lines(sim: &SimServer, query: &TestQuery, rotation: u32) -> Vec<String> {
    let packet = query.to_bytes();
    let mut buf = vec![0xaa; 70_000];
    buf[..packet.len()].copy_from_slice(&packet);
    let mut worker = Worker { rotations: [rotation; 3], ..Worker::default() };
    let transport = query.transport;
    match respond(
        &sim.snapshot,
        &mut worker,
        test_now(sim.now),
        &mut buf,
        packet.len(),
        query.peer,
        transport,
    ) {
        ReplyAction::Drop | ReplyAction::RateLimited | ReplyAction::Stream(_) => vec!["nothing".into()],
        ReplyAction::Send(len, info) => format_response(query, &TestResponse::parse(&buf[..len], Some(info))),
        ReplyAction::Defer(_) if sim.snapshot.is_warming_up => vec!["later".into()],
        ReplyAction::Defer(deferred) => {
            let explanation =
                answer_why_query(&sim.snapshot, &deferred.query, query.peer, sim.now, &[], |_| {
                    Err(String::new())
                });
            worker.explanation = explanation.map(Box::new);
            buf[..packet.len()].copy_from_slice(&packet);
            let reply = respond(
                &sim.snapshot,
                &mut worker,
                test_now(sim.now),
                &mut buf,
                packet.len(),
                query.peer,
                transport,
            );
            let mut lines = vec!["later".to_owned()];
            if let ReplyAction::Send(len, _) = reply {
                lines.extend(format_response(query, &TestResponse::parse(&buf[..len], None)));
            }
            lines
        }
    }
}

/// Formats a response as scenario lines. Also asserts that it has a client subnet option if and only if the
/// query had one (RFC 7871 §7.2.1).
fn format_response(query: &TestQuery, response: &TestResponse) -> Vec<String> {
    let mut status_line = response.status();
    if let Some(scope) = response.scope_len {
        status_line += &format!(" scope {scope}");
    }
    if let Some(edns) = &response.message.edns {
        status_line += if edns.flags().dnssec_ok { " do" } else { "" };
        if let Some(EdnsOption::NSID(nsid)) = edns.option(EdnsCode::NSID) {
            status_line += &format!(" nsid {}", String::from_utf8_lossy(nsid.as_ref()));
        }
    }
    let understood = !["FORMERR", "BADVERS"].contains(&response.status().as_str());
    if understood {
        let without_scope = |option: Vec<u8>| {
            [option[0], option[1], option[2]].into_iter().chain(option[4..].to_vec()).collect::<Vec<u8>>()
        };
        assert_eq!(
            response.subnet_option().map(without_scope),
            query.subnet.clone().map(without_scope),
            "the response echoes the client subnet"
        );
        assert_eq!(
            response.message.edns.is_some(),
            query.edns.is_some(),
            "the response has EDNS if and only if the query has"
        );
    } else {
        assert_eq!(response.subnet_option(), None, "a rejected query's client subnet is not echoed");
    }
    let mut lines = vec![status_line];
    lines.extend(response.answers());
    lines.extend(response.authorities().into_iter().map(|line| format!("authority: {line}")));
    lines.extend(response.additionals().into_iter().map(|line| format!("additional: {line}")));
    lines.into_iter().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Returns whether the actual lines match the expected ones. Addresses of one owner may be in any order.
fn matches_expected(expected: &[String], actual: &[String]) -> bool {
    let mut rest: Vec<&String> = actual.iter().collect();
    for line in expected {
        let (prefix, count, candidates) = match parse_subset_line(line) {
            Some(parsed) => parsed,
            None => (line.as_str(), 1, vec![]),
        };
        for _ in 0..count {
            let is_match = |candidate: &&String| match &candidates[..] {
                [] => candidate.as_str() == prefix,
                candidates => {
                    candidate.strip_prefix(prefix).is_some_and(|address| candidates.contains(&address))
                }
            };
            let Some(index) = rest.iter().position(is_match) else { return false };
            // Only addresses may be reordered.
            if index != 0 && !is_address_record(rest[index]) {
                return false;
            }
            let matched = rest.remove(index);
            if rest.contains(&matched) {
                return false;
            }
        }
    }
    rest.is_empty()
}

/// Parses `name 5 A 2 of x y z` into the record prefix, the count and the candidate addresses.
fn parse_subset_line(line: &str) -> Option<(&str, usize, Vec<&str>)> {
    let (before, candidates) = line.split_once(" of ")?;
    let (prefix, count) = before.rsplit_once(' ')?;
    Some((&line[..prefix.len() + 1], count.parse().ok()?, candidates.split(' ').collect()))
}

fn is_address_record(line: &str) -> bool {
    line.contains(" A ") || line.contains(" AAAA ")
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || format!("invalid duration `{text}`: expected a value such as `3s` or `500ms`");
    let (number, unit) = text.split_at(text.find(|c: char| c.is_alphabetic()).ok_or_else(invalid)?);
    let number: u64 = number.parse().map_err(|_| invalid())?;
    match unit {
        "ms" => Ok(Duration::from_millis(number)),
        "s" => Ok(Duration::from_secs(number)),
        "m" => Ok(Duration::from_secs(60 * number)),
        _ => Err(invalid()),
    }
}
