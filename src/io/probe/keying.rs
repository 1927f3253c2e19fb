//! SRT's encryption with a passphrase (draft-sharabayko-srt §6): AES-128 in counter mode, under a key that the caller draws and wraps.

use std::num::NonZeroU32;

use aes::Aes128;
use aes::cipher::{KeyInit, KeyIvInit, StreamCipher};
use aes_kw::KwAes128;
use ring::pbkdf2;

use super::fault::Fault;

/// The rounds of PBKDF2 (§6.1.4).
const ROUNDS: NonZeroU32 = NonZeroU32::new(2048).expect("it is not 0");
/// The head of a key material message (§3.2.2): version 1, the signature, the even key, AES-CTR, SRT, and salt and key of four words each.
const HEAD: [u8; 16] = [0x12, 0x20, 0x29, 1, 0, 0, 0, 0, 2, 0, 2, 0, 0, 0, 4, 4];

/// The key that wraps the keys of streams. Deriving it takes milliseconds, so all probes of a check share one.
pub(super) struct WrappingKey {
    /// The half of the salt from which the key is derived.
    salt: [u8; 8],
    key: [u8; 16],
}

/// The key of one stream.
pub(super) struct StreamKey {
    salt: [u8; 16],
    key: [u8; 16],
    /// The key material message that hands the key to the listener, which sends it back if it could unwrap the key.
    pub(super) message: Vec<u8>,
}

impl WrappingKey {
    /// Derives the key from a passphrase and a random salt.
    pub(super) fn new(passphrase: &str, salt: [u8; 8]) -> WrappingKey {
        let mut key = [0; 16];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, ROUNDS, &salt, passphrase.as_bytes(), &mut key);
        WrappingKey { salt, key }
    }

    /// Draws the key of a stream, and wraps it (RFC 3394).
    pub(super) fn stream_key(&self) -> Result<StreamKey, Fault> {
        let (mut salt, key): ([u8; 16], [u8; 16]) = (super::random()?, super::random()?);
        salt[8..].copy_from_slice(&self.salt);
        let mut wrapped = [0; 24];
        let wrapping = KwAes128::new(&self.key.into());
        wrapping.wrap_key(&key, &mut wrapped).expect("a wrapped key is eight octets longer");
        Ok(StreamKey { salt, key, message: [&HEAD[..], &salt, &wrapped].concat() })
    }
}

impl std::fmt::Debug for WrappingKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a secret")
    }
}

impl StreamKey {
    /// Encrypts the payload of the data packet with this sequence number (§6.1.2).
    pub(super) fn encrypt(&self, sequence: u32, payload: &mut [u8]) {
        let salt = u128::from_be_bytes(self.salt) & !0xFFFF;
        let counter = (salt ^ u128::from(sequence) << 16).to_be_bytes();
        ctr::Ctr128BE::<Aes128>::new(&self.key.into(), &counter.into()).apply_keystream(payload);
    }
}
