//! The conditions in typical situations.

use hcube_api::admin::FailedLookup;
use hcube_crd::conditions::{DEGRADED, READY, RECONCILING, STALLED};
use serde_json::json;

use crate::observe::ObservedPod;
use crate::plan::tests::scenario::PlanScenario;

fn settled() -> PlanScenario {
    PlanScenario::healthy(3, json!({}))
}

/// Marks all slots as having no majority.
fn without_majority(scenario: PlanScenario) -> PlanScenario {
    scenario.cluster(|cluster| cluster.slots.iter_mut().for_each(|slot| slot.majority_down = true))
}

#[track_caller]
fn assert_condition(scenario: &PlanScenario, kind: &str, status: bool, reason: &str) {
    let condition = scenario.condition(kind);
    assert_eq!((condition.status, condition.reason.as_str()), (Some(status), reason), "{condition:?}");
}

#[test]
fn settled_hypercube_is_ready() {
    let scenario = settled();
    assert_condition(&scenario, READY, true, "Serving");
    assert_condition(&scenario, RECONCILING, false, "Settled");
    assert_condition(&scenario, STALLED, false, "NoProblem");
    assert_condition(&scenario, DEGRADED, false, "Complete");
}

#[test]
fn findings_name_their_pod_and_only_unusable_replicas_degrade() {
    use hcube_health::cause;
    for (cause, is_degraded, reason) in [
        (cause::DISK_STALLED, true, "DiskStalled"),
        (cause::PEER_CUT_OFF, true, "PeerCutOff"),
        (cause::DISK_SLOW, false, "Complete"),
        (cause::PEER_SILENT, false, "Complete"),
    ] {
        let mut scenario = settled();
        let view = scenario.observed.view.as_mut().unwrap();
        let peer = &view.members.members[1].label;
        view.health.get_or_insert_default().findings.push(cause.found(&[peer], format!("peer {peer}")));
        assert_condition(&scenario, READY, true, "Serving");
        assert_condition(&scenario, DEGRADED, is_degraded, reason);
        assert_eq!(scenario.condition(RECONCILING).status, Some(is_degraded));
        assert!(scenario.condition(DEGRADED).message.contains("demo-1"));
    }
}

#[test]
fn ready_follows_the_reports_of_peers_and_not_the_number_of_ready_pods() {
    let partitioned = without_majority(settled());
    assert_condition(&partitioned, READY, false, "MajorityDown");
    assert!(partitioned.condition(READY).message.contains("--hypercube demo cluster status`"));
    let two_not_ready = settled().pod(1, |pod| pod.ready = false).pod(2, |pod| pod.ready = false);
    assert_condition(&two_not_ready, READY, true, "Serving");
    let none_ready = two_not_ready.pod(0, |pod| pod.ready = false);
    assert_condition(&none_ready, READY, false, "PodsNotReady");
}

#[test]
fn majority_of_restarting_pods_is_down_and_not_lost() {
    let scenario = without_majority(settled().unreachable(1).unreachable(2));
    assert_condition(&scenario, READY, false, "MajorityDown");
    assert_condition(&scenario, STALLED, false, "NoProblem");
    assert_condition(&scenario, RECONCILING, true, "PodsNotReady");
    let message = scenario.condition(READY).message;
    assert!(message.contains("demo-1, demo-2") && message.contains("`kubectl -n n get pods"), "{message}");
}

#[test]
fn loss_of_most_metadata_replicas_needs_the_user() {
    let lost = without_majority(settled().empty(1..3)).cluster(|cluster| {
        cluster.metadata.leader = None;
        cluster.metadata.replicas = cluster.slots[0].replicas.clone();
    });
    assert_eq!(lost.steps(), "3 pods", "a replacement needs the metadata group");
    for (kind, status) in [(STALLED, true), (READY, false)] {
        assert_condition(&lost, kind, status, "MetadataLost");
        let message = lost.condition(kind).message;
        let command = "`hcube --namespace n --hypercube demo cluster unsafe-recover --metadata --lost 01,10 \
                       --accept-data-loss`";
        assert!(message.contains(command), "{message}");
    }
    // Once the metadata group has a leader again, empty peers replace the lost ones.
    let recovered =
        lost.cluster(|cluster| cluster.metadata.leader = cluster.metadata.replicas.first().cloned());
    assert_eq!(recovered.steps(), "3 pods, replace 1 (node 2), replace 2 (node 3)");
}

