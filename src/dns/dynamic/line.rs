//! Deltas as lines of JSON, for the disk and for other servers; and the lines of the legacy format, which hold whole RRsets.
//!
//! ```text
//! {"by":{"clock":…,"server":"ns1","at_ms":…,"who":"key sin.","from":"192.0.2.7"},
//!  "sets":[{"zone":"k8s.example.com.","name":"app.k8s.example.com.","type":1,"cluster":"sin","ttl":60,"data":["cb00710a"],
//!           "dot":[…,…],"version":2}],
//!  "deleted":[…]}
//! ```
//!
//! All lines of a delta but the last have `"more":true`, so that a reader applies it as a whole or not at all.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::delta::Delta;
use super::dots::{Dot, EncodedDot, EncodedDots};
use super::rrset::{SetEntry, SetEntryKind};
use super::write::{Authorship, Lease, SET_OCTETS_MAX, SET_RECORDS_MAX, Subject, Write, Writer};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;

/// The most entries in a line, which bounds its length.
const ENTRIES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    by: Arc<Authorship>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sets: Vec<Set>,
    #[serde(default, skip_serializing_if = "EncodedDots::is_empty")]
    deleted: EncodedDots,
    #[serde(default, skip_serializing_if = "is_default")]
    head_offset: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    more: bool,
}

#[derive(Serialize, Deserialize)]
struct LegacyLine {
    #[serde(flatten)]
    by: Arc<Authorship>,
    sets: Vec<Set>,
}

/// An entry or a legacy write, with RDATA in hexadecimal digits.
#[derive(Serialize, Deserialize)]
struct Set {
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
    lease: Option<Lease>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dot: Option<EncodedDot>,
    /// Absent in a legacy entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The clock and server of a legacy entry's origin, if that is not the line's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<(u64, Arc<str>)>,
}

/// Encodes a delta. Each line has its line end.
pub fn encode(delta: &Delta) -> impl Iterator<Item = String> {
    let mut chunks: Vec<_> = changes(delta).collect();
    if !delta.is_empty() && chunks.last().is_none_or(|(by, _)| **by != delta.by) {
        chunks.push((&delta.by, &[]));
    }
    (1..=chunks.len()).rev().zip(chunks).map(|(left, (by, entries))| {
        let more = left > 1;
        to_line(&Line {
            by: Arc::clone(by),
            sets: entries.iter().map(|(dot, entry)| Set::from_entry(*dot, entry)).collect(),
            deleted: if more { EncodedDots::default() } else { EncodedDots::new(&delta.deleted) },
            head_offset: if more { 0 } else { delta.head_offset },
            more,
        })
    })
}

/// Encodes a [snapshot](super::journal::Journal::snapshot) as lines that are valid on their own, so that damage to one loses no other.
pub fn encode_snapshot(snapshot: &Delta) -> impl Iterator<Item = String> {
    let deletions =
        Delta { deleted: snapshot.deleted.clone(), head_offset: snapshot.head_offset, ..Delta::default() };
    let additions = changes(snapshot).map(|(by, added)| Delta {
        added: added.to_vec(),
        by: Arc::clone(by),
        ..Delta::default()
    });
    [deletions].into_iter().chain(additions).flat_map(|delta| encode(&delta).collect::<Vec<_>>())
}

/// The entries of a delta in runs that fit into a line, each with its author.
fn changes(delta: &Delta) -> impl Iterator<Item = (&Arc<Authorship>, &[(Dot, SetEntry)])> {
    let changes = delta.added.chunk_by(|(_, one), (_, other)| one.write.by == other.write.by);
    changes.flat_map(|change| change.chunks(ENTRIES_MAX)).map(|chunk| (&chunk[0].1.write.by, chunk))
}

/// A line that is not valid JSON, or whose content is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidLine;

/// Assembles deltas from lines.
#[derive(Debug, Default)]
pub struct DeltaDecoder {
    pending: Delta,
}

impl DeltaDecoder {
    /// Reads a line, and returns the delta that it completes, if any.
    ///
    /// # Errors
    /// The line is invalid; it is skipped.
    pub fn read(&mut self, line: &[u8]) -> Result<Option<Delta>, InvalidLine> {
        let Line { by, sets, deleted, head_offset, more } =
            serde_json::from_slice(line).map_err(|_| InvalidLine)?;
        let added: Option<Vec<_>> = sets.into_iter().map(|set| set.into_entry(&by)).collect();
        let (added, deleted) = added.zip(deleted.decode()).ok_or(InvalidLine)?;
        self.pending.added.extend(added);
        Ok((!more).then(|| Delta { deleted, head_offset, by, ..std::mem::take(&mut self.pending) }))
    }

    /// The entries of an incomplete delta.
    pub fn into_incomplete(self) -> Delta {
        self.pending
    }
}

/// Writes as legacy lines, each with its line end. The writes of a change share a line, unless that would have more than `bytes_max`.
pub fn legacy_lines(writes: &[Arc<Write>], bytes_max: usize) -> impl Iterator<Item = String> {
    writes.chunk_by(|one, other| one.by == other.by).flat_map(move |change| fitting(change, bytes_max))
}

