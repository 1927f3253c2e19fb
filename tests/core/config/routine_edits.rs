//! Tests the diagnostics for edits that do not do what they seem to.

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::health::check::{CheckKind, SrtRejectPolicy};

use crate::support::dns_client::TestQuery;
use crate::support::read_repo_file;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// `last_line` follows the nodes of the cluster `sorry`.
fn config_files(last_line: &str, services: &str) -> MemoryFiles {
    let clusters = "check.up = { kind = 'tcp', port = 80 }\n\
                    [cluster.sin]\nplace = 'Singapore'\ncheck = 'up'\nnode.a = ['192.0.2.11']\n\
                    [cluster.sorry]\nplace = 'London'\ncheck = 'up'\n[cluster.sorry.node]\na = ['192.0.2.21']\n";
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\ngeoip.builtin = 'countries'\ngeoip.databases = ['countries.mmdb']\n",
    );
    files.insert("zones/clusters.toml", &format!("{clusters}{last_line}\n"));
    files.insert("zones/x.test.toml", services);
    files.insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns h 1 1h 15m 2w 5m\n@ NS ns\nns A 192.0.2.1\n");
    files
}

#[test]
fn fallback_that_gets_clients_without_being_named_fails_like_an_expectation() {
    for (settings, count) in [
        ("", 1),
        ("rule = [{ from.country = ['SG'], only = ['sin'] }]", 1),
        ("clusters = ['sin']\n[service.ingest]", 1),
        ("[service.page]\nclusters = ['sorry']", 1),
        ("clusters = ['sin']", 0),
        ("clusters = ['sin', 'sorry']\n[service.ingest]", 0),
        ("rule = [{ only = ['sin'] }]", 0),
        ("rule = [{ from.country = ['GB'], prefer = ['sorry'] }]", 0),
        ("share = { sin = 90, sorry = 10 }", 0),
    ] {
        let services = format!("[service.play]\nall_down.fallback = 'sorry'\n{settings}\n");
        let failures = config_files("", &services).load().unwrap().expectations.failures;
        let errors = failures.iter().filter(|error| error.message.contains("fallback cluster `sorry`"));
        assert_eq!(errors.count(), count, "{settings}");
    }
}

#[test]
fn cluster_hostname_follows_the_check_of_a_service_that_uses_the_cluster() {
    let mut files = config_files(
        "",
        "expose = 'clusters'\n[service.ingest]\ncheck = 'rtmp'\nclusters = ['sin', 'fra']\n\
                                      [service.play]\ncheck = 'web'\nclusters = ['sin']\n",
    );
    let clusters = "check.rtmp.kind = 'rtmp'\ncheck.web = { kind = 'hls', path = '/a.m3u8' }\n\
                    cluster.sin = { place = 'sin', node = { a = ['192.0.2.11'], b = ['192.0.2.12'] } }\n\
                    cluster.fra = { place = 'fra', node = { a = ['192.0.2.21'], b = ['192.0.2.22'] } }\n\
                    cluster.lab = { place = 'iad', node = { a = ['192.0.2.31'], b = ['192.0.2.32'] } }\n";
    files.insert("zones/clusters.toml", clusters);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    for (node, check) in [("sin/a", "web"), ("sin/b", "rtmp"), ("fra/a", "rtmp")] {
        sim.select_targets(node, Some(check)).iter().for_each(|target| sim.bring_down(target));
    }

    assert_eq!(sim.select_targets("all", None).len(), 6);
    for (cluster, expected) in
        [("sin", "[192.0.2.12]"), ("fra", "[192.0.2.22]"), ("lab", "[192.0.2.31, 192.0.2.32]")]
    {
        let query = TestQuery::new(&format!("{cluster}.x.test."), "A");
        let mut addresses = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses();
        addresses.sort();
        assert_eq!(format!("{addresses:?}"), expected);
    }
}

#[test]
fn srt_check_fails_on_a_rejection_only_if_it_requests_a_stream() {
    for (keys, expected) in [
        ("", SrtRejectPolicy::Pass),
        ("streamid = 'read:monitor'", SrtRejectPolicy::Fail),
        ("streamid = 'read:monitor'\nrejected = 'succeeds'", SrtRejectPolicy::Pass),
    ] {
        let check = format!("[check.srt]\nkind = 'srt'\nport = 8890\n{keys}");
        let plan = config_files(&check, "[service.play]\ncheck = 'srt'\n").load().unwrap().plan;
        let kind = &plan.targets[0].spec.check.kind;
        assert!(matches!(kind, CheckKind::Srt(srt) if srt.on_reject == expected), "{keys}: {kind:?}");
    }
}

#[test]
fn unedited_mediamtx_files_set_no_published_secret() {
    for name in ["node.yml", "origin.yml"] {
        let text = read_repo_file(&format!("packaging/mediamtx/{name}"));
        let secrets = text.lines().filter(|line| line.contains("-PASSWORD") || line.contains("-SECRET"));
        let are_comments: Vec<bool> = secrets.map(|line| line.trim_start().starts_with('#')).collect();
        assert!(!are_comments.is_empty() && !are_comments.contains(&false), "{name}");
    }
}

#[test]
fn cluster_key_below_the_nodes_gets_one_error_that_says_where_it_belongs() {
    for line in [
        "capacity = 100",
        "min_nodes = 1",
        "place = [1.0, 2.0]",
        "region = 'eu'",
        "override = { verdict = 'drain', why = 'x' }",
    ] {
        let errors = config_files(line, "[service.play]\n").load().err().unwrap();
        assert!(errors.contains("`[cluster.sorry]`") && errors.matches("error:").count() == 1, "{errors}");
    }
    for line in ["region = ['192.0.2.22']", "check = { addresses = ['192.0.2.22'] }"] {
        let plan = config_files(line, "[service.play]\n").load().unwrap().plan;
        assert_eq!(plan.inventory.clusters[1].nodes.len(), 2);
    }
}
