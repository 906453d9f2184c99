//! Each field of a Hypercube has its effect when it is added and removed, or an Event says that it has none.

use serde_json::{Value, json};

use super::fixture::Fixture;
use super::settled;

/// The objects of the Hypercube and the access rules of its peers.
fn effects(fixture: &Fixture) -> Value {
    let stores = &fixture.context.stores;
    let mut services = stores.services.state();
    services.sort_by_key(|service| service.metadata.name.clone());
    let mut rules = Value::Null;
    fixture.with_peers(|fake| rules = json!(fake.access_policy));
    json!({
        "set": *stores.stateful_sets.state()[0],
        "account": *stores.accounts.state()[0],
        "policy": *stores.policies.state()[0],
        "clients": *services[0],
        "peers": *services[1],
        "rules": rules,
    })
}

/// Returns the objects after the change. A further reconcile must not write any of them.
async fn apply(fixture: &mut Fixture, spec: &Value) -> Value {
    fixture.edit(|hypercube| hypercube["spec"] = spec.clone());
    fixture.reconcile().await;
    fixture.reconcile().await;
    let writes = fixture.reconcile().await;
    assert!(
        !writes.iter().any(|write| write.starts_with("PATCH") && !write.ends_with("/status")),
        "{spec}: {writes:?}"
    );
    effects(fixture)
}

#[tokio::test]
async fn a_field_changes_only_its_objects_and_its_removal_restores_them() {
    let pods: &[&str] = &["set"];
    let ports: &[&str] = &["clients", "peers", "policy", "set"];
    for (field, value, expected) in [
        ("image", json!("other:1"), pods),
        ("imagePullPolicy", json!("Always"), pods),
        ("imagePullSecrets", json!([{"name": "registry"}]), pods),
        ("resources", json!({"limits": {"memory": "2Gi"}}), pods),
        ("resources", json!({"requests": {"cpu": "2"}}), pods),
        ("scheduling", json!({"spread": "DoNotSchedule"}), pods),
        ("scheduling", json!({"nodeSelector": {"a": "b"}}), pods),
        ("scheduling", json!({"tolerations": [{"key": "a"}]}), pods),
        ("scheduling", json!({"affinity": {"podAffinity": {}}}), pods),
        ("scheduling", json!({"priorityClassName": "high"}), pods),
        ("podTemplate", json!({"labels": {"a": "b"}}), pods),
        ("podTemplate", json!({"annotations": {"a": "b"}}), pods),
        ("podTemplate", json!({"env": [{"name": "A", "value": "b"}]}), pods),
        ("limits", json!({"segmentBytes": 16 << 20}), pods),
        ("featureLevel", json!(2), pods),
        ("hosts", json!(["a.example"]), pods),
        ("tls", json!({"secretName": "own"}), pods),
        ("deletionPolicy", json!("Delete"), pods),
        ("archive", json!({"url": "s3://b", "secretName": "s"}), pods),
        ("service", json!({"type": "LoadBalancer"}), &["clients"]),
        ("service", json!({"annotations": {"a": "b"}}), &["clients"]),
        ("service", json!({"type": "NodePort", "nodePort": 30080}), &["clients"]),
        ("service", json!({"externalAddress": "a.example:9092"}), pods),
        ("serviceAccount", json!({"annotations": {"a": "b"}}), &["account", "set"]),
        ("networkPolicy", json!({"clients": [{"podSelector": {}}]}), &["policy"]),
        ("allowedNamespaces", json!({"from": "All"}), &["rules"]),
        ("access", json!({"quotas": {"default": {"topics": 1}}}), &["rules"]),
        ("access", json!({"quotas": {"namespaces": {"a": {"requestsPerSecond": 1}}}}), &["rules"]),
        ("access", json!({"issuers": [{"url": "https://ci.example"}]}), pods),
        ("access", json!({"allowedOrigins": ["https://a.example"]}), pods),
        ("access", json!({"console": false}), pods),
        ("access", json!({"kafkaListeners": {"plaintext": "Login"}}), ports),
        ("access", json!({"kafkaListeners": {"certificates": {"caSecretName": "ca"}}}), ports),
    ] {
        let mut fixture = settled(json!({})).await;
        let (plain, before) = (json!(fixture.hypercube().spec), effects(&fixture));
        let mut spec = plain.clone();
        spec[field] = value;
        let after = apply(&mut fixture, &spec).await;
        let names = before.as_object().unwrap().keys().map(String::as_str);
        let mut changed: Vec<&str> = names.filter(|name| before[name] != after[name]).collect();
        changed.sort_unstable();
        assert_eq!(changed, expected, "{field}: {}", spec[field]);
        assert_eq!(apply(&mut fixture, &plain).await, before, "{field} is removed");
        assert!(!fixture.events().contains(&"FieldIgnored".into()), "{field}");
    }
}

#[tokio::test]
async fn a_field_without_effect_causes_one_warning() {
    for (field, value) in [
        ("podTemplate", json!({"labels": {"app.kubernetes.io/name": "mine"}})),
        ("podTemplate", json!({"annotations": {"hcube.dev/secrets": "mine"}})),
        ("podTemplate", json!({"env": [{"name": "HCUBE_LOG_JSON", "value": "false"}]})),
        ("networkPolicy", json!({"enabled": false, "clients": [{"podSelector": {}}]})),
        ("secretRotation", json!(1)),
        ("archive", json!({"url": "file:///archive", "claimName": "c", "secretName": "s"})),
        ("restore", json!({"url": "s3://b", "secretName": "s"})),
    ] {
        let mut fixture = settled(json!({"secretRotation": 2})).await;
        fixture.edit(|hypercube| hypercube["spec"][field] = value.clone());
        fixture.reconcile().await;
        fixture.reconcile().await;
        assert_eq!(fixture.server.lock().unwrap().warnings, ["FieldIgnored"], "{field}: {value}");
    }
}

#[tokio::test]
async fn a_stateful_set_that_others_scale_is_restored_with_a_warning() {
    let mut fixture = settled(json!({})).await;
    fixture.scale_stateful_set(1);
    assert!(fixture.reconcile().await.contains(&"PATCH statefulsets/demo".into()));
    fixture.reconcile().await;
    assert_eq!(fixture.events(), ["StatefulSetScaled", "Scaled"]);
}
