//! Reconciles of HypercubeTopics against a fake API server and fake peers.

use std::sync::Arc;

use hcube_api::Code;
use hcube_api::groups::GroupLag;
use hcube_api::kafka_groups::{KafkaGroupDescription, KafkaGroupPartition};
use hcube_crd::conditions;
use kube::core::ObjectMeta;
use serde_json::{Value, json};

use super::changes;
use crate::peers::TopicChange;
use crate::reconcile::tests::fixture::Fixture;
use crate::reconcile::tests::settled;

const STATUS: &str = "PATCH hypercubetopics/quakes/status";

/// A ready Hypercube and a HypercubeTopic that was not reconciled yet.
async fn new_topic(spec: Value) -> Fixture {
    let mut fixture = settled(json!({})).await;
    fixture.sync_hypercube();
    fixture.apply_topic("shop", "quakes", spec);
    fixture
}

/// A ready Hypercube and a reconciled HypercubeTopic.
async fn settled_topic(spec: Value) -> Fixture {
    let mut fixture = new_topic(spec).await;
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    fixture.reconcile().await;
    fixture.sync_hypercube();
    fixture.topic_changes();
    fixture.events();
    fixture
}

fn condition(fixture: &Fixture, namespace: &str, kind: &str) -> (Option<bool>, String) {
    let conditions = fixture.topic(namespace, "quakes").status.unwrap().conditions;
    let reason = conditions.iter().find(|condition| condition.type_ == kind).unwrap().reason.clone();
    (conditions::status(&conditions, kind), reason)
}

#[tokio::test]
async fn new_topic_is_created_once() {
    let spec = json!({"partitions": 2, "retention": {"ageSeconds": 60}, "readReplicas": 1});
    let mut fixture = new_topic(spec).await;
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    let changes = fixture.topic_changes();
    assert!(
        matches!(&changes[..], [TopicChange::Create(name, _), TopicChange::SetReadReplicas(_, _, 1)]
            if name.to_string() == "quakes"),
        "{changes:?}"
    );
    assert_eq!(fixture.events(), ["Created", "ReadReplicasSet"]);
    let status = fixture.topic("shop", "quakes").status.unwrap();
    assert_eq!((status.topic.as_deref(), status.messages), (Some("quakes"), Some(0)));
    assert_eq!(status.placement.len(), 2);
    assert_eq!(condition(&fixture, "shop", "Ready"), (Some(true), "Synced".into()));
    for _ in 0..3 {
        assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    }
    assert_eq!((fixture.topic_changes(), fixture.events()), (vec![], vec![]));
}

#[tokio::test]
async fn changes_by_others_are_corrected() {
    let mut fixture = settled_topic(json!({"retention": {"ageSeconds": 60}})).await;
    fixture.with_peers(|fake| fake.topics.get_mut("quakes").unwrap().retention.age_ms = None);
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    assert!(matches!(fixture.topic_changes()[..], [TopicChange::Alter(..)]));
    assert_eq!(fixture.events(), ["Altered"]);
    // The topic was deleted.
    fixture.with_peers(|fake| fake.topics.clear());
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert!(matches!(fixture.topic_changes()[..], [TopicChange::Create(..)]));
    assert_eq!(fixture.events(), ["Recreated"]);
    assert_eq!(fixture.server.lock().unwrap().warnings, ["Recreated"], "its messages are lost");
    // The topic was recreated with another number of partitions, which cannot change.
    fixture.with_peers(|fake| {
        let partitions = &mut fake.topics.get_mut("quakes").unwrap().partitions;
        partitions.extend(partitions.clone());
    });
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Stalled"), (Some(true), "TooFewPartitions".into()));
    assert_eq!((fixture.topic_changes(), fixture.events()), (vec![], vec!["TooFewPartitions".to_owned()]));
}

#[tokio::test]
async fn changes_by_others_are_detected_by_the_list_of_topics() {
    let mut fixture = settled_topic(json!({"retention": {"ageSeconds": 60}})).await;
    let detected = async |fixture: &Fixture| {
        let hypercube = Arc::new(fixture.hypercube());
        changes::changed_topics(&fixture.context, hypercube).await.len()
    };
    assert_eq!(detected(&fixture).await, 0);
    fixture.with_peers(|fake| fake.topics.get_mut("quakes").unwrap().retention.age_ms = None);
    assert_eq!(detected(&fixture).await, 1);
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(detected(&fixture).await, 0);
    fixture.with_peers(|fake| fake.topics.clear());
    assert_eq!(detected(&fixture).await, 1);
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(detected(&fixture).await, 0);
    // The reconciles of a stalled topic are frequent enough.
    fixture.apply_topic("shop", "quakes", json!({"retention": {"size": "0"}}));
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(detected(&fixture).await, 0);
}