#[test]
fn loss_of_most_slot_replicas_needs_the_user() {
    let unnamed = settled().cluster(|cluster| cluster.slots[2].majority_lost = true);
    assert_condition(&unnamed, READY, false, "MajorityLost");
    assert_condition(&unnamed, STALLED, false, "NoProblem");
    let scenario = unnamed.lost(1).lost(2);
    for (kind, status) in [(STALLED, true), (READY, false)] {
        assert_condition(&scenario, kind, status, "MajorityLost");
        let message = scenario.condition(kind).message;
        assert!(message.contains("unsafe-recover --lost 01,10`"), "{message}");
    }
}

#[test]
fn rollout_ends_when_the_last_new_pod_is_ready() {
    let rolling = |change: fn(&mut ObservedPod)| {
        let mut scenario = settled();
        scenario.observed.stateful_set.as_mut().unwrap().revision = Some("r2".into());
        for ordinal in 0..3 {
            scenario = scenario.pod(ordinal, |pod| pod.revision = Some("r2".into()));
        }
        scenario.pod(0, change)
    };
    let mut unprocessed = settled();
    unprocessed.observed.stateful_set.as_mut().unwrap().revision = None;
    for (scenario, reason) in [
        (unprocessed, "RollingUpdate"),
        (rolling(|pod| pod.revision = Some("r1".into())), "RollingUpdate"),
        (rolling(|pod| pod.terminating = true), "PodsNotReady"),
        (rolling(|_| {}).without_pod(0), "PodsNotReady"),
        (rolling(|pod| pod.ready = false), "PodsNotReady"),
    ] {
        assert_condition(&scenario, RECONCILING, true, reason);
    }
    assert_condition(&rolling(|_| {}), RECONCILING, false, "Settled");
}

#[test]
fn change_that_failed_is_not_complete() {
    let stalled =
        || PlanScenario::healthy(3, json!({"slots": 4})).cluster(|cluster| cluster.slots.truncate(2));
    assert_condition(&stalled(), STALLED, true, "SlotsImmutable");
    assert_condition(&stalled(), RECONCILING, true, "Stalled");
    // A rollout continues meanwhile.
    assert_condition(&stalled().pod(2, |pod| pod.terminating = true), RECONCILING, true, "PodsNotReady");
}

/// Sets the revision of the StatefulSet, and of these pods.
fn with_template(mut scenario: PlanScenario, revision: &str, pods: &[u16]) -> PlanScenario {
    scenario.observed.stateful_set.as_mut().unwrap().revision = Some(revision.into());
    for &ordinal in pods {
        scenario = scenario.pod(ordinal, |pod| pod.revision = Some(revision.into()));
    }
    scenario
}

#[test]
fn failing_pod_stalls_the_rollout() {
    let scenario = with_template(settled().failing(2, "ImagePullBackOff"), "r2", &[2]);
    assert_condition(&scenario, STALLED, true, "PodFailing");
    assert_condition(&scenario, RECONCILING, true, "PodsNotReady");
    assert_condition(&scenario, DEGRADED, true, "PodFailing");
    assert_condition(&scenario, READY, true, "Serving");
    let command = "`kubectl -n n describe pod demo-2`";
    for kind in [STALLED, DEGRADED] {
        let message = scenario.condition(kind).message;
        assert_eq!(message.matches(command).count(), 1, "{message}");
    }
}

#[test]
fn failure_of_a_pod_with_an_older_template_is_not_reported() {
    let failing = settled().failing(2, "ImagePullBackOff");
    let corrected = with_template(failing.clone(), "r2", &[]);
    let mut unprocessed = failing;
    unprocessed.observed.stateful_set.as_mut().unwrap().revision = None;
    for scenario in [corrected, unprocessed] {
        assert_condition(&scenario, STALLED, false, "NoProblem");
        assert_eq!(scenario.condition(RECONCILING).status, Some(true));
    }
}

#[test]
fn pods_that_fail_for_the_same_cause_are_reported_together() {
    let scenario = settled().failing(1, "ImagePullBackOff").failing(2, "ImagePullBackOff");
    let message = scenario.condition(STALLED).message;
    assert!(message.starts_with("demo-1, demo-2: why"), "{message}");
}

#[test]
fn recent_failure_may_solve_itself() {
    let scenario = settled().failing(2, "Unschedulable");
    assert_condition(&scenario, STALLED, true, "PodFailing");
    let recent = scenario.pod(2, |pod| pod.failure.as_mut().unwrap().is_recent = true);
    assert_condition(&recent, STALLED, false, "NoProblem");
    assert_condition(&recent, RECONCILING, true, "PodsNotReady");
}

