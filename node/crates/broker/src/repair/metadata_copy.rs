//! Keeps a recent copy of the metadata outside of the log. With it, a peer finds the others whatever its log has lost.

use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_log::identity::{DiskIdentity, MemberIdentity};
use hcube_protocol::Action;
use hcube_protocol::damage::RepairJob;
use hcube_protocol::genesis::Invitation;

use crate::kernel::context::Context;

/// The pause after a copy: these ticks, and one more for each [`BYTES_PER_TICK`].
const PAUSE_TICKS: u64 = 50;
const BYTES_PER_TICK: u64 = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct MetadataCopy {
    /// That of the last copy.
    index: u64,
    next_tick: u64,
    /// Damaged copies and identities.
    pub repaired: u64,
}

impl MetadataCopy {
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let applied = cx.replicas.shards().indexes(ShardId::META).map_or(0, |indexes| indexes.applied);
        if applied > self.index && cx.env.ticks >= self.next_tick {
            self.renew(cx);
        }
    }

    pub fn renew(&mut self, cx: &mut Context<'_>) {
        let meta = &cx.env.meta;
        if meta.feature_level >= feature::REPAIR
            && let Some(member) = meta.members.get(&cx.env.node)
            && let Some(invitation) = Invitation::new(meta, cx.replicas.shards(), member.node)
        {
            let identity = DiskIdentity {
                incarnation: member.incarnation,
                member: Some(MemberIdentity { cluster: meta.cluster, node: member.node }),
            };
            let copy = invitation.encode();
            self.index = invitation.base.index;
            self.next_tick = cx.env.ticks + PAUSE_TICKS + copy.len() as u64 / BYTES_PER_TICK;
            cx.actions.push(Action::Repair(RepairJob::StoreCopy { identity, copy }));
        }
    }

    pub fn stored(&mut self, damaged: Option<u64>) {
        match damaged {
            Some(files) => self.repaired += files,
            None => self.index = 0,
        }
    }
}
