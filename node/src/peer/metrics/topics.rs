//! Metrics of the topics in the partitions that this peer leads. Their sum over all peers counts each message once.

use hcube_core::topic::Name;
use hcube_protocol::request::TopicVolumes;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::registry::{Registry, Unit};

use super::series::{CounterSeries, GaugeSeries};

#[derive(Debug, Clone, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

#[derive(Debug, Default)]
pub(crate) struct TopicMetrics {
    messages: GaugeSeries<TopicLabel>,
    size: GaugeSeries<TopicLabel>,
    archive_only: GaugeSeries<TopicLabel>,
    published_messages: CounterSeries<TopicLabel>,
    published_bytes: CounterSeries<TopicLabel>,
}

impl TopicMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register("topic_messages", "Stored messages in the partitions that this peer leads; topics beyond the 500 with the largest partitions share the name (other)", self.messages.clone());
        r.register_with_unit("topic_size", "Size of the stored messages in the partitions that this peer leads, in one replica", Unit::Bytes, self.size.clone());
        r.register_with_unit("topic_archive_only", "The part of that size which is in the archive only; missing without a local retention", Unit::Bytes, self.archive_only.clone());
        r.register("topic_published_messages", "Messages that this peer has stored as their leader; topics beyond the first 500 share the name (other)", self.published_messages.clone());
        r.register_with_unit("topic_published", "Size of the batches that this peer has stored as their leader", Unit::Bytes, self.published_bytes.clone());
    }

    pub fn update(&self, TopicVolumes { stored, published, remote_bytes }: TopicVolumes) {
        let label =
            |name: &Option<Name>| TopicLabel { topic: name.as_ref().map_or("(other)", Name::as_str).into() };
        self.messages.replace(stored.iter().map(|(name, volume)| (label(name), volume.messages)));
        self.size.replace(stored.iter().map(|(name, volume)| (label(name), volume.bytes)));
        self.archive_only.replace(remote_bytes.iter().map(|(name, bytes)| (label(name), *bytes)));
        self.published_messages
            .replace(published.iter().map(|(name, volume)| (label(name), volume.messages)));
        self.published_bytes.replace(published.iter().map(|(name, volume)| (label(name), volume.bytes)));
    }
}
