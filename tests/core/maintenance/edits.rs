//! Tests that ordinary edits, singly and in pairs, move only what they name, at any point of an incident.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::{OverrideChange, RuntimeOverride};
use steerdns_core::observability::status::{DrainInputs, DrainProgress, DrainTracker};

use super::renames::files;
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::sim_server::SimServer;

const SERVICES: [&str; 2] = ["play", "preview"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    AddNode,
    AddIpv6,
    RemoveNode,
    Renumber,
    /// The neighbor takes over the address of a retired node.
    MoveAddress,
    MoveNode,
    /// The first node's machine also becomes a node of another cluster.
    ShareAddress,
    RenameNode,
    /// The neighbor gets the first node's name.
    SwapNames,
    RenameCluster,
    /// Renames the cluster of `ShareAddress`.
    RenameTwin,
    /// `preview` gets the check of `play`.
    JoinCheck,
    /// `preview` gets a check that no service has.
    NewCheck,
}
use Edit::*;

const EDITS: [Edit; 12] = [
    AddNode,
    AddIpv6,
    RemoveNode,
    Renumber,
    MoveAddress,
    MoveNode,
    ShareAddress,
    RenameNode,
    SwapNames,
    RenameCluster,
    JoinCheck,
    NewCheck,
];
const TARGETS: [&str; 5] = ["fra/one", "fra/two", "fra", "region:europe", "*/on*"];

/// Clients prefer Frankfurt. The check of `preview` uses port 81.
fn load(failback: &str, edits: &[Edit]) -> Arc<Plan> {
    let pick = |edit, edited, usual| if edits.contains(&edit) { edited } else { usual };
    let mut names = [pick(RenameNode, "uno", "one"), "two"];
    if edits.contains(&SwapNames) {
        names.reverse();
    }

    let mut first = format!(
        "node.{} = ['192.0.2.{}'{}]",
        names[0],
        pick(Renumber, "13", "11"),
        pick(AddIpv6, ", '2001:db8::1'", "")
    );
    if edits.contains(&RemoveNode) || edits.contains(&MoveAddress) {
        first.clear();
    }
    let (in_frankfurt, in_singapore) = if edits.contains(&MoveNode) { ("", &*first) } else { (&*first, "") };
    let frankfurt = pick(RenameCluster, "frankfurt", "fra");
    let twin = pick(RenameTwin, "double", "twin");
    let is_shared = edits.contains(&ShareAddress);
    let twin_table = format!("[cluster.{twin}]\nplace = 'Frankfurt'\nnode.five = ['192.0.2.11']");
    let clusters = [
        "check.main = { kind = 'tcp', port = 80 }\ncheck.minor = { kind = 'tcp', port = 81 }",
        pick(NewCheck, "check.new = { kind = 'tcp', port = 82 }", ""),
        &format!("[cluster.{frankfurt}]\nplace = 'Frankfurt'\nregion = 'europe'\nfailback = '{failback}'"),
        in_frankfurt,
        &format!("node.{} = ['192.0.2.12'{}]", names[1], pick(MoveAddress, ", '192.0.2.11'", "")),
        pick(AddNode, "node.four = ['192.0.2.14']", ""),
        "[cluster.sin]\nplace = 'Singapore'\nnode.three = ['192.0.2.21', '2001:db8::3']",
        in_singapore,
        if is_shared { &twin_table } else { "" },
    ];

    let check = pick(JoinCheck, "main", pick(NewCheck, "new", "minor"));
    let twin = if is_shared { format!("'{twin}', ") } else { String::new() };
    let services = format!(
        "service.play = {{ check = 'main', ipv6 = 'off', rule = [{{ only = ['{frankfurt}', 'sin'] }}] }}\n\
         service.preview = {{ check = '{check}', ipv6 = 'off', rule = [{{ only = [{twin}'{frankfurt}', 'sin'] }}] }}\n"
    );

    let mut files = files(failback, str::to_owned);
    files.insert("zones/clusters.toml", &clusters.join("\n"));
    files.insert("zones/x.test.toml", &services);
    Arc::new(files.load().unwrap().plan)
}

