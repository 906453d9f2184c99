//! Replicas prove that they are equal, see [`hcube_metadata::history`].
//!
//! A leader proposes checks while its shard changes. Each replica compares its history with those of the voters after a check, and when
//! a link opens. If they differ, it asks all voters until there is a [majority](super::majority).

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::LossCause;
use hcube_core::tree::CollectTree as _;
use hcube_log::Base;
use hcube_metadata::history::{HistoryPoint, HistoryRelation, ShardHistory};
use hcube_metadata::{LossRecord, Meta};
use hcube_protocol::command::LostEntries;
use hcube_protocol::damage::{LogWitness, WitnessDetails};
use hcube_protocol::genesis::GENESIS_TERM;
use hcube_protocol::request::{Answer, Error, Request};

use super::majority::{Standing, standing};
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::environment::Environment;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::{Dispute, ReplicaReset, Replicas};

const TIMEOUT_MS: u64 = 2_000;
/// The pause between two requests to a node. It doubles while that node is behind, unless replicas differ.
const PAUSE_TICKS: u64 = 4;
const PAUSE_TICKS_MAX: u64 = 256;
/// A response counts for this long.
const VALID_TICKS: u64 = 20;
/// Without a majority for either side, a replica waits this long before it yields.
const UNDECIDED_TICKS: u64 = 50;
/// It reports that it needs the administrator after this long.
const STUCK_TICKS: u64 = 100;
/// A scrub waits this long for replicas that are behind.
const VERIFY_TICKS: u64 = 300;
/// Votes wait this long for the end of the log of a voter whose link has opened, and then for the election of that voter.
const RESPONSE_TICKS: u64 = 10;
const PREFERENCE_TICKS: u64 = 60;
/// A shard without a comparison in progress is looked at this seldom, which keeps an idle peer cheap.
const QUIET_TICKS: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Comparisons {
    all: BTreeMap<ShardId, Comparison>,
    /// Those that need the next tick.
    busy: BTreeSet<ShardId>,
}

#[derive(Debug, Default)]
struct Comparison {
    /// The last check for which the other replicas were asked.
    check: u64,
    /// The nodes to ask, with the tick and the pause after that.
    due: BTreeMap<NodeId, (u64, u64)>,
    responses: BTreeMap<NodeId, (Box<WitnessDetails>, u64)>,
    /// Since when, and to which node, the replica would yield.
    yielding: Option<(u64, NodeId)>,
    /// The first and the last tick of a series of contradictions.
    contradicted: Option<(u64, u64)>,
    /// The node whose metadata is requested to replace the local one.
    winner: Option<NodeId>,
    /// The tick of the last check that this peer has proposed as the leader.
    proposed_tick: u64,
    /// For a scrub: the index that a check must follow, and the last tick.
    verifying: Option<(u64, u64)>,
    /// When another voter has last said that the shard needs the administrator.
    blocked_tick: Option<u64>,
}

