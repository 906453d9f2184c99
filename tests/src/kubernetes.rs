//! Tests in a real Kubernetes cluster: the one of `tests/kind/up`, selected by `tests/kind/env`.
//!
//! Each test has its own [`Namespace`], which enforces the Pod Security level *restricted*. All changes are made with
//! kubectl. Peers are reached through a NodePort, so that no connection depends on a pod other than the peer's. The tests
//! are clients like any other: they use a token of the ServiceAccount `default` in the namespace of the Hypercube.

mod admin;
pub mod api;
mod clients;
mod connections;
pub mod figures;
mod hypercube;
mod kubectl;
mod namespace;
pub mod operator;
mod pod_publisher;
mod port_forward;
mod readme_shell;
mod under_load;

pub use admin::Secrets;
pub use clients::{restricted_container, restricted_pod};
pub use connections::ServiceRequests;
pub use hypercube::{Hypercube, node_address};
pub use kubectl::{file, kubectl};
pub use namespace::Namespace;
pub use pod_publisher::PodPublisher;
pub use readme_shell::ReadmeShell;

use serde_json::{Value, json};

/// The spec of a small Hypercube, with three replicas if there are at least three peers.
pub fn spec(replicas: u16) -> Value {
    json!({
        "replicas": replicas,
        "replicationFactor": if replicas >= 3 { 3 } else { 1 },
        "slots": 16,
        "storage": { "size": "1Gi" },
        "resources": {
            "requests": { "cpu": "20m", "memory": "48Mi" },
            "limits": { "memory": "512Mi" },
        },
        // More logs, for the analysis of failed tests.
        "podTemplate": { "env": [{ "name": "RUST_LOG", "value": "info" }] },
    })
}

/// Builds and loads an image with `tests/kind/test-image`, and returns its name.
#[track_caller]
pub fn load_test_image(tag: &str) -> String {
    let mut build = std::process::Command::new(operator::repository("tests/kind/test-image"));
    build.arg(tag);
    let _ = crate::program::RunningCommand::start(build).finish(crate::seconds(1800)).ok();
    format!("hcube-test:{tag}")
}

/// A Hypercube resource.
pub fn resource(name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "hcube.dev/v1alpha1",
        "kind": "Hypercube",
        "metadata": { "name": name },
        "spec": spec,
    })
}

/// A HypercubeTopic resource. `hypercube` is a reference like `{"name": "demo"}`; `changes` are merged into the spec.
pub fn topic(name: &str, hypercube: &Value, changes: &Value) -> Value {
    let mut object = json!({
        "apiVersion": "hcube.dev/v1alpha1",
        "kind": "HypercubeTopic",
        "metadata": { "name": name },
        "spec": { "hypercube": hypercube },
    });
    for (field, value) in changes.as_object().expect("changes are an object") {
        object["spec"][field] = value.clone();
    }
    object
}

pub fn is_ready(object: &Value) -> bool {
    holds(object, "Ready", true)
}

/// A condition of an object, `Null` if it is missing.
pub fn condition<'o>(object: &'o Value, kind: &str) -> &'o Value {
    let conditions = object["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions.iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Whether a condition is up to date and has the desired status.
pub fn holds(object: &Value, kind: &str, desired: bool) -> bool {
    let status = if desired { "True" } else { "False" };
    object["status"]["observedGeneration"] == object["metadata"]["generation"]
        && condition(object, kind)["status"] == status
}
