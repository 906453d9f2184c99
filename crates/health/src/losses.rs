//! Replicas that differ, and what recoveries have lost by themselves.

use std::collections::BTreeSet;

use hcube_api::health::HealthFinding;
use hcube_core::meta::LossCause;

use crate::cause;
use crate::report::{LossFacts, ReportedFacts};

const NAMED_TOPICS_MAX: usize = 5;

pub(crate) fn check(reports: &ReportedFacts, findings: &mut Vec<HealthFinding>) {
    for (peer, facts) in reports.iter().filter(|(_, facts)| facts.data.differing_replicas > 0) {
        let detail = format!(
            "peer {peer} differs from other peers in {} of its replicas",
            facts.data.differing_replicas
        );
        findings.push(cause::REPLICAS_DIFFER.found(&[peer], detail));
    }
    // Each peer has the metadata, but some are behind.
    let losses = reports
        .values()
        .map(|facts| &facts.data.losses[..])
        .max_by_key(|losses| losses.len())
        .unwrap_or_default();
    let causes = [
        (
            LossCause::OldDisks,
            cause::DATA_LOST,
            "disks went back in time, so the newest changes may be lost in",
        ),
        (
            LossCause::Fork,
            cause::DATA_LOST,
            "a replica with another history was replaced, and its changes are lost, in",
        ),
        (LossCause::OtherState, cause::REPLICA_REPLACED, "a replica with a wrong state was replaced in"),
    ];
    for (loss, cause, what) in causes {
        let found: Vec<_> = losses.iter().filter(|facts| facts.cause == loss).collect();
        findings.extend((!found.is_empty()).then(|| cause.found(&[], format!("{what} {}", places(&found)))));
    }
}

fn places(losses: &[&LossFacts]) -> String {
    let slots: BTreeSet<_> = losses.iter().filter_map(|loss| loss.slot).collect();
    let topics: BTreeSet<_> = losses.iter().flat_map(|loss| &loss.topics).map(String::as_str).collect();
    let mut places = Vec::new();
    if losses.iter().any(|loss| loss.slot.is_none()) {
        places.push("the metadata".to_owned());
    }
    if !slots.is_empty() {
        places.push(format!("{} {}", slots.len(), if slots.len() == 1 { "slot" } else { "slots" }));
    }
    let named: Vec<_> = topics.iter().copied().take(NAMED_TOPICS_MAX).collect();
    let more = if topics.len() > named.len() { " and more" } else { "" };
    let with = if named.is_empty() {
        String::new()
    } else {
        format!(", with messages of {}{more}", named.join(", "))
    };
    places.join(" and ") + &with
}
