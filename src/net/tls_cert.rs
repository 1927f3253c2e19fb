//! The TLS certificate of the encrypted listeners, reloaded when its files change.

use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwapOption;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use steerdns_config::text::file_kind::explain_parse_failure;
use steerdns_core::base::cert_expiry;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::tls_client::crypto_provider;

/// The current TLS certificate and the files that it is loaded from.
#[derive(derive_more::Debug)]
#[debug("CertResolver({paths:?})")]
pub struct CertResolver {
    paths: [PathBuf; 2],
    files: Mutex<FileState>,
    /// The current certificate. `None` until the files hold a valid one; all handshakes fail until then.
    current: ArcSwapOption<CertifiedKey>,
}

#[derive(Default)]
struct FileState {
    /// The contents of the files when they were last read.
    contents: [Vec<u8>; 2],
    /// How often they have been read.
    read_count: u64,
    parse_error: Option<String>,
    /// Since when and why the files have been unusable.
    error: Option<(Instant, String)>,
}

impl FileState {
    fn set_error(&mut self, message: Option<String>) {
        let since = self.error.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        self.error = message.map(|message| (since, message));
    }
}

impl CertResolver {
    /// The PEM files are not read until [`CertResolver::reload_if_changed`] is called.
    pub fn new(certificate: PathBuf, key: PathBuf) -> CertResolver {
        CertResolver { paths: [certificate, key], files: Mutex::default(), current: ArcSwapOption::empty() }
    }

    /// Returns whether a new certificate was loaded. After an error, the previous one stays in use. Invalid
    /// contents are reported only once, until the files change.
    pub fn reload_if_changed(&self) -> Result<bool, String> {
        let contents = read_pem_files(&self.paths);
        let mut files = lock_ignore_poison(&self.files);
        let contents = contents.inspect_err(|error| {
            // Only the first read has the privileges of a start, so a restart can still use files that no other read could.
            let needs_privileges =
                files.read_count == 1 && self.paths.iter().all(|path| path.try_exists().unwrap_or(true));
            if !needs_privileges {
                files.set_error(Some(error.clone()));
            }
        })?;

        files.read_count += 1;
        let certified = (files.contents != contents).then(|| parse_certified_key(&self.paths, &contents));
        if let Some(certified) = &certified {
            files.parse_error = certified.as_ref().err().cloned();
        }
        let parse_error = files.parse_error.clone();
        files.set_error(parse_error);
        files.contents = contents;

        let Some(certified) = certified else { return Ok(false) };
        self.current.store(Some(Arc::new(certified?)));
        Ok(true)
    }

    /// Returns for how long and why the files have been unusable, even if an earlier certificate is still in use.
    pub fn file_error(&self) -> Option<(Duration, String)> {
        let files = lock_ignore_poison(&self.files);
        files.error.as_ref().map(|(since, message)| (since.elapsed(), message.clone()))
    }

    pub fn remaining_validity(&self) -> Duration {
        self.leaf_duration(|der| cert_expiry::remaining_validity(der, SystemTime::now()))
    }

    pub fn validity_period(&self) -> Duration {
        self.leaf_duration(cert_expiry::total_lifetime)
    }

    /// Applies `extract` to the DER of the leaf certificate. Returns zero if there is no certificate or no
    /// result.
    fn leaf_duration(&self, extract: impl Fn(&[u8]) -> Option<Duration>) -> Duration {
        let current = self.current.load();
        let certificate = current.as_ref().and_then(|current| current.cert.first());
        certificate.and_then(|der| extract(der)).unwrap_or_default()
    }

    /// The configuration uses this certificate and offers the ALPN `protocols`.
    pub fn build_server_config(self: &Arc<Self>, protocols: &[&[u8]]) -> Result<ServerConfig, String> {
        let stringify = |error: rustls::Error| error.to_string();
        let builder = ServerConfig::builder_with_provider(crypto_provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(stringify)?;
        let resolver = Arc::clone(self) as Arc<dyn ResolvesServerCert>;
        let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        // With session tickets, clients hold the session state, so resumption takes no memory here.
        config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new().map_err(stringify)?;
        Ok(config)
    }
}

impl ResolvesServerCert for CertResolver {
    /// Ignores SNI.
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current.load_full()
    }
}

/// The start of a certificate or key in PEM format (RFC 7468 §2).
const PEM_START: &[u8] = b"-----BEGIN ";

