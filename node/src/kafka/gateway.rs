//! Serves clients that reach all peers at one address, such as that of a load balancer or of `kubectl port-forward`.
//!
//! Kafka's clients connect to the brokers that metadata lists. These clients therefore see a single broker, at the address that they
//! have called. Any peer serves their requests. Those of a consumer group go on to the peer that coordinates it, with the
//! client's token.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use bytes::{Buf as _, Bytes, BytesMut};
use hcube_tls::tokio_rustls::TlsConnector;
use hcube_tls::tokio_rustls::client::TlsStream;
use kacrab_protocol::generated::{
    ApiKey, RequestHeaderData, ResponseHeaderData, SaslAuthenticateRequestData, SaslAuthenticateResponseData,
    SaslHandshakeRequestData, SaslHandshakeResponseData,
};
use kacrab_protocol::version::{request_header_version, response_header_version};
use kacrab_protocol::{KafkaString, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::frame::frame;
use super::sasl::Mechanism;

/// The name with which a peer logs in at a coordinator.
pub(super) const CLIENT_ID: &str = "hcube-gateway";
/// How long a coordinator may take to accept a connection and its token.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of a coordinator's response at most.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The address that a client has called, and its connections to coordinators.
pub(super) struct Gateway {
    pub host: KafkaString,
    pub port: i32,
    tls: TlsConnector,
    /// The token of the client.
    token: Vec<u8>,
    coordinators: std::sync::Mutex<HashMap<String, Arc<Mutex<Option<CoordinatorStream>>>>>,
}

type CoordinatorStream = TlsStream<TcpStream>;

impl Gateway {
    pub fn new(host: &str, port: u16, tls: TlsConnector, token: Vec<u8>) -> Self {
        let coordinators = std::sync::Mutex::default();
        Self { host: host.to_owned().into(), port: port.into(), tls, token, coordinators }
    }

    /// Whether the client has authenticated with another token since.
    pub fn has_token(&self, token: &[u8]) -> bool {
        self.token == token
    }

    /// Sends a request to the peer at this address, and returns its response.
    ///
    /// # Errors
    /// If the peer cannot be reached, or refuses the token.
    pub async fn send(&self, address: &str, request: &[u8]) -> anyhow::Result<Bytes> {
        let place = {
            let mut coordinators = self.coordinators.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(coordinators.entry(address.to_owned()).or_default())
        };
        // Responses come in the order of the requests. So do those to the client, which waits for them anyway.
        let mut place = place.lock().await;
        // Taken out, so that a request that is cancelled leaves no half-read response behind.
        if let Some(mut stream) = place.take()
            && let Ok(response) = exchange(&mut stream, request).await
        {
            *place = Some(stream);
            return Ok(response);
        }
        // There was no connection yet, or the peer has closed it.
        let mut stream = timeout(CONNECT_TIMEOUT, self.connect(address)).await??;
        let response = exchange(&mut stream, request).await?;
        *place = Some(stream);
        Ok(response)
    }

    async fn connect(&self, address: &str) -> anyhow::Result<CoordinatorStream> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut stream = self.tls.connect(name.try_into()?, socket).await?;
        let (mechanism, message) = Mechanism::with_token(&self.token);
        let choose = SaslHandshakeRequestData::default().with_mechanism(mechanism);
        let write = |out: &mut BytesMut, version| choose.write(out, version);
        let chosen =
            call(&mut stream, ApiKey::SaslHandshake, 1, write, SaslHandshakeResponseData::read).await?;
        let authenticate = SaslAuthenticateRequestData::default().with_auth_bytes(message.into());
        let write = |out: &mut BytesMut, version| authenticate.write(out, version);
        let accepted =
            call(&mut stream, ApiKey::SaslAuthenticate, 2, write, SaslAuthenticateResponseData::read).await?;
        let codes = (chosen.error_code, accepted.error_code);
        ensure!(codes == (0, 0), "the coordinator {address} refuses the client's token with error {codes:?}");
        Ok(stream)
    }
}

async fn call<T>(
    stream: &mut CoordinatorStream,
    key: ApiKey,
    version: i16,
    write: impl FnOnce(&mut BytesMut, i16) -> Result<()>,
    read: impl FnOnce(&mut Bytes, i16) -> Result<T>,
) -> anyhow::Result<T> {
    let request = encode(key, version, CLIENT_ID, write)?;
    Ok(decode(key, version, exchange(stream, &request).await?, read)?)
}

/// Encodes a request with its length and header.
///
/// # Errors
/// If a field does not exist in this version.
pub(super) fn encode(
    key: ApiKey,
    version: i16,
    client_id: &str,
    write: impl FnOnce(&mut BytesMut, i16) -> Result<()>,
) -> Result<Bytes> {
    let header = RequestHeaderData::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_client_id(Some(client_id.to_owned().into()));
    frame(|out| {
        header.write(out, request_header_version(key as i16, version))?;
        write(out, version)
    })
}

/// Decodes a response behind its length.
///
/// # Errors
/// If the response is malformed.
pub(super) fn decode<T>(
    key: ApiKey,
    version: i16,
    mut response: Bytes,
    read: impl FnOnce(&mut Bytes, i16) -> Result<T>,
) -> Result<T> {
    ResponseHeaderData::read(&mut response, response_header_version(key as i16, version))?;
    read(&mut response, version)
}

async fn exchange(stream: &mut CoordinatorStream, request: &[u8]) -> io::Result<Bytes> {
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = (&length[..]).get_u32() as usize;
    if length > RESPONSE_BYTES_MAX {
        return Err(io::Error::other("the response of the coordinator is too long"));
    }
    let mut response = BytesMut::with_capacity(length.min(64 << 10));
    while response.len() < length {
        let left = length - response.len();
        if (&mut *stream).take(left as u64).read_buf(&mut response).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(response.freeze())
}
