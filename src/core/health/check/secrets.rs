//! The secrets of a check, which are loaded from separate files.

use std::sync::Arc;

use crate::base::tls_client::ClientIdentity;

/// The placeholder for the contents of `key_file`.
pub const KEY_PLACEHOLDER: &str = "${KEY}";

/// The contents of a check's `key_file`, `passphrase_file` and `client_key`. The check's other settings keep
/// the placeholder [`KEY_PLACEHOLDER`], so that a message that quotes a setting never reveals the key.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("secrets")]
pub struct CheckSecrets {
    /// The value of [`KEY_PLACEHOLDER`]: a single token of visible ASCII.
    pub key: Option<Arc<str>>,
    /// The SRT passphrase, 10 to 79 bytes.
    pub passphrase: Option<Arc<str>>,
    /// The client certificate for TLS, with its private key.
    pub client_identity: Option<ClientIdentity>,
}

impl CheckSecrets {
    /// Replaces [`KEY_PLACEHOLDER`] in `setting`. Without a key, the placeholder is left as ordinary text.
    pub fn substitute_key(&self, setting: &str) -> String {
        self.key.as_ref().map_or_else(|| setting.into(), |key| setting.replace(KEY_PLACEHOLDER, key))
    }

    /// Replaces the key with [`KEY_PLACEHOLDER`]. Servers echo the name of a stream that they reject, which
    /// may contain the key.
    pub fn redact_key(&self, message: &str) -> String {
        self.key.as_ref().map_or_else(|| message.into(), |key| message.replace(&**key, KEY_PLACEHOLDER))
    }
}
