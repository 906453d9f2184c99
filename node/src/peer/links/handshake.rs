//! The handshake of a link: each side proves that it knows the cluster secret, and authenticates its hello.
//!
//! ```text
//! dialer   -> acceptor   "HCUBELNK", version u32, nonce of 32 bytes
//! acceptor -> dialer     the same, with its own nonce
//! dialer   -> acceptor   length u16 and bytes of its hello, proof of 32 bytes
//! acceptor -> dialer     length u16 and bytes of its hello, proof of 32 bytes
//! ```
//!
//! A proof is HMAC-SHA256 (RFC 2104, FIPS 180-4) under the secret over the prover's role, the version, both nonces,
//! the binding of the TLS connection (empty in plain text), the dialer's hello and, in the acceptor's proof, the
//! acceptor's hello. The role prevents reflection of a proof to its sender, the nonces prevent replay, and the binding
//! prevents an attacker from relaying proofs between two TLS connections. The acceptor reveals nothing about itself
//! before the dialer's proof is valid. All lengths are bounded, and nothing is decoded before its proof is checked.
//!
//! A peer with TLS and one without refuse each other. An acceptor without TLS replies with its magic, so that the
//! dialer can report why.

use std::io;

use bytes::Bytes;
use hcube_core::codec::DecodeError;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::hello::{self, Hello};
use crate::peer::config::Secret;

const MAGIC: &[u8; 8] = b"HCUBELNK";
const VERSION: u32 = 1;
const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;
const OPENING_BYTES: usize = 8 + 4 + NONCE_BYTES;
/// First bytes of TLS connections: the content types "alert" and "handshake" (RFC 8446, section 5.1).
const TLS_CONTENT_TYPES: [u8; 2] = [21, 22];

type Nonce = [u8; NONCE_BYTES];

/// Errors of the handshake.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The connection failed or was closed.
    #[error("connection closed: {0}")]
    Io(#[from] io::Error),
    /// The other side is not a peer, or uses another version.
    #[error("the other side is not an hcube peer with link protocol version {VERSION}")]
    Version,
    /// The other side uses TLS, but this node does not.
    #[error("the other side uses TLS, but this peer has no TLS directory; give one to all peers or to none")]
    UnexpectedTls,
    /// The other side does not use TLS, but this node does.
    #[error(
        "the other side does not use TLS, but this peer has a TLS directory; give one to all peers or to none"
    )]
    PlainText,
    /// TLS failed.
    #[error("TLS failed: {0}")]
    Tls(#[from] hcube_tls::rustls::Error),
    /// The other side has another cluster secret, or something between both peers terminates TLS.
    #[error(
        "the other side has another cluster secret, or a proxy between the peers terminates TLS; \
         all peers need the same secret file and direct connections"
    )]
    Proof,
    /// The hello is too long.
    #[error("the hello of the other side is too long: {0} bytes")]
    Length(usize),
    /// The proof is valid, but the hello cannot be decoded. The other side may be a newer version.
    #[error("cannot decode the hello of the other side: {0}")]
    Hello(#[from] DecodeError),
}

#[derive(Clone, Copy)]
enum Role {
    Dialer,
    Acceptor,
}

/// Performs the handshake on an outgoing connection. Returns the hello of the other side. `binding` identifies the TLS
/// connection; it is empty in plain text.
pub(super) async fn dial<S>(
    stream: &mut S,
    secret: &Secret,
    binding: &[u8],
    ours: &Hello,
) -> Result<Hello, Error>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    let nonce = fresh_nonce();
    send(stream, &opening(&nonce)).await?;
    let theirs = read_opening(stream).await?;
    let transcript = Transcript { dialer: nonce, acceptor: theirs, binding };
    let own = ours.encode();
    let secret = secret.primary();
    let proof = transcript.proof(secret, Role::Dialer, &[&own]).finalize().into_bytes();
    send_hello(stream, &own, &proof).await?;
    let (hello, proof) = read_hello(stream).await?;
    transcript
        .proof(secret, Role::Acceptor, &[&own, &hello])
        .verify_slice(&proof)
        .map_err(|_wrong| Error::Proof)?;
    Ok(Hello::decode(hello)?)
}

