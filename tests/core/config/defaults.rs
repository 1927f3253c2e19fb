//! Tests the defaults, and how a TTL and the timing of its health checks are derived from each other.

use std::time::Duration;

use steerdns_config::server::RemovalPolicy;
use steerdns_core::authority::plan::Plan;
use steerdns_core::topology::geo::embedded::BuiltinTable;

use crate::support::signed_zone::config_files;
use crate::support::sim_server::MemoryFiles;

const FLEET: &str = "fleet = { name = \"ns1\", listen = \"127.0.0.1:7946\", peers = [\"127.0.0.2:7946\"] }\n";
const GEOIP: &str = "geoip = { builtin = \"countries\", databases = [\"countries.mmdb\"] }\n";
const CLUSTER: &str = "[cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = [\"192.0.2.11\"]\n";
const WEB: &str = "[check.web]\nkind = \"http\"\n";
const PLAY: &str = "[service.play]\ncheck = \"web\"\n";

/// The interval and timeout in milliseconds, and `rise`.
type Timing = (u128, u128, u32);
const DEFAULT_TIMING: Timing = (1000, 2500, 5);
const FIVE_SECOND_TIMING: Timing = (500, 2200, 10);

/// Returns a configuration with one cluster. `clusters` starts inside the table of that cluster.
fn files(server: &str, clusters: &str, zone: &str) -> MemoryFiles {
    let mut files = config_files("");
    files.insert("steerdns.toml", &format!("listen = [\"127.0.0.1:0\"]\n{server}"));
    files.insert("zones/clusters.toml", &format!("{CLUSTER}{clusters}"));
    files.insert("zones/live.example.com.toml", zone);
    files
}

fn load(server: &str, clusters: &str, zone: &str) -> Result<Plan, String> {
    Ok(files(&format!("{GEOIP}{server}"), clusters, zone).load()?.plan)
}

fn timing(plan: &Plan, key: &str) -> Timing {
    let check = plan.checks.iter().find(|check| &*check.key == key).unwrap();
    (check.interval.as_millis(), check.timeout.as_millis(), check.rise)
}

/// Returns the timing of an HTTP check with `check_keys` that one service with `service_keys` uses.
fn derive(server: &str, check_keys: &str, service_keys: &str) -> Result<Timing, String> {
    let plan = load(server, &format!("{WEB}{check_keys}"), &format!("{PLAY}{service_keys}"))?;
    Ok(timing(&plan, "web"))
}

/// Returns the defaults that decide how fast and how gently clients move.
fn settings(files: &MemoryFiles) -> (BuiltinTable, RemovalPolicy, u32, Duration, Timing) {
    let loaded = files.load().unwrap();
    let (server, plan) = (loaded.server, loaded.plan);
    let (ttl_secs, slow_start) = (plan.services[0].ttl_secs, plan.inventory.clusters[0].slow_start);
    (server.geoip.builtin, server.reload.removal_policy, ttl_secs, slow_start, timing(&plan, "web"))
}

#[test]
fn defaults_do_not_depend_on_the_edition_key() {
    let defaults =
        (BuiltinTable::Regions, RemovalPolicy::Hold, 5, Duration::from_secs(30), FIVE_SECOND_TIMING);
    for (line, warning_count) in [("", 0), ("edition = 2", 0), ("edition = 1", 1)] {
        let files = files(line, WEB, PLAY);
        assert_eq!(settings(&files), defaults, "{line}");

        let diagnostics = files.load().unwrap().diagnostics;
        let warnings = diagnostics.iter().filter(|diagnostic| diagnostic.message.contains("edition"));
        assert_eq!(warnings.count(), warning_count, "{line}");
    }
}

#[test]
fn explicit_keys_replace_the_defaults() {
    let explicit = files(
        "geoip.builtin = \"countries\"\nreload.losses = \"tell\"",
        &format!("ramp = \"0s\"\n{WEB}"),
        &format!("{PLAY}ttl = \"20s\""),
    );
    assert_eq!(
        settings(&explicit),
        (BuiltinTable::Countries, RemovalPolicy::Alert, 20, Duration::ZERO, DEFAULT_TIMING)
    );
}

#[test]
fn unknown_edition_is_the_only_error() {
    for (value, message) in [("3", "from 1 to 2"), ("0", "from 1 to 2"), ("\"2\"", "without quotes")] {
        let errors = files(&format!("edition = {value}"), WEB, PLAY).load().err().unwrap();
        assert!(errors.contains(message) && errors.matches("error").count() == 1, "{errors}");
    }
}

