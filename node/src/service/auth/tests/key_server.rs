//! An HTTPS server on a loopback port that publishes signing keys, like the API server and like other issuers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use hcube_tls::Authority;
use hcube_tls::rustls::ServerConfig;
use hcube_tls::tokio_rustls::TlsAcceptor;
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::super::config::KeyLocation;
use super::signer::TokenSigner;

pub const DISCOVERY: &str = "/.well-known/openid-configuration";
pub const KEYS: &str = "/openid/v1/jwks";
/// The token with which peers may read the keys.
const CREDENTIALS: &str = "peer-token";

pub struct KeyServer {
    /// `https://localhost:PORT`.
    pub url: String,
    pub authority: Authority,
    state: Arc<Mutex<ServerState>>,
    /// Dropping them stops the server.
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct ServerState {
    /// Status and body by path. Redirects have their target as the body.
    responses: BTreeMap<String, (u16, String)>,
    /// Paths of all requests, with `anonymous` if they had no token.
    requests: Vec<String>,
}

impl KeyServer {
    /// Publishes one key. The server is its own issuer.
    pub async fn start(key: &TokenSigner) -> Self {
        let authority = Authority::new("test").unwrap();
        let (chain, private_key) = authority.issue(&["localhost".into()]).unwrap();
        let config = ServerConfig::builder_with_provider(hcube_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, private_key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let state = Arc::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, TlsAcceptor::from(Arc::new(config)), Arc::clone(&state)));
        let server = Self { url, authority, state, _tasks: tasks };
        let discovery = json!({"issuer": server.url, "jwks_uri": format!("{}{KEYS}", server.url)});
        server.respond(DISCOVERY, 200, discovery.to_string());
        server.publish(key);
        server
    }

    /// Replaces the published keys.
    pub fn publish(&self, key: &TokenSigner) {
        self.respond(KEYS, 200, json!({"keys": [key.public_jwk()]}).to_string());
    }

    /// Replaces a response.
    pub fn respond(&self, path: &str, status: u16, body: impl Into<String>) {
        self.state.lock().responses.insert(path.into(), (status, body.into()));
    }

    /// Returns the paths of the requests since the last call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }

    /// The setting of a peer for which this is the API server. Writes its credentials.
    pub fn as_api_server(&self, credentials: &Path) -> KeyLocation {
        std::fs::write(credentials.join("ca.crt"), self.authority.certificates_pem()).unwrap();
        std::fs::write(credentials.join("token"), format!("{CREDENTIALS}\n")).unwrap();
        KeyLocation::ApiServer { url: self.url.clone(), credentials: credentials.into() }
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, state: Arc<Mutex<ServerState>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, state) = (acceptor.clone(), Arc::clone(&state));
        connections.spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let service = service_fn(move |request| {
                let response = respond(&request, &mut state.lock());
                async { Ok::<_, Infallible>(response) }
            });
            // Clients close connections at any time.
            let _closed = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

fn respond(request: &Request<Incoming>, state: &mut ServerState) -> Response<String> {
    let expected = format!("Bearer {CREDENTIALS}");
    let path = request.uri().path();
    let anonymous = request.headers().get(AUTHORIZATION).is_none_or(|sent| *sent != *expected);
    state.requests.push(if anonymous { format!("anonymous {path}") } else { path.into() });
    let (status, body) = state.responses.get(path).cloned().unwrap_or((404, String::new()));
    let mut response = Response::new(body);
    *response.status_mut() = status.try_into().unwrap();
    if response.status().is_redirection() {
        let target = HeaderValue::from_str(response.body()).unwrap();
        response.headers_mut().insert(LOCATION, target);
    }
    response
}
