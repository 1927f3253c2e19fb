//! Tests the three ways to take some clients off a cluster: a drain, a rule with `avoid`, and a learned blocked path.

use steerdns_core::authority::answer::worker::Worker;

use super::*;
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::mark_down;

const COUNTRIES: [(&str, u8); 4] = [("SG", 0), ("ID", 64), ("TH", 128), ("DE", 192)];
const KEYS: [&str; 4] = ["sin", "jkt", "bkk", "fra"];
/// The beginnings of rules for everyone, which must not bring an avoided cluster back.
const ORDERS: [&str; 5] = [
    "",
    "prefer = ['sin', 'bkk']",
    "only = ['jkt', 'sin', 'fra']",
    "only = [['sin', 'bkk'], 'jkt']",
    "share = { sin = 50, fra = 50 }",
];

/// `rules` are inline tables, and `rows` those of an RTT table.
fn files_with(rules: &[String], rows: &str) -> MemoryFiles {
    let table = if rows.is_empty() { "" } else { "rtt = '../rtt.csv'\n" };
    let mut files = config_files(&format!("{table}rule = [{}]\n", rules.join(", ")), "");
    files.insert("rtt.csv", &format!("from,cluster,ms,recent_delay_ms\n{rows}"));
    files.append("zones/x.test.toml", "backup = 'b'\n");
    files
}

/// Compiles the drains into the plan, as the server does in the background.
fn apply_drains(sim: &mut SimServer, files: &MemoryFiles) {
    let loaded = files.load().unwrap();
    let drains = sim.publisher().overrides().market_drains();
    let maps =
        sim.snapshot.plan.compile_market_drains(drains, &loaded.locations.unwrap(), loaded.geo_fingerprint);
    sim.handle_event(PublisherEvent::MarketsCompiled(Box::new(maps)));
}

fn start_with_drain(files: &MemoryFiles, target: &str, lifetime: Option<Duration>) -> SimServer {
    let mut sim = start_all_up(files);
    sim.apply_override("drain", target, lifetime).unwrap();
    apply_drains(&mut sim, files);
    sim
}

/// Returns the addresses that 16 networks get for the primary and the backup hostname.
fn resolve(sim: &SimServer, first_byte: u8) -> Vec<[Vec<IpAddr>; 2]> {
    let resolve_both = |network: u8| {
        ["s.x.test.", "b.x.test."].map(|name| {
            let query =
                TestQuery::new(name, "A").with_subnet(&format!("{}.1.0.0/24", first_byte + 11 + network));
            query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses()
        })
    };
    (0..16).map(resolve_both).collect()
}

#[test]
fn drain_rule_and_blocked_path_give_the_same_answers_and_move_nobody_else() {
    for seed in 0..quick_or_full(12, 120) {
        let mut rng = SeededRng::new(seed);
        let (country, _) = COUNTRIES[rng.next_below(COUNTRIES.len())];
        let (avoided, order) = (rng.choose(&KEYS), rng.choose(&ORDERS));
        let rules = Vec::from_iter((!order.is_empty()).then(|| format!("{{ {order} }}")));
        let mut with_avoid = rules.clone();
        with_avoid.insert(
            rng.next_below(rules.len() + 1),
            format!("{{ from.country = ['{country}'], avoid = ['{avoided}'] }}"),
        );

        let files = files_with(&rules, "");
        let mut sims = [
            start_all_up(&files),
            start_with_drain(&files, &format!("{avoided}@country:{country}"), None),
            start_all_up(&files_with(&with_avoid, "")),
            start_all_up(&files_with(&rules, &format!("{country},{avoided},10020,timeout\n"))),
        ];

        // The clusters fail one by one, which reveals the whole ranking.
        let mut remaining = KEYS.to_vec();
        while remaining.len() > 1 {
            for (code, first_byte) in COUNTRIES {
                let [usual, drained, ruled, blocked] = sims.each_ref().map(|sim| resolve(sim, first_byte));
                let context = format!(
                    "seed {seed}: {code} while {country} avoids {avoided}, with {remaining:?} and `{order}`"
                );
                assert_eq!(drained, ruled, "{context}");
                assert_eq!(drained, if code == country { blocked } else { usual }, "{context}");
            }

            let failing = remaining.swap_remove(rng.next_below(remaining.len()));
            sims.iter_mut().for_each(|sim| mark_down(sim, failing));
        }
    }
}

#[test]
fn drained_cluster_is_the_last_resort_and_returns_when_the_drain_expires() {
    let files = files_with(&[], "");
    let mut sim = start_with_drain(&files, "jkt@country:ID", Some(Duration::from_secs(60)));
    let jakarta: IpAddr = "192.0.2.21".parse().unwrap();
    assert!(
        resolve(&sim, 64).iter().flatten().all(|addresses| addresses.len() == 1 && addresses[0] != jakarta)
    );

    sim.advance(Duration::from_secs(61));
    apply_drains(&mut sim, &files);
    assert_eq!(resolve(&sim, 64), resolve(&start_all_up(&files), 64));

    let mut sim = start_with_drain(&files, "jkt@country:ID", None);
    ["sin", "bkk", "fra"].into_iter().for_each(|key| mark_down(&mut sim, key));
    assert!(resolve(&sim, 64).iter().all(|[primary, _]| *primary == [jakarta]));
}
