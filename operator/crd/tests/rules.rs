//! Checks which resources the CEL rules accept. Rejections are identified by the field at the start of their message.

use hcube_crd::{Hypercube, HypercubeGrant, HypercubeTopic};
use kube::CustomResourceExt;
use kube::core::cel::Validator;
use serde_json::{Value, json};

fn validate<K: CustomResourceExt>(object: &Value, old: Option<&Value>) -> Vec<String> {
    let crd = serde_json::to_value(K::crd()).expect("a CRD is valid JSON");
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    match Validator::new().validate(schema, object, old) {
        Ok(()) => Vec::new(),
        Err(errors) => errors.into_iter().map(|error| error.message).collect(),
    }
}

/// Returns a Hypercube with all defaults, as the API server validates it.
fn hypercube(changes: Value) -> Value {
    let mut spec = json!({
        "replicas": 3,
        "slots": 64,
        "replicationFactor": 3,
        "storage": {"size": "10Gi", "whenScaled": "Delete"},
        "allowedNamespaces": {"from": "Same"},
    });
    for (field, value) in changes.as_object().expect("changes are an object") {
        spec[field] = value.clone();
    }
    json!({
        "apiVersion": "hcube.dev/v1alpha1",
        "kind": "Hypercube",
        "metadata": {"name": "demo", "namespace": "default"},
        "spec": spec,
    })
}

fn topic(spec: Value) -> Value {
    json!({
        "apiVersion": "hcube.dev/v1alpha1",
        "kind": "HypercubeTopic",
        "metadata": {"name": "quakes", "namespace": "default"},
        "spec": spec,
    })
}

#[test]
fn valid_hypercubes_are_accepted() {
    let before = hypercube(json!({}));
    for valid in [
        json!({}),
        json!({"replicas": 5}),
        json!({"replicas": 1, "replicationFactor": 1}),
        json!({"storage": {"size": "20Gi", "whenScaled": "Delete"}}),
        json!({"allowedNamespaces": {"from": "Selector", "selector": {"matchLabels": {"a": "b"}}}}),
        json!({"service": {"type": "ClusterIP"}, "hosts": ["hcube.example", "192.0.2.7", "2001:db8::7"]}),
        json!({"service": {"type": "NodePort", "nodePort": 30080}}),
        json!({"service": {"type": "ClusterIP", "externalAddress": "kafka.example:9092"}}),
        json!({"service": {"type": "NodePort", "externalAddress": "[2001:db8::7]:30080"}}),
        json!({"featureLevel": 1}),
        json!({"featureLevel": 7}),
        json!({"archive": {"url": "s3://b/p", "secretName": "s"}, "restore": {}}),
        json!({"restore": {"url": "s3://b/p", "secretName": "s", "topics": ["t"]}}),
    ] {
        let after = hypercube(valid);
        assert_eq!(validate::<Hypercube>(&after, None), [""; 0]);
        assert_eq!(validate::<Hypercube>(&after, Some(&before)), [""; 0]);
    }
}

#[test]
fn invalid_hypercubes_are_rejected() {
    for (invalid, field) in [
        (json!({"replicas": 2}), "replicas"),
        (json!({"restore": {}}), "restore"),
        (json!({"archive": {"url": "s3://b/p"}, "restore": {"topics": ["t"]}}), "restore.topics"),
        (json!({"storage": {"size": "1Mi"}}), "storage.size"),
        (
            json!({"storage": {"size": "10Gi", "className": "slow", "storageClassName": "fast"}}),
            "storage.className",
        ),
        (json!({"allowedNamespaces": {"from": "Selector"}}), "allowedNamespaces.selector"),
        (json!({"allowedNamespaces": {"from": "All", "selector": {}}}), "allowedNamespaces.selector"),
        (json!({"service": {"type": "ClusterIP", "nodePort": 30080}}), "service.nodePort"),
        (json!({"service": {"type": "NodePort", "externalAddress": "a.example"}}), "service.externalAddress"),
        (json!({"hosts": ["a.example:80"]}), "hosts"),
        (json!({"hosts": ["a.example", "http://b.example"]}), "hosts"),
        (json!({"hosts": [""]}), "hosts"),
    ] {
        let errors = validate::<Hypercube>(&hypercube(invalid.clone()), None);
        assert!(errors.iter().any(|error| error.starts_with(field)), "{invalid}: {errors:?}");
    }
}

