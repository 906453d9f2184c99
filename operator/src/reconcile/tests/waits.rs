//! What `kubectl wait --for=condition=Reconciling=false` sees right after a change: it returns when the change is complete,
//! and not when it has failed.

use hcube_core::ids::{Incarnation, NodeId};
use serde_json::json;

use super::{STATUS, condition, empty, fixture::Fixture, fixture::ip, serve_members, settled};
use crate::plan::tests::scenario::PlanScenario;

/// Reconciles and asserts that the wait continues. `problem` is the reason of the condition Stalled, if it is true.
async fn assert_pending(fixture: &mut Fixture, problem: Option<&str>) -> Vec<String> {
    let writes = fixture.reconcile().await;
    let hypercube = fixture.hypercube();
    let status = hypercube.status.unwrap();
    assert_eq!(status.observed_generation, hypercube.metadata.generation);
    let (reconciling, reason) = condition(fixture, "Reconciling");
    assert_eq!(reconciling, "True", "{reason}");
    let (stalled, reason) = condition(fixture, "Stalled");
    assert_eq!((stalled == "True").then_some(reason.as_str()), problem, "{stalled}");
    writes
}

async fn assert_complete(fixture: &mut Fixture) {
    fixture.reconcile().await;
    assert_eq!(condition(fixture, "Reconciling"), ("False".into(), "Settled".into()));
    assert_eq!(condition(fixture, "Stalled").0, "False");
    assert_eq!(condition(fixture, "Degraded").0, "False");
}

fn set(fixture: &Fixture, field: &str, value: impl Into<serde_json::Value>) {
    let value = value.into();
    fixture.edit(|hypercube| hypercube["spec"][field] = value);
}

/// Restarts a pod as the operator requests it.
async fn restart(fixture: &mut Fixture, ordinal: u16) {
    let writes = assert_pending(fixture, None).await;
    assert!(writes.contains(&format!("DELETE pods/demo-{ordinal}")), "{writes:?}");
    fixture.delete_pod(ordinal);
    assert_pending(fixture, None).await;
    fixture.run_pods();
}

#[tokio::test]
async fn image_with_a_typo_and_its_correction() {
    let mut fixture = settled(json!({})).await;
    set(&fixture, "image", "hcube-node:typo");
    assert_pending(&mut fixture, None).await;
    restart(&mut fixture, 2).await;
    fixture.fail_container(2, "ErrImagePull");
    for _ in 0..2 {
        assert_pending(&mut fixture, Some("PodFailing")).await;
    }
    // The pod still has the previous template, so its failure says nothing about the correction.
    set(&fixture, "image", "hcube-node:next");
    assert_pending(&mut fixture, None).await;
    for ordinal in [2, 1, 0] {
        restart(&mut fixture, ordinal).await;
    }
    assert_complete(&mut fixture).await;
}

#[tokio::test]
async fn scale_up_without_room_and_its_withdrawal() {
    let mut fixture = settled(json!({})).await;
    set(&fixture, "replicas", 4);
    assert_pending(&mut fixture, None).await;
    fixture.run_pods();
    fixture.unschedule(3, 1);
    assert_pending(&mut fixture, None).await;
    fixture.unschedule(3, 60);
    assert_pending(&mut fixture, Some("PodFailing")).await;
    set(&fixture, "replicas", 3);
    assert_pending(&mut fixture, None).await;
    fixture.delete_pod(3);
    let writes = assert_pending(&mut fixture, None).await;
    assert!(writes.contains(&"DELETE persistentvolumeclaims/data-demo-3".into()), "{writes:?}");
    fixture.terminate_claim(3);
    assert_pending(&mut fixture, None).await;
    fixture.delete_claim(3);
    assert_complete(&mut fixture).await;
}

#[tokio::test]
async fn scale_up_is_complete_when_the_new_peer_has_its_replicas() {
    let mut fixture = settled(json!({})).await;
    set(&fixture, "replicas", 4);
    assert_pending(&mut fixture, None).await;
    fixture.run_pods();
    fixture.make_pod_unready(3);
    fixture.with_peers(|fake| fake.identities.extend([(ip(3), empty(3))]));
    assert_pending(&mut fixture, None).await;
    let joining = |scenario: PlanScenario| {
        let scenario = scenario.member(3, |member| (member.replicas, member.arriving) = (2, 2));
        scenario.cluster(|cluster| cluster.rebalance.moving = 2)
    };
    serve_members(&fixture, 4, joining);
    assert_pending(&mut fixture, None).await;
    assert_eq!(condition(&fixture, "Degraded").0, "False", "a new peer is not missing");
    serve_members(&fixture, 4, |scenario| scenario);
    assert_pending(&mut fixture, None).await;
    assert_eq!(condition(&fixture, "Degraded").0, "False");
    fixture.delete_pod(3);
    fixture.run_pods();
    assert_complete(&mut fixture).await;
}

