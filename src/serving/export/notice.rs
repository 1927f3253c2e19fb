//! Messages to a zone's secondaries: NOTIFY (RFC 1996), which announces a new edition, and the question which one they have.

use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::dns::wire::query::{HEADER_LEN, TSIG};
use crate::dns::wire::tsig::{TsigKey, TsigSigner};
use crate::dns::zone::record::{CLASS_IN, rtype};
use crate::dns::zone::version::{ZoneVersion, read_soa_serial};

/// Opcode NOTIFY, and AA, since the sender is authoritative for the zone.
const FLAGS: u8 = 4 << 3 | 4;
/// The longest NOTIFY: a name twice, a SOA, a TSIG.
const MESSAGE: usize = 2048;

/// A message that awaits its answer.
#[derive(Debug)]
pub struct Notice {
    octets: Vec<u8>,
    signer: Option<TsigSigner>,
}

impl Notice {
    /// A NOTIFY for an edition, with its SOA in the answer section as a hint (RFC 1996 §3.7).
    pub fn new(edition: &ZoneVersion, id: u16, key: Option<Arc<TsigKey>>, unix_s: u64) -> Notice {
        let id = id.to_be_bytes();
        let mut octets = vec![id[0], id[1], FLAGS, 0, 0, 1, 0, 1, 0, 0, 0, 0];
        octets.extend(edition.origin().as_wire());
        octets.extend(rtype::SOA.to_be_bytes());
        octets.extend(CLASS_IN.to_be_bytes());
        let soa = edition.soa();
        octets.extend([0xc0, HEADER_LEN as u8]);
        octets.extend(rtype::SOA.to_be_bytes());
        octets.extend(CLASS_IN.to_be_bytes());
        octets.extend(soa.ttl_secs.to_be_bytes());
        octets.extend((soa.rdata.len() as u16).to_be_bytes());
        octets.extend(&soa.rdata);
        Notice::signed(octets, key, unix_s)
    }

    /// A query for a zone's SOA record.
    pub fn question(origin: &Name, id: u16, key: Option<Arc<TsigKey>>, unix_s: u64) -> Notice {
        let id = id.to_be_bytes();
        let mut octets = vec![id[0], id[1], 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        octets.extend(origin.as_wire());
        octets.extend(rtype::SOA.to_be_bytes());
        octets.extend(CLASS_IN.to_be_bytes());
        Notice::signed(octets, key, unix_s)
    }

    fn signed(mut octets: Vec<u8>, key: Option<Arc<TsigKey>>, unix_s: u64) -> Notice {
        let id = [octets[0], octets[1]];
        let mut signer = key.map(|key| TsigSigner::for_query(key, id));
        if let Some(signer) = &mut signer {
            let len = octets.len();
            octets.resize(MESSAGE, 0);
            let end = signer.sign(&mut octets, len, unix_s);
            octets.truncate(end);
        }
        Notice { octets, signer }
    }

    /// The message.
    pub fn octets(&self) -> &[u8] {
        &self.octets
    }

    /// The RCODE of `message`, if that answers this notice. If the notice has a TSIG, only an error may lack one.
    pub fn answered(&self, message: &[u8], unix_s: u64) -> Option<u16> {
        let header = message.first_chunk::<HEADER_LEN>()?;
        let same = header[..2] == self.octets[..2] && header[2] & 0xf8 == 0x80 | self.octets[2] & 0x78;
        if !same {
            return None;
        }
        let rcode = u16::from(header[3] & 0x0f);
        match &self.signer {
            // A secondary without the key sends an unsigned error.
            Some(signer) if rcode == 0 => {
                signer.verify_response(message, tsig_at(message)?, unix_s).then_some(rcode)
            }
            _ => Some(rcode),
        }
    }
}

/// What a secondary says when it is asked for the SOA record of a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// The secondary has this serial.
    Serial(u32),
    /// The secondary does not serve the zone.
    NoZone,
    /// The secondary does not tell its serial: hidden secondaries refuse all queries.
    Refusal,
    /// The secondary does not answer.
    Nothing,
}

impl Told {
    /// Reads an answer with this RCODE.
    pub fn read(message: &[u8], rcode: u16) -> Told {
        let is_truncated = message.get(2).is_some_and(|flags| flags & 2 != 0);
        match rcode {
            0 if is_truncated => Told::Refusal,
            0 => soa_in(message).map_or(Told::NoZone, |(serial, is_authoritative)| {
                // A cache may have an old serial.
                if is_authoritative { Told::Serial(serial) } else { Told::Refusal }
            }),
            // SERVFAIL: it could not transfer the zone, or that has expired. NXDOMAIN: it serves the parent.
            2 | 3 => Told::NoZone,
            _ => Told::Refusal,
        }
    }
}

/// The serial of the first SOA record in the answer section, and whether the answer is authoritative.
fn soa_in(message: &[u8]) -> Option<(u32, bool)> {
    let header = message.first_chunk::<HEADER_LEN>()?;
    let count = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
    let mut at = HEADER_LEN;
    for _ in 0..count(4) {
        Name::from_message(message, &mut at)?;
        at += 4;
    }
    for _ in 0..count(6) {
        Name::from_message(message, &mut at)?;
        let fixed = message.get(at..at + 10)?;
        let end = at + 10 + usize::from(u16::from_be_bytes([fixed[8], fixed[9]]));
        let rdata = message.get(at + 10..end)?;
        if fixed[..2] == rtype::SOA.to_be_bytes() {
            return Some((read_soa_serial(rdata)?, header[2] & 4 != 0));
        }
        at = end;
    }
    None
}

