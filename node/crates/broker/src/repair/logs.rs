//! Restores untrusted replicas, see [`Trust`].
//!
//! Each asks the others for its fence. Then a leader sends what it lacks. Without a leader it takes entries from any replica, until
//! one of them has reached the least log and can be elected. If none can, one of them prepares a [bridge](super::survey).

mod loss;

use std::collections::{BTreeMap, BTreeSet};

use hcube_consensus::{Envelope, Trust};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::tree::CollectTree as _;
use hcube_log::{Base, Certainty, DamagedEntry, Entry};
use hcube_protocol::Action;
use hcube_protocol::damage::{CopiedEntry, LogWitness, RepairJob};
use hcube_protocol::request::{Answer, Error, Request};

use self::loss::LossStage;
use super::archived::{fetch_batch, with_batch};
use super::copies::combined_entry;
use super::least_log::{leader, least_log, possible_voters};
use super::witness::own_witness;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::Replicas;

const TIMEOUT_MS: u64 = 2_000;
/// Ticks between two requests to a node whose entries did not help.
const RETRY_TICKS: u64 = 4;
/// After this many ticks with a leader, the others are asked again. Its snapshot may wait for records that only spare entries have.
const LEADER_TICKS: u64 = 20;
/// One in this many useless requests is for the base.
const BASE_SHARE: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct LogRepairs(BTreeMap<ShardId, LogRepair>);

#[derive(Debug, Default)]
struct LogRepair {
    /// The last response of each node, without entries. All are newer than anything that the replica has forgotten.
    witnesses: BTreeMap<NodeId, LogWitness>,
    /// The last damaged entry of each.
    damaged: BTreeMap<NodeId, (CopiedEntry, DamagedEntry)>,
    /// The nodes to which a request has ended.
    asked: BTreeMap<NodeId, Asked>,
    /// Since when all voters respond, and no log can reach the least log.
    blocked_tick: Option<u64>,
    /// Ticks with a leader.
    led_ticks: u64,
    loss: LossStage,
    /// Whether the archive may have the next entry, and whether its last response was without it. Until then, nothing is lost.
    asks_archive: bool,
    archive_lacks: bool,
    /// See [`hcube_protocol::damage::WitnessDetails::vouched`].
    vouched: Option<(u64, u64)>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Asked {
    next_tick: u64,
    /// Responses in a row that have not changed the log.
    useless: u32,
    has_failed: bool,
}

pub(super) fn untrusted(replicas: &Replicas) -> Vec<ShardId> {
    if replicas.damage().is_none() {
        return Vec::new();
    }
    replicas.shards().ids().filter(|shard| replicas.shards().trust(*shard) != Trust::Full).collect()
}

impl LogRepairs {
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let shards = untrusted(cx.replicas);
        if shards.is_empty() && cx.replicas.end_damage() {
            cx.actions.push(Action::Repair(RepairJob::RemoveOrphans));
        }
        // The kernel trusts the metadata again, together with the creation of missing replicas.
        shards
            .iter()
            .filter(|shard| **shard != ShardId::META)
            .for_each(|shard| cx.replicas.review_trust(*shard));
        self.0.retain(|shard, _| shards.contains(shard));
        for shard in shards {
            let repair = self.0.entry(shard).or_default();
            let mut nodes = voters(cx, shard);
            if has_leader(cx, shard) {
                repair.blocked_tick = None;
                repair.loss = LossStage::default();
                repair.led_ticks += 1;
                if repair.led_ticks < LEADER_TICKS {
                    continue;
                }
            } else {
                repair.decide(cx, shard, &nodes);
                nodes.extend(other_replicas(cx, shard));
                if repair.blocked_tick.is_some() {
                    let last = log_end(cx, shard).1;
                    let next = repair.damaged.values().filter(|(entry, _)| entry.index == last + 1);
                    repair.asks_archive = fetch_batch(cx, shard, next.map(|(_, copy)| copy));
                }
            }
            nodes.insert(cx.env.node);
            if shard == ShardId::META {
                // All voters that this peer knows may have left.
                nodes.extend(cx.env.connected_nodes());
            }
            nodes.into_iter().for_each(|node| repair.ask(cx, shard, node));
        }
        if cx.env.disk_full && cx.env.ticks.is_multiple_of(LEADER_TICKS) {
            self.free_space(cx);
        }
    }

    /// A full disk cannot keep what damage has left, and also store what the leaders send.
    pub fn free_space(&self, cx: &mut Context<'_>) {
        let is_led = |(shard, repair): (&ShardId, &LogRepair)| {
            has_leader(cx, *shard) && repair.led_ticks >= LEADER_TICKS
        };
        if !self.0.is_empty() && self.0.iter().all(is_led) {
            self.0.keys().for_each(|shard| cx.replicas.drop_salvage(*shard));
            cx.actions.push(Action::Repair(RepairJob::RemoveOrphans));
        }
    }

