//! A server on 127.0.0.1 that sends a byte at a time, and a listing whose pages fail.

use std::time::Duration;

use async_trait::async_trait;
use hcube_archive::StoreAnswer;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{Recorder, S3_KEY, list};
use crate::progress::ProgressClient;

const SILENCE: Duration = Duration::from_secs(1);

/// Whether a download of 30 bytes succeeds, of which this many arrive. That takes longer than the silence may last.
async fn downloads(sent: usize) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let serve = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        let _request = socket.read(&mut [0; 4096]).await.unwrap();
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 30\r\n\r\n").await.unwrap();
        for _ in 0..sent {
            socket.write_all(b"x").await.unwrap();
            tokio::time::sleep(SILENCE / 20).await;
        }
        socket
    };
    let tls = hcube_tls::client_config(None).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().build().unwrap();
    let get = async {
        let request = http::Request::get(url).body(String::new().into()).unwrap();
        ProgressClient { client, silence: SILENCE }.call(request).await?.into_body().bytes().await
    };
    tokio::join!(serve, get).1.is_ok()
}

#[tokio::test]
async fn a_download_only_times_out_without_progress() {
    assert_eq!(tokio::join!(downloads(30), downloads(3)), (true, false));
}

/// Lists `a/0` to `a/5`, one on each page. Every second request fails.
#[derive(Debug, Default)]
struct FailingPages(Mutex<u32>);

#[async_trait]
impl HttpService for FailingPages {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut requests = self.0.lock();
        *requests += 1;
        let after =
            request.uri().query().unwrap().split('&').find_map(|pair| pair.strip_prefix("start-after="));
        let next = after.map_or(0, |key| key[key.len() - 1..].parse::<u32>().unwrap() + 1);
        let more = if next < 5 { "<NextContinuationToken>more</NextContinuationToken>" } else { "" };
        let entry = format!(
            "<Key>prod/a/{next}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
        );
        let mut response = HttpResponse::new(
            format!("<ListBucketResult><Contents>{entry}</Contents>{more}</ListBucketResult>").into(),
        );
        *response.status_mut() = if requests.is_multiple_of(2) { 503 } else { 200 }.try_into().unwrap();
        Ok(response)
    }
}

#[tokio::test]
async fn a_listing_continues_after_a_page_has_failed() {
    let client = HttpClient::new(FailingPages::default());
    let bucket = Recorder::responding(200, "").open_with(client, "s3", None, S3_KEY, &[]).unwrap();
    assert_eq!(
        bucket.execute(list(None)).await,
        Ok(StoreAnswer::Keys((0..6).map(|key| format!("a/{key}")).collect()))
    );
}
