//! The secrets of a check, which stand in files of their own.

use std::fmt;
use std::sync::Arc;

use crate::base::tls_client::ClientIdentity;

/// The placeholder of the content of `key_file`.
pub const KEY: &str = "${KEY}";

/// The contents of a check's `key_file`, `passphrase_file` and `client_key`. The check's other settings keep the placeholder [`KEY`], so
/// that no message that repeats a setting has the key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CheckSecrets {
    /// What [`KEY`] stands for: one word of visible ASCII.
    pub key: Option<Arc<str>>,
    /// The passphrase of SRT, 10 to 79 octets.
    pub passphrase: Option<Arc<str>>,
    /// The client certificate for TLS, with its private key.
    pub client_identity: Option<ClientIdentity>,
}

impl CheckSecrets {
    /// A setting with the key in place of [`KEY`]. Without a key, the placeholder is ordinary text.
    pub fn filled(&self, setting: &str) -> String {
        self.key.as_ref().map_or_else(|| setting.into(), |key| setting.replace(KEY, key))
    }

    /// A server's words with [`KEY`] in place of the key: servers repeat the name of a stream that they refuse.
    pub fn hidden(&self, words: &str) -> String {
        self.key.as_ref().map_or_else(|| words.into(), |key| words.replace(&**key, KEY))
    }
}

impl fmt::Debug for CheckSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("secrets")
    }
}