    /// Forgets what was known about a shard, or about all.
    pub fn begin_again(&mut self, shard: Option<ShardId>) {
        self.0.retain(|other, _| shard.is_some_and(|shard| shard != *other));
    }

    pub fn vouched(&self, shard: ShardId) -> Option<(u64, u64)> {
        self.0.get(&shard)?.vouched
    }

    pub fn batch_fetched(&mut self, cx: &mut Context<'_>, shard: ShardId, result: &Result<Answer, Error>) {
        // Once a loss is accepted, another entry stands for this one.
        let Some(repair) = self.0.get_mut(&shard).filter(|repair| !repair.loss.is_accepted()) else { return };
        let restored = repair.damaged.values().filter_map(|copy| with_batch(copy, result));
        let restored = restored.max_by_key(|entry| (entry.term, entry.link.is_committed));
        repair.archive_lacks = restored.is_none() && matches!(result, Ok(Answer::CompactedRecords { .. }));
        if let Some(entry) = restored {
            adopt(cx, shard, vec![entry]);
            repair.blocked_tick = None;
        }
    }

    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        node: NodeId,
        result: &Result<Answer, Error>,
    ) {
        // The replica was trusted or destroyed since the request.
        let Some(repair) = self.0.get_mut(&shard) else { return };
        let before = log_end(cx, shard);
        let witness = usable_witness(cx, shard, result);
        let has_failed = witness.is_none();
        if let Some(witness) = witness {
            repair.take(cx, shard, node, witness);
        } else if result.is_ok() {
            repair.witnesses.remove(&node);
        }
        let asked = repair.asked.entry(node).or_default();
        if log_end(cx, shard) == before {
            *asked = Asked {
                next_tick: cx.env.ticks + RETRY_TICKS,
                useless: asked.useless.wrapping_add(1),
                has_failed,
            };
        } else {
            *asked = Asked::default();
            repair.blocked_tick = None;
            repair.ask(cx, shard, node);
        }
    }
}

/// `None` also for a replica with another history. A comparison decides which of the two stays.
fn usable_witness(cx: &Context<'_>, shard: ShardId, result: &Result<Answer, Error>) -> Option<LogWitness> {
    let Ok(Answer::Witness(witness)) = result else { return None };
    let histories = cx.replicas.history(cx.env, shard).zip(witness.details.as_ref());
    histories.is_none_or(|(own, other)| !own.compare(&other.history).differs()).then(|| (**witness).clone())
}

fn adopt(cx: &mut Context<'_>, shard: ShardId, entries: Vec<CopiedEntry>) {
    let entries = entries
        .into_iter()
        .map(|CopiedEntry { index, term, kind, link, data }| (Entry { index, term, kind, data }, link));
    cx.replicas.adopt_entries(shard, entries);
}

fn has_leader(cx: &Context<'_>, shard: ShardId) -> bool {
    cx.replicas.shards().role(shard).is_none_or(|role| role.leader.is_some())
}

fn log_end(cx: &Context<'_>, shard: ShardId) -> (u64, u64) {
    let shards = cx.replicas.shards();
    shards.last_term(shard).zip(shards.indexes(shard).map(|indexes| indexes.last)).unwrap_or_default()
}

fn voters(cx: &Context<'_>, shard: ShardId) -> BTreeSet<NodeId> {
    let meta = &cx.env.meta;
    let mut nodes = meta.placement_of(shard).map(possible_voters).unwrap_or_default();
    nodes.retain(|node| meta.members.contains_key(node) && !meta.is_lost(*node));
    nodes
}

/// The replicas without a vote.
fn other_replicas(cx: &Context<'_>, shard: ShardId) -> Vec<NodeId> {
    let meta = &cx.env.meta;
    let placement =
        meta.placement_of(shard).filter(|_| !failpoints::is_enabled(Failpoint::ReadReplicasNotAsked));
    placement
        .into_iter()
        .flat_map(|placement| &placement.learners)
        .map(|replica| replica.node)
        .filter(|node| !meta.is_gone(*node))
        .collect()
}

impl LogRepair {
    fn term(&self) -> u64 {
        self.witnesses.values().map(|witness| witness.term).max().unwrap_or(0)
    }

    fn responds(&self, node: &NodeId) -> bool {
        self.asked.get(node).is_some_and(|asked| !asked.has_failed)
    }

    /// The end of the longest log among those that can be read.
    fn longest(&self) -> (u64, u64) {
        self.witnesses
            .iter()
            .filter(|(node, _)| self.responds(node))
            .map(|(_, witness)| witness.last)
            .max()
            .unwrap_or_default()
    }

