//! The keys with which a probe identifies itself to a listener: `proxy_protocol`, `client_certificate` and `client_key`.

use std::path::PathBuf;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::health::check::{CheckKind, ProxyProtocol};

/// The values of `proxy_protocol`.
const VERSIONS: [(&str, ProxyProtocol); 2] = [("v1", ProxyProtocol::V1), ("v2", ProxyProtocol::V2)];

/// The files of a client certificate.
#[derive(Clone, Debug)]
pub struct ClientIdentityFiles {
    /// The certificate and its chain.
    pub certificate: Written<PathBuf>,
    /// The private key: the certificate's file if `client_key` is not set.
    pub key: Written<PathBuf>,
}

/// Reads `proxy_protocol`, which only kinds that connect over TCP may have.
pub(super) fn proxy_protocol(
    table: &mut Table<'_>,
    kind: &CheckKind,
    issues: &mut Vec<Issue>,
) -> Option<ProxyProtocol> {
    const NAME: &str = "proxy_protocol";
    if !kind.uses_tcp() {
        let (what, remedy) = match kind {
            CheckKind::Composite(_) => {
                ("a combined check opens no connection".into(), "set it on the checks in `of`")
            }
            CheckKind::Dns(_) => ("this `dns` check uses UDP".into(), "add `tcp = true`, or remove it"),
            _ => (format!("a check of kind `{}` opens none", kind.as_str()), "remove it"),
        };
        table.refuse(NAME, &format!("`{NAME}` needs a TCP connection, but {what}"), remedy, issues);
        if !matches!(kind, CheckKind::Dns(_)) {
            return None;
        }
    }
    table.take(NAME)?.word(&VERSIONS, issues)
}

/// Reads `client_certificate` and `client_key`, for kinds that can use TLS.
pub(super) fn client_identity(
    table: &mut Table<'_>,
    kind: &CheckKind,
    issues: &mut Vec<Issue>,
) -> Option<ClientIdentityFiles> {
    let is_web =
        matches!(kind, CheckKind::Hls(_) | CheckKind::Flv(_) | CheckKind::Whip(_) | CheckKind::Grpc(_));
    if kind.tls().is_none() && !is_web {
        return None;
    }
    let (certificate, key) = (table.take("client_certificate"), table.take("client_key"));
    if certificate.is_none() && key.is_some() {
        table.missing("client_certificate", issues);
    }
    let certificate = certificate.and_then(|value| pem_path(&value, issues));
    let key = key.map_or_else(|| certificate.clone(), |value| pem_path(&value, issues));
    Some(ClientIdentityFiles { certificate: certificate?, key: key? })
}

/// The path of a PEM file. Pasted PEM is rejected here, because the error about a missing file would repeat it.
fn pem_path(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Written<PathBuf>> {
    if value.as_text().is_some_and(|text| text.contains("-----BEGIN")) {
        let issue = Issue::error(value.at.clone(), format!("`{}` must be a path, not PEM text", value.key));
        issues.push(issue.remedy("save the text in a file, and name that file here"));
        return None;
    }
    value.path(issues)
}
