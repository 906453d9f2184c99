//! The leader of a shard brings its configuration to the placement, and passes the leadership to the best replica.

use hcube_consensus::{ConfStep, Follower, ProposeError};
use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_metadata::{Change, Placement};

use super::conf_step::{ConfAction, ConfView, next_action};
use super::reporter::Reporter;
use super::slow_disk::DiskLag;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Ticks after which a leader transfers leadership to the preferred leader, if that replica has caught up.
const LEADER_TRANSFER_TICKS: u64 = 30;
/// Limit of leadership transfers at a time.
const TRANSFERS_MAX: usize = 8;
/// Entries that the preferred leader may lag behind at the transfer.
const TRANSFER_LAG_MAX: u64 = 64;
/// Ticks after which heartbeats have sent the commit index to all followers.
const COMMIT_KNOWN_TICKS: u64 = 3;
/// With tiering, a move waits this many ticks at most, if it would copy more than this many bytes.
const TIER_WAIT_TICKS: u64 = 50;
const TAIL_BYTES: u64 = 8 << 20;

/// An entry without content. A replica that has it has responded since the step for which it was proposed.
#[derive(Debug, Clone, Copy)]
struct EmptyEntry {
    /// The placement version.
    version: u64,
    /// Whether the configuration matched the placement already.
    settling: bool,
    /// The tick of the proposal.
    tick: u64,
    /// The log index.
    index: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Steering {
    /// The tick of the election, or of the last attempt to transfer the leadership.
    since_tick: u64,
    disk_lag: DiskLag,
    /// The last one, while the placement is not settled.
    empty_entry: Option<EmptyEntry>,

    reporter: Reporter,
    /// The placement version whose new replicas have waited for the archive, and since which tick.
    tier_wait: Option<(u64, u64)>,
}

impl Steering {
    pub fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        match notice {
            PeerNotice::Elected(_) => self.since_tick = cx.env.ticks,
            PeerNotice::Tick => {
                self.watch_disk_lag(cx, shard);
                self.transfer_to_preferred(cx, shard);
                self.step_configuration(cx, shard);
            }
            PeerNotice::Configured(_) => self.step_configuration(cx, shard),
            _ => {}
        }
    }

    /// Transfers the leadership to the preferred leader if that has caught up.
    fn transfer_to_preferred(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let placement = cx.env.meta.placement_of(shard).expect("each shard is placed");
        let is_due = cx.env.ticks >= self.since_tick + LEADER_TRANSFER_TICKS
            && !cx.env.is_shutting_down
            && cx.env.links.contains_key(&placement.leader)
            && cx.env.vitals.may_lead(placement.leader)
            && cx.env.vitals.is_steady(placement.leader);
        // This peer is the preferred leader, or that one cannot lead now.
        let Some(preferred) =
            placement.replica_on(placement.leader).filter(|_| is_due && placement.leader != cx.env.node)
        else {
            return;
        };
        let shards = cx.replicas.shards();
        let last = shards.indexes(shard).expect("a leader has a log").last;
        let has_caught_up = |follower: Follower| {
            follower.replica == preferred && follower.active && follower.matched + TRANSFER_LAG_MAX >= last
        };
        if shards.conf(shard).is_some_and(|conf| conf.voters.contains(&preferred))
            && !self.disk_lag.is_slow(preferred, cx.env.ticks)
            && shards.followers(shard).into_iter().any(has_caught_up)
            && !shards.is_transferring(shard)
            && shards.ids().filter(|other| shards.is_transferring(*other)).count() < TRANSFERS_MAX
        {
            cx.replicas.transfer_leadership(shard, preferred);
            // During a transfer the shard cannot accept proposals, so it is not repeated at once.
            self.since_tick = cx.env.ticks;
        }
    }

