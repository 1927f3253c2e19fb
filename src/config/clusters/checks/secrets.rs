//! Parses `key_file` and `passphrase_file` of checks, and validates the use of `${KEY}`.

use std::path::PathBuf;

use super::connection::{ClientIdentityFiles, parse_client_identity};
use crate::diagnostic::Diagnostic;
use crate::document::{SpannedValue, TableReader};
use steerdns_core::health::check::{CheckKind, HttpCheck, KEY_PLACEHOLDER};
use steerdns_core::health::http_resource::{FlvCheck, HlsCheck, HttpResource, WhipCheck};

#[derive(Clone, Debug, Default)]
pub struct CheckSecretFiles {
    pub key: Option<SpannedValue<PathBuf>>,
    pub passphrase: Option<SpannedValue<PathBuf>>,
    pub client_identity: Option<ClientIdentityFiles>,
}

impl CheckSecretFiles {
    /// The client certificate is public, so only its key is included.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &SpannedValue<PathBuf>> {
        self.key.iter().chain(&self.passphrase).chain(self.client_identity.iter().map(|files| &files.key))
    }
}

/// Takes only the keys that this `kind` of check supports.
pub(super) fn parse_secret_files(table: &mut TableReader<'_>, kind: &CheckKind) -> CheckSecretFiles {
    let client_identity = parse_client_identity(table, kind);
    let (settings, allowed_keys): (Vec<&String>, _) = match kind {
        CheckKind::Http(HttpCheck { path, headers, .. })
        | CheckKind::Https(HttpCheck { path, headers, .. }, _)
        | CheckKind::Hls(HlsCheck { resource: HttpResource { path, headers, .. }, .. })
        | CheckKind::Flv(FlvCheck { resource: HttpResource { path, headers, .. }, .. })
        | CheckKind::Whip(WhipCheck { resource: HttpResource { path, headers, .. }, .. }) => {
            let values = headers.iter().map(|(_, value)| value);
            (values.chain([path]).collect(), "`path` or a `headers` value")
        }
        CheckKind::Rtmp(rtmp) | CheckKind::Rtmps(rtmp, _) => {
            (rtmp.publish.iter().chain(&rtmp.play).chain([&rtmp.app]).collect(), "`publish`, `play` or `app`")
        }
        CheckKind::Srt(srt) => (srt.publish.iter().chain(&srt.streamid).collect(), "`publish` or `streamid`"),
        CheckKind::Tcp
        | CheckKind::Tls(..)
        | CheckKind::Grpc(_)
        | CheckKind::Stun
        | CheckKind::Dns(_)
        | CheckKind::Icmp(_)
        | CheckKind::Exec(_)
        | CheckKind::Agent
        | CheckKind::Composite(_) => {
            return CheckSecretFiles { client_identity, ..CheckSecretFiles::default() };
        }
    };

    let is_used = settings.iter().any(|setting| setting.contains(KEY_PLACEHOLDER));
    let key = table.take("key_file");
    match &key {
        Some(value) if !is_used => {
            let diagnostic =
                Diagnostic::error(value.key_span.clone(), "`key_file` is set, but its secret is never used");
            table.report(diagnostic.with_hint(format!("use `{KEY_PLACEHOLDER}` in {allowed_keys}")));
        }
        None if is_used && kind.publishes_stream() && !matches!(kind, CheckKind::Whip(_)) => {
            table.report_missing("key_file")
        }
        // Only a note: the server may expect this literal text.
        None if is_used => {
            let diagnostic = Diagnostic::note(
                table.span().clone(),
                format!("`{KEY_PLACEHOLDER}` is sent literally because `key_file` is not set"),
            );
            table.report(diagnostic.with_hint("set `key_file` to the file that contains the secret"));
        }
        _ => {}
    }

    let passphrase = matches!(kind, CheckKind::Srt(_)).then(|| table.take("passphrase_file")).flatten();
    CheckSecretFiles {
        key: key.and_then(|value| value.parse_path()),
        passphrase: passphrase.and_then(|value| value.parse_path()),
        client_identity,
    }
}
