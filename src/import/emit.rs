//! Renders the generated TOML files in the style an operator would write: clusters.toml, the per-zone files
//! and steerdns.toml.
//!
//! This module only produces text. Parsing TOML is left to [`config`](crate).

use std::fmt::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::checks::{OutputCheck, OutputCheckBody, TimingKeys};
use super::lower::{OutputCluster, OutputConfig, OutputPolicy, OutputRole, OutputRule, OutputService};
use super::model::ImportedNode;
use steerdns_config::text::duration::format_duration;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::{
    CheckKind, CheckTlsConfig, ExecCheck, HealthCheck, HttpCheck, HttpMethod,
};
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::MinNodes;

/// The maximum line length in bytes. Longer lists are wrapped.
const MAX_LINE_LEN: usize = 110;

pub(super) fn render_clusters_toml(config: &OutputConfig, banner: &str) -> String {
    let mut out = format!(
        "# Clusters, nodes, health checks and policies, shared by all zones in this directory.\n# {banner}\n\n\
         # --- Health checks ----------------------------------------------------------------------------------\n\n"
    );
    config.checks.iter().for_each(|check| out += &render_check(check));
    out += "# --- Clusters (`place` is [latitude, longitude]) ----------------------------------------------------\n\
            # The source configuration has no slow start. Remove `ramp` to return clients gradually after a failure.\n\n";
    config.clusters.iter().for_each(|cluster| out += &render_cluster(cluster));
    out += "# --- Routing policies -------------------------------------------------------------------------------\n\
            # Clients that match no rule get the nearest cluster. Nested lists are ordered by distance.\n\
            #   prefer: use these clusters first, then the rest by distance\n\
            #   only:   use these clusters and no others\n\
            #   share:  percentage of clients that get each cluster as their first choice\n\n";
    config.policies.iter().for_each(|policy| out += &render_policy(policy, &config.clusters));
    out.trim_end().to_owned() + "\n"
}

pub(super) fn render_zone_toml(
    file_stem: &str,
    origin: &Name,
    services: &[OutputService],
    config: &OutputConfig,
) -> String {
    let mut out =
        format!("# Services (steered names) of {file_stem}. Static records are in {file_stem}.zone.\n");
    for service in services {
        write!(out, "\n[service.{}]\n", render_key(&format_relative_name(&service.owner, origin)))
            .expect("writing to a String cannot fail");
        write_key_value(&mut out, "policy", &render_string(&config.policies[service.policy].key));
        if let Some(clusters) = &service.clusters {
            let keys = clusters.iter().map(|index| render_string(&config.clusters[*index].key));
            write_key_value(&mut out, "clusters", &render_list(keys.collect(), "clusters = ".len()));
        }
        if let Some(role) = &service.role {
            write_key_value(&mut out, "role", &render_string(role));
        }
        if let Some(check) = &service.check {
            write_key_value(&mut out, "check", &render_string(check));
        }
        write_key_value(
            &mut out,
            "ttl",
            &render_string(&format_duration(Duration::from_secs(service.ttl_secs.into()))),
        );
        if let Some(limit) = service.detect_within {
            write_key_value(&mut out, "detect_within", &render_string(&format_duration(limit)));
        }
        if service.answers > 0 {
            write_key_value(&mut out, "answers", &service.answers.to_string());
        }
        if let Some(ipv6) = service.ipv6 {
            write_key_value(&mut out, "ipv6", &render_string(ipv6));
        }
    }
    out
}

/// `databases` holds each GeoIP database of the source, and whether it exists on this machine. If one does,
/// no built-in table is used, so that clients are located as before.
pub(super) fn render_server_toml(databases: &[(PathBuf, bool)], banner: &str) -> String {
    let mut out = format!(
        "# Server configuration. {banner}\n# Run `steerdns check` to validate it.\n\n\
         listen = [\"127.0.0.1:5300\", \"[::1]:5300\"]   # for testing; in production, use public addresses and port 53\n\n"
    );
    let paths = |wanted: bool| {
        let paths = databases.iter().filter(move |(_, exists)| *exists == wanted);
        render_list(
            paths.map(|(path, _)| render_string(&path.to_string_lossy())).collect(),
            "databases = ".len(),
        )
    };
    if databases.iter().any(|(_, exists)| *exists) {
        out += "[geoip]\nbuiltin = \"countries\"   # use only the databases; remove this line to fill their gaps\n";
        write!(out, "databases = {}\n\n", paths(true)).expect("writing to a String cannot fail");
    } else if !databases.is_empty() {
        let missing = paths(false).replace('\n', "\n# ");
        write!(
            out,
            "# The GeoIP database that the source configuration uses was not found.\n\
             # steerdns uses the built-in region table instead.\n\
             # [geoip]\n\
             # databases = {missing}\n\n"
        )
        .expect("writing to a String cannot fail");
    }
    out + "# Serves /metrics (Prometheus) and /status.\n[admin]\nlisten = \"127.0.0.1:9353\"\n"
}

