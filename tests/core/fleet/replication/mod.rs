//! Tests the replication of dynamic records, with a deterministic fleet simulation and with individual
//! conflicts.

mod confirmation;
mod conflicts;
mod model;
mod simulation;

use std::sync::Arc;

use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use steerdns_core::dns::wire::name::Name;

const TXT: u16 = 16;
const CNAME: u16 = 5;

fn rrset_key(name: u8, rtype: u16) -> RrsetKey {
    RrsetKey {
        zone: Name::root(),
        owner: Name::root().prepend_label(&[b'a' + name]).unwrap(),
        rtype,
        writer: RrsetWriter::ZoneKeys,
    }
}

/// Returns RDATA that is valid for both TXT and CNAME.
fn make_rdata(value: u8) -> Box<[u8]> {
    Box::new([1, value, 0])
}

fn make_write(key: RrsetKey, ttl_secs: u32, values: &[u8], author: &Arc<ChangeAuthor>) -> RrsetWrite {
    let rdatas = values.iter().copied().map(make_rdata).collect();
    RrsetWrite { key, ttl_secs, rdatas, lease: None, author: Arc::clone(author) }
}

fn rdata_values(write: Option<&Arc<RrsetWrite>>) -> Vec<u8> {
    write.iter().flat_map(|write| &write.rdatas).map(|rdata| rdata[1]).collect()
}

fn make_authorship(server: usize, clock: u64) -> Arc<ChangeAuthor> {
    Arc::new(ChangeAuthor { clock, server: format!("ns{server}").into(), ..ChangeAuthor::default() })
}

/// `STEERDNS_SEEDS=100000` runs more seeds. Use `STEERDNS_FIRST_SEED` to reproduce a failure.
#[test]
fn simulated_fleets_lose_no_addition_and_undo_no_deletion() {
    let env_number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = env_number("STEERDNS_FIRST_SEED", 0);
    let seeds = first..first + env_number("STEERDNS_SEEDS", 300);
    let failures: Vec<String> = seeds
        .filter_map(|seed| simulation::run_seed(seed).err().map(|error| format!("seed {seed}: {error}")))
        .collect();
    assert!(failures.is_empty(), "{} seeds failed, the first is {}", failures.len(), failures[0]);
}
