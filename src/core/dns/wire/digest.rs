//! SHA-256 digests that are stored in place of data, to recognize the same data later.

use sha2::{Digest as _, Sha256};

/// Returns the first 64 bits of the SHA-256 of the concatenated `parts`. The result is the same on every
/// machine and in every version.
pub fn stable_digest<'p>(parts: impl IntoIterator<Item = &'p [u8]>) -> u64 {
    let mut hash = Sha256::new();
    parts.into_iter().for_each(|part| hash.update(part));
    u64::from_be_bytes(*hash.finalize().first_chunk().expect("the hash has 32 bytes"))
}

/// A secret that clients must present. Only its SHA-256 is stored, and comparisons leak nothing through
/// timing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashedToken([u8; 32]);

impl HashedToken {
    pub fn new(token: &str) -> HashedToken {
        HashedToken(Sha256::digest(token.as_bytes()).into())
    }

    /// Returns whether `presented` is the token. Compares digests, so that timing reveals nothing about the
    /// token.
    pub(crate) fn matches(&self, presented: &str) -> bool {
        *self == HashedToken::new(presented)
    }
}

#[cfg(test)]
mod tests {
    use super::{HashedToken, stable_digest};

    #[test]
    fn token_matches_only_the_exact_value() {
        let token = HashedToken::new("0123456789abcdef");
        assert!(token.matches("0123456789abcdef"));
        assert!(
            !token.matches("0123456789abcdee") && !token.matches("") && !token.matches("0123456789abcdef0")
        );
        assert!(!format!("{token:?}").contains("0123456789abcdef"));
    }

    /// FIPS 180-2 Appendix B.1.
    #[test]
    fn digest_matches_fips_test_vector() {
        assert_eq!(stable_digest([&b"a"[..], b"bc"]), 0xba78_16bf_8f01_cfea);
    }
}
