//! Parses the secrets of health checks from the contents of their files.

use std::path::PathBuf;
use std::sync::Arc;

use super::parsed_config::ParsedConfig;
use crate::clusters::checks::{ClientIdentityFiles, RawCheck};
use crate::diagnostic::Diagnostic;
use crate::document::SpannedValue;
use crate::read::{secrets, unusable_file_error};
use steerdns_core::base::tls_client::{ClientIdentity, ClientIdentityError};
use steerdns_core::health::check::{CheckKind, CheckSecrets, MAX_STREAMID_LEN, StreamSuffix};

/// A secret whose file is unreadable or invalid is reported and omitted.
pub(super) fn resolve_check_secrets(
    raw: &RawCheck,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> CheckSecrets {
    let mut read = |path: &Option<SpannedValue<PathBuf>>, parse: fn(&[u8]) -> Result<String, String>| {
        config.includes.parse_secret(path.as_ref()?, parse, diagnostics).map(Arc::from)
    };
    let key = read(&raw.secrets.key, secrets::parse_check_key);
    let passphrase = read(&raw.secrets.passphrase, secrets::parse_srt_passphrase);
    let identity_files = raw.secrets.client_identity.as_ref();
    let client_identity = identity_files.and_then(|files| parse_client_identity(files, config, diagnostics));
    let resolved = CheckSecrets { key, passphrase, client_identity };
    if let CheckKind::Srt(srt) = &raw.check.kind {
        let published =
            srt.publish.as_ref().map(|publish| StreamSuffix::default().srt_stream_id(srt, publish));
        let length =
            published.as_ref().or(srt.streamid.as_ref()).map_or(0, |id| resolved.substitute_key(id).len());
        if length > MAX_STREAMID_LEN {
            let message = format!(
                "the SRT stream ID, including the key and stream name, is {length} bytes long, but the \
                 maximum is {MAX_STREAMID_LEN}"
            );
            diagnostics.push(Diagnostic::error(raw.key.span.clone(), message));
        }
    }
    resolved
}

/// Reports a certificate and key that are invalid or do not match. Unreadable files have already been
/// reported.
fn parse_client_identity(
    ClientIdentityFiles { certificate, key }: &ClientIdentityFiles,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ClientIdentity> {
    let chain_pem = config.includes.certificates.get(&certificate.value)?;
    let key_pem = config.includes.secrets.get(&key.value)?;
    let report = |error| {
        let (file, message, hint) = match error {
            ClientIdentityError::InvalidCertificate => {
                (certificate, "contains a malformed certificate", "inspect it with `openssl x509 -text`")
            }
            ClientIdentityError::MissingKey => (
                key,
                "contains no unencrypted PEM private key",
                "set `client_key` to the path of the private key; if the key is encrypted, remove its \
                 passphrase with `openssl pkey`",
            ),
            ClientIdentityError::UnsupportedKey => (
                key,
                "contains a malformed or unsupported private key",
                "use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
            ),
            ClientIdentityError::KeyMismatch => (
                key,
                "does not contain the private key of `client_certificate`",
                "use the private key that matches the certificate; if the certificate file contains a chain, put \
                 the client certificate first",
            ),
        };
        let bytes: &[u8] = if file.value == key.value { key_pem } else { chain_pem };
        diagnostics.push(unusable_file_error(file, bytes, message, hint));
    };
    ClientIdentity::parse(chain_pem, key_pem).map_err(report).ok()
}