/// Does not parse the files. The error names the one that could not be read.
fn read_pem_files(paths: &[PathBuf; 2]) -> Result<[Vec<u8>; 2], String> {
    let read =
        |path: &PathBuf| fs::read(path).map_err(|error| format!("cannot read `{}`: {error}", path.display()));
    Ok([read(&paths[0])?, read(&paths[1])?])
}

/// Parses the PEM `contents` of the certificate chain and the key, and checks that they match. The paths are
/// only used in error messages.
fn parse_certified_key(
    [certificate, key]: &[PathBuf; 2],
    contents: &[Vec<u8>; 2],
) -> Result<CertifiedKey, String> {
    let file_error =
        |path: &PathBuf, reason: &dyn fmt::Display| format!("cannot load `{}`: {reason}", path.display());
    for (path, bytes) in [certificate, key].into_iter().zip(contents) {
        // The PEM parser skips any text around the data.
        let has_pem_data = bytes.windows(PEM_START.len()).any(|window| window == PEM_START);
        if !has_pem_data {
            let reason = "contains no PEM data; if it is in DER or PKCS #12 form, convert it with `openssl`";
            return Err(format!("`{}` {}", path.display(), explain_parse_failure(bytes, reason)));
        }
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&contents[0]).collect();
    let chain = chain.map_err(|error| file_error(certificate, &error))?;
    if chain.is_empty() {
        return Err(file_error(certificate, &"no PEM certificate found"));
    }
    let private = PrivateKeyDer::from_pem_slice(&contents[1]).map_err(|error| file_error(key, &error))?;
    CertifiedKey::from_der(chain, private, &crypto_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            format!("private key `{}` does not match certificate `{}`", key.display(), certificate.display())
        }
        error => file_error(key, &error),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::*;

    #[test]
    fn changed_files_are_reloaded_and_a_mismatched_pair_keeps_the_previous_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let write = |name: &str, text: String| fs::write(path(name), text).unwrap();
        let generate = || generate_simple_self_signed(["ns1.example.com".to_owned()]).unwrap();
        let [one, other] = [generate(), generate()];
        let write_pair = |CertifiedKey { cert, signing_key }: &CertifiedKey<_>| {
            write("certificate", cert.pem());
            write("key", rcgen::KeyPair::serialize_pem(signing_key));
        };
        write_pair(&one);
        let resolver = CertResolver::new(path("certificate"), path("key"));
        assert_eq!(resolver.reload_if_changed(), Ok(true));
        let current_cert = || resolver.current.load_full().unwrap().cert[0].clone();
        assert_eq!(current_cert(), *one.cert.der());
        assert!(resolver.remaining_validity() > Duration::from_secs(86_400));
        assert_eq!(resolver.reload_if_changed(), Ok(false));

        // The certificate is replaced before its key.
        write("certificate", other.cert.pem());
        let message = resolver.reload_if_changed().unwrap_err();
        assert!(message.contains("does not match certificate"), "{message}");
        assert_eq!(resolver.reload_if_changed(), Ok(false), "the error is reported only once");
        assert_eq!(current_cert(), *one.cert.der());
        write_pair(&other);
        assert_eq!(resolver.reload_if_changed(), Ok(true));
        assert_eq!(current_cert(), *other.cert.der());
    }

    #[test]
    fn file_of_the_wrong_kind_is_reported_unless_it_contains_pem_data() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let load = |certificate: &[u8], key: &[u8]| {
            fs::write(path("certificate"), certificate).unwrap();
            fs::write(path("key"), key).unwrap();
            CertResolver::new(path("certificate"), path("key")).reload_if_changed()
        };
        let CertifiedKey { cert, signing_key } =
            generate_simple_self_signed(["ns1.example.com".to_owned()]).unwrap();
        let certificate = cert.pem();
        let key = signing_key.serialize_pem();
        let message = load(b"<html>Sign in</html>", key.as_bytes()).unwrap_err();
        assert!(message.contains("certificate` is an HTML or XML page"), "{message}");
        let message = load(certificate.as_bytes(), &signing_key.serialize_der()).unwrap_err();
        assert!(message.contains("key` contains no PEM data; if it is in DER"), "{message}");
        let with_headers = format!("HTTP/1.1 200 OK\r\n\r\n{certificate}");
        assert_eq!(load(with_headers.as_bytes(), key.as_bytes()), Ok(true));
    }
}
