//! Transaction signatures (RFC 8945): authenticates queries and responses with a shared secret.
//!
//! ```text
//! query with TSIG -> verify_query: checks the key, MAC, time and MAC length, in that order (§5.2)
//!   TsigSigner   signs the response, or each message of a transfer, over the previous MAC, message, key and time (§4.3)
//!   TsigError    NOTAUTH with BADKEY or BADSIG (unsigned), BADTIME or BADTRUNC (signed); FORMERR without a TSIG record
//! ```

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Sha256, Sha384, Sha512};

use super::name::Name;
use super::query::{HEADER_LEN, TSIG};

/// The clock skew that our signatures allow, in seconds (RFC 8945 §10 recommends 300).
const FUDGE_SECS: u16 = 300;
/// The minimum MAC length in bytes. A MAC shorter than this, or than half the algorithm's output, gets
/// FORMERR (RFC 8945 §5.2.2.1).
const MAC_LEN_MIN: usize = 10;
/// The maximum MAC length in bytes.
const MAC_LEN_MAX: usize = 64;

/// TSIG error codes (RFC 8945 §3).
pub(crate) mod error {
    pub(crate) const NONE: u16 = 0;
    pub(crate) const BADSIG: u16 = 16;
    pub(crate) const BADKEY: u16 = 17;
    pub(crate) const BADTIME: u16 = 18;
    pub(crate) const BADTRUNC: u16 = 22;
}

/// The HMAC algorithm of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TsigAlgorithm {
    /// hmac-sha256, the default.
    Sha256,
    Sha384,
    Sha512,
}

impl TsigAlgorithm {
    pub const ALL: [(&str, TsigAlgorithm); 3] = [
        ("hmac-sha256", TsigAlgorithm::Sha256),
        ("hmac-sha384", TsigAlgorithm::Sha384),
        ("hmac-sha512", TsigAlgorithm::Sha512),
    ];

    /// Returns the algorithm name as a domain name in wire format.
    fn wire_name(self) -> &'static [u8] {
        match self {
            TsigAlgorithm::Sha256 => b"\x0bhmac-sha256\0",
            TsigAlgorithm::Sha384 => b"\x0bhmac-sha384\0",
            TsigAlgorithm::Sha512 => b"\x0bhmac-sha512\0",
        }
    }

    /// Returns the length of an untruncated MAC in bytes.
    fn mac_len(self) -> usize {
        match self {
            TsigAlgorithm::Sha256 => 32,
            TsigAlgorithm::Sha384 => 48,
            TsigAlgorithm::Sha512 => 64,
        }
    }
}

/// A key shared with a client or a secondary: a secret and its name.
#[derive(Clone, derive_more::Debug)]
#[debug("{name} ({algorithm:?})")]
pub struct TsigKey {
    /// The key's name, which must match on both sides.
    pub name: Name,
    algorithm: TsigAlgorithm,
    keyed_hmac: HmacState,
}

/// An HMAC initialized with the secret.
#[derive(Clone)]
enum HmacState {
    Sha256(Hmac<Sha256>),
    Sha384(Hmac<Sha384>),
    Sha512(Hmac<Sha512>),
}

impl TsigKey {
    /// Creates a key from a secret of any length.
    pub fn new(name: Name, algorithm: TsigAlgorithm, secret: &[u8]) -> TsigKey {
        const ANY_KEY_LEN: &str = "HMAC accepts keys of any length";
        let keyed_hmac = match algorithm {
            TsigAlgorithm::Sha256 => HmacState::Sha256(Hmac::new_from_slice(secret).expect(ANY_KEY_LEN)),
            TsigAlgorithm::Sha384 => HmacState::Sha384(Hmac::new_from_slice(secret).expect(ANY_KEY_LEN)),
            TsigAlgorithm::Sha512 => HmacState::Sha512(Hmac::new_from_slice(secret).expect(ANY_KEY_LEN)),
        };
        TsigKey { name, algorithm, keyed_hmac }
    }

    /// Returns a hash of the name, algorithm and secret, to detect whether a key has changed.
    pub fn fingerprint(&self) -> u64 {
        let mut hmac = self.keyed_hmac.clone();
        hmac.update(self.algorithm.wire_name());
        hmac.update(self.name.as_wire());
        let mac = hmac.finalize();
        u64::from_be_bytes(*mac.bytes.first_chunk().expect("a MAC has at least 8 bytes"))
    }

