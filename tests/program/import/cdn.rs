//! Names of CDNs, load balancers and other services: clusters with a `target`, and weights between them as shares.

use steerdns::files::import::ImportFormat;

use super::{
    AMERICAN, AUSTRALIAN, BRITISH, GERMAN, JAPANESE, MALAYSIAN, PEERS, gets, imported, shares, text_of, world,
};

/// Requires that clusters.toml of an imported source has these texts.
fn writes((peer, files): (ImportFormat, &[&str]), texts: &[&str]) {
    let clusters = text_of(&imported(peer, files, None), "clusters.toml");
    for text in texts {
        assert!(clusters.contains(text), "{text}\n--- is not in\n{clusters}");
    }
}

#[test]
fn gdnsds_dync_leads_to_names() {
    let (world, remarks) = world(ImportFormat::Gdnsd, PEERS[6].1);
    gets(
        &world,
        &[
            ("play.example.com", "A", GERMAN, "192.0.2.1"),
            ("play.example.com", "A", AMERICAN, "play.cdn-a.example"),
            ("play.example.com", "AAAA", AMERICAN, "play.cdn-a.example"),
        ],
    );
    writes(
        PEERS[6],
        &[
            "[cluster.cdn-a]\ntarget = \"play.cdn-a.example\"\n\n",
            "[policy.trial]\nclusters = [\"cdn-a\", \"new\"]\nshare = { cdn-a = 99, new = 1 }\n",
            "[policy.many]\nclusters = [\"one\", \"two\"]\nshare = { one = 99.9, two = 0.1 }\n",
        ],
    );
    assert!(!remarks.contains("`multi`"), "{remarks}");
    assert!(
        remarks.contains("`many.example.com.` has names that get less than 0.1 % of its clients"),
        "{remarks}"
    );
}

#[test]
fn knots_cnames_by_place_and_by_weight_lead_to_names_beside_addresses() {
    let (world, remarks) = world(ImportFormat::Knot, PEERS[7].1);
    gets(
        &world,
        &[
            ("play.example.com", "A", GERMAN, "192.0.2.1"),
            ("play.example.com", "AAAA", GERMAN, "2001:db8::1"),
            ("play.example.com", "A", AMERICAN, "play.cdn-a.example"),
        ],
    );
    let trial = shares(&world, "trial.example.com", "A");
    assert!(trial["192.0.2.2"] > 80 && trial["play.cdn-a.example"] > 2, "{trial:?}");
    writes(PEERS[7], &["share = { trial = 90, cdn-a = 10 }\n"]);
    let zone = text_of(&imported(ImportFormat::Knot, PEERS[7].1, None), "example.com.zone");
    assert!(zone.contains("; LEFT OUT: play  TXT") && zone.contains("; LEFT OUT: @     MX"), "{zone}");
    for part in [
        "example.com.zone:7:1: warning: `play.example.com.` leads clients to names by a CNAME, beside which its TXT",
        "example.com.zone:5:1: warning: the MX of `example.com.` leads to `trial.example.com.`, which answers CNAME",
        "`play.example.com.` leads some clients to names, and others to `2001:db8::2`, without IPv4",
    ] {
        assert!(remarks.contains(part), "{part}\n--- is not in\n{remarks}");
    }
}

#[test]
fn powerdns_programs_aliases_and_places_lead_to_names() {
    let (world, remarks) = world(ImportFormat::Pdns, PEERS[8].1);
    gets(
        &world,
        &[
            ("play.example.com", "A", GERMAN, "play.cdn-a.example"),
            ("play.example.com", "A", BRITISH, "play.cdn-b.example"),
            ("web.example.com", "A", BRITISH, "web.cdn-c.example"),
            ("play.example.org", "A", GERMAN, "192.0.2.1"),
            ("play.example.org", "A", BRITISH, "play.cdn-b.example"),
            ("play.example.org", "A", AMERICAN, "na.cdn-d.example"),
            ("play.example.org", "A", JAPANESE, "as.cdn-d.example"),
        ],
    );
    writes(
        PEERS[8],
        &[
            "share = { cdn-a = 33.3, cdn-b = 33.3, cdn-c-trial = 33.4 }\n",
            "share = { cdn-a = 90, cdn-b = 10 }\n",
        ],
    );
    assert!(!remarks.contains("left out"), "{remarks}");
}

