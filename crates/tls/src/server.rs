//! The certificates that a peer serves.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::authority::expires_at;
use crate::client::HTTP_PROTOCOLS;
use crate::provider::ticketer;
use crate::{Authority, Error, pem, provider};

/// A peer renews its certificate after this time.
const RENEW_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Size of a file with certificates or a key at most.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The files that the certificates of a peer come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSource {
    /// Directory with `ca.crt` and `ca.key`, the [`Authority`] of the hypercube, and optionally its
    /// [chain](Authority::with_chain) `ca-chain.crt`.
    pub authority: PathBuf,
    /// Directory with `tls.crt` and `tls.key`, a certificate of the user.
    pub custom: Option<PathBuf>,
    /// The DNS names and IP addresses of the peer.
    pub names: Vec<String>,
}

/// The certificates that a peer serves: its own, which it issues itself in memory, and one of the user.
///
/// The client's server name selects the certificate. [`refresh`](Self::refresh) renews both while connections stay
/// open.
#[derive(Debug)]
pub struct PeerCertificates {
    source: CertificateSource,
    issuer: Mutex<PeerIssuer>,
    own: RwLock<ServedCertificate>,
    custom: RwLock<Option<ServedCertificate>>,
}

/// The authority that issued the certificate in use.
#[derive(Debug)]
struct PeerIssuer {
    authority: Authority,
    issued_at: SystemTime,
}

#[derive(Debug, Clone)]
struct ServedCertificate {
    key: Arc<CertifiedKey>,
    expires_at: SystemTime,
}

impl PeerCertificates {
    /// Reads the authority and issues the peer's certificate.
    ///
    /// An unusable certificate of the user does not keep a peer from starting. [`refresh`](Self::refresh) reports it.
    ///
    /// # Errors
    /// If the files of the authority cannot be used.
    pub fn load(source: CertificateSource) -> Result<Arc<Self>, Error> {
        let authority = read_authority(&source.authority)?;
        let own = RwLock::new(issue(&authority, &source.names)?);
        let custom = RwLock::new(source.custom.as_deref().and_then(|directory| read_custom(directory).ok()));
        let issuer = Mutex::new(PeerIssuer { authority, issued_at: SystemTime::now() });
        Ok(Arc::new(Self { source, issuer, own, custom }))
    }

    /// Reads the files again. Issues a new certificate if the authority has changed or a day has passed.
    ///
    /// Returns what cannot be used. The previous certificate then stays in use.
    #[must_use]
    pub fn refresh(&self) -> Vec<Error> {
        [self.refresh_own(), self.refresh_custom()].into_iter().filter_map(Result::err).collect()
    }

    /// The certificates in use, each with its end.
    #[must_use]
    pub fn expiries(&self) -> Vec<(&'static str, SystemTime)> {
        let custom = read(&self.custom).as_ref().map(|custom| ("custom", custom.expires_at));
        [Some(("peer", read(&self.own).expires_at)), custom].into_iter().flatten().collect()
    }

    /// Settings of an HTTP port: TLS 1.2 and 1.3, HTTP/1.1 and HTTP/2.
    ///
    /// # Errors
    /// If the system has no source of randomness.
    pub fn http_config(self: &Arc<Self>) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::<Self>::clone(self));
        config.alpn_protocols = HTTP_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        // Clients resume sessions without any memory of the peer.
        config.ticketer = ticketer()?;
        Ok(config)
    }

    fn refresh_own(&self) -> Result<(), Error> {
        let mut issuer = self.issuer.lock().unwrap_or_else(PoisonError::into_inner);
        let (changed, problem) = match read_authority(&self.source.authority) {
            Ok(authority) => ((!authority.is_same(&issuer.authority)).then_some(authority), None),
            Err(error) => (None, Some(error)),
        };
        // An error means that the clock was set back, so the certificate may not be valid yet.
        let is_recent = issuer.issued_at.elapsed().is_ok_and(|age| age < RENEW_AFTER);
        if changed.is_some() || !is_recent {
            let own = issue(changed.as_ref().unwrap_or(&issuer.authority), &self.source.names)?;
            *self.own.write().unwrap_or_else(PoisonError::into_inner) = own;
            issuer.issued_at = SystemTime::now();
        }
        if let Some(authority) = changed {
            issuer.authority = authority;
        }
        problem.map_or(Ok(()), Err)
    }

    fn refresh_custom(&self) -> Result<(), Error> {
        let Some(directory) = &self.source.custom else { return Ok(()) };
        let custom = read_custom(directory)?;
        *self.custom.write().unwrap_or_else(PoisonError::into_inner) = Some(custom);
        Ok(())
    }
}