fn singles_and_pairs() -> impl Iterator<Item = [Edit; 2]> {
    (0..EDITS.len()).flat_map(|first| EDITS[first..].iter().map(move |second| [EDITS[first], *second]))
}

fn start(plan: &Arc<Plan>) -> SimServer {
    let mut server = SimServer::from_plan(Arc::clone(plan));
    server.bring_all_up();
    server.advance(Duration::from_secs(60));
    server
}

fn start_with_drain(plan: &Arc<Plan>, target: &str) -> SimServer {
    let mut server = start(plan);
    server.apply_override("drain", target, None).unwrap();
    server
}

fn reload_healthy(server: &mut SimServer, plan: &Arc<Plan>) {
    server.load_plan(Arc::clone(plan));
    server.bring_all_up();
    server.advance(Duration::from_secs(60));
}

fn answers(server: &SimServer, service: &str) -> Vec<BTreeSet<IpAddr>> {
    answers_from(&server.snapshot, server.now, service)
}

fn answers_from(snapshot: &Snapshot, now: Instant, service: &str) -> Vec<BTreeSet<IpAddr>> {
    let mut worker = Worker::default();
    let answers = (0..8).map(|client| {
        let query =
            TestQuery::new(&format!("{service}.x.test."), "A").with_subnet(&format!("11.{client}.0.0/24"));
        query.resolve(snapshot, &mut worker, now).addresses().into_iter().collect()
    });
    answers.collect()
}

fn served(server: &SimServer) -> BTreeSet<IpAddr> {
    SERVICES.iter().flat_map(|service| answers(server, service)).flatten().collect()
}

fn wait_for_drain(server: &SimServer) -> Option<DrainProgress> {
    let mut tracker = DrainTracker::new(server.now);
    let [_, progress] = [0, 600].map(Duration::from_secs).map(|elapsed| {
        let snapshot = &server.snapshot;
        let now = server.now + elapsed;
        let inputs = DrainInputs {
            snapshot,
            steering: None,
            pending_servers: &|_| Vec::new(),
            lost_servers: &[],
            loads: &[],
            pending_evictions: &Default::default(),
            now,
            unix_now: elapsed,
        };
        tracker.update(inputs).remove(0)
    });
    progress
}

fn address(host: u8) -> IpAddr {
    [192, 0, 2, host].into()
}

#[test]
fn service_that_is_not_edited_keeps_its_answers() {
    // Whether Frankfurt passes one of the checks, and for how many seconds.
    let incident = [(false, 5), (true, 10), (false, 5), (true, 40), (true, 20), (true, 600)];
    let spares_play = |edit: &Edit| [ShareAddress, RenameCluster, JoinCheck, NewCheck].contains(edit);

    for (failback, port) in [("auto", 80), ("auto", 81), ("manual", 80), ("manual", 81)] {
        let original = load(failback, &[]);
        for edits in singles_and_pairs().filter(|edits| edits.iter().all(spares_play)) {
            let edited = load(failback, &edits);
            for reload_at in 0..incident.len() {
                let mut servers = [(); 2].map(|()| start(&original));
                for (step, (passes, secs)) in incident.into_iter().enumerate() {
                    if step == reload_at || step == reload_at + 2 {
                        servers[1].load_plan(Arc::clone(if step == reload_at { &edited } else { &original }));
                    }
                    for server in &mut servers {
                        for target in server.select_targets("all", None) {
                            let is_affected = target.spec.key.address < address(21)
                                && target.spec.probe_addr.port() == port;
                            if is_affected && !passes {
                                server.bring_down(&target)
                            } else {
                                server.bring_up(&target)
                            }
                        }
                        server.advance(Duration::from_secs(secs));
                    }

                    let [usual, reloaded] = servers.each_ref().map(|server| answers(server, "play"));
                    assert_eq!(
                        reloaded, usual,
                        "{failback}, port {port}, {edits:?} at step {reload_at} of {step}"
                    );
                }
            }
        }
    }
}

