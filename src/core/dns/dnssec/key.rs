//! DNSSEC keys: their DNSKEY and DS records (RFC 4034 §2, §5), and signing with them (RFC 6605, RFC 8080).

use aws_lc_rs::encoding::AsBigEndian as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha384};

use super::signer::ZoneKey;
use crate::dns::wire::name::Name;

/// Length of a private key in bytes, for all supported algorithms.
pub(crate) const PRIVATE_KEY_LEN: usize = 32;
/// Length of a signature in bytes, for all supported algorithms.
pub(crate) const SIGNATURE_LEN: usize = 64;

/// DNSKEY flags of a zone-signing key (ZSK), which signs only zone data.
pub const ZSK: u16 = 256;
/// DNSKEY flags of a key that the parent's DS record points to: a KSK, or a CSK, which signs everything.
pub const KSK: u16 = 257;

/// A DNSSEC signing algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DnssecAlgorithm {
    /// ECDSA with curve P-256 and SHA-256, which every validator supports.
    #[default]
    EcdsaP256,
    Ed25519,
}

impl DnssecAlgorithm {
    /// All algorithms, with the names used in the configuration and on the command line.
    pub const ALL: [(&str, DnssecAlgorithm); 2] =
        [("ecdsa-p256", DnssecAlgorithm::EcdsaP256), ("ed25519", DnssecAlgorithm::Ed25519)];

    /// Returns the algorithm number used in DNSKEY, DS and RRSIG records.
    pub fn number(self) -> u8 {
        match self {
            DnssecAlgorithm::EcdsaP256 => 13,
            DnssecAlgorithm::Ed25519 => 15,
        }
    }

    /// Returns the algorithm with this number, or `None` if steerdns cannot sign with it.
    pub(crate) fn from_number(number: u8) -> Option<DnssecAlgorithm> {
        DnssecAlgorithm::ALL
            .into_iter()
            .map(|(_, algorithm)| algorithm)
            .find(|candidate| candidate.number() == number)
    }

    /// Returns the algorithm's mnemonic, as used in key files.
    pub fn mnemonic(self) -> &'static str {
        match self {
            DnssecAlgorithm::EcdsaP256 => "ECDSAP256SHA256",
            DnssecAlgorithm::Ed25519 => "ED25519",
        }
    }

    /// Returns the length in bytes of the public key field of a DNSKEY record.
    fn public_key_len(self) -> usize {
        match self {
            DnssecAlgorithm::EcdsaP256 => 64,
            DnssecAlgorithm::Ed25519 => 32,
        }
    }
}

/// A public key, as published in a DNSKEY record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// [`ZSK`] or [`KSK`].
    pub flags: u16,
    pub algorithm: DnssecAlgorithm,
    /// The public key, encoded as its algorithm requires (RFC 6605 §4, RFC 8080 §3).
    pub bytes: Box<[u8]>,
}

impl PublicKey {
    /// Returns the RDATA of the key's DNSKEY record.
    pub(crate) fn to_rdata(&self) -> Box<[u8]> {
        [&self.flags.to_be_bytes()[..], &[3, self.algorithm.number()], &self.bytes].concat().into()
    }

    /// The error says why steerdns cannot use the key, as a sentence without a subject.
    pub(crate) fn from_rdata(rdata: &[u8]) -> Result<PublicKey, String> {
        let [high, low, 3, number, bytes @ ..] = rdata else {
            return Err("has an invalid DNSKEY record".into());
        };
        let flags = u16::from_be_bytes([*high, *low]);
        let Some(algorithm) = DnssecAlgorithm::from_number(*number) else {
            return Err(format!(
                "uses unsupported algorithm {number}; only 13 (ECDSA P-256) and 15 (Ed25519) are supported"
            ));
        };
        if bytes.len() != algorithm.public_key_len() || ![ZSK, KSK].contains(&flags) {
            return Err(
                "has an invalid DNSKEY record: the key length is wrong, or the flags are not 256 or 257"
                    .into(),
            );
        }
        Ok(PublicKey { flags, algorithm, bytes: bytes.into() })
    }

    /// Returns whether this is a KSK or CSK, which the parent's DS record should point to.
    pub fn is_ksk(&self) -> bool {
        self.flags == KSK
    }

    pub fn key_tag(&self) -> u16 {
        compute_key_tag(&self.to_rdata())
    }

