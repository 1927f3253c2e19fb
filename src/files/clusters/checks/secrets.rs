//! `key_file` and `passphrase_file` of checks, and the settings in which `${KEY}` may stand.

use std::path::PathBuf;

use super::connection::{ClientIdentityFiles, client_identity};
use crate::files::document::{Table, Written};
use crate::files::issue::Issue;
use crate::health::check::{CheckKind, KEY_PLACEHOLDER};

/// The files of a check's secrets.
#[derive(Clone, Debug, Default)]
pub struct SecretFiles {
    /// The file of the key.
    pub key: Option<Written<PathBuf>>,
    /// The file of SRT's passphrase.
    pub passphrase: Option<Written<PathBuf>>,
    /// The files of the client certificate.
    pub client_identity: Option<ClientIdentityFiles>,
}

impl SecretFiles {
    /// The files that hold secrets. A certificate without its key is public.
    pub fn all(&self) -> impl Iterator<Item = &Written<PathBuf>> {
        self.key.iter().chain(&self.passphrase).chain(self.client_identity.iter().map(|files| &files.key))
    }
}

/// Reads the keys that name files of secrets, for kinds that have them.
pub(super) fn secret_files(table: &mut Table<'_>, kind: &CheckKind, issues: &mut Vec<Issue>) -> SecretFiles {
    let client_identity = client_identity(table, kind, issues);
    let (settings, places): (Vec<&String>, _) = match kind {
        CheckKind::Http(http) | CheckKind::Https(http, _) => {
            let values = http.headers.iter().map(|(_, value)| value);
            (values.chain([&http.path]).collect(), "`path` or a value of `headers`")
        }
        CheckKind::Rtmp(rtmp) | CheckKind::Rtmps(rtmp, _) => {
            (rtmp.publish.iter().chain(&rtmp.play).chain([&rtmp.app]).collect(), "`publish`, `play` or `app`")
        }
        CheckKind::Srt(srt) => (srt.publish.iter().chain(&srt.streamid).collect(), "`publish` or `streamid`"),
        _ => return SecretFiles { client_identity, ..SecretFiles::default() },
    };
    let is_used = settings.iter().any(|setting| setting.contains(KEY_PLACEHOLDER));
    let key = table.take("key_file");
    match &key {
        Some(value) if !is_used => {
            let issue = Issue::error(value.key_at.clone(), "the key in `key_file` is used nowhere");
            issues.push(issue.remedy(format!("write `{KEY_PLACEHOLDER}` in {places}")));
        }
        None if is_used && kind.publishes_stream() => table.missing("key_file", issues),
        // A server may expect these very characters.
        None if is_used => {
            let issue =
                Issue::note(table.at().clone(), format!("`{KEY_PLACEHOLDER}` is sent as it is written"));
            issues.push(issue.remedy("name the file of the key in `key_file`"));
        }
        _ => {}
    }
    let passphrase = matches!(kind, CheckKind::Srt(_)).then(|| table.take("passphrase_file")).flatten();
    SecretFiles {
        key: key.and_then(|value| value.path(issues)),
        passphrase: passphrase.and_then(|value| value.path(issues)),
        client_identity,
    }
}