/// Where the TSIG record of a message begins, which must be the last one.
fn tsig_at(message: &[u8]) -> Option<usize> {
    let count = |at: usize| u16::from_be_bytes([message[at], message[at + 1]]);
    let mut at = HEADER_LEN;
    for _ in 0..count(4) {
        Name::from_message(message, &mut at)?;
        at += 4;
    }
    let mut last = None;
    for _ in 0..u32::from(count(6)) + u32::from(count(8)) + u32::from(count(10)) {
        let start = at;
        Name::from_message(message, &mut at)?;
        let fixed = message.get(at..at + 10)?;
        last = (fixed[..2] == TSIG.to_be_bytes()).then_some(start);
        at += 10 + usize::from(u16::from_be_bytes([fixed[8], fixed[9]]));
    }
    last.filter(|_| at == message.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::query::{Query, parse_query_into};
    use crate::dns::wire::tsig::{TsigAlgorithm, verify_query};
    use crate::dns::zone::record::Record;
    use crate::dns::zone::transfer_data::WireRecordList;

    fn edition() -> ZoneVersion {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let rdata = [origin.as_wire(), origin.as_wire(), &[0; 20]].concat().into();
        let soa = Record { owner: origin, rtype: rtype::SOA, ttl_secs: 60, rdata };
        ZoneVersion::new(soa, 2026, WireRecordList::default())
    }

    fn key() -> Arc<TsigKey> {
        Arc::new(TsigKey::new(Name::parse("sin.", None).unwrap(), TsigAlgorithm::Sha256, &[7; 32]))
    }

    #[test]
    fn it_names_the_zone_and_its_serial() {
        let notice = Notice::new(&edition(), 0xabcd, None, 0);
        let octets = notice.octets();
        assert_eq!(octets[..8], [0xab, 0xcd, 0x24, 0, 0, 1, 0, 1]);
        assert_eq!(octets[octets.len() - 20..octets.len() - 16], 2026u32.to_be_bytes());
        let mut answer = octets[..HEADER_LEN + 22].to_vec();
        (answer[2], answer[7]) = (0xa4, 0);
        assert_eq!(notice.answered(&answer, 0), Some(0));
        answer[3] = 5;
        assert_eq!(notice.answered(&answer, 0), Some(5));
        answer[0] = 0;
        assert_eq!(notice.answered(&answer, 0), None, "another ID");
        assert_eq!(notice.answered(octets, 0), None, "no answer");
        assert_eq!(notice.answered(&[0xab], 0), None);
    }

    #[test]
    fn a_signed_one_is_good_and_wants_a_signed_answer() {
        let (notice, now) = (Notice::new(&edition(), 7, Some(key()), 1_800_000_000), 1_800_000_000);
        let mut message = notice.octets().to_vec();
        let at = tsig_at(&message).unwrap();
        let mut signer = verify_query(&[key()], &message, at, now).unwrap();
        // The secondary's answer: the question and a TSIG.
        let len = HEADER_LEN + 18 + 4;
        (message[2], message[7], message[11]) = (0xa4, 0, 0);
        let unsigned = message[..len].to_vec();
        let end = signer.sign(&mut message, len, now);
        assert_eq!(notice.answered(&message[..end], now), Some(0));
        assert_eq!(notice.answered(&message[..end], now + 1000), None, "too old");
        assert_eq!(notice.answered(&unsigned, now), None, "forged");
        // A NOTIFY is not a query that we serve: it is refused.
        message.resize(4096, 0);
        assert!(parse_query_into(&message, end, &mut Default::default(), &mut Query::default()).is_err());
    }
    #[test]
    fn a_secondary_tells_its_serial_or_that_it_has_no_zone_or_nothing() {
        let edition = edition();
        let question = Notice::question(edition.origin(), 7, None, 0);
        // The answer has the octets of a NOTIFY, but for its header.
        let mut answer = Notice::new(&edition, 7, None, 0).octets().to_vec();
        answer[2] = 0x84;
        assert_eq!(question.answered(&answer, 0), Some(0));
        assert_eq!(Told::read(&answer, 0), Told::Serial(2026));
        answer[2] = 0x80;
        assert_eq!(Told::read(&answer, 0), Told::Refusal, "a cache");
        answer[7] = 0;
        assert_eq!(Told::read(&answer, 0), Told::NoZone);
        assert_eq!(
            [2, 3, 5, 9].map(|rcode| Told::read(&answer, rcode)),
            [Told::NoZone, Told::NoZone, Told::Refusal, Told::Refusal]
        );
        answer[2] = 0xa4;
        assert_eq!(question.answered(&answer, 0), None, "the answer to a NOTIFY");
        answer.truncate(30);
        (answer[2], answer[7]) = (0x84, 1);
        assert_eq!(Told::read(&answer, 0), Told::NoZone, "it is cut off");
    }
}
