//! Invalid or unsatisfiable resources are refused or report a reason, do no damage, and recover.

use hcube_tests::kubernetes::{Hypercube, Namespace, api, resource, spec};
use hcube_tests::{argocd, seconds};
use serde_json::{Value, json};

/// Merges changes into a spec.
fn with(mut spec: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().expect("changes are an object") {
        spec[name] = value.clone();
    }
    spec
}

#[test]
fn invalid_specs_are_refused_at_admission() {
    let namespace = Namespace::shared("hct-refused");
    let refusals = [
        (json!({ "replicationFactor": 2 }), "replicationFactor"),
        (json!({ "replicas": 2 }), "replicationFactor"),
        (json!({ "slots": 48 }), "slots"),
        (json!({ "storage": { "size": "1Mi" } }), "storage.size"),
        (json!({ "replicas": 1025 }), "replicas"),
        (json!({ "featureLevel": 0 }), "featureLevel"),
    ];
    for (changes, expected) in refusals {
        let output = namespace.try_apply(&[resource("bad", &with(spec(3), &changes))]).expect_code(1);
        assert!(output.stderr.contains(expected), "{expected}: {output}");
    }
    let long = resource(&"x".repeat(41), &spec(3));
    let output = namespace.try_apply(&[long]).expect_code(1);
    assert!(output.stderr.contains("40"), "{output}");

    let demo = Hypercube::apply(&namespace, "demo", &spec(1), 1);
    demo.create_topic("t", 1);
    let acked = demo.publish("t", "before", 5);
    for (changes, expected) in [
        (json!({ "slots": 32 }), "slots"),
        (json!({ "storage": { "size": "512Mi" } }), "storage.size"),
        (json!({ "storage": { "storageClassName": "other" } }), "storage.storageClassName"),
        (json!({ "replicationFactor": 3 }), "replicationFactor"),
    ] {
        let output = demo.patch(&changes).expect_code(1);
        assert!(output.stderr.contains(expected), "{expected}: {output}");
    }
    // The default storage class of kind cannot expand volumes.
    let _ = demo.patch(&json!({ "storage": { "size": "2Gi" } })).ok();
    let message = demo.wait_condition("Stalled", "ExpansionNotSupported");
    assert!(message.contains("2Gi"), "{message}");
    assert_eq!(argocd::health(&demo.get()), ("Degraded".to_owned(), message));
    let _ = demo.check("t", 1, &acked, &[0]);
}

#[test]
fn missing_images_and_storage_classes_are_reported() {
    let namespace = Namespace::shared("hct-missing");
    let class = "hct-missing-class";
    let no_image = with(spec(1), &json!({ "image": "hcube-node:missing" }));
    let no_class = with(spec(1), &json!({ "storage": { "size": "1Gi", "storageClassName": class } }));
    namespace.apply(&[resource("image", &no_image), resource("class", &no_class)]);
    let image = Hypercube::connect(&namespace, "image", 1);
    let storage = Hypercube::connect(&namespace, "class", 1);

    let message = image.wait_condition("Stalled", "PodFailing");
    assert!(message.contains("hcube-node:missing"), "{message}");
    let _ = namespace.wait_event("image", "PodFailing", seconds(20));
    let message = storage.wait_condition("Stalled", "StorageClassMissing");
    assert!(message.contains(class), "{message}");
    let _ = namespace.wait_event("class", "StorageClassMissing", seconds(20));

    let _ = image.patch(&json!({ "image": "hcube-node:dev" })).ok();
    let found = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": { "name": class },
        "provisioner": "rancher.io/local-path",
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    namespace.apply(&[found]);
    let _ = image.wait_settled();
    let _ = storage.wait_settled();
    let _ = namespace.kubectl(&["delete", "storageclass", class]).ok();

    image.create_topic("t", 1);
    let acked = image.publish("t", "before", 3);
    let _ = image.check("t", 1, &acked, &[0]);
}

#[test]
fn immutable_fields_can_be_corrected_before_the_bootstrap() {
    let namespace = Namespace::shared("hct-corrected");
    let wrong = with(spec(1), &json!({ "slots": 32, "storage": { "size": "1Gi", "className": "hct-none" } }));
    namespace.apply(&[resource("demo", &wrong)]);
    let demo = Hypercube::connect(&namespace, "demo", 1);
    let message = demo.wait_condition("Stalled", "StorageClassMissing");
    assert!(message.contains("patch hypercube demo"), "{message}");
    let classes = api::list(&api::path(None, "storageclass"), "").expect("the cluster has storage classes");
    let class = classes[0]["metadata"]["name"].clone();
    let _ = demo.patch(&json!({ "slots": 16, "storage": { "className": class } })).ok();
    assert_eq!(demo.wait_settled()["status"]["slots"]["total"], 16);
}

#[test]
fn an_exceeded_quota_is_reported() {
    let namespace = Namespace::shared("hct-quota");
    namespace.apply(&[json!({
        "apiVersion": "v1",
        "kind": "ResourceQuota",
        "metadata": { "name": "tight" },
        "spec": { "hard": { "pods": "0" } },
    })]);
    namespace.apply(&[resource("demo", &spec(1))]);
    let demo = Hypercube::connect(&namespace, "demo", 1);
    let message = demo.wait_condition("Stalled", "PodCreationFailed");
    assert!(message.contains("quota"), "{message}");
    let _ = namespace.wait_event("demo", "PodCreationFailed", seconds(20));
    let _ = namespace.kubectl(&["delete", "resourcequota", "tight"]).ok();
    let _ = demo.wait_settled();
}
