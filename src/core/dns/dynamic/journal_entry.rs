//! Encodes deltas as JSON lines for storage and replication. Also reads the legacy format, whose lines hold
//! entire RRsets.
//!
//! ```text
//! {"by":{"clock":…,"server":"ns1","at_ms":…,"who":"key sin.","from":"192.0.2.7"},
//!  "sets":[{"zone":"k8s.example.com.","name":"app.k8s.example.com.","type":1,"cluster":"sin","ttl":60,"data":["cb00710a"],
//!           "dot":[…,…],"version":2}],
//!  "deleted":[…]}
//! ```
//!
//! All lines of a delta except the last have `"more":true`, so that a reader applies it entirely or not at
//! all.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::delta::JournalDelta;
use super::dots::{Dot, EncodedDot, EncodedDots};
use super::rrset::{RrsetEntry, RrsetEntryKind};
use super::rrset_write::{
    ChallengeLease, ChangeAuthor, RRSET_BYTES_MAX, RRSET_RECORDS_MAX, RrsetKey, RrsetWrite, RrsetWriter,
};
use crate::base::text::{decode_hex, encode_hex};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;

/// The maximum number of entries per line, which bounds its length.
const ENTRIES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeltaLine {
    by: Arc<ChangeAuthor>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sets: Vec<EncodedRrset>,
    #[serde(default, skip_serializing_if = "EncodedDots::is_empty")]
    deleted: EncodedDots,
    #[serde(default, skip_serializing_if = "is_default")]
    head_offset: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    more: bool,
}

#[derive(Deserialize)]
struct LegacyLine {
    #[serde(flatten)]
    by: Arc<ChangeAuthor>,
    sets: Vec<EncodedRrset>,
}

/// An entry or a legacy write, with its RDATA in hexadecimal.
#[derive(Serialize, Deserialize)]
struct EncodedRrset {
    zone: String,
    name: String,
    #[serde(rename = "type")]
    rtype: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proof: Option<String>,
    ttl: u32,
    data: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease: Option<ChallengeLease>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dot: Option<EncodedDot>,
    /// Absent in a legacy entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The clock and server of a legacy entry's origin, if that is not the line's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<(u64, Arc<str>)>,
}

/// Each line ends with a newline.
pub fn encode_delta(delta: &JournalDelta) -> impl Iterator<Item = String> {
    let mut chunks: Vec<_> = chunk_entries(delta).collect();
    if !delta.is_empty() && chunks.last().is_none_or(|(by, _)| **by != delta.author) {
        chunks.push((&delta.author, &[]));
    }
    (1..=chunks.len()).rev().zip(chunks).map(|(remaining, (by, entries))| {
        let more = remaining > 1;
        to_json_line(&DeltaLine {
            by: Arc::clone(by),
            sets: entries.iter().map(|(dot, entry)| EncodedRrset::from_entry(*dot, entry)).collect(),
            deleted: if more { EncodedDots::default() } else { EncodedDots::new(&delta.deleted) },
            head_offset: if more { 0 } else { delta.head_offset },
            more,
        })
    })
}

/// Encodes a [snapshot](super::journal::RecordJournal::snapshot) of the entire journal of dynamic records as
/// self-contained JSON lines, so that a corrupt line does not affect the others.
pub fn encode_snapshot(snapshot: &JournalDelta) -> impl Iterator<Item = String> {
    let deletions = JournalDelta {
        deleted: snapshot.deleted.clone(),
        head_offset: snapshot.head_offset,
        ..JournalDelta::default()
    };
    let additions = chunk_entries(snapshot).map(|(by, added)| JournalDelta {
        added: added.to_vec(),
        author: Arc::clone(by),
        ..JournalDelta::default()
    });
    [deletions].into_iter().chain(additions).flat_map(|delta| encode_delta(&delta).collect::<Vec<_>>())
}

/// Splits the added entries into chunks that each fit on one line and have a single author.
fn chunk_entries(delta: &JournalDelta) -> impl Iterator<Item = (&Arc<ChangeAuthor>, &[(Dot, RrsetEntry)])> {
    let changes = delta.added.chunk_by(|(_, a), (_, b)| a.write.author == b.write.author);
    changes.flat_map(|change| change.chunks(ENTRIES_MAX)).map(|chunk| (&chunk[0].1.write.author, chunk))
}

/// A line that is not valid JSON, or whose content is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidLineError;

/// Assembles deltas from lines.
#[derive(Debug, Default)]
pub struct DeltaDecoder {
    pending: JournalDelta,
}

impl DeltaDecoder {
    /// Returns the delta if this is its last line. An invalid line is skipped, with an error.
    pub fn decode_line(&mut self, line: &[u8]) -> Result<Option<JournalDelta>, InvalidLineError> {
        let DeltaLine { by, sets, deleted, head_offset, more } =
            serde_json::from_slice(line).map_err(|_| InvalidLineError)?;
        let added: Option<Vec<_>> = sets.into_iter().map(|set| set.into_entry(&by)).collect();
        let (added, deleted) = added.zip(deleted.decode()).ok_or(InvalidLineError)?;
        self.pending.added.extend(added);
        Ok((!more).then(|| JournalDelta {
            deleted,
            head_offset,
            author: by,
            ..std::mem::take(&mut self.pending)
        }))
    }

    /// Returns what was decoded of a delta whose last line never arrived.
    pub fn into_incomplete(self) -> JournalDelta {
        self.pending
    }
}