#[test]
fn omitted_ttl_grows_to_what_the_check_needs_as_if_it_were_written() {
    for (check, ttl_secs) in [
        ("kind = 'http'", 5),
        ("kind = 'http'\ntimeout = '3s'", 5),
        ("kind = 'http'\ninterval = '1s'", 7),
        ("kind = 'http'\ninterval = '2s'", 8),
        ("kind = 'http'\ntimeout = '5s'", 11),
        ("kind = 'http'\ninterval = '14s'", 20),
        ("kind = 'hls'\npath = '/a.m3u8'", 7),
        ("kind = 'flv'\npath = '/a.flv'", 7),
        ("kind = 'rtmp'\nplay = 'monitor'", 7),
        ("kind = 'rtmp'\npublish = 'monitor'", 18),
        ("kind = 'exec'\ncommand = ['/bin/true']", 7),
    ] {
        let clusters = format!("[check.web]\n{check}\n");
        for server in [GEOIP.to_owned(), format!("{GEOIP}{FLEET}")] {
            let derived = files(&server, &clusters, PLAY).load().unwrap().plan;
            let written =
                files(&server, &clusters, &format!("{PLAY}ttl = '{ttl_secs}s'")).load().unwrap().plan;

            assert_eq!(derived.services[0].ttl_secs, ttl_secs, "{check}");
            assert_eq!(derived.to_json(None), written.to_json(None), "{check}");
            assert_eq!(derived.settings.settings_digest, written.settings.settings_digest, "{check}");
        }
    }
}

#[test]
fn ttl_does_not_grow_if_the_service_chose_a_limit_or_the_check_needs_too_long() {
    let paced = format!("{WEB}interval = '2s'\n");
    let patient = load("", &paced, &format!("{PLAY}detect_within = '9s'")).unwrap();
    assert_eq!(patient.services[0].ttl_secs, 5);

    for (check_keys, service_keys) in [("interval = '2s'", "ttl = '5s'"), ("interval = '15s'", "")] {
        let errors = derive("", check_keys, service_keys).unwrap_err();
        assert!(errors.contains("exceeds the TTL of 5s"), "{errors}");
    }
}

#[test]
fn slow_check_raises_only_the_ttls_of_its_own_services() {
    let clusters = format!("check = 'paced'\n{WEB}[check.paced]\nkind = 'http'\ninterval = '2s'\n");
    let plan = load("", &clusters, &format!("expose = 'clusters'\n{PLAY}[service.vod]\n")).unwrap();

    let ttl_secs = |name| {
        plan.services.iter().find(|service| service.owner.to_string().starts_with(name)).unwrap().ttl_secs
    };
    assert_eq!(["play.", "vod.", "sin."].map(ttl_secs), [5, 8, 5]);
}

#[test]
fn timing_follows_the_ttl_and_is_never_slower_than_the_default() {
    let expected = [
        (4, (300, 2200, 16)),
        (5, FIVE_SECOND_TIMING),
        (6, (600, 2500, 8)),
        (7, DEFAULT_TIMING),
        (300, DEFAULT_TIMING),
    ];
    for (ttl_secs, timing) in expected {
        assert_eq!(derive("", "", &format!("ttl = \"{ttl_secs}s\"")), Ok(timing), "{ttl_secs}s");
    }
}

#[test]
fn very_short_ttl_needs_detect_within_instead_of_getting_a_short_timeout() {
    for ttl in ["ttl = \"1s\"\n", "ttl = \"3s\"\n"] {
        let errors = derive("", "", ttl).unwrap_err();
        assert!(errors.contains("`detect_within = \"5s\"`"), "{errors}");
        assert_eq!(derive("", "", &format!("{ttl}detect_within = \"5s\"")), Ok(FIVE_SECOND_TIMING));
    }
}

#[test]
fn detect_within_tightens_the_timing_but_does_not_relax_it() {
    assert_eq!(derive("", "", "ttl = \"1m\"\ndetect_within = \"5s\""), Ok(FIVE_SECOND_TIMING));
    assert_eq!(derive("", "", "detect_within = \"1m\""), Ok(FIVE_SECOND_TIMING));
}

#[test]
fn fleet_allows_for_voting_unless_that_needs_faster_probes_than_a_5_s_ttl() {
    assert_eq!(derive(FLEET, "", ""), Ok(FIVE_SECOND_TIMING));
    assert_eq!(derive(FLEET, "", "ttl = \"7s\""), Ok(FIVE_SECOND_TIMING));
    assert_eq!(derive(FLEET, "", "ttl = \"9s\""), Ok(DEFAULT_TIMING));
    assert_eq!(derive(FLEET, "", "detect_within = \"6s\""), Ok((300, 2200, 16)));
}

