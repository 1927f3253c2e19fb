//! BIND's journal (`.jnl`): the changes of a zone by UPDATE or IXFR, which reach its file up to 15 minutes later.
//!
//! ```text
//! header        format (16 octets); serial and offset of the first transaction, and of the end; up to 64 octets
//! transaction   length of its records, their count (from V9.2 on), the serials before and after                32 bits each
//! record        its length (32 bits), then as in a message: the old SOA, deleted records, the new SOA, added records
//! ```

use std::collections::HashMap;
use std::path::Path;

use crate::dns::wire::name::{Name, wire_len};
use crate::dns::zone::record::{Record, rtype};
use crate::files::import::draft::Zone;
use crate::files::import::master;
use crate::files::import::raw::{self, Octets};
use crate::files::import::sources::Sources;
use crate::files::issue::Issue;
use crate::files::text::words::{counted, shown};

/// One change of a zone.
struct Transaction {
    /// The serial before it.
    from: u32,
    records: Vec<Record>,
}

/// Applies the changes that a zone's journal has beyond its file, if there is a journal, with a remark.
pub(in crate::files::import) fn catch_up(
    zone: &mut Zone,
    journal: &Path,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) {
    if !sources.has(journal) {
        return;
    }
    let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
    let serial = soa.and_then(|soa| Octets(soa.rdata.last_chunk::<20>()?).u32());
    let changes =
        sources.octets(journal).ok().zip(serial).and_then(|((octets, _), serial)| since(&octets, serial));
    let (path, at) = (shown(&journal.to_string_lossy()), zone.at.clone());
    let mut remark = |what, remedy| remarks.push(Issue::warning(at.clone(), what).remedy(remedy));
    let Some(changes) = changes else {
        let what = format!(
            "the journal `{path}` cannot be read, or does not continue this file: its changes are left out"
        );
        return remark(what, "`rndc sync -clean` writes them into the file: run it, and import again");
    };
    if changes.is_empty() {
        return;
    }
    let what = format!("the file lacks {} of the journal `{path}`", counted(changes.len(), "change"));
    remark(
        what,
        "they are imported, too, and the zone is written anew; import again if it changes before the switch",
    );
    // The reader of master files judges the new records, and leaves out signatures.
    let text = raw::lines(&applied(std::mem::take(&mut zone.records), changes));
    let lines: Vec<_> = text.lines().map(|line| (line.to_owned(), at.clone())).collect();
    zone.records = master::records(&zone.origin, &lines, remarks).unwrap_or_default();
    zone.own = None;
}

/// The records after the changes, in the order in which they came.
fn applied(records: Vec<Record>, changes: Vec<Transaction>) -> Vec<Record> {
    let key = |record: &Record| (record.owner.clone(), record.rtype, record.rdata.clone());
    let mut next = records.len();
    let mut all: HashMap<_, (usize, Record)> =
        records.into_iter().enumerate().map(|own| (key(&own.1), own)).collect();
    for change in changes {
        let mut soas = 0;
        for record in change.records {
            soas += usize::from(record.rtype == rtype::SOA);
            if soas == 1 {
                all.remove(&key(&record));
            } else {
                all.insert(key(&record), (next, record));
                next += 1;
            }
        }
    }
    let mut all: Vec<(usize, Record)> = all.into_values().collect();
    all.sort_by_key(|(at, _)| *at);
    all.into_iter().map(|(_, record)| record).collect()
}

/// The transactions that follow a serial. `None`: the journal is broken, or has no such serial.
fn since(journal: &[u8], serial: u32) -> Option<Vec<Transaction>> {
    let mut header = Octets(journal);
    let has_counts = match header.take(16)? {
        format if format.starts_with(b";BIND LOG V9.2\n") => true,
        format if format.starts_with(b";BIND LOG V9\n") => false,
        _ => return None,
    };
    let (_, begin, last, end) = (header.u32()?, header.u32()?, header.u32()?, header.u32()?);
    let mut octets = Octets(journal.get(begin as usize..end as usize)?);
    let mut all = Vec::new();
    while !octets.0.is_empty() {
        let len = octets.u32()?;
        octets.take(if has_counts { 4 } else { 0 })?;
        let (from, _) = (octets.u32()?, octets.u32()?);
        let (mut body, mut records) = (Octets(octets.take(len as usize)?), Vec::new());
        while !body.0.is_empty() {
            let len = body.u32()?;
            records.push(record(Octets(body.take(len as usize)?))?);
        }
        all.push(Transaction { from, records });
    }
    let first = if last == serial { all.len() } else { all.iter().position(|own| own.from == serial)? };
    Some(all.split_off(first))
}

fn record(mut octets: Octets<'_>) -> Option<Record> {
    let owner = Name::from_wire(octets.take(wire_len(octets.0)?)?)?;
    let (rtype, _class, ttl_s) = (octets.u16()?, octets.u16()?, octets.u32()?);
    Some(Record { owner, rtype, ttl_secs: ttl_s, rdata: octets.counted()?.into() })
}
