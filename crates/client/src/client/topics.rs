//! Requests that manage topics.

use hcube_api::topics::{
    CreateTopic, NewTopic, PatchTopic, PurgeTopic, TopicDescription, TopicDetails, TopicList, TopicOverview,
    TopicPatch, TopicQuery, TopicSummary,
};
use hcube_api::usage::TopicSize;
use hcube_api::{Code, media, paths};
use hcube_core::topic::Name;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

/// Result of [`Client::create_topic`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic.
    pub topic: TopicDescription,
    /// Whether this request created the topic. It is also false if an earlier attempt of the request did.
    pub is_new: bool,
}

impl Client {
    /// Creates a topic. Succeeds as well if it exists with the same partitions and retention.
    ///
    /// # Errors
    /// `topic-exists` if it exists with other settings; see [`Error`].
    pub async fn create_topic(&self, topic: &Name, settings: &CreateTopic) -> Result<CreatedTopic, Error> {
        self.create_topic_with(topic, &settings.clone().into()).await
    }

    /// Like [`Self::create_topic`], with all settings.
    ///
    /// # Errors
    /// Those of [`Self::create_topic`].
    pub async fn create_topic_with(&self, topic: &Name, settings: &NewTopic) -> Result<CreatedTopic, Error> {
        let request = ApiRequest::new(Method::PUT, paths::topic(topic)).json(settings);
        let response = self.execute(&request).await?;
        Ok(CreatedTopic { topic: response.json()?, is_new: response.status == StatusCode::CREATED })
    }

    /// Returns retention, partitions and replicas of a topic.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn describe_topic(&self, topic: &Name) -> Result<TopicDescription, Error> {
        Ok(self.topic_details(topic).await?.topic)
    }

    /// Like [`Self::describe_topic`], with all settings.
    ///
    /// # Errors
    /// Those of [`Self::describe_topic`].
    pub async fn topic_details(&self, topic: &Name) -> Result<TopicDetails, Error> {
        self.execute(&ApiRequest::get(paths::topic(topic))).await?.json()
    }

    /// The bytes of each partition, and how many of them are in the archive only.
    ///
    /// # Errors
    /// Those of [`Self::describe_topic`].
    pub async fn topic_size(&self, topic: &Name) -> Result<TopicSize, Error> {
        self.execute(&ApiRequest::get(paths::topic_size(topic))).await?.json()
    }

    /// Changes the retention of a topic, or adds partitions. An existing [`Producer`](crate::Producer) keeps using the old
    /// partitions.
    ///
    /// # Errors
    /// `unknown-topic`; `invalid-argument` for fewer partitions; see [`Error`].
    pub async fn alter_topic(&self, topic: &Name, patch: &PatchTopic) -> Result<TopicDescription, Error> {
        Ok(self.alter_topic_with(topic, &(*patch).into()).await?.topic)
    }

    /// Like [`Self::alter_topic`], with all settings.
    ///
    /// # Errors
    /// Those of [`Self::alter_topic`].
    pub async fn alter_topic_with(&self, topic: &Name, patch: &TopicPatch) -> Result<TopicDetails, Error> {
        let request = ApiRequest::new(Method::PATCH, paths::topic(topic)).json(patch);
        self.execute(&request.header(CONTENT_TYPE, media::MERGE_PATCH)).await?.json()
    }

    /// Deletes the messages before a position.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn purge_topic(&self, topic: &Name, purge: &PurgeTopic) -> Result<TopicDescription, Error> {
        self.execute(&ApiRequest::new(Method::POST, paths::purge(topic)).json(purge)).await?.json()
    }

    /// Deletes a topic. The request is not retried once the topic may have been deleted, because the name may then belong
    /// to a new topic; [`Error::maybe_executed`] is then true.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn delete_topic(&self, topic: &Name) -> Result<(), Error> {
        self.delete(paths::topic(topic), Code::UnknownTopic).await
    }

    /// Deletes something that another client may create again with the same name. `missing` is the code if it does not
    /// exist.
    pub(super) async fn delete(&self, path: String, missing: Code) -> Result<(), Error> {
        let request = ApiRequest::new(Method::DELETE, path).idempotent(false);
        let started = Instant::now();
        match self.execute(&request).await {
            // The first request may have been executed.
            Err(error) if error.maybe_executed() => match self.execute(&request).await {
                Err(error) if error.code() != Some(missing) => {
                    Err(error.after_unknown_outcome(started.elapsed()))
                }
                _ => Ok(()),
            },
            result => result.map(drop),
        }
    }

    /// Returns all topics, sorted by name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_topics(&self) -> Result<Vec<TopicSummary>, Error> {
        let list: TopicList = self.execute(&ApiRequest::get(paths::TOPICS)).await?.json()?;
        Ok(list.topics)
    }

    /// Returns all topics with the offsets of their partitions, sorted by name. Sends one request for about 10,000
    /// partitions.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_topics_with_offsets(&self) -> Result<Vec<TopicSummary>, Error> {
        Ok(self.topic_overview(true).await?.list.topics)
    }

    /// Returns all topics, with their compaction. With `offsets`, the result can count their messages.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn topic_overview(&self, offsets: bool) -> Result<TopicOverview, Error> {
        let (mut all, mut query) = (TopicOverview::default(), TopicQuery { offsets, after: None });
        loop {
            let target = format!("{}?{}", paths::TOPICS, query.to_query());
            let page: TopicOverview = self.execute(&ApiRequest::get(target)).await?.json()?;
            all.list.topics.extend(page.list.topics);
            all.compaction.extend(page.compaction);
            if page.list.next.is_none() {
                return Ok(all);
            }
            query.after = page.list.next;
        }
    }
}
