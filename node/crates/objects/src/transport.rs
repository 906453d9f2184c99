//! The HTTP client of the cloud stores.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use reqwest::{StatusCode, Url, redirect};

use crate::error::Error;
use crate::place::ip_of;
use crate::progress::ProgressClient;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// S3 closes idle connections after about 20 s, and a request that meets this would fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of an error response is searched for its code.
const ERROR_BYTES_MAX: usize = 4096;
const CODE_BYTES_MAX: usize = 64;

/// A client that follows no redirects. Without `authorities`, it trusts those of the system.
pub(crate) fn client(endpoint: Option<&str>, authorities: Option<&str>) -> Result<HttpClient, Error> {
    let tls = hcube_tls::client_config(authorities.map(str::as_bytes));
    let mut tls =
        tls.map_err(|error| Error::Refused(format!("cannot use the ca.crt of the store: {error}")))?;
    // Several connections transfer more than one of HTTP/2.
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("hcube/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT);
    let is_local = |url: Url| {
        url.host_str().is_some_and(|host| host.rsplit('.').next() == Some("localhost"))
            || ip_of(&url).is_some_and(|ip| ip.is_loopback())
    };
    if endpoint.and_then(|endpoint| endpoint.parse().ok()).is_some_and(is_local) {
        builder = builder.no_proxy();
    }
    builder
        .build()
        .map(|client| HttpClient::new(ProgressClient { client, silence: SILENCE_MAX }))
        .map_err(|error| Error::Refused(format!("cannot create an HTTP client: {error}")))
}

/// Reduces error responses to status and code. The bodies of S3 quote the key ID and the session token.
#[derive(Debug, Clone)]
pub(crate) struct StoreTransport(pub HttpClient);

impl HttpConnector for StoreTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for StoreTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let response = self.0.execute(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        match failure(&host, parts.status, &error_code(body).await.unwrap_or_default()) {
            Some(error) => Err(HttpError::new(HttpErrorKind::Unknown, error)),
            None => Ok(HttpResponse::from_parts(parts, String::new().into())),
        }
    }
}

/// All three providers send `<Code>`.
async fn error_code(body: HttpResponseBody) -> Option<String> {
    let mut parts = body.bytes_stream();
    let mut bytes = Vec::new();
    while bytes.len() < ERROR_BYTES_MAX
        && let Some(Ok(part)) = parts.next().await
    {
        bytes.extend_from_slice(&part);
    }
    let text = String::from_utf8_lossy(&bytes);
    let (code, _) = text.split_once("<Code>")?.1.split_once("</Code>")?;
    (code.len() <= CODE_BYTES_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .then(|| code.to_owned())
}

/// `None` if the response only says whether an object exists.
fn failure(host: &str, status: StatusCode, code: &str) -> Option<Error> {
    let text = format!("{host} responds with {} {code}", status.as_u16()).trim_end().to_owned();
    let advice = match (status.as_u16(), code) {
        (404, "NoSuchBucket" | "ContainerNotFound") => "create the bucket, or correct the URL",
        (404, "NoSuchKey" | "BlobNotFound") | (304 | 409 | 412, _) => return None,
        // A proxy may respond so to all requests while its server is away.
        (404, _) => return Some(Error::Unavailable(format!("{text}; check the endpoint"))),
        (_, "BadDigest" | "Md5Mismatch" | "XAmzContentSHA256Mismatch" | "XAmzContentChecksumMismatch") => {
            return Some(Error::Unavailable(format!("{text}: the upload was damaged on its way")));
        }
        (_, "PathStyleDomainForbidden" | "SecondLevelDomainForbidden" | "InvalidPathAccess") => {
            "the store needs the bucket in its host name; use an endpoint such as https://{bucket}.HOST"
        }
        (501, _) => "the store must support conditional writes",
        (408 | 416 | 429 | 500.., _) | (_, "RequestTimeout") => return Some(Error::Unavailable(text)),
        (_, "RequestTimeTooSkewed") => "correct the clock",
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => "check the credentials and their rights",
        _ => "check the endpoint and the region",
    };
    Some(Error::Refused(format!("{text}; {advice}")))
}
