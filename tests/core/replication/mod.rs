//! Replication of dynamic records: a deterministic simulation of fleets, and the rules for single conflicts.

mod conflicts;
mod model;
mod simulation;

use std::sync::Arc;

use steerdns::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use steerdns::dns::wire::name::Name;

const TXT: u16 = 16;
const CNAME: u16 = 5;

fn subject(name: u8, rtype: u16) -> RrsetKey {
    RrsetKey {
        zone: Name::root(),
        owner: Name::root().prepend_label(&[b'a' + name]).unwrap(),
        rtype,
        writer: RrsetWriter::ZoneKeys,
    }
}

/// RDATA that is valid for both types.
fn rdata(value: u8) -> Box<[u8]> {
    Box::new([1, value, 0])
}

fn write(subject: RrsetKey, ttl_s: u32, values: &[u8], by: &Arc<ChangeAuthor>) -> RrsetWrite {
    let rdatas = values.iter().copied().map(rdata).collect();
    RrsetWrite { key: subject, ttl_secs: ttl_s, rdatas, lease: None, author: Arc::clone(by) }
}

fn values(write: Option<&Arc<RrsetWrite>>) -> Vec<u8> {
    write.iter().flat_map(|write| &write.rdatas).map(|rdata| rdata[1]).collect()
}

fn author(server: usize, clock: u64) -> Arc<ChangeAuthor> {
    Arc::new(ChangeAuthor { clock, server: format!("ns{server}").into(), ..ChangeAuthor::default() })
}

/// `STEERDNS_SEEDS=100000` runs more seeds, and `STEERDNS_FIRST_SEED` repeats one that failed.
#[test]
fn simulated_fleets_lose_no_addition_and_undo_no_deletion() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = number("STEERDNS_FIRST_SEED", 0);
    let seeds = first..first + number("STEERDNS_SEEDS", 300);
    let failures: Vec<String> = seeds
        .filter_map(|seed| simulation::run(seed).err().map(|what| format!("seed {seed}: {what}")))
        .collect();
    assert!(failures.is_empty(), "{} seeds failed, the first is {}", failures.len(), failures[0]);
}
