//! Content Steering: the manifest that players of HLS and DASH reload while they play (draft-pantos-content-steering, ETSI TS 103 998).
//!
//! The playlist needs to know one pathway alone, its *base*; the clusters are clones of it with other hosts. This server keeps nothing of a
//! player. `RELOAD-URI` is the player's URL, with its own parameters, and what the next manifest depends on:
//!
//! ```text
//! base    the pathway of the playlist
//! asked   when the player asked before, in seconds since 1970
//! due     when it was told to come again
//! ```
//!
//! Behind a proxy only the player knows its URL. Shaka Player takes no relative reference, so `RELOAD-URI` is left out there: players then use
//! the same URL again, with the proxy's path and their tokens.
//!
//! A player that can go on gets a manifest, whatever is down: after an error, some ask again at once and for ever, others never again.

use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::json::name;
use super::question::client;
use super::{Asked, Context, Response, kept, said};
use crate::dns::wire::edns::ClientSubnet;
use crate::io::net::answering::{Clocks, Respond};
use crate::places::cluster::{ClusterId, Inventory};
use crate::serving::content_steering::{PathwayError, PathwayRanking, SteeredPlayer, rank_pathways};

/// The media type of the manifest.
const MANIFEST: &str = "application/vnd.apple.steering-list";
/// The pathway of playlists that name none.
const UNNAMED: &str = ".";
/// How often a request looks whether the first probes after a start have ended. It waits for them, as in DNS.
const LOOKS: u32 = 40;
/// The pause between two looks whether the first probes have ended.
const LOOK: Duration = Duration::from_millis(50);
/// The greatest TTL of a manifest that is made before the first probes have ended.
const WARMING_TTL_S: u32 = 5;
/// The most pathways that are read from one report: a manifest has fewer.
const REPORTS_MAX: usize = 16;
/// The most parameters of a player's URL that its `RELOAD-URI` repeats.
const OWN_MAX: usize = 16;
/// The longest TTL for players that come too often. A refusal would end steering in some of them.
const TTL_S_MAX: u32 = 300;

pub(super) async fn get<R: Respond>(context: &Context<R>, asked: &Asked, service: &str) -> Response {
    let live = Arc::clone(&context.desk.borrow().answering().live);
    for _ in 0..LOOKS {
        if !live.load().is_warming_up {
            break;
        }
        sleep(LOOK).await;
    }
    let (now, snapshot) = (Clocks::looked_at().now(), live.load());
    let inventory = &snapshot.plan.inventory;
    let given = asked.given("base");
    let lately = now.unix_secs.saturating_sub(2 * u64::from(context.site.ttl_s));
    let Told { base, used, at } = told(asked, inventory, lately);
    let named = client(asked.given("edns_client_subnet"), asked.client.ends.peer.ip());
    if named.is_none() && given.is_none() {
        return said(StatusCode::BAD_REQUEST, "`edns_client_subnet` is no network");
    }
    let network = named.and_then(|network| ClientSubnet::new(network.address(), network.prefix_len()));
    let player = SteeredPlayer { address: asked.client.ends.peer.ip(), network, current_cluster: at };
    let found = name(service).map_err(|_| PathwayError::UnknownService);
    let found = found.and_then(|name| rank_pathways(&snapshot, &name, player, context.site.drain, now));
    let (found, ttl_s) = match (found, given) {
        (Ok(found), _) => {
            let ttl_s = found.ttl_secs.min(context.site.ttl_s);
            (found, if snapshot.is_warming_up { ttl_s.min(WARMING_TTL_S) } else { ttl_s })
        }
        (Err(_), Some(_)) => (PathwayRanking::default(), TTL_S_MAX),
        (Err(PathwayError::UnknownService), None) => {
            return said(StatusCode::NOT_FOUND, "no service has this name");
        }
        (Err(PathwayError::NotExposed), None) => {
            let what = "the clusters have no names that players could use: write `expose = \"clusters\"` into the file of the zone";
            return said(StatusCode::NOT_FOUND, what);
        }
    };
    let whose = network.and_then(|network| network.address()).unwrap_or(player.address);
    for (id, speed) in used {
        context.site.players.report(&inventory.cluster(id).key, whose, speed, now.unix_secs);
    }
    let ttl_s = paced(ttl_s, time(asked, "due"), now.unix_secs);
    let (priority, clones) = laid(inventory, &found, base);
    let mut manifest = json!({ "VERSION": 1, "TTL": ttl_s, "PATHWAY-PRIORITY": priority });
    if let Some(url) = &asked.url {
        manifest["RELOAD-URI"] = (url.clone() + &again(&asked.query, base, now.unix_secs, ttl_s)).into();
    }
    // An empty list is an error for media3.
    if !clones.is_empty() {
        manifest["PATHWAY-CLONES"] = clones.into();
    }
    let mut response = kept(MANIFEST, 0, manifest.to_string().into());
    let exposed = HeaderValue::from_static("Retry-After");
    response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    response
}

