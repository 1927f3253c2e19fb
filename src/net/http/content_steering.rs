//! Content Steering: the manifest that HLS and DASH players reload during playback
//! (draft-pantos-content-steering, ETSI TS 103 998).
//!
//! The playlist only needs one pathway, its *base*; clusters or nodes are clones of it with other hosts.
//! The server keeps no per-player state. `RELOAD-URI` is the player's URL with its own parameters, plus the
//! state that the next manifest depends on:
//!
//! ```text
//! base    the playlist's pathway
//! asked   the Unix time of the player's previous request, in seconds
//! due     the time at which the player should reload
//! ```
//!
//! A player that reports its base in its first request is already loading from there, and hls.js never starts
//! if its pathway changes during the first segment. The first manifest of such a player lists the base first.
//! A player that reports no pathway (Shaka Player, and DASH with `queryBeforeStart`) waits for the manifest
//! or switches safely, so it gets its cluster immediately.
//!
//! Behind a proxy, only the player knows its URL. Shaka Player does not accept a relative reference, so
//! `RELOAD-URI` is omitted there. Players then reuse the same URL, with the proxy's path and their tokens.
//! The exception is the first manifest of an HLS player on its base. Its `RELOAD-URI` is only a query string,
//! without which the second request would look like the first, and the player would never leave its base.
//!
//! A player that can continue always gets a manifest, whatever is down: after an error, some players retry in
//! a tight loop and others never retry.

use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::json::parse_domain_name;
use super::resolve::select_client_subnet;
use super::{
    HttpConnectionContext, HttpRequestInfo, HttpResponse, privately_cacheable_response, text_response,
};
use crate::handler::CachedClock;
use steerdns_core::authority::content_steering::{
    Pathway, PathwayError, PathwayIds, PathwayRanking, SteeredPlayer, rank_pathways,
};
use steerdns_core::dns::wire::edns::ClientSubnet;

const MANIFEST_TYPE: &str = "application/vnd.apple.steering-list";
/// The pathway of playlists that do not name one.
const DEFAULT_PATHWAY: &str = ".";
/// How many times a request checks whether the first probes after startup have finished. It waits for them,
/// as DNS queries do.
const WARMUP_POLLS: u32 = 40;
/// The interval between those checks.
const WARMUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum TTL of a manifest built before the first probes have finished.
const WARMUP_TTL_SECS: u32 = 5;
/// The minimum TTL of a manifest that keeps a starting player on its base. The next manifest moves the
/// player, so even a slow first segment must have loaded by then.
const STARTUP_TTL_SECS: u32 = 10;
/// The maximum number of pathways read from one report. A manifest has fewer.
const MAX_REPORTED_PATHWAYS: usize = 16;
/// The maximum number of the player's own URL parameters that `RELOAD-URI` repeats.
const MAX_PASSTHROUGH_PARAMS: usize = 16;
/// The maximum TTL for players that poll too often. Rejecting the request instead would disable steering in
/// some players.
const MAX_BACKOFF_TTL_SECS: u32 = 300;