#[tokio::test]
async fn declared_groups_are_created_and_corrected() {
    let groups = json!([{"name": "billing"}, {"name": "mail", "order": "None", "backoffSeconds": [], "from": "latest"}]);
    let mut fixture = new_topic(json!({"groups": groups})).await;
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(fixture.events(), ["Created", "GroupCreated", "GroupCreated"]);
    let status = fixture.topic("shop", "quakes").status.unwrap();
    let names: Vec<_> = status.groups.iter().map(|group| group.name.as_str()).collect();
    assert_eq!((names, status.lag), (vec!["billing", "mail"], Some(0)));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    // Changes by others are corrected. Groups that are not declared stay as they are, also those that were declared once.
    fixture.topic_changes();
    fixture.with_peers(|fake| fake.groups.iter_mut().for_each(|group| group.attempts = 9));
    fixture.apply_topic("shop", "quakes", json!({"groups": [{"name": "billing", "leaseSeconds": 60}]}));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(fixture.events(), ["GroupAltered"]);
    let changes = fixture.topic_changes();
    let [TopicChange::PutGroup(_, group, settings)] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!((group.as_str(), settings.lease_ms, settings.attempts), ("billing", 60_000, 5));
    assert_eq!(settings.from, None, "the position of an existing group is kept");
    assert_eq!(fixture.topic("shop", "quakes").status.unwrap().groups.len(), 1);
    fixture.with_peers(|fake| assert_eq!(fake.groups.len(), 2));
}

#[tokio::test]
async fn order_of_a_group_cannot_change() {
    let mut fixture = settled_topic(json!({"groups": [{"name": "billing"}]})).await;
    let groups = json!([{"name": "billing", "order": "None"}, {"name": "mail"}]);
    fixture.apply_topic("shop", "quakes", json!({"groups": groups}));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Stalled"), (Some(true), "GroupOrderImmutable".into()));
    assert_eq!(fixture.events(), ["GroupCreated", "GroupOrderImmutable"], "the other group is created");
    // The user deletes the group, so that the operator can create it with the new order.
    fixture.with_peers(|fake| fake.groups.retain(|group| group.group.as_str() != "billing"));
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(condition(&fixture, "shop", "Ready"), (Some(true), "Synced".into()));
}

#[tokio::test]
async fn numbers_are_updated_once_a_minute() {
    let mut fixture = settled_topic(json!({"groups": [{"name": "billing"}]})).await;
    let publish = |fixture: &Fixture, lag: u64, lag_seconds: u64| {
        fixture.with_peers(|fake| {
            fake.topics.get_mut("quakes").unwrap().partitions[0].high_watermark = Some(lag);
            fake.groups[0].lag = GroupLag { lag, lag_seconds, ..GroupLag::default() };
        });
    };
    let shown = |fixture: &Fixture| {
        let status = fixture.topic("shop", "quakes").status.unwrap();
        (status.messages, status.lag, status.groups[0].lag_seconds)
    };
    publish(&fixture, 7, 100);
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    fixture.age_topic_status("shop", "quakes");
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(shown(&fixture), (Some(7), Some(7), 100));
    // The group stands still.
    fixture.age_topic_status("shop", "quakes");
    publish(&fixture, 7, 109);
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    publish(&fixture, 7, 110);
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(shown(&fixture), (Some(7), Some(7), 110));
}

#[tokio::test]
async fn groups_of_kafka_clients_need_no_declaration() {
    let mut fixture = settled_topic(json!({})).await;
    let (topic, group) = ("quakes".parse().unwrap(), "billing".parse().unwrap());
    let mut partition = KafkaGroupPartition::default();
    (partition.lag, partition.lag_seconds) = (Some(7), Some(100));
    let described = KafkaGroupDescription::new(topic, group, 2, vec![partition]);
    fixture.with_peers(|fake| fake.kafka_groups = vec![described]);
    fixture.age_topic_status("shop", "quakes");
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    let status = fixture.topic("shop", "quakes").status.unwrap();
    let expected = json!([{"name": "billing", "members": 2, "lag": 7, "lagSeconds": 100}]);
    assert_eq!(serde_json::to_value(status.kafka_groups).unwrap(), expected);
    assert_eq!(status.lag, None, "that of the declared groups");
}

