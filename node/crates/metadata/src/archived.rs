//! The metadata in an archive, and after a restore.

use std::sync::Arc;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::ShardId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Loss, Meta, Topic};
use crate::history::ShardHistory;

impl Meta {
    /// Encodes all but the history and the state of the archive, so that a checkpoint is no change to upload.
    #[must_use]
    pub fn encode_for_archive(&self) -> Bytes {
        Self { archive: Arc::default(), history: ShardHistory::default(), ..self.clone() }.encode()
    }

    /// A copy with only some topics.
    #[must_use]
    pub fn with_topics(&self, is_chosen: impl Fn(&Topic) -> bool) -> Self {
        let mut meta = self.clone();
        self.topics().filter(|topic| !is_chosen(topic)).for_each(|topic| meta.remove_topic(&topic.name));
        meta
    }

    /// Adds the topics of archived metadata to a genesis, with their ids, groups and settings, and all access rules.
    pub fn restore(&mut self, archived: &Self) {
        assert_eq!((self.slots, self.topic_count()), (archived.slots, 0), "not a genesis for this archive");
        for topic in archived.topics() {
            self.insert_topic(Topic::clone(topic));
            self.annotate(topic.id, archived.annotations(topic.id).clone());
            self.read_replicas.extend(archived.read_replicas.get_key_value(&topic.id));
        }
        self.feature_level = archived.feature_level;
        self.topics_version = archived.topics_version;
        self.deleted.clone_from(&archived.deleted);
        self.balancing.is_off = archived.balancing.is_off;
        self.access = archived.access.clone();
        self.accounts = archived.accounts.clone();
    }

    pub(super) fn add_loss(&mut self, loss: Loss) {
        self.reset_archived(loss.shard);
        self.losses.push(loss);
    }

    /// Lets the archive copy a shard again, because it has lost entries.
    pub(super) fn reset_archived(&mut self, lost: ShardId) {
        // Recovered metadata may have forgotten the loss of any slot.
        let shards = self.shards().map(|(shard, _)| shard);
        let shards: Vec<_> = shards.filter(|shard| [*shard, ShardId::META].contains(&lost)).collect();
        Arc::make_mut(&mut self.archive).recovered(shards);
    }
}

pub(super) fn write_postcard(out: &mut Vec<u8>, value: &impl Serialize) {
    out.bytes(&postcard::to_allocvec(value).expect("the metadata can be encoded"));
}

pub(super) fn read_postcard<T: DeserializeOwned>(reader: &mut Reader) -> Result<T, DecodeError> {
    postcard::from_bytes(&reader.bytes("section")?).map_err(|_| DecodeError::Invalid("section"))
}
