//! Tests the capacities of nodes, a service's `load`, and the minimum by weight.

use super::roles::{config_files, fail, hosts, problems, start};

const PLAY: &str = "service.play.check = 'web'\n";
const TRAFFIC: &str =
    "check.traffic = { kind = 'http', port = 9100, load = { json = '/bytes', rate = true } }\n";
const PLAY_WITH_LOAD: &str = "service.play = { check = 'web', load = 'traffic' }\n";
const SPEEDS: &str = "
[cluster.fra]
place = 'fra'
capacity_per_node = '10 Gbps'
node.a = { addresses = ['192.0.2.11'], capacity = '25 Gbit/s' }
node.b = ['192.0.2.12']
";

/// Returns the weight and the full load of each node that the check `traffic` probes.
fn sizes(clusters: &str, services: &str) -> Vec<(u32, f64)> {
    let plan = config_files(&format!("{TRAFFIC}{clusters}"), services).load().unwrap().plan;
    let targets = plan.targets.iter().filter(|target| &*target.spec.key.check == "traffic");
    let weight = |cluster, node| plan.inventory.cluster(cluster).nodes[usize::from(node)].weight;
    targets
        .map(|target| (weight(target.cluster, target.node), target.spec.full_load.unwrap().round()))
        .collect()
}

#[test]
fn capacity_gives_a_node_its_weight_and_its_full_load() {
    assert_eq!(sizes(SPEEDS, PLAY_WITH_LOAD), [(5, 2.8125e9), (2, 1.125e9)]);

    let weighted = "[cluster.fra]\nplace = 'fra'\ncapacity = 800\n\
                    node = { a = { addresses = ['192.0.2.11'], weight = 3 }, b = ['192.0.2.12'] }\n";
    assert_eq!(sizes(weighted, PLAY_WITH_LOAD), [(3, 600.0), (1, 200.0)]);

    let roles = SPEEDS
        .replace("node.b = ['192.0.2.12']", "node.b = { addresses = ['192.0.2.12'], roles = ['edge'] }");
    let services = "service.play = { check = 'web', load = 'traffic', role = 'edge' }\n\
                    service.ingest = { check = 'push', load = 'traffic', role = 'ingest' }\n";
    let actual = sizes(&format!("{roles}roles = ['edge', 'ingest']\n"), services);
    assert_eq!(actual, [(5, 2.8125e9), (2, 1.125e9), (1, 2.8125e9)]);
}

#[test]
fn mistakes_with_sizes_are_reported() {
    let clusters = format!("{TRAFFIC}{SPEEDS}");
    assert!(!problems(&clusters, PLAY_WITH_LOAD).contains("traffic"));

    let edit = |old: &str, new: &str| problems(&clusters.replace(old, new), PLAY_WITH_LOAD);
    for (actual, expected) in [
        (edit("'10 Gbps'", "'10 GB/s'"), "a link speed in Mbit/s"),
        (edit("'10 Gbps'", "10"), "cannot mix link speeds and plain numbers"),
        (edit("capacity_per_node", "capacity"), "but so does the cluster"),
        (edit("capacity_per_node = '10 Gbps'", ""), "node `b` has none"),
        (edit("'25 Gbit/s'", "'25 Gbit/s', weight = 2"), "node `a` has a `weight`"),
        (edit(", rate = true", ""), "only a byte counter"),
        (edit("place = 'fra'", "place = 'fra'\nmin_nodes = '0%'"), "a percentage above 0"),
        (
            edit("[cluster.fra]", "cluster.sin = { place = 'sin', node.c = ['192.0.2.21'] }\n[cluster.fra]"),
            "`sin` has no capacity",
        ),
        (problems(&clusters, "service.play = { check = 'web', load = 'push' }"), "does not read a load"),
    ] {
        assert!(actual.contains(expected), "expected {expected}, got: {actual}");
    }
}

#[test]
fn check_that_only_reads_the_load_decides_nothing_about_health() {
    let clusters = format!("{TRAFFIC}{}", SPEEDS.replace("25 Gbit/s", "10 Gbit/s"));
    let services = format!(
        "expose = 'clusters'\n{PLAY_WITH_LOAD}service.ingest = {{ check = 'push', load = 'traffic' }}\n"
    );
    let mut sim = start(&clusters, &services);

    fail(&mut sim, "fra/a", "traffic");
    fail(&mut sim, "fra/b", "push");
    assert_eq!(
        [hosts(&sim, "play"), hosts(&sim, "fra"), hosts(&sim, "ingest")],
        [vec![11, 12], vec![11, 12], vec![11]]
    );

    fail(&mut sim, "fra/b", "web");
    assert_eq!([hosts(&sim, "play"), hosts(&sim, "fra")], [[11], [11]]);
}

#[test]
fn cluster_needs_a_tenth_of_its_weight_unless_min_nodes_is_a_percentage() {
    for (min_nodes, failed, stays) in [
        ("", "a", true),
        ("", "ab", false),
        ("min_nodes = '0.1%'", "ab", true),
        ("min_nodes = '50%'", "a", true),
        ("min_nodes = '50%'", "at", false),
    ] {
        let clusters = format!(
            "[cluster.fra]\nplace = 'fra'\n{min_nodes}\nnode.t = ['192.0.2.13']\n\
             node.a = {{ addresses = ['192.0.2.11'], weight = 100 }}\nnode.b = {{ addresses = ['192.0.2.12'], weight = 100 }}\n\
             [cluster.sin]\nplace = 'sin'\nnode.s = ['192.0.2.21']\n"
        );
        let mut sim = start(&clusters, PLAY);
        failed.chars().for_each(|node| fail(&mut sim, &format!("fra/{node}"), "web"));
        assert_eq!(hosts(&sim, "play") != [21], stays, "{min_nodes}, {failed}");

        fail(&mut sim, "sin", "web");
        assert_ne!(hosts(&sim, "play"), [21], "a cluster below its minimum is the last resort");
    }
}

#[test]
fn added_node_counts_for_the_minimum_once_it_has_been_up() {
    let clusters = "[cluster.sin]\nplace = 'sin'\nnode.s = ['192.0.2.21']\n\
                    [cluster.fra]\nplace = 'fra'\nnode.t = ['192.0.2.13']\n";
    let mut sim = start(clusters, PLAY);
    let grown = format!("{clusters}node.a = {{ addresses = ['192.0.2.11'], weight = 100 }}\n");

    sim.reload(&config_files(&grown, PLAY)).unwrap();
    fail(&mut sim, "fra/a", "web");
    assert_eq!(hosts(&sim, "play"), [13]);

    sim.bring_all_up();
    fail(&mut sim, "fra/a", "web");
    assert_eq!(hosts(&sim, "play"), [21]);
}

#[test]
fn drained_spares_that_outweigh_the_rest_get_a_warning() {
    let has_warning = |weight: u32| {
        let clusters = format!(
            "[cluster.fra]\nplace = 'fra'\nnode.t = ['192.0.2.13']\n\
             node.a = {{ addresses = ['192.0.2.11'], weight = {weight}, override = {{ verdict = 'drain', why = 'spare' }} }}\n"
        );
        problems(&clusters, PLAY).contains("cluster `fra` always fails over")
    };
    assert_eq!([9, 10].map(has_warning), [false, true]);
}
