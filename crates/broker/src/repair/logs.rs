//! Restores the replicas whose logs were damaged at the start, see [`Trust`].
//!
//! Each asks the others for its fence. Then a leader sends what it lacks. Without a leader it takes entries from any replica, until
//! one of them has reached the floor and can be elected.

use std::collections::{BTreeMap, BTreeSet};

use hcube_consensus::Trust;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::{Change, Meta};
use hcube_log::{Base, Certainty, Entry};

use super::floor::{floor, leader, possible_voters};
use super::witness::own_witness;
use crate::damage::{CopiedEntry, LogWitness};
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::replicas::Replicas;
use crate::request::{Answer, Error, Request};

const TIMEOUT_MS: u64 = 2_000;
/// Ticks between two requests to a node whose entries did not help.
const RETRY_TICKS: u64 = 4;
/// A repair is stuck after this many ticks in which all voters responded, and no log grew.
const STUCK_TICKS: u64 = 100;
/// After this many ticks with a leader, the others are asked again. Its snapshot may wait for records that only spare entries have.
const LEADER_TICKS: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct LogRepairs(BTreeMap<ShardId, LogRepair>);

#[derive(Debug, Default)]
struct LogRepair {
    /// The last response of each node. All are newer than anything that the replica has forgotten.
    witnesses: BTreeMap<NodeId, LogWitness>,
    /// The nodes to which a request has ended.
    asked: BTreeMap<NodeId, Asked>,
    blocked_tick: Option<u64>,
    /// Ticks with a leader.
    led_ticks: u64,
}

#[derive(Debug, Default, Clone, Copy)]
struct Asked {
    next_tick: u64,
    /// Responses in a row that have not changed the log.
    useless: u32,
    has_failed: bool,
}

pub(super) fn untrusted(replicas: &Replicas) -> Vec<ShardId> {
    if replicas.damage.is_none() {
        return Vec::new();
    }
    replicas.shards.ids().filter(|shard| replicas.shards.trust(*shard) != Trust::Full).collect()
}

impl LogRepairs {
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let shards = untrusted(cx.replicas);
        if shards.is_empty() {
            cx.replicas.damage = None;
        }
        // The kernel trusts the metadata again, together with the creation of missing replicas.
        shards
            .iter()
            .filter(|shard| **shard != ShardId::META)
            .for_each(|shard| cx.replicas.shards.review_trust(*shard));

        self.0.retain(|shard, _| shards.contains(shard));
        for shard in shards {
            let repair = self.0.entry(shard).or_default();
            let mut nodes = voters(cx, shard);
            if cx.replicas.shards.role(shard).is_some_and(|role| role.leader.is_none()) {
                repair.decide(cx, shard, &nodes);
            } else {
                repair.blocked_tick = None;
                repair.led_ticks += 1;
                if repair.led_ticks < LEADER_TICKS {
                    continue;
                }
            }
            nodes.insert(cx.env.node);
            if shard == ShardId::META {
                // All voters that this peer knows may have left.
                nodes.extend(cx.env.connected_nodes());
            }
            nodes.into_iter().for_each(|node| repair.ask(cx, shard, node));
        }
    }

    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        node: NodeId,
        result: &Result<Answer, Error>,
    ) {
        let Some(repair) = self.0.get_mut(&shard) else { return };
        let before = own_witness(cx, shard).last;
        if let Ok(Answer::Witness(witness)) = result {
            let mut witness = (**witness).clone();
            cx.replicas.shards.adopt_term(shard, witness.term);
            if let Some((index, term, conf, state)) = witness.metadata.take()
                && shard == ShardId::META
                && Meta::decode(state.clone()).is_ok()
            {
                cx.replicas.shards.adopt_base(shard, Base { index, term, conf, state, ..Base::default() });
            }
            let entries = std::mem::take(&mut witness.entries).into_iter();
            cx.replicas.shards.adopt(
                shard,
                entries.map(|CopiedEntry { index, term, kind, link, data }| {
                    (Entry { index, term, kind, data }, link)
                }),
            );
            let last = witness.last;
            if repair.witnesses.insert(node, witness).is_none_or(|before| before.last != last) {
                repair.blocked_tick = None;
            }
        }
        let asked = repair.asked.entry(node).or_default();
        if own_witness(cx, shard).last == before {
            *asked = Asked {
                next_tick: cx.env.ticks + RETRY_TICKS,
                useless: asked.useless.wrapping_add(1),
                has_failed: result.is_err(),
            };
        } else {
            *asked = Asked::default();
            repair.blocked_tick = None;
            repair.ask(cx, shard, node);
        }
    }

    pub fn stuck(&self, tick: u64) -> impl Iterator<Item = ShardId> {
        let is_stuck =
            move |repair: &LogRepair| repair.blocked_tick.is_some_and(|since| since + STUCK_TICKS <= tick);
        self.0.iter().filter(move |(_, repair)| is_stuck(repair)).map(|(shard, _)| *shard)
    }

    /// Lowers the floors that no replica can reach to the longest log.
    pub fn accept_loss(&self, cx: &mut Context<'_>) {
        for shard in self.stuck(cx.env.ticks) {
            let repair = &self.0[&shard];
            let longest = repair.longest(&voters(cx, shard));
            if longest.1 > 0 {
                cx.replicas.shards.fence(shard, repair.term(), longest, None);
            } else if let Some(placement) = cx.env.meta.placement_of(shard)
                && cx.calls.by_origin(Origin::Report(shard)).is_none()
            {
                // No replica has a state, so the slot begins again.
                let change = Change::Recover { shard, version: placement.version, survivor: None };
                cx.call(Origin::Report(shard), Request::Change(change), TIMEOUT_MS);
            }
        }
    }
}

