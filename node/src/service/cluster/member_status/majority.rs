//! Finds slots that accept no messages because most of their voters are down.

use std::collections::BTreeSet;
use std::time::Duration;

use hcube_api::cluster::Rebalance;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Placement;
use hcube_metadata::rebalancer::lacks_majority;
use tokio::time::{MissedTickBehavior, interval};

use super::MemberStates;
use super::drain_blockers::format_shards;
use crate::Handle;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::plan_cache::CachedPlan;

/// Changes are logged if two checks in a row agree. That ignores elections and peers that have just started.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl MemberStates<'_> {
    /// The current voters of a shard. While replicas move, these are the leaving ones and those that have caught up.
    pub(crate) fn current_voters(&self, shard: ShardId, placement: &Placement) -> BTreeSet<NodeId> {
        let arriving = self.view.status.arriving.get(&shard);
        let has_arrived = |node: &NodeId| arriving.is_none_or(|arriving| !arriving.contains(node));
        let leaving = placement.leaving.iter().map(|replica| replica.node);
        placement.voting_nodes().filter(has_arrived).chain(leaving).collect()
    }

    /// Whether most voters of a slot are down, though their disks are not lost.
    ///
    /// Returns false if this peer holds no replica of the slot, because it then has no links to some voters. This does not
    /// apply to the view of all members.
    pub fn majority_down(&self, shard: ShardId, placement: &Placement) -> bool {
        let meta = &self.view.meta;
        let sees_voters = self.view.is_whole || Self::holds_replica(placement, self.view.status.node);
        if !sees_voters || lacks_majority(meta, placement) {
            return false;
        }
        // A leader that loses its majority steps down. This also covers slots that were recovered without their lost voters.
        if self.view.leader(shard).is_some_and(|leader| self.is_up(leader) == Some(true)) {
            return false;
        }
        let voters = self.current_voters(shard, placement);
        let down = voters.iter().filter(|node| self.is_up(**node) == Some(false)).count();
        down > 0 && down * 2 >= voters.len()
    }

    /// The slots of this peer whose majority is down.
    fn without_majority(&self) -> Vec<ShardId> {
        let down = self.view.slots().filter(|(shard, placement)| self.majority_down(*shard, placement));
        down.map(|(shard, _)| shard).collect()
    }

    /// The figures for the metrics. Slots without a majority are those that lost it permanently, in the whole hypercube, and
    /// those of this peer whose voters are down.
    pub fn figures(&self, plan: &CachedPlan) -> Rebalance {
        let rebalance = plan.rebalance();
        let down = u32::try_from(self.without_majority().len()).unwrap_or(u32::MAX);
        Rebalance { without_majority: rebalance.without_majority.saturating_add(down), ..rebalance }
    }
}

/// Logs when slots of this peer lose their majority, and when all slots have one again.
pub(crate) async fn log_changes(handle: &Handle) {
    let (mut reported, mut previous) = (false, false);
    let mut checks = interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        checks.tick().await;
        let view = ClusterView::new(handle.status(), handle.meta());
        let states = MemberStates::new(&view);
        let slots = states.without_majority();
        let is_missing = !slots.is_empty();
        if is_missing == previous && is_missing != reported {
            reported = is_missing;
            if is_missing {
                let down = states.linked.iter().filter(|node| states.is_up(**node) == Some(false));
                let down: Vec<String> = down.map(ToString::to_string).collect();
                tracing::warn!(
                    count = slots.len(),
                    nodes_down = down.join(" "),
                    "{} accept no messages because most of their replicas are down: start these nodes",
                    format_shards(&slots)
                );
            } else {
                tracing::info!("all slots of this peer have a majority again");
            }
        }
        previous = is_missing;
    }
}
