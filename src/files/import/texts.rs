//! The texts of the new files, as an operator would write them: clusters.toml, a zone's file, steerdns.toml.
//!
//! This module makes text and reads none: [`files`](crate::files) alone knows what TOML means.

use std::fmt::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::checks::{SettledCheck, What};
use super::draft::Node;
use super::settle::{Cluster, Order, Policy, Settled, Steered};
use crate::dns::wire::name::Name;
use crate::files::text::duration::shown;
use crate::health::check::{CheckKind, CheckTlsConfig, ExecCheck, HealthCheck, HttpCheck, HttpMethod};
use crate::steering::rules::ClientMatch;

/// The longest line, in octets: longer lists go over several lines.
const LINE_MAX: usize = 110;

/// zones/clusters.toml.
pub(super) fn clusters(settled: &Settled, made: &str) -> String {
    let mut out = format!(
        "# Clusters, their nodes, checks and policies: shared by all zones of this directory.\n# {made}\n\n\
         # --- Checks: how a node is probed -------------------------------------------------------------------\n\n"
    );
    settled.checks.iter().for_each(|check| out += &check_of(check));
    out += "# --- Clusters: one place each, [latitude, longitude] ------------------------------------------------\n\n";
    settled.clusters.iter().for_each(|cluster| out += &cluster_of(cluster));
    out += "# --- Policies: which clusters, in which order, for whom ---------------------------------------------\n\
            # Who meets no rule gets the nearest. `prefer`: these first, the rest by nearness; `only`: no others. Of a list within a\n\
            # list the nearest comes first. `share`: what percentage of the clients gets each of these first.\n\n";
    settled.policies.iter().for_each(|policy| out += &policy_of(policy, &settled.clusters));
    out.trim_end().to_owned() + "\n"
}

/// zones/<origin>.toml.
pub(super) fn zone(origin: &str, zone: &Name, services: &[Steered], settled: &Settled) -> String {
    let mut out = format!("# What is steered in {origin}; its other names are in {origin}.zone.\n");
    for service in services {
        write!(out, "\n[service.{}]\n", key(&relative(&service.owner, zone))).expect("a String takes all");
        line(&mut out, "policy", &quoted(&settled.policies[service.policy].key));
        if let Some(clusters) = &service.clusters {
            let keys = clusters.iter().map(|at| quoted(&settled.clusters[*at].key));
            line(&mut out, "clusters", &list(keys.collect(), "clusters = ".len()));
        }
        if let Some(check) = &service.check {
            line(&mut out, "check", &quoted(check));
        }
        line(&mut out, "ttl", &quoted(&shown(Duration::from_secs(service.ttl_s.into()))));
        if service.answers > 0 {
            line(&mut out, "answers", &service.answers.to_string());
        }
        if let Some(ipv6) = service.ipv6 {
            line(&mut out, "ipv6", &quoted(ipv6));
        }
    }
    out
}

/// steerdns.toml.
pub(super) fn server(databases: &[(PathBuf, bool)], made: &str) -> String {
    let mut out = format!(
        "# The server itself. {made}\n# `steerdns check` reads it all and says what is wrong.\n\n\
         listen = [\"127.0.0.1:5300\", \"[::1]:5300\"]   # beside what answers today; then the server's own addresses, port 53\n\
         zones = \"zones\"\nstate = \"state\"\n\n"
    );
    let paths = |there: bool| {
        let paths = databases.iter().filter(move |(_, is_there)| *is_there == there);
        list(paths.map(|(path, _)| quoted(&path.to_string_lossy())).collect(), "databases = ".len())
    };
    if databases.iter().any(|(_, is_there)| *is_there) {
        write!(out, "[geoip]\ndatabases = {}\n\n", paths(true)).expect("a String takes all");
    } else if !databases.is_empty() {
        let missing = paths(false).replace('\n', "\n# ");
        write!(
            out,
            "# Where addresses are. The source's database is not on this machine; without one, the embedded country table serves.\n\
             # [geoip]\n# databases = {missing}\n\n"
        )
        .expect("a String takes all");
    }
    out + "# /metrics for Prometheus, /status for people and scripts.\n[admin]\nlisten = \"127.0.0.1:9353\"\n"
}