/// Returns the manifest for `service`, and records the throughput that the player reports.
pub(super) async fn handle_get(
    context: &HttpConnectionContext,
    request: &HttpRequestInfo,
    service: &str,
) -> HttpResponse {
    let snapshot_cell = Arc::clone(&context.responder.borrow().handler_context().snapshot_cell);
    for _ in 0..WARMUP_POLLS {
        if !snapshot_cell.load().is_warming_up {
            break;
        }
        sleep(WARMUP_POLL_INTERVAL).await;
    }

    let now = CachedClock::start().now();
    let snapshot = snapshot_cell.load();
    let service = parse_domain_name(service).ok();
    let ids = PathwayIds::for_service(&snapshot.plan, service.as_ref());
    let base_param = request.non_empty_param("base");
    let assumed_last_request = now.unix_secs.saturating_sub(2 * u64::from(context.config.max_ttl_secs));
    let PlayerReport { base, used, current, is_starting_on_base } =
        parse_player_report(request, ids, assumed_last_request);

    let subnet = select_client_subnet(
        request.non_empty_param("edns_client_subnet"),
        request.client.endpoints.peer.ip(),
    );
    if subnet.is_none() && base_param.is_none() {
        return text_response(
            StatusCode::BAD_REQUEST,
            "invalid `edns_client_subnet`: expected an IP address or CIDR prefix",
        );
    }

    let network = subnet.and_then(|network| ClientSubnet::new(network.address(), network.prefix_len()));
    let player =
        SteeredPlayer { address: request.client.endpoints.peer.ip(), network, current_pathway: current };
    let pathway_set = service.ok_or(PathwayError::UnknownService);
    let pathway_set =
        pathway_set.and_then(|name| rank_pathways(&snapshot, &name, player, context.config.pathways, now));
    let (pathway_set, ttl_secs) = match (pathway_set, base_param) {
        (Ok(pathway_set), _) => {
            let ttl_secs = pathway_set.ttl_secs.min(context.config.max_ttl_secs);
            (pathway_set, if snapshot.is_warming_up { ttl_secs.min(WARMUP_TTL_SECS) } else { ttl_secs })
        }
        (Err(_), Some(_)) => (PathwayRanking::default(), MAX_BACKOFF_TTL_SECS),
        (Err(PathwayError::UnknownService), None) => {
            return text_response(StatusCode::NOT_FOUND, "unknown service");
        }
        (Err(PathwayError::NotExposed), None) => {
            let message = "this service has no per-cluster hostnames for players to use; set \
                           `expose = \"clusters\"` in the zone's `.toml` file";
            return text_response(StatusCode::NOT_FOUND, message);
        }
    };

    let player_ip = network.and_then(|network| network.address()).unwrap_or(player.address);
    for (pathway, throughput) in used {
        context.config.player_stats.record_report(
            &snapshot.plan.inventory.cluster(pathway.cluster).key,
            player_ip,
            throughput,
            now.unix_secs,
        );
    }

    let ttl_secs = apply_polling_backoff(ttl_secs, parse_time_param(request, "due"), now.unix_secs);
    let ttl_secs = if is_starting_on_base { ttl_secs.max(STARTUP_TTL_SECS) } else { ttl_secs };
    let (mut priority, clones) = build_priority_and_clones(ids, &pathway_set, base);
    if is_starting_on_base {
        priority.sort_by_key(|id| id != base);
    }
    let mut manifest = json!({ "VERSION": 1, "TTL": ttl_secs, "PATHWAY-PRIORITY": priority });
    if let Some(url) = request.url.as_deref().or(is_starting_on_base.then_some("")) {
        let query = build_reload_query(&request.query_string, base, now.unix_secs, ttl_secs);
        manifest["RELOAD-URI"] = format!("{url}{query}").into();
    }
    // An empty list is an error for media3.
    if !clones.is_empty() {
        manifest["PATHWAY-CLONES"] = clones.into();
    }

    let mut response = privately_cacheable_response(MANIFEST_TYPE, 0, manifest.to_string().into());
    let exposed = HeaderValue::from_static("Retry-After");
    response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    response
}

struct PlayerReport<'a> {
    /// The pathway of the player's playlist.
    base: &'a str,
    /// The pathways that the player has used since its last request, with their throughputs in bit/s. The
    /// current one is last.
    used: Vec<(Pathway, Option<f64>)>,
    /// The player's current pathway and the Unix time of its previous request, in seconds. `None` if it is
    /// just starting playback, or uses a pathway that is neither a cluster nor a node.
    current: Option<(Pathway, u64)>,
    /// Whether this is the first request of a player that is loading from `base`, and `base` is neither a
    /// cluster nor a node.
    is_starting_on_base: bool,
}