#[test]
fn only_omitted_timing_keys_are_derived() {
    assert_eq!(derive("", "rise = 2", ""), Ok((500, 2200, 2)));
    assert_eq!(derive("", "interval = \"200ms\"", ""), Ok((200, 2500, 5)));
    assert_eq!(derive("", "timeout = \"1s\"", ""), Ok((1000, 1000, 5)));
    assert_eq!(derive("", "timeout = \"3s\"", ""), Ok((300, 3000, 16)));
    assert_eq!(derive("", "fall = 3", ""), Ok((700, 2500, 7)));
    assert_eq!(derive("", "timeout = \"10s\"", "detect_within = \"15s\""), Ok((500, 10_000, 10)));
}

#[test]
fn shortest_ttl_applies_to_each_member_of_a_composite_check_except_stream_checks() {
    let checks = format!(
        "{WEB}[check.stream]\nkind = \"hls\"\npath = \"/a.m3u8\"\n[check.vod]\nkind = \"http\"\n\
         [check.both]\nkind = \"all\"\nof = [\"web\", \"stream\"]\n"
    );
    let zone = format!(
        "{PLAY}ttl = \"1m\"\n[service.vod]\ncheck = \"vod\"\nttl = \"1m\"\n[service.live]\ncheck = \"both\"\nttl = \"5s\"\n"
    );
    let errors = load("", &checks, &zone).err().unwrap();
    assert!(errors.contains("`stream`") && errors.contains("`detect_within = \"7s\"`"), "{errors}");
    let plan = load("", &checks, &format!("{zone}detect_within = \"7s\"")).unwrap();
    let timings = ["web", "stream", "vod"].map(|key| timing(&plan, key));
    assert_eq!(timings, [FIVE_SECOND_TIMING, DEFAULT_TIMING, DEFAULT_TIMING]);
}

#[test]
fn checks_of_clusters_cdns_and_fallbacks_are_derived() {
    let clusters = format!(
        "check = \"web\"\n{WEB}[check.cdn]\nkind = \"https\"\n[check.spare]\nkind = \"http\"\n\
         [cluster.cdn]\ntarget = \"play.cdn.example.net\"\ncheck = \"cdn\"\n\
         [cluster.fra]\nplace = [50.11, 8.68]\ncheck = \"spare\"\nnode.fra-1 = [\"203.0.113.11\"]\n"
    );
    for (keys, check) in
        [("[\"sin\", \"cdn\"]", "cdn"), ("[\"sin\"]\nall_down = { fallback = \"fra\" }", "spare")]
    {
        let plan = load("", &clusters, &format!("[service.play]\nclusters = {keys}")).unwrap();
        assert_eq!(["web", check].map(|key| timing(&plan, key)), [FIVE_SECOND_TIMING; 2]);
    }
}

/// Loads a dynamic zone with the checks `web`, `slow` and `stream`. `keys` are added to `[dynamic]`.
fn load_dynamic(keys: &str) -> Plan {
    let key = "key.\"sin.example.com\".secret = \"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\"\n";
    let mut files = files(
        &format!("{GEOIP}{key}"),
        &format!("{WEB}[check.slow]\nkind = 'http'\n[check.stream]\nkind = 'hls'\npath = '/a.m3u8'\n"),
        &format!("[dynamic]\nfrom = {{ sin = 'sin.example.com' }}\nnetworks = ['203.0.113.0/24']\n{keys}"),
    );
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1.example.net. hostmaster 1 1h 15m 2w 5m\n@ NS ns1.example.net.\n",
    );
    files.load().unwrap().plan
}

#[test]
fn checks_of_dynamic_names_are_derived() {
    let plan = load_dynamic("service.check = 'web'\nname.vod = { check = 'slow', ttl = '1m' }\n");
    assert_eq!(["web", "slow"].map(|key| timing(&plan, key)), [FIVE_SECOND_TIMING, DEFAULT_TIMING]);
}

#[test]
fn each_dynamic_name_pattern_gets_the_ttl_that_its_check_needs() {
    let ttls = |plan: &Plan| plan.services.iter().map(|service| service.ttl_secs).collect::<Vec<_>>();
    let keys = "service.check = 'stream'\nname.'*.api'.check = 'web'\nname.vod.ipv6 = 'off'\n";
    let derived = load_dynamic(keys);
    assert_eq!(ttls(&derived), [7, 5, 7]);

    let written = load_dynamic(&format!("{keys}service.ttl = '7s'\nname.'*.api'.ttl = '5s'\n"));
    assert_eq!(derived.settings.settings_digest, written.settings.settings_digest);
    assert_eq!(ttls(&load_dynamic(&format!("{keys}service.ttl = '9s'"))), [9, 9, 9]);
}