fn fitting(change: &[Arc<Write>], bytes_max: usize) -> Vec<String> {
    // Legacy releases ignore a line with an RRset above their limits, which a merged one may be.
    let within_limits = |write: &Arc<Write>| {
        let (mut set, mut digits) = (Set::from_write(write), 0);
        set.data.truncate(SET_RECORDS_MAX);
        set.data.retain(|data| {
            digits += data.len();
            digits <= 2 * SET_OCTETS_MAX
        });
        set
    };
    let line = to_line(&LegacyLine {
        by: Arc::clone(&change[0].by),
        sets: change.iter().map(within_limits).collect(),
    });
    if line.len() <= bytes_max || change.len() == 1 {
        return vec![line];
    }
    let (first, second) = change.split_at(change.len() / 2);
    [fitting(first, bytes_max), fitting(second, bytes_max)].concat()
}

/// The writes of a legacy line; `None` if the line is invalid.
pub fn parse_legacy(line: &[u8]) -> Option<Vec<Write>> {
    let LegacyLine { by, sets } = serde_json::from_slice(line).ok()?;
    let is_within_limits =
        |write: &Write| write.rdatas.len() <= SET_RECORDS_MAX && write.octet_count() <= SET_OCTETS_MAX;
    sets.into_iter().map(|set| set.into_write(&by).filter(is_within_limits)).collect()
}

impl Set {
    fn from_write(write: &Write) -> Set {
        let Subject { zone, owner, rtype, writer } = &write.subject;
        Set {
            zone: zone.to_string(),
            name: owner.to_string(),
            rtype: *rtype,
            cluster: writer.cluster().cloned(),
            proof: if let Writer::Proof(rdata) = writer { Some(digits(rdata)) } else { None },
            ttl: write.ttl_s,
            data: write.rdatas.iter().map(|rdata| digits(rdata)).collect(),
            lease: write.lease.clone(),
            dot: None,
            version: None,
            origin: None,
        }
    }

    fn from_entry(dot: Dot, entry: &SetEntry) -> Set {
        let origin = entry.origin().filter(|origin| (origin.clock, &*origin.server) != entry.write.rank());
        Set {
            dot: Some(EncodedDot::new(dot)),
            version: entry.origin().is_none().then(|| entry.version()),
            origin: origin.map(|origin| (origin.clock, Arc::clone(&origin.server))),
            ..Set::from_write(&entry.write)
        }
    }

    fn into_write(self, by: &Arc<Authorship>) -> Option<Write> {
        let writer = match (self.cluster, self.proof) {
            (Some(cluster), _) => Writer::Cluster(cluster),
            (None, Some(proof)) => Writer::Proof(octets(&proof)?),
            (None, None) => Writer::Keys,
        };
        let (zone, owner) = (Name::parse(&self.zone, None).ok()?, Name::parse(&self.name, None).ok()?);
        let subject = Subject { zone, owner, rtype: self.rtype, writer };
        let mut rdatas: Vec<_> = self.data.iter().map(|digits| octets(digits)).collect::<Option<_>>()?;
        rdatas.shrink_to_fit();
        Some(Write { subject, ttl_s: self.ttl, rdatas, lease: self.lease, by: Arc::clone(by) })
            .filter(is_servable)
    }

    fn into_entry(mut self, by: &Arc<Authorship>) -> Option<(Dot, SetEntry)> {
        let kind = match (self.version, self.origin.take()) {
            (Some(version), _) => SetEntryKind::Record { version },
            (None, None) => SetEntryKind::Legacy { origin: Arc::clone(by) },
            (None, Some((clock, server))) => SetEntryKind::Legacy {
                origin: Arc::new(Authorship { clock, server, ..Authorship::default() }),
            },
        };
        Some((self.dot?.decode()?, SetEntry { write: Arc::new(self.into_write(by)?), kind }))
    }
}

/// Whether answers can be made of a write.
fn is_servable(write: &Write) -> bool {
    let Write { subject, rdatas, .. } = write;
    subject.owner.is_within(&subject.zone)
        && write.octet_count() <= 2 * SET_OCTETS_MAX
        && (!matches!(subject.rtype, rtype::A | rtype::AAAA) || write.addresses().count() == rdatas.len())
}

fn to_line(line: &impl Serialize) -> String {
    serde_json::to_string(line).unwrap_or_default() + "\n"
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn digits(octets: &[u8]) -> String {
    let nibbles = octets.iter().flat_map(|octet| [octet >> 4, octet & 15]);
    nibbles.map(|nibble| char::from(b"0123456789abcdef"[usize::from(nibble)])).collect()
}

/// The octets that hexadecimal digits stand for.
pub fn octets(digits: &str) -> Option<Box<[u8]>> {
    let octet = |pair: &[u8]| {
        let [high, low] = <[u8; 2]>::try_from(pair).ok()?.map(|digit| char::from(digit).to_digit(16));
        Some((high? << 4 | low?) as u8)
    };
    digits.as_bytes().chunks(2).map(octet).collect()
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
    fn a_line_of_the_first_format_is_read_and_written_as_it_is() {
        let writes: Vec<_> = parse_legacy(LINE.as_bytes()).unwrap().into_iter().map(Arc::new).collect();
        assert_eq!(writes[0].addresses().map(|ip| ip.to_string()).collect::<Vec<_>>(), ["203.0.113.10"]);
        assert_eq!(legacy_lines(&writes, usize::MAX).collect::<Vec<_>>(), [LINE]);
        assert_eq!(legacy_lines(&writes, 10).count(), 3);
    }

    #[test]
    fn a_line_that_is_cut_or_has_a_short_address_has_no_writes() {
        assert!((0..LINE.len() - 1).all(|len| parse_legacy(&LINE.as_bytes()[..len]).is_none()));
        assert_eq!(parse_legacy(LINE.replace("cb00710a", "cb0071").as_bytes()), None);
    }
}
