//! Signs zones (DNSSEC, RFC 4033 to 4035): keys, signatures, and the zone's side of a signed answer.
//!
//! ```text
//! state directory/keys --server::signing--> Signing in the Snapshot: a ZoneSigner for each signed zone; Signatures
//! answer::dnssec   takes the signatures of an answer's RRsets from there
//!                  \--one is missing--> Reply::Later: the cold lane makes it, keeps it, and answers
//! ```
//!
//! [`Signatures`](signatures::Signatures) are found by the content that they sign. So neither a reload nor a verdict costs a signature that
//! was made before, and an answer that was given once is signed as fast as it is copied.

pub mod key;
pub mod key_file;
pub mod pem;
pub mod roll;
pub mod rrset;
pub mod signatures;
pub mod signer;