    /// Returns the RDATA of a DS record for this key in the zone `origin`.
    pub(crate) fn ds_rdata(&self, origin: &Name, digest: DsDigest) -> Box<[u8]> {
        compute_ds(origin, &self.to_rdata(), digest)
    }

    pub(crate) fn matches_ds(&self, origin: &Name, ds: &[u8]) -> bool {
        is_ds_of_key(origin, ds, &self.to_rdata())
    }
}

/// Compares the RDATA of a DS record and of a DNSKEY record of any algorithm. Always `false` for digest types
/// other than SHA-1, SHA-256 and SHA-384.
pub(crate) fn is_ds_of_key(origin: &Name, ds: &[u8], dnskey: &[u8]) -> bool {
    let digests = [DsDigest::Sha1, DsDigest::Sha256, DsDigest::Sha384];
    let digest = digests.into_iter().find(|digest| ds.get(3) == Some(&(*digest as u8)));
    digest.is_some_and(|digest| *compute_ds(origin, dnskey, digest) == *ds)
}

fn compute_ds(origin: &Name, dnskey: &[u8], digest: DsDigest) -> Box<[u8]> {
    let input = [origin.as_wire(), dnskey].concat();
    let hash = match digest {
        DsDigest::Sha1 => Sha1::digest(input).to_vec(),
        DsDigest::Sha256 => Sha256::digest(input).to_vec(),
        DsDigest::Sha384 => Sha384::digest(input).to_vec(),
    };
    let algorithm = dnskey.get(3).copied().unwrap_or_default();
    let header = [compute_key_tag(dnskey).to_be_bytes(), [algorithm, digest as u8]].concat();
    [header, hash].concat().into()
}

/// RFC 4034 appendix B.
fn compute_key_tag(dnskey: &[u8]) -> u16 {
    let sum: u32 = dnskey.iter().enumerate().fold(0, |sum, (index, byte)| {
        sum + if index % 2 == 0 { u32::from(*byte) << 8 } else { u32::from(*byte) }
    });
    (sum + (sum >> 16)) as u16
}

/// The digest type of a DS record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DsDigest {
    /// SHA-1, which some parents still use.
    Sha1 = 1,
    /// SHA-256, which every parent accepts (RFC 8624 §3.3).
    Sha256 = 2,
    /// SHA-384, for parents that require it.
    Sha384 = 4,
}

/// A private key. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("<redacted>")]
pub(crate) struct PrivateKey([u8; PRIVATE_KEY_LEN]);

impl PrivateKey {
    /// Returns the raw private key, for writing to its key file.
    pub(crate) fn as_bytes(&self) -> &[u8; PRIVATE_KEY_LEN] {
        &self.0
    }
}

/// A DNSSEC key pair that can sign.
#[derive(Debug)]
pub struct DnssecKey {
    public: PublicKey,
    tag: u16,
    private: PrivateKey,
    pair: SigningKeyPair,
}

#[derive(Debug)]
enum SigningKeyPair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// The system's random number generator failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("the system's random number generator failed")]
pub struct RngError;

impl DnssecKey {
    /// Generates a key whose tag differs from those of `existing_keys`, since key files and DS records
    /// identify a key by its tag.
    pub fn generate(
        algorithm: DnssecAlgorithm,
        flags: u16,
        existing_keys: &[ZoneKey],
    ) -> Result<DnssecKey, RngError> {
        loop {
            let key = DnssecKey::generate_random(algorithm, flags)?;
            if existing_keys.iter().all(|existing| existing.key.key_tag() != key.key_tag()) {
                return Ok(key);
            }
        }
    }

