//! Zone signers: select the keys that currently sign each RRset, and produce RRSIG records.

use std::net::SocketAddr;
use std::sync::Arc;

use super::key::{DnssecAlgorithm, DnssecKey, DsDigest, PublicKey, RngError, SIGNATURE_LEN};
use super::key_file::KeyTiming;
use super::rrset::{RrsetFingerprint, RrsetHasher, build_signed_data};
use super::signature_cache::{RrsetSignature, SignatureCache};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::denial::{DenialMethod, remove_type};
use crate::dns::zone::record::{Record, rtype};

/// How long signatures are valid.
const VALIDITY_SECS: u64 = 14 * 86_400;
/// Each signature expires up to this much earlier, so that they are not all renewed at once.
const JITTER_SECS: u64 = 2 * 86_400;
/// A signature with less validity left is renewed. This leaves days of margin for secondaries and for
/// validators with skewed clocks.
pub const RENEW_BEFORE_EXPIRY_SECS: u64 = 5 * 86_400;
/// Once a signature has less than [`RENEW_BEFORE_EXPIRY_SECS`] left, the slow path must renew it. While it
/// has more than this left, query threads keep serving it and defer queries to the slow path during only one
/// second in every [`RENEWAL_PERIOD_SECS`]. That way, few answers are lost when a flood saturates the slow
/// path.
const MIN_SERVED_VALIDITY_SECS: u64 = 86_400;
const RENEWAL_PERIOD_SECS: u64 = 16;
/// How far a signature's inception is backdated. This allows for validators whose clocks are behind, and for
/// this machine's clock being hours ahead after boot if the hardware clock uses local time.
const INCEPTION_BACKDATE_SECS: u64 = 86_400;
/// For this long after a KSK's removal, an operator who edits the DS records may still keep the wrong one.
const ROLLOVER_WATCH_SECS: u64 = 2 * 86_400;
/// The TTL of DNSKEY, CDS and CDNSKEY records.
pub(crate) const DNSKEY_TTL_SECS: u32 = 3600;
/// Length in bytes of the RRSIG RDATA before the signer's name.
const RRSIG_FIXED_LEN: usize = 18;

/// How a zone is signed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SigningPolicy {
    /// The algorithm for new keys.
    pub algorithm: DnssecAlgorithm,
    /// Whether the zone uses a separate KSK and ZSK. Otherwise, a single key signs everything.
    pub has_separate_zsk: bool,
    /// The record type used for denial of existence.
    pub denial_method: DenialMethod,
    /// The parent zone's nameservers to query for DS records. If empty, they are looked up.
    pub parent_servers: Vec<SocketAddr>,
    /// Whether to ask the parent to remove its DS records before the zone goes unsigned (RFC 8078 §4).
    pub withdraw_ds: bool,
}

/// One of a zone's keys, with its timing.
#[derive(Clone, Debug)]
pub struct ZoneKey {
    pub key: Arc<DnssecKey>,
    /// When the key is published, signs and is removed from the zone.
    pub times: KeyTiming,
}

/// The signers of all zones, and their shared signature cache.
#[derive(Debug, Default)]
pub struct SigningState {
    /// The signer of each zone by zone index, or `None` for an unsigned zone. Empty if no zone is signed.
    pub zones: Vec<Option<Arc<ZoneSigner>>>,
    /// The cached signatures of all zones.
    pub cache: Arc<SignatureCache>,
}

impl SigningState {
    #[inline]
    pub fn is_enabled(&self) -> bool {
        !self.zones.is_empty()
    }

    /// Returns the signer for a zone index, or `None` if the zone is unsigned.
    pub fn signer(&self, zone: u32) -> Option<&Arc<ZoneSigner>> {
        self.zones.get(zone as usize)?.as_ref()
    }
}

/// A zone's keys at one point in time, grouped by what they sign.
#[derive(Debug, PartialEq, Eq)]
pub struct ZoneSigner {
    pub origin: Name,
    data_signers: Vec<SigningKey>,
    dnskey_signers: Vec<SigningKey>,
    dnskeys: Vec<Box<[u8]>>,
    cds_keys: Vec<PublicKey>,
    withdraw_ds: bool,
    /// Whether a KSK rollover is in progress or ended recently.
    pub has_recent_rollover: bool,
    /// Identifies the keys that sign zone data, and whether the zone has CDS records, so that outdated denial proofs are not
    /// served from the cache.
    pub salt: u64,
}