fn render_check(OutputCheck { key, comment, body }: &OutputCheck) -> String {
    let mut out = format!("# {comment}\n[check.{key}]\n");
    let (check, timing_keys) = match body {
        OutputCheckBody::All(members) => {
            write_key_value(&mut out, "kind", "\"all\"");
            write_key_value(
                &mut out,
                "of",
                &render_list(members.iter().map(|key| render_string(key)).collect(), "of = ".len()),
            );
            return out + "\n";
        }
        OutputCheckBody::Probe(check, timing_keys) => (check, *timing_keys),
    };
    write_key_value(&mut out, "kind", &render_string(check.kind.as_str()));
    if check.port != 0 {
        write_key_value(&mut out, "port", &check.port.to_string());
    }
    match &check.kind {
        CheckKind::Http(http) => out += &render_http_settings(http),
        CheckKind::Https(http, tls) => out += &(render_http_settings(http) + &render_tls_settings(tls)),
        CheckKind::Exec(ExecCheck { command, .. }) => {
            let args = command.iter().map(|arg| render_string(arg)).collect();
            write_key_value(&mut out, "command", &render_list(args, "command = ".len()));
        }
        _ => {}
    }
    out + &render_timing(check, timing_keys) + "\n"
}

fn render_timing(check: &HealthCheck, keys: TimingKeys) -> String {
    let interval = format_duration(check.interval);
    let timeout = format_duration(check.timeout);
    match keys {
        TimingKeys::All => format!(
            "interval = \"{interval}\"\ntimeout = \"{timeout}\"\nfall = {}\nrise = {}\n",
            check.fall, check.rise
        ),
        TimingKeys::Timeout => format!("timeout = \"{timeout}\"\n"),
        TimingKeys::None => String::new(),
    }
}

fn render_http_settings(http: &HttpCheck) -> String {
    let mut out = String::new();
    if http.method == HttpMethod::Head {
        write_key_value(&mut out, "method", "\"HEAD\"");
    }
    write_key_value(&mut out, "path", &render_string(&http.path));
    if let Some(host) = &http.host {
        write_key_value(&mut out, "host", &render_string(host));
    }
    if !http.headers.is_empty() {
        let headers = http
            .headers
            .iter()
            .map(|(name, value)| format!("{} = {}", render_key(name), render_string(value)));
        write_key_value(&mut out, "headers", &format!("{{ {} }}", headers.collect::<Vec<_>>().join(", ")));
    }
    let status = http.status.iter().map(|(low, high)| match low == high {
        true => low.to_string(),
        false => format!("\"{low}-{high}\""),
    });
    let status: Vec<String> = status.collect();
    let status = if status.len() == 1 { status.join("") } else { format!("[{}]", status.join(", ")) };
    let body = http.body.as_ref().map(|body| format!(", body = {}", render_string(body))).unwrap_or_default();
    write_key_value(&mut out, "expect", &format!("{{ status = {status}{body} }}"));
    out
}

fn render_tls_settings(tls: &CheckTlsConfig) -> String {
    let mut out = String::new();
    if let Some(sni) = &tls.sni {
        write_key_value(&mut out, "sni", &render_string(sni));
    }
    if !tls.verify {
        write_key_value(&mut out, "verify", "false");
    }
    out
}

fn render_cluster(cluster: &OutputCluster) -> String {
    let OutputCluster { key, region, location, location_comment: comment, check, nodes, roles, .. } = cluster;
    let mut out = format!("[cluster.{key}]\n");
    if let Some(target) = cluster.target() {
        write_key_value(&mut out, "target", &render_string(target.to_string().trim_end_matches('.')));
    }
    if let Some(location) = location {
        let comment = if comment.is_empty() { String::new() } else { format!("   # {comment}") };
        write_key_value(
            &mut out,
            "place",
            &format!("[{}, {}]{comment}", round_degrees(location.lat()), round_degrees(location.lon())),
        );
    }

    if let Some(region) = region {
        write_key_value(&mut out, "region", &render_string(region));
    }
    if let Some(check) = check {
        write_key_value(&mut out, "check", &render_string(check));
    }
    out += &render_roles_and_min_nodes(cluster);
    write_key_value(&mut out, "ramp", "\"0s\"");

    match &nodes[..] {
        [node] if node.target.is_some() => render_override(node)
            .into_iter()
            .for_each(|override_state| write_key_value(&mut out, "override", &override_state)),
        nodes => {
            writeln!(out, "[cluster.{key}.node]").expect("writing to a String cannot fail");
            nodes.iter().for_each(|node| out += &render_node(node, roles));
        }
    }
    out + "\n"
}