#[tokio::test]
async fn deletion_policy_decides_about_the_topic() {
    for (policy, messages, is_deleted) in
        [("Retain", 0, false), ("Delete", 7, true), ("DeleteIfEmpty", 7, false), ("DeleteIfEmpty", 0, true)]
    {
        let mut fixture = settled_topic(json!({"deletionPolicy": policy})).await;
        fixture.with_peers(|fake| {
            fake.topics.get_mut("quakes").unwrap().partitions[0].high_watermark = Some(messages);
        });
        fixture.delete_topic("shop", "quakes", true).await;
        let deleted = matches!(fixture.topic_changes()[..], [TopicChange::Delete(_)]);
        assert_eq!(deleted, is_deleted, "{policy} with {messages} messages");
        let event = if is_deleted { "TopicDeleted" } else { "TopicRetained" };
        assert_eq!(fixture.events(), [event], "{policy} with {messages} messages");
    }
}

#[tokio::test]
async fn unconfirmed_deletion_has_no_effect() {
    let fixture = settled_topic(json!({"deletionPolicy": "Delete"})).await;
    // The HypercubeTopic still exists, although the watch reported its deletion.
    let topic = fixture.topic("shop", "quakes");
    super::on_deleted(&fixture.context, &topic).await.unwrap();
    assert_eq!(fixture.topic_changes(), []);
    // Another HypercubeTopic has the same name.
    let metadata = ObjectMeta { uid: Some("an earlier one".into()), ..topic.metadata.clone() };
    super::on_deleted(&fixture.context, &hcube_crd::HypercubeTopic { metadata, ..topic }).await.unwrap();
    assert_eq!(fixture.topic_changes(), []);
}

#[tokio::test]
async fn topic_from_another_namespace_needs_permission() {
    let mut fixture = settled(json!({})).await;
    fixture.sync_hypercube();
    fixture.apply_topic("elsewhere", "quakes", json!({}));
    let path = "/apis/hcube.dev/v1alpha1/namespaces/elsewhere/hypercubetopics/quakes/status";
    assert_eq!(fixture.reconcile_topic("elsewhere", "quakes").await, [format!("PATCH {path}")]);
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "NamespaceNotAllowed".into()));
    assert_eq!(fixture.events(), ["NamespaceNotAllowed"]);
    assert_eq!(fixture.reconcile_topic("elsewhere", "quakes").await, [""; 0]);
    assert_eq!((fixture.topic_changes(), fixture.events()), (vec![], vec![]));
    fixture.edit(|hypercube| hypercube["spec"]["allowedNamespaces"] = json!({"from": "All"}));
    fixture.sync_hypercube();
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Ready"), (Some(true), "Synced".into()));
}