#[tokio::test]
async fn unknown_storage_class_and_its_correction() {
    let mut fixture = Fixture::new(json!({"storage": {"size": "1Gi", "storageClassName": "typo"}}));
    assert_pending(&mut fixture, None).await;
    fixture.run_pods();
    for ordinal in 0..3 {
        fixture.block_on_volume(ordinal, "typo");
    }
    assert_pending(&mut fixture, Some("StorageClassMissing")).await;
    set(&fixture, "storage", json!({"size": "1Gi", "storageClassName": "fast"}));
    let writes = assert_pending(&mut fixture, None).await;
    assert!(writes.contains(&"DELETE statefulsets/demo".into()), "{writes:?}");
    fixture.delete_stateful_set();
    let writes = assert_pending(&mut fixture, None).await;
    assert!(writes.contains(&"PATCH statefulsets/demo".into()), "{writes:?}");
    assert_pending(&mut fixture, None).await;
}

#[tokio::test]
async fn lost_volume_is_restored_when_the_new_peer_has_all_replicas() {
    let mut fixture = settled(json!({})).await;
    fixture.terminate_claim(2);
    fixture.delete_pod(2);
    fixture.fail_pod_creation("create Pod demo-2 failed: pvc data-demo-2 is being deleted", 0);
    assert_pending(&mut fixture, None).await;
    fixture.context.missing_pods.age(60);
    assert_pending(&mut fixture, None).await;
    fixture.delete_claim(2);
    assert_pending(&mut fixture, None).await;
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend([(ip(2), empty(2))]));
    assert_pending(&mut fixture, None).await;
    let replaced = |scenario: PlanScenario| {
        scenario.member(2, |member| {
            (member.node_id, member.incarnation) = (NodeId(9), Incarnation(0xe002));
        })
    };
    serve_members(&fixture, 3, |scenario| {
        replaced(scenario).cluster(|cluster| cluster.rebalance.under_replicated = 4)
    });
    fixture.with_peers(|fake| fake.identities.extend([(ip(2), empty(2))]));
    assert_pending(&mut fixture, None).await;
    serve_members(&fixture, 3, replaced);
    fixture.with_peers(|fake| fake.identities.extend([(ip(2), empty(2))]));
    assert_complete(&mut fixture).await;
    // A pod of a later rollout is missing. The Event is minutes old.
    fixture.fail_pod_creation("create Pod demo-2 failed: pvc data-demo-2 is being deleted", 180);
    fixture.delete_pod(1);
    assert_pending(&mut fixture, None).await;
}

#[tokio::test]
async fn pod_of_a_drained_node_waits_for_its_volume() {
    let mut fixture = settled(json!({})).await;
    fixture.unschedule(1, 0);
    assert_pending(&mut fixture, None).await;
    fixture.unschedule(1, 60);
    assert_pending(&mut fixture, Some("PodFailing")).await;
    assert_eq!(fixture.reconcile().await, [""; 0]);
    fixture.delete_pod(1);
    fixture.run_pods();
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_complete(&mut fixture).await;
}

#[tokio::test]
async fn peers_restart_once_for_the_node_port_that_kubernetes_chooses() {
    let mut fixture = settled(json!({})).await;
    set(&fixture, "service", json!({"type": "NodePort"}));
    set(&fixture, "hosts", json!(["192.0.2.7"]));
    let writes = assert_pending(&mut fixture, None).await;
    assert!(!writes.iter().any(|write| write.contains("statefulsets")), "{writes:?}");
    assert_pending(&mut fixture, None).await;
    let set = fixture.context.stores.stateful_set_of(&fixture.names).unwrap();
    assert!(json!(set.spec).to_string().contains("192.0.2.7:31000,localhost"));
    for ordinal in [2, 1, 0] {
        restart(&mut fixture, ordinal).await;
    }
    assert_complete(&mut fixture).await;
    assert_eq!(fixture.hypercube().status.unwrap().external_addresses, ["192.0.2.7:31000"]);
}
