//! Describes topics and partitions from their replicated state.

use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_protocol::request::{Answer, Error, Request, TopicInfo, TopicRef};
use hcube_protocol::slot::PartitionState;

use crate::kernel::calls::call::Blocked;
use crate::kernel::context::Context;

/// Call it after the leadership is confirmed.
pub(crate) fn describe_state(cx: &Context<'_>, shard: ShardId, request: &Request) -> Result<Answer, Blocked> {
    match request {
        Request::FindTopic { name } => {
            let topic = cx.env.meta.topic(name).ok_or(Error::UnknownTopic)?;
            Ok(Answer::Topic(TopicInfo::from(topic)))
        }
        Request::Describe { topic, partition } => describe(cx, shard, topic, *partition),
        Request::TimeIndex { topic, partition, .. } => {
            cx.env.check_exists(topic, *partition)?;
            let replica = &cx.replicas.slots()[&shard];
            Ok(Answer::TimeIndex(replica.slot.time_spans((topic.id, *partition))))
        }
        Request::DescribeCompaction { topic, partition, from } => {
            cx.env.check_exists(topic, *partition)?;
            let state = cx.replicas.partition(shard, (topic.id, *partition));
            let tally = state.map(|state| state.tally(*from)).unwrap_or_default();
            if cx.env.meta.feature_level >= feature::MESSAGE_COUNTS {
                return Ok(Answer::Tally(Box::new(tally)));
            }
            Ok(Answer::Compaction {
                state: tally.compaction,
                messages: tally.count.committed,
                estimated: None,
            })
        }
        Request::SlotEnds { partitions, .. } => {
            let slot = &cx.replicas.slots()[&shard].slot;
            let ends = |id| slot.partition(id).map(PartitionState::ends).unwrap_or_default();
            Ok(Answer::SlotEnds(partitions.iter().copied().map(ends).collect()))
        }
        Request::SlotOffsets { partitions, .. } => {
            let slot = cx.replicas.slots().get(&shard).map(|replica| &replica.slot);
            // A partition without a state has never had a record.
            let range = |id| slot.and_then(|slot| slot.partition(id)).map_or(0..0, PartitionState::offsets);
            Ok(Answer::SlotOffsets(partitions.iter().copied().map(range).collect()))
        }
        Request::OpenTransactions { topic, partition, has_producers } => {
            cx.env.check_exists(topic, *partition)?;
            let state = cx.replicas.partition(shard, (topic.id, *partition));
            Ok(Answer::OpenTransactions {
                open: state.map(|state| state.open_transactions().to_vec()).unwrap_or_default(),
                producers: state
                    .filter(|_| *has_producers)
                    .map(PartitionState::producer_views)
                    .unwrap_or_default(),
            })
        }
        other => unreachable!("no confirmation requested for {other:?}"),
    }
}

fn describe(cx: &Context<'_>, shard: ShardId, topic: &TopicRef, partition: u16) -> Result<Answer, Blocked> {
    cx.env.check_exists(topic, partition)?;
    let state = cx.replicas.partition(shard, (topic.id, partition));
    let (log_start, high_watermark, bytes) = state
        .map(|state| (state.log_start(), state.visible_end(), state.remaining_bytes()))
        .unwrap_or_default();
    let (leader, replicas) = (cx.env.node, cx.replicas.replica_states(cx.env, shard));
    let tiers = state.filter(|_| cx.env.meta.archive.tiering.is_some()).map(PartitionState::tiers);
    Ok(Answer::Partition { log_start, high_watermark, bytes, leader, replicas, tiers })
}