#[tokio::test]
async fn selector_allows_namespaces_by_their_labels() {
    let from = json!({"from": "Selector", "selector": {"matchLabels": {"team": "a"}}});
    let mut fixture = settled(json!({"allowedNamespaces": from})).await;
    fixture.sync_hypercube();
    fixture.apply_namespace("elsewhere", json!({"team": "b"}));
    fixture.apply_topic("elsewhere", "quakes", json!({}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "NamespaceNotAllowed".into()));
    assert_eq!(fixture.topic_changes(), []);
    fixture.apply_namespace("elsewhere", json!({"team": "a", "tier": "test"}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Ready"), (Some(true), "Synced".into()));
    assert!(matches!(fixture.topic_changes()[..], [TopicChange::Create(..)]));
    // The namespace loses its label. The topic stays, and its resource reports the problem.
    fixture.apply_namespace("elsewhere", json!({"tier": "test"}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "NamespaceNotAllowed".into()));
    assert_eq!(fixture.topic_changes(), []);
}

#[tokio::test]
async fn selector_does_not_apply_to_the_namespace_of_the_hypercube() {
    let from = json!({"from": "Selector", "selector": {"matchLabels": {"team": "a"}}});
    let mut fixture = settled(json!({"allowedNamespaces": from})).await;
    fixture.sync_hypercube();
    fixture.server.lock().unwrap().reads.clear();
    fixture.apply_topic("shop", "quakes", json!({}));
    fixture.reconcile_topic("shop", "quakes").await;
    assert_eq!(condition(&fixture, "shop", "Ready"), (Some(true), "Synced".into()));
    let reads = fixture.server.lock().unwrap().reads.clone();
    assert!(!reads.contains(&"/api/v1/namespaces/shop".to_owned()), "{reads:?}");
}

#[tokio::test]
async fn selector_does_not_match_an_unknown_namespace() {
    // An operator that watches a single namespace cannot read the labels of others.
    let from = json!({"from": "Selector", "selector": {"matchExpressions": []}});
    let mut fixture = settled(json!({"allowedNamespaces": from})).await;
    fixture.sync_hypercube();
    fixture.apply_topic("elsewhere", "quakes", json!({}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "NamespaceNotAllowed".into()));
    fixture.apply_namespace("elsewhere", json!({}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    let ready = condition(&fixture, "elsewhere", "Ready");
    assert_eq!(ready.0, Some(true), "an empty selector matches every namespace");
}

#[tokio::test]
async fn namespace_cannot_take_names_of_others() {
    let mut fixture = settled(json!({"allowedNamespaces": {"from": "All"}})).await;
    fixture.sync_hypercube();
    fixture.apply_topic("elsewhere", "quakes", json!({"topic": "quakes"}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "InvalidName".into()));
    assert_eq!(fixture.topic_changes(), []);
    fixture.apply_topic("elsewhere", "quakes", json!({}));
    fixture.reconcile_topic("elsewhere", "quakes").await;
    let changes = fixture.topic_changes();
    let [TopicChange::Create(name, create)] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!((name.as_str(), create.owner.as_str()), ("elsewhere.quakes", "elsewhere"));
    // Administrators of the Hypercube can create topics of any name.
    fixture.with_peers(|fake| fake.topics.get_mut("elsewhere.quakes").unwrap().owner = String::new());
    fixture.reconcile_topic("elsewhere", "quakes").await;
    assert_eq!(condition(&fixture, "elsewhere", "Stalled"), (Some(true), "TopicTaken".into()));
}

#[tokio::test]
async fn topic_waits_for_its_hypercube() {
    let mut fixture = Fixture::new(json!({}));
    fixture.apply_topic("shop", "quakes", json!({}));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Stalled"), (Some(true), "HypercubeMissing".into()));
    assert_eq!(fixture.events(), ["HypercubeMissing"]);
    fixture.sync_hypercube();
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Reconciling"), (Some(true), "HypercubeNotReady".into()));
    assert_eq!(condition(&fixture, "shop", "Stalled").0, Some(false));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [""; 0]);
    assert_eq!(fixture.topic_changes(), []);
}

#[tokio::test]
async fn topic_is_never_stalled_if_it_is_applied_together_with_its_hypercube() {
    let allowed = json!({"from": "Selector", "selector": {"matchLabels": {"team": "a"}}});
    let mut fixture = Fixture::new(json!({"allowedNamespaces": allowed}));
    fixture.apply_topic("elsewhere", "quakes", json!({}));
    fixture.renew_topic("elsewhere", "quakes");
    for missing in ["HypercubeMissing", "NamespaceNotAllowed", "HypercubeNotReady"] {
        fixture.reconcile_topic("elsewhere", "quakes").await;
        assert_eq!(condition(&fixture, "elsewhere", "Reconciling"), (Some(true), missing.into()));
        assert_eq!(condition(&fixture, "elsewhere", "Stalled").0, Some(false), "{missing}");
        match missing {
            "HypercubeMissing" => fixture.sync_hypercube(),
            _ => fixture.apply_namespace("elsewhere", json!({"team": "a"})),
        }
    }
    assert_eq!(fixture.events(), [""; 0]);
}

#[tokio::test]
async fn error_of_a_peer_is_reported() {
    let mut fixture = new_topic(json!({})).await;
    fixture.with_peers(|fake| fake.error = Some(Code::Timeout));
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Ready"), (Some(false), "RequestFailed".into()));
    fixture.with_peers(|fake| fake.error = None);
    assert_eq!(fixture.reconcile_topic("shop", "quakes").await, [STATUS]);
    assert_eq!(condition(&fixture, "shop", "Ready").0, Some(true));
}

#[tokio::test]
async fn oldest_resource_manages_the_topic() {
    let mut fixture = settled_topic(json!({})).await;
    fixture.apply_topic("shop", "younger", json!({"topic": "quakes", "partitions": 3}));
    fixture.reconcile_topic("shop", "younger").await;
    let status = fixture.topic("shop", "younger").status.unwrap();
    assert_eq!(status.conditions[0].reason, "TopicTaken");
    assert_eq!(fixture.topic_changes(), []);
}

#[tokio::test]
async fn other_namespaces_cannot_claim_a_topic() {
    for (allowed, claim) in [("Same", "elsewhere.quakes"), ("All", "quakes")] {
        let mut fixture = settled(json!({"allowedNamespaces": {"from": allowed}})).await;
        fixture.sync_hypercube();
        fixture.apply_topic("elsewhere", "older", json!({"topic": claim}));
        fixture.apply_topic("shop", "quakes", json!({"topic": claim, "deletionPolicy": "Delete"}));
        fixture.reconcile_topic("shop", "quakes").await;
        assert_eq!(condition(&fixture, "shop", "Ready"), (Some(true), "Synced".into()), "{allowed}");
        fixture.topic_changes();
        fixture.delete_topic("shop", "quakes", true).await;
        assert!(matches!(fixture.topic_changes()[..], [TopicChange::Delete(_)]), "{allowed}");
    }
}

#[tokio::test]
async fn unobserved_deletion_leaves_an_orphan_that_can_be_adopted() {
    let mut fixture = settled_topic(json!({"deletionPolicy": "Delete"})).await;
    assert_eq!(fixture.hypercube().status.unwrap().managed_topics.len(), 1);
    fixture.delete_topic("shop", "quakes", false).await;
    fixture.reconcile().await;
    let status = fixture.hypercube().status.unwrap();
    assert_eq!((status.managed_topics.len(), status.orphaned_topics.len()), (0, 1));
    assert_eq!(status.orphaned_topics[0].resource, "shop/quakes");
    assert_eq!(fixture.reconcile().await, [""; 0]);
    assert_eq!(fixture.topic_changes(), []);
    fixture.apply_topic("shop", "quakes", json!({"deletionPolicy": "Delete"}));
    fixture.reconcile_topic("shop", "quakes").await;
    fixture.reconcile().await;
    let status = fixture.hypercube().status.unwrap();
    assert_eq!((status.managed_topics.len(), status.orphaned_topics.len()), (1, 0));
    assert_eq!(fixture.topic_changes(), [], "adopted with its messages");
}

#[tokio::test]
async fn topic_that_its_policy_retains_is_no_orphan() {
    // The policy changed right before the deletion. The status of the Hypercube still has the old one.
    let mut fixture = settled_topic(json!({"deletionPolicy": "Delete"})).await;
    fixture.apply_topic("shop", "quakes", json!({"deletionPolicy": "Retain"}));
    fixture.delete_topic("shop", "quakes", true).await;
    fixture.reconcile().await;
    let status = fixture.hypercube().status.unwrap();
    assert_eq!((status.managed_topics.len(), status.orphaned_topics.len()), (0, 0));
    for is_seen in [true, false] {
        let mut fixture = settled_topic(json!({"deletionPolicy": "DeleteIfEmpty"})).await;
        fixture.with_peers(|fake| {
            let topic = fake.topics.get_mut("quakes").unwrap();
            topic.partitions[0].high_watermark = Some(3);
        });
        fixture.delete_topic("shop", "quakes", is_seen).await;
        fixture.reconcile().await;
        let status = fixture.hypercube().status.unwrap();
        assert_eq!((status.managed_topics.len(), status.orphaned_topics.len()), (0, 0), "{is_seen}");
        assert_eq!(fixture.topic_changes(), []);
    }
}

#[tokio::test]
async fn orphan_is_only_deleted_by_its_id() {
    let mut fixture = settled_topic(json!({"deletionPolicy": "Delete"})).await;
    fixture.delete_topic("shop", "quakes", false).await;
    fixture.reconcile().await;
    let id = fixture.hypercube().status.unwrap().orphaned_topics[0].id.clone();
    let annotate = |fixture: &Fixture, ids: &str| {
        fixture.edit(|hypercube| {
            hypercube["metadata"]["annotations"] = json!({"hcube.dev/drop-orphans": ids});
        });
    };
    annotate(&fixture, "quakes,0");
    fixture.reconcile().await;
    assert_eq!(fixture.topic_changes(), []);
    fixture.events();
    annotate(&fixture, &format!("0, {id}"));
    fixture.reconcile().await;
    assert!(matches!(fixture.topic_changes()[..], [TopicChange::Delete(_)]));
    assert_eq!(fixture.events(), ["OrphanDeleted"]);
    assert_eq!(fixture.hypercube().status.unwrap().orphaned_topics, []);
    fixture.reconcile().await;
    assert_eq!(fixture.topic_changes(), []);
}

#[tokio::test]
async fn a_value_that_the_peers_refuse_is_stalled() {
    let mut fixture = new_topic(json!({})).await;
    for (code, is_stalled) in [(Code::NoLeader, false), (Code::InvalidArgument, true)] {
        fixture.with_peers(|fake| fake.error = Some(code));
        fixture.reconcile_topic("shop", "quakes").await;
        assert_eq!(condition(&fixture, "shop", "Stalled").0, Some(is_stalled), "{code:?}");
    }
}
