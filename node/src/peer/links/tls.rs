//! TLS 1.3 between peers.
//!
//! Each peer makes its own certificate when it starts, and no peer checks the name or the issuer in it. The proofs of
//! the link handshake authenticate both sides instead. They cover a binding: key material that only the two ends of one
//! TLS connection can compute (RFC 8446, section 7.5). An attacker between two peers has a connection to each of them,
//! with different bindings, so both proofs fail.

use std::io;
use std::sync::Arc;

use hcube_tls::rustls::pki_types::ServerName;
use hcube_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use hcube_tls::rustls::{self, Connection, InvalidMessage};
use hcube_tls::tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use hcube_tls::{Authority, link, provider};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::handshake::Error;

/// Label of the binding.
const BINDING_LABEL: &[u8] = b"EXPORTER-hcube-link";
/// The name in the certificates, which is never checked.
const NAME: &str = "peer.hcube.internal";

/// Opens TLS connections in both directions.
#[derive(Clone)]
pub(super) struct PeerTls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

/// A new connection to or from another peer.
#[derive(Debug)]
pub(super) enum LinkStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// A connection that can be read and written.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

impl PeerTls {
    /// Makes a certificate, and the settings of both directions.
    ///
    /// # Errors
    /// If the system has no source of randomness.
    pub fn new() -> Result<Self, hcube_tls::Error> {
        let (chain, key) = Authority::new("hcube link")?.issue(&[NAME.to_owned()])?;
        let certificate = SingleCertAndKey::from(CertifiedKey::from_der(chain, key, &provider())?);
        Ok(Self {
            connector: TlsConnector::from(Arc::new(link::client_config()?)),
            acceptor: TlsAcceptor::from(Arc::new(link::server_config(Arc::new(certificate))?)),
        })
    }
}

/// Starts an outgoing connection, with TLS unless `tls` is `None`. Returns its binding, which is empty in plain text.
///
/// # Errors
/// If the connection or the TLS handshake fails.
pub(super) async fn dial(tls: Option<&PeerTls>, socket: TcpStream) -> Result<(LinkStream, Vec<u8>), Error> {
    let Some(tls) = tls else { return Ok((LinkStream::Plain(socket), Vec::new())) };
    let name = ServerName::try_from(NAME).expect("the name is a DNS name");
    let stream = tls.connector.connect(name, socket).await.map_err(refine)?;
    let binding = stream.get_ref().1.export_keying_material([0; 32], BINDING_LABEL, None)?;
    Ok((LinkStream::Tls(Box::new(stream.into())), binding.to_vec()))
}

/// Starts an incoming connection; see [`dial`].
///
/// # Errors
/// If the connection or the TLS handshake fails.
pub(super) async fn accept(tls: Option<&PeerTls>, socket: TcpStream) -> Result<(LinkStream, Vec<u8>), Error> {
    let Some(tls) = tls else { return Ok((LinkStream::Plain(socket), Vec::new())) };
    let stream = tls.acceptor.accept(socket).await.map_err(refine)?;
    let binding = stream.get_ref().1.export_keying_material([0; 32], BINDING_LABEL, None)?;
    Ok((LinkStream::Tls(Box::new(stream.into())), binding.to_vec()))
}

/// Separates errors of TLS from those of the connection.
fn refine(error: io::Error) -> Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Error::PlainText,
        Some(tls) => Error::Tls(tls.clone()),
        None => Error::Io(error),
    }
}

impl LinkStream {
    /// The stream of bytes, whether encrypted or not.
    pub fn bytes(&mut self) -> &mut dyn ByteStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream,
        }
    }

    /// The socket and the state of its TLS connection.
    pub fn into_parts(self) -> (TcpStream, Option<Connection>) {
        match self {
            Self::Plain(socket) => (socket, None),
            Self::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (socket, tls) = stream.into_inner();
                    (socket, Some(tls.into()))
                }
                TlsStream::Server(stream) => {
                    let (socket, tls) = stream.into_inner();
                    (socket, Some(tls.into()))
                }
            },
        }
    }
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerTls(..)")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::io::copy_bidirectional;
    use tokio::net::TcpListener;

    use super::*;
    use crate::peer::links::handshake;
    use crate::peer::links::handshake::tests::{hello, secret};
    use crate::peer::links::hello::Hello;

    const SECRET: &str = "0123456789abcdef";

    /// Both ends of a TCP connection.
    pub async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (dialer, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        (dialer.unwrap(), accepted.unwrap().0)
    }

    async fn dial_link(tls: Option<&PeerTls>, socket: TcpStream) -> Result<Hello, Error> {
        let (mut stream, binding) = dial(tls, socket).await?;
        handshake::dial(stream.bytes(), &secret(SECRET), &binding, &hello(1)).await
    }

    async fn accept_link(tls: Option<&PeerTls>, socket: TcpStream) -> Result<Hello, Error> {
        let (mut stream, binding) = accept(tls, socket).await?;
        handshake::accept(stream.bytes(), &secret(SECRET), &binding, &hello(2)).await
    }

    #[tokio::test]
    async fn peers_with_different_settings_refuse_each_other() {
        let tls = PeerTls::new().unwrap();
        for encrypted in [Some(&tls), None] {
            let (dialer, acceptor) = sockets().await;
            let (dialed, accepted) =
                tokio::join!(dial_link(encrypted, dialer), accept_link(encrypted, acceptor));
            assert_eq!((dialed.unwrap(), accepted.unwrap()), (hello(2), hello(1)));
        }

        let (dialer, acceptor) = sockets().await;
        let refused = tokio::join!(dial_link(Some(&tls), dialer), accept_link(None, acceptor));
        assert!(matches!(refused, (Err(Error::PlainText), Err(Error::UnexpectedTls))), "{refused:?}");

        let (dialer, acceptor) = sockets().await;
        let refused = tokio::join!(dial_link(None, dialer), accept_link(Some(&tls), acceptor));
        assert!(matches!(refused, (Err(Error::UnexpectedTls), Err(Error::PlainText))), "{refused:?}");
    }

    /// Links two peers through a relay, which ends their TLS connections if it has settings for TLS.
    async fn link_through_relay(relay: Option<&PeerTls>) -> (Result<Hello, Error>, Result<Hello, Error>) {
        let tls = PeerTls::new().unwrap();
        let ((dialer, from_dialer), (to_acceptor, acceptor)) = (sockets().await, sockets().await);
        let relaying = async {
            let (mut from_dialer, _) = accept(relay, from_dialer).await.unwrap();
            let (mut to_acceptor, _) = dial(relay, to_acceptor).await.unwrap();
            // An error means that a peer has closed its connection.
            let _closed = copy_bidirectional(&mut from_dialer.bytes(), &mut to_acceptor.bytes()).await;
        };
        let (dialed, accepted, ()) =
            tokio::join!(dial_link(Some(&tls), dialer), accept_link(Some(&tls), acceptor), relaying);
        (dialed, accepted)
    }

    #[tokio::test]
    async fn an_attacker_cannot_relay_proofs_between_two_tls_connections() {
        let relayed = link_through_relay(None).await;
        assert!(matches!(relayed, (Ok(_), Ok(_))), "{relayed:?}");

        let attacker = PeerTls::new().unwrap();
        let refused = link_through_relay(Some(&attacker)).await;
        // The acceptor closes the connection before it proves anything.
        assert!(matches!(refused, (Err(Error::Io(_)), Err(Error::Proof))), "{refused:?}");
    }
}
