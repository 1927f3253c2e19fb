//! DNSSEC zone signing (RFC 4033 to 4035): keys, signatures, and the zone data for signed answers.
//!
//! ```text
//! keys in the state directory -> SigningState in the Snapshot: a ZoneSigner per signed zone, and the SignatureCache
//! query path                  -> looks up the signatures of an answer's RRsets in the cache
//! cache miss                  -> the query is deferred: the slow path signs, caches the signature, and answers
//! ```
//!
//! The [signature cache](signature_cache::SignatureCache) is keyed by the signed content. Reloads and health
//! changes therefore never invalidate a signature, and an answer that was served before is signed as fast as
//! it is copied.

pub mod key;
pub mod key_file;
pub mod pem;
pub mod rollover;
pub(crate) mod rrset;
pub mod signature_cache;
pub mod signer;
