//! The atomic publish, and the list of transactions.

use bytes::Bytes;
use hcube_api::transactions::{AtomicAck, AtomicQuery, TransactionList};
use hcube_api::{media, paths};
use hcube_core::record::Record;
use hcube_core::topic::Name;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

impl Client {
    /// Publishes messages to several topics: all of them, or none. Keys choose the partitions.
    ///
    /// `sequence` is a name for this publisher, and a number that rises with each call. With it, the request is retried until its outcome
    /// is known, and you may repeat the call. Without it, [`Error::maybe_executed`] says whether the messages may be committed.
    ///
    /// # Errors
    /// `unknown-topic`; `message-too-large`, `batch-too-large`; see [`Error`].
    pub async fn publish_atomic(
        &self,
        messages: &[(Name, Record)],
        sequence: Option<(Name, u64)>,
    ) -> Result<AtomicAck, Error> {
        let mut query = AtomicQuery::default();
        query.sequence = sequence;
        self.publish_atomic_lines(&query, hcube_api::transactions::encode_lines(messages).into()).await
    }

    /// Like [`Self::publish_atomic`], with messages in NDJSON.
    ///
    /// # Errors
    /// Those of [`Self::publish_atomic`]; `invalid-json` and `invalid-argument`, with the line.
    pub async fn publish_atomic_lines(&self, query: &AtomicQuery, lines: Bytes) -> Result<AtomicAck, Error> {
        let request = ApiRequest::new(Method::POST, format!("{}?{}", paths::PUBLISH, query.to_query()));
        let request = request.header(CONTENT_TYPE, media::NDJSON).body(lines);
        self.execute(&request.idempotent(query.sequence.is_some())).await?.json()
    }

    /// Returns the transactions of the client's namespace that have not ended.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn transactions(&self) -> Result<TransactionList, Error> {
        self.execute(&ApiRequest::get(paths::TRANSACTIONS)).await?.json()
    }
}
