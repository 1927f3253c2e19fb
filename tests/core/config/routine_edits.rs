//! Tests the diagnostics for edits that do not do what they seem to.

use crate::support::sim_server::MemoryFiles;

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
fn fallback_that_gets_clients_without_being_named_has_a_note() {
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
        let diagnostics = config_files("", &services).load().unwrap().diagnostics;
        let notes = diagnostics.iter().filter(|note| note.message.contains("fallback cluster `sorry`"));
        assert_eq!(notes.count(), count, "{settings}");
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