#[test]
fn route_53s_cnames_and_aliases_lead_to_names_each_with_its_own_check() {
    let (mut world, remarks) = world(ImportFormat::Route53, PEERS[9].1);
    gets(
        &world,
        &[
            ("www.example.com", "AAAA", GERMAN, "d111111abcdef8.cloudfront.net"),
            ("live.example.com", "A", GERMAN, "live-eu.cdn-a.example"),
            ("live.example.com", "A", AMERICAN, "live-us.cdn-a.example"),
            ("place.example.com", "A", GERMAN, "play.cdn-a.example"),
            ("place.example.com", "A", MALAYSIAN, "play.cdn-b.example"),
            ("spare.example.com", "A", AUSTRALIAN, "192.0.2.1"),
        ],
    );
    writes(
        PEERS[9],
        &[
            "[cluster.cloudfront]\ntarget = \"d111111abcdef8.cloudfront.net\"\n",
            "target = \"live-eu.cdn-a.example\"\nplace = [50.11, 8.68]   # Frankfurt\n",
            "clusters = [\"cdn-a\", \"cdn-b\", \"retired\"]\nshare = { cdn-a = 99.6, cdn-b = 0.4, retired = 0 }\n",
        ],
    );
    for cluster in ["cdn-a", "cdn-b"] {
        let host = format!("play.{cluster}.example");
        let hosts: Vec<String> = world
            .targets(cluster, None)
            .iter()
            .map(|target| format!("{:?}", target.spec.check.kind))
            .filter(|kind| kind.contains("Https"))
            .collect();
        assert!(hosts.iter().all(|kind| kind.contains(&host)) && !hosts.is_empty(), "{hosts:?}");
    }
    for target in world.targets("all", None).iter().filter(|target| target.spec.named_host.is_none()) {
        world.down(target);
    }
    gets(&world, &[("spare.example.com", "A", GERMAN, "dualstack.lb-1.eu-central-1.elb.amazonaws.com")]);
    for part in [
        "`example.com.` leads to `d111111abcdef8.cloudfront.net.`, but is the apex of its zone",
        "give clients a name below it, such as `www.example.com.`",
        "beside which its TXT `\"v=spf1 -all\"` cannot stand",
    ] {
        assert!(remarks.contains(part), "{part}\n--- is not in\n{remarks}");
    }
}

#[test]
fn octodns_pools_of_names_are_clusters_and_shares() {
    let (mut world, remarks) = world(ImportFormat::Octodns, PEERS[10].1);
    let www = "www.example.com";
    gets(&world, &[(www, "A", JAPANESE, "play.cdn-c.example")]);
    // A name that depends on the client itself is led to as well.
    let near = "near.example.com";
    gets(&world, &[(near, "A", GERMAN, "192.0.2.1"), (near, "A", AMERICAN, "192.0.2.2")]);
    let all = shares(&world, www, "A");
    assert!(all["play.cdn-a.example"] > 60 && all["play.cdn-b.example"] > 10, "{all:?}");
    writes(PEERS[10], &["only = [\"cdn-a\", \"cdn-b\"]\nshare = { cdn-a = 75, cdn-b = 25 }\n"]);
    for target in world.targets("japan", None) {
        world.down(&target);
    }
    gets(&world, &[(www, "A", JAPANESE, "play.cdn-a.example")]);
    assert!(
        remarks.contains("`www.example.com.` has weights between names that only take over"),
        "{remarks}"
    );
}