/// Returns `None` if the line is invalid.
pub fn parse_legacy(line: &[u8]) -> Option<Vec<RrsetWrite>> {
    let LegacyLine { by, sets } = serde_json::from_slice(line).ok()?;
    let is_within_limits = |write: &RrsetWrite| {
        write.rdatas.len() <= RRSET_RECORDS_MAX && write.rdata_bytes() <= RRSET_BYTES_MAX
    };
    sets.into_iter().map(|set| set.into_write(&by).filter(is_within_limits)).collect()
}

impl EncodedRrset {
    /// Leaves `dot`, `version` and `origin` unset.
    fn from_write(write: &RrsetWrite) -> EncodedRrset {
        let RrsetKey { zone, owner, rtype, writer } = &write.key;
        EncodedRrset {
            zone: zone.to_string(),
            name: owner.to_string(),
            rtype: *rtype,
            cluster: writer.cluster().cloned(),
            proof: if let RrsetWriter::AcmeChallenge(rdata) = writer {
                Some(encode_hex(rdata))
            } else {
                None
            },
            ttl: write.ttl_secs,
            data: write.rdatas.iter().map(encode_hex).collect(),
            lease: write.lease.clone(),
            dot: None,
            version: None,
            origin: None,
        }
    }

    /// A legacy entry has no version, and names its origin only if that differs from the clock and server of
    /// its latest write.
    fn from_entry(dot: Dot, entry: &RrsetEntry) -> EncodedRrset {
        let origin =
            entry.legacy_origin().filter(|origin| (origin.clock, &*origin.server) != entry.write.rank());
        EncodedRrset {
            dot: Some(EncodedDot::new(dot)),
            version: entry.legacy_origin().is_none().then(|| entry.version()),
            origin: origin.map(|origin| (origin.clock, Arc::clone(&origin.server))),
            ..EncodedRrset::from_write(&entry.write)
        }
    }

    /// Returns `None` if the write is malformed or cannot be served.
    fn into_write(self, by: &Arc<ChangeAuthor>) -> Option<RrsetWrite> {
        let writer = match (self.cluster, self.proof) {
            (Some(cluster), _) => RrsetWriter::Cluster(cluster),
            (None, Some(challenge)) => RrsetWriter::AcmeChallenge(decode_hex(&challenge)?),
            (None, None) => RrsetWriter::ZoneKeys,
        };
        let zone = Name::parse(&self.zone, None).ok()?;
        let owner = Name::parse(&self.name, None).ok()?;
        let key = RrsetKey { zone, owner, rtype: self.rtype, writer };
        let mut rdatas: Vec<_> = self.data.iter().map(|hex| decode_hex(hex)).collect::<Option<_>>()?;
        rdatas.shrink_to_fit();
        Some(RrsetWrite { key, ttl_secs: self.ttl, rdatas, lease: self.lease, author: Arc::clone(by) })
            .filter(is_servable)
    }

    /// Without a version, the entry is a legacy one. Returns `None` if the dot is missing, or it or the
    /// records are invalid.
    fn into_entry(mut self, by: &Arc<ChangeAuthor>) -> Option<(Dot, RrsetEntry)> {
        let kind = match (self.version, self.origin.take()) {
            (Some(version), _) => RrsetEntryKind::Record { version },
            (None, None) => RrsetEntryKind::Legacy { origin: Arc::clone(by) },
            (None, Some((clock, server))) => RrsetEntryKind::Legacy {
                origin: Arc::new(ChangeAuthor { clock, server, ..ChangeAuthor::default() }),
            },
        };
        Some((self.dot?.decode()?, RrsetEntry { write: Arc::new(self.into_write(by)?), kind }))
    }
}

/// Returns whether answers can be built from an RRset write: its owner is in its zone, its RDATA is within
/// the size limit, and any A or AAAA records are well-formed.
fn is_servable(write: &RrsetWrite) -> bool {
    let RrsetWrite { key, rdatas, .. } = write;
    key.owner.is_within(&key.zone)
        && write.rdata_bytes() <= 2 * RRSET_BYTES_MAX
        && (!matches!(key.rtype, rtype::A | rtype::AAAA) || write.addresses().count() == rdatas.len())
}

fn to_json_line(line: &impl Serialize) -> String {
    serde_json::to_string(line).unwrap_or_default() + "\n"
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = concat!(
        r#"{"clock":7,"server":"ns1","at_ms":5,"who":"key sin.","from":"192.0.2.7","sets":["#,
        r#"{"zone":"k8s.","name":"a\\.b.k8s.","type":1,"cluster":"sin","ttl":60,"data":["cb00710a"]},"#,
        r#"{"zone":"k8s.","name":"k8s.","type":16,"ttl":0,"data":[]},"#,
        r#"{"zone":".","name":"_acme-challenge.live.","type":16,"proof":"0161","ttl":1,"data":["0161"],"lease":{"until_ms":9}}]}"#,
        "\n",
    );

    #[test]
    fn legacy_line_is_parsed() {
        let writes: Vec<_> = parse_legacy(LINE.as_bytes()).unwrap();
        assert_eq!(writes[0].addresses().map(|ip| ip.to_string()).collect::<Vec<_>>(), ["203.0.113.10"]);
        assert_eq!(writes.iter().map(|write| write.rdatas.len()).collect::<Vec<_>>(), [1, 0, 1]);
        assert_eq!(writes[2].lease.as_ref().map(|lease| lease.until_ms), Some(9));
    }

    #[test]
    fn truncated_line_or_short_address_is_rejected() {
        assert!((0..LINE.len() - 1).all(|len| parse_legacy(&LINE.as_bytes()[..len]).is_none()));
        assert_eq!(parse_legacy(LINE.replace("cb00710a", "cb0071").as_bytes()), None);
    }
}