impl Comparisons {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        if cx.env.meta.feature_level < feature::HISTORIES {
            return;
        }
        match notice {
            PeerNotice::Tick => {
                cx.replicas.expire_voter_logs(cx.env.ticks);
                if cx.env.ticks.is_multiple_of(QUIET_TICKS) {
                    self.busy.extend(cx.replicas.shards().ids());
                }
                for shard in std::mem::take(&mut self.busy) {
                    if cx.replicas.shards().replica(shard).is_some() {
                        let comparison = self.all.entry(shard).or_default();
                        comparison.tick(cx, shard);
                        self.busy.extend(comparison.is_busy().then_some(shard));
                    }
                }
            }
            // It comes before all commands of the term.
            PeerNotice::Elected(shard) => self.all.entry(*shard).or_default().propose_check(cx, *shard),
            PeerNotice::Linked(node) => {
                for shard in cx
                    .replicas
                    .shards()
                    .ids()
                    .filter(|shard| voters(cx.env, *shard).contains(node))
                    .collect::<Vec<_>>()
                {
                    self.busy.insert(shard);
                    let comparison = self.all.entry(shard).or_default();
                    if cx
                        .replicas
                        .shards()
                        .role(shard)
                        .is_some_and(|role| role.leader.is_none() && role.term > GENESIS_TERM)
                    {
                        cx.replicas.await_voter_log(shard, *node, cx.env.ticks + RESPONSE_TICKS);
                    }
                    comparison.due.insert(*node, (0, PAUSE_TICKS));
                    comparison.ask(cx, shard);
                }
            }
            PeerNotice::Contradicted(shard) if cx.replicas.shards().replica(*shard).is_some() => {
                let comparison = self.all.entry(*shard).or_default();
                self.busy.insert(*shard);
                comparison.contradicted.get_or_insert((cx.env.ticks, 0)).1 = cx.env.ticks;
                comparison.review(cx, *shard);
            }
            PeerNotice::Destroyed { shard, .. } | PeerNotice::Distrusted(Some(shard)) => {
                self.all.remove(shard);
                cx.replicas.end_dispute(*shard);
            }
            PeerNotice::Answered { origin: Origin::Comparison(shard, node), result } => {
                if let Some(comparison) =
                    self.all.get_mut(shard).filter(|_| cx.replicas.shards().replica(*shard).is_some())
                {
                    comparison.answered(cx, *shard, *node, result);
                    self.busy.insert(*shard);
                }
            }
            _ => {}
        }
    }

    /// Has all replicas of the shards that this peer leads compared now.
    pub fn verify(&mut self, cx: &mut Context<'_>) {
        for (shard, comparison) in &mut self.all {
            if let Some(indexes) =
                cx.replicas.shards().indexes(*shard).filter(|_| cx.replicas.is_ready_leader(*shard))
            {
                self.busy.insert(*shard);
                comparison.verifying = Some((indexes.last, cx.env.ticks + VERIFY_TICKS));
                comparison.propose_check(cx, *shard);
            }
        }
    }

    pub fn is_verifying(&self) -> bool {
        self.all.values().any(|comparison| comparison.verifying.is_some())
    }

    pub fn awaits_administrator(&self, env: &Environment) -> bool {
        self.all
            .values()
            .any(|comparison| comparison.blocked_tick.is_some() || comparison.stuck(env).is_some())
    }

    /// What the replicas would lose that wait for voters which do not respond.
    pub fn previews<'c>(
        &'c self,
        env: &'c Environment,
        replicas: &'c Replicas,
    ) -> impl Iterator<Item = LossRecord> + 'c {
        self.all.iter().filter_map(|(shard, comparison)| {
            let LostEntries { id, cause, ranges, .. } =
                comparison.loss(env, replicas, *shard, comparison.stuck(env)?)?;
            Some(LossRecord::new(id, *shard, cause, ranges))
        })
    }

    pub fn accept_loss(&mut self, cx: &mut Context<'_>) {
        for (shard, comparison) in &mut self.all {
            if let Some(winner) = comparison.stuck(cx.env) {
                comparison.give_up(cx, *shard, winner);
            }
        }
    }
}

fn voters(env: &Environment, shard: ShardId) -> BTreeSet<NodeId> {
    env.meta.placement_of(shard).into_iter().flat_map(|placement| placement.voting_nodes()).collect_tree()
}

impl Comparison {
    fn is_busy(&self) -> bool {
        !self.due.is_empty()
            || !self.responses.is_empty()
            || self.contradicted.is_some()
            || self.verifying.is_some()
    }

    fn tick(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let (check, (_, last)) =
            cx.replicas.history(cx.env, shard).map(|own| (own.last_check(), own.last())).unwrap_or_default();
        let leads = cx.replicas.is_ready_leader(shard);
        let is_wanted = check == 0 || self.verifying.is_some_and(|(index, _)| check <= index);
        let pause_ticks = if is_wanted { VALID_TICKS } else { cx.env.config.check_ticks };
        if leads && (is_wanted || last > check) && cx.env.ticks >= self.proposed_tick + pause_ticks {
            self.propose_check(cx, shard);
        }
        let has_leader = cx.replicas.shards().role(shard).is_some_and(|role| role.leader.is_some());
        self.blocked_tick.take_if(|tick| has_leader || cx.env.ticks > *tick + STUCK_TICKS);
        let wonders = !has_leader && cx.env.ticks.is_multiple_of(UNDECIDED_TICKS);
        if std::mem::replace(&mut self.check, check) != check || wonders {
            let replicas =
                cx.env.meta.placement_of(shard).into_iter().flat_map(|placement| placement.replicas());
            let mut nodes = voters(cx.env, shard);
            nodes.extend(replicas.filter(|_| self.verifying.is_some()).map(|replica| replica.node));
            // The others apply the check a moment later.
            self.due.extend(
                nodes
                    .into_iter()
                    .filter(|node| *node != cx.env.node)
                    .map(|node| (node, (cx.env.ticks + 1, PAUSE_TICKS))),
            );
        }
        if !self.responses.is_empty() || self.contradicted.is_some() {
            self.review(cx, shard);
        }
        self.ask(cx, shard);
        self.verifying.take_if(|(index, end)| {
            !leads || cx.env.ticks >= *end || (check > *index && self.due.is_empty())
        });
    }

