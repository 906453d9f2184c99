//! The hypercube as all members see it together.
//!
//! A peer knows the leaders of its own slots, and is connected to some members. The others report which slots they lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hcube_broker::Status;
use hcube_broker::request::SlotStatus;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::tree::CollectTree as _;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::member_status::MemberStates;
use crate::service::broker::BrokerClient;

/// Clients that ask within this time get the same view.
const AGE_MAX: Duration = Duration::from_millis(200);

/// The slots of each member that has responded. The others count as down.
type Reports = BTreeMap<NodeId, Vec<SlotStatus>>;

/// The last view, so that many clients cause no more requests than one.
#[derive(Debug, Default)]
pub(crate) struct WholeViewCache(Mutex<Option<(Instant, Reports)>>);

impl WholeViewCache {
    pub async fn view(&self, broker: &BrokerClient) -> ClusterView {
        let mut latest = self.0.lock().await;
        if let Some((at, reports)) = &*latest
            && at.elapsed() < AGE_MAX
        {
            return combine(&broker.view(), reports);
        }
        let reports = request_reports(broker).await;
        let view = combine(&broker.view(), &reports);
        *latest = Some((Instant::now(), reports));
        view
    }
}

async fn request_reports(broker: &BrokerClient) -> Reports {
    let nodes = MemberStates::new(&broker.view()).to_ask();
    let statuses = broker.slot_statuses(nodes).await;
    statuses.into_iter().filter_map(|(node, slots)| Some((node, slots?))).collect()
}

/// Replaces what one peer knows by what the members report.
fn combine(own: &ClusterView, reports: &Reports) -> ClusterView {
    let status = Status {
        links: reports.keys().copied().collect(),
        shards: BTreeMap::new(),
        leader_hints: leaders(own, reports),
        arriving: arriving(own, reports),
        ..(*own.status).clone()
    };
    ClusterView { status: Arc::new(status), is_whole: true, ..own.clone() }
}

pub(crate) fn leaders(own: &ClusterView, reports: &Reports) -> BTreeMap<ShardId, NodeId> {
    let mut claims = BTreeMap::<ShardId, (u64, NodeId)>::new();
    for (node, slots) in reports {
        for slot in slots.iter().filter(|slot| slot.leads) {
            // A leader that was replaced may not know it yet. Its last entry has an older term.
            let claim = (slot.last.0, *node);
            let newest = claims.entry(slot.slot.into()).or_insert(claim);
            *newest = claim.max(*newest);
        }
    }
    let metadata = own.leader(ShardId::META).filter(|leader| reports.contains_key(leader));
    let metadata = metadata.map(|leader| (ShardId::META, leader));
    claims.into_iter().map(|(shard, (_, node))| (shard, node)).chain(metadata).collect()
}

/// The replicas of moving slots that are not part of the configuration yet.
fn arriving<'r>(own: &ClusterView, reports: &'r Reports) -> BTreeMap<ShardId, Vec<NodeId>> {
    let of_node = |(node, slots): (&NodeId, &'r Vec<SlotStatus>)| {
        let (node, slots) = (*node, slots.iter().filter(|slot| slot.in_configuration));
        slots.map(move |slot| (ShardId::from(slot.slot), node))
    };
    let arrived: BTreeSet<(ShardId, NodeId)> = reports.iter().flat_map(of_node).collect_tree();
    let moving = own.slots().filter(|(_, placement)| !placement.settled);
    let of_slots = moving.map(|(shard, placement)| {
        let nodes = placement.replicas().map(|replica| replica.node);
        (shard, nodes.filter(|node| !arrived.contains(&(shard, *node))).collect())
    });
    let metadata = own.status.arriving.get_key_value(&ShardId::META);
    of_slots.chain(metadata.map(|(shard, nodes)| (*shard, nodes.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use hcube_api::cluster::MemberState;
    use hcube_core::ids::Slot;

    use super::super::member_status::tests::{new_cluster, view_with_links};
    use super::*;

    /// What a node reports that has replicas of all four slots, and leads one of them. The term is that of its last entry.
    fn report(leads: u16, term: u64) -> Vec<SlotStatus> {
        let status = |slot: u16| SlotStatus {
            slot: Slot(slot),
            bytes: 0,
            leads: slot == leads,
            in_sync: true,
            in_configuration: true,
            lost_majority: false,
            last: (term, 9),
        };
        (0..4).map(status).collect()
    }

    fn states(view: &ClusterView) -> Vec<MemberState> {
        let states = MemberStates::new(view);
        states.members().into_iter().map(|member| states.state(member)).collect()
    }

    #[test]
    fn members_report_the_slots_that_they_lead() {
        let own = view_with_links(&new_cluster(3, 3), &[2]);
        let reports =
            Reports::from([(NodeId(1), report(0, 5)), (NodeId(2), report(1, 5)), (NodeId(3), report(2, 5))]);
        let whole = combine(&own, &reports);
        let leaders: Vec<_> = whole.slots().map(|(shard, _)| whole.leader(shard)).collect();
        assert_eq!(leaders, [Some(NodeId(1)), Some(NodeId(2)), Some(NodeId(3)), None]);
        assert_eq!(states(&own)[2], MemberState::Down, "this peer has lost its link to node 3");
        assert_eq!(states(&whole), [MemberState::Up; 3]);
    }

    #[test]
    fn a_leader_that_was_replaced_is_ignored() {
        let own = view_with_links(&new_cluster(3, 3), &[2, 3]);
        for (first, second, leader) in [(7, 6, NodeId(1)), (6, 7, NodeId(2))] {
            let reports = Reports::from([(NodeId(1), report(0, first)), (NodeId(2), report(0, second))]);
            let whole = combine(&own, &reports);
            assert_eq!(whole.leader(ShardId::from(Slot(0))), Some(leader));
            assert_eq!(states(&whole)[2], MemberState::Down, "node 3 does not respond");
        }
    }

    #[test]
    fn slots_without_most_of_their_voters_are_down() {
        let own = view_with_links(&new_cluster(3, 3), &[2, 3]);
        let whole = combine(&own, &Reports::from([(NodeId(1), report(9, 5))]));
        let states = MemberStates::new(&whole);
        assert!(whole.slots().all(|(shard, placement)| states.majority_down(shard, placement)));
    }
}