fn check_of(SettledCheck { key, about, what }: &SettledCheck) -> String {
    let mut out = format!("# {about}\n[check.{key}]\n");
    let check = match what {
        What::All(of) => {
            line(&mut out, "kind", "\"all\"");
            line(&mut out, "of", &list(of.iter().map(|key| quoted(key)).collect(), "of = ".len()));
            return out + "\n";
        }
        What::Probe(check) => check,
    };
    line(&mut out, "kind", &quoted(check.kind.as_str()));
    if check.port != 0 {
        line(&mut out, "port", &check.port.to_string());
    }
    match &check.kind {
        CheckKind::Http(http) => out += &http_of(http),
        CheckKind::Https(http, tls) => out += &(http_of(http) + &tls_of(tls)),
        CheckKind::Exec(ExecCheck { command, .. }) => {
            let words = command.iter().map(|word| quoted(word)).collect();
            line(&mut out, "command", &list(words, "command = ".len()));
        }
        _ => {}
    }
    out + &pace_of(check) + "\n"
}

fn pace_of(check: &HealthCheck) -> String {
    let (interval, timeout) = (shown(check.interval), shown(check.timeout));
    format!(
        "interval = \"{interval}\"\ntimeout = \"{timeout}\"\nfall = {}\nrise = {}\n",
        check.fall, check.rise
    )
}

fn http_of(http: &HttpCheck) -> String {
    let mut out = String::new();
    if http.method == HttpMethod::Head {
        line(&mut out, "method", "\"HEAD\"");
    }
    line(&mut out, "path", &quoted(&http.path));
    if let Some(host) = &http.host {
        line(&mut out, "host", &quoted(host));
    }
    if !http.headers.is_empty() {
        let headers = http.headers.iter().map(|(name, value)| format!("{} = {}", key(name), quoted(value)));
        line(&mut out, "headers", &format!("{{ {} }}", headers.collect::<Vec<_>>().join(", ")));
    }
    let status = http.status.iter().map(|(from, to)| match from == to {
        true => from.to_string(),
        false => format!("\"{from}-{to}\""),
    });
    let status: Vec<String> = status.collect();
    let status = if status.len() == 1 { status.join("") } else { format!("[{}]", status.join(", ")) };
    let body = http.body.as_ref().map(|body| format!(", body = {}", quoted(body))).unwrap_or_default();
    line(&mut out, "expect", &format!("{{ status = {status}{body} }}"));
    out
}

fn tls_of(tls: &CheckTlsConfig) -> String {
    let mut out = String::new();
    if let Some(sni) = &tls.sni {
        line(&mut out, "sni", &quoted(sni));
    }
    if !tls.verify {
        line(&mut out, "verify", "false");
    }
    out
}

fn cluster_of(cluster: &Cluster) -> String {
    let Cluster { key, region, place, about, check, min_nodes, nodes, .. } = cluster;
    let mut out = format!("[cluster.{key}]\n");
    if let Some(target) = cluster.target() {
        line(&mut out, "target", &quoted(target.to_string().trim_end_matches('.')));
    }
    if let Some(place) = place {
        let about = if about.is_empty() { String::new() } else { format!("   # {about}") };
        line(&mut out, "place", &format!("[{}, {}]{about}", round(place.lat()), round(place.lon())));
    }
    if let Some(region) = region {
        line(&mut out, "region", &quoted(region));
    }
    if let Some(check) = check {
        line(&mut out, "check", &quoted(check));
    }
    if *min_nodes > 1 {
        line(&mut out, "min_nodes", &min_nodes.to_string());
    }
    match &nodes[..] {
        [node] if node.target.is_some() => {
            held_of(node).into_iter().for_each(|held| line(&mut out, "override", &held))
        }
        nodes => {
            writeln!(out, "[cluster.{key}.node]").expect("a String takes all");
            nodes.iter().for_each(|node| out += &node_of(node));
        }
    }
    out + "\n"
}

fn node_of(node: &Node) -> String {
    let addresses = node.addresses.iter().map(|address: &IpAddr| quoted(&address.to_string()));
    let addresses = format!("[{}]", addresses.collect::<Vec<_>>().join(", "));
    if node.weight == 1 && node.held.is_none() {
        return format!("{} = {addresses}\n", node.name);
    }
    let weight = if node.weight == 1 { String::new() } else { format!(", weight = {}", node.weight) };
    let held = held_of(node).map(|held| format!(", override = {held}"));
    format!("{} = {{ addresses = {addresses}{weight}{} }}\n", node.name, held.unwrap_or_default())
}

fn held_of(node: &Node) -> Option<String> {
    let (verdict, why) = node.held.as_ref()?;
    Some(format!("{{ verdict = {}, why = {} }}", quoted(verdict), quoted(why)))
}

