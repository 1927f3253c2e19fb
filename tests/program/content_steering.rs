//! Tests Content Steering manifests for video players.

use serde_json::{Value, json};

use crate::encrypted::{parse_json_response, start_encrypted_server};
use crate::support::encrypted::{EncryptedClient, HTTPS_TOML, write_certificate};
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, resolve_play, wait_for_verdict,
};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::wait_until;

/// Returns the pathways of a manifest, best first.
fn pathway_priority(manifest: &Value) -> Vec<&str> {
    manifest["PATHWAY-PRIORITY"].as_array().unwrap().iter().map(|key| key.as_str().unwrap()).collect()
}

#[test]
fn manifest_ranks_clusters_and_drops_a_failed_one() {
    let (mut fixture, server, clients) = start_encrypted_server("[ecs]\n");
    let fetch = |path: &str| parse_json_response(clients.get(path));
    let first = fetch("/steering/play.live.example.com");
    let order = pathway_priority(&first);
    let reload = first["RELOAD-URI"].as_str().unwrap().strip_prefix("https://localhost").unwrap();
    // The test's own address has no location. The manifest lists both clusters, then the playlist's pathway,
    // which DNS steers.
    assert_eq!((order.len(), order[2]), (3, "."));
    assert_eq!((&first["VERSION"], &first["TTL"]), (&json!(1), &json!(5)));
    let clones = json!({ "BASE-ID": ".", "ID": order[0],
        "URI-REPLACEMENT": { "HOST": format!("{}.live.example.com", order[0]), "PARAMS": {} } });
    assert_eq!(first["PATHWAY-CLONES"][0], clones);

    let current = order[0].to_owned();
    let reload = format!("{reload}&_HLS_pathway=\"{current}\"&_HLS_throughput=4000000");
    let next = fetch(&reload.replace('"', "%22"));
    assert_eq!(pathway_priority(&next), order, "{next}");
    assert_eq!(next["PATHWAY-CLONES"], first["PATHWAY-CLONES"], "the base is still the playlist's pathway");
    assert!(next["TTL"].as_u64().unwrap() > 5, "an early reload gets a longer TTL");

    let (nodes, node) = if current == "sin" { (0..2, "sin-1") } else { (2..3, "fra-1") };
    fixture.backends[nodes].iter_mut().for_each(|backend| backend.close());
    wait_for_verdict(&server, node, "down");
    wait_until("the failed cluster is removed", || {
        !pathway_priority(&fetch(&reload.replace('"', "%22"))).contains(&&*current)
    });

    let labels = format!("{{cluster=\"{current}\",country=\"unknown\"}}");
    assert!(server.metric(&format!("steerdns_player_reports_total{labels}")) >= 2.0);
    let status: Value = serde_json::from_str(&server.admin_get("/status")).unwrap();
    assert_eq!(
        (&status["players"][0]["cluster"], &status["players"][0]["bits_per_s"]),
        (&json!(current), &json!(4e6))
    );
}

/// hls.js never starts if its pathway changes while it loads the first segment.
#[test]
fn starting_player_keeps_its_own_pathway_until_the_second_manifest() {
    let (_fixture, _server, clients) = start_encrypted_server("");
    let fetch = |query: &str, headers: &str| {
        let request = format!(
            "GET /steering/play.live.example.com{query} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n"
        );
        parse_json_response(clients.send_https_request(request.as_bytes()))
    };
    let (direct, proxied) = ("", "Via: 1.1 proxy\r\n");
    let start = format!("?base=dns&edns_client_subnet={SINGAPORE}");
    let url = "https://localhost/steering/play.live.example.com";
    for (headers, report, reload_prefix) in [
        (direct, "_HLS_pathway=dns", url),
        (direct, "_DASH_pathway=%22dns%22", url),
        (proxied, "_HLS_pathway=dns", ""),
    ] {
        let first = fetch(&format!("{start}&{report}"), headers);
        assert_eq!(pathway_priority(&first), ["dns", "sin", "fra"], "{first}");
        assert_eq!(first["TTL"], 10, "the first segment may take longer than the service's TTL");
        assert_eq!(first["PATHWAY-CLONES"].as_array().unwrap().len(), 2, "video.js ignores later clones");
        let reload = first["RELOAD-URI"].as_str().unwrap().strip_prefix(reload_prefix).unwrap();
        assert!(reload.starts_with(&start), "{reload}");
        let second = fetch(&format!("{reload}&{report}"), headers);
        assert_eq!(pathway_priority(&second), ["sin", "fra", "dns"], "{second}");
        assert_eq!(second["RELOAD-URI"].is_string(), headers == direct, "{second}");
    }
    // Shaka Player and `queryBeforeStart` report no pathway at first. Behind a proxy, the later requests of
    // DASH players have no state, and Shaka Player cannot resolve a relative `RELOAD-URI`.
    for (headers, report) in [(direct, ""), (proxied, ""), (proxied, "_DASH_pathway=dns")] {
        let manifest = fetch(&format!("{start}&{report}"), headers);
        assert_eq!(pathway_priority(&manifest), ["sin", "fra", "dns"], "{manifest}");
        assert_eq!(manifest["RELOAD-URI"].is_string(), headers == direct, "{manifest}");
    }
    let from_cluster = fetch(&format!("?base=fra&edns_client_subnet={SINGAPORE}&_HLS_pathway=fra"), direct);
    assert_eq!(pathway_priority(&from_cluster), ["sin", "fra"]);
    // This pathway ends in a cluster's key, but it is not one of its nodes.
    let dotted = format!("?base=cdn.fra&edns_client_subnet={SINGAPORE}&_HLS_pathway=cdn.fra");
    assert_eq!(pathway_priority(&fetch(&dotted, direct)), ["cdn.fra", "sin", "fra"]);
    assert_eq!(pathway_priority(&fetch(&format!("{dotted}&due=1"), direct)), ["sin", "fra", "cdn.fra"]);
}