/// An active key, and the salt that identifies its signatures in the cache.
#[derive(Clone, Debug)]
pub(crate) struct SigningKey {
    key: Arc<DnssecKey>,
    /// Mixed into the [`RrsetFingerprint`] of each of this key's signatures, since other keys sign the same
    /// RRsets.
    pub salt: u64,
}

impl SigningKey {
    /// Derives the salt from the key's tag, algorithm and public key.
    fn new(key: &Arc<DnssecKey>) -> SigningKey {
        let mut hasher = RrsetHasher::new(0, key.key_tag(), u32::from(key.public_key().algorithm.number()));
        hasher.add_rdata(&key.public_key().bytes);
        SigningKey { key: Arc::clone(key), salt: hasher.finish(0).0 }
    }

    pub(crate) fn public_key(&self) -> &PublicKey {
        self.key.public_key()
    }
}

impl PartialEq for SigningKey {
    /// Compares only the public keys.
    fn eq(&self, other: &SigningKey) -> bool {
        self.key.public_key() == other.key.public_key()
    }
}

impl Eq for SigningKey {}

/// An RRset has no cached signature, and either this thread may not sign or the random number generator
/// failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingSignatureError;

/// The owner, type and TTL of an RRset to be signed, as they appear in the zone.
#[derive(Clone, Copy, Debug)]
pub struct CoveredRrset<'r> {
    /// The [hash](QueryName::hash) of the owner.
    pub owner_hash: u64,
    /// The owner in the zone. For a wildcard match this is `*.example.com.`, although the answer uses the
    /// query name.
    pub owner: &'r Name,
    pub rtype: u16,
    /// The TTL in the zone; an answer may use a lower one.
    pub ttl_secs: u32,
}

/// The RRSIG fields that describe the covered RRset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RrsigFields {
    /// The type covered.
    pub rtype: u16,
    /// The number of labels in the owner, not counting a wildcard's `*` (RFC 4034 §3.1.3).
    pub labels: u8,
    /// The original TTL.
    pub ttl_secs: u32,
}

impl<'r> CoveredRrset<'r> {
    pub fn new(owner: &'r Name, rtype: u16, ttl_secs: u32) -> CoveredRrset<'r> {
        CoveredRrset { owner_hash: QueryName::from_wire(owner.as_wire()).hash(), owner, rtype, ttl_secs }
    }

    fn rrsig_fields(&self) -> RrsigFields {
        let labels = self.owner.label_count() - usize::from(self.owner.is_wildcard());
        RrsigFields { rtype: self.rtype, labels: labels as u8, ttl_secs: self.ttl_secs }
    }
}

impl ZoneSigner {
    /// Selects which of `zone_keys` sign and are published at `unix_secs`. Returns `None` if no key is
    /// active.
    pub fn new(
        origin: &Name,
        zone_keys: &[ZoneKey],
        policy: &SigningPolicy,
        unix_secs: u64,
    ) -> Option<ZoneSigner> {
        let keys_where = |predicate: &dyn Fn(&ZoneKey) -> bool| -> Vec<&Arc<DnssecKey>> {
            zone_keys.iter().filter(|entry| predicate(entry)).map(|entry| &entry.key).collect()
        };
        let active = keys_where(&|entry| entry.times.is_active(unix_secs));

        // RFC 4035 §2.2: every algorithm must sign everything. If an algorithm has no active key for a role,
        // its keys of the other role sign instead.
        let signers_for_role = |is_ksk: bool| -> Vec<SigningKey> {
            let has_role = |key: &PublicKey| key.is_ksk() == is_ksk;
            let has_key_for_role = |algorithm| {
                active.iter().any(|key| key.public_key().algorithm == algorithm && has_role(key.public_key()))
            };
            let signing = active
                .iter()
                .filter(|key| has_role(key.public_key()) || !has_key_for_role(key.public_key().algorithm));
            signing.map(|key| SigningKey::new(key)).collect()
        };
        let data_signers = signers_for_role(false);
        let dnskey_signers = signers_for_role(true);

        let published = keys_where(&|entry| entry.times.is_published(unix_secs));
        let dnskeys = published.into_iter().map(|key| key.public_key().to_rdata()).collect();
        let cds_keys =
            keys_where(&|entry| entry.key.public_key().is_ksk() && entry.times.is_cds_published(unix_secs));
        let cds_keys: Vec<PublicKey> = cds_keys.into_iter().map(|key| key.public_key().clone()).collect();

        let recent_ksks = keys_where(&|entry| {
            entry.key.public_key().is_ksk()
                && entry.times.delete.is_none_or(|time| unix_secs < time + ROLLOVER_WATCH_SECS)
        });

        let has_cds = policy.withdraw_ds || !cds_keys.is_empty();
        let salt = data_signers
            .iter()
            .fold(2 * data_signers.len() as u64 + u64::from(has_cds), |salt, signing_key| {
                salt.rotate_left(1) ^ signing_key.salt
            });
        (!data_signers.is_empty()).then(|| ZoneSigner {
            salt,
            origin: origin.clone(),
            data_signers,
            dnskey_signers,
            dnskeys,
            cds_keys,
            withdraw_ds: policy.withdraw_ds,
            has_recent_rollover: recent_ksks.len() > 1,
        })
    }

