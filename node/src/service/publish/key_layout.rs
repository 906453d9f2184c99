//! In which partitions the messages of a key can be. Producers hash differently and topics grow, so a key may be in any of them.

use std::sync::Arc;

use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::key::Partitioner;
use hcube_core::record::{Batch, plain_bytes};
use hcube_core::setting_names::KEYS_AT_HOME;
use hcube_metadata::{Meta, StoredSettings, Topic};

use crate::service::access::caller::Caller;
use crate::service::broker::BrokerClient;
use crate::service::limits::blocking::{run_blocking, run_expanding};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyLayout {
    pub partitioner: Partitioner,
    pub partitions: u16,
    /// Whether a key may be in other partitions than its home.
    pub may_have_strays: bool,
}

impl KeyLayout {
    pub fn of(meta: &Meta, topic: &Topic) -> Self {
        Self {
            partitioner: meta.typed_settings(topic.id).partitioner,
            partitions: topic.partitions,
            may_have_strays: topic.partitions > 1 && !meta.annotations(topic.id).contains_key(KEYS_AT_HOME),
        }
    }

    /// The partition that the partitioner of the topic chooses.
    pub fn home(self, key: &[u8]) -> u16 {
        self.partitioner.partition(key, self.partitions)
    }
}

/// Removes [`KEYS_AT_HOME`] from a topic if a batch contradicts it. Call it before each append.
///
/// # Errors
/// `unknown-topic`; `overloaded` if the metadata cannot be changed now.
pub(crate) async fn announce_strays(
    broker: &BrokerClient,
    topic: &Topic,
    partition: u16,
    batch: &Batch,
) -> Result<(), Problem> {
    let meta = broker.handle.meta();
    let may_be_marked =
        meta.annotations(topic.id).contains_key(KEYS_AT_HOME) || meta.topics_version() < topic.version;
    if topic.partitions == 1
        || partition >= topic.partitions
        || meta.feature_level < feature::SCATTERED_KEYS
        || !may_be_marked
    {
        return Ok(());
    }
    Box::pin(examine(broker, topic, partition, batch.clone())).await
}

async fn examine(broker: &BrokerClient, topic: &Topic, partition: u16, batch: Batch) -> Result<(), Problem> {
    let meta = broker.handle.meta();
    let layout = KeyLayout::of(&meta, topic);
    let is_known = meta.topic_by_id(topic.id).is_some();
    if is_known && layout.may_have_strays {
        return Ok(());
    }
    let is_large = batch.is_large();
    let bytes = plain_bytes(batch.bytes());
    let find = move || {
        let mut found = false;
        batch.each_key(|_, record| {
            found |= record.key.is_some_and(|key| !is_known || layout.home(key) != partition)
        })?;
        Ok(found)
    };
    let has_stray = if is_large { run_expanding(find).await? } else { run_blocking(bytes, find).await? };
    if !has_stray {
        return Ok(());
    }
    let administrator = BrokerClient { caller: Arc::new(Caller::administrator()), ..broker.clone() };
    let edit = |_: &Topic, mut settings: StoredSettings| {
        settings.annotations.remove(KEYS_AT_HOME);
        Ok(settings)
    };
    match administrator.update_topic(&topic.name, 0, edit).await {
        // The batch was not sent, so clients of both protocols can repeat it.
        Err(problem) if problem.code != Code::UnknownTopic => Err(Problem::new(
            Code::Overloaded,
            format!(
                "cannot record that a producer of {} uses another partitioner: {}",
                topic.name, problem.detail
            ),
        )),
        updated => updated.map(drop),
    }
}
