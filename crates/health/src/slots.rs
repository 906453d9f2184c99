//! Leaders and replicas of the slots.

use hcube_api::cluster::{Cluster, SlotPlacement};
use hcube_api::health::ClusterHealth;
use hcube_api::label::Label;

use crate::cause;
use crate::report::ReportedFacts;

pub(crate) fn check(cluster: &Cluster, reports: &ReportedFacts, health: &mut ClusterHealth) {
    let count = |has: &dyn Fn(&SlotPlacement) -> bool| {
        cluster.slots.iter().map(|slot| u32::from(has(slot))).sum::<u32>()
    };
    let desired = usize::from(cluster.replication).min(cluster.members.len());
    let cut_off: Vec<&Label> = health
        .findings
        .iter()
        .filter(|it| cause::PEER_CUT_OFF.explains(it))
        .flat_map(|it| &it.peers)
        .collect();
    let is_available = |peer: &&Label| reports.contains_key(peer) && !cut_off.contains(peer);
    let under_replicated = count(&|slot| complete_replicas(slot).filter(is_available).count() < desired);
    health.slots_under_replicated = under_replicated.max(cluster.rebalance.under_replicated);
    health.slots_without_leader = count(&|slot| slot.leader.is_none());
    let lost = count(&|slot| slot.majority_lost);
    let down = count(&|slot| slot.majority_down);
    let electing = count(&|slot| slot.leader.is_none() && !slot.majority_lost && !slot.majority_down);
    for (cause, slots, what) in [
        (cause::MAJORITY_LOST, lost, "lost the disks of most replicas"),
        (cause::MAJORITY_DOWN, down, "stopped, because most replicas are down"),
        (cause::NO_LEADER, electing, "no leader"),
        (cause::UNDER_REPLICATED, health.slots_under_replicated, "too few replicas"),
    ] {
        if slots > 0 {
            let verb = if slots == 1 { "has" } else { "have" };
            health
                .findings
                .push(cause.found(&[], format!("{slots} of {} slots {verb} {what}", cluster.slots.len())));
        }
    }
    let is_damaged = reports.values().any(|facts| facts.data.untrusted_replicas > 0);
    if cluster.metadata.leader.is_none() && (health.slots_without_leader == 0 || is_damaged) {
        let detail = "the metadata has no leader, so topics and members cannot change";
        let mut finding = cause::NO_LEADER.found(&[], detail.into());
        if is_damaged {
            finding.next_step =
                "start all peers; if the disk of one is lost, run `hcube cluster unsafe-recover --metadata --lost PEER`".into();
        }
        health.findings.push(finding);
    }
    if cluster.rebalance.paused {
        health.findings.push(cause::MOVES_PAUSED.found(&[], "moves of replicas are paused".into()));
    }
}

/// A leaving replica counts until its successor has arrived.
fn complete_replicas(slot: &SlotPlacement) -> impl Iterator<Item = &Label> {
    let votes = |peer: &&Label| !slot.readers.contains(peer) && !slot.arriving.contains(peer);
    slot.replicas.iter().filter(votes).chain(&slot.leaving)
}
