//! Reads and writes key files in BIND format: `K<zone>+<algorithm>+<tag>.key` holds the DNSKEY record, and
//! `.private` holds the private key and its timing metadata. `dnssec-keygen`, Knot and others produce this
//! format, so keys can be imported and exported unchanged.

use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::key::{DnssecAlgorithm, DnssecKey, DsDigest, PRIVATE_KEY_LEN, PublicKey};
use crate::dns::wire::name::Name;

/// When a key is published, signs and is removed from the zone, as Unix times in seconds. `None` means
/// "always" for `publish` and `activate`, and "never" for `inactive` and `delete`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyTiming {
    /// When the key was created; `None` if unknown.
    pub created: Option<u64>,
    /// When the key's DNSKEY record is added to the zone.
    pub publish: Option<u64>,
    /// When the key starts signing.
    pub activate: Option<u64>,
    /// When the key stops signing.
    pub inactive: Option<u64>,
    /// When the key's DNSKEY record is removed from the zone.
    pub delete: Option<u64>,
    /// When the key's CDS and CDNSKEY records, which request a DS record from the parent, are added to the
    /// zone. Defaults to `activate`.
    pub sync_publish: Option<u64>,
    /// When the key's CDS and CDNSKEY records are removed from the zone. Defaults to `inactive`.
    pub sync_delete: Option<u64>,
}