    fn propose_check(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        self.proposed_tick = cx.env.ticks;
        let _repeated = cx.replicas.propose_check(shard, cx.rng.next_u64());
    }

    fn ask(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let is_disputed = cx.replicas.disputes().contains_key(&shard);
        self.due.retain(|node, _| is_disputed || cx.env.links.contains_key(node));
        for (node, _) in self.due.iter().filter(|(_, (tick, _))| *tick <= cx.env.ticks) {
            let origin = Origin::Comparison(shard, *node);
            if cx.calls.by_origin(origin).is_none() {
                let from = if self.winner == Some(*node) { LogWitness::BASE } else { LogWitness::NO_ENTRIES };
                cx.call(
                    origin,
                    Request::WitnessLog { node: *node, shard, epoch: u64::MAX, from },
                    TIMEOUT_MS,
                );
            }
        }
    }

    fn answered(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        node: NodeId,
        result: &Result<Answer, Error>,
    ) {
        let witness = if let Ok(Answer::Witness(witness)) = result { Some(witness) } else { None };
        let details = witness.and_then(|witness| witness.details.clone());
        if let Some(witness) = witness {
            let may_lead = details.as_ref().is_some_and(|details| details.is_trusted);
            let last = if may_lead { witness.last } else { (0, 0) };
            cx.replicas.set_voter_log(shard, node, last, cx.env.ticks + PREFERENCE_TICKS);
        }
        let own = cx.replicas.history(cx.env, shard).expect("there is a replica");
        let is_placed =
            cx.env.meta.placement_of(shard).is_some_and(|placement| placement.replica_on(node).is_some());
        let is_equal = |details: &WitnessDetails| {
            details.history.last_check() >= own.last_check() && !own.compare(&details.history).differs()
        };
        if !is_placed || details.as_deref().is_some_and(is_equal) {
            self.due.remove(&node);
        } else if let Some((tick, pause)) = self.due.get_mut(&node) {
            *tick = cx.env.ticks + *pause;
            *pause = if self.verifying.is_some() { PAUSE_TICKS } else { (2 * *pause).min(PAUSE_TICKS_MAX) };
        }
        if details.as_ref().is_some_and(|details| details.blocked_ticks >= Some(STUCK_TICKS)) {
            self.blocked_tick = Some(cx.env.ticks);
        }
        self.responses.extend(details.map(|details| (node, (details, cx.env.ticks))));
        if let Some((index, term, conf, state)) = witness.and_then(|witness| witness.base.clone())
            && self.winner.take() == Some(node)
            && let Ok(meta) = Meta::decode(state.clone())
            && let Some(lost) = self.loss(cx.env, cx.replicas, shard, node)
        {
            let metadata = Some((Base { index, term, conf, state, ..Base::default() }, meta));
            return cx.replicas.request_reset(ReplicaReset { shard, lost, metadata });
        }
        self.review(cx, shard);
        self.ask(cx, shard);
    }

