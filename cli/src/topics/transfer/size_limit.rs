//! The size limit of a topic that receives the messages of another one.
//!
//! Those can exceed the limit of their own topic: Kafka producers compress them, and a limit can be lowered later.

use hcube_api::topics::{MessageBytes, TopicPatch};
use hcube_client::{Client, Name};
use hcube_core::limits;

/// Raises the limit of a topic when a message needs it.
pub struct SizeLimit<'c> {
    client: &'c Client,
    topic: &'c Name,
    /// The limit that the topic shall have in the end.
    desired: Option<MessageBytes>,
    current: Option<MessageBytes>,
}

impl<'c> SizeLimit<'c> {
    /// `desired` replaces the limit of the topic, unless it is `None`.
    pub async fn new(
        client: &'c Client,
        topic: &'c Name,
        desired: Option<MessageBytes>,
    ) -> anyhow::Result<Self> {
        let current = client.topic_details(topic).await?.max_message_bytes;
        Ok(Self { client, topic, desired: desired.or(current), current })
    }

    /// Call it before a message with this size is published.
    pub async fn make_room(&mut self, payload_bytes: usize) -> anyhow::Result<()> {
        if payload_bytes > self.current.map_or(limits::MESSAGE_BYTES_DEFAULT, MessageBytes::get) {
            self.set(Some((limits::MESSAGE_BYTES_MAX as u64).try_into()?)).await?;
        }
        Ok(())
    }

    /// Call it when all messages are acknowledged.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.set(self.desired).await
    }

    async fn set(&mut self, bytes: Option<MessageBytes>) -> anyhow::Result<()> {
        if self.current != bytes {
            let mut patch = TopicPatch::default();
            patch.max_message_bytes = Some(bytes);
            self.client.alter_topic_with(self.topic, &patch).await?;
            self.current = bytes;
        }
        Ok(())
    }
}
