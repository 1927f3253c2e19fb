//! Tests the scheduling decisions that keep probes cheap.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::health::check::{CheckKind, HealthCheck};
use steerdns_core::health::scheduler::{ProbeList, ProbeListEntry, ProbeScheduler, SchedulerAction};
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::ProbeResult;

const INTERVAL: Duration = Duration::from_millis(500);

fn probe_list(count: u32, now: Instant) -> ProbeList {
    let check = Arc::new(HealthCheck { interval: INTERVAL, ..HealthCheck::new("edge", CheckKind::Tcp, 80) });
    let entry = |number: u32| {
        let address = Ipv4Addr::from(0xc612_0000 + number).into();
        let node = format!("sin-{number}").into();
        let key = TargetKey { cluster: "sin".into(), node, address, check: "edge".into() };
        let probe_addr = SocketAddr::new(address, 80);
        let spec = Arc::new(ProbeSpec {
            key,
            probe_addr,
            check: Arc::clone(&check),
            named_host: None,
            site: None,
            full_load: None,
        });
        ProbeListEntry { spec, status: TargetVerdict::unknown(now), is_withdrawn: false }
    };
    ProbeList { targets: (0..count).map(entry).collect(), ..ProbeList::default() }
}

#[test]
fn probes_share_wakeups_without_a_longer_interval() {
    let start = Instant::now();
    let (mut scheduler, mut actions) = (ProbeScheduler::new(start), Vec::new());
    scheduler.set_targets(&probe_list(250, start), start, &mut actions);
    // Targets that are added later join the same grid.
    let added_at = start + Duration::from_micros(3_300);
    scheduler.set_targets(&probe_list(500, start), added_at, &mut actions);
    let mut starts: BTreeMap<u64, Vec<Instant>> = BTreeMap::new();
    while let Some(now) = scheduler.next_wakeup().filter(|now| *now < start + Duration::from_secs(5)) {
        scheduler.tick(now, &mut actions);
        while let Some(action) = actions.pop() {
            if let SchedulerAction::Start { probe, .. } = action {
                starts.entry(probe.target).or_default().push(now);
                scheduler.complete_probe(probe, ProbeResult::Succeeded(Duration::ZERO), now, &mut actions);
            }
        }
    }
    assert_eq!(starts.len(), 500);
    for times in starts.values() {
        assert!(times[0] <= added_at + Duration::from_millis(300) && times.len() >= 10);
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] <= INTERVAL));
    }
    let wakeups: BTreeSet<&Instant> = starts.values().flatten().collect();
    assert!((450..=500).contains(&wakeups.len()), "{} wakeups in 5 seconds", wakeups.len());
}

#[test]
fn only_thousands_of_plain_probes_per_second_need_a_second_thread() {
    let needs_two_threads = |count| probe_list(count, Instant::now()).needs_two_threads();
    assert_eq!([0, 2000, 5000].map(needs_two_threads), [false, false, true]);
}
