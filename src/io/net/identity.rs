//! The certificate of the encrypted listeners, which is read again when its files change.
#![allow(clippy::disallowed_methods)] // A shell: it reads the disk and the clock.

use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::base::cert_expiry;
use crate::base::lock::lock_ignore_poison;

/// The certificate in use, and the files that it comes from.
pub struct Identity {
    files: [PathBuf; 2],
    /// What the files held when they were last read.
    last: Mutex<[Vec<u8>; 2]>,
    /// The certificate in use; `None` until the files hold a valid one: no handshake succeeds until then.
    current: ArcSwapOption<CertifiedKey>,
}

impl Identity {
    /// For the files of a certificate with its chain, and of its private key, both as PEM. [`Identity::refresh`] reads them.
    pub fn new(certificate: PathBuf, key: PathBuf) -> Identity {
        Identity { files: [certificate, key], last: Mutex::default(), current: ArcSwapOption::empty() }
    }

    /// Reads the files. Returns whether there is a new certificate.
    ///
    /// # Errors
    /// Why the files cannot be read, or hold no certificate with its key, in a sentence. The last certificate stays in
    /// use. Readable files are an error once, not again until they change.
    pub fn refresh(&self) -> Result<bool, String> {
        let now = octets(&self.files)?;
        let mut last = lock_ignore_poison(&self.last);
        if *last == now {
            return Ok(false);
        }
        let certified = certified(&self.files, &now);
        *last = now;
        self.current.store(Some(Arc::new(certified?)));
        Ok(true)
    }

    /// For how long the certificate is still valid.
    pub fn left(&self) -> Duration {
        self.read(|der| cert_expiry::remaining_validity(der, SystemTime::now()))
    }

    /// For how long the certificate is valid in all.
    pub fn lasts(&self) -> Duration {
        self.read(cert_expiry::total_lifetime)
    }

    /// A term of the certificate; zero: there is none.
    fn read(&self, term: impl Fn(&[u8]) -> Option<Duration>) -> Duration {
        let current = self.current.load();
        let certificate = current.as_ref().and_then(|current| current.cert.first());
        certificate.and_then(|der| term(der)).unwrap_or_default()
    }

    /// The settings of TLS for listeners that speak one of these protocols (ALPN).
    ///
    /// # Errors
    /// A sentence.
    pub fn config(self: &Arc<Self>, protocols: &[&[u8]]) -> Result<ServerConfig, String> {
        let said = |error: rustls::Error| error.to_string();
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(said)?;
        let resolver = Arc::clone(self) as Arc<dyn ResolvesServerCert>;
        let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        // Clients keep the state of their sessions themselves, so that resumption takes no memory here.
        config.ticketer = ring::Ticketer::new().map_err(said)?;
        Ok(config)
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current.load_full()
    }
}

impl fmt::Debug for Identity {
    /// Shows no key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("files", &self.files).finish_non_exhaustive()
    }
}

fn octets(files: &[PathBuf; 2]) -> Result<[Vec<u8>; 2], String> {
    let read = |path: &PathBuf| {
        fs::read(path).map_err(|error| format!("`{}` cannot be read: {error}", path.display()))
    };
    Ok([read(&files[0])?, read(&files[1])?])
}

fn certified([certificate, key]: &[PathBuf; 2], read: &[Vec<u8>; 2]) -> Result<CertifiedKey, String> {
    let wrong = |path: &PathBuf, why: &dyn fmt::Display| format!("`{}`: {why}", path.display());
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read[0]).collect();
    let chain = chain.map_err(|error| wrong(certificate, &error))?;
    if chain.is_empty() {
        return Err(wrong(certificate, &"holds no certificate"));
    }
    let private = PrivateKeyDer::from_pem_slice(&read[1]).map_err(|error| wrong(key, &error))?;
    CertifiedKey::from_der(chain, private, &ring::default_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            format!("`{}` is not the key of the certificate in `{}`", key.display(), certificate.display())
        }
        error => wrong(key, &error),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::*;

    #[test]
    fn changed_files_are_taken_and_files_that_do_not_match_leave_the_last_certificate_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let write = |name: &str, text: String| fs::write(path(name), text).unwrap();
        let made = || generate_simple_self_signed(["ns1.example.com".to_owned()]).unwrap();
        let [one, other] = [made(), made()];
        let keep = |CertifiedKey { cert, signing_key }: &CertifiedKey<_>| {
            write("certificate", cert.pem());
            write("key", rcgen::KeyPair::serialize_pem(signing_key));
        };
        keep(&one);
        let identity = Identity::new(path("certificate"), path("key"));
        assert_eq!(identity.refresh(), Ok(true));
        let shown = || identity.current.load_full().unwrap().cert[0].clone();
        assert_eq!(shown(), *one.cert.der());
        assert!(identity.left() > Duration::from_secs(86_400));
        assert_eq!(identity.refresh(), Ok(false));

        // The certificate is there before its key.
        write("certificate", other.cert.pem());
        let told = identity.refresh().unwrap_err();
        assert!(told.contains("is not the key of the certificate"), "{told}");
        assert_eq!(identity.refresh(), Ok(false), "it is said once");
        assert_eq!(shown(), *one.cert.der());
        keep(&other);
        assert_eq!(identity.refresh(), Ok(true));
        assert_eq!(shown(), *other.cert.der());
    }
}