    /// Returns the keys that the parent's DS records should point to.
    pub fn cds_keys(&self) -> &[PublicKey] {
        &self.cds_keys
    }

    /// Removes CDS and CDNSKEY from the apex's NSEC or NSEC3 record while the zone has no such records. Returns any other
    /// record unchanged.
    pub(crate) fn omit_absent_cds(&self, record: Record) -> Record {
        let method = match record.rtype {
            _ if self.withdraw_ds || !self.cds_keys.is_empty() => return record,
            rtype::NSEC => DenialMethod::Nsec,
            rtype::NSEC3 => DenialMethod::Nsec3,
            _ => return record,
        };
        if record.owner != method.record_owner(&self.origin, &self.origin) {
            return record;
        }
        [rtype::CDS, rtype::CDNSKEY].into_iter().fold(record, remove_type)
    }

    /// Returns whether any of the DS RDATA in `ds` refers to a key that signs the DNSKEY RRset.
    pub fn matches_any_ds(&self, ds: &[Box<[u8]>]) -> bool {
        self.dnskey_signers
            .iter()
            .any(|signing_key| ds.iter().any(|ds| signing_key.public_key().matches_ds(&self.origin, ds)))
    }

    /// Returns the RDATA of the zone's DNSKEY, CDS, CDNSKEY or NSEC3PARAM records. Empty for other types.
    pub(crate) fn apex_rdatas(&self, rtype: u16) -> Vec<Box<[u8]>> {
        match rtype {
            rtype::DNSKEY => self.dnskeys.clone(),
            // SHA-1, no flags, no iterations, no salt.
            rtype::NSEC3PARAM => vec![[1, 0, 0, 0, 0].into()],
            // RFC 8078 §4.
            rtype::CDS if self.withdraw_ds => vec![[0; 5].into()],
            rtype::CDNSKEY if self.withdraw_ds => vec![[0, 0, 3, 0, 0].into()],
            rtype::CDNSKEY => self.cds_keys.iter().map(PublicKey::to_rdata).collect(),
            rtype::CDS => {
                self.cds_keys.iter().map(|key| key.ds_rdata(&self.origin, DsDigest::Sha256)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the keys that sign RRsets of this type.
    #[inline]
    pub(crate) fn keys_for_type(&self, rtype: u16) -> &[SigningKey] {
        if matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY) {
            &self.dnskey_signers
        } else {
            &self.data_signers
        }
    }

    /// Returns `None` if there is no signature or it is due for renewal. A caller that cannot renew it
    /// (`may_sign`) usually still gets one that has more than a day left.
    #[inline]
    pub(crate) fn cached_signature(
        &self,
        cache: &SignatureCache,
        fingerprint: RrsetFingerprint,
        unix_secs: u64,
        may_sign: bool,
    ) -> Option<RrsetSignature> {
        let is_usable = |cached: &RrsetSignature| {
            let remaining_secs = u64::from(cached.expiration).saturating_sub(unix_secs);
            let can_serve_stale = || {
                !may_sign
                    && remaining_secs > MIN_SERVED_VALIDITY_SECS
                    && !(fingerprint.0 ^ unix_secs).is_multiple_of(RENEWAL_PERIOD_SECS)
            };
            // If the clock was ahead earlier, a signature's inception may be in the future.
            u64::from(cached.inception) <= unix_secs
                && (remaining_secs > RENEW_BEFORE_EXPIRY_SECS || can_serve_stale())
        };
        cache.get(fingerprint).filter(is_usable)
    }

    /// Fails if the random number generator fails and no unexpired signature is cached.
    pub(crate) fn sign_and_cache(
        &self,
        cache: &SignatureCache,
        signing_key: &SigningKey,
        fingerprint: RrsetFingerprint,
        rrset: &CoveredRrset<'_>,
        rdatas: &[&[u8]],
        unix_secs: u64,
    ) -> Result<RrsetSignature, RngError> {
        let expiration =
            (unix_secs + cache.clock_lag_secs() + VALIDITY_SECS - fingerprint.0 % JITTER_SECS) as u32;
        let mut signature = RrsetSignature {
            inception: unix_secs.saturating_sub(INCEPTION_BACKDATE_SECS) as u32,
            expiration,
            bytes: [0; SIGNATURE_LEN],
        };
        let mut header = vec![0; self.rrsig_len() - SIGNATURE_LEN];
        self.write_rrsig_header(&mut header, signing_key, &rrset.rrsig_fields(), &signature);
        let data = build_signed_data(&header, rrset.owner, rrset.rtype, rrset.ttl_secs, rdatas);
        signature.bytes = match signing_key.key.sign(&data) {
            Ok(bytes) => bytes,
            // Without random numbers, keep using the previous signature while it is valid.
            Err(RngError) => {
                let last = cache.get(fingerprint).filter(|last| u64::from(last.expiration) > unix_secs);
                return last.ok_or(RngError);
            }
        };
        cache.insert(fingerprint, signature, unix_secs);
        Ok(signature)
    }

    /// Returns the RDATA length in bytes of this zone's RRSIG records.
    #[inline]
    pub(crate) fn rrsig_len(&self) -> usize {
        RRSIG_FIXED_LEN + self.origin.as_wire().len() + SIGNATURE_LEN
    }

    /// Writes the RDATA of an RRSIG record (RFC 4034 §3.1) up to the signature.
    #[inline]
    fn write_rrsig_header(
        &self,
        out: &mut [u8],
        signing_key: &SigningKey,
        fields: &RrsigFields,
        signature: &RrsetSignature,
    ) {
        let (fixed, origin) = out.split_at_mut(RRSIG_FIXED_LEN);
        fixed[..2].copy_from_slice(&fields.rtype.to_be_bytes());
        fixed[2..4].copy_from_slice(&[signing_key.key.public_key().algorithm.number(), fields.labels]);
        fixed[4..8].copy_from_slice(&fields.ttl_secs.to_be_bytes());
        fixed[8..12].copy_from_slice(&signature.expiration.to_be_bytes());
        fixed[12..16].copy_from_slice(&signature.inception.to_be_bytes());
        fixed[16..].copy_from_slice(&signing_key.key.key_tag().to_be_bytes());
        origin.copy_from_slice(self.origin.as_wire());
    }

    /// Writes the RDATA of an RRSIG record into `out`, which must be [`ZoneSigner::rrsig_len`] bytes long.
    #[inline]
    pub(crate) fn write_rrsig(
        &self,
        out: &mut [u8],
        signing_key: &SigningKey,
        fields: &RrsigFields,
        signature: &RrsetSignature,
    ) {
        let (header, signature_out) = out.split_at_mut(out.len() - SIGNATURE_LEN);
        self.write_rrsig_header(header, signing_key, fields, signature);
        signature_out.copy_from_slice(&signature.bytes);
    }

    /// Returns the RDATA of an RRset's RRSIG records. Fails if a signature is not cached and either
    /// `may_sign` is unset or the random number generator fails.
    pub fn sign_rrset(
        &self,
        cache: &SignatureCache,
        rrset: &CoveredRrset<'_>,
        rdatas: &[&[u8]],
        unix_secs: u64,
        may_sign: bool,
    ) -> Result<Vec<Box<[u8]>>, MissingSignatureError> {
        let mut hasher = RrsetHasher::new(rrset.owner_hash, rrset.rtype, rrset.ttl_secs);
        rdatas.iter().for_each(|rdata| hasher.add_rdata(rdata));
        let rrsig_for = |signing_key: &SigningKey| {
            let fingerprint = hasher.finish(signing_key.salt);
            let cached = self.cached_signature(cache, fingerprint, unix_secs, may_sign);
            let generate =
                || self.sign_and_cache(cache, signing_key, fingerprint, rrset, rdatas, unix_secs).ok();
            let signature =
                cached.or_else(|| if may_sign { generate() } else { None }).ok_or(MissingSignatureError)?;
            let mut rdata = vec![0; self.rrsig_len()];
            self.write_rrsig(&mut rdata, signing_key, &rrset.rrsig_fields(), &signature);
            Ok(rdata.into())
        };
        self.keys_for_type(rrset.rtype).iter().map(rrsig_for).collect()
    }
}
