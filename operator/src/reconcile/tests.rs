//! Reconciles against a fake API server and fake peers.

mod access;
mod archive;
mod feature_level;
mod fields;
pub(crate) mod fixture;
mod operations;
mod problems;
mod waits;

use std::sync::Arc;

use hcube_api::Code;
use hcube_api::admin::PeerIdentity;
use hcube_core::ids::Incarnation;
use hcube_crd::conditions;
use serde_json::{Value, json};

use crate::peers::MemberChange;
use crate::plan::tests::scenario::{CLUSTER, PlanScenario};
use fixture::{Fixture, ip};

const STATUS: &str = "PATCH hypercubes/demo/status";

/// The identity of a peer with an empty volume.
fn empty(ordinal: u16) -> PeerIdentity {
    let incarnation = Incarnation(0xe000 + u128::from(ordinal));
    PeerIdentity { incarnation, cluster_id: None, node_id: None, vertex: None, ready: None }
}

/// Makes the fake peers report a cluster with this many members and the cluster ID from the status.
pub fn serve_members(fixture: &Fixture, peers: u16, change: impl FnOnce(PlanScenario) -> PlanScenario) {
    let status = fixture.hypercube().status.unwrap();
    let cluster = status.cluster_id.unwrap().parse().unwrap();
    let spec = serde_json::to_value(fixture.hypercube().spec).unwrap();
    let observed = change(PlanScenario::new(spec).pods(0..peers).members(peers)).observed;
    let mut view = observed.view.clone().unwrap();
    view.members.cluster_id = cluster;
    view.cluster.cluster_id = cluster;
    fixture.with_peers(|fake| {
        fake.view = Some((view.members, view.cluster));
        for ordinal in observed.identities.keys() {
            let mut identity = observed.identity(*ordinal).unwrap().clone();
            identity.cluster_id =
                identity.cluster_id.map(|known| if known == CLUSTER { cluster } else { known });
            fake.identities.insert(ip(*ordinal), identity);
        }
    });
}

