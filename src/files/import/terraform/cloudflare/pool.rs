//! Pools of Cloudflare's load balancers, and their monitors.

use crate::files::import::draft::{Node, Probe, Site, add};
use crate::files::import::terraform::pools;
use crate::files::import::terraform::state::{Stack, blocks, tell_rest, text, texts};
use crate::files::import::tree::Value;
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, HttpMethod, IcmpCheck};
use crate::places::geo::location::GeoPoint;

/// The attributes that are read, or change no answer.
const OF_POOL: &str = "origins enabled minimum_origins latitude longitude monitor origin_steering load_shedding check_regions \
    notification_email notification_filter disabled_at networks";
const OF_ORIGIN: &str = "address enabled weight header disabled_at flatten_cname";
const OF_MONITOR: &str = "type method path port expected_codes expected_body header interval timeout retries consecutive_down \
    consecutive_up allow_insecure";

/// The site of a pool. Disabled origins, and all of a disabled pool, are held down.
pub(super) fn site(pool: &Value, stack: &Stack, remarks: &mut Vec<Issue>) -> Site {
    tell_rest(pool, OF_POOL, remarks);
    for shedding in blocks(pool, "load_shedding") {
        tell_rest(shedding, "default_policy session_policy", remarks);
    }
    let steering = blocks(pool, "origin_steering").first().and_then(|own| text(own, "policy"));
    if let Some(policy) = steering.filter(|policy| policy.starts_with("least")) {
        remarks.push(pool.remark(
            format!("`origin_steering` is `{}`", shown(policy)),
            "here the weights alone divide clients",
        ));
    }
    let point =
        pool.number_of("latitude").zip(pool.number_of("longitude")).filter(|point| *point != (0.0, 0.0));
    let mut site = Site {
        name: text(pool, "name").unwrap_or_default().into(),
        place: point.and_then(|(lat, lon)| GeoPoint::new(lat, lon)),
        min_nodes: pool.number_of("minimum_origins").unwrap_or(1),
        ..Site::default()
    };
    let origins = blocks(pool, "origins");
    let weights = pools::whole_weights(
        &origins.iter().map(|own| own.number_of("weight").unwrap_or(1.0)).collect::<Vec<_>>(),
    );
    // Cloudflare answers with all addresses of a pool if their weights are equal, and else with one.
    site.answers = usize::from(weights.iter().any(|weight| *weight != weights[0]));
    for (origin, weight) in origins.iter().zip(weights) {
        tell_rest(origin, OF_ORIGIN, remarks);
        let name = text(origin, "name").unwrap_or_default();
        let Some(node) = text(origin, "address").and_then(|own| pools::node(name, own, origin, remarks))
        else {
            continue;
        };
        let is_disabled = [pool, origin].iter().any(|own| text(own, "enabled") == Some("false"));
        let held = is_disabled.then(|| ("down", "it was disabled in Cloudflare".into()));
        add(&mut site.nodes, Node { weight: if site.answers == 1 { weight } else { 1 }, held, ..node });
    }
    let monitor =
        text(pool, "monitor").and_then(|id| stack.linked(id, pool, "its check is left out", remarks));
    let mut hosts: Vec<Option<&str>> =
        origins.iter().map(|own| headers(own).first().map(|(_, host)| *host)).collect();
    hosts.dedup();
    if hosts.len() > 1 && monitor.is_some() {
        remarks.push(pool.remark(
            "its origins differ in their `header`",
            "here one check judges all nodes of a cluster: the first one's",
        ));
    }
    site.probes
        .extend(monitor.and_then(|monitor| probe(&monitor.value, hosts.first().copied().flatten(), remarks)));
    site
}

/// The headers of a monitor or an origin: blocks with `header` and `values`, or from version 5 on a map of lists.
fn headers(of: &Value) -> Vec<(&str, &str)> {
    let mut found = Vec::new();
    for own in blocks(of, "header") {
        match text(own, "header") {
            Some(name) => found.extend(texts(own, "values").first().map(|value| (name, *value))),
            None => found.extend(
                own.entries().iter().filter_map(|entry| Some((&*entry.key, *entry.value.texts().first()?))),
            ),
        }
    }
    found
}

/// The check of a monitor; `host` replaces its own Host header.
fn probe(monitor: &Value, host: Option<&str>, remarks: &mut Vec<Issue>) -> Option<Probe> {
    tell_rest(monitor, OF_MONITOR, remarks);
    let port = monitor.number_of::<u16>("port").filter(|port| *port > 0);
    let (path, body) = (text(monitor, "path").unwrap_or("/"), text(monitor, "expected_body"));
    let (mut kind, port) = match (text(monitor, "type").unwrap_or("http"), port) {
        ("http", _) => (web::kind(false, None, path, (200, 200), body), port.unwrap_or(80)),
        ("https", _) => (web::kind(true, None, path, (200, 200), body), port.unwrap_or(443)),
        ("tcp", Some(port)) => (CheckKind::Tcp, port),
        ("icmp_ping", _) => (CheckKind::Icmp(IcmpCheck { loss: None }), 0),
        (kind, _) => {
            remarks.push(monitor.remark(
                format!("a monitor of type `{}`", shown(kind)),
                "left out: write a check in zones/clusters.toml",
            ));
            return None;
        }
    };
    if matches!(kind, CheckKind::Https(..)) && !monitor.flag_of("allow_insecure") {
        let remedy = "here it does not, since only Cloudflare trusts its origin certificates: remove `verify = false` if yours are public";
        remarks.push(monitor.remark("the monitor verifies certificates", remedy));
    }
    if let Some(http) = pools::request(&mut kind) {
        let codes: Vec<&str> =
            text(monitor, "expected_codes").into_iter().flat_map(|own| own.split(',')).collect();
        pools::expect(http, &codes, monitor, remarks);
        let headers = headers(monitor).into_iter().chain(host.map(|host| ("Host", host)));
        headers.for_each(|(name, value)| pools::set_header(http, name, value));
        match text(monitor, "method").unwrap_or("GET") {
            "GET" => {}
            "HEAD" if body.is_none() => http.method = HttpMethod::Head,
            other => {
                remarks.push(monitor.remark(format!("the `method` is `{}`", shown(other)), "here it is GET"))
            }
        }
    }
    let number = |key: &str, usual: u32| monitor.number_of(key).filter(|own| *own > 0).unwrap_or(usual);
    // Retries follow a timeout at once, and count as failures here.
    let (rounds, tries) =
        (number("consecutive_down", 1), monitor.number_of::<u32>("retries").unwrap_or(2).saturating_add(1));
    let mut probe = pools::probe(kind, port, (number("interval", 60), number("timeout", 5), rounds), monitor);
    (probe.check.fall, probe.check.rise) = (rounds.max(tries), number("consecutive_up", 1));
    Some(probe)
}
