//! Fetches the signing keys of issuers over HTTPS.
//!
//! The URL of an issuer is a setting of users. So that it cannot be used to read other servers in the network of a peer,
//! errors never contain the body of a response, redirects are not followed, and link-local addresses are refused. Cloud
//! providers serve credentials there.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, StatusCode, Url, redirect};
use serde::Deserialize;
use serde_json::Value;

use super::config::KeyLocation;
use super::jwk::signing_keys;
use super::keyring::PublishedKeys;

/// Timeout of a fetch, which consists of two requests.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response body.
const BODY_BYTES_MAX: usize = 64 << 10;
/// Where issuers describe themselves (OpenID Connect Discovery).
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// Where the API server publishes its keys. The URL in its description may be unreachable from pods.
const API_SERVER_KEYS_PATH: &str = "/openid/v1/jwks";

/// The signing keys cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    /// The credentials for the API server cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Credentials { path: PathBuf, source: io::Error },
    /// Invalid CA certificate.
    #[error(transparent)]
    Tls(#[from] hcube_tls::Error),
    /// No complete response.
    #[error("{}", causes(.0))]
    Request(reqwest::Error),
    /// No response in time.
    #[error("timed out after {} s", TIMEOUT.as_secs())]
    Timeout,
    /// The response is an error or a redirect.
    #[error("the response has status {0}")]
    Status(u16),
    /// The response is too long.
    #[error("the response has more than {} KiB", BODY_BYTES_MAX >> 10)]
    TooLong,
    /// The response has another format.
    #[error("the response is not {0}")]
    Format(&'static str),
    /// The description belongs to another issuer.
    #[error("the issuer at this URL has another name")]
    OtherIssuer,
    /// The keys are not at an HTTPS URL with a permitted address.
    #[error("the URL is not https, or has a link-local address")]
    ForbiddenUrl,
}

impl From<reqwest::Error> for FetchError {
    fn from(error: reqwest::Error) -> Self {
        Self::Request(error.without_url())
    }
}

/// The description of an issuer.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// Fetches the current keys.
///
/// # Errors
/// See [`FetchError`].
pub(super) async fn fetch(location: &KeyLocation) -> Result<PublishedKeys, FetchError> {
    let fetching = async {
        match location {
            KeyLocation::ApiServer { url, credentials } => fetch_from_api_server(url, credentials).await,
            KeyLocation::Oidc(url) => fetch_from_issuer(url, None).await,
        }
    };
    let (issuer, keys) = tokio::time::timeout(TIMEOUT, fetching).await.map_err(|_| FetchError::Timeout)??;
    // Without any key, all clients of the issuer would be locked out.
    if signing_keys(&keys).is_none_or(|keys| keys.is_empty()) {
        return Err(FetchError::Format("a JSON Web Key Set with usable keys"));
    }
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let fetched_at_ms = u64::try_from(time.as_millis()).unwrap_or_default();
    Ok(PublishedKeys { issuer, keys, fetched_at_ms, previous: BTreeMap::new() })
}

async fn fetch_from_api_server(url: &str, credentials: &Path) -> Result<(String, Value), FetchError> {
    // Kubernetes renews both files.
    let read = async |name| {
        let path = credentials.join(name);
        tokio::fs::read_to_string(&path).await.map_err(|source| FetchError::Credentials { path, source })
    };
    let (authority, token) = (read("ca.crt").await?, read("token").await?);
    let client = client(Some(authority.as_bytes()))?.build()?;
    let get = async |path| {
        let request = client.get(format!("{url}{path}")).bearer_auth(token.trim());
        body(request).await
    };
    Ok((discovery(get(DISCOVERY_PATH).await?)?.issuer, get(API_SERVER_KEYS_PATH).await?))
}

/// Fetches the keys of another issuer. `authority` replaces the trusted certificates of the system.
pub(super) async fn fetch_from_issuer(
    issuer: &str,
    authority: Option<&[u8]>,
) -> Result<(String, Value), FetchError> {
    let client = client(authority)?.dns_resolver(Arc::new(PermittedAddresses)).build()?;
    let get = async |url: &str| {
        let url = Url::parse(url).ok().filter(is_permitted_url).ok_or(FetchError::ForbiddenUrl)?;
        body(client.get(url)).await
    };
    let discovery = discovery(get(&format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'))).await?)?;
    if discovery.issuer != issuer {
        return Err(FetchError::OtherIssuer);
    }
    Ok((discovery.issuer, get(&discovery.jwks_uri).await?))
}

fn discovery(body: Value) -> Result<Discovery, FetchError> {
    Discovery::deserialize(body).map_err(|_| FetchError::Format("an OpenID Connect configuration"))
}

fn client(authority: Option<&[u8]>) -> Result<ClientBuilder, FetchError> {
    let mut tls = hcube_tls::client_config(authority)?;
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let client = Client::builder().tls_backend_preconfigured(tls).http1_only().https_only(true);
    // A proxy would resolve names itself.
    Ok(client.no_proxy().redirect(redirect::Policy::none()))
}

/// Sends a request and returns the JSON body.
async fn body(request: reqwest::RequestBuilder) -> Result<Value, FetchError> {
    let mut response = request.send().await?;
    if response.status() != StatusCode::OK {
        return Err(FetchError::Status(response.status().as_u16()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(FetchError::TooLong);
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body).map_err(|_| FetchError::Format("JSON"))
}

/// An error with its causes. reqwest's own text contains only the first one.
fn causes(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

/// Resolves names to permitted addresses only.
struct PermittedAddresses;

impl Resolve for PermittedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let resolved = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let permitted: Vec<SocketAddr> = resolved.filter(|to| is_permitted_address(to.ip())).collect();
            if permitted.is_empty() {
                return Err(FetchError::ForbiddenUrl.into());
            }
            Ok(Box::new(permitted.into_iter()) as Addrs)
        })
    }
}

/// Checks the scheme, and addresses in the URL, which are not resolved.
fn is_permitted_url(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    url.scheme() == "https" && host.parse().map_or(true, is_permitted_address)
}

fn is_permitted_address(address: IpAddr) -> bool {
    /// The metadata service of AWS.
    const AWS_METADATA: &str = "fd00:ec2::254";
    match address.to_canonical() {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => !address.is_unicast_link_local() && address.to_string() != AWS_METADATA,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_refused_in_every_form() {
        for url in [
            "https://169.254.169.254/latest/meta-data",
            "https://2852039166/",
            "https://0xa9fea9fe/",
            "https://169.254.43518/",
            "https://[fe80::1]/",
            "https://[::ffff:169.254.169.254]/",
            "https://[fd00:ec2::254]/",
            "http://issuer.example/",
            "file:///etc/passwd",
        ] {
            assert!(!is_permitted_url(&Url::parse(url).unwrap()), "{url}");
        }
        for url in ["https://issuer.example/keys", "https://10.0.0.1:6443/", "https://[2001:db8::1]/"] {
            assert!(is_permitted_url(&Url::parse(url).unwrap()), "{url}");
        }
    }

    #[tokio::test]
    async fn names_with_link_local_addresses_do_not_resolve() {
        assert!(PermittedAddresses.resolve("169.254.169.254".parse().unwrap()).await.is_err());
        assert!(PermittedAddresses.resolve("localhost".parse().unwrap()).await.is_ok());
    }
}
