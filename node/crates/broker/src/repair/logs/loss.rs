//! A shard in which no log can reach the least log. One untrusted replica finds out what is lost, and continues without it: at once if disks
//! only went back, otherwise when an administrator has accepted that.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::LossCause;
use hcube_core::tree::CollectTree as _;
use hcube_log::Certainty;
use hcube_metadata::{Change, LossRecord};
use hcube_protocol::request::{Answer, Error, Request};

use super::{LogRepair, LogRepairs, TIMEOUT_MS, log_end, other_replicas, usable_witness};
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::environment::Environment;
use crate::repair::survey::{Bridge, Survey, SurveyGoal};

/// After this many ticks in which no log has grown, each replica has heard that from all others.
const SETTLED_TICKS: u64 = 10;
/// The repair is then reported as stuck after this many.
const STUCK_TICKS: u64 = 100;

#[derive(Debug, Default)]
pub(super) enum LossStage {
    #[default]
    Unknown,
    Surveying(Box<Survey>),
    Listed(Bridge),
    Accepted(Bridge),
    /// The entry with this term and index ends the bridge, and is being written.
    Closed((u64, u64)),
}

impl LossStage {
    pub fn is_accepted(&self) -> bool {
        matches!(self, Self::Accepted(_) | Self::Closed(_))
    }
}

impl LogRepairs {
    pub fn surveyed(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        node: NodeId,
        result: &Result<Answer, Error>,
    ) {
        // The replica was trusted or destroyed since the request.
        let Some(repair) = self.0.get_mut(&shard) else { return };
        // The survey has ended since, or was given up.
        let LossStage::Surveying(survey) = &mut repair.loss else { return };
        match usable_witness(cx, shard, result).map(|witness| survey.answered(cx, node, witness)) {
            Some(Some(bridge)) => repair.loss = LossStage::Listed(bridge),
            Some(None) => {}
            None => repair.loss = LossStage::Unknown,
        }
    }

    pub fn blocked_ticks(&self, env: &Environment, shard: ShardId) -> Option<u64> {
        Some(env.ticks - self.0.get(&shard)?.blocked_tick?)
    }

    /// The shards that wait for the administrator.
    pub fn blocked<'r>(&'r self, env: &'r Environment) -> impl Iterator<Item = ShardId> + 'r {
        let is_stuck = |repair: &LogRepair| {
            repair.is_blocked_for(env, STUCK_TICKS) && (repair.archive_lacks || !repair.asks_archive)
        };
        self.0.iter().filter(move |(_, repair)| is_stuck(repair)).map(|(shard, _)| *shard)
    }

    /// Those of them for which this peer would accept the loss.
    pub fn stuck<'r>(&'r self, env: &'r Environment) -> impl Iterator<Item = ShardId> + 'r {
        self.blocked(env).filter(|shard| {
            matches!(self.0[shard].loss, LossStage::Listed(_)) || env.meta.feature_level < feature::LOSSES
        })
    }

    /// What they would lose.
    pub fn previews<'r>(&'r self, env: &'r Environment) -> impl Iterator<Item = LossRecord> + 'r {
        self.stuck(env).filter_map(|shard| match &self.0[&shard].loss {
            LossStage::Listed(bridge) => Some(bridge.preview.clone()),
            _ => None,
        })
    }

    pub fn accept_loss(&mut self, cx: &mut Context<'_>) {
        for shard in self.stuck(cx.env).collect::<Vec<_>>() {
            let repair = self.0.get_mut(&shard).expect("it is stuck");
            let longest = repair.longest();
            if longest.1 == 0 {
                restart_empty(cx, shard);
            } else if let LossStage::Listed(bridge) = std::mem::take(&mut repair.loss) {
                repair.loss = LossStage::Accepted(bridge);
            } else {
                // Older peers know no bridge. The shard continues with the longest log.
                cx.replicas.fence(shard, repair.term(), longest, None);
            }
        }
    }
}

/// No replica has a state, so the slot begins again.
fn restart_empty(cx: &mut Context<'_>, shard: ShardId) {
    if let Some(placement) = cx.env.meta.placement_of(shard)
        && cx.calls.by_origin(Origin::Report(shard)).is_none()
    {
        let change = Change::Recover { shard, version: placement.version, survivor: None };
        cx.call(Origin::Report(shard), Request::Change(change), TIMEOUT_MS);
    }
}

impl LogRepair {
    fn is_blocked_for(&self, env: &Environment, ticks: u64) -> bool {
        self.blocked_tick.is_some_and(|since| since + ticks <= env.ticks)
    }

    /// Runs with each tick without a leader.
    pub(super) fn advance_loss(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        voters: &BTreeSet<NodeId>,
        least_log: Option<(u64, u64)>,
    ) {
        let is_settled = self.is_blocked_for(cx.env, SETTLED_TICKS);
        self.loss = match std::mem::take(&mut self.loss) {
            LossStage::Accepted(bridge) => {
                let before = log_end(cx, shard);
                bridge.extend_log(cx, shard);
                if log_end(cx, shard) != before {
                    self.blocked_tick = None;
                    LossStage::Accepted(bridge)
                } else if is_settled && before == self.longest() {
                    bridge.close(cx, shard, self.term() + 1).map_or(LossStage::Unknown, LossStage::Closed)
                } else {
                    LossStage::Accepted(bridge)
                }
            }
            LossStage::Closed(end) => {
                self.vouched = cx.replicas.shards().position(shard, end.1).map(|_| end);
                LossStage::Closed(end)
            }
            _ if !is_settled || self.chosen(cx.env.node, voters) != Some(cx.env.node) => LossStage::Unknown,
            LossStage::Unknown => {
                let nodes = self.witnesses.keys().copied().filter(|node| self.responds(node)).collect_tree();
                let survey = Survey::begin(cx, shard, self.goal(voters, least_log), nodes);
                survey.map_or(LossStage::Unknown, |survey| LossStage::Surveying(Box::new(survey)))
            }
            // A restore of the disks gives up what came later. A replica that does not respond may still have it.
            LossStage::Listed(bridge)
                if bridge.preview.cause == LossCause::OldDisks
                    && self.longest().1 > 0
                    && other_replicas(cx, shard).iter().all(|node| self.responds(node)) =>
            {
                LossStage::Accepted(bridge)
            }
            unchanged @ (LossStage::Surveying(_) | LossStage::Listed(_)) => unchanged,
        };
    }

    /// The first blocked voter that has the longest log. One that knows its own end may not be blocked.
    fn chosen(&self, own: NodeId, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let blocked = voters.iter().filter_map(|node| {
            let witness = self.witnesses.get(node)?;
            (*node == own || witness.details.as_ref()?.blocked_ticks.is_some())
                .then_some((witness.last, Reverse(*node)))
        });
        blocked.max().filter(|(last, _)| *last == self.longest()).map(|(_, Reverse(node))| node)
    }

    fn goal(&self, voters: &BTreeSet<NodeId>, least_log: Option<(u64, u64)>) -> SurveyGoal {
        let witnesses = || voters.iter().filter_map(|node| self.witnesses.get(node));
        let mut unsure = witnesses().filter(|witness| witness.certainty < Certainty::Exact);
        SurveyGoal {
            seen: least_log.or(witnesses().map(|witness| witness.seen).max()).unwrap_or_default(),
            is_certain: least_log.is_some(),
            is_rewound: least_log.is_none()
                && unsure.clone().next().is_some()
                && unsure.all(|witness| witness.details.as_ref().is_some_and(|details| details.is_rewound)),
        }
    }
}