/// A bootstrapped Hypercube that needs no further action.
pub async fn settled(spec: Value) -> Fixture {
    let mut fixture = Fixture::new(spec);
    fixture.reconcile().await;
    fixture.run_pods();
    let peers = fixture.hypercube().spec.replicas;
    fixture
        .with_peers(|fake| fake.identities.extend((0..peers).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    fixture.reconcile().await;
    fixture.reconcile().await;
    serve_members(&fixture, peers, |scenario| scenario);
    fixture.reconcile().await;
    assert_eq!(fixture.reconcile().await, [""; 0]);
    fixture.events();
    fixture.member_changes();
    fixture
}

/// Returns status and reason of a condition.
fn condition(fixture: &Fixture, kind: &str) -> (String, String) {
    let status = fixture.hypercube().status.unwrap();
    let found = status.conditions.iter().find(|condition| condition.type_ == kind).unwrap().clone();
    (found.status, found.reason)
}

fn condition_status(fixture: &Fixture, kind: &str) -> Option<bool> {
    conditions::status(&fixture.hypercube().status.unwrap().conditions, kind)
}

#[tokio::test]
async fn new_hypercube_is_created_and_bootstrapped() {
    let mut fixture = Fixture::new(json!({}));
    assert_eq!(
        fixture.reconcile().await,
        [
            "POST secrets",
            "PATCH serviceaccounts/demo",
            "PATCH services/demo-peers",
            "PATCH services/demo",
            "PATCH poddisruptionbudgets/demo",
            "PATCH networkpolicies/demo",
            "PATCH statefulsets/demo",
            "POST configmaps",
            STATUS,
        ]
    );
    assert_eq!(fixture.reconcile().await, [STATUS], "reports the pod that it waits for");
    assert_eq!(fixture.reconcile().await, [""; 0]);
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend((0..3).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert!(fixture.hypercube().status.unwrap().cluster_id.is_some(), "stored before the bootstrap request");
    assert_eq!(fixture.member_changes(), []);
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert!(matches!(fixture.member_changes()[..], [MemberChange::Bootstrap(_)]));
    fixture.with_peers(|fake| {
        assert_eq!(fake.view_requests, [""; 0], "a peer that has not joined would delay its response");
    });
    assert!(fixture.hypercube().status.unwrap().bootstrapped);
    serve_members(&fixture, 3, |scenario| scenario);
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Ready"), ("True".into(), "Serving".into()));
    assert_eq!(condition(&fixture, "Reconciling"), ("False".into(), "Settled".into()));
    assert_eq!(fixture.events(), ["Created", "ClusterIdAssigned", "Bootstrapped"]);
    fixture.server.lock().unwrap().reads.clear();
    for _ in 0..3 {
        assert_eq!(fixture.reconcile().await, [""; 0]);
    }
    assert_eq!(fixture.events(), [""; 0]);
    let reads = fixture.server.lock().unwrap().reads.clone();
    assert_eq!(reads, ["/api/v1/namespaces/shop/secrets/demo-secrets"; 3]);
}

#[tokio::test]
async fn only_the_changed_object_is_applied() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["image"] = "hcube-node:next".into());
    assert_eq!(fixture.reconcile().await, ["PATCH statefulsets/demo", STATUS]);
    assert_eq!(fixture.events(), ["Changed"]);
}

#[tokio::test]
async fn bootstrap_waits_until_the_cluster_id_is_stored() {
    let mut fixture = Fixture::new(json!({}));
    fixture.reconcile().await;
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend((0..3).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    fixture.server.lock().unwrap().rejected_writes.insert("hypercubes/demo/status".into(), 409);
    fixture.reconcile().await;
    assert_eq!(fixture.member_changes(), []);
    fixture.server.lock().unwrap().rejected_writes.clear();
    fixture.reconcile().await;
    assert!(fixture.hypercube().status.unwrap().cluster_id.is_some());
    assert_eq!(fixture.member_changes(), [], "only the next reconcile uses the cluster ID");
}

#[tokio::test]
async fn outdated_hypercube_does_not_replace_the_cluster_id() {
    let mut fixture = Fixture::new(json!({}));
    fixture.reconcile().await;
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend((0..3).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    let old = Arc::new(fixture.hypercube());
    fixture.reconcile().await;
    let cluster_id = fixture.hypercube().status.unwrap().cluster_id;
    let (writes, next) = fixture.reconcile_object(old).await;
    assert_eq!(writes, [STATUS], "rejected with a conflict");
    assert!(next.is_ok(), "a conflict is no error");
    assert_eq!(fixture.hypercube().status.unwrap().cluster_id, cluster_id);
    assert_eq!(fixture.member_changes(), []);
}

#[tokio::test]
async fn bootstrap_request_is_repeated_unchanged_after_a_timeout() {
    let mut fixture = Fixture::new(json!({}));
    fixture.reconcile().await;
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend((0..3).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    fixture.reconcile().await;
    fixture.with_peers(|fake| fake.error = Some(Code::Timeout));
    fixture.reconcile().await;
    assert!(!fixture.hypercube().status.unwrap().bootstrapped);
    let first = fixture.member_changes();
    assert_eq!(first.len(), 1, "only one peer gets the request");
    // Scaling does not change the request.
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 5.into());
    fixture.reconcile().await;
    assert_eq!(fixture.member_changes(), first);
    fixture.with_peers(|fake| fake.error = None);
    fixture.reconcile().await;
    assert_eq!(fixture.member_changes(), first);
    assert!(fixture.hypercube().status.unwrap().bootstrapped);
}

#[tokio::test]
async fn secrets_are_created_once_and_invalid_ones_are_not_replaced() {
    let mut fixture = settled(json!({})).await;
    let path = "/api/v1/namespaces/shop/secrets/demo-secrets";
    fixture.server.lock().unwrap().objects.get_mut(path).unwrap()["data"] = json!({});
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Stalled"), ("True".into(), "SecretNotUsable".into()));
    assert_eq!(condition_status(&fixture, "Ready"), Some(true), "the peers keep running");
    assert_eq!(fixture.events(), ["SecretNotUsable"]);
    assert_eq!(fixture.reconcile().await, [""; 0]);
    fixture.server.lock().unwrap().objects.remove(path);
    let writes = fixture.reconcile().await;
    assert_eq!(writes, ["POST secrets", "PATCH configmaps/hcube-demo.shop", STATUS]);
    assert_eq!(condition_status(&fixture, "Stalled"), Some(false));
}

#[tokio::test]
async fn forbidden_secret_is_reported() {
    let mut fixture = Fixture::new(json!({}));
    fixture.server.lock().unwrap().rejected_writes.insert("secrets".into(), 403);
    assert_eq!(fixture.reconcile().await, ["POST secrets", STATUS]);
    assert_eq!(condition(&fixture, "Stalled"), ("True".into(), "SecretNotUsable".into()));
    assert_eq!(fixture.events(), ["SecretNotUsable"]);
    fixture.server.lock().unwrap().rejected_writes.clear();
    assert!(fixture.reconcile().await.contains(&"PATCH statefulsets/demo".into()));
    assert_eq!(condition_status(&fixture, "Stalled"), Some(false));
}

#[tokio::test]
async fn invalid_spec_changes_nothing_until_it_is_corrected() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 2.into());
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Stalled"), ("True".into(), "InvalidSpec".into()));
    assert_eq!(condition_status(&fixture, "Ready"), Some(true), "the peers keep running");
    assert_eq!(fixture.events(), ["InvalidSpec"]);
    assert_eq!(fixture.reconcile().await, [""; 0]);
    assert_eq!(fixture.events(), [""; 0]);
    fixture.edit(|hypercube| hypercube["spec"]["replicas"] = 3.into());
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Stalled"), ("False".into(), "NoProblem".into()));
}

#[tokio::test]
async fn new_hypercube_with_an_invalid_spec_creates_nothing() {
    let mut fixture = Fixture::new(json!({"replicas": 2}));
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Ready"), ("False".into(), "InvalidSpec".into()));
}

#[tokio::test]
async fn paused_hypercube_only_gets_a_status() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| {
        hypercube["spec"]["paused"] = true.into();
        hypercube["spec"]["replicas"] = 5.into();
        hypercube["spec"]["image"] = "other".into();
    });
    assert_eq!(fixture.reconcile().await, [STATUS]);
    assert_eq!(condition(&fixture, "Stalled"), ("True".into(), "Paused".into()));
    assert_eq!(fixture.member_changes(), []);
}

#[tokio::test]
async fn rejected_object_does_not_block_the_others() {
    let mut fixture = Fixture::new(json!({}));
    fixture.server.lock().unwrap().rejected_writes.insert("networkpolicies/demo".into(), 403);
    let writes = fixture.reconcile().await;
    assert!(writes.contains(&"PATCH statefulsets/demo".into()), "{writes:?}");
    assert_eq!(fixture.events(), ["Created", "StepFailed"]);
    assert_eq!(condition(&fixture, "Reconciling").0, "True");
}

#[tokio::test]
async fn deleted_hypercube_is_left_to_the_garbage_collector() {
    let mut fixture = settled(json!({})).await;
    fixture.edit(|hypercube| hypercube["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into());
    assert_eq!(fixture.reconcile().await, [""; 0]);
}