    /// Returns the name of the key's algorithm, such as `hmac-sha256`.
    pub(crate) fn algorithm_name(&self) -> &'static str {
        TsigAlgorithm::ALL[self.algorithm as usize].0
    }

    /// Returns the maximum length of a TSIG record for this key.
    fn max_record_len(&self) -> usize {
        let rdata_len = self.algorithm.wire_name().len() + 16 + self.algorithm.mac_len() + 6;
        self.name.as_wire().len() + 10 + rdata_len
    }
}

impl HmacState {
    fn update(&mut self, bytes: &[u8]) {
        match self {
            HmacState::Sha256(hmac) => hmac.update(bytes),
            HmacState::Sha384(hmac) => hmac.update(bytes),
            HmacState::Sha512(hmac) => hmac.update(bytes),
        }
    }

    /// Returns the untruncated MAC of all data passed to `update`.
    fn finalize(self) -> TsigMac {
        match self {
            HmacState::Sha256(hmac) => TsigMac::new(&hmac.finalize().into_bytes()),
            HmacState::Sha384(hmac) => TsigMac::new(&hmac.finalize().into_bytes()),
            HmacState::Sha512(hmac) => TsigMac::new(&hmac.finalize().into_bytes()),
        }
    }

    /// Returns whether the computed MAC starts with `mac`. Compares in constant time.
    fn verify_prefix(self, mac: &[u8]) -> bool {
        match self {
            HmacState::Sha256(hmac) => hmac.verify_truncated_left(mac).is_ok(),
            HmacState::Sha384(hmac) => hmac.verify_truncated_left(mac).is_ok(),
            HmacState::Sha512(hmac) => hmac.verify_truncated_left(mac).is_ok(),
        }
    }
}

/// A message authentication code.
#[derive(Clone, Copy, Debug)]
struct TsigMac {
    bytes: [u8; MAC_LEN_MAX],
    len: usize,
}

impl TsigMac {
    const NONE: TsigMac = TsigMac { bytes: [0; MAC_LEN_MAX], len: 0 };

    /// Copies `mac`. Panics if it is longer than `MAC_LEN_MAX`.
    fn new(mac: &[u8]) -> TsigMac {
        let mut bytes = [0; MAC_LEN_MAX];
        bytes[..mac.len()].copy_from_slice(mac);
        TsigMac { bytes, len: mac.len() }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// A parsed TSIG record.
struct TsigRecord<'m> {
    key: Name,
    algorithm: Name,
    time_secs: u64,
    fudge_secs: u16,
    mac: &'m [u8],
    original_id: [u8; 2],
    error: u16,
    other_data: &'m [u8],
}

impl TsigRecord<'_> {
    /// Parses the record that starts at `offset` and ends the message.
    fn parse(message: &[u8], offset: usize) -> Option<TsigRecord<'_>> {
        let mut offset = offset;
        let key = Name::from_message(message, &mut offset)?;
        offset += 10; // type, class, TTL and RDLENGTH, which the query parser has checked
        let algorithm = Name::from_message(message, &mut offset)?;
        let (&[a, b, c, d, e, f, fudge_high, fudge_low, mac_high, mac_low], rest) =
            message.get(offset..)?.split_first_chunk()?;
        let (mac, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes([mac_high, mac_low])))?;
        let (&[id_high, id_low, error_high, error_low, other_high, other_low], other_data) =
            rest.split_first_chunk()?;
        let is_complete = other_data.len() == usize::from(u16::from_be_bytes([other_high, other_low]));
        is_complete.then_some(TsigRecord {
            key,
            algorithm,
            time_secs: u64::from_be_bytes([0, 0, a, b, c, d, e, f]),
            fudge_secs: u16::from_be_bytes([fudge_high, fudge_low]),
            mac,
            original_id: [id_high, id_low],
            error: u16::from_be_bytes([error_high, error_low]),
            other_data,
        })
    }
}

/// The unverified claims that a TSIG record makes about its sender.
#[derive(Clone, Debug)]
pub(crate) struct TsigClaim {
    pub key: Name,
    pub algorithm: Name,
    /// The sender's clock, as Unix time in seconds.
    pub time_secs: u64,
}

