//! Puts the secret from a check's `key_file` into HTTP requests, and keeps it out of messages.

use steerdns_core::base::uri;
use steerdns_core::health::check::{CheckSecrets, KEY_PLACEHOLDER};

/// These show what kind of file a hidden URI refers to.
const VISIBLE_EXTENSIONS: [&str; 4] = [".m3u8", ".ts", ".m4s", ".mp4"];

/// The secret is percent-encoded to preserve `&`, `+` and `#`.
pub(super) fn path_with_key(path: &str, secrets: &CheckSecrets) -> String {
    let Some(key) = &secrets.key else { return path.to_owned() };
    path.replace(KEY_PLACEHOLDER, &form_urlencoded::byte_serialize(key.as_bytes()).collect::<String>())
}

pub(super) fn headers_with_key(
    headers: &[(String, String)],
    secrets: &CheckSecrets,
) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| (name.clone(), secrets.substitute_key(value))).collect()
}

/// Formats a URI that may come from a playlist or a redirect. If the check has a secret, the URI is hidden, because a
/// server can repeat the secret in any encoding.
pub(super) fn display_uri(reference: impl AsRef<[u8]>, secrets: &CheckSecrets) -> String {
    let text = uri::encode_target(reference);
    if secrets.key.is_none() {
        return text;
    }

    let path = text.split('?').next().unwrap_or_default();
    let extension = VISIBLE_EXTENSIONS.into_iter().find(|extension| path.ends_with(extension));
    format!("…{}", extension.unwrap_or_default())
}