impl KeyTiming {
    /// Returns each timestamp with its field name in key files.
    fn named_fields_mut(&mut self) -> [(&'static str, &mut Option<u64>); 7] {
        [
            ("Created", &mut self.created),
            ("Publish", &mut self.publish),
            ("Activate", &mut self.activate),
            ("Inactive", &mut self.inactive),
            ("Delete", &mut self.delete),
            ("SyncPublish", &mut self.sync_publish),
            ("SyncDelete", &mut self.sync_delete),
        ]
    }

    /// Returns whether the key's DNSKEY record is in the zone at `unix_secs`.
    pub fn is_published(&self, unix_secs: u64) -> bool {
        is_between(self.publish, self.delete, unix_secs)
    }

    /// Returns whether the key signs at `unix_secs`.
    pub fn is_active(&self, unix_secs: u64) -> bool {
        self.is_published(unix_secs) && is_between(self.activate, self.inactive, unix_secs)
    }

    /// Publishes, activates or announces the key immediately if that would happen by `later_unix_secs`, for
    /// when this machine's clock may be behind. End times are unchanged.
    pub fn with_early_start(self, later_unix_secs: u64) -> KeyTiming {
        let start_now_if = |condition: bool, time: Option<u64>| if condition { Some(0) } else { time };
        KeyTiming {
            publish: start_now_if(self.is_published(later_unix_secs), self.publish),
            activate: start_now_if(self.is_active(later_unix_secs), self.activate),
            sync_publish: start_now_if(
                self.is_cds_published(later_unix_secs),
                self.sync_publish.or(self.activate),
            ),
            ..self
        }
    }

    /// Returns whether CDS and CDNSKEY records request a DS record for the key at `unix_secs`.
    pub fn is_cds_published(&self, unix_secs: u64) -> bool {
        is_between(self.sync_publish.or(self.activate), self.sync_delete.or(self.inactive), unix_secs)
    }
}

/// Returns whether `unix_secs` is in the half-open range `from..to`, where `None` is unbounded.
fn is_between(from: Option<u64>, to: Option<u64>, unix_secs: u64) -> bool {
    from.is_none_or(|from| from <= unix_secs) && to.is_none_or(|to| unix_secs < to)
}

/// Returns the common prefix of a zone's key file names. The slash in a classless reverse zone becomes
/// `\047`, as in zone file names.
pub fn file_prefix(origin: &Name) -> String {
    format!("K{origin}+").replace('/', "\\047")
}

/// Returns the name of a key's files, without the `.key` or `.private` extension.
pub fn file_stem(origin: &Name, key: &PublicKey) -> String {
    format!("{}{:03}+{:05}", file_prefix(origin), key.algorithm.number(), key.key_tag())
}

/// Formats the contents of a key's `.key` file.
pub fn format_public_key_file(origin: &Name, key: &PublicKey) -> String {
    let role = if key.is_ksk() { "key-signing" } else { "zone-signing" };
    let tag = key.key_tag();
    let encoded = BASE64_STANDARD.encode(&key.bytes);
    let flags = key.flags;
    let number = key.algorithm.number();
    format!(
        "; This is a {role} key, keyid {tag}, for {origin}\n{origin} IN DNSKEY {flags} 3 {number} {encoded}\n"
    )
}

/// Formats a key's DS record for the parent zone.
pub fn format_ds_record(origin: &Name, key: &PublicKey, digest: DsDigest) -> String {
    let rdata = key.ds_rdata(origin, digest);
    let (header, hash) = rdata.split_at(4);
    let hex = data_encoding::HEXUPPER.encode(hash);
    format!("{origin} IN DS {} {} {} {hex}", key.key_tag(), header[2], header[3])
}

/// Formats the contents of a key's `.private` file.
pub fn format_private_key_file(key: &DnssecKey, times: &KeyTiming) -> String {
    let algorithm = key.public_key().algorithm;
    let mut text = format!(
        "Private-key-format: v1.3\nAlgorithm: {} ({})\nPrivateKey: {}\n",
        algorithm.number(),
        algorithm.mnemonic(),
        BASE64_STANDARD.encode(key.private_key().as_bytes())
    );
    for (name, time) in times.clone().named_fields_mut() {
        let time = time.and_then(|time| Timestamp::from_second(time.cast_signed()).ok());
        if let Some(time) = time {
            let _ = writeln!(text, "{name}: {}", time.strftime("%Y%m%d%H%M%S"));
        }
    }
    text
}

/// Returns the owner name and the public key. The error is a sentence without a subject.
pub fn parse_public_key_file(text: &str) -> Result<(Name, PublicKey), String> {
    let lines =
        text.trim_start_matches('\u{feff}').lines().map(|line| line.split(';').next().unwrap_or_default());
    let tokens: Vec<&str> =
        lines.flat_map(str::split_whitespace).filter(|token| !["(", ")"].contains(token)).collect();
    let type_index = tokens.iter().position(|token| token.eq_ignore_ascii_case("DNSKEY"));
    let (Some(owner), Some(type_index)) = (tokens.first(), type_index) else {
        return Err("has no DNSKEY record".into());
    };
    let owner = Name::parse(owner, Some(&Name::root()))
        .map_err(|error| format!("has an invalid owner name ({error})"))?;
    let [flags, protocol, algorithm, key @ ..] = &tokens[type_index + 1..] else {
        return Err("has a truncated DNSKEY record".into());
    };

    let parse_number = |token: &str| {
        token
            .parse::<u16>()
            .map_err(|_| format!("has an invalid number `{}` in its DNSKEY record", token.escape_default()))
    };
    let bytes =
        BASE64_STANDARD.decode(key.concat()).map_err(|_| "has a public key that is not valid base64")?;
    let algorithm = match DnssecAlgorithm::ALL
        .into_iter()
        .find(|(_, candidate)| candidate.mnemonic().eq_ignore_ascii_case(algorithm))
    {
        Some((_, algorithm)) => u16::from(algorithm.number()),
        None => parse_number(algorithm)?,
    };

    let header =
        [&parse_number(flags)?.to_be_bytes()[..], &[parse_number(protocol)? as u8, algorithm as u8]].concat();
    Ok((owner, PublicKey::from_rdata(&[&header[..], &bytes].concat())?))
}

/// The error is a sentence without a subject, and never contains key material.
pub fn parse_private_key_file(text: &str, public: PublicKey) -> Result<(DnssecKey, KeyTiming), String> {
    let mut secret = None;
    let mut times = KeyTiming::default();
    for line in text.trim_start_matches('\u{feff}').lines() {
        let Some((name, value)) = line.split_once(':') else { continue };
        let name = name.trim();
        let value = value.trim();
        if name.eq_ignore_ascii_case("PrivateKey") {
            let bytes =
                BASE64_STANDARD.decode(value).map_err(|_| "has a private key that is not valid base64")?;
            let missing = PRIVATE_KEY_LEN.checked_sub(bytes.len());
            // BIND writes an ECDSA key as an integer without leading zeros, so one key in 256 is shorter.
            let missing =
                missing.filter(|count| *count == 0 || public.algorithm == DnssecAlgorithm::EcdsaP256);
            let missing = missing.ok_or("has a private key of the wrong length for its algorithm")?;
            let mut padded = [0; PRIVATE_KEY_LEN];
            padded[missing..].copy_from_slice(&bytes);
            secret = Some(padded);
        } else if let Some((_, field)) =
            times.named_fields_mut().into_iter().find(|(field_name, _)| field_name.eq_ignore_ascii_case(name))
        {
            // BIND adds a readable form in parentheses to some times.
            let token = value.split_whitespace().next().unwrap_or_default();
            let time =
                DateTime::strptime("%Y%m%d%H%M%S", token).and_then(|time| Offset::UTC.to_timestamp(time));
            let time = time.map_err(|_| {
                format!(
                    "has an invalid `{name}` timestamp `{}` (expected a value such as 20261231235959)",
                    token.escape_default()
                )
            })?;
            *field = Some(time.as_second().max(0).cast_unsigned());
        }
    }

    let secret = secret.ok_or("has no `PrivateKey` field")?;
    DnssecKey::from_parts(public, secret)
        .map(|key| (key, times))
        .ok_or_else(|| "does not match the public key in its `.key` file".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::dnssec::key::KSK;

    #[test]
    fn key_files_round_trip() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        for (_, algorithm) in DnssecAlgorithm::ALL {
            let key = DnssecKey::generate(algorithm, KSK, &[]).unwrap();
            let times = KeyTiming {
                created: Some(1_790_000_000),
                inactive: Some(1_800_000_001),
                ..KeyTiming::default()
            };
            let public = format_public_key_file(&origin, key.public_key());
            let private = format_private_key_file(&key, &times);
            let windows = format!("\u{feff}{}", public.replace('\n', "\r\n"));
            for text in [&public, &windows] {
                assert_eq!(parse_public_key_file(text), Ok((origin.clone(), key.public_key().clone())));
            }
            let (parsed_key, parsed_times) =
                parse_private_key_file(&private.replace('\n', "\r\n"), key.public_key().clone()).unwrap();
            assert_eq!((parsed_key.private_key(), parsed_times), (key.private_key(), times));
            let other = DnssecKey::generate(algorithm, KSK, &[]).unwrap();
            let error = parse_private_key_file(&private, other.public_key().clone()).unwrap_err();
            assert_eq!(error, "does not match the public key in its `.key` file");
        }
    }

    #[test]
    fn parses_private_key_without_leading_zeros() {
        let generate = |_| DnssecKey::generate(DnssecAlgorithm::EcdsaP256, KSK, &[]).unwrap();
        let key = (0..).map(generate).find(|key| key.private_key().as_bytes()[0] == 0).unwrap();
        let text = |from: usize| {
            format!("PrivateKey: {}\n", BASE64_STANDARD.encode(&key.private_key().as_bytes()[from..]))
        };
        let read = |text: &str| {
            parse_private_key_file(text, key.public_key().clone())
                .map(|(read, _)| read.private_key().as_bytes() == key.private_key().as_bytes())
        };
        assert_eq!([read(&text(1)), read(&text(0))], [Ok(true), Ok(true)]);
        let other = DnssecKey::generate(DnssecAlgorithm::Ed25519, KSK, &[]).unwrap();
        let error = parse_private_key_file(&text(1), other.public_key().clone()).unwrap_err();
        assert_eq!(error, "has a private key of the wrong length for its algorithm");
    }

    #[test]
    fn parses_dnssec_keygen_output() {
        let text = "; This is a key-signing key, keyid 3613, for example.com.\n; Created: 20200101000000 (Wed Jan  1 00:00:00 2020)\n\
                    example.com. 3600 IN DNSKEY 257 3 15 l02Woi0iS8Aa25FQkUd9RMzZHJp BoRQwAQEX1SxZJA4=\n";
        let (owner, key) = parse_public_key_file(text).unwrap();
        assert_eq!((owner.to_string(), key.key_tag()), ("example.com.".into(), 3613));
        assert_eq!(file_stem(&owner, &key), "Kexample.com.+015+03613");
        let rsa = text.replace(" 15 ", " 8 ");
        assert!(parse_public_key_file(&rsa).unwrap_err().starts_with("uses unsupported algorithm 8;"));
    }

    #[test]
    fn key_state_follows_its_timing() {
        let times = KeyTiming {
            publish: Some(10),
            activate: Some(20),
            inactive: Some(30),
            delete: Some(40),
            ..KeyTiming::default()
        };
        let state_at = |time| (times.is_published(time), times.is_active(time), times.is_cds_published(time));
        let expected = [(9, (false, false, false)), (10, (true, false, false)), (20, (true, true, true))];
        expected.into_iter().for_each(|(time, expected)| assert_eq!(state_at(time), expected, "{time}"));
        assert_eq!((state_at(30), state_at(40)), ((true, false, false), (false, false, false)));
        assert!(KeyTiming::default().is_active(0));
    }
    #[test]
    fn new_and_old_keys_both_sign_when_clock_is_behind() {
        let new = KeyTiming { publish: Some(10), activate: Some(20), ..KeyTiming::default() };
        let old = KeyTiming { inactive: Some(20), delete: Some(40), ..KeyTiming::default() };
        let sign = |now, later| [new, old].map(|times| times.with_early_start(later).is_active(now));
        assert_eq!([sign(5, 5), sign(5, 25), sign(25, 25)], [[false, true], [true, true], [true, false]]);
        assert!(new.with_early_start(25).is_cds_published(5) && !new.with_early_start(15).is_active(5));
    }
}
