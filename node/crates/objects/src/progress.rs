//! Sends HTTP requests that only time out without progress, however slow the link is.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, StreamBody};
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::Error;

const PIECE_BYTES: usize = 64 << 10;
/// The progress of bytes that wait in the buffers of the system is invisible. Each piece in them may take this long.
const BUFFERED_PIECE: Duration = Duration::from_secs(2);
const BUFFERED_PIECES_MAX: u32 = 32;

#[derive(Debug)]
pub(crate) struct ProgressClient {
    pub client: reqwest::Client,
    /// How long nothing may happen.
    pub silence: Duration,
}

/// The body of an upload, which counts the pieces that the connection has taken.
struct CountedBody {
    rest: Bytes,
    taken: watch::Sender<u32>,
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let bytes = self.rest.len().min(PIECE_BYTES);
        self.taken.send_modify(|pieces| *pieces += u32::from(bytes == PIECE_BYTES));
        Poll::Ready((bytes > 0).then(|| Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

fn late(silence: Duration) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, Error::late(silence))
}

fn failed(error: reqwest::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error.without_url())
}

#[async_trait]
impl HttpService for ProgressClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let rest = body.collect().await?.to_bytes();
        let (taken, mut progress) = watch::channel(0);
        let body = match rest.len() {
            ..PIECE_BYTES => rest.into(),
            _ => reqwest::Body::wrap(CountedBody { rest, taken }),
        };
        let request =
            self.client.request(parts.method, parts.uri.to_string()).headers(parts.headers).body(body);
        let mut sending = pin!(request.send());
        let response = loop {
            let silence =
                self.silence + BUFFERED_PIECE * BUFFERED_PIECES_MAX.min(*progress.borrow_and_update());
            tokio::select! {
                response = timeout(silence, &mut sending) => break response.map_err(|_| late(silence))?.map_err(failed)?,
                Ok(()) = progress.changed() => {}
            }
        };
        let (parts, body) = http::Response::from(response).into_parts();
        let silence = self.silence;
        let frames = stream::try_unfold(body, move |mut body: reqwest::Body| async move {
            let frame = timeout(silence, body.frame()).await.map_err(|_| late(silence))?;
            Ok(frame.transpose().map_err(failed)?.map(|frame| (frame, body)))
        });
        Ok(HttpResponse::from_parts(parts, HttpResponseBody::new(StreamBody::new(frames))))
    }
}