#[test]
fn immutable_fields_cannot_change() {
    let with = |change: &Value, status: Value| {
        let mut object = hypercube(change.clone());
        object["status"] = status;
        object
    };
    let created = json!({"clusterId": "c1", "slots": {"total": 64, "underReplicated": 0, "moving": 0}});
    let before = with(&json!({}), created.clone());
    for (change, field) in [
        (json!({"slots": 128}), "slots"),
        (json!({"storage": {"size": "9Gi"}}), "storage.size"),
        (json!({"storage": {"size": "10000Mi"}}), "storage.size"),
        (json!({"storage": {"size": "10Gi", "storageClassName": "fast"}}), "storage.storageClassName"),
        (json!({"storage": {"size": "10Gi", "className": "fast"}}), "storage.storageClassName"),
    ] {
        let errors = validate::<Hypercube>(&with(&change, created.clone()), Some(&before));
        assert!(errors.iter().any(|error| error.starts_with(field)), "{change}: {errors:?}");
    }
    // A mistake can be corrected before the cluster has an ID, and later if the spec differs from the status.
    for change in [json!({"slots": 128}), json!({"storage": {"size": "10Gi", "storageClassName": "fast"}})] {
        assert_eq!(validate::<Hypercube>(&with(&change, json!({})), Some(&hypercube(json!({})))), [""; 0]);
    }
    let different = with(&json!({"slots": 128}), created.clone());
    assert_eq!(validate::<Hypercube>(&before, Some(&different)), [""; 0]);
}

#[test]
fn an_archive_with_the_only_copy_keeps_its_url() {
    let with = |url: Option<&str>, only_copy_at: Option<&str>| {
        let mut object = hypercube(url.map_or(json!({}), |url| json!({"archive": {"url": url}})));
        object["status"] = only_copy_at
            .map_or(json!({}), |url| json!({"archive": {"bytes": 0, "pendingBytes": 0, "onlyCopyAt": url}}));
        object
    };
    let is_accepted = |old, new, only_copy_at| {
        validate::<Hypercube>(&with(new, only_copy_at), Some(&with(old, only_copy_at))).is_empty()
    };
    let (one, other) = (Some("s3://one"), Some("s3://other"));
    assert!(is_accepted(one, None, None) && is_accepted(one, other, None) && is_accepted(one, one, one));
    assert!(!is_accepted(one, None, one) && !is_accepted(one, other, one));
    // A change that came before the status can be undone, and does not block the updates of the status.
    assert!(is_accepted(other, one, one) && is_accepted(None, one, one) && is_accepted(None, None, one));
}

#[test]
fn storage_class_can_have_its_former_name() {
    let with = |storage: Value| {
        let mut object = hypercube(json!({"storage": storage}));
        object["status"] = json!({"clusterId": "c1"});
        object
    };
    let former = with(json!({"size": "10Gi", "className": "fast"}));
    let current = with(json!({"size": "10Gi", "storageClassName": "fast"}));
    assert_eq!(validate::<Hypercube>(&current, Some(&former)), [""; 0]);
    assert_eq!(validate::<Hypercube>(&former, Some(&current)), [""; 0]);
    let none = with(json!({"size": "10Gi"}));
    assert!(!validate::<Hypercube>(&none, Some(&current)).is_empty(), "the class itself cannot change");
}

