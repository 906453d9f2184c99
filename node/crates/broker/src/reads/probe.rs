//! Probes: what a pull would find in the local replica. A probe is no call, so a reader of many partitions can afford one for each.

use hcube_core::ids::ShardId;
use hcube_core::topic::slot_of;
use hcube_protocol::request::{StartPosition, TopicRef};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::{LocalRecords, ProbeMode, ReadBounds};

use super::rules::{ReadDecision, ReadTerms, decide, is_compacted};
use crate::kernel::context::Context;

/// Looks for records from an offset on. Fails with the shard whose leadership must be confirmed first.
pub(super) fn probe(
    cx: &Context<'_>,
    topic: &TopicRef,
    partition: u16,
    from: u64,
    ProbeMode { isolation, may_lag }: ProbeMode,
    asked_ms: u64,
) -> Result<LocalRecords, ShardId> {
    let shard = ShardId::from(slot_of(&topic.name, partition, cx.env.meta.slots));
    if !cx.replicas.can_read(shard) || cx.env.check_exists(topic, partition).is_err() {
        return Ok(LocalRecords::Unknown);
    }
    let state = match cx.replicas.slots()[&shard].slot.partition((topic.id, partition)) {
        Some(state) => state,
        None => &PartitionState::default(),
    };
    let terms = ReadTerms {
        topic: topic.id,
        from: StartPosition::Offset(from),
        isolation,
        names_replica: false,
        may_lag,
        is_confirmed: false,
        asked_ms,
    };
    let bounds = ReadBounds::new(state.log_start(), state.end_for(isolation), state.isolated_ends());
    Ok(match decide(cx, shard, state, terms) {
        ReadDecision::Records(first) if first == from => {
            LocalRecords::Available { bounds, is_compacted: is_compacted(cx, topic.id, state) }
        }
        ReadDecision::AtEnd(end) if end == from => LocalRecords::AtEnd(bounds),
        ReadDecision::Unconfirmed => return Err(shard),
        _ => LocalRecords::Unknown,
    })
}
