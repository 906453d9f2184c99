//! The leader of the metadata shard plans moves, by placement and by load, and raises the feature level.

use std::collections::BTreeMap;

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Change;
use hcube_metadata::load::{LoadBalancer, LoadReport};
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer};
use hcube_protocol::request::{Answer, Request};

use super::load::MEASUREMENTS;
use super::reporter::Reporter;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Ticks between two runs of the rebalancer.
const REBALANCER_TICKS: u64 = 2;
/// Timeout of a request for a report, in milliseconds.
const TIMEOUT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Planner {
    rebalancer: Rebalancer,
    /// Log index of the last change that the rebalancer proposed. The next run waits until it is applied.
    proposed_index: Option<u64>,
    /// The tick of the last run of the rebalancer.
    rebalanced_tick: u64,
    /// The reports for the next sample of the load.
    reports: BTreeMap<NodeId, LoadReport>,
    balancer: LoadBalancer,
    reporter: Reporter,
}

impl Planner {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match notice {
            PeerNotice::Tick => {
                self.rebalance(cx);
                self.raise_feature_level(cx);
                if cx.env.ticks.is_multiple_of(cx.env.config.load_ticks) {
                    self.tick_load(cx);
                }
            }
            PeerNotice::Answered { origin: Origin::Load(node), result } => {
                if let Ok(Answer::NodeLoad(report)) = &**result {
                    self.reports.insert(*node, report.clone());
                }
            }
            _ => {}
        }
    }

    /// Plans the next moves.
    fn rebalance(&mut self, cx: &mut Context<'_>) {
        let applied = cx.replicas.shards().indexes(ShardId::META).map_or(0, |indexes| indexes.applied);
        let busy = self.proposed_index.is_some_and(|index| index > applied);
        if busy || cx.env.ticks < self.rebalanced_tick + REBALANCER_TICKS {
            return;
        }
        self.rebalanced_tick = cx.env.ticks;
        // Without a valid plan nothing moves. The status of a drain shows the reason.
        let Ok(changes) = self.rebalancer.next(&cx.env.meta, MoveLimits::of(&cx.env.meta)) else { return };
        for change in changes {
            let command = hcube_metadata::MetaCommand::Change(change);
            if let Ok(proposed) = cx.replicas.propose_metadata(command.encode()) {
                self.proposed_index = Some(proposed.index);
            }
        }
    }

    /// Raises the feature level of the cluster once all members are connected and support a newer one.
    fn raise_feature_level(&mut self, cx: &mut Context<'_>) {
        let supported = |node| {
            if node == cx.env.node {
                Some(cx.env.config.feature_level)
            } else {
                cx.env.links.get(&node).copied()
            }
        };
        let level = cx.env.meta.present().map(|member| supported(member.node)).min().flatten();
        if let Some(level) = level.filter(|level| *level > cx.env.meta.feature_level) {
            self.reporter.report(cx, ShardId::META, Change::RaiseLevel { level });
        }
    }

    fn request_loads(&mut self, cx: &mut Context<'_>) {
        self.reports.clear();
        for node in cx.env.meta.members.keys().copied().collect::<Vec<_>>() {
            cx.cancel(Origin::Load(node));
            cx.call(Origin::Load(node), Request::NodeLoad { node }, TIMEOUT_MS);
        }
    }

    fn balance_by_load(&mut self, cx: &mut Context<'_>) {
        self.balancer.observe(&cx.env.meta, &std::mem::take(&mut self.reports));
        // The goals of the planner come first.
        if self.rebalancer.is_idle(&cx.env.meta)
            && let Some(change) =
                self.balancer.next(&cx.env.meta, cx.env.config.busy_load, cx.env.now.wall_ms)
        {
            self.reporter.report(cx, ShardId::META, Change::MoveByLoad { epoch: cx.env.meta.epoch, change });
        }
    }

    fn tick_load(&mut self, cx: &mut Context<'_>) {
        if cx.env.meta.feature_level < feature::BALANCING || cx.env.meta.balancing.is_off {
            self.reports.clear();
            self.balancer = LoadBalancer::default();
            return;
        }
        // The reports have the time of one measurement to arrive.
        match cx.env.ticks / cx.env.config.load_ticks % MEASUREMENTS as u64 {
            0 => self.request_loads(cx),
            1 => self.balance_by_load(cx),
            _ => {}
        }
    }
}