fn policy_of(policy: &Policy, all: &[Cluster]) -> String {
    let called = |at: usize| match &all[at].region {
        Some(region) if policy.is_shared => quoted(region),
        _ => quoted(&all[at].key),
    };
    let keys = |clusters: &[usize], column| list(clusters.iter().map(|at| called(*at)).collect(), column);
    let mut out = format!("[policy.{}]\n", policy.key);
    match policy.is_shared {
        true => out += "# Its rules name regions: each service says which clusters are its own.\n",
        false => line(&mut out, "clusters", &keys(&policy.clusters, "clusters = ".len())),
    }
    if !policy.ecs {
        out += "ecs = false                 # as it was; true: viewers behind public resolvers get their own nearest\n";
    }
    let share = |share: &[(usize, u16)]| {
        let shares =
            share.iter().map(|(at, tenths)| format!("{} = {}", all[*at].key, f64::from(*tenths) / 10.0));
        format!("{{ {} }}", shares.collect::<Vec<_>>().join(", "))
    };
    let mut rules = &policy.rules[..];
    // A division of all clients needs no rule, unless it says who takes over from whom.
    let is_any_order =
        policy.clusters.len() <= 2 || policy.clusters.iter().all(|at| all[*at].target().is_some());
    if let [one] = rules
        && one.from == ClientMatch::default()
        && !one.share.is_empty()
        && is_any_order
    {
        line(&mut out, "share", &share(&one.share));
        rules = &[];
    }
    for Order { from, is_only, clusters, share: own } in rules {
        writeln!(out, "[[policy.{}.rule]]", policy.key).expect("a String takes all");
        if *from != ClientMatch::default() {
            line(&mut out, "from", &from_of(from));
        }
        let word = if *is_only { "only" } else { "prefer" };
        let groups = clusters.iter().map(|group| match group[..] {
            [one] => called(one),
            _ => keys(group, LINE_MAX / 2),
        });
        line(&mut out, word, &list(groups.collect(), word.len() + 3));
        if !own.is_empty() {
            line(&mut out, "share", &share(own));
        }
    }
    out + "\n"
}

fn from_of(from: &ClientMatch) -> String {
    let texts = |texts: Vec<String>| -> Vec<String> { texts.iter().map(|text| quoted(text)).collect() };
    let keys = [
        ("continent", texts(from.continents.iter().map(|continent| continent.code().into()).collect())),
        ("country", texts(from.countries.iter().map(ToString::to_string).collect())),
        ("subdivision", texts(from.subdivisions.iter().map(ToString::to_string).collect())),
        ("asn", from.asns.iter().map(ToString::to_string).collect()),
        ("prefix", texts(from.prefixes.iter().map(ToString::to_string).collect())),
    ];
    let keys = keys.into_iter().filter(|(_, values)| !values.is_empty());
    let keys =
        keys.map(|(key, values)| format!("{key} = {}", list(values, "from = { ".len() + key.len() + 3)));
    format!("{{ {} }}", keys.collect::<Vec<_>>().join(", "))
}

/// A list that begins at `column`, over several lines where one would be too long.
fn list(values: Vec<String>, column: usize) -> String {
    let flat = values.join(", ");
    if column + flat.len() + 2 <= LINE_MAX {
        return format!("[{flat}]");
    }
    let mut out = String::from("[");
    let mut width = LINE_MAX;
    for value in values {
        if width + value.len() + 2 > LINE_MAX {
            out += "\n   ";
            width = 3;
        }
        width += value.len() + 2;
        write!(out, " {value},").expect("a String takes all");
    }
    out + "\n]"
}

fn line(out: &mut String, key: &str, value: &str) {
    writeln!(out, "{key} = {value}").expect("a String takes all");
}

/// A key, in quotes where it needs them.
fn key(text: &str) -> String {
    let is_bare =
        !text.is_empty() && text.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"-_".contains(&octet));
    if is_bare { text.into() } else { quoted(text) }
}

/// A string of TOML, written as JSON: both have the same escapes, but TOML also wants DEL escaped.
fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a text is JSON").replace('\u{7f}', "\\u007f")
}

/// Rounds coordinates to some 10 m, which is enough for a cluster.
fn round(degrees: f64) -> f64 {
    (degrees * 10_000.0).round() / 10_000.0
}

/// An owner as its zone's file has it: without the origin, which is `@`.
pub(super) fn relative(owner: &Name, origin: &Name) -> String {
    if owner == origin {
        return "@".into();
    }
    let (owner, origin) = (owner.to_string(), origin.to_string());
    let within = owner.strip_suffix(&origin).and_then(|front| front.strip_suffix('.'));
    within.map(str::to_owned).unwrap_or(owner)
}

/// The sentence in the first lines of each file: which command made it, and from what.
pub(super) fn made(peer: &str, from: &Path) -> String {
    let from: String = from.to_string_lossy().chars().map(|c| if c.is_control() { '?' } else { c }).collect();
    format!("Made by `steerdns import {peer}` from {from}.")
}
