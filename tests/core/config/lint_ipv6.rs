//! Tests the notes on IPv6 addresses that concentrate clients on some nodes.

use steerdns_config::diagnostic::Severity;

use crate::alerts::alert_conditions::config_files;

/// `fra_nodes` are the keys of `fra`. The other cluster has an IPv6 block of its own.
fn find_ipv6_notes(fra_nodes: &str, service_keys: &str) -> Vec<String> {
    let clusters = format!(
        "[check.edge]\nkind = \"tcp\"\nport = 80\n\
         [cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = ['192.0.2.11', '3fff:2::1']\n\
         [cluster.fra]\nplace = [50.11, 8.68]\n{fra_nodes}\n"
    );
    let mut files = config_files(&clusters);
    files.insert(
        "zones/live.example.com.toml",
        &format!("[service.play]\ncheck = \"edge\"\n{service_keys}\n"),
    );

    let mut notes = Vec::new();
    for diagnostic in files.load().unwrap().diagnostics {
        if diagnostic.message.contains("IPv6") {
            assert_eq!(diagnostic.severity, Severity::Note, "{}", diagnostic.message);
            notes.push(diagnostic.message);
        }
    }
    notes
}

fn dual_stack_node_and(addresses: &str) -> String {
    format!("node.fra-1 = ['192.0.2.21', '2001:db8:1::1']\nnode.fra-2 = [{addresses}]")
}

#[test]
fn node_without_ipv6_next_to_a_dual_stack_node_gets_a_note() {
    let nodes = dual_stack_node_and("'192.0.2.22'");
    let notes = find_ipv6_notes(&nodes, "");
    assert!(notes.len() == 1 && notes[0].contains("only 1 of the 2 nodes of cluster `fra`"), "{notes:?}");

    assert_eq!(find_ipv6_notes(&nodes, "ipv6 = \"off\""), [""; 0]);
    assert_eq!(find_ipv6_notes("node.a = ['192.0.2.21']\nnode.aaaa = ['2001:db8:1::1']", ""), [""; 0]);
}

#[test]
fn ipv6_blocks_get_a_note_only_if_an_answer_mixes_them() {
    let nodes = dual_stack_node_and("'192.0.2.22', '3fff:1::2'");
    let notes = find_ipv6_notes(&nodes, "");
    assert!(notes.len() == 1 && notes[0].contains("`fra-1` and `fra-2` of cluster `fra`"), "{notes:?}");

    for service_keys in ["ipv6 = \"off\"", "answers = 1"] {
        assert_eq!(find_ipv6_notes(&nodes, service_keys), [""; 0], "{service_keys}");
    }
    assert_eq!(find_ipv6_notes(&dual_stack_node_and("'192.0.2.22', '2001:db8:ffff::2'"), ""), [""; 0]);
}
