//! Plans that add, remove and replace peers.

use hcube_api::admin::PeerIdentity;
use hcube_api::cluster::MemberState;
use hcube_api::usage::PeerDisk;
use hcube_core::feature;
use hcube_core::ids::{Incarnation, NodeId, Vertex};
use hcube_crd::conditions::RECONCILING;
use serde_json::json;

use super::scenario::{CLUSTER, OTHER, PlanScenario, disk, node};
use crate::plan::Severity;

#[test]
fn healthy_hypercube_needs_no_action() {
    let scenario = PlanScenario::healthy(3, json!({}));
    assert_eq!(scenario.steps(), "3 pods");
    assert!(scenario.plan().notices.is_empty(), "{:?}", scenario.plan().notices);
}

#[test]
fn pods_join_in_the_order_of_their_vertices() {
    let desired = || PlanScenario::healthy(3, json!({"replicas": 5}));
    for (scenario, steps) in [
        (desired(), "5 pods"),
        (desired().set(5).pods(3..5), "5 pods"),
        (desired().set(5).pods(3..5).empty(3..5), "5 pods, add 3, add 4"),
        (desired().set(5).pods(3..5).empty(3..4).unreachable(4), "5 pods, add 3"),
        // Pod 4 starts first and waits for pod 3.
        (desired().set(5).pods(3..5).empty(4..5).unreachable(3), "5 pods"),
        // Pod 3 has joined, but the view is older.
        (desired().set(5).pods(3..5).empty(4..5).joined(3, CLUSTER), "5 pods"),
    ] {
        assert_eq!(scenario.steps(), steps, "{scenario:#?}");
    }
    let foreign = desired().set(5).pods(3..5).joined(3, OTHER).empty(4..5);
    assert_eq!(foreign.steps(), "5 pods, keep claim 3");
    assert_eq!(foreign.reasons(Severity::Stalled), ["VolumeMismatch"]);
}

#[test]
fn peer_is_drained_and_removed_before_its_pod_is_deleted() {
    let desired = || PlanScenario::healthy(5, json!({"replicas": 3}));
    for (scenario, steps) in [
        // From the highest vertex down.
        (desired(), "5 pods, drain 4, drain 3"),
        (desired().leaving(4, 2).leaving(3, 7), "5 pods"),
        // The Service still has the peer.
        (desired().leaving(4, 0).leaving(3, 2), "5 pods"),
        (desired().leaving(4, 0).leaving(3, 2).pod(4, |pod| pod.ready = false), "5 pods, remove 4"),
        // Vertex 3 is empty first and waits for vertex 4.
        (desired().leaving(4, 1).leaving(3, 0), "5 pods"),
    ] {
        assert_eq!(scenario.steps(), steps, "{scenario:#?}");
    }
    let one_removed = || PlanScenario::healthy(5, json!({"replicas": 3})).members(4);
    for (scenario, steps) in [
        // The operator crashed before it annotated the claim. It repeats the removal as a confirmation.
        (one_removed().leaving(3, 2).joined(4, CLUSTER), "5 pods, remove 4"),
        (one_removed().leaving(3, 2).joined(4, CLUSTER).retired(4), "4 pods"),
        (one_removed().leaving(3, 2).joined(4, CLUSTER).retired(4).without_pod(4), "4 pods, delete claim 4"),
        // The pod is unreachable, but the status still lists it.
        (one_removed().leaving(3, 2).status_members(5).unreachable(4), "5 pods, remove 4"),
        (one_removed().leaving(3, 2).status_members(4).unreachable(4), "4 pods"),
    ] {
        assert_eq!(scenario.steps(), steps, "{scenario:#?}");
    }
}

#[test]
fn removal_verifies_the_identity_of_the_pod() {
    let desired = || {
        let drained = PlanScenario::healthy(4, json!({"replicas": 3})).leaving(3, 0);
        drained.pod(3, |pod| pod.ready = false)
    };
    assert_eq!(desired().steps(), "4 pods, remove 3");
    let other_node = PeerIdentity {
        incarnation: disk(3),
        cluster_id: Some(CLUSTER),
        node_id: Some(NodeId(77)),
        vertex: Some(Vertex(3)),
        ready: None,
    };
    let scenario = desired().identity(3, other_node);
    assert_eq!(scenario.steps(), "4 pods");
    assert_eq!(scenario.reasons(Severity::Stalled), ["IdentityMismatch"]);
    // An unreachable pod is removed, because its drained node holds no replica.
    assert_eq!(desired().unreachable(3).steps(), "4 pods, remove 3");
}

#[test]
fn blocked_drain_is_reported_and_not_stalled() {
    let scenario = PlanScenario::healthy(4, json!({"replicas": 3}))
        .leaving(3, 4)
        .member(3, |member| member.drain_blocker = Some("vertex 10 is down".into()));
    assert_eq!(scenario.steps(), "4 pods");
    assert_eq!(scenario.reasons(Severity::Draining), ["DrainBlocked"]);
    assert_eq!(scenario.reasons(Severity::Stalled), [""; 0]);
}

