//! Parses the keys that identify a probe to the server: `proxy_protocol`, `client_certificate` and
//! `client_key`.

use std::path::PathBuf;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::schema::keywords;
use steerdns_core::health::check::{CheckKind, ProxyProtocol};

/// The files of a client certificate.
#[derive(Clone, Debug)]
pub struct ClientIdentityFiles {
    pub certificate: SpannedValue<PathBuf>,
    /// The private key: the certificate's file if `client_key` is not set.
    pub key: SpannedValue<PathBuf>,
}

/// Parses `proxy_protocol`, which is allowed only for checks that use TCP.
pub(super) fn parse_proxy_protocol(table: &mut TableReader<'_>, kind: &CheckKind) -> Option<ProxyProtocol> {
    const NAME: &str = "proxy_protocol";
    if !kind.uses_tcp() {
        let (reason, hint) = match kind {
            CheckKind::Composite(_) => (
                "a composite check opens no connections".into(),
                "set `proxy_protocol` on the checks listed in `of` instead",
            ),
            CheckKind::Dns(_) => {
                ("this `dns` check uses UDP".into(), "add `tcp = true`, or remove `proxy_protocol`")
            }
            _ => (format!("a check of kind `{}` does not use TCP", kind.as_str()), "remove `proxy_protocol`"),
        };
        table.reject_key(NAME, &format!("`{NAME}` requires a TCP connection, but {reason}"), hint);
        if !matches!(kind, CheckKind::Dns(_)) {
            return None;
        }
    }
    table.take(NAME)?.parse_enum(&keywords::PROXY_VERSIONS)
}

/// Returns `None` if there is no valid certificate path, or if this `kind` of check does not support TLS.
pub(super) fn parse_client_identity(
    table: &mut TableReader<'_>,
    kind: &CheckKind,
) -> Option<ClientIdentityFiles> {
    if !kind.properties().supports_tls {
        return None;
    }
    let certificate = table.take("client_certificate");
    let key = table.take("client_key");
    if certificate.is_none() && key.is_some() {
        table.report_missing("client_certificate");
    }
    let certificate = certificate.and_then(|value| parse_pem_path(&value));
    let key = key.map_or_else(|| certificate.clone(), |value| parse_pem_path(&value));
    Some(ClientIdentityFiles { certificate: certificate?, key: key? })
}

/// Parses the path of a PEM file. Rejects pasted PEM text here, because a "file not found" error would echo
/// it.
fn parse_pem_path(value: &ConfigValue<'_>) -> Option<SpannedValue<PathBuf>> {
    if value.as_str().is_some_and(|text| text.contains("-----BEGIN")) {
        let diagnostic = Diagnostic::error(
            value.span.clone(),
            format!("`{}` must be a file path, not inline PEM data", value.key),
        );
        value.report(diagnostic.with_hint("save the PEM data to a file and use that file's path"));
        return None;
    }
    value.parse_path()
}