/// Reads the unverified claims of the TSIG record that starts at `offset` and ends `message`.
pub(crate) fn parse_claim(message: &[u8], offset: usize) -> Option<TsigClaim> {
    let TsigRecord { key, algorithm, time_secs, .. } = TsigRecord::parse(message, offset)?;
    Some(TsigClaim { key, algorithm, time_secs })
}

/// Signs the response to a query with a valid TSIG record, or a query that this server sends.
#[derive(Clone, Debug)]
pub struct TsigSigner {
    key: Arc<TsigKey>,
    id: [u8; 2],
    /// The MAC of the query, and then of the last signed message.
    previous_mac: TsigMac,
    /// Whether a message has been signed already. Later signatures omit the key name (RFC 8945 §5.3.1).
    has_signed: bool,
}

/// Why a TSIG record was rejected.
#[derive(Debug)]
pub(crate) enum TsigError {
    /// The TSIG record cannot be parsed. Respond with FORMERR and no TSIG record.
    Malformed,
    /// Respond with NOTAUTH and a TSIG record that carries the error.
    NotAuth(Box<TsigRejection>),
}

/// A rejected TSIG record, with the contents of the TSIG record for the response.
#[derive(Debug)]
pub(crate) struct TsigRejection {
    /// The reason: one of the codes in [`error`].
    pub error: u16,
    key: Name,
    algorithm: Name,
    time_secs: u64,
    fudge_secs: u16,
    id: [u8; 2],
    /// Our time, sent only with BADTIME.
    server_time_secs: Option<u64>,
    /// Signs the error response, if the key is known and the MAC is valid.
    signer: Option<TsigSigner>,
}

/// Verifies the TSIG record that starts at `offset` and ends `message` (RFC 8945 §5.2), and returns a signer
/// for the response.
pub(crate) fn verify_query(
    keys: &[Arc<TsigKey>],
    message: &[u8],
    offset: usize,
    unix_secs: u64,
) -> Result<TsigSigner, TsigError> {
    let record = TsigRecord::parse(message, offset).ok_or(TsigError::Malformed)?;
    let reject = |error, server_time_secs, signer| {
        TsigError::NotAuth(Box::new(TsigRejection {
            error,
            key: record.key.clone(),
            algorithm: record.algorithm.clone(),
            time_secs: record.time_secs,
            fudge_secs: record.fudge_secs,
            id: record.original_id,
            server_time_secs,
            signer,
        }))
    };

    let is_requested_key = |key: &&Arc<TsigKey>| {
        key.name == record.key && key.algorithm.wire_name() == record.algorithm.as_wire()
    };
    let Some(key) = keys.iter().find(is_requested_key) else { return Err(reject(error::BADKEY, None, None)) };
    let full_len = key.algorithm.mac_len();
    if !((full_len / 2).max(MAC_LEN_MIN)..=full_len).contains(&record.mac.len()) {
        return Err(TsigError::Malformed); // RFC 8945 §5.2.2.1
    }

    let mut hmac = key.keyed_hmac.clone();
    let [_, _, flags_and_counts @ .., ar_high, ar_low] =
        message.first_chunk::<HEADER_LEN>().ok_or(TsigError::Malformed)?;
    let additionals = u16::from_be_bytes([*ar_high, *ar_low]).wrapping_sub(1);
    for part in
        [&record.original_id[..], flags_and_counts, &additionals.to_be_bytes(), &message[HEADER_LEN..offset]]
    {
        hmac.update(part);
    }
    hash_variables(&mut hmac, key, record.time_secs, record.fudge_secs, record.error, record.other_data);
    if !hmac.verify_prefix(record.mac) {
        return Err(reject(error::BADSIG, None, None));
    }

    let signer = TsigSigner {
        key: Arc::clone(key),
        id: record.original_id,
        previous_mac: TsigMac::new(record.mac),
        has_signed: false,
    };
    if record.time_secs.abs_diff(unix_secs) > record.fudge_secs.into() {
        return Err(reject(error::BADTIME, Some(unix_secs), Some(signer)));
    }
    // Reject all truncated MACs: no client needs to shorten a 32-byte MAC, and a shorter one is easier to
    // guess.
    if record.mac.len() < full_len {
        return Err(reject(error::BADTRUNC, None, Some(signer)));
    }
    Ok(signer)
}

