//! The names under which answers are counted, and the promise that a death breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::places::cluster::AnswerCounterId;
use steerdns::server::stats::ServerStats;
use steerdns::serving::answer::counter_ids::CounterRegistry;
use steerdns::serving::plan::Plan;
use steerdns::serving::plan::zones::ZoneCounterId;

use crate::support::world::{Files, World};

/// The counts of each service and cluster, by their names in metrics.
fn counts(accounts: &CounterRegistry, plan: &Plan) -> BTreeMap<(String, String, String), AnswerCounterId> {
    let mut counts = BTreeMap::new();
    for route in &plan.routes {
        let service = &plan.services[route.service.0 as usize];
        for id in &plan.maps[usize::from(route.map)].candidates {
            let count = plan.counter_ids[route.counter_offset as usize + usize::from(id.0)];
            let account = accounts.labels(count).unwrap();
            assert_eq!(account.cluster, &*plan.inventory.cluster(*id).key);
            let (asked, told) = (service.owner.to_string(), account.service.to_owned());
            assert!(told == "other" || told == asked, "{asked} is counted as {told}");
            counts.insert((asked, told, account.cluster.to_owned()), count);
        }
    }
    counts
}

fn text(path: &str) -> String {
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn whoever_has_a_count_keeps_it_when_others_come_before_it() {
    let mut files = Files::default();
    for file in ["clusters.toml", "live.example.com.zone", "live.example.com.toml"] {
        files.put(&format!("zones/{file}"), &text(&format!("zones/{file}")));
    }
    let mut accounts = CounterRegistry::default();
    let mut plan = files.load().unwrap().plan;
    accounts.assign_counters(&mut plan);
    let before = counts(&accounts, &plan);
    assert!(before.keys().all(|(asked, told, _)| asked == told), "{before:?}");
    let zone = plan.zone_counter_ids[0];

    let first = "[cluster.first]\nplace = [0, 0]\n[cluster.first.node]\nfirst-1 = [\"192.0.2.250\", \"2001:db8::250\"]\n";
    let clusters = text("zones/clusters.toml").replacen("\n[cluster.", &format!("\n{first}\n[cluster."), 1);
    files.put("zones/clusters.toml", &clusters);
    let services = text("zones/live.example.com.toml");
    let service = "[service.first]\npolicy = \"everywhere\"\ncheck = \"edge\"\n";
    files.put("zones/live.example.com.toml", &format!("{service}{services}"));
    files
        .put("zones/a.example.com.zone", "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
    let mut plan = files.load().unwrap().plan;
    accounts.assign_counters(&mut plan);
    let after = counts(&accounts, &plan);
    assert!(after.len() > before.len());
    for (names, count) in &before {
        assert_eq!(after.get(names), Some(count), "{names:?}");
    }
    let distinct: BTreeSet<_> = after.values().collect();
    assert_eq!(distinct.len(), after.len(), "no two share a count");
    let zones: Vec<_> = plan.served_zones.iter().map(|zone| zone.origin.to_string()).collect();
    assert_eq!(zones, ["a.example.com.", "live.example.com."]);
    assert_eq!(plan.zone_counter_ids[1], zone);
    assert_ne!(plan.zone_counter_ids[0], zone);
}

#[test]
fn where_names_are_too_many_the_last_are_counted_together_and_none_is_lost() {
    const ZONE: &str = "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    let mut files = Files::default();
    files.put("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\n");
    let mut clusters = String::from("[check.edge]\nkind = \"tcp\"\nport = 80\n[policy.everywhere]\n");
    for at in 0..12 {
        write!(
            clusters,
            "[cluster.c{at}]\nplace = [{at}, {at}]\n[cluster.c{at}.node]\nn{at} = [\"192.0.2.{at}\"]\n"
        )
        .unwrap();
    }
    files.put("zones/clusters.toml", &clusters);
    for at in 0..130 {
        files.put(&format!("zones/a{at}.test.zone"), ZONE);
    }
    let service = |name| format!("[service.{name}]\npolicy = \"everywhere\"\ncheck = \"edge\"\n");
    for at in 0..30 {
        files.put(&format!("zones/steered{at}.test.zone"), ZONE);
        files.put(&format!("zones/steered{at}.test.toml"), &["a", "b", "c"].map(service).concat());
    }
    let mut accounts = CounterRegistry::default();
    let mut plan = files.load().unwrap().plan;
    accounts.assign_counters(&mut plan);
    let counts = counts(&accounts, &plan);
    assert_eq!(counts.len(), 30 * 3 * 12);
    let own = counts.keys().filter(|(_, told, _)| told != "other").count();
    assert_eq!(own, 1024 / 12 * 12, "a service is counted by name with all of its clusters, or with none");
    let zones = plan.served_zones.iter().zip(&plan.zone_counter_ids);
    let (named, others): (Vec<_>, Vec<_>) = zones.partition(|(_, count)| **count != ZoneCounterId::OTHER);
    assert_eq!((named.len(), others.len()), (126, 34));
    assert!(others.iter().all(|(zone, _)| zone.steered.is_empty()), "those that steer come first");
}

#[test]
fn a_death_that_is_seen_within_the_ttl_keeps_the_promise_and_a_later_one_breaks_it() {
    let mut plan = Files::default().load().unwrap().plan;
    let record = ServerStats::new(Instant::now());
    record.register_plan(&mut plan);
    let mut world = World::of(Arc::new(plan));
    world.all_up();
    let mut broken_after = |silence: u64, whose: &str| {
        let target = world.targets(whose, None)[0].clone();
        world.succeed(&target);
        world.news.clear();
        world.after(Duration::from_secs(silence));
        world.down(&target);
        let turned = world.news.iter().flat_map(|news| &news.verdicts);
        turned.for_each(|turned| record.record_verdict_change(turned, world.now));
        let text = record.render_metrics(&world.snapshot, world.now).into_text();
        let line = text.lines().find_map(|line| line.strip_prefix("steerdns_promises_broken_total "));
        line.unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(broken_after(19, "sin"), 0);
    assert_eq!(broken_after(21, "fra"), 1);
}
