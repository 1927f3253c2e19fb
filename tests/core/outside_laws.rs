//! Laws of services that may lead to a CDN, with shares between clusters, and of answers with several clusters.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::laws::{
    Client, Setting, ask, beside, client, decides, holds_for, life, live, overlap, question, setting, up,
};
use crate::support::world::World;

/// The service's name.
const NAME: &str = "s.x.test.";

prop_compose! {
    /// A world with a CDN, and nodes of both families everywhere.
    fn with_cdn()(setting in setting(), tenths in 0..=1000u16) -> Setting {
        Setting { cdn: Some(tenths), first_lacks_ipv6: None, ..setting }
    }
}

/// The target of the CNAME that a client gets; none with SERVFAIL.
fn target(world: &World, client: Client) -> Option<String> {
    let answer = ask(world, &question(NAME, "A", client));
    let lines = answer.answers();
    assert!(lines.len() == 1 || answer.status() == "SERVFAIL", "{lines:?}");
    lines.first().and_then(|line| Some(line.split_once(" CNAME ")?.1.to_owned()))
}

/// What a client gets at the end of the chain: addresses, or the CDN's name.
fn end(world: &World, client: Client, qtype: &str) -> BTreeSet<String> {
    match target(world, client) {
        Some(made) if made.ends_with("x.test.") => {
            let answer = ask(world, &question(&made, qtype, client));
            answer.addresses().iter().map(IpAddr::to_string).collect()
        }
        outside => outside.into_iter().collect(),
    }
}

