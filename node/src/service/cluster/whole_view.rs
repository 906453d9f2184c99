//! The hypercube as all members see it together.
//!
//! A peer knows the leaders of its own slots, and is connected to some members. The others report which slots they lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hcube_broker::Status;
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::tree::CollectTree as _;
use hcube_protocol::request::{NodeReport, SlotStatus, ask};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::member_status::MemberStates;
use crate::service::broker::BrokerClient;

/// Clients that ask within this time get the same view.
const AGE_MAX: Duration = Duration::from_millis(200);

/// The slots of each member that has responded. The others count as down.
type Reports = BTreeMap<NodeId, Vec<SlotStatus>>;

/// The report of each member that has responded.
pub(crate) type NodeReports = BTreeMap<NodeId, Box<NodeReport>>;

/// The last reports, so that many clients cause no more requests than one.
#[derive(Debug, Default)]
pub(crate) struct WholeViewCache(Mutex<Option<(Instant, Arc<NodeReports>)>>);

impl WholeViewCache {
    pub async fn view(&self, broker: &BrokerClient) -> ClusterView {
        let reports = self.current_reports(broker).await;
        of_reports(&broker.view(), &reports)
    }

    pub async fn current_reports(&self, broker: &BrokerClient) -> Arc<NodeReports> {
        self.reports(broker, AGE_MAX).await
    }

    /// For clients that ask all peers. The more peers there are, the older the reports may be.
    pub async fn recent_reports(&self, broker: &BrokerClient) -> Arc<NodeReports> {
        self.reports(broker, AGE_MAX * u32::from(broker.handle.meta().cube().peers().min(150))).await
    }

    async fn reports(&self, broker: &BrokerClient, age_max: Duration) -> Arc<NodeReports> {
        let mut latest = self.0.lock().await;
        if let Some((at, reports)) = &*latest
            && at.elapsed() < age_max
        {
            return Arc::clone(reports);
        }
        let reports = Arc::new(if broker.handle.meta().feature_level >= feature::HEALTH_REPORTS {
            request_reports(broker).await
        } else {
            request_old_reports(broker).await
        });
        *latest = Some((Instant::now(), Arc::clone(&reports)));
        reports
    }
}

/// Asks each member to which a report names a link. So a broken link hides no peer, and no request waits for a stopped one.
async fn request_reports(broker: &BrokerClient) -> NodeReports {
    let mut reports = NodeReports::new();
    let mut asked = BTreeSet::new();
    let mut next = BTreeSet::from([broker.handle.node()]);
    while !next.is_empty() {
        asked.extend(next.iter().copied());
        let answers = broker.request_each(next, |node| ask::NodeHealth { node }).await;
        reports.extend(answers.into_iter().filter_map(|(node, report)| Some((node, report?))));
        let links = reports.values().flat_map(|report| &report.links);
        next =
            links.flat_map(|links| &links.connected).copied().filter(|node| !asked.contains(node)).collect();
    }
    reports
}

/// Below [`feature::HEALTH_REPORTS`], the other members only report slots and space.
async fn request_old_reports(broker: &BrokerClient) -> NodeReports {
    let nodes = MemberStates::new(&broker.view()).to_ask();
    let (statuses, disks, own) = tokio::join!(
        broker.slot_statuses(nodes.clone()),
        broker.request_each(nodes, |node| ask::NodeDisk { node }),
        broker.request_each(BTreeSet::from([broker.handle.node()]), |node| ask::NodeHealth { node }),
    );
    let report = |(node, slots): (NodeId, Option<_>)| {
        Some((node, Box::new(NodeReport { slots: slots?, disk: disks[&node], ..NodeReport::default() })))
    };
    let mut reports: NodeReports = statuses.into_iter().filter_map(report).collect();
    reports.extend(own.into_iter().filter_map(|(node, report)| Some((node, report?))));
    reports
}

pub(crate) fn of_reports(own: &ClusterView, reports: &NodeReports) -> ClusterView {
    let mut view =
        combine(own, &reports.iter().map(|(node, report)| (*node, report.slots.clone())).collect());
    if let Some((node, _)) = reports.iter().find(|(_, report)| report.leads_metadata) {
        Arc::make_mut(&mut view.status).leader_hints.entry(ShardId::META).or_insert(*node);
    }
    view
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