/// Uses the long form of `roles` if they differ in `min_nodes`.
fn render_roles_and_min_nodes(OutputCluster { roles, min_nodes, .. }: &OutputCluster) -> String {
    let mut out = String::new();
    if roles.iter().any(|role| role.min_nodes != roles[0].min_nodes) {
        for OutputRole { name, min_nodes, .. } in roles {
            match render_min_nodes(*min_nodes) {
                None => write_key_value(&mut out, &format!("roles.{name}"), "{}"),
                Some(value) => write_key_value(&mut out, &format!("roles.{name}.min_nodes"), &value),
            }
        }
        return out;
    }

    if !roles.is_empty() {
        let names = roles.iter().map(|role| render_string(&role.name)).collect();
        write_key_value(&mut out, "roles", &render_list(names, "roles = ".len()));
    }
    if let Some(value) = render_min_nodes(*min_nodes) {
        write_key_value(&mut out, "min_nodes", &value);
    }
    out
}

/// Returns `None` for the default.
fn render_min_nodes(min_nodes: MinNodes) -> Option<String> {
    if min_nodes == MinNodes::default() {
        None
    } else if min_nodes.count > 1 {
        Some(min_nodes.count.to_string())
    } else {
        Some(render_string(&format!("{}%", min_nodes.weight_percent)))
    }
}

/// Renders one line of `[cluster.….node]`: an address list, or an inline table if the node has an override, a
/// weight other than 1, or only some of the `cluster_roles`.
fn render_node(node: &ImportedNode, cluster_roles: &[OutputRole]) -> String {
    let addresses = node.addresses.iter().map(|address: &IpAddr| render_string(&address.to_string()));
    let addresses = format!("[{}]", addresses.collect::<Vec<_>>().join(", "));
    let roles =
        cluster_roles.iter().filter(|role| node.addresses.iter().any(|ip| role.addresses.contains(ip)));
    let roles: Vec<String> = roles.map(|role| render_string(&role.name)).collect();

    let mut settings = String::new();
    if roles.len() < cluster_roles.len() {
        settings += &format!(", roles = [{}]", roles.join(", "));
    }
    if node.weight != 1 {
        settings += &format!(", weight = {}", node.weight);
    }
    if let Some(override_state) = render_override(node) {
        settings += &format!(", override = {override_state}");
    }

    match settings.is_empty() {
        true => format!("{} = {addresses}\n", node.name),
        false => format!("{} = {{ addresses = {addresses}{settings} }}\n", node.name),
    }
}

fn render_override(node: &ImportedNode) -> Option<String> {
    let (verdict, reason) = node.override_state.as_ref()?;
    Some(format!("{{ verdict = {}, why = {} }}", render_string(verdict), render_string(reason)))
}

