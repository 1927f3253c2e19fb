//! SRT passphrase encryption (draft-sharabayko-srt §6): AES-128 in counter mode, with a key that the caller
//! generates and wraps.

use std::num::NonZeroU32;

use aws_lc_rs::cipher::{self, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::key_wrap::{self, AesKek, KeyWrap as _};
use aws_lc_rs::pbkdf2;

use crate::probe::error::ProbeError;

/// The PBKDF2 iteration count (§6.1.4).
const PBKDF2_ROUNDS: NonZeroU32 =
    NonZeroU32::new(2048).expect("the PBKDF2 iteration count should be nonzero");
/// The header of a key material message (§3.2.2): version 1, signature, even key, AES-CTR, SRT, and a salt
/// and key of 16 bytes each.
const KEY_MATERIAL_HEADER: [u8; 16] = [0x12, 0x20, 0x29, 1, 0, 0, 0, 0, 2, 0, 2, 0, 0, 0, 4, 4];

/// The key that wraps stream keys. Deriving it takes milliseconds, so all probes of a check share one.
#[derive(derive_more::Debug)]
#[debug("<redacted>")]
pub(crate) struct WrappingKey {
    /// The half of the salt from which the key is derived.
    salt: [u8; 8],
    key: [u8; 16],
}

/// The encryption key of one stream.
pub(crate) struct StreamKey {
    salt: [u8; 16],
    key: [u8; 16],
    /// The key material message that passes the key to the listener. The listener echoes it if it can unwrap
    /// the key.
    pub(super) key_material: Vec<u8>,
}

impl WrappingKey {
    /// Derives the key with PBKDF2.
    pub(crate) fn new(passphrase: &str, salt: [u8; 8]) -> WrappingKey {
        let mut key = [0; 16];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, PBKDF2_ROUNDS, &salt, passphrase.as_bytes(), &mut key);
        WrappingKey { salt, key }
    }

    /// Generates a random stream key, and wraps it with this key (RFC 3394).
    pub(crate) fn generate_stream_key(&self) -> Result<StreamKey, ProbeError> {
        let key: [u8; 16] = crate::probe::random_bytes()?;
        let mut salt: [u8; 16] = crate::probe::random_bytes()?;
        salt[8..].copy_from_slice(&self.salt);
        let mut wrapped = [0; 24];
        AesKek::new(&key_wrap::AES_128, &self.key)
            .and_then(|wrapping| wrapping.wrap(&key, &mut wrapped))
            .expect("the key wrap buffer should be 8 bytes longer than the key");
        Ok(StreamKey { salt, key, key_material: [&KEY_MATERIAL_HEADER[..], &salt, &wrapped].concat() })
    }
}

impl StreamKey {
    /// Encrypts in place the payload of the SRT data packet with this sequence number (draft-sharabayko-srt
    /// §6.1.2).
    pub(super) fn encrypt(&self, sequence: u32, payload: &mut [u8]) {
        let salt = u128::from_be_bytes(self.salt) & !0xFFFF;
        let counter = (salt ^ u128::from(sequence) << 16).to_be_bytes();
        UnboundCipherKey::new(&cipher::AES_128, &self.key)
            .and_then(EncryptingKey::ctr)
            .and_then(|key| key.less_safe_encrypt(payload, EncryptionContext::Iv128(counter.into())))
            .expect("AES-128 in counter mode should accept any key of 16 bytes, and any payload");
    }
}