/// What a player tells of itself.
struct Told<'a> {
    /// The pathway of the player's playlist.
    base: &'a str,
    /// The clusters that the player has used since its last request, the current one last, with their throughputs in
    /// bit/s.
    used: Vec<(ClusterId, Option<f64>)>,
    /// The cluster that the player uses now, and when it asked before, in seconds since 1970; `None`: it only begins to
    /// play, or uses a pathway that is no cluster.
    at: Option<(ClusterId, u64)>,
}

/// Reads what a player tells. A player without `RELOAD-URI` is taken to have asked `lately`, and to have begun to play
/// if it uses another pathway than that of its playlist.
fn told<'a>(asked: &'a Asked, inventory: &Inventory, lately: u64) -> Told<'a> {
    let mut reported = reported(|key| asked.value(key));
    let base = asked.given("base").or(reported.first().map(|(key, _)| *key)).unwrap_or(UNNAMED);
    let comes_again = time(asked, "due").is_some();
    let has_begun = comes_again || reported.iter().any(|(key, _)| *key != base);
    // In its first request a player says where it would begin, and has measured nothing.
    if !comes_again && asked.url.is_some() {
        reported.clear();
    }
    let used: Vec<_> =
        reported.into_iter().filter_map(|(key, speed)| Some((inventory.find_id(key)?, speed))).collect();
    let before = time(asked, "asked").unwrap_or_default().max(lately);
    let at = used.last().filter(|_| has_begun).map(|(id, _)| (*id, before));
    Told { base, used, at }
}

/// A time that `RELOAD-URI` has carried, in seconds since 1970.
fn time(asked: &Asked, key: &str) -> Option<u64> {
    asked.value(key)?.parse().ok()
}

/// The query string with which a player comes again. Parameters that neither this server nor the player's engine adds are
/// repeated octet by octet: a proxy may have signed them.
fn again(query: &str, base: &str, unix_s: u64, ttl_s: u32) -> String {
    let own = |pair: &&str| {
        let key = form_urlencoded::parse(pair.as_bytes()).next().map(|(key, _)| key).unwrap_or_default();
        let is_ours = matches!(&*key, "" | "base" | "asked" | "due");
        !is_ours && !key.starts_with("_HLS_") && !key.starts_with("_DASH_")
    };
    let base = form_urlencoded::Serializer::new(String::new()).append_pair("base", base).finish();
    let mut again = format!("?{base}");
    for pair in query.split('&').filter(own).take(OWN_MAX) {
        again.extend(["&", pair]);
    }
    again + &format!("&asked={unix_s}&due={}", unix_s + u64::from(ttl_s))
}

/// The pathways that a player has used since its last request, the current one last, with their throughputs in bit/s. Players of DASH list
/// several, and some write the values in quotes.
fn reported<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Vec<(&'a str, Option<f64>)> {
    let list = |keys: [&str; 2]| {
        let value = keys.into_iter().find_map(&value).unwrap_or_default();
        value.trim_matches('"').split(',').map(str::trim)
    };
    let speeds = list(["_HLS_throughput", "_DASH_throughput"]).map(|speed| speed.parse().ok());
    let both = list(["_HLS_pathway", "_DASH_pathway"]).zip(speeds.chain(repeat(None)));
    both.filter(|(key, _)| !key.is_empty()).take(REPORTS_MAX).collect()
}

