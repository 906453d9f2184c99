//! Follows the current values of a topic.

use std::collections::VecDeque;

use hcube_api::keys::{DELETIONS_MISSED, KeysQuery, has_reason};
use hcube_api::messages::Message;
use hcube_api::messages::sse::{self, EventDecoder, ServerSentEvent};
use hcube_api::{Problem, headers, media, paths};
use hcube_core::topic::Name;
use reqwest::Response;
use reqwest::header::HeaderValue;

use crate::client::Client;
use crate::endpoints::EndpointUrl;
use crate::error::Error;
use crate::request::ApiRequest;

/// What a [`Watch`] reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The key has this value now. One with a [null value](crate::Record::has_null_value) deletes the key. After a lost connection, the
    /// last messages may come again, in their order.
    Message(Message),
    /// All that was stored when the watch began has been reported.
    CaughtUp,
    /// The watch may have missed a deletion, and begins again. Forget all keys.
    Reset,
}

/// Reports the stored messages with matching keys, and then each new one. It connects again by itself.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    topic: Name,
    /// With the position to continue at.
    query: KeysQuery,
    connection: Option<(Response, EndpointUrl, EventDecoder)>,
    events: VecDeque<ServerSentEvent>,
    is_caught_up: bool,
    /// Of the first response.
    deleted_offsets: Option<HeaderValue>,
}

impl Client {
    /// Watches the keys that match a query. Nothing is sent before [`Watch::next`].
    #[must_use]
    pub fn watch(&self, topic: &Name, query: KeysQuery) -> Watch {
        Watch {
            client: self.clone(),
            topic: topic.clone(),
            query,
            connection: None,
            events: VecDeque::new(),
            is_caught_up: false,
            deleted_offsets: None,
        }
    }
}

impl Watch {
    /// Waits for the next event.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        let client = self.client.clone();
        let mut attempts = None;
        loop {
            let error = match self.receive().await {
                Ok(event) => return Ok(event),
                Err(error) => error,
            };
            let ended = self.connection.take();
            self.events.clear();
            if error
                .as_ref()
                .and_then(Error::problem)
                .is_some_and(|problem| has_reason(problem, DELETIONS_MISSED))
            {
                (self.query.from, self.is_caught_up) = (None, false);
                return Ok(WatchEvent::Reset);
            }
            let attempts = attempts.get_or_insert_with(|| client.attempts(client.inner.config.retry_timeout));
            if let Some((error, (_, endpoint, _))) = error.zip(ended) {
                // The connection may have been quiet for days.
                *attempts = client.attempts(client.inner.config.retry_timeout);
                attempts.failed(&endpoint, error).await?;
            }
            let mut request =
                ApiRequest::get(format!("{}?{}", paths::keys(&self.topic), self.query.to_query()))
                    .accept(media::EVENT_STREAM);
            if let Some(deleted) = &self.deleted_offsets {
                request.headers.insert(headers::DELETED_OFFSETS, deleted.clone());
            }
            let endpoint = attempts.endpoint();
            match client.open(&request, &endpoint).await {
                Ok(response) => {
                    if self.query.from.is_none() {
                        self.deleted_offsets = response.headers().get(headers::DELETED_OFFSETS).cloned();
                    }
                    self.connection = Some((response, endpoint, EventDecoder::default()));
                }
                Err(error) => attempts.failed(&endpoint, error).await?,
            }
        }
    }

    /// The next event of the connection. The error is `None` if there is no connection.
    async fn receive(&mut self) -> Result<WatchEvent, Option<Error>> {
        let (response, endpoint, decoder) = self.connection.as_mut().ok_or(None)?;
        let invalid = |reason: String| Error::InvalidResponse { endpoint: endpoint.to_string(), reason };
        loop {
            let Some(ServerSentEvent { event, data, id }) = self.events.pop_front() else {
                let ended = || Error::Disconnected {
                    endpoint: endpoint.to_string(),
                    reason: "the peer ended the watch".to_owned(),
                };
                let chunk = self.client.next_chunk(response, endpoint, true).await?.ok_or_else(ended)?;
                self.events = decoder.push(&chunk).map_err(|error| invalid(error.to_string()))?.into();
                continue;
            };
            self.query.from = id.and_then(|id| id.parse().ok()).or_else(|| self.query.from.take());
            match event.as_str() {
                sse::MESSAGE => {
                    return Ok(WatchEvent::Message(
                        serde_json::from_str(&data).map_err(|error| invalid(error.to_string()))?,
                    ));
                }
                sse::CAUGHT_UP if !std::mem::replace(&mut self.is_caught_up, true) => {
                    return Ok(WatchEvent::CaughtUp);
                }
                sse::PROBLEM => {
                    let problem: Problem =
                        serde_json::from_str(&data).map_err(|error| invalid(error.to_string()))?;
                    return Err(Some(problem.into()));
                }
                _ => {}
            }
        }
    }
}
