//! Endpoints of a hypercube, and clients for them.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hcube_client::{
    Client, ClientBuilder, ConnectionSettings, RenewableCa, RenewableToken, Url, parse_endpoint,
};

use crate::exit::ExitError;
use crate::retries;

/// The first peer of a local hypercube.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:8000";

/// Total retry time of a request. It is longer than an election, but short enough to report soon that no peer runs.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(6);
/// Total retry time of [`Connection::patient_client`].
const PATIENT_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Connect timeout of the check whether any local peer runs.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a proxy may need to open a port-forward.
const PROXY_DELAY: Duration = Duration::from_secs(10);

/// How clients connect to a hypercube.
#[derive(Debug, Clone, Default)]
pub struct Connection {
    /// Addresses of peers. Without a scheme, `http` is used for loopback addresses and `https` for all others.
    pub endpoints: Vec<String>,
    /// URLs of administration ports, if the files that describe the hypercube name them.
    pub administration: Vec<String>,
    /// Whether nothing selects another hypercube than the one on this machine.
    pub is_default: bool,
    /// Whether clients report on stderr that they retry a request.
    pub reports_retries: bool,
    /// HTTP proxy for all connections.
    pub proxy: Option<Url>,
    /// File with the certificate authorities to trust, instead of those of the operating system.
    pub ca_file: Option<PathBuf>,
    /// File with the bearer token, which is only sent over TLS.
    pub token_file: Option<PathBuf>,
    /// The certificate authorities to trust, which a background task renews. Takes precedence over `ca_file`.
    pub ca: Option<RenewableCa>,
    /// A token that a background task renews, or why there is none. The reason is the error of each client. Takes
    /// precedence over `token_file`.
    pub token: Option<Result<RenewableToken, String>>,
}

impl Connection {
    /// Connects without a proxy and without a token.
    pub fn direct(endpoints: impl Into<Vec<String>>) -> Self {
        Self { endpoints: endpoints.into(), ..Self::default() }
    }

    /// Finds the hypercube that command-line options select, or otherwise the environment, with the rules of
    /// [`Client::from_env`]. If nothing selects one, it is the local hypercube in `local_dir`, with all its peers.
    pub fn find(
        endpoints: &[String],
        ca_file: Option<&Path>,
        token_file: Option<&Path>,
        local_dir: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let selected = endpoints.join(",");
        let find = |dir: Option<&Path>| {
            let found = ConnectionSettings::find(|name| match name {
                "HCUBE_ENDPOINT" => Some(selected.clone().into()),
                "HCUBE_CA_FILE" => ca_file.map(Into::into),
                "HCUBE_TOKEN_FILE" => token_file.map(Into::into),
                "HCUBE_DIR" => dir.map(Into::into).or_else(|| std::env::var_os(name)),
                _ => std::env::var_os(name),
            })?;
            let endpoints = found.endpoints.iter().map(|url| url.as_str().trim_end_matches('/').to_owned());
            let (ca_file, token_file) = (found.ca_file, found.token_file);
            anyhow::Ok(Self { endpoints: endpoints.collect(), ca_file, token_file, ..Self::default() })
        };
        let found = find(None)?;
        if !selected.is_empty() || found.endpoints != [DEFAULT_ENDPOINT] {
            return Ok(found);
        }
        let local = local_dir.filter(|dir| dir.join("url").exists());
        Ok(Self { is_default: true, ..if local.is_some() { find(local)? } else { found } })
    }

    /// The same connection with other endpoints.
    pub fn with_endpoints(&self, endpoints: impl Into<Vec<String>>) -> Self {
        Self { endpoints: endpoints.into(), is_default: false, ..self.clone() }
    }

