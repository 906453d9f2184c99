//! The atomic publish, the administration of transactions, and cuts.

use bytes::Bytes;
use hcube_api::cut::{ConsistentCut, CutRequest};
use hcube_api::transactions::{AbortOutcome, AbortTransaction, AtomicAck, AtomicQuery, TransactionList};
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

    /// Aborts the open transaction of a transactional ID, as its timeout would. Returns false if it has none.
    ///
    /// # Errors
    /// `forbidden` without the right to publish to its topics; `not-found` from peers of earlier versions; see [`Error`].
    pub async fn abort_transaction(&self, id: &str) -> Result<bool, Error> {
        let mut body = AbortTransaction::default();
        id.clone_into(&mut body.id);
        let request = ApiRequest::new(Method::POST, paths::ABORT_TRANSACTION).json(&body).idempotent(false);
        Ok(self.execute(&request).await?.json::<AbortOutcome>()?.aborted)
    }

    /// Returns the ends of some topics and the commits of their Kafka groups, with only whole transactions before them.
    ///
    /// # Errors
    /// `forbidden` without the right to subscribe; `not-found` while a peer has an earlier version; see [`Error`].
    pub async fn cut(&self, topics: &[Name]) -> Result<ConsistentCut, Error> {
        let mut body = CutRequest::default();
        body.topics = topics.to_vec();
        self.execute(&ApiRequest::new(Method::POST, paths::CUT).json(&body).idempotent(true)).await?.json()
    }
}