#[test]
fn replaced_peer_is_complete_when_it_has_its_replicas() {
    let copying = settled().cluster(|cluster| cluster.rebalance.under_replicated = 1);
    assert_condition(&copying, RECONCILING, true, "Rebalancing");
    assert!(copying.condition(RECONCILING).message.starts_with("1 slot is "));
    assert_condition(&copying, DEGRADED, true, "UnderReplicated");
}

#[test]
fn peers_that_join_or_leave_are_not_missing() {
    let joining = |replicas: u32| {
        let scenario = PlanScenario::healthy(4, json!({"replicas": 4})).status_members(3).unreachable(3);
        scenario.member(3, |member| (member.replicas, member.arriving) = (replicas, replicas))
    };
    let leaving = PlanScenario::healthy(4, json!({"replicas": 3})).leaving(3, 0).unreachable(3);
    for scenario in [joining(0), joining(2), leaving] {
        assert_condition(&scenario, DEGRADED, false, "Complete");
        assert_eq!(scenario.condition(RECONCILING).status, Some(true));
    }
    assert_condition(&settled().unreachable(2), DEGRADED, true, "PeersNotReady");
}

fn without_dns(mut scenario: PlanScenario, seconds: u64) -> PlanScenario {
    let mut failure = FailedLookup::default();
    failure.host = "demo-peers.n".into();
    failure.seconds = seconds;
    scenario.observed.reports.entry(0).or_default().failed_lookup = Some(failure);
    scenario
}

#[test]
fn lasting_dns_failure_is_named_by_all_conditions() {
    let unready = (0..3).fold(settled(), |scenario, ordinal| scenario.pod(ordinal, |pod| pod.ready = false));
    let starting = without_majority(unready.status_members(0));
    let recent = without_dns(starting.clone(), 10);
    assert_condition(&recent, STALLED, false, "NoProblem");
    assert_eq!(recent.condition(DEGRADED).status, None);
    let lasting = without_dns(starting, 31);
    for (kind, status) in [(READY, false), (STALLED, true), (DEGRADED, true)] {
        assert_condition(&lasting, kind, status, "NameResolutionFailed");
        assert!(lasting.condition(kind).message.contains("demo-peers.n"));
    }
}

#[test]
fn volume_that_cannot_be_written_is_named() {
    let crashing = |error: &str| {
        let scenario = settled().failing(2, "CrashLoopBackOff");
        scenario.pod(2, |pod| pod.failure.as_mut().unwrap().message = format!("Error: {error}"))
    };
    let denied = "cannot use /data/hcube as data directory: Permission denied (os error 13)";
    for (error, reason) in [
        (denied, "VolumeNotWritable"),
        ("cannot read the log: Read-only file system (os error 30)", "VolumeNotWritable"),
        ("invalid cluster secret Caused by: Permission denied (os error 13)", "PodFailing"),
        ("data directory /data/hcube is in use by another process", "PodFailing"),
    ] {
        assert_condition(&crashing(error), STALLED, true, reason);
        assert_condition(&crashing(error), DEGRADED, true, reason);
    }
    let mut minikube = crashing(denied);
    minikube.observed.claims.get_mut(&2).unwrap().is_minikube = true;
    assert!(minikube.condition(STALLED).message.contains(" /tmp/hostpath-provisioner/n/data-demo-2`"));
}

#[test]
fn conditions_agree_in_every_combination_of_faults() {
    let faults: [fn(PlanScenario) -> PlanScenario; 10] = [
        without_majority,
        |scenario| without_dns(scenario, 60),
        |scenario| scenario.status_members(0),
        |scenario| scenario.pod(0, |pod| pod.ready = false),
        |scenario| scenario.unreachable(1),
        |scenario| scenario.pod(1, |pod| pod.ready = true),
        |scenario| scenario.empty(2..3),
        |scenario| scenario.failing(2, "CrashLoopBackOff"),
        |scenario| scenario.cluster(|cluster| cluster.rebalance.under_replicated = 1),
        |mut scenario| {
            scenario.observed.view = None;
            scenario
        },
    ];
    for combination in 0..1 << faults.len() {
        let chosen = faults.iter().enumerate().filter(|(bit, _)| (combination >> bit) & 1 == 1);
        let scenario = chosen.fold(settled(), |scenario, (_, fault)| fault(scenario));
        let [ready, stalled, reconciling, degraded] =
            [READY, STALLED, RECONCILING, DEGRADED].map(|kind| scenario.condition(kind).status);
        assert!(ready == Some(true) || degraded != Some(false), "{combination:b}");
        let is_well = [ready, stalled, degraded] == [Some(true), Some(false), Some(false)];
        assert!(is_well || reconciling == Some(true), "{combination:b}");
    }
}
