//! Ends the trust in replicas that run: because the disk went back, or because one differs from the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use hcube_consensus::{Anomaly, Trust};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::{LossCause, Meta};
use hcube_log::{Base, Certainty, Damage};

use super::Kernel;
use super::environment::Environment;
use super::notice::PeerNotice;
use super::replicas::SlotReplica;
use crate::PulseMarks;
use crate::command::LostEntries;
use crate::slot::SlotStateMachine;

/// A replica that differs from the others, and must be replaced.
#[derive(Debug)]
pub(crate) struct ReplicaReset {
    pub shard: ShardId,
    pub lost: LostEntries,
    /// A peer cannot run without metadata, so it takes that of another one. A slot begins empty.
    pub metadata: Option<(Base, Meta)>,
}

impl Environment {
    /// The other voters of the shards with a local replica.
    pub fn mates(&self) -> BTreeSet<NodeId> {
        let placements =
            self.meta.shards().filter(|(_, placement)| placement.replica_on(self.node).is_some());
        let mut mates = BTreeSet::new();
        mates.extend(placements.flat_map(|(_, placement)| placement.voting_nodes()));
        mates.retain(|node| *node != self.node && self.meta.members.contains_key(node));
        mates
    }
}

impl Kernel {
    pub fn marks_received(&mut self, from: NodeId, marks: PulseMarks) {
        if self.replicas.marks.received(from, marks) {
            self.went_back();
        }
        self.replicas.marks.review_start(self.env.ticks, || self.env.mates());
    }

    pub fn anomaly(&mut self, shard: ShardId, anomaly: Anomaly) {
        match anomaly {
            Anomaly::Contradicted => self.notices.push_back(PeerNotice::Contradicted(shard)),
            Anomaly::Forgotten if failpoints::is_enabled(Failpoint::OldDiskTrusted) => {}
            Anomaly::Forgotten if self.replicas.shards.trust(shard) == Trust::Full => self.went_back(),
            Anomaly::Forgotten => {}
        }
    }

    /// Adds the note to the next write, if it is due.
    pub fn write_note(&mut self) {
        let Environment { meta, ticks, disk_full, is_shutting_down, .. } = &self.env;
        let is_member = |node| meta.members.contains_key(&node) || meta.predates(node);
        if meta.feature_level >= feature::LOG_MARKS
            && let Some((note, may_wait)) =
                self.replicas.marks.take_note(*ticks, *disk_full, *is_shutting_down, is_member)
        {
            self.replicas.shards.write_note(note, may_wait);
        }
    }

    fn went_back(&mut self) {
        if self.env.meta.feature_level < feature::REPAIR {
            return;
        }
        if self.replicas.marks.went_back() {
            let lost = LostEntries {
                id: self.rng.next_u64(),
                cause: LossCause::OldDisks,
                topics_version: self.env.meta.topics_version(),
                offsets: 0,
                ranges: Vec::new(),
            };
            self.replicas.marks.add_report(ShardId::META, lost);
        }
        // A crash in between then repeats all this.
        self.replicas.shards.distrust_all();
        self.write_note();
        self.damage().unseen = Certainty::Unknown;
        self.has_placed = false;
        self.notices.push_back(PeerNotice::Distrusted(None));
    }

    fn damage(&mut self) -> &mut Damage {
        self.replicas.damage.get_or_insert_with(|| Damage {
            positions: Vec::new(),
            shards: Default::default(),
            unseen: Certainty::Exact,
        })
    }

    /// Call it when Raft has no output.
    pub(super) fn reset_replicas(&mut self) {
        for ReplicaReset { shard, lost, metadata } in std::mem::take(&mut self.replicas.resets) {
            let Some(replica) = self.replicas.shards.replica(shard) else { continue };
            // A crash in between then reports the loss twice.
            self.replicas.marks.add_report(shard, lost);
            self.replicas.marks.set_rewound(true);
            self.write_note();
            self.set_leadership(shard, None);
            self.abandon_commits(shard);
            let state_id = self.replicas.next_state_id();
            let base = if let Some((base, meta)) = metadata {
                self.replace_metadata(meta, state_id);
                base
            } else {
                let empty = SlotReplica::new(replica, SlotStateMachine::default(), &[], state_id);
                let before = self.replicas.slots.insert(shard, empty).expect("a log has a state");
                self.notices
                    .push_back(PeerNotice::Destroyed { shard, unused: before.files.into_keys().collect() });
                Base { state: SlotStateMachine::default().encode(), ..Base::default() }
            };
            let nodes = self.env.meta.placement_of(shard).expect("each shard is placed").nodes();
            self.replicas.shards.reset(shard, replica, base, nodes);
            self.damage().shards.remove(&shard);
            self.notices.push_back(PeerNotice::Distrusted(Some(shard)));
        }
    }

    fn replace_metadata(&mut self, meta: Meta, state_id: u64) {
        for (shard, placement) in meta.shards() {
            // The log has the tombstones of the replicas that the other history has retired.
            let retired = placement
                .replica_on(self.env.node)
                .filter(|replica| self.env.meta.is_retired(shard, *replica));
            self.replicas.lost.extend(retired.map(|replica| (shard, replica)));
        }
        self.env.meta = Arc::new(meta);
        self.replicas.metadata_state_id = state_id;
        self.has_placed = false;
        self.placement_epoch = 0;
        self.notices.push_back(PeerNotice::TopicsDeleted);
    }
}
