//! Applies a BIND journal (`.jnl`): UPDATE and IXFR changes, which can take up to 15 minutes to reach the
//! zone file.
//!
//! ```text
//! header        format (16 bytes); serial and offset of the first transaction, and of the end; up to 64 bytes
//! transaction   length of its records, their count (since V9.2), the serials before and after                 32 bits each
//! record        its length (32 bits), then in wire format: the old SOA, deleted records, the new SOA, added records
//! ```

use std::collections::HashMap;
use std::path::Path;

use crate::bind_raw::{self, BindByteReader};
use crate::loader::ImportFileLoader;
use crate::model::ImportedZone;
use crate::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::wire::name::{Name, wire_len};
use steerdns_core::dns::zone::record::{Record, rtype};

/// One change to a zone.
struct JournalTransaction {
    /// The serial before the change.
    old_serial: u32,
    records: Vec<Record>,
}

/// Applies the changes that are newer than the zone file, with a warning. Does nothing if there is no
/// journal.
pub(crate) fn apply_journal(
    zone: &mut ImportedZone,
    journal: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if !loader.exists(journal) {
        return;
    }

    let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
    let serial = soa.and_then(|soa| BindByteReader(soa.rdata.last_chunk::<20>()?).read_u32());
    let changes = loader
        .read_bytes(journal)
        .ok()
        .zip(serial)
        .and_then(|((bytes, _), serial)| parse_transactions_since(&bytes, serial));

    let path = format_value(&journal.to_string_lossy());
    let span = zone.span.clone();
    let warning = |message: String, hint: &str| Diagnostic::warning(span.clone(), message).with_hint(hint);
    let Some(changes) = changes else {
        let message = format!(
            "the changes in journal `{path}` are not imported, because the journal is unreadable \
             or does not match this zone file"
        );
        let hint = "run `rndc sync -clean` to update the zone file, then import again";
        return diagnostics.push(warning(message, hint).omitting(1));
    };
    if changes.is_empty() {
        return;
    }

    let message = format!(
        "journal `{path}` contains {} not yet written to the zone file",
        format_count(changes.len(), "change")
    );
    let hint = "the imported zone file includes the changes from the journal; import again if the zone changes \
                before the cutover";
    diagnostics.push(warning(message, hint).advisory());

    // The master file parser validates the new records and drops signatures.
    let text = bind_raw::format_records(&apply_transactions(std::mem::take(&mut zone.records), changes));
    let lines: Vec<_> = text.lines().map(|line| (line.to_owned(), span.clone())).collect();
    zone.records = zonefile::parse_record_lines(&zone.origin, &lines, diagnostics).unwrap_or_default();
    zone.original = None;
}

/// Returns the records in insertion order.
fn apply_transactions(records: Vec<Record>, changes: Vec<JournalTransaction>) -> Vec<Record> {
    let key = |record: &Record| (record.owner.clone(), record.rtype, record.rdata.clone());
    let mut next_index = records.len();
    let mut by_key: HashMap<_, (usize, Record)> =
        records.into_iter().enumerate().map(|indexed| (key(&indexed.1), indexed)).collect();
    for change in changes {
        let mut soa_count = 0;
        for record in change.records {
            soa_count += usize::from(record.rtype == rtype::SOA);
            if soa_count == 1 {
                by_key.remove(&key(&record));
            } else {
                by_key.insert(key(&record), (next_index, record));
                next_index += 1;
            }
        }
    }
    let mut ordered: Vec<(usize, Record)> = by_key.into_values().collect();
    ordered.sort_by_key(|(index, _)| *index);
    ordered.into_iter().map(|(_, record)| record).collect()
}

/// Returns `None` if the journal is corrupt or does not contain `serial`.
fn parse_transactions_since(journal: &[u8], serial: u32) -> Option<Vec<JournalTransaction>> {
    let mut header = BindByteReader(journal);
    let has_counts = match header.read_bytes(16)? {
        format if format.starts_with(b";BIND LOG V9.2\n") => true,
        format if format.starts_with(b";BIND LOG V9\n") => false,
        _ => return None,
    };
    let (_, start, last_serial, end) =
        (header.read_u32()?, header.read_u32()?, header.read_u32()?, header.read_u32()?);
    let mut reader = BindByteReader(journal.get(start as usize..end as usize)?);
    let mut transactions = Vec::new();
    while !reader.0.is_empty() {
        let len = reader.read_u32()?;
        reader.read_bytes(if has_counts { 4 } else { 0 })?;
        let old_serial = reader.read_u32()?;
        let _new_serial = reader.read_u32()?;
        let mut body = BindByteReader(reader.read_bytes(len as usize)?);
        let mut records = Vec::new();
        while !body.0.is_empty() {
            let len = body.read_u32()?;
            records.push(parse_record(BindByteReader(body.read_bytes(len as usize)?))?);
        }
        transactions.push(JournalTransaction { old_serial, records });
    }
    let first = if last_serial == serial {
        transactions.len()
    } else {
        transactions.iter().position(|transaction| transaction.old_serial == serial)?
    };
    Some(transactions.split_off(first))
}

fn parse_record(mut reader: BindByteReader<'_>) -> Option<Record> {
    let owner = Name::from_wire(reader.read_bytes(wire_len(reader.0)?)?)?;
    let rtype = reader.read_u16()?;
    let _class = reader.read_u16()?;
    let ttl_secs = reader.read_u32()?;
    Some(Record { owner, rtype, ttl_secs, rdata: reader.read_length_prefixed()?.into() })
}
