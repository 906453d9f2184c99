//! Plans for volumes that come with data.

use hcube_api::admin::LostMember;
use hcube_api::label::Label;
use hcube_core::ids::{Incarnation, NodeId, Vertex};
use hcube_crd::conditions::STALLED;
use serde_json::json;

use super::scenario::{CLUSTER, OTHER, PlanScenario, disk, node};
use crate::plan::Severity;

/// Three members, and a fourth pod that is to join.
fn growing(when_scaled: &str) -> PlanScenario {
    let spec = json!({"replicas": 4, "storage": {"size": "1Gi", "whenScaled": when_scaled}});
    PlanScenario::healthy(3, spec).set(4).pods(3..4).with_reports()
}

/// A new Hypercube with new claims.
fn created() -> PlanScenario {
    let mut scenario = PlanScenario::new(json!({})).set(3).pods(0..3).empty(0..3).with_reports();
    scenario.observed.claims.values_mut().for_each(|claim| claim.should_be_empty = true);
    scenario
}

fn requesting(mut scenario: PlanScenario, entries: &str) -> PlanScenario {
    scenario.observed.discard_requests = entries.split(',').map(str::to_owned).collect();
    scenario
}

/// The report of this pod lists the first volume of vertex 3 as retired.
fn retired_by(mut scenario: PlanScenario, ordinal: u16) -> PlanScenario {
    scenario.observed.reports.get_mut(&ordinal).unwrap().retired.push(disk(3));
    scenario
}

/// Checks that nothing is deleted until the user runs the command in `Stalled`. Returns the steps after it.
#[track_caller]
fn after_command(scenario: PlanScenario, reason: &str) -> String {
    assert!(!scenario.steps().contains("discard"), "{}", scenario.steps());
    let stalled = scenario.condition(STALLED);
    assert_eq!(stalled.reason, reason, "{stalled:?}");
    let (_, entries) = stalled.message.split_once("hypercube demo hcube.dev/discard-data=").unwrap();
    let scenario = requesting(scenario, entries.split('`').next().unwrap());
    assert_eq!(scenario.reasons(Severity::Stalled), [""; 0]);
    scenario.steps()
}

#[test]
fn added_pod_discards_the_data_of_a_removed_node() {
    let unaware = retired_by(growing("Delete").joined(3, CLUSTER), 1);
    for scenario in [growing("Delete").unusable(3, CLUSTER, None), unaware] {
        assert_eq!(scenario.steps(), "4 pods, discard 3");
        assert_eq!(scenario.reasons(Severity::Stalled), [""; 0]);
    }
}

#[test]
fn absence_from_the_view_proves_no_removal() {
    let unlisted = growing("Delete").joined(3, CLUSTER);
    assert_eq!(unlisted.steps(), "4 pods");
    assert_eq!(retired_by(unlisted.identity_of(1, 2), 1).steps(), "4 pods", "only members are witnesses");
    let mut without_view = growing("Delete").unusable(3, CLUSTER, None);
    without_view.observed.view = None;
    assert_eq!(without_view.steps(), "4 pods");
}

#[test]
fn other_data_of_an_added_pod_needs_the_user() {
    let mut lost = retired_by(growing("Delete").joined(3, CLUSTER), 0);
    lost.observed.view.as_mut().unwrap().members.lost.push(LostMember {
        vertex: Vertex(1),
        label: Label::new(Vertex(1), 2),
        node_id: node(3),
        incarnation: disk(3),
        replicas: 1,
    });
    for (scenario, reason) in [
        (growing("Retain").unusable(3, CLUSTER, None), "VolumeRetained"),
        (growing("Delete").unusable(3, OTHER, None), "VolumeMismatch"),
        (growing("Delete").joined(3, OTHER), "VolumeMismatch"),
        (growing("Delete").identity_of(3, 1), "VolumeMismatch"),
        (growing("Delete").unusable(3, CLUSTER, Some("a bit flipped")), "VolumeDamaged"),
        (lost, "VolumeMismatch"),
    ] {
        assert_eq!(scenario.steps(), "4 pods, keep claim 3");
        let mut scaled_back = scenario.clone();
        scaled_back.spec.replicas = 3;
        scaled_back.observed.claims.get_mut(&3).unwrap().joined = true;
        assert_eq!(scaled_back.steps(), "3 pods");
        assert_eq!(scaled_back.without_pod(3).steps(), "3 pods");
        assert_eq!(after_command(scenario, reason), "4 pods, discard 3");
    }
}

