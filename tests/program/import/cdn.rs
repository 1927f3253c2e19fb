//! Tests imports of CDN, load balancer and other external names. They become clusters with a `target`, and
//! their weights become shares.

use steerdns_import::ImportFormat;

use super::{
    CLIENT_AU, CLIENT_DE, CLIENT_GB, CLIENT_JP, CLIENT_MY, CLIENT_US, IMPORT_CASES, answer_shares,
    assert_answers, find_omissions, generated_file, import_and_serve, import_test_data,
};

/// Imports a source, and asserts that the generated clusters.toml contains each of `texts`.
fn assert_clusters_toml_contains((source, files): (ImportFormat, &[&str]), texts: &[&str]) {
    let clusters = generated_file(&import_test_data(source, files, None), "clusters.toml");
    for text in texts {
        assert!(clusters.contains(text), "{text}\n--- is not in\n{clusters}");
    }
}

#[test]
fn gdnsd_dync_becomes_external_targets() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, IMPORT_CASES[6].1);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("play.example.com", "A", CLIENT_US, "play.cdn-a.example"),
            ("play.example.com", "AAAA", CLIENT_US, "play.cdn-a.example"),
        ],
    );
    assert_clusters_toml_contains(
        IMPORT_CASES[6],
        &[
            "[cluster.cdn-a]\ntarget = \"play.cdn-a.example\"\nramp = \"0s\"\n\n",
            "[policy.trial]\nclusters = [\"cdn-a\", \"new\"]\n",
            "share = { cdn-a = 99, new = 1 }\n",
            "[policy.many]\nclusters = [\"one\", \"two\"]\n",
            "share = { one = 99.9, two = 0.1 }\n",
        ],
    );
    assert!(!diagnostics.contains("`multi`"), "{diagnostics}");
    assert!(
        diagnostics.contains("`many.example.com.` has targets with a traffic share of less than 0.1%"),
        "{diagnostics}"
    );
}

#[test]
fn knot_geo_and_weighted_cnames_become_external_targets_alongside_addresses() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Knot, IMPORT_CASES[7].1);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("play.example.com", "AAAA", CLIENT_DE, "2001:db8::1"),
            ("play.example.com", "A", CLIENT_US, "play.cdn-a.example"),
        ],
    );
    let trial = answer_shares(&sim, "trial.example.com", "A");
    assert!(trial["192.0.2.2"] > 80 && trial["play.cdn-a.example"] > 2, "{trial:?}");
    assert_clusters_toml_contains(IMPORT_CASES[7], &["share = { trial = 90, cdn-a = 10 }\n"]);
    let zone =
        generated_file(&import_test_data(ImportFormat::Knot, IMPORT_CASES[7].1, None), "example.com.zone");
    assert!(
        zone.contains("; NOT IMPORTED: play  TXT") && zone.contains("; NOT IMPORTED: @     MX"),
        "{zone}"
    );
    for part in [
        "example.com.zone:7:1: warning: `play.example.com.` is served as a CNAME, which cannot coexist with its TXT",
        "example.com.zone:5:1: warning: the MX record for `example.com.` points to `trial.example.com.`",
        "`play.example.com.` returns a CNAME to some clients, but sends other clients to the IPv6-only site at `2001:db8::2`",
    ] {
        assert!(diagnostics.contains(part), "{part}\n--- is not in\n{diagnostics}");
    }
}

#[test]
fn powerdns_lua_aliases_and_geo_records_become_external_targets() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Pdns, IMPORT_CASES[8].1);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_DE, "play.cdn-a.example"),
            ("play.example.com", "A", CLIENT_GB, "play.cdn-b.example"),
            ("web.example.com", "A", CLIENT_GB, "web.cdn-c.example"),
            ("play.example.org", "A", CLIENT_DE, "192.0.2.1"),
            ("play.example.org", "A", CLIENT_GB, "play.cdn-b.example"),
            ("play.example.org", "A", CLIENT_US, "na.cdn-d.example"),
            ("play.example.org", "A", CLIENT_JP, "as.cdn-d.example"),
        ],
    );
    assert_clusters_toml_contains(
        IMPORT_CASES[8],
        &[
            "share = { cdn-a = 33.3, cdn-b = 33.3, cdn-c-trial = 33.4 }\n",
            "share = { cdn-a = 90, cdn-b = 10 }\n",
        ],
    );
    assert!(find_omissions(&diagnostics).is_empty(), "{diagnostics}");
}

