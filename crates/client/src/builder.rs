//! Constructors of a client.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;

use crate::address::is_loopback;
use crate::client::Client;
use crate::config::{ClientConfig, RetryObserver};
use crate::error::Error;
use crate::http::{CaSetting, HttpClient, HttpSettings};
use crate::token::{RenewableToken, TokenSetting};
use crate::watched_file::{FileSource, RenewableCa};

/// Configures a [`Client`]; see [`Client::builder`].
#[derive(Debug, Clone)]
pub struct ClientBuilder {
    endpoints: Vec<Url>,
    http: HttpSettings,
    config: ClientConfig,
}

impl Client {
    /// Creates a client with the default settings. It connects on the first request.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there is no endpoint, or if one is not an HTTP URL.
    ///
    /// To connect to a hypercube with TLS, use [`Client::from_env`] or [`Client::builder`].
    pub fn new(endpoints: impl IntoIterator<Item = Url>) -> Result<Self, Error> {
        Self::builder(endpoints).build()
    }

    /// Configures a client. It tries the endpoints in the given order.
    #[must_use]
    pub fn builder(endpoints: impl IntoIterator<Item = Url>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().collect(),
            http: HttpSettings::default(),
            config: ClientConfig::default(),
        }
    }

    /// Creates a client that sends requests only to the given peer, for example to compare the views of several peers.
    /// It shares connections, certificates and token of this client.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the endpoint is not an HTTP URL.
    pub fn only(&self, endpoint: Url) -> Result<Self, Error> {
        check_endpoint(&endpoint)?;
        let config = ClientConfig { discover_members: false, observer: None, ..self.inner.config.clone() };
        Ok(Self::connect(&[endpoint], Arc::clone(&self.inner.http), config))
    }

    /// Like [`Client::only`], with the client address of a member, such as `10.0.0.7:8000`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the address is invalid, which includes the empty address of a member that is joining.
    pub fn only_member(&self, client_address: &str) -> Result<Self, Error> {
        let url = self.inner.directory.member_url(client_address);
        self.only(url.ok_or_else(|| Error::InvalidArgument(format!("invalid address {client_address:?}")))?)
    }
}

