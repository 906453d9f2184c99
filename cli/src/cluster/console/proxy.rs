//! Passes the requests of a browser on to a hypercube with TLS and tokens, with the rights of this command.
//!
//! Other users and web pages on this machine could send requests too. They do not know the secret in the path, which every
//! request needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, bail};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use hcube_api::error::MEDIA_TYPE;
use hcube_api::{Code, Problem};
use hcube_client::{Client, Error};
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// Bytes of a request's body at most. The largest one publishes a batch.
const BODY_BYTES_MAX: usize = 9 << 20;
/// Headers that are passed on. The others describe the connection of the browser, such as its origin.
const REQUEST_HEADERS: [&str; 3] = ["accept", "accept-encoding", "content-type"];
/// Headers of responses that only concern the connection to the peer.
const CONNECTION_HEADERS: [&str; 3] = ["connection", "keep-alive", "transfer-encoding"];

/// A local HTTP server in front of a hypercube.
#[derive(Debug)]
pub struct ConsoleProxy {
    listener: TcpListener,
    address: String,
    state: Arc<ProxyState>,
}

#[derive(Debug)]
struct ProxyState {
    client: Client,
    /// The first part of each path.
    secret: String,
    /// Opens the console once. Other users can see the arguments of a browser, so these have no lasting secret.
    ticket: String,
    is_ticket_used: AtomicBool,
    /// Notified at the second use of the ticket. One of its two users may be another account.
    ticket_reused: Notify,
}

impl ConsoleProxy {
    /// Listens on a free local port.
    pub async fn bind(client: Client) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("cannot listen on a local port")?;
        let address = format!("http://{}", listener.local_addr()?);
        let [secret, ticket] = [(); 2].map(|()| format!("{:032x}", rand::random::<u128>()));
        let is_ticket_used = AtomicBool::new(false);
        let state =
            Arc::new(ProxyState { client, secret, ticket, is_ticket_used, ticket_reused: Notify::new() });
        Ok(Self { listener, address, state })
    }

    /// The address of the console.
    pub fn url(&self, fragment: &str) -> String {
        format!("{}/{}/console/{fragment}", self.address, self.state.secret)
    }

    /// An address that leads to the console once.
    pub fn first_url(&self, fragment: &str) -> String {
        format!("{}/{}{fragment}", self.address, self.state.ticket)
    }

    /// Serves until the listener fails, or the ticket is used again. The command has to end then.
    pub async fn serve(self) -> anyhow::Result<()> {
        let state = Arc::clone(&self.state);
        let serve = move |request: Request| {
            let state = Arc::clone(&state);
            async move { state.respond(request).await }
        };
        tokio::select! {
            served = axum::serve(self.listener, Router::new().fallback(serve)) => served.context("cannot serve the console"),
            () = self.state.ticket_reused.notified() => bail!(
                "the console was closed, because its address for the browser was opened twice. Another account of this machine \
                 may have used your rights meanwhile: check the audit log. To keep the address out of the browser's arguments, \
                 run the command without DISPLAY and WAYLAND_DISPLAY, and open the printed address yourself"
            ),
        }
    }
}

impl ProxyState {
    async fn respond(&self, request: Request) -> Response {
        let path = request.uri().path();
        if path.strip_prefix('/') == Some(self.ticket.as_str()) {
            if !self.is_ticket_used.swap(true, Ordering::Relaxed) {
                return redirect(&format!("/{}/console/", self.secret));
            }
            self.ticket_reused.notify_one();
        }
        match target(request.uri(), &self.secret) {
            Some(target) => {
                self.forward(&target, request).await.unwrap_or_else(|error| refuse(&problem(&error)))
            }
            None => {
                refuse(&Problem::new(Code::NotFound, "open the address that `hcube console` has printed"))
            }
        }
    }

    async fn forward(&self, target: &str, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let body = to_bytes(body, BODY_BYTES_MAX).await;
        let body = body.map_err(|error| Error::InvalidArgument(error.to_string()))?;
        let passed = REQUEST_HEADERS
            .into_iter()
            .filter_map(|name| Some((HeaderName::from_static(name), head.headers.get(name)?.clone())));
        let received = self.client.forward(head.method, target, passed.collect::<HeaderMap>(), body).await?;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        for name in CONNECTION_HEADERS {
            response.headers_mut().remove(name);
        }
        let chunks = futures_util::stream::try_unfold(received, |mut received| async move {
            let chunk = received.chunk().await?;
            Ok::<_, reqwest::Error>(chunk.map(|chunk| (chunk, received)))
        });
        *response.body_mut() = Body::from_stream(chunks);
        Ok(response)
    }
}

/// Path and query for the peer, or `None` without the secret.
fn target(uri: &Uri, secret: &str) -> Option<String> {
    let path = uri.path().strip_prefix('/')?.strip_prefix(secret).filter(|path| path.starts_with('/'))?;
    Some(uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}")))
}

fn redirect(location: &str) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SEE_OTHER;
    let location = HeaderValue::try_from(location).expect("hexadecimal digits are visible ASCII");
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// The problem that a peer has responded with, or why there is no response.
fn problem(error: &Error) -> Problem {
    error.problem().cloned().unwrap_or_else(|| Problem::new(Code::NotReady, error.to_string()))
}

fn refuse(problem: &Problem) -> Response {
    let mut response = Response::new(Body::from(problem.to_json()));
    *response.status_mut() = problem.status_code();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_second_use_of_the_ticket_ends_the_console() {
        hcube_tls::install_provider();
        // No request of this test reaches a peer.
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client =
            Client::builder([hcube_client::parse_endpoint(&peer.local_addr().unwrap().to_string()).unwrap()]);
        let client = client.build().unwrap();
        let proxy = ConsoleProxy::bind(client).await.unwrap();
        let (first, url) = (proxy.first_url(""), proxy.url(""));
        let served = tokio::spawn(proxy.serve());
        let browser = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        let browser = browser.build().unwrap();
        let opened = browser.get(&first).send().await.unwrap();
        assert!(url.ends_with(opened.headers()[header::LOCATION].to_str().unwrap()));
        assert_eq!(browser.get(format!("{first}0")).send().await.unwrap().status(), StatusCode::NOT_FOUND);
        assert!(!served.is_finished(), "a wrong ticket ends nothing");
        assert_eq!(browser.get(&first).send().await.unwrap().status(), StatusCode::NOT_FOUND);
        let ended = tokio::time::timeout(std::time::Duration::from_secs(30), served).await;
        assert!(ended.unwrap().unwrap().is_err());
    }

    #[test]
    fn only_paths_with_the_secret_are_passed_on() {
        let target = |path: &str| target(&path.parse().unwrap(), "5ec3e7");
        assert_eq!(target("/5ec3e7/v1/topics?offsets=true").as_deref(), Some("/v1/topics?offsets=true"));
        assert_eq!(target("/5ec3e7/console/").as_deref(), Some("/console/"));
        for other in ["/v1/topics", "/", "/5ec3e7", "/5ec3e7x/v1/topics", "/x/5ec3e7/v1/topics"] {
            assert_eq!(target(other), None, "{other}");
        }
    }
}