#[test]
fn size_can_be_reverted_to_the_actual_volume_size() {
    let before = hypercube(json!({"storage": {"size": "20Gi"}}));
    let with = |size: &str, actual: &str| {
        let mut object = hypercube(json!({"storage": {"size": size}}));
        object["status"] = json!({"storageSize": actual});
        validate::<Hypercube>(&object, Some(&before))
    };
    assert_eq!(with("10Gi", "10Gi"), [""; 0]);
    assert_eq!(with("12Gi", "10240Mi"), [""; 0]);
    for (size, actual) in [("9Gi", "10Gi"), ("10Gi", "20Gi")] {
        let errors = with(size, actual);
        assert!(errors.iter().any(|error| error.starts_with("storage.size")), "{size}: {errors:?}");
    }
}

#[test]
fn name_must_be_short_and_start_with_a_letter() {
    for (name, is_valid) in [("a", true), ("demo-2", true), ("2demo", false), ("demo-", false)] {
        let mut object = hypercube(json!({}));
        object["metadata"]["name"] = name.into();
        assert_eq!(validate::<Hypercube>(&object, None).is_empty(), is_valid, "{name}");
    }
    let mut object = hypercube(json!({}));
    object["metadata"]["name"] = "a".repeat(41).into();
    assert!(!validate::<Hypercube>(&object, None).is_empty());
}

#[test]
fn a_topic_stays_where_it_is_and_can_only_grow() {
    let before = topic(json!({"hypercube": {"name": "demo"}, "partitions": 3}));
    assert_eq!(validate::<HypercubeTopic>(&before, Some(&before)), [""; 0]);
    let larger = topic(json!({"hypercube": {"name": "demo"}, "partitions": 4}));
    assert_eq!(validate::<HypercubeTopic>(&larger, Some(&before)), [""; 0]);
    for (after, field) in [
        (json!({"hypercube": {"name": "demo"}, "partitions": 2}), "partitions"),
        (json!({"hypercube": {"name": "other"}, "partitions": 3}), "hypercube"),
        (json!({"hypercube": {"name": "demo"}, "partitions": 3, "topic": "x"}), "topic"),
    ] {
        let errors = validate::<HypercubeTopic>(&topic(after.clone()), Some(&before));
        assert!(errors.iter().any(|error| error.starts_with(field)), "{after}: {errors:?}");
    }
}

fn grant(changes: Value) -> Value {
    let mut spec = json!({
        "hypercube": {"name": "demo"},
        "to": [{"serviceAccount": {"namespace": "billing"}}],
        "topics": ["shop.orders"],
        "verbs": ["subscribe"],
    });
    for (field, value) in changes.as_object().expect("changes are an object") {
        spec[field] = value.clone();
    }
    json!({
        "apiVersion": "hcube.dev/v1alpha1",
        "kind": "HypercubeGrant",
        "metadata": {"name": "invoices", "namespace": "shop"},
        "spec": spec,
    })
}

#[test]
fn grant_needs_a_valid_subject_and_valid_topics() {
    let external = json!({"issuer": "https://ci.example", "subject": "repo:acme/shop:*"});
    for valid in [
        json!({}),
        json!({"to": [{"serviceAccount": {"namespace": "billing", "name": "invoicer"}}, external]}),
        json!({"topics": ["*"], "verbs": ["publish", "subscribe", "create", "delete"]}),
        json!({"topics": ["shop.eu-*", "shop.orders"]}),
    ] {
        assert_eq!(validate::<HypercubeGrant>(&grant(valid), None), [""; 0]);
    }
    let moved = grant(json!({"hypercube": {"name": "other"}}));
    assert_eq!(validate::<HypercubeGrant>(&moved, Some(&grant(json!({})))), ["hypercube cannot be changed"]);
    for to in [
        json!({}),
        json!({"issuer": "https://ci.example"}),
        json!({"subject": "x"}),
        json!({"serviceAccount": {"namespace": "billing"}, "issuer": "https://ci.example", "subject": "x"}),
    ] {
        let errors = validate::<HypercubeGrant>(&grant(json!({"to": [to]})), None);
        assert!(errors.iter().any(|error| error.starts_with("to ")), "{to}: {errors:?}");
    }
}