    fn step_configuration(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        if !cx.replicas.is_ready_leader(shard)
            || cx.replicas.shards().has_pending_conf_change(shard)
            || cx.replicas.shards().is_transferring(shard)
        {
            return;
        }
        let placement = cx.env.meta.placement_of(shard).expect("each shard is placed");
        let conf = cx.replicas.shards().conf(shard).expect("a leader has a configuration");
        if placement.settled && *conf == placement.conf() {
            self.empty_entry = None;
            return;
        }
        let version = placement.version;
        match self.conf_step(cx, shard, placement, conf) {
            ConfAction::Done if !placement.settled => self.report_settled(cx, shard, version),
            ConfAction::Done | ConfAction::Wait => {}
            ConfAction::TransferLeadership(replica) => cx.replicas.transfer_leadership(shard, replica),
            ConfAction::ProposeEmptyEntry => _ = self.empty_entry(cx, shard, version, false),
            ConfAction::Propose(ConfStep::AddLearner(_)) if self.awaits_tier(cx, shard, version) => {}
            ConfAction::Propose(step) => {
                match cx.replicas.propose_conf(shard, &step, version) {
                    // The next step follows when this one is applied, or on the next tick.
                    Ok(_)
                    | Err(ProposeError::Dropped | ProposeError::NotLeader | ProposeError::NoReplica) => {}
                    Err(ProposeError::Invalid) => {
                        debug_assert!(false, "the step does not match the configuration")
                    }
                }
            }
        }
    }

    /// Whether a new replica would soon have much less to fetch, because the archive is about to get the newest records.
    fn awaits_tier(&mut self, cx: &Context<'_>, shard: ShardId, version: u64) -> bool {
        let Some(replica) =
            cx.replicas.slots().get(&shard).filter(|_| cx.env.meta.archive.evicting().is_some())
        else {
            return false;
        };
        self.tier_wait.take_if(|(waited, _)| *waited != version);
        let (_, since_tick) = *self.tier_wait.get_or_insert((version, cx.env.ticks));
        let tierable = replica.slot.partitions().filter(|(id, _)| !cx.env.meta.stays_local(id.0));
        let tails = tierable.flat_map(|(_, state)| {
            state
                .chunks_from(state.tiered_end())
                .filter_map(|chunk| chunk.remote_part(&(state.tiered_end()..u64::MAX)))
        });
        cx.env.ticks < since_tick + TIER_WAIT_TICKS
            && (cx.replicas.has_unflushed_tier(shard)
                || tails.map(|chunk| chunk.bytes).sum::<u64>() > TAIL_BYTES)
    }

    fn conf_step(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        placement: &Placement,
        conf: &ConfState,
    ) -> ConfAction {
        let own = cx.replicas.shards().replica(shard).expect("a leader has a replica");
        let conf_version = cx.replicas.slots().get(&shard).map_or(0, |replica| replica.slot.conf_version());
        let last = cx.replicas.shards().indexes(shard).map_or(0, |indexes| indexes.last);
        let followers = cx.replicas.shards().followers(shard);
        let empty_entry = self.known_empty_entry(placement.version, false).map(|entry| entry.index);
        let sync_before_removal = shard == ShardId::META;
        next_action(&ConfView {
            placement,
            conf_version,
            conf,
            own,
            followers: &followers,
            last,
            empty_entry,
            sync_before_removal,
        })
    }

    /// Reports to the metadata shard that a shard's configuration matches its placement. After the report, the old
    /// replicas are destroyed.
    ///
    /// First, the commit index of the change must be durable on the voters. A voter without it, for example after a power
    /// failure, still needs the votes of the old replicas to become the leader. So the leader writes an empty entry
    /// after the change. Where that entry is durable, so is the commit index before it.
    fn report_settled(&mut self, cx: &mut Context<'_>, shard: ShardId, version: u64) {
        // The entry was dropped, and the next tick proposes it again.
        let Some(settling) = self.empty_entry(cx, shard, version, true) else { return };
        if cx.replicas.shards().indexes(shard).is_none_or(|indexes| indexes.applied < settling.index) {
            return;
        }
        let followers = cx.replicas.shards().followers(shard);
        let voters = cx.replicas.shards().conf(shard).map_or(&[][..], |conf| &conf.voters);
        let is_voter = |follower: &&Follower| voters.contains(&follower.replica);
        let behind = followers.iter().filter(is_voter).any(|f| f.active && f.matched < settling.index);
        if !behind && cx.env.ticks >= settling.tick + COMMIT_KNOWN_TICKS {
            self.reporter.report(cx, shard, Change::Settled { shard, version });
        }
    }

