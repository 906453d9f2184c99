//! Adds the records of losses to the metadata, with their effects.

use std::sync::Arc;

use hcube_core::ids::{ShardId, TopicId};
use hcube_core::meta::LossCause;
use hcube_core::setting_names::TRANSACTIONAL;

use super::Meta;
use super::loss_records::{LossChange, LossRecord};

/// Older records are dropped, the accepted ones first.
const RECORDS_MAX: usize = 256;
/// Replicas that the lost metadata has placed may still exist. Their IDs are below the next one after this step.
const REPLICA_IDS_SKIPPED: u64 = 1 << 20;

impl Meta {
    pub(super) fn change_losses(&mut self, change: LossChange) {
        match change {
            LossChange::Record { record, topics } => {
                topics.into_iter().for_each(|topic| self.allow_holes(topic));
                self.record_loss(record);
            }
            LossChange::Accept(ids) => {
                for record in Arc::make_mut(&mut self.loss_records) {
                    record.is_accepted |= ids.contains(&record.id);
                }
            }
        }
    }

    /// The hole of a loss may be the end of its partition, as the marker of a transaction is.
    pub fn allow_holes(&mut self, topic: TopicId) {
        if self.topic_by_id(topic).is_some() {
            let mut annotations = self.annotations(topic).clone();
            annotations.insert(TRANSACTIONAL.to_owned(), "true".to_owned());
            self.annotate(topic, annotations);
        }
    }

    fn record_loss(&mut self, record: LossRecord) {
        let records = Arc::make_mut(&mut self.loss_records);
        if let Some(known) = records.iter_mut().find(|known| known.id == record.id) {
            *known = LossRecord { is_accepted: known.is_accepted, ..record };
            return;
        }
        if records.len() >= RECORDS_MAX {
            records.remove(records.iter().position(|known| known.is_accepted).unwrap_or(0));
        }
        let LossRecord { shard, cause, .. } = record;
        records.push(record);
        // A forced recovery has done the rest already.
        if matches!(cause, LossCause::OtherState | LossCause::LostDisks) {
            return;
        }
        self.reset_archived(shard);
        if shard == ShardId::META {
            self.begin_topics_versions();
            self.next_replica += REPLICA_IDS_SKIPPED;
            self.epoch += 1;
        }
    }
}