    /// Decides with the responses so far.
    fn review(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let tick = cx.env.ticks;
        self.responses.retain(|_, (_, since)| tick < *since + VALID_TICKS);
        self.contradicted.take_if(|(_, last)| tick >= *last + STUCK_TICKS);
        let own = cx.replicas.history(cx.env, shard).expect("there is a replica");
        let mut histories: BTreeMap<NodeId, &ShardHistory> =
            self.responses.iter().map(|(node, (details, _))| (*node, &details.history)).collect_tree();
        let opponents: BTreeSet<_> = histories
            .iter()
            .filter(|(_, other)| own.compare(other).differs())
            .map(|(node, _)| *node)
            .collect_tree();
        let gets_snapshot = || self.responses.values().any(|(details, _)| details.base_index > own.last().1);
        if (opponents.is_empty() && self.contradicted.is_none())
            || (failpoints::is_enabled(Failpoint::ForkedSnapshotAccepted) && gets_snapshot())
            || failpoints::is_enabled(Failpoint::ForkIgnored)
        {
            cx.replicas.end_dispute(shard);
            self.yielding = None;
            self.winner = None;
            return;
        }
        histories.insert(cx.env.node, own);
        let voters = voters(cx.env, shard);
        let standing = standing(cx.env.node, &voters, &histories);
        for node in voters.iter().chain(&opponents).filter(|node| **node != cx.env.node) {
            let next = self.responses.get(node).map_or(tick, |(_, since)| since + PAUSE_TICKS);
            let (due, _) = self.due.entry(*node).or_insert((next, PAUSE_TICKS));
            *due = (*due).min(next.max(tick + 1));
        }
        let is_whole = |node: &NodeId| {
            *node == cx.env.node || self.responses.get(node).is_some_and(|(details, _)| details.is_trusted)
        };
        let mut winner = None;
        match standing {
            Standing::Loses(node) => winner = Some(node),
            Standing::Undecided { better: Some(node), is_last } => {
                let since = self.yielding.map_or(tick, |(since, _)| since);
                self.yielding = Some((since, node));
                winner = Some(node)
                    .filter(|_| is_last && tick >= since + UNDECIDED_TICKS && voters.iter().all(is_whole));
            }
            Standing::Undecided { better: None, .. } | Standing::Stays => self.yielding = None,
        }
        // Histories that are too short or too old show no difference, but a majority has elected that leader.
        if opponents.is_empty()
            && self.contradicted.is_some_and(|(first, last)| last >= first + UNDECIDED_TICKS)
        {
            winner = cx
                .replicas
                .shards()
                .role(shard)
                .and_then(|role| role.leader)
                .filter(|node| *node != cx.env.node);
        }
        let is_won = standing == Standing::Stays && !opponents.is_empty();
        cx.replicas.set_dispute(shard, Dispute { opponents, is_won });
        if let Some(winner) = winner {
            self.give_up(cx, shard, winner);
        }
    }

    /// The node to which the replica would yield, if it has waited for long.
    fn stuck(&self, env: &Environment) -> Option<NodeId> {
        self.yielding.filter(|(since, _)| env.ticks >= since + STUCK_TICKS).map(|(_, node)| node)
    }

    fn give_up(&mut self, cx: &mut Context<'_>, shard: ShardId, winner: NodeId) {
        if shard == ShardId::META {
            self.winner = Some(winner);
        } else if let Some(lost) = self.loss(cx.env, cx.replicas, shard, winner) {
            cx.replicas.request_reset(ReplicaReset { shard, lost, metadata: None });
        }
    }

    /// What only the local replica has.
    fn loss(
        &self,
        env: &Environment,
        replicas: &Replicas,
        shard: ShardId,
        winner: NodeId,
    ) -> Option<LostEntries> {
        let own = replicas.history(env, shard)?;
        let fork = match own.compare(&self.responses.get(&winner)?.0.history) {
            HistoryRelation::OtherState => None,
            HistoryRelation::Forked(point) => Some(point),
            HistoryRelation::Consistent | HistoryRelation::Unknown => Some(HistoryPoint::default()),
        };
        let ranges = fork.zip(replicas.slots().get(&shard)).map(|(point, replica)| {
            replica.slot.offsets_after(point, |topic| env.meta.topic_by_id(topic).is_some())
        });
        Some(LostEntries {
            id: own.hash() ^ env.node.0 ^ u64::from(shard.0).rotate_right(16),
            cause: if fork.is_some() { LossCause::Fork } else { LossCause::OtherState },
            topics_version: env.meta.topics_version(),
            offsets: 0,
            ranges: ranges.unwrap_or_default(),
        })
    }
}
