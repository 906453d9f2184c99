//! Operations that take several reconciles: scaling, replacement, rolling updates, secret rotation, volume expansion.

use serde_json::json;

use super::{STATUS, condition, condition_status, empty, fixture::ip, serve_members, settled};
use crate::peers::MemberChange;
use crate::plan::tests::scenario::node;

#[tokio::test]
async fn scale_up_creates_pods_then_adds_members() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 5.into());
    assert_eq!(fixture.reconcile().await, ["PATCH statefulsets/demo", STATUS]);
    assert_eq!(fixture.reconcile().await, [STATUS], "reports the pod that it waits for");
    assert_eq!(fixture.reconcile().await, [""; 0]);
    fixture.run_pods();
    assert_eq!(fixture.reconcile().await, [STATUS], "the new peers do not respond yet");
    fixture.with_peers(|fake| fake.identities.extend((3..5).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    fixture.reconcile().await;
    let changes = fixture.member_changes();
    let [MemberChange::Add(first), MemberChange::Add(second)] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!((first.vertex.0, second.vertex.0), (3, 4));
    assert_eq!(fixture.events(), ["Scaled", "Joined", "Joined"]);
    fixture.reconcile().await;
    assert_eq!(fixture.member_changes().len(), 2, "repeated until the view lists the new members");
    assert_eq!(fixture.events(), [""; 0]);
    serve_members(&fixture, 5, |scenario| scenario.cluster(|cluster| cluster.rebalance.moving = 2));
    fixture.reconcile().await;
    assert_eq!(condition_status(&fixture, "Rebalancing"), Some(true));
    assert_eq!(fixture.hypercube().status.unwrap().replicas, 5);
    serve_members(&fixture, 5, |scenario| scenario);
    fixture.reconcile().await;
    assert_eq!(condition_status(&fixture, "Rebalancing"), Some(false));
    assert_eq!(fixture.reconcile().await, [""; 0]);
}

#[tokio::test]
async fn scale_down_drains_and_removes_before_the_pod_is_deleted() {
    let mut fixture = settled(json!({"replicas": 4})).await;
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 3.into());
    assert_eq!(fixture.reconcile().await, [STATUS], "the StatefulSet keeps its pods");
    assert!(matches!(fixture.member_changes()[..], [MemberChange::Drain(drained, _)] if drained == node(3)));
    serve_members(&fixture, 4, |scenario| scenario.leaving(3, 2));
    fixture.reconcile().await;
    assert_eq!(condition_status(&fixture, "Draining"), Some(true));
    assert_eq!(fixture.member_changes(), []);
    serve_members(&fixture, 4, |scenario| scenario.leaving(3, 0));
    fixture.reconcile().await;
    assert_eq!(fixture.member_changes(), [], "the Service still has the drained peer");
    fixture.make_pod_unready(3);
    assert_eq!(fixture.reconcile().await, ["PATCH persistentvolumeclaims/data-demo-3", STATUS]);
    assert!(matches!(fixture.member_changes()[..], [MemberChange::Remove(removed, _)] if removed == node(3)));
    // The operator crashed before it annotated the claim. The pod still exists.
    serve_members(&fixture, 3, |scenario| scenario);
    assert_eq!(fixture.reconcile().await, ["PATCH persistentvolumeclaims/data-demo-3", STATUS]);
    assert!(matches!(fixture.member_changes()[..], [MemberChange::Remove(..)]), "repeated as a confirmation");
    fixture.annotate_claim(3, json!({"hcube.dev/retired-node": node(3).to_string()}));
    assert_eq!(fixture.reconcile().await, ["PATCH statefulsets/demo", STATUS]);
    fixture.delete_pod(3);
    assert!(fixture.reconcile().await.contains(&"DELETE persistentvolumeclaims/data-demo-3".into()));
    assert_eq!(fixture.hypercube().status.unwrap().replicas, 3);
    assert_eq!(fixture.member_changes(), []);
    assert_eq!(fixture.events(), ["Draining", "Removed", "Scaled", "VolumeDeleted"]);
}

