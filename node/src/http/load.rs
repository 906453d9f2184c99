//! Reports the load of peers and partitions, and says what has moved because of it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hcube_api::load::{Balancing, BalancingMove, BusyPartition, ClusterLoad, PeerLoad};
use hcube_core::feature;
use hcube_core::ids::TopicId;
use hcube_core::load::Traffic;
use hcube_core::topic::slot_of;
use hcube_metadata::access::AccessAction;
use hcube_metadata::{LoadKind, LoadMove, LoadStep};
use hcube_protocol::request::ask;

use crate::service::broker::BrokerClient;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::member_status::MemberStates;

/// Limit of the partitions in a response.
const PARTITIONS_MAX: usize = 32;

/// `GET /v1/cluster/load`
pub(super) async fn measure(broker: &BrokerClient) -> ClusterLoad {
    let view = broker.view();
    let states = MemberStates::new(&view);
    let reports = broker.request_each(states.to_ask(), |node| ask::NodeLoad { node }).await;
    let mut load = ClusterLoad::default();
    let mut partitions = BTreeMap::<(TopicId, u16), Traffic>::new();
    for member in states.members() {
        let Some(Some(report)) = reports.get(&member.node) else { continue };
        let mut sum = Traffic::default();
        report.slots.iter().for_each(|slot| sum += slot.traffic);
        load.peers.push(PeerLoad::new(view.label(member.vertex), sum.into()));
        for partition in &report.partitions {
            *partitions.entry((partition.topic, partition.partition)).or_default() += partition.traffic;
        }
    }
    let meta = &view.meta;
    for ((topic, partition), traffic) in partitions {
        let Some(topic) = meta.topic_by_id(topic) else { continue };
        if broker.caller.check(meta, AccessAction::Describe, &topic.name).is_ok() {
            let slot = slot_of(&topic.name, partition, meta.slots);
            load.partitions.push(BusyPartition::new(topic.name.clone(), partition, slot, traffic.into()));
        }
    }
    load.partitions.sort_by_key(|partition| Reverse(partition.rate.load));
    load.partitions.truncate(PARTITIONS_MAX);
    load.balancing = balancing(&view);
    load
}

/// `GET /v1/balancing`
pub(super) fn balancing(view: &ClusterView) -> Balancing {
    let state = &view.meta.balancing;
    let mut balancing = Balancing::default();
    balancing.enabled = !state.is_off && view.meta.feature_level >= feature::BALANCING;
    let numbers = state.count + 1 - state.moves.len() as u64..;
    balancing.moves =
        numbers.zip(&state.moves).map(|(number, change)| describe(view, number, change)).collect();
    balancing
}

fn describe(view: &ClusterView, number: u64, change: &LoadMove) -> BalancingMove {
    let step =
        |step: &LoadStep| format!("{} from {} to {}", step.slot, view.label(step.from), view.label(step.to));
    let steps = change.steps.iter().map(step).collect::<Vec<_>>().join(", ");
    let (peer, figures) = (view.label(change.vertex), [change.before, change.mean, change.after]);
    let mut described = BalancingMove::default();
    (described.number, described.time_ms) = (number, change.time_ms);
    (described.what, described.why) = match change.kind {
        LoadKind::Publishes => {
            let [before, mean, after] = figures.map(|load| format!("{:.1} MB/s", load as f64 / 1e6));
            (
                format!("leaders of slots {steps}"),
                format!("peer {peer} had a load of {before}, the average was {mean}; {after} remain"),
            )
        }
        LoadKind::Disk => {
            let [before, mean, after] = figures.map(|share| format!("{} %", share / 10));
            (
                format!("replicas of slots {steps}"),
                format!("the disk of peer {peer} was {before} full, the average was {mean}; {after} remain"),
            )
        }
    };
    described
}