#[test]
fn scaling_up_again_cancels_a_drain() {
    let leaving =
        |replicas| PlanScenario::healthy(5, json!({"replicas": replicas})).leaving(4, 3).leaving(3, 3);
    assert_eq!(leaving(5).steps(), "5 pods, cancel 4", "this also cancels lower drains");
    assert_eq!(leaving(4).steps(), "5 pods, cancel 3");
    assert_eq!(leaving(7).steps(), "7 pods, cancel 4");
}

#[test]
fn hypercube_can_shrink_to_one_peer() {
    let scenario = PlanScenario::healthy(3, json!({"replicas": 1, "replicationFactor": 1}));
    assert_eq!(scenario.steps(), "3 pods, drain 2, drain 1");
    let lowered = scenario.cluster(|cluster| cluster.replication = 3);
    assert_eq!(lowered.steps(), "3 pods, replication 1, drain 2, drain 1");
}

#[test]
fn scale_up_waits_for_the_deletion_of_retired_claims() {
    let desired = || PlanScenario::healthy(3, json!({"replicas": 5}));
    let scenario = desired().retired(4);
    assert_eq!(scenario.steps(), "4 pods, delete claim 4");
    assert_eq!(scenario.reasons(Severity::Waiting), ["VolumeTerminating", "ScalingUp"]);
    // The pod of the retired claim still runs.
    let scenario = desired().set(4).pods(3..4).retired(3).joined(3, CLUSTER);
    assert_eq!(scenario.steps(), "3 pods");
}

#[test]
fn retained_claim_blocks_scale_up_until_the_user_deletes_it() {
    let storage = json!({"size": "1Gi", "whenScaled": "Retain"});
    let scenario = PlanScenario::healthy(3, json!({"replicas": 3, "storage": storage})).retired(3);
    assert_eq!(scenario.steps(), "3 pods");
    assert_eq!(scenario.reasons(Severity::Stalled), [""; 0]);
    let scenario = PlanScenario::healthy(3, json!({"replicas": 4, "storage": storage})).retired(3);
    assert_eq!(scenario.steps(), "3 pods");
    assert_eq!(scenario.reasons(Severity::Stalled), ["VolumeRetained"]);
    let mut deleted = scenario;
    deleted.observed.claims.get_mut(&3).unwrap().terminating = true;
    assert_eq!(deleted.condition(RECONCILING).reason, "VolumeTerminating");
}

#[test]
fn claims_of_pods_that_never_joined_are_deleted() {
    // The spec was scaled to 4 and back to 3 before pod 3 joined.
    let scaled_back = |storage: &str| {
        let storage = json!({"size": "1Gi", "whenScaled": storage});
        PlanScenario::healthy(3, json!({"storage": storage})).set(4).pods(3..4).empty(3..4)
    };
    assert_eq!(scaled_back("Delete").steps(), "3 pods");
    assert_eq!(scaled_back("Delete").without_pod(3).steps(), "3 pods, delete claim 3");
    assert_eq!(scaled_back("Retain").without_pod(3).steps(), "3 pods");
    // Pod 3 may be a member that an outdated view does not list.
    let mut joined = scaled_back("Delete").without_pod(3);
    joined.observed.claims.get_mut(&3).unwrap().joined = true;
    assert_eq!(joined.steps(), "3 pods");
}

#[test]
fn peer_with_an_empty_volume_is_replaced_in_place() {
    let scenario = PlanScenario::healthy(3, json!({})).empty(1..2);
    assert_eq!(scenario.steps(), "3 pods, replace 1 (node 2)");
    assert_eq!(scenario.reasons(Severity::Degraded), ["VolumeLost"]);
    // The cluster lists this volume. The peer has not processed the bootstrap yet.
    let unaware =
        PeerIdentity { incarnation: disk(1), cluster_id: None, node_id: None, vertex: None, ready: None };
    assert_eq!(PlanScenario::healthy(3, json!({})).identity(1, unaware).steps(), "3 pods");
    // The view is older than the replacement.
    let newer = PeerIdentity {
        incarnation: Incarnation(0xe001),
        cluster_id: Some(CLUSTER),
        node_id: Some(NodeId(4)),
        vertex: Some(Vertex(1)),
        ready: None,
    };
    assert_eq!(PlanScenario::healthy(3, json!({})).identity(1, newer).steps(), "3 pods");
    // Two pods have swapped their volumes.
    let scenario = PlanScenario::healthy(3, json!({}));
    let (one, two) =
        (scenario.observed.identity(1).unwrap().clone(), scenario.observed.identity(2).unwrap().clone());
    let scenario = scenario.identity(1, two).identity(2, one);
    assert_eq!(scenario.steps(), "3 pods");
    assert_eq!(scenario.reasons(Severity::Stalled), ["VolumeMismatch"; 2]);
    // The volume of a removed node is back.
    let older = PeerIdentity {
        incarnation: Incarnation(7),
        cluster_id: Some(CLUSTER),
        node_id: Some(node(0)),
        vertex: Some(Vertex(1)),
        ready: None,
    };
    let scenario = PlanScenario::healthy(3, json!({})).identity(1, older);
    assert_eq!(scenario.reasons(Severity::Stalled), ["VolumeMismatch"]);
}

