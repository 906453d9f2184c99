//! An HTTP client whose responses can be asserted and printed.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use reqwest::Url;
use reqwest::blocking::{Client, ClientBuilder, RequestBuilder, Response};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use serde_json::Value;

/// Request timeout, longer than a peer waits for a leader.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The value of the header `Authorization` by port of 127.0.0.1, for peers that authenticate their clients.
static CREDENTIALS: RwLock<BTreeMap<u16, HeaderValue>> = RwLock::new(BTreeMap::new());

/// A client without proxies.
pub fn client() -> Client {
    builder().build().expect("these settings are valid")
}

/// Settings of a client without proxies. It accepts any certificate, because other tests check certificates.
pub fn builder() -> ClientBuilder {
    // An error means that an earlier call has installed the provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder().no_proxy().tls_danger_accept_invalid_certs(true);
    builder.timeout(TIMEOUT).connect_timeout(Duration::from_secs(2))
}

/// Sets the bearer token that [`HttpResponse::of`] adds to requests to a port of 127.0.0.1.
pub fn set_token(port: u16, token: &str) {
    let value = format!("Bearer {token}").parse().expect("a token is valid in a header");
    CREDENTIALS.write().unwrap_or_else(PoisonError::into_inner).insert(port, value);
}

fn credentials(url: &Url) -> Option<HeaderValue> {
    let credentials = CREDENTIALS.read().unwrap_or_else(PoisonError::into_inner);
    credentials.get(&url.port()?).filter(|_| url.host_str() == Some("127.0.0.1")).cloned()
}

/// A complete HTTP response.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    /// Method and URL of the request, for failure messages.
    pub request: String,
    pub status: u16,
    /// Headers by lower-case name.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Sends a request and reads the whole response. After an error the request may still have been executed.
    ///
    /// A request without the header `Authorization` gets the token of its port, see [`set_token`].
    pub fn of(client: &Client, request: RequestBuilder) -> Result<Self, String> {
        let mut request = request.build().map_err(|error| error.to_string())?;
        if let Some(credentials) = credentials(request.url()) {
            request.headers_mut().entry(AUTHORIZATION).or_insert(credentials);
        }
        let line = format!("{} {}", request.method(), request.url());
        let whole = |response: Response| {
            let status = response.status().as_u16();
            let text =
                |value: &reqwest::header::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
            let headers =
                response.headers().iter().map(|(name, value)| (name.to_string(), text(value))).collect();
            response.bytes().map(|body| Self { request: line.clone(), status, headers, body: body.to_vec() })
        };
        client.execute(request).and_then(whole).map_err(|error| format!("{line}: {error:?}"))
    }

    /// Asserts the status.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{self}");
        self
    }

    /// Asserts a complete problem document (RFC 9457) with this status and code.
    #[track_caller]
    pub fn expect_problem(self, status: u16, code: &str) -> Self {
        assert_eq!((self.status, self.code().as_str()), (status, code), "{self}");
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self}");
        let document = self.json();
        assert_eq!(document["status"], status, "{self}");
        assert_eq!(document["type"], format!("urn:hcube:problem:{code}"), "{self}");
        assert!(document["title"].is_string() && document["detail"].is_string(), "{self}");
        self
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("no JSON ({error}): {self}"))
    }

    /// The code of a problem document, empty for other bodies.
    pub fn code(&self) -> String {
        let document: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        document["code"].as_str().unwrap_or_default().to_owned()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

impl std::fmt::Display for HttpResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let body: String = self.text().chars().take(1000).collect();
        write!(f, "{} -> {} {:?} {body}", self.request, self.status, self.headers)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Responds to two requests with their header `Authorization`.
    fn serve(listener: &TcpListener) {
        for _ in 0..2 {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).unwrap();
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let value = request.lines().find_map(|line| line.strip_prefix("authorization: ")).unwrap();
            let head =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", value.len());
            stream.write_all((head + value).as_bytes()).unwrap();
        }
    }

    #[test]
    fn requests_without_a_token_get_that_of_their_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = std::thread::spawn(move || serve(&listener));
        set_token(port, "default");
        let client = client();
        let get = || client.get(format!("http://127.0.0.1:{port}/"));
        assert_eq!(HttpResponse::of(&client, get()).unwrap().text(), "Bearer default");
        assert_eq!(HttpResponse::of(&client, get().bearer_auth("own")).unwrap().text(), "Bearer own");
        server.join().unwrap();
    }
}