#[tokio::test]
async fn peer_with_a_lost_volume_is_replaced() {
    let mut fixture = settled(json!({})).await;
    fixture.with_peers(|fake| fake.identities.extend([(ip(1), empty(1))]));
    fixture.reconcile().await;
    let changes = fixture.member_changes();
    assert!(
        matches!(&changes[..], [MemberChange::Add(add)] if add.replaces == Some(node(1)) && add.vertex.0 == 1)
    );
    assert_eq!(condition(&fixture, "Degraded"), ("True".into(), "VolumeLost".into()));
    assert_eq!(fixture.events(), ["Replaced", "VolumeLost"]);
}

#[tokio::test]
async fn rolling_update_restarts_one_pod_at_a_time() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["image"] = "hcube-node:next".into());
    assert_eq!(fixture.reconcile().await, ["PATCH statefulsets/demo", STATUS]);
    for (ordinal, delete) in [(2, "DELETE pods/demo-2"), (1, "DELETE pods/demo-1"), (0, "DELETE pods/demo-0")]
    {
        let writes = fixture.reconcile().await;
        assert!(writes.contains(&delete.to_owned()), "{writes:?}");
        fixture.delete_pod(ordinal);
        let writes = fixture.reconcile().await;
        assert!(!writes.iter().any(|write| write.starts_with("DELETE")), "{writes:?}");
        fixture.run_pods();
    }
    fixture.reconcile().await;
    assert_eq!(condition(&fixture, "Reconciling"), ("False".into(), "Settled".into()));
    assert_eq!(fixture.reconcile().await, [""; 0]);
    assert_eq!(fixture.events(), ["Changed", "Restarting", "Restarting", "Restarting"]);
}

#[tokio::test]
async fn secret_rotation_takes_three_rolling_updates() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["secretRotation"] = 1.into());
    let (mut steps, mut reconciling) = (Vec::new(), Vec::new());
    for _ in 0..40 {
        let writes = fixture.reconcile().await;
        reconciling.push(condition_status(&fixture, "Reconciling"));
        if writes.contains(&"PATCH secrets/demo-secrets".into()) {
            steps.push(fixture.hypercube().status.unwrap().secret_rotation.unwrap().step);
        }
        for ordinal in 0..3 {
            if writes.contains(&format!("DELETE pods/demo-{ordinal}")) {
                fixture.delete_pod(ordinal);
                fixture.run_pods();
            }
        }
    }
    assert_eq!(steps, ["Introduced", "Switched", "Settled"]);
    reconciling.dedup();
    assert_eq!(reconciling, [Some(true), Some(false)], "`kubectl wait` returns after the last step");
    assert_eq!(fixture.reconcile().await, [""; 0]);
    let events = fixture.events();
    for (reason, times) in
        [("SecretsIntroduced", 1), ("SecretsSwitched", 1), ("SecretsRotated", 1), ("Restarting", 9)]
    {
        assert_eq!(events.iter().filter(|event| *event == reason).count(), times, "{reason} in {events:?}");
    }
}

#[tokio::test]
async fn rejected_member_change_is_reported_once() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 4.into());
    fixture.reconcile().await;
    fixture.run_pods();
    fixture.with_peers(|fake| {
        fake.identities.insert(ip(3), empty(3));
        fake.error = Some(hcube_api::Code::IncarnationUsed);
    });
    fixture.reconcile().await;
    assert_eq!(condition(&fixture, "Reconciling"), ("True".into(), "StepFailed".into()));
    assert_eq!(fixture.events(), ["Scaled", "StepFailed"]);
    fixture.reconcile().await;
    assert_eq!(fixture.events(), [""; 0]);
    assert_eq!(condition_status(&fixture, "Ready"), Some(true));
}