impl TsigSigner {
    pub(crate) fn key_name(&self) -> &Name {
        &self.key.name
    }

    /// Returns the maximum number of bytes that [`TsigSigner::sign`] appends.
    pub(crate) fn max_record_len(&self) -> usize {
        self.key.max_record_len()
    }

    /// Creates a signer for an outgoing query with message ID `id`. [`TsigSigner::verify_response`] then
    /// verifies the response.
    pub fn for_query(key: Arc<TsigKey>, id: [u8; 2]) -> TsigSigner {
        TsigSigner { key, id, previous_mac: TsigMac::NONE, has_signed: false }
    }

    /// Appends a TSIG record to the message in the first `len` bytes of `buf`, which must have space for it.
    /// Returns the new length.
    pub fn sign(&mut self, buf: &mut [u8], len: usize, unix_secs: u64) -> usize {
        let mut hmac = self.key.keyed_hmac.clone();
        if self.previous_mac.len > 0 {
            hmac.update(&(self.previous_mac.len as u16).to_be_bytes());
            hmac.update(self.previous_mac.as_bytes());
        }
        // RFC 8945 §4.3.2: hash the client's original ID, which a forwarder may have replaced.
        hmac.update(&self.id);
        hmac.update(&buf[2..len]);
        if self.has_signed {
            hash_timers(&mut hmac, unix_secs, FUDGE_SECS);
        } else {
            hash_variables(&mut hmac, &self.key, unix_secs, FUDGE_SECS, error::NONE, &[]);
        }
        self.has_signed = true;
        self.previous_mac = hmac.finalize();
        let TsigKey { name, algorithm, .. } = &*self.key;
        let record = OutgoingTsigRecord {
            key: name.as_wire(),
            algorithm: algorithm.wire_name(),
            time_secs: unix_secs,
            fudge_secs: FUDGE_SECS,
            mac: self.previous_mac.as_bytes(),
            id: self.id,
            error: error::NONE,
            other_data: &[],
        };
        record.append_to_message(buf, len)
    }

    /// Returns whether `message`, with its TSIG record at `offset`, is a validly signed response to the last
    /// signed query.
    pub(crate) fn verify_response(&self, message: &[u8], offset: usize, unix_secs: u64) -> bool {
        let Some(record) = TsigRecord::parse(message, offset) else { return false };
        let TsigKey { name, algorithm, keyed_hmac } = &*self.key;
        let Some([_, _, flags_and_counts @ .., ar_high, ar_low]) = message.first_chunk::<HEADER_LEN>() else {
            return false;
        };

        let mut hmac = keyed_hmac.clone();
        hmac.update(&(self.previous_mac.len as u16).to_be_bytes());
        hmac.update(self.previous_mac.as_bytes());
        let additionals = u16::from_be_bytes([*ar_high, *ar_low]).wrapping_sub(1);
        for part in [
            &record.original_id[..],
            flags_and_counts,
            &additionals.to_be_bytes(),
            &message[HEADER_LEN..offset],
        ] {
            hmac.update(part);
        }
        hash_variables(
            &mut hmac,
            &self.key,
            record.time_secs,
            record.fudge_secs,
            record.error,
            record.other_data,
        );

        record.key == *name
            && record.algorithm.as_wire() == algorithm.wire_name()
            && record.mac.len() == algorithm.mac_len()
            && record.time_secs.abs_diff(unix_secs) <= record.fudge_secs.into()
            && hmac.verify_prefix(record.mac)
    }
}

impl TsigRejection {
    /// Returns the maximum number of bytes that [`TsigRejection::append_record`] appends.
    pub(crate) fn max_record_len(&self) -> usize {
        let mac_len = self.signer.as_ref().map_or(0, |signer| signer.key.algorithm.mac_len());
        self.key.as_wire().len() + 10 + self.algorithm.as_wire().len() + 16 + mac_len + 6
    }

