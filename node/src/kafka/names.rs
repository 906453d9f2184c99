//! Names and numbers of topics and partitions in requests.

use std::sync::Arc;

use hcube_api::messages::unknown_partition;
use hcube_api::{Code, Problem};
use hcube_core::ids::TopicId;
use hcube_core::topic::Name;
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use kacrab_protocol::generated::ErrorCode;
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::error::KafkaError;
use crate::service::broker::BrokerClient;

/// How a request names a topic: with its name, or in newer versions with its id.
#[derive(Debug, Clone)]
pub(super) struct TopicKey {
    /// Empty if the request has the id.
    pub text: KafkaString,
    /// Zero if the request has the name.
    pub id: KafkaUuid,
}

impl TopicKey {
    pub fn new(text: KafkaString, id: KafkaUuid) -> Self {
        Self { text, id }
    }

    /// The name of the topic.
    ///
    /// # Errors
    /// `invalid-name`, or if no topic has the id.
    pub fn name(&self, broker: &BrokerClient) -> Result<Name, KafkaError> {
        if self.id.is_nil() {
            return Ok(parse_name(&self.text)?);
        }
        let topic = broker.handle.meta().topic_by_id(topic_id(self.id)).map(|topic| topic.name.clone());
        topic.ok_or_else(|| KafkaError::exactly(ErrorCode::UnknownTopicId, "no topic has this ID"))
    }

    /// # Errors
    /// Those of [`Self::name`] and of [`BrokerClient::topic`].
    pub async fn find(&self, broker: &BrokerClient, access: AccessAction) -> Result<Arc<Topic>, KafkaError> {
        Ok(broker.topic(&self.name(broker)?, access).await?)
    }
}

pub(super) fn parse_name(text: &KafkaString) -> Result<Name, Problem> {
    text.as_str().parse().map_err(|error| Problem::new(Code::InvalidName, format!("{error}")))
}

/// Whether Kafka has an internal topic of this name. Monitors would take an empty one for a cluster without groups.
pub(super) fn is_reserved(name: &KafkaString) -> bool {
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"]
        .contains(&name.as_str())
}

pub(super) fn topic_id(uuid: KafkaUuid) -> TopicId {
    TopicId(u128::from_be_bytes(uuid.to_bytes()))
}

pub(super) fn uuid(TopicId(id): TopicId) -> KafkaUuid {
    KafkaUuid::from_parts((id >> 64) as u64, id as u64)
}

/// # Errors
/// `unknown-partition`.
pub(super) fn partition_number(index: i32) -> Result<u16, Problem> {
    u16::try_from(index)
        .map_err(|_| Problem::new(Code::UnknownPartition, format!("partition {index} does not exist")))
}

/// # Errors
/// `unknown-partition`.
pub(super) fn existing_partition(topic: &Topic, index: i32) -> Result<u16, Problem> {
    let partition = partition_number(index)?;
    if partition < topic.partitions {
        Ok(partition)
    } else {
        Err(unknown_partition(partition, topic.partitions))
    }
}