#[test]
fn route53_cnames_and_aliases_become_external_targets_with_their_own_checks() {
    let (mut sim, diagnostics) = import_and_serve(ImportFormat::Route53, IMPORT_CASES[9].1);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "AAAA", CLIENT_DE, "d111111abcdef8.cloudfront.net"),
            ("live.example.com", "A", CLIENT_DE, "live-eu.cdn-a.example"),
            ("live.example.com", "A", CLIENT_US, "live-us.cdn-a.example"),
            ("place.example.com", "A", CLIENT_DE, "play.cdn-a.example"),
            ("place.example.com", "A", CLIENT_MY, "play.cdn-b.example"),
            ("spare.example.com", "A", CLIENT_AU, "192.0.2.1"),
        ],
    );
    assert_clusters_toml_contains(
        IMPORT_CASES[9],
        &[
            "[cluster.cloudfront]\ntarget = \"d111111abcdef8.cloudfront.net\"\n",
            "target = \"live-eu.cdn-a.example\"\nplace = [50.11, 8.68]   # Frankfurt\n",
            "clusters = [\"cdn-a\", \"cdn-b\", \"retired\"]\n",
            "share = { cdn-a = 99.6, cdn-b = 0.4, retired = 0 }\n",
        ],
    );
    for cluster in ["cdn-a", "cdn-b"] {
        let host = format!("play.{cluster}.example");
        let hosts: Vec<String> = sim
            .select_targets(cluster, None)
            .iter()
            .map(|target| format!("{:?}", target.spec.check.kind))
            .filter(|kind| kind.contains("Https"))
            .collect();
        assert!(hosts.iter().all(|kind| kind.contains(&host)) && !hosts.is_empty(), "{hosts:?}");
    }
    for target in sim.select_targets("all", None).iter().filter(|target| target.spec.named_host.is_none()) {
        sim.bring_down(target);
    }
    assert_answers(
        &sim,
        &[("spare.example.com", "A", CLIENT_DE, "dualstack.lb-1.eu-central-1.elb.amazonaws.com")],
    );
    for part in [
        "`example.com.` points to `d111111abcdef8.cloudfront.net.`, but a CNAME is not allowed",
        "subdomain such as `www.example.com.`",
        "cannot coexist with its TXT record `\"v=spf1 -all\"`",
    ] {
        assert!(diagnostics.contains(part), "{part}\n--- is not in\n{diagnostics}");
    }
}

#[test]
fn octodns_cname_pools_become_clusters_and_shares() {
    let (mut sim, diagnostics) = import_and_serve(ImportFormat::Octodns, IMPORT_CASES[10].1);
    let www = "www.example.com";
    assert_answers(&sim, &[(www, "A", CLIENT_JP, "play.cdn-c.example")]);
    // The CNAME target can itself be a steered name.
    let near = "near.example.com";
    assert_answers(&sim, &[(near, "A", CLIENT_DE, "192.0.2.1"), (near, "A", CLIENT_US, "192.0.2.2")]);
    let all = answer_shares(&sim, www, "A");
    assert!(all["play.cdn-a.example"] > 60 && all["play.cdn-b.example"] > 10, "{all:?}");
    assert_clusters_toml_contains(
        IMPORT_CASES[10],
        &["only = [\"cdn-a\", \"cdn-b\"]\nshare = { cdn-a = 75, cdn-b = 25 }\n"],
    );
    for target in sim.select_targets("japan", None) {
        sim.bring_down(&target);
    }
    assert_answers(&sim, &[(www, "A", CLIENT_JP, "play.cdn-a.example")]);
    assert!(diagnostics.contains("`www.example.com.` has weights that cannot be imported"), "{diagnostics}");
}