    /// `https` or `http`, like the first endpoint. The addresses of members have no scheme.
    pub fn scheme(&self) -> &'static str {
        let first = self.endpoints.first().and_then(|endpoint| parse_endpoint(endpoint).ok());
        if first.is_some_and(|url| url.scheme() == "https") { "https" } else { "http" }
    }

    /// Explains which port an endpoint without one has, because peers usually have another.
    pub fn default_port(&self) -> Option<String> {
        let urls = self.endpoints.iter().filter_map(|endpoint| parse_endpoint(endpoint).ok());
        let url = urls.into_iter().find(|url| url.port().is_none())?;
        let (host, port) = (url.host_str()?, url.port_or_known_default()?);
        Some(format!(
            "without a port, {host} means port {port}; peers usually have port 8000: use {host}:8000"
        ))
    }

    /// What its clients add to their timeouts. A timeout around their requests has to add it too.
    pub fn proxy_delay(&self) -> Duration {
        if self.proxy.is_some() { PROXY_DELAY } else { Duration::ZERO }
    }

    /// Like [`Connection::client`], for commands that run for a long time: their requests survive the restart of peers.
    pub fn patient_client(&self) -> anyhow::Result<Client> {
        Ok(self.builder()?.retry_timeout(PATIENT_RETRY_TIMEOUT).build()?)
    }

    /// Creates a client with default settings.
    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(self.builder()?.retry_timeout(RETRY_TIMEOUT).build()?)
    }

    /// Prepares a client with other settings. Fails at once if the hypercube on this machine has been selected by default
    /// and no peer runs.
    pub fn builder(&self) -> anyhow::Result<ClientBuilder> {
        let mut endpoints: Vec<&str> = self.endpoints.iter().map(|endpoint| endpoint.trim()).collect();
        if self.is_default {
            // Peers that run come first, so that no request has to wait for another one.
            endpoints.sort_by_cached_key(|endpoint| !accepts_connections(endpoint));
            if !endpoints.first().is_some_and(|endpoint| accepts_connections(endpoint)) {
                return Err(ExitError::unreachable("no hypercube is running on this machine").into());
            }
        }
        let endpoints = endpoints.into_iter().filter(|text| !text.is_empty());
        let mut builder = Client::builder(endpoints.map(parse_endpoint).collect::<Result<Vec<_>, _>>()?);
        if self.reports_retries {
            builder = builder.on_retry(retries::reporter());
        }
        if let Some(ca) = &self.ca_file {
            builder = builder.ca_file(ca);
        }
        if let Some(token) = &self.token_file {
            builder = builder.token_file(token);
        }
        if let Some(ca) = self.ca.clone() {
            builder = builder.renewable_ca(ca);
        }
        if let Some(token) = self.token.clone() {
            builder = builder.renewable_token(token.map_err(anyhow::Error::msg)?);
        }
        Ok(match &self.proxy {
            Some(proxy) => builder.proxy(proxy.clone()).proxy_delay(PROXY_DELAY),
            None => builder,
        })
    }
}

/// Whether a local peer may be running. Only a refused connection proves the opposite.
fn accepts_connections(endpoint: &str) -> bool {
    let addresses = parse_endpoint(endpoint).ok().and_then(|url| url.socket_addrs(|| None).ok());
    addresses.unwrap_or_default().iter().any(|address| {
        let connected = TcpStream::connect_timeout(address, CHECK_TIMEOUT);
        connected.err().is_none_or(|error| error.kind() != ErrorKind::ConnectionRefused)
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::exit;

    #[test]
    fn the_scheme_is_optional() {
        let client = |endpoints: &[&str]| {
            let endpoints: Vec<String> = endpoints.iter().map(|text| (*text).to_owned()).collect();
            Connection::direct(endpoints).client()
        };
        assert!(client(&["127.0.0.1:8000", " http://localhost:8001"]).is_ok());
        assert!(client(&["http://a b"]).is_err());
        assert!(client(&[""]).is_err(), "at least one endpoint is required");
        for (endpoint, scheme) in [
            ("127.0.0.1:8200", "http"),
            ("a:8200", "https"),
            (" http://a:8200", "http"),
            ("https://a", "https"),
        ] {
            assert_eq!(Connection::direct([endpoint.to_owned()]).scheme(), scheme, "{endpoint}");
        }
    }

    #[test]
    fn an_endpoint_without_a_port_is_explained() {
        let explained = |endpoint: &str| Connection::direct([endpoint.to_owned()]).default_port();
        assert!(
            explained("127.0.0.1")
                .is_some_and(|text| text.contains("port 80;") && text.contains("127.0.0.1:8000"))
        );
        assert!(explained("hcube.example.org").is_some_and(|text| text.contains("port 443;")));
        assert_eq!(explained("127.0.0.1:8000"), None);
    }

    #[test]
    fn options_select_the_hypercube() {
        let endpoints = ["https://a:1/".to_owned(), "b:2".into()];
        let (ca, token) = (Path::new("/ca"), Path::new("/token"));
        let found = Connection::find(&endpoints, Some(ca), Some(token), None).unwrap();
        assert_eq!(found.endpoints, ["https://a:1", "https://b:2"]);
        assert_eq!((found.ca_file.as_deref(), found.token_file.as_deref()), (Some(ca), Some(token)));
        assert!(Connection::find(&["http://a b".into()], None, None, None).is_err());
        assert!(found.builder().unwrap().build().is_err(), "the files are missing");
        assert!(!found.is_default);
    }

    #[test]
    fn all_peers_of_the_local_hypercube_are_the_default() {
        let dir = tempfile::tempdir().unwrap();
        let find = |endpoints: &[String]| Connection::find(endpoints, None, None, Some(dir.path())).unwrap();
        assert_eq!(find(&[]).endpoints, [DEFAULT_ENDPOINT], "there is no local hypercube");
        let [dead, alive] = [0, 1].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
        let urls = [&dead, &alive].map(|port| format!("http://{}", port.local_addr().unwrap()));
        std::fs::write(dir.path().join("url"), urls.join(",")).unwrap();
        drop(dead);
        let local = find(&[]);
        assert!(local.is_default && local.endpoints == urls, "{local:?}");
        assert!(local.builder().is_ok(), "one peer is enough");
        drop(alive);
        let error = local.builder().err().unwrap();
        assert_eq!(exit::code_of(&error), exit::UNREACHABLE);
        let selected = find(&["127.0.0.1:8000".into()]);
        assert_eq!((selected.endpoints, selected.is_default), (vec![DEFAULT_ENDPOINT.to_owned()], false));
    }
}
