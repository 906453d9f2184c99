//! The HTTP client below all requests, with its certificates and token.

use std::net::SocketAddr;
use std::time::Duration;

use hcube_tls::rustls;
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Method, RequestBuilder, Url};

use crate::error::Error;
use crate::token::{BearerToken, TokenSetting};
use crate::watched_file::{FileSource, WatchedFile};

/// Maximum number of idle connections to each peer.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// Settings of the connections.
#[derive(Debug, Clone)]
pub(crate) struct HttpSettings {
    pub(crate) connect_timeout: Duration,
    pub(crate) proxy: Option<Url>,
    /// Addresses of host names that are not looked up.
    pub(crate) addresses: Vec<(String, SocketAddr)>,
    pub(crate) ca: CaSetting,
    pub(crate) token: Option<TokenSetting>,
    /// Whether the token is sent without TLS as well. Only the administration port of a peer without TLS needs that,
    /// and only on a loopback address.
    pub(crate) has_plain_token: bool,
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            proxy: None,
            addresses: Vec::new(),
            ca: CaSetting::System,
            token: None,
            has_plain_token: false,
        }
    }
}

/// The certificate authorities to trust.
#[derive(Debug, Clone)]
pub(crate) enum CaSetting {
    /// Those of the operating system.
    System,
    /// Only those in these PEM blocks.
    Pem(Vec<u8>),
    /// Only those in this file.
    File(FileSource),
}

/// Creates requests with the current certificates and the current token.
#[derive(Debug)]
pub(crate) struct HttpClient {
    client: HttpClientSource,
    token: Option<BearerToken>,
    pub(crate) connect_timeout: Duration,
    has_plain_token: bool,
}

#[derive(Debug)]
enum HttpClientSource {
    Fixed(reqwest::Client),
    /// Replaced when the CA file changes. Open connections are kept.
    CaFile(WatchedFile<reqwest::Client>),
}

impl HttpClient {
    /// Reads the files in the settings. Without TLS the certificate authorities are not loaded.
    pub(crate) fn new(settings: HttpSettings, uses_tls: bool) -> Result<Self, Error> {
        let token = settings.token.clone().map(TokenSetting::open).transpose()?;
        let HttpSettings { has_plain_token, connect_timeout, .. } = settings;
        let client = match settings.ca.clone() {
            _ if !uses_tls => {
                HttpClientSource::Fixed(settings.build(hcube_tls::client_config_without_authorities())?)
            }
            CaSetting::System => HttpClientSource::Fixed(settings.build(tls_config(None)?)?),
            CaSetting::Pem(pem) => HttpClientSource::Fixed(settings.build(tls_config(Some(&pem))?)?),
            CaSetting::File(source) => {
                let build = move |pem: &[u8]| settings.build(tls_config(Some(pem))?);
                HttpClientSource::CaFile(WatchedFile::open(source, Box::new(build))?)
            }
        };
        Ok(Self { client, token, connect_timeout, has_plain_token })
    }

    /// Begins a request to a peer. `target` is its path and query.
    pub(crate) fn request(&self, method: Method, endpoint: &str, target: &str) -> RequestBuilder {
        let client = match &self.client {
            HttpClientSource::Fixed(client) => client.clone(),
            HttpClientSource::CaFile(file) => file.value(),
        };
        let request = client.request(method, format!("{endpoint}{target}"));
        match self.authorization(endpoint) {
            Some(authorization) => request.header(AUTHORIZATION, authorization),
            None => request,
        }
    }

    /// Returns the header `Authorization` of the next request to a peer.
    pub(crate) fn authorization(&self, endpoint: &str) -> Option<HeaderValue> {
        let token = self.token.as_ref().filter(|_| self.has_plain_token || endpoint.starts_with("https:"));
        token.map(BearerToken::authorization)
    }

    /// Reads the token again after a peer has refused it. Returns whether another attempt may have a newer token.
    pub(crate) fn reload_token(&self) -> bool {
        match &self.token {
            Some(BearerToken::File(file)) => file.reload(),
            // The owner may have replaced the token since the request or the subscription began.
            Some(BearerToken::Renewable(_)) => {}
            None => return false,
        }
        true
    }

    /// Reads the certificate authorities again. Returns false if they do not come from a file.
    pub(crate) fn reload_ca(&self) -> bool {
        let HttpClientSource::CaFile(file) = &self.client else { return false };
        file.reload();
        true
    }
}

impl HttpSettings {
    fn build(&self, tls: rustls::ClientConfig) -> Result<reqwest::Client, Error> {
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(self.connect_timeout)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .tcp_nodelay(true)
            .user_agent(concat!("hcube-client/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        for (host, address) in &self.addresses {
            builder = builder.resolve(host, *address);
        }
        let invalid = |error: reqwest::Error| Error::InvalidArgument(error.to_string());
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(reqwest::Proxy::all(proxy.clone()).map_err(invalid)?);
        }
        builder.build().map_err(invalid)
    }
}

fn tls_config(ca: Option<&[u8]>) -> Result<rustls::ClientConfig, Error> {
    let mut config =
        hcube_tls::client_config(ca).map_err(|error| Error::InvalidArgument(error.to_string()))?;
    // Publish streams upgrade the connection, which HTTP/2 does not support.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}