    /// The empty entry for a step towards a placement. Proposes it if there is none.
    fn empty_entry(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        version: u64,
        settling: bool,
    ) -> Option<EmptyEntry> {
        let known = self.known_empty_entry(version, settling);
        if known.is_none() {
            self.empty_entry = None;
            // If the proposal is dropped, the next tick repeats it.
            if let Ok(proposed) = cx.replicas.propose_empty(shard) {
                let entry = EmptyEntry { version, settling, tick: cx.env.ticks, index: proposed.index };
                self.empty_entry = Some(entry);
            }
        }
        known
    }

    fn known_empty_entry(&self, version: u64, settling: bool) -> Option<EmptyEntry> {
        let entry = self.empty_entry;
        entry.filter(|entry| (entry.version, entry.settling) == (version, settling))
    }

    /// Transfers the leadership if this peer's disk slows the shard down.
    fn watch_disk_lag(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let own = cx.replicas.shards().replica(shard).expect("a leader has a replica");
        let commit = cx.replicas.shards().indexes(shard).expect("a leader has a log").commit;
        let matched: Vec<_> = cx
            .replicas
            .shards()
            .followers(shard)
            .iter()
            .map(|follower| (follower.replica, follower.matched))
            .collect();
        if self.disk_lag.update(own, &matched, commit, cx.env.ticks) {
            self.disk_lag.reset(own);
            if let Some(best) = healthy_successor(cx, shard)
                .filter(|_| !cx.env.vitals.is_overloaded() && !cx.replicas.shards().is_transferring(shard))
            {
                cx.replicas.transfer_leadership(shard, best);
            }
        }
    }
}

/// The successor of a leader that has to stop.
pub(crate) fn best_successor(cx: &Context<'_>, shard: ShardId) -> Option<ReplicaId> {
    healthy_successor(cx, shard).or_else(|| successor(cx, shard, |_| true))
}

/// A successor that is well, has caught up, and remains a voter.
pub(crate) fn healthy_successor(cx: &Context<'_>, shard: ShardId) -> Option<ReplicaId> {
    let voters = &cx.env.meta.placement_of(shard)?.voters;
    let commit = cx.replicas.shards().indexes(shard)?.commit;
    successor(cx, shard, |follower| {
        follower.matched + TRANSFER_LAG_MAX >= commit
            && voters.iter().any(|voter| voter.id == follower.replica && cx.env.vitals.may_lead(voter.node))
    })
}

/// The connected voter with the most complete log, among those that are suitable.
fn successor(cx: &Context<'_>, shard: ShardId, is_suitable: impl Fn(&Follower) -> bool) -> Option<ReplicaId> {
    let conf = cx.replicas.shards().conf(shard)?;
    let placement = cx.env.meta.placement_of(shard)?;
    let nodes = placement.nodes();
    let reachable = |follower: &Follower| {
        nodes.get(&follower.replica).is_some_and(|n| *n != cx.env.node && cx.env.links.contains_key(n))
    };
    let preferred = placement.replica_on(placement.leader);
    cx.replicas
        .shards()
        .followers(shard)
        .into_iter()
        .filter(|follower| conf.voters.contains(&follower.replica) && follower.active && reachable(follower))
        .filter(is_suitable)
        .max_by_key(|follower| (follower.matched, Some(follower.replica) == preferred))
        .map(|follower| follower.replica)
}
