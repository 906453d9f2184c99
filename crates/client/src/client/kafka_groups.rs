//! Requests for the consumer groups of Kafka clients.

use hcube_api::groups::ResetGroup;
use hcube_api::kafka_groups::{KafkaCommitList, KafkaGroupCommits, KafkaGroupDescription, KafkaGroupList};
use hcube_api::{Code, paths};
use hcube_core::topic::Name;
use reqwest::Method;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

impl Client {
    /// Returns the consumer groups of Kafka clients that read a topic, or any topic.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn kafka_groups(&self, topic: Option<&Name>) -> Result<Vec<KafkaGroupDescription>, Error> {
        match self.execute(&ApiRequest::get(paths::kafka_groups(topic))).await {
            // Peers of earlier versions do not serve Kafka clients.
            Err(error) if error.code() == Some(Code::NotFound) => Ok(Vec::new()),
            response => Ok(response?.json::<KafkaGroupList>()?.groups),
        }
    }

    /// Like [`Self::kafka_groups`], but succeeds while some coordinators or topics have no leader. The list names those.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn available_kafka_groups(&self, topic: Option<&Name>) -> Result<KafkaGroupList, Error> {
        let separator = if topic.is_some() { '&' } else { '?' };
        match self
            .execute(&ApiRequest::get(format!("{}{separator}partial=true", paths::kafka_groups(topic))))
            .await
        {
            // Peers of earlier versions lack the parameter or the path.
            Err(error) if matches!(error.code(), Some(Code::InvalidArgument | Code::NotFound)) => {
                Ok(self.kafka_groups(topic).await?.into())
            }
            response => response?.json(),
        }
    }

    /// Returns the commits of Kafka clients with their texts, in a topic or in all.
    ///
    /// # Errors
    /// `unknown-topic`; `not-found` from peers of earlier versions; see [`Error`].
    pub async fn kafka_commits(&self, topic: Option<&Name>) -> Result<KafkaCommitList, Error> {
        self.execute(&ApiRequest::get(paths::kafka_commits(topic))).await?.json()
    }

    /// Commits offsets for a consumer group of Kafka clients, and creates it if necessary. The group must have no members.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-partition`, `not-empty`; see [`Error`].
    pub async fn store_kafka_commits(&self, topic: &Name, group: &KafkaGroupCommits) -> Result<(), Error> {
        self.execute(&ApiRequest::new(Method::POST, paths::kafka_commit(topic)).json(group)).await.map(drop)
    }

    /// Returns how far a consumer group of Kafka clients is behind in a topic. Here and below, `group` is that of a
    /// description, or the [alias](hcube_core::topic::alias_of) of a `group.id`.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`; see [`Error`].
    pub async fn describe_kafka_group(
        &self,
        topic: &Name,
        group: &Name,
    ) -> Result<KafkaGroupDescription, Error> {
        self.execute(&ApiRequest::get(paths::kafka_group(topic, group, ""))).await?.json()
    }

    /// Moves a consumer group of Kafka clients to another position. The group must have no members.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `not-empty`, `invalid-cursor`, `offset-out-of-range`; see [`Error`].
    pub async fn reset_kafka_group(
        &self,
        topic: &Name,
        group: &Name,
        reset: &ResetGroup,
    ) -> Result<KafkaGroupDescription, Error> {
        let path = paths::kafka_group(topic, group, "/reset");
        self.execute(&ApiRequest::new(Method::POST, path).json(reset)).await?.json()
    }

    /// Deletes the offsets that a consumer group of Kafka clients has committed in a topic. The group must have no members.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `not-empty`; see [`Error`].
    pub async fn delete_kafka_group(&self, topic: &Name, group: &Name) -> Result<(), Error> {
        self.delete(paths::kafka_group(topic, group, ""), Code::UnknownGroup).await
    }
}