#[test]
fn node_pathways_move_a_player_off_a_failed_node() {
    let mut fixture = ServerFixture::new();
    write_certificate(&fixture);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{HTTPS_TOML}pathways = \"nodes\"\n"));
    fixture.write_file("zones/live.example.com.toml", &format!("expose = \"nodes\"\n{SERVICES_TOML}"));
    let server = fixture.start_warm_server();
    let clients = EncryptedClient::new(&server);
    let path = format!(
        "/steering/play.live.example.com?base=dns&edns_client_subnet={SINGAPORE}&due=1&_HLS_pathway=sin-1.sin"
    );
    let fetch = || parse_json_response(clients.get(&path));
    wait_until("all nodes are listed", || {
        pathway_priority(&fetch()) == ["sin-1.sin", "sin-2.sin", "fra-1.fra", "dns"]
    });
    let clone = json!({ "BASE-ID": "dns", "ID": "sin-1.sin",
        "URI-REPLACEMENT": { "HOST": "sin-1.sin.live.example.com", "PARAMS": {} } });
    assert_eq!(fetch()["PATHWAY-CLONES"][0], clone);

    fixture.backends[0].close();
    wait_until("the failed node is removed", || {
        pathway_priority(&fetch()) == ["sin-2.sin", "fra-1.fra", "dns"]
    });
    let status: Value = serde_json::from_str(&server.admin_get("/status")).unwrap();
    assert_eq!(status["players"][0]["cluster"], "sin", "a node's players count for its cluster");
}

#[test]
fn cluster_name_resolves_to_its_healthy_nodes() {
    let (mut fixture, _server, clients) = start_encrypted_server("");
    fixture.backends[0].close();
    wait_until("the failed node is removed", || {
        let reply = parse_json_response(clients.get("/resolve?name=sin.live.example.com"));
        reply["Answer"].as_array().unwrap().iter().all(|record| record["data"] == "192.0.2.12")
    });
}

/// Without `expose`, a wildcard would give every cluster name the same address.
#[test]
fn wildcard_match_does_not_count_as_a_cluster_name() {
    let (fixture, server, clients) = start_encrypted_server("");
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}* A 192.0.2.80\n"));
    fixture.write_file("zones/live.example.com.toml", SERVICES_TOML);
    server.cli_stdout(&["reload"]);
    let (head, body) = clients.get("/steering/play.live.example.com");
    let reply = String::from_utf8_lossy(&body);
    assert!(head.starts_with("http/1.1 404 ") && reply.contains("set `expose"), "{head} {reply}");
}

/// DNS with ECS, HTTPDNS, and the steering manifest must all send a viewer to the same cluster.
#[test]
fn dns_httpdns_and_manifest_select_the_same_cluster() {
    let (_fixture, server, clients) = start_encrypted_server("proxies = [\"127.0.0.1\"]\n");
    let mut rng = SeededRng::new(4);
    for _ in 0..40 {
        let address = format!("11.{}.{}.{}", rng.next_below(32), rng.next_below(256), rng.next_below(256));
        let network = format!("{}.0/24", address.rsplit_once('.').unwrap().0);
        let fetch = |path: &str| {
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nForwarded: for={address}\r\n\r\n"
            );
            parse_json_response(clients.send_https_request(request.as_bytes()))
        };
        let reply = fetch("/1000/d?host=play.live.example.com");
        let mut addresses: Vec<&str> =
            reply["ips"].as_array().unwrap().iter().map(|ip| ip.as_str().unwrap()).collect();
        addresses.sort_unstable();
        assert_eq!(addresses, resolve_play(&server, &network), "{address}");
        let manifest = fetch("/steering/play.live.example.com");
        let cluster = if resolve_play(&server, &network)[0].starts_with("203.") { "fra" } else { "sin" };
        assert_eq!(pathway_priority(&manifest)[0], cluster, "{address}");
    }
}

