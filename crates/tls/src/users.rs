//! Certificates that identify Kafka's users.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme};
use x509_parser::asn1_rs::{Tag, ToDer as _};
use x509_parser::x509::AttributeTypeAndValue;

use crate::server::{PeerCertificates, read, read_text};
use crate::{Error, provider};

/// The attributes that have a name in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The authorities that issue the certificates of users. Until their file is read, all certificates are refused.
#[derive(Debug)]
pub struct UserAuthorities {
    file: PathBuf,
    verifier: RwLock<Option<Arc<dyn ClientCertVerifier>>>,
}

impl UserAuthorities {
    /// `file` has the certificates of the authorities as PEM text.
    #[must_use]
    pub fn new(file: PathBuf) -> Arc<Self> {
        Arc::new(Self { file, verifier: RwLock::default() })
    }

    /// Reads the file.
    ///
    /// # Errors
    /// If it cannot be used. The previous authorities then stay.
    pub fn refresh(&self) -> Result<(), Error> {
        let text = read_text(&self.file)?;
        let parse = || {
            let mut roots = RootCertStore::empty();
            for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
                roots.add(certificate?)?;
            }
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider())
                .build()
                .map_err(|_| Error::NoCertificate)
        };
        let verifier = parse().map_err(|error| error.in_file(&self.file))?;
        *self.verifier.write().unwrap_or_else(PoisonError::into_inner) = Some(verifier);
        Ok(())
    }

    /// Settings of a port that requires such a certificate.
    ///
    /// # Errors
    /// If the provider lacks TLS 1.2 or 1.3.
    pub fn server_config(self: Arc<Self>, own: Arc<PeerCertificates>) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(self)
            .with_cert_resolver(own);
        // A resumed session would outlive its certificate and its authority.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

impl ClientCertVerifier for UserAuthorities {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = match &*read(&self.verifier) {
            Some(verifier) => {
                verifier.verify_client_cert(certificate, chain, now).map_err(|error| error.to_string())
            }
            None => Err(format!("{} has not been read", self.file.display())),
        };
        verified.map_err(|cause| {
            rustls::Error::General(format!("{cause}; subject {}", subject(certificate).unwrap_or_default()))
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// The subject of a certificate as Java writes it, by RFC 2253: the last part first, and without spaces between parts.
#[must_use]
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut parts = Vec::new();
    for part in certificate.subject().iter() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    let value = attribute.attr_value();
    let is_text =
        [Tag::PrintableString, Tag::Utf8String, Tag::Ia5String, Tag::T61String].contains(&value.tag());
    let text = match str::from_utf8(value.data) {
        Ok(text) if is_text && keyword.is_some() => escape(text),
        _ => value.to_der_vec().ok()?.iter().fold("#".to_owned(), |text, byte| text + &format!("{byte:02x}")),
    };
    Some(format!("{}={text}", keyword.unwrap_or(&id)))
}

fn escape(text: &str) -> String {
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn subjects_are_reversed_and_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Müller, Inc.");
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 12]), "x");
        params.distinguished_name.push(DnType::CommonName, " a b,O=c ");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(subject(certificate.der()).unwrap(), r"CN=\ a b\,O\=c\ ,2.5.4.12=#0c0178,O=Müller\, Inc.");
        // Refused certificates are parsed for the log.
        for at in 0..certificate.der().len() {
            assert_eq!(subject(&certificate.der()[..at]), None);
            let mut damaged = certificate.der().to_vec();
            damaged[at] ^= 0x82;
            let _any = subject(&damaged);
        }
    }
}