    /// Generates a key without checking for key tag collisions.
    fn generate_random(algorithm: DnssecAlgorithm, flags: u16) -> Result<DnssecKey, RngError> {
        let mut secret = [0; PRIVATE_KEY_LEN];
        getrandom::fill(&mut secret).map_err(|_| RngError)?;
        let bytes: Box<[u8]> = match algorithm {
            DnssecAlgorithm::Ed25519 => {
                let pair = Ed25519KeyPair::from_seed_unchecked(&secret).map_err(|_| RngError)?;
                pair.public_key().as_ref().into()
            }
            DnssecAlgorithm::EcdsaP256 => {
                let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).map_err(|_| RngError)?;
                let scalar = pair.private_key().as_be_bytes().map_err(|_| RngError)?;
                secret = scalar.as_ref()[..].try_into().map_err(|_| RngError)?;
                // DNSSEC omits the first byte, which marks the point as uncompressed (RFC 6605 §4).
                pair.public_key().as_ref()[1..].into()
            }
        };
        DnssecKey::from_parts(PublicKey { flags, algorithm, bytes }, secret).ok_or(RngError)
    }

    /// Combines a public and a private key. Returns `None` if they are not a pair.
    pub fn from_parts(public: PublicKey, secret: [u8; PRIVATE_KEY_LEN]) -> Option<DnssecKey> {
        let pair = match public.algorithm {
            DnssecAlgorithm::EcdsaP256 => {
                let uncompressed = [&[4], &*public.bytes].concat();
                let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
                let pair = EcdsaKeyPair::from_private_key_and_public_key(algorithm, &secret, &uncompressed);
                SigningKeyPair::Ecdsa(pair.ok()?)
            }
            DnssecAlgorithm::Ed25519 => SigningKeyPair::Ed25519(
                Ed25519KeyPair::from_seed_and_public_key(&secret, &public.bytes).ok()?,
            ),
        };
        Some(DnssecKey { tag: public.key_tag(), public, private: PrivateKey(secret), pair })
    }

    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    pub fn key_tag(&self) -> u16 {
        self.tag
    }

    pub(crate) fn private_key(&self) -> &PrivateKey {
        &self.private
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Result<[u8; SIGNATURE_LEN], RngError> {
        let signature = match &self.pair {
            SigningKeyPair::Ecdsa(pair) => pair.sign(&SystemRandom::new(), message).map_err(|_| RngError)?,
            SigningKeyPair::Ed25519(pair) => pair.sign(message),
        };
        signature.as_ref().try_into().map_err(|_| RngError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::prelude::{BASE64_STANDARD, Engine as _};

    /// RFC 8080 §6.1: the key tag and the DS record of an Ed25519 key. The P-256 key is only encoded and
    /// decoded.
    #[test]
    fn key_tags_and_ds_records_match_rfc_examples() {
        let p256 = DnssecAlgorithm::EcdsaP256;
        let ed25519 = DnssecAlgorithm::Ed25519;
        let cases = [
            (
                p256,
                "GOjsPo1kFaL8LkuUb8hrYHFZkI+8wAUSRx+gMZJ0zgWOq6ynWPw0Ia6bHzZgZ4w6uGWVsQM/zQbIbYyTNY8HBA==",
                None,
            ),
            (
                ed25519,
                "l02Woi0iS8Aa25FQkUd9RMzZHJpBoRQwAQEX1SxZJA4=",
                Some((3613, "3aa5ab37efce57f737fc1627013fee07bdf241bd10f3b1964ab55c78e79a304b")),
            ),
        ];
        let origin = Name::parse("example.com.", None).unwrap();
        for (algorithm, text, expected) in cases {
            let bytes = BASE64_STANDARD.decode(text).unwrap().into();
            let key = PublicKey { flags: KSK, algorithm, bytes };
            assert_eq!(PublicKey::from_rdata(&key.to_rdata()).as_ref(), Ok(&key));
            let Some((tag, digest)) = expected else { continue };
            let ds = key.ds_rdata(&origin, DsDigest::Sha256);
            assert_eq!((key.key_tag(), &ds[..4]), (tag, &[(tag >> 8) as u8, tag as u8, 15, 2][..]));
            let hex: String = ds[4..].iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, digest);
        }
    }

    #[test]
    fn key_is_rebuilt_only_from_matching_parts() {
        for (_, algorithm) in DnssecAlgorithm::ALL {
            let key = DnssecKey::generate(algorithm, KSK, &[]).unwrap();
            assert!(key.sign(b"a").is_ok());
            let public = key.public_key().clone();
            let secret = *key.private_key().as_bytes();
            assert!(DnssecKey::from_parts(public.clone(), secret).is_some());
            let other = DnssecKey::generate(algorithm, KSK, &[]).unwrap();
            assert!(DnssecKey::from_parts(public, *other.private_key().as_bytes()).is_none());
            let debug = format!("{key:?}");
            let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
            assert!(!debug.contains(&hex) && !debug.contains(&format!("{secret:?}")), "{debug}");
        }
    }
}