#[test]
fn players_leave_a_drained_cluster_gradually_and_new_players_avoid_it() {
    for (drain, stays) in [("1d", true), ("100ms", false)] {
        let (_fixture, server, clients) =
            start_encrypted_server(&format!("drain = \"{drain}\"\nproxies = [\"127.0.0.0/8\"]\n"));
        // Returns the first pathway for a client in Singapore with this query string.
        let top_pathway = |query: &str| {
            let request = format!(
                "GET /steering/play.live.example.com?{query} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                 X-Forwarded-For: 11.16.1.9, 11.0.1.9\r\n\r\n"
            );
            pathway_priority(&parse_json_response(clients.send_https_request(request.as_bytes())))[0]
                .to_owned()
        };
        // A player that is using `pathway`. `due` is in the reload URLs that this server hands out.
        let first = |pathway: &str| top_pathway(&format!("due=1&_HLS_pathway={pathway}"));
        let first_behind_a_proxy = |pathway: &str| top_pathway(&format!("base=.&_HLS_pathway={pathway}"));
        assert_eq!(first("."), "sin");
        // Once per `drain` period, players on a more distant cluster than DNS would choose are moved back.
        wait_until("players move back once per drain period", || (first("fra") == "fra") == stays);
        server.cli_stdout(&["drain", "sin", "--why", "a test"]);
        wait_until("new players go elsewhere", || first(".") == "fra");
        assert_eq!(top_pathway("_HLS_pathway=sin"), "fra", "a new player whose playlist starts at sin");
        match stays {
            true => assert_eq!((first("sin"), first_behind_a_proxy("sin")), ("sin".into(), "sin".into())),
            false => wait_until("existing players leave the cluster", || first("sin") == "fra"),
        }
        server.cli_stdout(&["undrain", "sin"]);
        wait_until("new players use the cluster again", || first(".") == "sin");
    }
}

/// A proxy can expose this server under a different host and path, which only the player knows.
#[test]
fn player_behind_a_proxy_gets_no_reload_uri() {
    let (_fixture, _server, clients) = start_encrypted_server("proxies = [\"127.0.0.9\"]\n");
    let reload_uri = |headers: &str| {
        let request = format!(
            "GET /steering/play.live.example.com?base=dns&token=a%2fb HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n"
        );
        parse_json_response(clients.send_https_request(request.as_bytes()))["RELOAD-URI"]
            .as_str()
            .map(str::to_owned)
    };
    let direct = reload_uri("").unwrap();
    assert!(
        direct.starts_with("https://localhost/steering/play.live.example.com?base=dns&token=a%2fb&"),
        "{direct}"
    );
    for header in ["Forwarded: for=192.0.2.9", "X-Forwarded-For: 192.0.2.9", "Via: 1.1 cdn"] {
        assert_eq!(reload_uri(&format!("{header}\r\n")), None, "{header}");
    }
}

/// After an error, some players retry immediately and forever, and others never retry.
#[test]
fn players_get_a_manifest_even_if_clusters_are_down_or_the_service_is_removed() {
    let (mut fixture, server, clients) = start_encrypted_server("");
    let service = |extra: &str| format!("expose = \"clusters\"\n{SERVICES_TOML}{extra}");
    fixture.write_file("zones/live.example.com.toml", &service("all_down = \"servfail\"\n"));
    server.cli_stdout(&["reload"]);
    let manifest = |path: &str| {
        let manifest = parse_json_response(clients.get(path));
        let ttl_secs = manifest["TTL"].as_u64().unwrap();
        assert!((1..=300).contains(&ttl_secs), "{manifest}");
        pathway_priority(&manifest).join(" ")
    };
    let play = "/steering/play.live.example.com";
    wait_until("all clusters are up", || manifest(play).split(' ').count() == 3);

    fixture.backends.iter_mut().for_each(|backend| backend.close());
    wait_until("all clusters are down", || manifest(play) == ".");
    for query in [
        "base=dns",
        "base=dns&_HLS_pathway=sin",
        "base=dns&_DASH_pathway=%22sin,fra%22&_DASH_throughput=%225,x%22",
    ] {
        assert_eq!(manifest(&format!("{play}?{query}")), "dns");
    }
    assert_eq!(manifest(&format!("{play}?base=sin")), "sin");

    fixture.write_file("zones/live.example.com.toml", &service("").replace("play", "other"));
    server.cli_stdout(&["reload", "--accept-losses"]);
    wait_until("the service is gone", || clients.get(play).0.starts_with("http/1.1 404 "));
    assert_eq!(manifest(&format!("{play}?base=dns")), "dns");
}