fn voters(cx: &Context<'_>, shard: ShardId) -> BTreeSet<NodeId> {
    let meta = &cx.env.meta;
    let mut nodes = meta.placement_of(shard).map(possible_voters).unwrap_or_default();
    nodes.retain(|node| meta.members.contains_key(node) && !meta.is_lost(*node));
    nodes
}

impl LogRepair {
    fn term(&self) -> u64 {
        self.witnesses.values().map(|witness| witness.term).max().unwrap_or(0)
    }

    fn longest(&self, voters: &BTreeSet<NodeId>) -> (u64, u64) {
        voters.iter().filter_map(|node| Some(self.witnesses.get(node)?.last)).max().unwrap_or_default()
    }

    fn ask(&self, cx: &mut Context<'_>, shard: ShardId, node: NodeId) {
        let asked = self.asked.get(&node).copied().unwrap_or_default();
        let origin = Origin::Witness(shard, node);
        if asked.next_tick <= cx.env.ticks
            && cx.calls.by_origin(origin).is_none()
            && let Some(indexes) = cx.replicas.shards.indexes(shard)
        {
            // The uncommitted entries here may differ from those of the node.
            let from = 1 + if asked.useless.is_multiple_of(2) { indexes.last } else { indexes.commit };
            cx.call(origin, Request::WitnessLog { node, shard, epoch: cx.env.meta.epoch, from }, TIMEOUT_MS);
        }
    }

    /// Sets the fence as soon as it is known.
    fn decide(&mut self, cx: &mut Context<'_>, shard: ShardId, voters: &BTreeSet<NodeId>) {
        let Some(placement) = cx.env.meta.placement_of(shard) else { return };
        let own = own_witness(cx, shard);
        // The responses only serve to find the leader then.
        let is_exact =
            own.certainty == Certainty::Exact && voters.iter().all(|node| self.asked.contains_key(node));
        let own_floor = is_exact.then_some(own.seen);
        self.witnesses.retain(|node, witness| voters.contains(node) || witness.epoch > own.epoch);
        self.witnesses.insert(cx.env.node, own);
        let shards = &mut cx.replicas.shards;
        let knows_voters = if shard == ShardId::META {
            self.witnesses.values().all(|witness| witness.epoch <= cx.env.meta.epoch)
        } else {
            shards.trust(ShardId::META) == Trust::Full
        };
        let is_complete = knows_voters && voters.iter().all(|node| self.witnesses.contains_key(node));
        let before = if let Trust::Fenced { floor, .. } = shards.trust(shard) { Some(floor) } else { None };
        let lowest = [before, own_floor, floor(placement, &self.witnesses).filter(|_| is_complete)]
            .into_iter()
            .flatten()
            .min();
        if let Some(floor) = lowest {
            shards.fence(
                shard,
                self.term(),
                floor,
                leader(&self.witnesses).and_then(|node| placement.replica_on(node)),
            );
        }
        let all_respond = is_complete
            && voters.iter().all(|node| self.asked.get(node).is_some_and(|asked| !asked.has_failed));
        // A log without a base has no entries.
        let is_blocked = all_respond && lowest.is_none_or(|floor| self.longest(voters) < floor.max((0, 1)));
        self.blocked_tick = is_blocked.then(|| self.blocked_tick.unwrap_or(cx.env.ticks));
    }
}