#[test]
fn revert_restores_what_each_override_covers() {
    let original = load("auto", &[]);
    let mut broken = Vec::new();
    for edits in singles_and_pairs().step_by(quick_or_full(5, 1)) {
        let [first, second, both] = [&edits[..1], &edits[1..], &edits].map(|edits| load("auto", edits));
        // One commit, or two in either order.
        for (order, earlier) in [&original, &first, &second].into_iter().enumerate() {
            for target in TARGETS {
                let mut server = start_with_drain(&original, target);
                reload_healthy(&mut server, earlier);
                let before = served(&server);

                reload_healthy(&mut server, &both);
                reload_healthy(&mut server, earlier);
                if served(&server) != before {
                    broken.push(format!(
                        "{target}, {edits:?} in order {order}: {before:?}, then {:?}",
                        served(&server)
                    ));
                }
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn machine_that_is_safe_to_stop_is_in_no_answer() {
    let original = load("auto", &[]);
    for edits in singles_and_pairs() {
        let edited = load("auto", &edits);
        for target in TARGETS {
            let mut server = start_with_drain(&original, target);
            reload_healthy(&mut server, &edited);
            let Some(progress) = wait_for_drain(&server) else { continue };

            let runtime = &server.snapshot.overrides[0];
            let served = Vec::from_iter(served(&server));
            let mut nodes =
                edited.inventory.nodes().filter(|(cluster, node)| runtime.matches_node(cluster, node));
            let is_served = nodes.any(|(_, node)| node.has_any_address(&served));
            assert_eq!(progress.safe_to_stop, !is_served, "{target}, {edits:?}: {progress:?}");
        }
    }
}

#[test]
fn drain_finishes_once_every_node_of_the_machine_is_drained() {
    let mut server = start_with_drain(&load("auto", &[ShareAddress]), "fra/one");
    assert_eq!(wait_for_drain(&server).unwrap().in_rotation, ["twin/five"]);
    server.apply_override("drain", "twin/five", None).unwrap();
    assert!(wait_for_drain(&server).unwrap().safe_to_stop);
}

#[test]
fn drain_follows_a_rename_but_never_spreads_to_the_neighbor() {
    let original = load("auto", &[]);
    let keeps_machine = |edit: &Edit| ![RemoveNode, Renumber, MoveAddress, ShareAddress].contains(edit);
    for edits in singles_and_pairs() {
        let edited = load("auto", &edits);
        let mut reloaded = start_with_drain(&original, "fra/one");
        let command = OverrideChange::Set(RuntimeOverride::clone(&reloaded.snapshot.overrides[0]));
        reload_healthy(&mut reloaded, &edited);
        let mut joined = start(&edited);
        joined.handle_event(PublisherEvent::Override(command));

        // Otherwise, nothing distinguishes the neighbor from the renumbered node whose name it has.
        let is_neighbor_known = !edits.contains(&SwapNames) || edits.iter().all(keeps_machine);
        for served in [served(&reloaded), served(&joined)] {
            assert!(served.contains(&address(12)) || !is_neighbor_known, "{edits:?}");
            assert!(!served.contains(&address(11)) || !edits.iter().all(keeps_machine), "{edits:?}");
        }
    }
}

/// Calls `check` with a drained server, an edited plan and a description. In half of the cases, the first machine
/// is in two clusters from the start, and the edit also renames the second.
fn for_each_drain_and_edit(check: impl Fn(SimServer, &Arc<Plan>, &str)) {
    for (before, after) in [(&[][..], &[][..]), (&[ShareAddress], &[ShareAddress, RenameTwin])] {
        let original = load("auto", before);
        for edits in singles_and_pairs().step_by(quick_or_full(3, 1)) {
            let edited = load("auto", &[&edits, after].concat());
            for target in TARGETS {
                let mut server = start_with_drain(&original, target);
                if !before.is_empty() {
                    server.apply_override("drain", "twin", None).unwrap();
                }
                check(server, &edited, &format!("{target}, {edits:?}, {after:?}"));
            }
        }
    }
}

#[test]
fn live_diff_predicts_the_answers_after_the_reload() {
    for_each_drain_and_edit(|mut server, edited, case| {
        let original = Arc::clone(&server.snapshot.plan);
        for (old, new) in [(&original, edited), (edited, &original)] {
            let state = server.publisher().export_live_state(server.now);
            let (mut publisher, _) = Publisher::from_live_state(Arc::clone(old), &state, server.now);
            publisher.simulate_reload(Arc::clone(new), &state, server.now);
            let prediction = publisher.publish(server.now).0.unwrap();

            reload_healthy(&mut server, new);
            for service in SERVICES {
                assert_eq!(
                    answers_from(&prediction, server.now, service),
                    answers(&server, service),
                    "{case}"
                );
            }
        }
    });
}

#[test]
fn reload_keeps_a_machine_drained_if_a_restart_does() {
    for_each_drain_and_edit(|mut server, edited, case| {
        let drained = &BTreeSet::from([address(11), address(12)]) - &served(&server);
        let mut restarted = start(edited);
        for runtime in server.snapshot.overrides.iter() {
            restarted
                .handle_event(PublisherEvent::Override(OverrideChange::Set(RuntimeOverride::clone(runtime))));
        }
        reload_healthy(&mut server, edited);

        // An override must not spread to a node with an address that was in rotation.
        let is_merged = edited
            .inventory
            .nodes()
            .any(|(_, node)| [11, 12].iter().all(|host| node.has_any_address(&[address(*host)])));
        let lost = &(&drained & &served(&server)) - &served(&restarted);
        assert!(lost.is_empty() || is_merged && drained.len() == 1, "{case}: {lost:?}");
    });
}

#[test]
fn restart_with_the_previous_configuration_follows_an_edit_like_a_reload() {
    for_each_drain_and_edit(|mut server, edited, case| {
        let mut restarted = SimServer::from_plan(Arc::clone(edited));
        restarted.continue_from(&server);
        restarted.bring_all_up();
        restarted.advance(Duration::from_secs(60));

        reload_healthy(&mut server, edited);
        for service in SERVICES {
            assert_eq!(answers(&restarted, service), answers(&server, service), "{case}");
        }
    });
}

#[test]
fn restart_with_unchanged_files_changes_no_answer() {
    for_each_drain_and_edit(|mut server, edited, case| {
        reload_healthy(&mut server, edited);

        let mut restarted = SimServer::from_plan(Arc::clone(edited));
        restarted.restore_overrides_from(&server);
        restarted.bring_all_up();
        restarted.advance(Duration::from_secs(60));
        for service in SERVICES {
            assert_eq!(answers(&restarted, service), answers(&server, service), "{case}");
        }

        // One override can hide that another has lost a shared machine.
        for (before, after) in server.snapshot.overrides.iter().zip(&restarted.snapshot.overrides) {
            let inventory = &edited.inventory;
            assert_eq!(
                after.count_matching_nodes(inventory),
                before.count_matching_nodes(inventory),
                "{case}"
            );
        }
    });
}

#[test]
fn renaming_both_clusters_of_a_machine_changes_no_answer() {
    let original = load("auto", &[ShareAddress]);
    for extra in [RenameTwin, RenameNode, SwapNames, AddIpv6] {
        let edited = load("auto", &[ShareAddress, RenameCluster, RenameTwin, extra]);
        for targets in [&["fra"][..], &["twin"], &["fra/one"], &["fra", "twin"], &["fra/one", "twin/five"]] {
            let mut server = start(&original);
            targets.iter().for_each(|target| server.apply_override("drain", target, None).unwrap());
            let before = SERVICES.map(|service| answers(&server, service));
            for plan in [&edited, &original] {
                reload_healthy(&mut server, plan);
                assert_eq!(
                    SERVICES.map(|service| answers(&server, service)),
                    before,
                    "{targets:?}, {extra:?}"
                );
            }
        }
    }
}