/// A player that is not following our `RELOAD-URI` is assumed to have last polled at `assumed_last_request`
/// (Unix seconds), and to be playing if it reports a pathway other than the one in its playlist.
fn parse_player_report<'a>(
    request: &'a HttpRequestInfo,
    ids: PathwayIds<'_>,
    assumed_last_request: u64,
) -> PlayerReport<'a> {
    let mut reported = parse_reported_pathways(|key| request.param(key));
    let base =
        request.non_empty_param("base").or(reported.first().map(|(key, _)| *key)).unwrap_or(DEFAULT_PATHWAY);
    let is_reload = parse_time_param(request, "due").is_some();
    let is_playing = is_reload || reported.iter().any(|(key, _)| *key != base);
    // Behind a proxy, DASH players get no `RELOAD-URI`, so any of their requests may be a later one.
    let is_first_request = !is_playing && (request.url.is_some() || request.param("_HLS_pathway").is_some());
    let is_known_base = is_known_pathway(ids, base);
    let is_starting_on_base = is_first_request && !reported.is_empty() && !is_known_base;
    // In its first request, a player only reports where it would start, and has not measured anything.
    if !is_reload && request.url.is_some() {
        reported.clear();
    }
    let used: Vec<_> = reported
        .into_iter()
        .filter(|(key, _)| is_known_base || *key != base)
        .filter_map(|(key, throughput)| Some((ids.parse(key)?, throughput)))
        .collect();
    let last_request = parse_time_param(request, "asked").unwrap_or_default().max(assumed_last_request);
    let current = if is_playing { used.last().map(|(pathway, _)| (*pathway, last_request)) } else { None };
    PlayerReport { base, used, current, is_starting_on_base }
}

/// Requires exactly the ID of a configured cluster or node. An ID that a playlist defines itself, such as
/// `cdn.fra`, may only look like that of a removed node, and does not count.
fn is_known_pathway(ids: PathwayIds<'_>, id: &str) -> bool {
    ids.parse(id).is_some_and(|pathway| ids.format(pathway) == id)
}

/// Parses a parameter that this server put into `RELOAD-URI`, as Unix seconds. Returns `None` if it is
/// missing or invalid.
fn parse_time_param(request: &HttpRequestInfo, key: &str) -> Option<u64> {
    request.param(key)?.parse().ok()
}

/// Builds the query of `RELOAD-URI`: the pathway `base`, the time of this request, and when the next is due.
/// Parameters of `query` that neither this server nor the player adds are copied byte for byte, because a
/// proxy may have signed them.
fn build_reload_query(query: &str, base: &str, unix_secs: u64, ttl_secs: u32) -> String {
    let is_passthrough = |pair: &&str| {
        let key = form_urlencoded::parse(pair.as_bytes()).next().map(|(key, _)| key).unwrap_or_default();
        let is_ours = matches!(&*key, "" | "base" | "asked" | "due");
        !is_ours && !key.starts_with("_HLS_") && !key.starts_with("_DASH_")
    };
    let base = form_urlencoded::Serializer::new(String::new()).append_pair("base", base).finish();
    let mut reload_query = format!("?{base}");
    for pair in query.split('&').filter(is_passthrough).take(MAX_PASSTHROUGH_PARAMS) {
        reload_query.extend(["&", pair]);
    }
    reload_query + &format!("&asked={unix_secs}&due={}", unix_secs + u64::from(ttl_secs))
}

/// Returns the pathways used since the last request, with their throughputs in bit/s. The current one is
/// last. DASH players list several pathways, and some quote the values.
fn parse_reported_pathways<'a>(param: impl Fn(&str) -> Option<&'a str>) -> Vec<(&'a str, Option<f64>)> {
    let list = |keys: [&str; 2]| {
        let value = keys.into_iter().find_map(&param).unwrap_or_default();
        value.trim_matches('"').split(',').map(str::trim)
    };
    let throughputs = list(["_HLS_throughput", "_DASH_throughput"]).map(|throughput| throughput.parse().ok());
    let reports = list(["_HLS_pathway", "_DASH_pathway"]).zip(throughputs.chain(repeat(None)));
    reports.filter(|(key, _)| !key.is_empty()).take(MAX_REPORTED_PATHWAYS).collect()
}