    fn ask(&self, cx: &mut Context<'_>, shard: ShardId, node: NodeId) {
        let asked = self.asked.get(&node).copied().unwrap_or_default();
        let origin = Origin::Witness(shard, node);
        if asked.next_tick <= cx.env.ticks
            && cx.calls.by_origin(origin).is_none()
            && let Some(indexes) = cx.replicas.shards().indexes(shard)
        {
            let has_flushed = self.witnesses.get(&node).is_some_and(|witness| {
                witness.last > log_end(cx, shard)
                    && witness.details.as_ref().is_some_and(|details| details.base_index > indexes.commit)
            });
            let from = match asked.useless % BASE_SHARE {
                2 if has_flushed && !has_leader(cx, shard) => LogWitness::BASE,
                // The uncommitted entries here may differ from those of the node.
                useless => 1 + if useless.is_multiple_of(2) { indexes.last } else { indexes.commit },
            };
            cx.call(origin, Request::WitnessLog { node, shard, epoch: cx.env.meta.epoch, from }, TIMEOUT_MS);
        }
    }

    /// Adds what a node has sent to the local log.
    fn take(&mut self, cx: &mut Context<'_>, shard: ShardId, node: NodeId, mut witness: LogWitness) {
        cx.replicas.adopt_term(shard, witness.term);
        if let Some(((index, term, conf, state), replica)) =
            witness.base.take().zip(cx.replicas.shards().replica(shard))
            && let Some(envelope) =
                Envelope::adopted(shard, replica, Base { index, term, conf, state, ..Base::default() })
        {
            cx.notify(PeerNotice::BaseOffered(node, Box::new(envelope)));
        }
        let mut entries = std::mem::take(&mut witness.entries);
        if let Some(copy) = witness.details.as_mut().and_then(|details| details.damaged.take()) {
            let index = copy.0.index;
            self.damaged.insert(node, copy);
            entries.extend(combined_entry(self.damaged.values(), index));
        }
        // A full disk needs its last space to record deletions. The messages of a leader respect that.
        let is_needed = || {
            !has_leader(cx, shard)
                && !witness.leads
                && voters(cx, shard).iter().all(|node| self.asked.contains_key(node))
                && self.witnesses.iter().all(|(node, other)| !other.leads || !self.responds(node))
        };
        if !cx.env.disk_full || is_needed() {
            adopt(cx, shard, entries);
        }
        let last = witness.last;
        if self.witnesses.insert(node, witness).is_none_or(|before| before.last != last) {
            self.blocked_tick = None;
        }
    }

    /// Sets the fence as soon as it is known.
    fn decide(&mut self, cx: &mut Context<'_>, shard: ShardId, voters: &BTreeSet<NodeId>) {
        // A damaged log can name a slot that this hypercube does not have.
        let Some(placement) = cx.env.meta.placement_of(shard) else { return };
        let own = own_witness(cx, shard);
        // The responses only serve to find the leader then.
        let is_exact =
            own.certainty == Certainty::Exact && voters.iter().all(|node| self.asked.contains_key(node));
        let own_least_log = is_exact.then_some(own.seen);
        let others = other_replicas(cx, shard);
        self.witnesses.retain(|node, witness| {
            voters.contains(node) || others.contains(node) || witness.epoch > own.epoch
        });
        self.witnesses.insert(cx.env.node, own);
        let knows_voters = if shard == ShardId::META {
            self.witnesses.values().all(|witness| witness.epoch <= cx.env.meta.epoch)
        } else {
            cx.replicas.shards().trust(ShardId::META) == Trust::Full
        };
        let counted: BTreeMap<_, _> = self
            .witnesses
            .iter()
            .filter(|(node, _)| voters.contains(node))
            .map(|(node, witness)| (*node, witness))
            .collect_tree();
        let leader = leader(&counted);
        let details = || counted.values().filter_map(|witness| witness.details.as_deref());
        let is_complete = knows_voters
            && counted.len() == voters.len()
            && (counted.values().any(|witness| witness.leads)
                || details().all(|details| !details.is_provisional));
        self.vouched = self.vouched.or(details().filter_map(|details| details.vouched).min());
        let before = if let Trust::Fenced { least_log, .. } = cx.replicas.shards().trust(shard) {
            Some(least_log)
        } else {
            None
        };
        let proven =
            [least_log(placement, &counted), self.vouched].into_iter().flatten().filter(|_| is_complete);
        let lowest = proven.chain(before).chain(own_least_log).min();
        if let Some(least_log) = lowest {
            cx.replicas.fence(
                shard,
                self.term(),
                least_log,
                leader.and_then(|node| placement.replica_on(node)),
            );
        }
        let all_respond = is_complete
            && voters.iter().all(|node| self.responds(node))
            && others.iter().all(|node| self.asked.contains_key(node));
        // A log without a base has no entries.
        let is_blocked = all_respond && lowest.is_none_or(|least_log| self.longest() < least_log.max((0, 1)));
        self.blocked_tick = is_blocked.then(|| self.blocked_tick.unwrap_or(cx.env.ticks));
        if cx.env.meta.feature_level >= feature::LOSSES {
            self.advance_loss(cx, shard, voters, lowest);
        }
    }
}