fn render_policy(policy: &OutputPolicy, all_clusters: &[OutputCluster]) -> String {
    let display_name = |index: usize| match &all_clusters[index].region {
        Some(region) if policy.is_shared => render_string(region),
        _ => render_string(&all_clusters[index].key),
    };
    let keys = |clusters: &[usize], column| {
        render_list(clusters.iter().map(|index| display_name(*index)).collect(), column)
    };

    let mut out = format!("[policy.{}]\n", policy.key);
    match policy.is_shared {
        true => out += "# The rules refer to regions; each service lists its own clusters.\n",
        false => write_key_value(&mut out, "clusters", &keys(&policy.clusters, "clusters = ".len())),
    }
    if policy.clusters.len() > 1 {
        out += "distance = \"great-circle\"   # as in the source configuration; remove this line to follow network paths\n";
    }
    if !policy.ecs {
        out += "ecs = false                 # as in the source configuration; set to true to use EDNS Client Subnet\n";
    }

    let share = |share: &[(usize, u16)]| {
        let shares = share
            .iter()
            .map(|(index, tenths)| format!("{} = {}", all_clusters[*index].key, f64::from(*tenths) / 10.0));
        format!("{{ {} }}", shares.collect::<Vec<_>>().join(", "))
    };

    let mut rules = &policy.rules[..];
    // A traffic split for all clients needs no rule, unless it also defines the failover order.
    let is_any_order = policy.clusters.len() <= 2
        || policy.clusters.iter().all(|index| all_clusters[*index].target().is_some());
    if let [only] = rules
        && only.clients == ClientMatch::default()
        && !only.share.is_empty()
        && is_any_order
    {
        write_key_value(&mut out, "share", &share(&only.share));
        rules = &[];
    }

    for OutputRule { clients, is_exclusive, clusters, share: rule_share } in rules {
        writeln!(out, "[[policy.{}.rule]]", policy.key).expect("writing to a String cannot fail");
        if *clients != ClientMatch::default() {
            write_key_value(&mut out, "from", &render_client_match(clients));
        }
        let list_key = if *is_exclusive { "only" } else { "prefer" };
        let groups = clusters.iter().map(|group| match group[..] {
            [only] => display_name(only),
            _ => keys(group, MAX_LINE_LEN / 2),
        });
        write_key_value(&mut out, list_key, &render_list(groups.collect(), list_key.len() + 3));
        if !rule_share.is_empty() {
            write_key_value(&mut out, "share", &share(rule_share));
        }
    }
    out + "\n"
}

fn render_client_match(clients: &ClientMatch) -> String {
    let texts =
        |texts: Vec<String>| -> Vec<String> { texts.iter().map(|text| render_string(text)).collect() };
    let keys = [
        ("continent", texts(clients.continents.iter().map(|continent| continent.code().into()).collect())),
        ("country", texts(clients.countries.iter().map(ToString::to_string).collect())),
        ("subdivision", texts(clients.subdivisions.iter().map(ToString::to_string).collect())),
        ("asn", clients.asns.iter().map(ToString::to_string).collect()),
        ("prefix", texts(clients.listed_prefixes().iter().map(ToString::to_string).collect())),
    ];
    let keys = keys.into_iter().filter(|(_, values)| !values.is_empty());
    let keys = keys
        .map(|(key, values)| format!("{key} = {}", render_list(values, "from = { ".len() + key.len() + 3)));
    format!("{{ {} }}", keys.collect::<Vec<_>>().join(", "))
}

/// Renders a TOML array that starts at `column`, wrapping it if it does not fit on one line.
fn render_list(values: Vec<String>, column: usize) -> String {
    let flat = values.join(", ");
    if column + flat.len() + 2 <= MAX_LINE_LEN {
        return format!("[{flat}]");
    }
    let mut out = String::from("[");
    let mut width = MAX_LINE_LEN;
    for value in values {
        if width + value.len() + 2 > MAX_LINE_LEN {
            out += "\n   ";
            width = 3;
        }
        width += value.len() + 2;
        write!(out, " {value},").expect("writing to a String cannot fail");
    }
    out + "\n]"
}

/// `value` must already be formatted as TOML.
fn write_key_value(out: &mut String, key: &str, value: &str) {
    writeln!(out, "{key} = {value}").expect("writing to a String cannot fail");
}

/// Renders a TOML key, quoting it if necessary.
fn render_key(text: &str) -> String {
    let is_bare =
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare { text.into() } else { render_string(text) }
}

/// Renders a TOML string using JSON encoding. The escapes are the same, except that TOML also requires DEL to
/// be escaped.
fn render_string(text: &str) -> String {
    serde_json::to_string(text).expect("a string always serializes to JSON").replace('\u{7f}', "\\u007f")
}

/// Rounds a coordinate to about 10 m, which is precise enough for a cluster.
fn round_degrees(degrees: f64) -> f64 {
    (degrees * 10_000.0).round() / 10_000.0
}

/// Formats `owner` relative to `origin`, or as `@` for the origin itself.
pub(super) fn format_relative_name(owner: &Name, origin: &Name) -> String {
    if owner == origin {
        return "@".into();
    }
    let owner = owner.to_string();
    let origin = origin.to_string();
    let relative = owner.strip_suffix(&origin).and_then(|prefix| prefix.strip_suffix('.'));
    relative.map(str::to_owned).unwrap_or(owner)
}

pub(super) fn format_banner(format_name: &str, source_path: &Path) -> String {
    let source_path: String =
        source_path.to_string_lossy().chars().map(|c| if c.is_control() { '?' } else { c }).collect();
    format!("Generated by `steerdns import {format_name}` from {source_path}.")
}