/// Performs the handshake on an incoming connection; see [`dial`].
pub(super) async fn accept<S>(
    stream: &mut S,
    secret: &Secret,
    binding: &[u8],
    ours: &Hello,
) -> Result<Hello, Error>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    let theirs = match read_opening(stream).await {
        Err(Error::UnexpectedTls) => {
            send(stream, MAGIC).await?;
            return Err(Error::UnexpectedTls);
        }
        opening => opening?,
    };
    let nonce = fresh_nonce();
    send(stream, &opening(&nonce)).await?;
    let transcript = Transcript { dialer: theirs, acceptor: nonce, binding };
    let (hello, proof) = read_hello(stream).await?;
    // During a rotation of the secret, the dialer may use the old or the new one.
    let proves =
        |secret: &&[u8]| transcript.proof(secret, Role::Dialer, &[&hello]).verify_slice(&proof).is_ok();
    let secret = secret.accepted().find(proves).ok_or(Error::Proof)?;
    let own = ours.encode();
    let proof = transcript.proof(secret, Role::Acceptor, &[&hello, &own]).finalize().into_bytes();
    send_hello(stream, &own, &proof).await?;
    Ok(Hello::decode(hello)?)
}

struct Transcript<'b> {
    dialer: Nonce,
    acceptor: Nonce,
    binding: &'b [u8],
}

impl Transcript<'_> {
    fn proof(&self, secret: &[u8], role: Role, hellos: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
        mac.update(match role {
            Role::Dialer => b"hcube link, dialer\0",
            Role::Acceptor => b"hcube link, acceptor\0",
        });
        mac.update(&VERSION.to_le_bytes());
        mac.update(&self.dialer);
        mac.update(&self.acceptor);
        for part in [&self.binding].into_iter().chain(hellos) {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }
}

fn fresh_nonce() -> Nonce {
    rand::random()
}

fn opening(nonce: &Nonce) -> Vec<u8> {
    [MAGIC.as_slice(), &VERSION.to_le_bytes(), nonce].concat()
}

async fn read_opening<S: AsyncRead + Unpin + ?Sized>(stream: &mut S) -> Result<Nonce, Error> {
    let mut raw = [0; OPENING_BYTES];
    // A TLS alert is shorter than an opening.
    stream.read_exact(&mut raw[..1]).await?;
    if TLS_CONTENT_TYPES.contains(&raw[0]) {
        return Err(Error::UnexpectedTls);
    }
    stream.read_exact(&mut raw[1..]).await?;
    let (head, nonce) = raw.split_last_chunk::<NONCE_BYTES>().ok_or(Error::Version)?;
    if head[..MAGIC.len()] != MAGIC[..] || head[MAGIC.len()..] != VERSION.to_le_bytes() {
        return Err(Error::Version);
    }
    Ok(*nonce)
}