/// Builds `PATHWAY-PRIORITY` and `PATHWAY-CLONES`. Pathways that are out of rotation get a clone too, because
/// video.js ignores clones added later.
fn build_priority_and_clones(
    ids: PathwayIds<'_>,
    pathway_set: &PathwayRanking,
    base: &str,
) -> (Vec<String>, Vec<Value>) {
    let mut clones = Vec::new();
    let mut priority: Vec<String> =
        pathway_set.available.iter().map(|(pathway, _)| ids.format(*pathway)).collect();
    for (pathway, host) in pathway_set.available.iter().chain(&pathway_set.unavailable) {
        let id = ids.format(*pathway);
        if id != base {
            let host = host.to_string();
            let replacement = json!({ "HOST": host.trim_end_matches('.'), "PARAMS": {} });
            clones.push(json!({ "BASE-ID": base, "ID": id, "URI-REPLACEMENT": replacement }));
        }
    }
    // With a single entry, hls.js would not fail over by itself when segments fail.
    if priority.iter().all(|id| id != base) && (!is_known_pathway(ids, base) || priority.len() <= 1) {
        priority.push(base.to_owned());
    }
    (priority, clones)
}

/// Returns `ttl_secs`, plus the time until `due` (the Unix time of the expected poll) if the player is more
/// than half a TTL early, up to a maximum. If `due` is further away than the maximum TTL, a clock was wrong,
/// and no backoff applies.
fn apply_polling_backoff(ttl_secs: u32, due: Option<u64>, unix_secs: u64) -> u32 {
    let early_secs = due.map_or(0, |due| due.saturating_sub(unix_secs));
    let early_secs =
        if early_secs > MAX_BACKOFF_TTL_SECS.max(ttl_secs).into() { 0 } else { early_secs as u32 };
    if early_secs > ttl_secs / 2 {
        (ttl_secs + early_secs).min(MAX_BACKOFF_TTL_SECS.max(ttl_secs))
    } else {
        ttl_secs
    }
}

#[cfg(test)]
mod tests {
    use super::{apply_polling_backoff, build_reload_query, parse_reported_pathways};

    #[test]
    fn reload_query_keeps_player_parameters_and_drops_engine_parameters() {
        let query = "base=old&hdnts=exp=1~acl=/*~hmac=f%2f&_HLS_pathway=%22sin%22&due=9&&edns_client_subnet=192.0.2.0%2F24&_DASH_throughput=5";
        let passthrough = "hdnts=exp=1~acl=/*~hmac=f%2f&edns_client_subnet=192.0.2.0%2F24";
        assert_eq!(
            build_reload_query(query, "a b&c", 1000, 20),
            format!("?base=a+b%26c&{passthrough}&asked=1000&due=1020")
        );
        assert_eq!(build_reload_query("", "dns", 1000, 20), "?base=dns&asked=1000&due=1020");
    }

    #[test]
    fn frequent_polling_increases_the_ttl_up_to_five_minutes() {
        assert_eq!(apply_polling_backoff(30, None, 1000), 30);
        assert_eq!(apply_polling_backoff(30, Some(1000), 1001), 30);
        assert_eq!(
            apply_polling_backoff(30, Some(1010), 1000),
            30,
            "a slightly early reload causes no backoff"
        );
        let mut ttl_secs = 30;
        let mut ttls = Vec::new();
        for _ in 0..12 {
            ttl_secs = apply_polling_backoff(30, Some(1000 + u64::from(ttl_secs)), 1001);
            ttls.push(ttl_secs);
        }
        assert_eq!(ttls[..3], [59, 88, 117]);
        assert_eq!(ttls[11], 300);
        assert_eq!(apply_polling_backoff(30, Some(1000 + 3600), 1000), 30, "the clock was ahead");
        assert_eq!(
            apply_polling_backoff(600, Some(2000), 1000),
            600,
            "a service's own TTL may exceed the limit"
        );
    }

    #[test]
    fn hls_players_report_one_pathway_and_dash_players_several() {
        let parse = |pathways: &'static str, throughputs: &'static str, kind: &str| {
            let keys = [format!("_{kind}_pathway"), format!("_{kind}_throughput")];
            parse_reported_pathways(move |key| {
                keys.iter().position(|candidate| candidate == key).map(|index| [pathways, throughputs][index])
            })
        };
        assert_eq!(parse("sin", "4000000", "HLS"), [("sin", Some(4e6))]);
        assert_eq!(
            parse("\"sin,fra\"", "\"4000000,250\"", "DASH"),
            [("sin", Some(4e6)), ("fra", Some(250.0))]
        );
        assert_eq!(parse("sin, fra", "", "DASH"), [("sin", None), ("fra", None)]);
        assert_eq!(parse("", "5", "HLS"), []);
    }
}
