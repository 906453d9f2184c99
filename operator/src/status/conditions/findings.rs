//! Shows the health of a hypercube in its condition `Degraded`.

use hcube_api::health::{FindingLevel, HealthFinding};
use hcube_core::feature;
use hcube_health::cause::{self, FindingCause};

use crate::observe::ObservedCluster;
use crate::plan::PlanInput;

/// Limit of the findings in a message.
const SHOWN_MAX: usize = 5;

/// The causes that make a replica unusable, with their reasons. The operator finds stopped pods and their slots itself.
const REASONS: [(FindingCause, &str); 7] = [
    (cause::PEER_CUT_OFF, "PeerCutOff"),
    (cause::LINK_DOWN, "LinkDown"),
    (cause::DISK_STALLED, "DiskStalled"),
    (cause::DISK_FULL, "DiskFull"),
    (cause::DAMAGE, "DataDamaged"),
    (cause::MESSAGES_LOST, "MessagesLost"),
    (cause::LOG_LOST, "LogLost"),
];

/// Reasons and messages of the findings that make the condition true.
pub(super) fn degrading(input: PlanInput<'_>, view: &ObservedCluster) -> Vec<(&'static str, String)> {
    let problem = |finding: &HealthFinding| {
        let (_, reason) = REASONS.iter().find(|(cause, _)| cause.explains(finding))?;
        Some((*reason, text(input, finding)))
    };
    let findings = view.health.iter().flat_map(|health| &health.findings);
    let mut problems: Vec<_> = findings.filter_map(problem).take(SHOWN_MAX).collect();
    if let Some((_, last)) = problems.last_mut() {
        *last += &format!("; see {}", input.hcube("doctor"));
    }
    problems
}

/// The end of the message while the condition is false. A slow peer must not block `kubectl wait`.
pub(super) fn warnings(input: PlanInput<'_>, view: &ObservedCluster) -> String {
    let texts: Vec<String> = match &view.health {
        Some(health) => {
            let is_shown = |finding: &&HealthFinding| {
                finding.level > FindingLevel::Advice && !cause::NO_LEADER.explains(finding)
            };
            health
                .findings
                .iter()
                .filter(is_shown)
                .take(SHOWN_MAX)
                .map(|finding| text(input, finding))
                .collect()
        }
        None if view.cluster.feature_level < feature::HEALTH_REPORTS => Vec::new(),
        None => vec!["the state of disks and links is unknown".into()],
    };
    if texts.is_empty() {
        String::new()
    } else {
        format!(", but {}; see {}", texts.join("; "), input.hcube("doctor"))
    }
}

fn text(input: PlanInput<'_>, finding: &HealthFinding) -> String {
    finding.peers.iter().fold(finding.detail.clone(), |text, peer| {
        text.replace(&format!("peer {peer}"), &format!("peer {peer} ({})", input.names.pod(peer.vertex().0)))
    })
}