    /// Appends the TSIG error record to the message in the first `len` bytes of `buf`, and returns the new
    /// length.
    ///
    /// For BADTIME, it carries the client's time and fudge, with our time as Other Data (RFC 8945 §5.2.3).
    pub(crate) fn append_record(&self, buf: &mut [u8], len: usize) -> usize {
        let server_time = self.server_time_secs.map(encode_time);
        let other_data = server_time.as_ref().map_or(&[][..], |server_time| server_time);
        let mac = self.signer.as_ref().map_or(TsigMac::NONE, |signer| {
            let mut hmac = signer.key.keyed_hmac.clone();
            hmac.update(&(signer.previous_mac.len as u16).to_be_bytes());
            hmac.update(signer.previous_mac.as_bytes());
            hmac.update(&self.id);
            hmac.update(&buf[2..len]);
            hash_variables(&mut hmac, &signer.key, self.time_secs, self.fudge_secs, self.error, other_data);
            hmac.finalize()
        });
        let record = OutgoingTsigRecord {
            key: self.key.as_wire(),
            algorithm: self.algorithm.as_wire(),
            time_secs: self.time_secs,
            fudge_secs: self.fudge_secs,
            mac: mac.as_bytes(),
            id: self.id,
            error: self.error,
            other_data,
        };
        record.append_to_message(buf, len)
    }
}

impl fmt::Display for TsigRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error_name = match self.error {
            error::BADKEY => "BADKEY",
            error::BADSIG => "BADSIG",
            error::BADTIME => "BADTIME",
            _ => "BADTRUNC",
        };
        write!(f, "{error_name} for key `{}`", self.key)
    }
}

/// A TSIG record to be written.
struct OutgoingTsigRecord<'w> {
    key: &'w [u8],
    algorithm: &'w [u8],
    time_secs: u64,
    fudge_secs: u16,
    mac: &'w [u8],
    id: [u8; 2],
    error: u16,
    other_data: &'w [u8],
}

impl OutgoingTsigRecord<'_> {
    /// Appends the record to the message in the first `len` bytes of `buf` and increments ARCOUNT. Returns
    /// the new length.
    fn append_to_message(&self, buf: &mut [u8], len: usize) -> usize {
        let rdata_len = self.algorithm.len() + 16 + self.mac.len() + self.other_data.len();
        let mut end = len;
        let parts: [&[u8]; 13] = [
            self.key,
            &TSIG.to_be_bytes(),
            &[0, 255, 0, 0, 0, 0],
            &(rdata_len as u16).to_be_bytes(),
            self.algorithm,
            &encode_time(self.time_secs),
            &self.fudge_secs.to_be_bytes(),
            &(self.mac.len() as u16).to_be_bytes(),
            self.mac,
            &self.id,
            &self.error.to_be_bytes(),
            &(self.other_data.len() as u16).to_be_bytes(),
            self.other_data,
        ];
        for part in parts {
            buf[end..end + part.len()].copy_from_slice(part);
            end += part.len();
        }
        let additionals = u16::from_be_bytes([buf[10], buf[11]]).wrapping_add(1);
        buf[10..HEADER_LEN].copy_from_slice(&additionals.to_be_bytes());
        end
    }
}

/// Hashes the TSIG variables that follow a message (RFC 8945 §4.3.3).
fn hash_variables(
    hmac: &mut HmacState,
    key: &TsigKey,
    time_secs: u64,
    fudge_secs: u16,
    error: u16,
    other_data: &[u8],
) {
    for part in [key.name.as_wire(), &[0, 255, 0, 0, 0, 0], key.algorithm.wire_name()] {
        hmac.update(part);
    }
    hash_timers(hmac, time_secs, fudge_secs);
    for part in [&error.to_be_bytes()[..], &(other_data.len() as u16).to_be_bytes(), other_data] {
        hmac.update(part);
    }
}

/// Hashes the TSIG timers that follow each subsequent message of a transfer (RFC 8945 §5.3.1).
fn hash_timers(hmac: &mut HmacState, time_secs: u64, fudge_secs: u16) {
    hmac.update(&encode_time(time_secs));
    hmac.update(&fudge_secs.to_be_bytes());
}

/// Encodes a Unix time in seconds as 48 bits.
fn encode_time(unix_secs: u64) -> [u8; 6] {
    let [_, _, bytes @ ..] = unix_secs.to_be_bytes();
    bytes
}