impl ResolvesServerCert for PeerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let custom = read(&self.custom);
        let custom =
            custom.as_ref().filter(|custom| hello.server_name().is_some_and(|name| custom.is_for(name)));
        Some(custom.map_or_else(|| Arc::clone(&read(&self.own).key), |custom| Arc::clone(&custom.key)))
    }
}

impl ServedCertificate {
    fn new(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Result<Self, Error> {
        let expires_at = expires_at(chain.first().ok_or(Error::NoCertificate)?)?;
        Ok(Self { key: Arc::new(CertifiedKey::from_der(chain, key, &provider())?), expires_at })
    }

    /// Whether this certificate of the user is the one for a server name.
    ///
    /// Clients inside a Kubernetes cluster trust only the authority of the hypercube. Services therefore keep the
    /// peer's own certificate, even if their names are in this one as well.
    fn is_for(&self, name: &str) -> bool {
        if name.ends_with(".svc") || name.contains(".svc.") {
            return false;
        }
        let certificate = self.key.end_entity_cert().and_then(ParsedCertificate::try_from);
        let (Ok(certificate), Ok(name)) = (certificate, ServerName::try_from(name)) else { return false };
        verify_server_name(&certificate, &name).is_ok()
    }
}

fn issue(authority: &Authority, names: &[String]) -> Result<ServedCertificate, Error> {
    let (chain, key) = authority.issue(names)?;
    ServedCertificate::new(chain, key)
}

fn read_authority(directory: &Path) -> Result<Authority, Error> {
    let (path, certificates, key) = read_pair(directory, "ca")?;
    let authority = Authority::from_pem(&certificates, &key).map_err(|error| error.in_file(path))?;
    let path = directory.join("ca-chain.crt");
    if !path.exists() {
        return Ok(authority);
    }
    authority.with_chain(&read_text(&path)?).map_err(|error| error.in_file(path))
}

fn read_custom(directory: &Path) -> Result<ServedCertificate, Error> {
    let (path, certificates, key) = read_pair(directory, "tls")?;
    let parse = || {
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(certificates.as_bytes()).collect::<Result<_, _>>()?;
        ServedCertificate::new(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)
    };
    parse().map_err(|error: Error| error.in_file(path))
}

/// Reads `NAME.crt` and `NAME.key`. Returns the path of the first one, and both texts.
fn read_pair(directory: &Path, name: &str) -> Result<(PathBuf, String, String), Error> {
    let path = |extension| directory.join(name).with_extension(extension);
    Ok((path("crt"), read_text(&path("crt"))?, read_text(&path("key"))?))
}

pub(crate) fn read_text(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|source| Error::Read { path: path.to_owned(), source })?;
    pem::normalize(&bytes).map_err(|error| error.in_file(path))
}

pub(crate) fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_renewed_after_a_day_or_when_the_clock_was_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("hcube").unwrap();
        std::fs::write(dir.path().join("ca.crt"), authority.certificates_pem()).unwrap();
        std::fs::write(dir.path().join("ca.key"), authority.key_pem()).unwrap();
        let names = vec!["localhost".to_owned()];
        let source = CertificateSource { authority: dir.path().to_owned(), custom: None, names };
        let peer = PeerCertificates::load(source).unwrap();
        let is_renewed_when_issued_at = |time: SystemTime| {
            peer.issuer.lock().unwrap().issued_at = time;
            let before = Arc::clone(&read(&peer.own).key);
            assert!(peer.refresh().is_empty());
            read(&peer.own).key.cert != before.cert
        };
        let now = SystemTime::now();
        let minute = Duration::from_secs(60);
        assert!(!is_renewed_when_issued_at(now));
        assert!(!is_renewed_when_issued_at(now - RENEW_AFTER + minute));
        assert!(is_renewed_when_issued_at(now - RENEW_AFTER));
        assert!(is_renewed_when_issued_at(now + minute));
        // A damaged authority does not prevent the renewal.
        std::fs::write(dir.path().join("ca.key"), "").unwrap();
        peer.issuer.lock().unwrap().issued_at = now - RENEW_AFTER;
        let before = Arc::clone(&read(&peer.own).key);
        assert_eq!(peer.refresh().len(), 1);
        assert_ne!(read(&peer.own).key.cert, before.cert);
    }
}
