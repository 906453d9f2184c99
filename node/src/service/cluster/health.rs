//! Passes the reports of the members to [`hcube_health::assess`].

use hcube_api::Problem;
use hcube_api::health::ClusterHealth;
use hcube_core::ids::NodeId;
use hcube_core::topic::Name;
use hcube_health::{DataFacts, DiskFacts, LinkFact, LossFacts, LostOffsets, PeerFacts};
use hcube_metadata::access::AccessAction;
use hcube_metadata::{LossRecord, Meta};
use hcube_protocol::damage::{DamageReport, LostRecords};
use hcube_protocol::request::NodeReport;
use hcube_protocol::{Illness, LinkQuality};

use super::cluster_view::ClusterView;
use super::description::describe;
use super::plan_cache::PlanCache;
use super::whole_view::{NodeReports, of_reports};
use crate::linked_peers;
use crate::service::access::caller::Caller;
use crate::service::archive;
use crate::service::broker::BrokerClient;

pub(crate) async fn assess(
    plans: &PlanCache,
    broker: &BrokerClient,
    reports: &NodeReports,
) -> Result<ClusterHealth, Problem> {
    let view = of_reports(&broker.view(), reports);
    let cluster = describe(plans, &view).await?;
    let all = reports.iter().filter_map(|(node, report)| {
        Some((view.label_of(*node)?, facts(&view, &broker.caller, *node, report)))
    });
    let mut health = hcube_health::assess(&cluster, &all.collect(), &archive::overview(broker));
    health.moves_remaining_seconds = plans.plan(&view.meta).await?.remaining_seconds();
    Ok(health)
}

fn facts(view: &ClusterView, caller: &Caller, node: NodeId, report: &NodeReport) -> PeerFacts {
    let observed = &report.observations;
    let link = |other: NodeId| {
        let fact = match report.links.as_ref()?.missing_ms(other) {
            Some(for_ms) => LinkFact::Missing { for_ms },
            None if observed.peers.get(&other).is_some_and(|peer| peer.link == LinkQuality::Lossy) => {
                LinkFact::Lossy
            }
            None => LinkFact::Good,
        };
        Some((view.label_of(other)?, fact))
    };
    let illnesses =
        observed.peers.iter().map(|(other, peer)| (*other, peer.illness)).chain([(node, observed.illness)]);
    PeerFacts {
        cut_off: view
            .labels(illnesses.filter(|(_, illness)| *illness == Some(Illness::CutOff)).map(|(node, _)| node)),
        links: linked_peers(&view.meta, node).into_keys().filter_map(link).collect(),
        loses_packets: observed.illness == Some(Illness::LossyLinks),
        disk: DiskFacts {
            is_full: report.disk.is_some_and(|disk| disk.is_full),
            space: report.disk.and_then(|disk| disk.space).map(|space| (space.free_bytes, space.total_bytes)),
            message_bytes: report.disk.map_or(0, |disk| disk.record_bytes),
            sync_wait_ms: observed.sync_wait_ms,
            is_slow: matches!(observed.illness, Some(Illness::DiskSlow | Illness::DiskStalled)),
            sync_ms: observed.sync_ms,
        },
        data: data_facts(&view.meta, caller, &report.damage),
        clock_offset_ms: report.clock_offset_ms,
        slots_ahead_ms: report.slots_ahead_ms,
    }
}

fn data_facts(meta: &Meta, caller: &Caller, damage: &DamageReport) -> DataFacts {
    let may_see = |name: Name| caller.check(meta, AccessAction::Describe, &name).is_ok();
    let lost = |records: &LostRecords| LostOffsets {
        topic: records.topic.parse().is_ok_and(may_see).then(|| records.topic.clone()),
        partition: records.partition,
        first: records.first,
        last: records.end.saturating_sub(1),
    };
    let loss = |record: &LossRecord| {
        let topics = record.ranges.iter().filter_map(|range| meta.topic_by_id(range.partition.0));
        LossFacts {
            cause: record.cause,
            slot: record.shard.slot(),
            topics: topics
                .filter(|topic| may_see(topic.name.clone()))
                .map(|topic| topic.name.to_string())
                .collect(),
        }
    };
    DataFacts {
        damaged: damage.waiting,
        untrusted_replicas: damage.untrusted_replicas,
        stuck_replicas: damage.stuck_replicas,
        repaired: damage.repaired,
        lost: damage.lost.iter().map(lost).collect(),
        scrub_overdue_ms: damage.scrub.overdue_ms,
        differing_replicas: damage.recovery.differing_replicas,
        went_back: damage.recovery.old_disks > 0,
        losses: meta.loss_records.iter().filter(|record| !record.is_accepted).map(loss).collect(),
    }
}