#[test]
fn unavailable_pod_is_not_replaced() {
    for scenario in [
        PlanScenario::healthy(3, json!({})).unreachable(2),
        PlanScenario::healthy(3, json!({})).without_pod(2),
    ] {
        assert_eq!(scenario.steps(), "3 pods", "{scenario:#?}");
    }
}

#[test]
fn no_pod_is_removed_without_a_view() {
    let without_view = |replicas| {
        let mut scenario = PlanScenario::healthy(5, json!({"replicas": replicas})).unreachable(0);
        scenario.observed.view = None;
        scenario
    };
    assert_eq!(without_view(3).steps(), "5 pods");
    assert_eq!(without_view(7).steps(), "7 pods");
    let mut without_set = without_view(3);
    without_set.observed.stateful_set = None;
    assert_eq!(without_set.steps(), "5 pods");
}

#[test]
fn failing_pod_does_not_block_other_actions() {
    // Pod 4 joins, pod 1 is replaced, pod 2 fails.
    let scenario = PlanScenario::healthy(4, json!({"replicas": 5}))
        .set(5)
        .pods(4..5)
        .empty(4..5)
        .empty(1..2)
        .failing(2, "CrashLoopBackOff");
    assert_eq!(scenario.steps(), "5 pods, replace 1 (node 2), add 4");
    assert_eq!(scenario.reasons(Severity::Degraded), ["VolumeLost", "PodFailing"]);
}

#[test]
fn different_slot_count_is_stalled() {
    let scenario = PlanScenario::healthy(3, json!({})).cluster(|cluster| cluster.slots.truncate(2));
    assert_eq!(scenario.steps(), "3 pods");
    assert_eq!(scenario.reasons(Severity::Stalled), ["SlotsImmutable"]);
}

#[test]
fn joining_peer_does_not_block_the_next_one() {
    let scenario = PlanScenario::healthy(5, json!({"replicas": 6}))
        .set(6)
        .pods(5..6)
        .empty(5..6)
        .member(4, |member| member.state = MemberState::Joining);
    assert_eq!(scenario.steps(), "6 pods, add 5");
}

#[test]
fn no_replicas_stop_all_pods_and_any_number_starts_all_members() {
    let stopping = PlanScenario::healthy(5, json!({"replicas": 0}));
    assert_eq!(stopping.steps(), "0 pods");
    assert_eq!(stopping.condition(RECONCILING).reason, "Stopping");

    let stopped = |replicas: u16| {
        let running = PlanScenario::healthy(5, json!({"replicas": replicas})).status_members(5).set(0);
        let mut scenario = (0..5).fold(running, PlanScenario::without_pod);
        scenario.observed.view = None;
        scenario
    };
    let condition = stopped(0).condition(RECONCILING);
    assert_eq!((condition.status, condition.reason.as_str()), (Some(false), "Stopped"));
    assert!(condition.message.ends_with("--replicas=5`"), "{}", condition.message);
    assert_eq!([0, 3, 7].map(|replicas| stopped(replicas).steps()), ["0 pods", "5 pods", "7 pods"]);
}

#[test]
fn all_surplus_peers_drain_at_once_from_the_level_of_tiering_on() {
    let at = |level| {
        PlanScenario::healthy(7, json!({"replicas": 3}))
            .cluster(|cluster| cluster.feature_level = level)
            .steps()
    };
    assert_eq!(at(feature::TIERING - 1), "7 pods, drain 6, drain 5");
    assert_eq!(at(feature::TIERING), "7 pods, drain 6, drain 5, drain 4, drain 3");
}

#[test]
fn no_drain_begins_that_could_not_end() {
    let shrinking = || PlanScenario::healthy(5, json!({"replicas": 3}));
    let down = shrinking().pod(1, |pod| pod.ready = false);
    assert_eq!(
        (down.steps().as_str(), down.reasons(Severity::Waiting)),
        ("5 pods", vec!["RemainingPeerDown"])
    );
    assert_eq!(shrinking().pod(4, |pod| pod.ready = false).steps(), "5 pods, drain 4, drain 3");

    let with_free = |free_mib: u64| {
        let mut scenario = shrinking();
        let view = scenario.observed.view.as_mut().unwrap();
        for member in &view.members.members {
            let mut disk = PeerDisk::new(member.label.clone());
            (disk.message_bytes, disk.free_bytes) = (600 << 20, Some(free_mib << 20));
            view.disks.push(disk);
        }
        scenario
    };
    assert_eq!(with_free(510).steps(), "5 pods, drain 4, drain 3");
    let small = with_free(490);
    assert_eq!(
        (small.steps().as_str(), small.reasons(Severity::Waiting)),
        ("5 pods", vec!["VolumesTooSmall"])
    );
}