impl ClientBuilder {
    /// Trusts only the certificate authorities in this PEM file, usually the `ca.crt` of the hypercube. The client reads
    /// the file again when it changes. The file may lag behind a rotation, so failed TLS handshakes are retried until
    /// the retry timeout. By default, the client trusts the certificate authorities of the operating system.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.http.ca = CaSetting::File(FileSource::Disk(path.into()));
        self
    }

    /// Like [`ClientBuilder::ca_file`], with the content of such a file.
    #[must_use]
    pub fn ca_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.http.ca = CaSetting::Pem(pem.into());
        self
    }

    /// Like [`ClientBuilder::ca_certificates`], with certificates that the caller replaces when they change.
    #[must_use]
    pub fn renewable_ca(mut self, ca: RenewableCa) -> Self {
        self.http.ca = CaSetting::File(FileSource::Memory(ca));
        self
    }

    /// Sends the token in this file with each request. The client reads the file again when it changes, and when a peer
    /// refuses the token. Tokens are only sent over TLS.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.http.token = Some(TokenSetting::File(path.into()));
        self
    }

    /// Sends this token with each request, over TLS only.
    #[must_use]
    pub fn token(mut self, token: &str) -> Self {
        self.http.token = Some(TokenSetting::Given(RenewableToken::new(token)));
        self
    }

    /// Like [`ClientBuilder::token`], with a token that the caller replaces before it expires.
    #[must_use]
    pub fn renewable_token(mut self, token: RenewableToken) -> Self {
        self.http.token = Some(TokenSetting::Given(Ok(token)));
        self
    }

    /// Sets the timeout for opening a connection. Defaults to 2 s. A peer also has this long to respond to a probe, which it
    /// receives after a second of silence. If no other peer responds either, it has 3 s more.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.http.connect_timeout = timeout;
        self
    }

    /// Connects to this IP address instead of looking up the host name. The certificate must still be valid for the name.
    /// Port 0 stands for the port of the endpoint.
    #[must_use]
    pub fn resolve(mut self, host: &str, address: SocketAddr) -> Self {
        self.http.addresses.push((host.to_owned(), address));
        self
    }

    /// Sets the timeout of a single attempt, in addition to the wait of a long poll. Defaults to 12 s, which is slightly
    /// longer than a peer waits for a leader.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.config.request_timeout = timeout;
        self
    }

    /// Sets how long a request is retried before its error is returned. Defaults to 30 s. Zero disables retries.
    #[must_use]
    pub fn retry_timeout(mut self, timeout: Duration) -> Self {
        self.config.retry_timeout = timeout;
        self
    }

    /// Sets the maximum time without data before a subscription reconnects. Defaults to 10 s. Peers send keep-alives more
    /// often than that.
    #[must_use]
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.config.idle_timeout = timeout;
        self
    }

    /// Sets whether the client discovers the addresses of all members, so that it keeps working when the given endpoints
    /// fail. Defaults to true. Disable it if clients cannot reach these addresses.
    #[must_use]
    pub fn discover_members(mut self, discover: bool) -> Self {
        self.config.discover_members = discover;
        self
    }

    /// Calls `observer` before a failed request is retried, with the error and the time since the first attempt. An
    /// interactive program can thus report what it is waiting for.
    #[must_use]
    pub fn on_retry(mut self, observer: impl Fn(&Error, Duration) + Send + Sync + 'static) -> Self {
        self.config.observer = Some(RetryObserver(Arc::new(observer)));
        self
    }

    /// Sets an HTTP proxy for all requests, such as `http://127.0.0.1:3128`. The proxy resolves the host names of the
    /// peers. By default no proxy is used, not even one from the environment.
    #[must_use]
    pub fn proxy(mut self, proxy: Url) -> Self {
        self.http.proxy = Some(proxy);
        self
    }

    /// Sets how long a proxy may need to open a connection, as for a port-forward of Kubernetes. This time is added to the
    /// connect timeout, the request timeout, and a retry timeout that is not zero. Defaults to zero.
    #[must_use]
    pub fn proxy_delay(mut self, delay: Duration) -> Self {
        self.config.proxy_delay = delay;
        self
    }

    /// Sends this token with each request, to loopback addresses even without TLS.
    pub(crate) fn admin_token(mut self, token: &str) -> Self {
        self.http.has_plain_token = true;
        self.token(token)
    }

    /// Creates the client. It connects on the first request.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there is no endpoint, if one is not an HTTP URL, or if the CA or the token is invalid.
    pub fn build(mut self) -> Result<Client, Error> {
        if self.endpoints.is_empty() {
            return Err(Error::InvalidArgument("a client needs at least one endpoint".into()));
        }
        self.endpoints.iter().try_for_each(check_endpoint)?;
        if self.http.has_plain_token {
            self.endpoints.iter().try_for_each(check_admin_endpoint)?;
        }
        let ClientConfig { request_timeout, retry_timeout, proxy_delay, .. } = &mut self.config;
        for timeout in [&mut self.http.connect_timeout, request_timeout, retry_timeout] {
            if !timeout.is_zero() {
                *timeout = timeout.saturating_add(*proxy_delay);
            }
        }
        let uses_tls = self.endpoints.iter().any(|endpoint| endpoint.scheme() == "https");
        let http = Arc::new(HttpClient::new(self.http, uses_tls)?);
        Ok(Client::connect(&self.endpoints, http, self.config))
    }
}

fn check_endpoint(endpoint: &Url) -> Result<(), Error> {
    let is_http = matches!(endpoint.scheme(), "http" | "https") && endpoint.has_host();
    if is_http && endpoint.query().is_none() && endpoint.fragment().is_none() {
        return Ok(());
    }
    let reason = format!("{endpoint} is not a valid endpoint; use a URL such as https://host:8000");
    Err(Error::InvalidArgument(reason))
}

/// Refuses to send the administration token over a network without TLS.
fn check_admin_endpoint(endpoint: &Url) -> Result<(), Error> {
    if endpoint.scheme() == "https" || is_loopback(endpoint) {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "{endpoint} would receive the administration token without encryption; use https:// instead of http://, and \
         the ca.crt of the hypercube with HCUBE_CA_FILE or --ca-file"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_must_be_http_urls() {
        let build = |texts: &[&str]| Client::new(texts.iter().map(|text| text.parse().unwrap()));
        assert!(build(&["http://127.0.0.1:8000", "http://[::1]:8001/"]).is_ok());
        for wrong in [&[][..], &["ftp://a"], &["http://a?x=1"], &["data:text/plain,x"]] {
            assert!(matches!(build(wrong), Err(Error::InvalidArgument(_))), "{wrong:?}");
        }
    }

    #[test]
    fn the_administration_token_needs_tls_except_on_loopback() {
        let build = |url: &str| {
            let builder = Client::builder([url.parse().unwrap()])
                .ca_certificates(hcube_tls::Authority::new("test").unwrap().certificates_pem());
            builder.admin_token("secret").build()
        };
        for url in ["http://127.0.0.2:8200", "http://[::1]:8200", "http://localhost:8200", "https://a:8200"] {
            assert!(build(url).is_ok(), "{url}");
        }
        for url in ["http://a:8200", "http://10.0.0.1:8200", "http://[fd00::1]:8200"] {
            let error = build(url).unwrap_err();
            assert!(
                matches!(&error, Error::InvalidArgument(text) if text.contains("--ca-file")),
                "{error:?}"
            );
        }
    }
}