/// The order of the pathways, and the clones of `base`: also for clusters that are out now, since video.js learns of no others later.
fn laid<'p>(inventory: &'p Inventory, found: &PathwayRanking, base: &'p str) -> (Vec<&'p str>, Vec<Value>) {
    let mut clones = Vec::new();
    let mut priority: Vec<&str> = found.clusters.iter().map(|(id, _)| &*inventory.cluster(*id).key).collect();
    for (id, host) in found.clusters.iter().chain(&found.unavailable) {
        let key = &*inventory.cluster(*id).key;
        if key != base {
            let host = host.to_string();
            let replacement = json!({ "HOST": host.trim_end_matches('.'), "PARAMS": {} });
            clones.push(json!({ "BASE-ID": base, "ID": key, "URI-REPLACEMENT": replacement }));
        }
    }
    // With one entry alone, hls.js would not change over by itself when segments fail.
    if !priority.contains(&base) && (inventory.find_id(base).is_none() || priority.len() <= 1) {
        priority.push(base);
    }
    (priority, clones)
}

/// The TTL for a player that was told to come again at `due`. A player that comes much earlier has to wait longer each
/// time. If `due` is further away than the longest TTL, a clock was wrong, and the player does not wait longer.
fn paced(ttl_s: u32, due: Option<u64>, unix_s: u64) -> u32 {
    let early_s = due.map_or(0, |due| due.saturating_sub(unix_s));
    let early_s = if early_s > TTL_S_MAX.max(ttl_s).into() { 0 } else { early_s as u32 };
    if early_s > ttl_s / 2 { (ttl_s + early_s).min(TTL_S_MAX.max(ttl_s)) } else { ttl_s }
}

#[cfg(test)]
mod tests {
    use super::{again, paced, reported};

    #[test]
    fn a_player_comes_again_with_its_own_parameters_and_without_those_of_its_engine() {
        let query = "base=old&hdnts=exp=1~acl=/*~hmac=f%2f&_HLS_pathway=%22sin%22&due=9&&edns_client_subnet=192.0.2.0%2F24&_DASH_throughput=5";
        let own = "hdnts=exp=1~acl=/*~hmac=f%2f&edns_client_subnet=192.0.2.0%2F24";
        assert_eq!(again(query, "a b&c", 1000, 20), format!("?base=a+b%26c&{own}&asked=1000&due=1020"));
        assert_eq!(again("", "dns", 1000, 20), "?base=dns&asked=1000&due=1020");
    }

    #[test]
    fn who_comes_too_often_waits_longer_each_time_up_to_five_minutes() {
        assert_eq!(paced(30, None, 1000), 30);
        assert_eq!(paced(30, Some(1000), 1001), 30);
        assert_eq!(paced(30, Some(1010), 1000), 30, "a little early");
        let (mut ttl_s, mut told) = (30, Vec::new());
        for _ in 0..12 {
            ttl_s = paced(30, Some(1000 + u64::from(ttl_s)), 1001);
            told.push(ttl_s);
        }
        assert_eq!(told[..3], [59, 88, 117]);
        assert_eq!(told[11], 300);
        assert_eq!(paced(30, Some(1000 + 3600), 1000), 30, "the clock was ahead");
        assert_eq!(paced(600, Some(2000), 1000), 600, "what the service has may be longer");
    }

    #[test]
    fn players_of_hls_tell_one_pathway_and_those_of_dash_several() {
        let told = |pathways: &'static str, speeds: &'static str, kind: &str| {
            let keys = [format!("_{kind}_pathway"), format!("_{kind}_throughput")];
            reported(move |key| keys.iter().position(|own| own == key).map(|at| [pathways, speeds][at]))
        };
        assert_eq!(told("sin", "4000000", "HLS"), [("sin", Some(4e6))]);
        assert_eq!(
            told("\"sin,fra\"", "\"4000000,250\"", "DASH"),
            [("sin", Some(4e6)), ("fra", Some(250.0))]
        );
        assert_eq!(told("sin, fra", "", "DASH"), [("sin", None), ("fra", None)]);
        assert_eq!(told("", "5", "HLS"), []);
    }
}