#[tokio::test]
async fn volumes_are_expanded_before_the_stateful_set_is_recreated() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["storage"]["size"] = "2Gi".into());
    let writes = fixture.reconcile().await;
    let claims = [0, 1, 2].map(|ordinal| format!("PATCH persistentvolumeclaims/data-demo-{ordinal}"));
    assert_eq!(writes.iter().filter(|write| claims.contains(write)).count(), 3, "{writes:?}");
    assert_eq!(fixture.events(), ["VolumeExpanding"; 3]);
    // The claims record the progress, so the operator can continue after a crash.
    for ordinal in 0..3 {
        fixture.resize_claim(ordinal, "2Gi");
    }
    assert!(fixture.reconcile().await.contains(&"DELETE statefulsets/demo".into()));
    assert_eq!(fixture.events(), ["StatefulSetRecreated"]);
    fixture.delete_stateful_set();
    let writes = fixture.reconcile().await;
    assert!(writes.contains(&"PATCH statefulsets/demo".into()), "{writes:?}");
    assert!(!writes.iter().any(|write| write.starts_with("DELETE")), "its pods still exist: {writes:?}");
    let set = fixture.context.stores.stateful_set_of(&fixture.names).unwrap();
    let claims = set.spec.as_ref().unwrap().volume_claim_templates.as_ref().unwrap();
    let requests = claims[0].spec.as_ref().unwrap().resources.as_ref().unwrap().requests.as_ref().unwrap();
    assert_eq!(requests["storage"].0, "2Gi");
    fixture.reconcile().await;
    assert_eq!(fixture.reconcile().await, [""; 0]);
}

#[tokio::test]
async fn first_status_after_a_change_is_reconciling() {
    for change in [
        json!({"image": "hcube-node:next"}),
        json!({"replicas": 5}),
        json!({"replicas": 3}),
        json!({"replicationFactor": 1}),
        json!({"storage": {"size": "2Gi"}}),
        json!({"secretRotation": 1}),
        json!({"hosts": ["hcube.example"]}),
        json!({"resources": {"requests": {"cpu": "70m"}}}),
        json!({"podTemplate": {"labels": {"team": "a"}}}),
        json!({"featureLevel": 1}),
        json!({"tls": {"secretName": "own"}}),
        json!({"access": {"issuers": [{"url": "https://ci.example"}]}}),
    ] {
        let mut fixture = settled(json!({"replicas": 4})).await;
        fixture.edit(|hypercube| {
            for (field, value) in change.as_object().unwrap() {
                hypercube["spec"][field] = value.clone();
            }
        });
        fixture.reconcile().await;
        let hypercube = fixture.hypercube();
        let status = hypercube.status.unwrap();
        assert_eq!(status.observed_generation, hypercube.metadata.generation, "{change}");
        let reconciling =
            status.conditions.iter().find(|condition| condition.type_ == "Reconciling").unwrap();
        assert_eq!(reconciling.status, "True", "{change}: {reconciling:?}");
        assert_eq!(reconciling.observed_generation, hypercube.metadata.generation, "{change}");
    }
}

#[tokio::test]
async fn each_move_by_load_is_one_event_and_the_spec_turns_them_off() {
    let mut fixture = settled(json!({})).await;
    let serve = |fixture: &super::fixture::Fixture, moves: u64| {
        let moves: Vec<_> = (1..=moves)
            .map(|number| json!({"number": number, "time_ms": 0, "what": "a", "why": "b"}))
            .collect();
        fixture.with_peers(|fake| {
            fake.balancing = serde_json::from_value(json!({"enabled": true, "moves": moves})).ok();
            fake.view.iter_mut().for_each(|(_, cluster)| cluster.feature_level = 3);
        });
    };
    for (moves, events) in [(2, 2), (2, 0), (1, 0), (3, 1)] {
        serve(&fixture, moves);
        fixture.reconcile().await;
        assert_eq!(fixture.events(), vec!["MovedByLoad"; events]);
    }
    assert_eq!(fixture.member_changes(), []);
    fixture.edit(|hypercube| hypercube["spec"]["balanceByLoad"] = false.into());
    fixture.reconcile().await;
    assert!(matches!(fixture.member_changes()[..], [MemberChange::SetBalancing(_, false)]));
}
