//! Lets Google Cloud Storage and Azure check each upload. The library only does that for S3.

use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use http::header::AUTHORIZATION;
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};

pub(crate) struct ChecksumClient {
    pub inner: HttpClient,
    /// An account of Azure with its key. Its signature covers the checksum.
    pub signer: Option<(String, AzureCredential)>,
}

/// Without the key.
impl std::fmt::Debug for ChecksumClient {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ChecksumClient").finish_non_exhaustive()
    }
}

#[async_trait]
impl HttpService for ChecksumClient {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            let digest = Md5::digest(request.body().clone().collect().await?.to_bytes());
            let value = BASE64_STANDARD.encode(digest).try_into().expect("base64 fits into a header");
            request.headers_mut().insert("content-md5", value);
            if let Some((account, key)) = &self.signer {
                request.headers_mut().remove(AUTHORIZATION);
                let signed = AzureAuthorizer::new(key, account).try_authorize(&mut request);
                signed.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            }
        }
        self.inner.execute(request).await
    }
}