#[test]
fn unusable_volume_of_a_member_needs_the_user() {
    let healthy = || PlanScenario::healthy(3, json!({})).with_reports();
    let replaced = healthy().member(1, |member| {
        member.node_id = NodeId(9);
        member.incarnation = Incarnation(9);
    });
    for (scenario, reason) in [
        (healthy().unusable(1, CLUSTER, Some("a bit flipped")), "VolumeDamaged"),
        (healthy().joined(1, OTHER), "VolumeMismatch"),
        (replaced.unusable(1, CLUSTER, None), "VolumeMismatch"),
    ] {
        assert_eq!(scenario.steps(), "3 pods");
        assert_eq!(after_command(scenario, reason), "3 pods, discard 1");
    }
}

#[test]
fn only_volume_of_another_member_is_never_discarded() {
    let moved = growing("Delete").identity_of(3, 1).unreachable(1);
    let scenario = requesting(moved, &format!("demo-3/{CLUSTER}/2"));
    assert_eq!(scenario.steps(), "4 pods, keep claim 3");
    assert_eq!(scenario.reasons(Severity::Stalled), ["VolumeMismatch"]);
}

#[test]
fn request_for_other_data_deletes_nothing() {
    let entries = format!("{CLUSTER},{OTHER},demo-1,demo-1/{CLUSTER}/3,demo-1/{OTHER}/2");
    assert_eq!(requesting(PlanScenario::healthy(3, json!({})).with_reports(), &entries).steps(), "3 pods");
}

#[test]
fn members_are_replaced_one_at_a_time_while_others_have_their_data() {
    let entries = format!("demo-1/{CLUSTER}/2,demo-2/{CLUSTER}/3");
    let requested = |spec| requesting(PlanScenario::healthy(3, spec).with_reports(), &entries);
    let scenario = || requested(json!({}));
    assert_eq!(scenario().steps(), "3 pods, discard 1");
    assert_eq!(scenario().unreachable(1).steps(), "3 pods");
    assert_eq!(scenario().empty(1..2).steps(), "3 pods, replace 1 (node 2)");
    assert_eq!(scenario().cluster(|cluster| cluster.rebalance.under_replicated = 1).steps(), "3 pods");
    let single = requested(json!({"replicationFactor": 1}));
    assert_eq!(single.steps(), "3 pods");
    assert_eq!(single.reasons(Severity::Stalled), ["DiscardRefused"]);
}

#[test]
fn older_peer_gets_a_new_claim_instead() {
    let mut scenario = growing("Delete").joined(3, OTHER);
    scenario.observed.reports.clear();
    assert!(scenario.condition(STALLED).message.contains("delete pvc/data-demo-3 pod/demo-3`"));
}

#[test]
fn user_decides_about_an_earlier_hypercube_on_new_volumes() {
    let earlier = created().joined(0, CLUSTER).unusable(2, CLUSTER, None);
    assert_eq!(after_command(earlier.clone(), "VolumeNotEmpty"), "3 pods, discard 0, discard 2");
    let mut resumed = earlier.clone();
    resumed.observed.adopt_request = Some(CLUSTER);
    assert_eq!(resumed.steps(), "3 pods, adopt");
    let mut retained = earlier;
    retained.observed.claims.get_mut(&0).unwrap().should_be_empty = false;
    assert_eq!(retained.steps(), "3 pods, adopt");
    assert_eq!(after_command(created().unusable(2, OTHER, None), "VolumeNotEmpty"), "3 pods, discard 2");
    let mixed = created().joined(0, CLUSTER).joined(1, OTHER);
    assert_eq!(after_command(mixed, "VolumeMismatch"), "3 pods, discard 1");
}