/// RFC 2181 §10.3: NS and MX lead to no CNAME; RFC 2782 has the same rule for SRV.
#[test]
fn records_that_must_lead_to_addresses_cannot_lead_to_a_service_with_a_cdn() {
    let setting = setting().new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let mut files = Setting { cdn: Some(100), first_lacks_ipv6: None, ..setting }.files();
    files.append("zones/x.test.zone", "mail MX 10 s\n_rtmp._tcp SRV 1 1 1935 s\ntv CNAME s\n");
    let issues = files.load().err().unwrap();
    assert_eq!(issues.matches("leads to `s.x.test.`, which answers CNAME").count(), 2, "{issues}");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..crate::support::cases(48) })]

    // Scopes never change with health, and two CNAMEs whose scopes overlap lead to the same name. So do the addresses behind them.
    #[test]
    fn a_cname_holds_for_those_alone_who_get_it(
        setting in with_cdn(), life in life(), one in client(), near in prop::collection::vec((any::<u8>(), any::<u8>()), 1..12),
    ) {
        let mut world = up(setting.plan());
        let scope = |world: &World, client| ask(world, &question(NAME, "A", client)).scope;
        let before = scope(&world, one);
        live(&mut world, &life);
        prop_assert_eq!(before, scope(&world, one));
        let first = ask(&world, &question(NAME, "A", one));
        for (bit, bits) in near {
            let other = beside(one, bit, bits);
            let second = ask(&world, &question(NAME, "A", other));
            if setting.ecs && decides(other) && overlap(holds_for(one, &first), holds_for(other, &second)) {
                prop_assert_eq!(first.answers(), second.answers());
                prop_assert_eq!(end(&world, one, "AAAA"), end(&world, other, "AAAA"));
            }
        }
    }

    // RFC 7871 §7.4: whether a name or type exists never depends on the client, nor on health. Every type of the service is the CNAME, and a
    // name that steerdns made for a cluster has addresses as long as any node is up, except in a family that is down while the other one answers.
    #[test]
    fn what_exists_depends_neither_on_the_client_nor_on_health(
        setting in with_cdn(), life in life(), clients in prop::collection::vec(client(), 1..6),
    ) {
        let mut world = up(setting.plan());
        live(&mut world, &life);
        for client in clients {
            for qtype in ["A", "AAAA", "TXT", "HTTPS", "CNAME", "ANY"] {
                let answer = ask(&world, &question(NAME, qtype, client));
                prop_assert!(answer.status() == "SERVFAIL" || answer.answers()[0].contains(" CNAME "), "{}", qtype);
            }
            for at in 0..setting.clusters.len() {
                let made = format!("c{at}.s.steerdns.x.test.");
                let [a, aaaa, txt] = ["A", "AAAA", "TXT"].map(|qtype| ask(&world, &question(&made, qtype, client)));
                prop_assert_eq!((&*txt.status(), txt.answers().len()), ("NOERROR aa", 0));
                for (own, other) in [(&a, &aaaa), (&aaaa, &a)] {
                    let is_family_down = own.status() == "NOERROR aa" && !other.addresses().is_empty();
                    let is_there = own.status() == "SERVFAIL" || !own.addresses().is_empty();
                    prop_assert!(is_there || is_family_down, "{}: {}", made, own.status());
                }
            }
            let missing = ask(&world, &question("cdn.s.steerdns.x.test.", "A", client));
            prop_assert_eq!(missing.status(), "NXDOMAIN aa");
        }
    }

    // A larger share of the CDN takes clients from the clusters, and moves none between those, or back.
    #[test]
    fn a_larger_share_moves_only_its_own_clients(
        setting in with_cdn(), more in 0..=1000u16, clients in prop::collection::vec(client(), 1..32),
    ) {
        let less = setting.cdn.unwrap_or(0);
        let (less, more) = (less.min(more), less.max(more));
        let world = |tenths| up(Setting { cdn: Some(tenths), ..setting.clone() }.plan());
        let (before, after) = (world(less), world(more));
        for client in clients {
            let (was, is) = (target(&before, client), target(&after, client));
            prop_assert!(was == is || is.as_deref() == Some("cdn.example.net."), "{:?} -> {:?}", was, is);
        }
    }

    // The death of a node moves only the clients who had it.
    #[test]
    fn one_node_less_moves_only_its_own_clients(
        setting in with_cdn(), gone in any::<prop::sample::Index>(), clients in prop::collection::vec(client(), 1..24),
    ) {
        let mut world = up(setting.plan());
        let dead = gone.get(&world.snapshot.plan.targets).clone();
        let address = dead.spec.format_address();
        let qtype = if dead.spec.key.address.is_ipv4() { "A" } else { "AAAA" };
        let before: Vec<_> = clients.iter().map(|client| end(&world, *client, qtype)).collect();
        world.down(&dead);
        for (client, before) in clients.into_iter().zip(before) {
            let after = end(&world, client, qtype);
            prop_assert!(before == after || before.contains(&address), "{:?} -> {:?} without {}", before, after, address);
        }
    }

    // An answer with several clusters has one node of each, and the same for all clients of its scope.
    #[test]
    fn an_answer_with_several_clusters_has_one_node_of_each(
        setting in setting(), count in 2..=8u8, life in life(), one in client(), near in prop::collection::vec((any::<u8>(), any::<u8>()), 1..8),
    ) {
        let mut world = up(Setting { spread_answers: count, first_lacks_ipv6: None, ..setting.clone() }.plan());
        live(&mut world, &life);
        let first = ask(&world, &question(NAME, "A", one));
        let clusters: Vec<u8> = first.addresses().iter().map(|ip| match ip {
            IpAddr::V4(v4) => (v4.octets()[3] - 1) / 16,
            IpAddr::V6(_) => unreachable!("an A record"),
        }).collect();
        let distinct: BTreeSet<&u8> = clusters.iter().collect();
        prop_assert_eq!(distinct.len(), clusters.len());
        prop_assert!(clusters.len() <= usize::from(count).min(setting.clusters.len()));
        for (bit, bits) in near {
            let other = beside(one, bit, bits);
            let second = ask(&world, &question(NAME, "A", other));
            if setting.ecs && decides(other) && overlap(holds_for(one, &first), holds_for(other, &second)) {
                prop_assert_eq!(first.addresses(), second.addresses());
            }
        }
    }
}