async fn send<S: AsyncWrite + Unpin + ?Sized>(stream: &mut S, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn send_hello<S: AsyncWrite + Unpin + ?Sized>(
    stream: &mut S,
    hello: &[u8],
    proof: &[u8],
) -> Result<(), Error> {
    let length = u16::try_from(hello.len()).map_err(|_| Error::Length(hello.len()))?;
    Ok(send(stream, &[&length.to_le_bytes(), hello, proof].concat()).await?)
}

async fn read_hello<S: AsyncRead + Unpin + ?Sized>(
    stream: &mut S,
) -> Result<(Bytes, [u8; PROOF_BYTES]), Error> {
    let length = usize::from(stream.read_u16_le().await?);
    if length > hello::BYTES_MAX {
        return Err(Error::Length(length));
    }
    let mut hello = vec![0; length];
    stream.read_exact(&mut hello).await?;
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    Ok((hello.into(), proof))
}

#[cfg(test)]
pub(super) mod tests {
    use hcube_core::ids::{ClusterId, Incarnation, NodeId};
    use hcube_log::identity::MemberIdentity;
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    pub fn secret(text: &str) -> Secret {
        Secret::new(text.as_bytes()).unwrap()
    }

    pub fn hello(node: u64) -> Hello {
        let member = MemberIdentity { cluster: ClusterId(5), node: NodeId(node) };
        Hello {
            feature_level: 1,
            incarnation: Incarnation(node.into()),
            member: Some(member),
            address: "127.0.0.1:8100".to_owned(),
        }
    }

    #[tokio::test]
    async fn each_side_receives_the_hello_of_the_other() {
        let (mut dialer, mut acceptor) = duplex(1024);
        let secret = secret("0123456789abcdef");
        let (one, two) = (hello(1), hello(2));
        let (at_dialer, at_acceptor) =
            tokio::join!(dial(&mut dialer, &secret, &[], &one), accept(&mut acceptor, &secret, &[], &two));
        assert_eq!((at_dialer.unwrap(), at_acceptor.unwrap()), (two, one));
    }

    #[tokio::test]
    async fn peers_connect_during_a_secret_rotation() {
        let (old, new) = ("0123456789abcdef", "fedcba9876543210");
        let (both, turned) = (format!("{old}\n{new}"), format!("{new}\n{old}"));
        for (one, two, expected) in [
            (old, both.as_str(), true),
            (&both, old, true),
            (&both, &turned, true),
            (&turned, &both, true),
            (&turned, new, true),
            (new, &turned, true),
            // Two rotations at once are not supported.
            (&turned, old, false),
            (new, &both, true),
            (&both, new, false),
        ] {
            let (mut dialer, mut acceptor) = duplex(1024);
            let (at_dialer, at_acceptor) = (secret(one), secret(two));
            let accepting =
                tokio::spawn(async move { accept(&mut acceptor, &at_acceptor, &[], &hello(2)).await });
            let dialed = dial(&mut dialer, &at_dialer, &[], &hello(1)).await;
            assert_eq!(dialed.is_ok(), expected, "{one:?} to {two:?}");
            assert_eq!(accepting.await.unwrap().is_ok(), expected);
        }
    }

    #[tokio::test]
    async fn acceptor_sends_no_hello_to_a_dialer_with_a_wrong_secret() {
        let (mut dialer, mut acceptor) = duplex(1024);
        let accepting =
            tokio::spawn(
                async move { accept(&mut acceptor, &secret("0123456789abcdef"), &[], &hello(2)).await },
            );
        dialer.write_all(&opening(&[1; NONCE_BYTES])).await.unwrap();
        dialer.write_all(&[&[4, 0][..], b"what", &[9; PROOF_BYTES]].concat()).await.unwrap();
        let mut received = Vec::new();
        dialer.read_to_end(&mut received).await.unwrap();
        assert_eq!(received.len(), OPENING_BYTES);
        assert!(matches!(accepting.await.unwrap(), Err(Error::Proof)));
    }

    #[tokio::test]
    async fn dialer_refuses_an_acceptor_with_a_wrong_secret() {
        let (mut dialer, mut acceptor) = duplex(1024);
        tokio::spawn(async move {
            let theirs = read_opening(&mut acceptor).await.unwrap();
            acceptor.write_all(&opening(&[3; NONCE_BYTES])).await.unwrap();
            let (hello, _) = read_hello(&mut acceptor).await.unwrap();
            let transcript = Transcript { dialer: theirs, acceptor: [3; NONCE_BYTES], binding: &[] };
            let wrong = secret("fedcba9876543210");
            let proof =
                transcript.proof(wrong.primary(), Role::Acceptor, &[&hello, &hello]).finalize().into_bytes();
            send_hello(&mut acceptor, &hello, &proof).await.unwrap();
        });
        let result = dial(&mut dialer, &secret("0123456789abcdef"), &[], &hello(1)).await;
        assert!(matches!(result, Err(Error::Proof)));
    }

    #[tokio::test]
    async fn a_reflected_proof_is_refused() {
        // An attacker without the secret echoes the dialer's own messages.
        let (mut dialer, mut mirror) = duplex(1024);
        tokio::spawn(async move {
            let mut raw = [0; OPENING_BYTES];
            mirror.read_exact(&mut raw).await.unwrap();
            mirror.write_all(&raw).await.unwrap();
            let (hello, proof) = read_hello(&mut mirror).await.unwrap();
            send_hello(&mut mirror, &hello, &proof).await.unwrap();
        });
        let result = dial(&mut dialer, &secret("0123456789abcdef"), &[], &hello(1)).await;
        assert!(matches!(result, Err(Error::Proof)));
    }

    async fn answer_to(bytes: &[u8]) -> Result<Hello, Error> {
        let (mut dialer, mut acceptor): (DuplexStream, _) = duplex(64 << 10);
        dialer.write_all(bytes).await.unwrap();
        dialer.shutdown().await.unwrap();
        accept(&mut acceptor, &secret("0123456789abcdef"), &[], &hello(2)).await
    }

    #[tokio::test]
    async fn invalid_openings_are_refused_without_large_allocations() {
        assert!(matches!(
            answer_to(b"GET / HTTP/1.1\r\nHost: a-very-long-name-of-a-host\r\n").await,
            Err(Error::Version)
        ));
        assert!(matches!(answer_to(b"HCUBE").await, Err(Error::Io(_))));
        let newer = [&MAGIC[..], &2u32.to_le_bytes(), &[0; NONCE_BYTES]].concat();
        assert!(matches!(answer_to(&newer).await, Err(Error::Version)));
        let long = [&opening(&[0; NONCE_BYTES])[..], &[255, 255]].concat();
        assert!(matches!(answer_to(&long).await, Err(Error::Length(65535))));
    }
}
