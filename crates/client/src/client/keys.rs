//! Requests that use a topic as a table.

use bytes::Bytes;
use hcube_api::keys::{KeyRequest, KeysPage, KeysQuery, UNKNOWN_KEY, has_reason};
use hcube_api::messages::{Message, PublishAck};
use hcube_api::paths;
use hcube_core::topic::Name;
use reqwest::Method;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

impl Client {
    /// Returns the latest message of a key, or `None` if there is none or the key is deleted. It sees every publish that was acknowledged
    /// before.
    ///
    /// # Errors
    /// `unknown-topic`; `limit-reached` if the keys need too much memory; `not-found` from peers of earlier versions; see [`Error`].
    pub async fn get(&self, topic: &Name, key: &KeyRequest) -> Result<Option<Message>, Error> {
        match self.execute(&ApiRequest::get(format!("{}/{}", paths::keys(topic), key.to_target()))).await {
            Err(error) if error.problem().is_some_and(|problem| has_reason(problem, UNKNOWN_KEY)) => Ok(None),
            response => response?.json().map(Some),
        }
    }

    /// Gives a key a new value. The request is not retried once that may have been stored, because it could replace a newer value;
    /// [`Error::maybe_executed`] is then true.
    ///
    /// # Errors
    /// Those of [`Self::get`]; `message-too-large`; `method-not-allowed` from peers of earlier versions.
    pub async fn set_key(
        &self,
        topic: &Name,
        key: &KeyRequest,
        value: impl Into<Bytes>,
    ) -> Result<PublishAck, Error> {
        let request = ApiRequest::new(Method::PUT, format!("{}/{}", paths::keys(topic), key.to_target()));
        self.execute(&request.body(value.into()).idempotent(false)).await?.json()
    }

    /// Deletes a key, by publishing a null value. The request is not retried once that may have been stored, because it could delete a
    /// newer value; [`Error::maybe_executed`] is then true.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn delete_key(&self, topic: &Name, key: &KeyRequest) -> Result<PublishAck, Error> {
        let request = ApiRequest::new(Method::DELETE, format!("{}/{}", paths::keys(topic), key.to_target()));
        self.execute(&request.idempotent(false)).await?.json()
    }

    /// Returns a page of the current values.
    ///
    /// # Errors
    /// Those of [`Self::get`]; `invalid-cursor`.
    pub async fn list_keys(&self, topic: &Name, query: &KeysQuery) -> Result<KeysPage, Error> {
        self.execute(&ApiRequest::get(format!("{}?{}", paths::keys(topic), query.to_query()))).await?.json()
    }
}
