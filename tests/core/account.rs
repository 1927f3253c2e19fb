//! The account of what is wrong, in worlds as operators know them: its headline, its list, and the states of nodes and clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use crate::support::world::{Files, World};
use steerdns::insight::alert::display_state::{DisplayState, collect_node_states};
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::insight::alert::summary::ProblemSummary;
use steerdns::steering::choose::choose_cluster;

const NOW: Duration = Duration::from_secs(1_800_000_000);

const CLUSTERS: &str = "\
[check.edge]
kind = \"tcp\"
port = 80
interval = \"100ms\"
timeout = \"1s\"
fall = 3
rise = 3
[policy.everywhere]
clusters = [\"sin\", \"fra\"]
[cluster.sin]
place = [1.35, 103.82]
check = \"edge\"
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = [\"192.0.2.12\", \"2001:db8:1::12\"]
[cluster.fra]
place = [50.11, 8.68]
check = \"edge\"
[cluster.fra.node]
fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]
[cluster.dallas]
place = [32.78, -96.8]
check = \"edge\"
[cluster.dallas.node]
dallas-1 = [\"192.0.2.31\", \"2001:db8:3::31\"]
";

/// The world of [`CLUSTERS`], in which no service uses Dallas; all of the others are up.
fn world(service: &str) -> World {
    world_of(CLUSTERS, service)
}

fn files(clusters: &str, service: &str) -> Files {
    let mut files = Files::default();
    files.put("steerdns.toml", "listen = [\"127.0.0.1:0\"]\n[geoip]\ndatabases = [\"countries.mmdb\"]\n");
    files.put("zones/clusters.toml", clusters);
    let service = format!("[service.play]\npolicy = \"everywhere\"\nttl = \"5s\"\n{service}");
    files.put("zones/live.example.com.toml", &service);
    let zone = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    files.put("zones/live.example.com.zone", zone);
    files
}

fn world_of(clusters: &str, service: &str) -> World {
    let mut world = World::start(&files(clusters, service)).unwrap();
    world.all_up();
    world.after(Duration::from_secs(100));
    world
}

fn down(world: &mut World, whose: &[&str]) {
    for whose in whose {
        for target in world.targets(whose, None) {
            world.down(&target);
        }
    }
}

fn account(world: &World) -> ProblemSummary {
    let conditions = health_conditions(&world.snapshot, world.now, NOW).unwrap_or_default();
    ProblemSummary::new(&world.snapshot, &conditions, &BTreeMap::new())
}

/// The first line after these addresses went down.
fn line(whose: &[&str]) -> String {
    let mut world = world("");
    down(&mut world, whose);
    account(&world).one_line_summary()
}

/// The first line after an override.
fn ordered(verdict: &str, target: &str, dead: &[&str]) -> String {
    let mut world = world("");
    down(&mut world, dead);
    world.order(verdict, target, None).unwrap();
    account(&world).one_line_summary()
}

#[test]
fn the_first_line_says_what_viewers_get_and_what_is_down() {
    assert_eq!(line(&[]), "Viewers are served. All is well: 3 nodes, none of them down");
    assert_eq!(line(&["sin/sin-1"]), "Viewers are served. sin/sin-1 is down");
    assert_eq!(line(&["sin/sin-1/192.0.2.11"]), "Viewers are served. sin/sin-1 is partly down");
    assert_eq!(line(&["sin"]), "Viewers are served. sin is down: 0 of 2 nodes, connect: refused");
    let over_v4 = ["sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"];
    assert_eq!(
        line(&over_v4),
        "Viewers are served. 1 thing is wrong: sin has no IPv4 address up (check edge)"
    );
    let dead = "Viewers of play.live.example.com get dead addresses. This nameserver cannot reach anything, or something such as a \
                release broke all nodes: those of 2 clusters failed within 1 s, and there are no canaries to tell which";
    assert_eq!(line(&["sin", "fra"]), dead);
    let over_v4 = [&over_v4[..], &["fra/fra-1/192.0.2.21"]].concat();
    let dead = "Viewers of play.live.example.com can connect only over IPv6. No node of play.live.example.com over IPv4 is up";
    assert_eq!(line(&over_v4), dead);
}

#[test]
fn a_server_without_steered_names_says_that_no_service_uses_a_node() {
    let mut files = files(CLUSTERS, "");
    files.put("zones/live.example.com.toml", "# Nothing is steered.\n");
    let said = account(&World::start(&files).unwrap()).one_line_summary();
    assert!(said.contains("All is well, but no service uses a node"), "{said}");
}

#[test]
fn a_service_that_refuses_when_all_is_down_leaves_its_viewers_without_an_answer() {
    let mut world = world("all_down = \"servfail\"\n");
    down(&mut world, &["sin", "fra"]);
    assert!(
        account(&world).one_line_summary().starts_with("Viewers of play.live.example.com get no answer. ")
    );
}

#[test]
fn viewers_whom_a_rule_keeps_at_a_dead_cluster_are_not_served() {
    let rule = "[[policy.everywhere.rule]]\nfrom = { country = [\"SG\"] }\nonly = [\"sin\"]\n[cluster.sin]";
    let mut world = world_of(&CLUSTERS.replacen("[cluster.sin]", rule, 1), "");
    assert!(account(&world).one_line_summary().starts_with("Viewers are served. "));
    down(&mut world, &["sin"]);
    let said = account(&world).one_line_summary();
    assert!(said.starts_with("Viewers of some networks get dead addresses. sin is down"), "{said}");
}

#[test]
fn a_cluster_that_no_service_uses_is_not_wrong_and_its_state_is_known_all_the_same() {
    let world = world("");
    assert_eq!(account(&world).problems, []);
    let states = collect_node_states(&world.snapshot);
    assert_eq!([0, 1, 2].map(|at| states[at].is_used), [true, true, false]);
    assert_eq!(DisplayState::from_node_states(&states[2].states), DisplayState::Unused);
}

#[test]
fn an_override_of_everything_is_told_with_what_viewers_get() {
    let down = ordered("hold-down", "*", &[]);
    let said = "Viewers of play.live.example.com get no answer. The override `down` of * takes out every node of play.live.example.com";
    assert_eq!(down, said);
    let drained = ordered("drain", "*", &[]);
    let said = "Viewers are served. 1 thing is wrong: the override `drain` of * holds for every node of play.live.example.com";
    assert!(drained.starts_with(said), "{drained}");
    let up = ordered("hold-up", "*", &[]);
    assert!(up.starts_with("Viewers are served. 1 thing is wrong: the override `up` of * holds"), "{up}");
    let up = ordered("hold-up", "*", &["sin", "fra"]);
    assert!(up.starts_with("Viewers get dead addresses. "), "{up}");
    assert_eq!(
        ordered("drain", "sin", &[]),
        "Viewers are served. All is well: 3 nodes, none of them down, 2 out by override"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    // Whatever is down or overridden, the headline agrees with the list, with the states of nodes, and with what queries get.
    #[test]
    fn the_headline_never_contradicts_the_list_the_nodes_or_the_answers(
        dead in prop::collection::vec(any::<bool>(), 6),
        orders in prop::collection::vec((0..3usize, 0..5usize), 0..3),
    ) {
        let mut world = world("");
        let addresses = ["sin/sin-1/192.0.2.11", "sin/sin-1/2001:db8:1::11", "sin/sin-2/192.0.2.12", "sin/sin-2/2001:db8:1::12",
            "fra/fra-1/192.0.2.21", "fra/fra-1/2001:db8:2::21"];
        let dead: Vec<&str> = addresses.into_iter().zip(dead).filter(|(_, dead)| *dead).map(|(of, _)| of).collect();
        down(&mut world, &dead);
        for (verdict, target) in orders {
            let target = ["sin", "fra", "sin/sin-1", "*", "fra/fra-1"][target];
            world.order(["drain", "hold-down", "hold-up"][verdict], target, None).unwrap();
        }
        let account = account(&world);
        let said = account.one_line_summary();
        prop_assert!(!said.contains(" 0 thing") || said.contains(". 0 "), "{}", said);
        prop_assert_eq!(said.contains("All is well"), account.problems.is_empty(), "{}", said);
        let is_ill = |state: &DisplayState| matches!(state, DisplayState::Down | DisplayState::PartlyDown | DisplayState::HeldUp);
        let ill = collect_node_states(&world.snapshot).iter().filter(|nodes| nodes.is_used).flat_map(|nodes| nodes.states.clone()).any(|state| is_ill(&state));
        prop_assert!(!ill || !account.problems.is_empty(), "{}", said);
        let snapshot = &world.snapshot;
        let unanswered = snapshot.plan.groups.iter().any(|group| {
            let pool = |id: steerdns::places::cluster::ClusterId| snapshot.pools[usize::from(id.0)].pools[usize::from(group.kind)].pool;
            choose_cluster(&group.candidates, 0, 0, pool).is_none()
        });
        prop_assert!(!unanswered || !said.starts_with("Viewers are served"), "{}", said);
    }
}
