//! Closes the partitions of deleted topics.

use hcube_core::ids::{ShardId, TopicId};
use hcube_protocol::command::SlotCommand;

use crate::kernel::context::Context;

/// Closes deleted topics that are still open in a slot. At the deletion, the slot may have had no leader, or one
/// with old metadata.
pub(crate) fn close_deleted(cx: &mut Context<'_>, shard: ShardId) {
    let replica = &cx.replicas.slots()[&shard];
    let gone: std::collections::BTreeSet<TopicId> = replica
        .slot
        .partitions()
        .filter(|((topic, _), state)| cx.env.meta.is_topic_deleted(*topic, state.opened_version()))
        .map(|((topic, _), _)| topic)
        .collect();
    for topic in gone {
        close(cx, shard, topic);
    }
}

fn close(cx: &mut Context<'_>, shard: ShardId, topic: TopicId) {
    let replica = &cx.replicas.slots()[&shard];

    if !replica.leadership.proposals.closes(topic) {
        // If the proposal is dropped, the next run of retention or the next leader repeats it.
        let version = cx.env.meta.topics_version();
        let _dropped = cx.replicas.propose_command(shard, &SlotCommand::Close { topic, version }, None);
    }
}
