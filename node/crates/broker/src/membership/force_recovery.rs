//! Forced recovery of the metadata shard with this peer as its only voter, see [`hcube_protocol::recovery`].

use hcube_consensus::{ProposeError, Trust};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::{Change, ChangeError, Changed, Meta};
use hcube_protocol::recovery::MetadataStatus;
use hcube_protocol::request::{Answer, Error};

use crate::kernel::calls::call::CallId;
use crate::kernel::context::Context;

/// The state of the local replica of the metadata shard.
pub(crate) fn metadata_status(cx: &Context<'_>) -> Option<MetadataStatus> {
    let shard = ShardId::META;
    let replica = cx.replicas.shards().replica(shard)?;
    let conf = cx.replicas.shards().conf(shard)?;
    let links: Vec<NodeId> = cx.env.connected_nodes().collect();
    let has_least_logs = cx.env.meta.feature_level >= feature::LOSSES;
    let least_log = match cx.replicas.shards().trust(shard) {
        Trust::Full => (0, 0),
        Trust::Fenced { least_log, .. } => least_log,
        Trust::Silent => (u64::MAX, u64::MAX),
    };
    Some(MetadataStatus {
        replica,
        epoch: cx.env.meta.epoch,
        leader: cx.replicas.shards().role(shard).and_then(|role| role.leader),
        in_configuration: conf.contains(replica),
        voters: if least_log == (0, 0) || has_least_logs {
            [conf.voters.clone(), conf.voters_outgoing.clone()]
        } else {
            Default::default()
        },
        least_log: if has_least_logs { least_log } else { (0, 0) },
        last: (cx.replicas.shards().last_term(shard)?, cx.replicas.shards().indexes(shard)?.last),
        members: cx.env.meta.present().map(|member| member.node).collect(),
        unknown_nodes: links.iter().copied().filter(|node| cx.env.meta.predates(*node)).collect(),
        links,
    })
}

/// Makes the local replica the only voter, and records the lost members in the same write.
///
/// The sender has chosen this node by the status of all remaining nodes. If its status has changed since, the
/// request is refused.
pub(crate) fn force_metadata(cx: &mut Context<'_>, id: CallId, lost: &[NodeId], last: (u64, u64)) {
    if let Some(epoch) = recovered_in_epoch(&cx.env.meta, lost) {
        return cx.finish(id, Ok(Answer::Changed(Changed::MetadataRecovered { epoch })));
    }
    let (shard, version) = (ShardId::META, cx.env.meta.epoch);
    let connected = cx.env.connected_nodes().find(|node| lost.contains(node));
    let status = metadata_status(cx);
    let is_unchanged = status.is_some_and(|status| status.leader.is_none() && status.last == last);
    let refusal = match connected {
        Some(node) => ChangeError::Alive(node),
        None if !is_unchanged => ChangeError::Stale { shard, version },
        None if cx.env.meta.is_lost(cx.env.node) || lost.contains(&cx.env.node) => {
            ChangeError::Placement(shard)
        }
        None => {
            let change = Change::RecoverMetadata { survivor: cx.env.node, lost: lost.to_vec() };
            let command = hcube_metadata::MetaCommand::Change(change);
            match cx.replicas.force_metadata(version + 1, &command) {
                Ok(proposed) => return cx.await_commit(id, shard, proposed, None),
                Err(ProposeError::Dropped) => ChangeError::Stale { shard, version },
                Err(_) => ChangeError::Placement(shard),
            }
        }
    };
    cx.finish(id, Err(Error::Change(refusal)));
}

/// The epoch of the forced recovery that removed these nodes, if it has happened.
pub fn recovered_in_epoch(meta: &Meta, lost: &[NodeId]) -> Option<u64> {
    let loss = meta.losses.iter().rev().find(|loss| loss.shard == ShardId::META)?;
    lost.iter().all(|node| meta.is_gone(*node)).then_some(loss.epoch)
}
