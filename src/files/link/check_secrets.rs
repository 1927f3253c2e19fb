//! The secrets of checks, from the contents of their files.

use std::path::PathBuf;
use std::sync::Arc;

use super::world::World;
use crate::base::tls_client::{ClientIdentity, ClientIdentityError};
use crate::files::clusters::checks::{ClientIdentityFiles, WrittenCheck};
use crate::files::document::Written;
use crate::files::issue::Issue;
use crate::files::read::secrets;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, CheckSecrets, MAX_STREAMID_LEN, StreamSuffix};

/// The secrets of a check. One whose file is unreadable or unfit is absent, and reported.
pub(super) fn check_secrets(written: &WrittenCheck, world: &World, issues: &mut Vec<Issue>) -> CheckSecrets {
    let mut read = |path: &Option<Written<PathBuf>>, secret: fn(&[u8]) -> Result<String, String>| {
        let path = path.as_ref()?;
        let unfit = |what| format!("`{}` {what}", shown(&path.value.to_string_lossy()));
        let secret = secret(world.includes.secrets.get(&path.value)?);
        secret.map_err(|what| issues.push(Issue::error(path.at.clone(), unfit(what)))).ok().map(Arc::from)
    };
    let key = read(&written.secrets.key, secrets::check_key);
    let passphrase = read(&written.secrets.passphrase, secrets::passphrase);
    let identity_files = written.secrets.client_identity.as_ref();
    let client_identity = identity_files.and_then(|files| client_identity(files, world, issues));
    let found = CheckSecrets { key, passphrase, client_identity };
    if let CheckKind::Srt(srt) = &written.check.kind {
        let published =
            srt.publish.as_ref().map(|publish| StreamSuffix::default().srt_stream_id(srt, publish));
        let length =
            published.as_ref().or(srt.streamid.as_ref()).map_or(0, |id| found.substitute_key(id).len());
        if length > MAX_STREAMID_LEN {
            let what = format!(
                "with its key and name the stream id has {length} octets, more than {MAX_STREAMID_LEN}"
            );
            issues.push(Issue::error(written.key.at.clone(), what));
        }
    }
    found
}

/// Parses a client certificate and its key. Files that could not be read were already reported.
fn client_identity(
    ClientIdentityFiles { certificate, key }: &ClientIdentityFiles,
    world: &World,
    issues: &mut Vec<Issue>,
) -> Option<ClientIdentity> {
    let chain_pem = world.includes.certificates.get(&certificate.value)?;
    let key_pem = world.includes.secrets.get(&key.value)?;
    let report = |error| {
        let (file, what, remedy) = match error {
            ClientIdentityError::InvalidCertificate => {
                (certificate, "contains a malformed certificate", "inspect it with `openssl x509 -text`")
            }
            ClientIdentityError::MissingKey => (
                key,
                "contains no unencrypted PEM private key",
                "set `client_key` to the key's file; `openssl pkey` removes a passphrase",
            ),
            ClientIdentityError::UnsupportedKey => (
                key,
                "contains a malformed or unsupported private key",
                "use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
            ),
            ClientIdentityError::KeyMismatch => (
                key,
                "does not contain the private key of `client_certificate`",
                "use the matching key, and put the client's certificate before its chain",
            ),
        };
        let what = format!("`{}` {what}", shown(&file.value.to_string_lossy()));
        issues.push(Issue::error(file.at.clone(), what).remedy(remedy));
    };
    ClientIdentity::parse(chain_pem, key_pem).map_err(report).ok()
}
