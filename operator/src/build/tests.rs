//! Compares the built objects with golden files.

use std::net::Ipv4Addr;
use std::path::Path;

use hcube_crd::manifest::to_yaml;
use hcube_crd::{Hypercube, HypercubeSpec};
use serde_json::{Value, json};

use super::{BuildDefaults, BuildInput, ExternalAccess, objects, owner_reference};
use crate::names::ObjectNames;

/// Returns all objects as JSON.
fn build(spec: Value) -> Vec<Value> {
    build_for(spec, false)
}

fn build_for(spec: Value, is_openshift: bool) -> Vec<Value> {
    let names = ObjectNames { name: "demo".into(), namespace: "shop".into(), domain: "cluster.local".into() };
    let spec: HypercubeSpec = serde_json::from_value(spec).unwrap();
    let mut hypercube = Hypercube::new("demo", spec.clone());
    hypercube.metadata.uid = Some("uid-1".into());
    let image = "hcube-node:test".into();
    let defaults = BuildDefaults {
        image,
        operator_namespace: "hcube-system".into(),
        peer_listen_ip: Ipv4Addr::UNSPECIFIED.into(),
        is_openshift,
    };
    let objects = objects(BuildInput {
        names: &names,
        spec: &spec,
        owner: &owner_reference(&hypercube),
        defaults: &defaults,
        external: &ExternalAccess::new(&spec, None),
        secrets_version: "0.Settled",
        replicas: 3,
        storage: "10Gi",
        storage_class: spec.storage.class(),
        feature_level: spec.feature_level,
        has_fixed_ids: !is_openshift,
    });
    let mut all = vec![
        json!(objects.service_account),
        json!(objects.peer_service),
        json!(objects.client_service),
        json!(objects.disruption_budget),
    ];
    all.extend(objects.network_policy.map(|policy| json!(policy)));
    all.push(json!(objects.stateful_set));
    all
}

fn find<'o>(objects: &'o [Value], kind: &str) -> &'o Value {
    objects.iter().find(|object| object["kind"] == kind).unwrap()
}

/// Compares with a golden file, or updates it if `HCUBE_BLESS` is set.
fn assert_golden(name: &str, objects: &[Value]) {
    let text = objects.iter().map(to_yaml).collect::<Vec<_>>().join("---\n");
    let path = Path::new("tests/golden").join(name);
    if std::env::var_os("HCUBE_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &text).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(golden == text, "{} differs; HCUBE_BLESS=1 updates it:\n{text}", path.display());
}

#[test]
fn default_spec_matches_golden_file() {
    assert_golden("smallest.yaml", &build(json!({})));
}

#[test]
fn spec_with_all_fields_matches_golden_file() {
    let objects = build(json!({
        "replicas": 5,
        "replicationFactor": 5,
        "image": "registry.example/hcube-node:2",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [{"name": "registry"}],
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}},
        "storage": {"size": "20Gi", "storageClassName": "fast"},
        "scheduling": {
            "spread": "DoNotSchedule",
            "nodeSelector": {"disk": "ssd"},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}],
            "affinity": {"nodeAffinity": {}},
            "priorityClassName": "high",
        },
        "podTemplate": {
            "labels": {"team": "a", "app.kubernetes.io/name": "other"},
            "annotations": {"note": "b"},
            "env": [{"name": "RUST_LOG", "value": "debug"}, {"name": "HCUBE_DATA_DIR", "value": "/tmp"}],
        },
        "limits": {"segmentBytes": 16_777_216},
        "featureLevel": 1,
        "service": {"type": "LoadBalancer", "annotations": {"balancer.example/class": "b"}, "nodePort": 30_080,
            "externalAddress": "kafka.example:9092"},
        "hosts": ["Hcube.example", "192.0.2.7", "2001:DB8::7"],
        "networkPolicy": {"enabled": true, "clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]},
        "access": {"issuers": [{"url": "https://ci.example"}, {"url": "https://dex.example/a", "audience": "hcube"}],
            "allowedOrigins": ["https://shop.example", "http://localhost:3000"], "console": false},
        "tls": {"secretName": "hcube-example"},
        "deletionPolicy": "Delete",
    }));
    assert_golden("everything.yaml", &objects);
}

#[test]
fn network_policy_can_be_disabled() {
    let objects = build(json!({"networkPolicy": {"enabled": false}}));
    assert!(objects.iter().all(|object| object["kind"] != "NetworkPolicy"));
}

#[test]
fn pod_template_cannot_replace_fields_of_the_operator() {
    let objects = build(json!({"podTemplate": {
        "labels": {"app.kubernetes.io/instance": "other", "team": "a"},
        "env": [{"name": "HCUBE_ADMIN_LISTEN", "value": "0.0.0.0:1"}, {"name": "RUST_LOG", "value": "debug"}],
    }}));
    let template = &find(&objects, "StatefulSet")["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["app.kubernetes.io/instance"], "demo");
    assert_eq!(template["metadata"]["labels"]["team"], "a");
    let env = template["spec"]["containers"][0]["env"].as_array().unwrap();
    let named = |name: &str| env.iter().filter(|variable| variable["name"] == name).collect::<Vec<_>>();
    assert_eq!(named("HCUBE_ADMIN_LISTEN").len(), 1);
    assert_eq!(named("HCUBE_ADMIN_LISTEN")[0]["value"], "0.0.0.0:8200");
    assert_eq!(named("RUST_LOG")[0]["value"], "debug");
}

#[test]
fn openshift_chooses_the_ids() {
    let security = |is_openshift| {
        let objects = build_for(json!({}), is_openshift);
        find(&objects, "StatefulSet")["spec"]["template"]["spec"]["securityContext"].clone()
    };
    let mut expected = security(false);
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        assert!(expected.as_object_mut().unwrap().remove(field).is_some(), "{field}");
    }
    assert_eq!(security(true), expected);
    assert_eq!(expected["runAsNonRoot"], true, "Pod Security `restricted` requires it");
}

#[test]
fn peers_reserve_resources_by_default() {
    let resources = |spec: Value| {
        let objects = build(json!({"resources": spec}));
        find(&objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["resources"].clone()
    };
    let default = json!({"requests": {"cpu": "50m", "memory": "64Mi"}});
    assert_eq!(resources(json!({})), default);
    assert_eq!(
        resources(json!({"requests": {"cpu": "1"}})),
        json!({"requests": {"cpu": "1", "memory": "64Mi"}})
    );
    // Kubernetes then requests as much as the limit.
    assert_eq!(
        resources(json!({"limits": {"memory": "1Gi"}})),
        json!({"limits": {"memory": "1Gi"}, "requests": {"cpu": "50m"}})
    );
}

#[test]
fn only_stateful_set_and_pods_have_the_image_version() {
    let version = |object: &Value| object["metadata"]["labels"]["app.kubernetes.io/version"].clone();
    let objects = build(json!({"image": "registry.example/hcube-node:2"}));
    for object in &objects {
        let expected = if object["kind"] == "StatefulSet" { json!("2") } else { Value::Null };
        assert_eq!(version(object), expected, "{object}");
    }
    let set = &find(&objects, "StatefulSet")["spec"];
    assert_eq!(version(&set["template"]), "2");
    // These fields of a StatefulSet are immutable.
    let others = build(json!({}));
    let other = &find(&others, "StatefulSet")["spec"];
    assert_eq!(set["selector"], other["selector"]);
    assert_eq!(set["volumeClaimTemplates"], other["volumeClaimTemplates"]);
    let unknown = build(json!({"image": "hcube-node@sha256:0123"}));
    assert_eq!(version(&find(&unknown, "StatefulSet")["spec"]["template"]), Value::Null);
}

#[test]
fn pod_template_changes_with_hosts_and_not_with_their_order() {
    let template = |spec: Value| find(&build(spec), "StatefulSet")["spec"]["template"].clone();
    let with = |hosts: &[&str]| template(json!({"hosts": hosts}));
    assert_eq!(template(json!({})), with(&[]));
    assert_ne!(with(&["a.example"]), with(&[]));
    assert_eq!(with(&["a.example", "b.example"]), with(&["b.example", "A.example", "a.example"]));
    assert_eq!(template(json!({"service": {"type": "NodePort"}})), with(&[]));
}

#[test]
fn digest_changes_only_with_the_object() {
    let digest = |spec: Value| find(&build(spec), "StatefulSet")["metadata"]["annotations"].clone();
    assert_eq!(digest(json!({})), digest(json!({})));
    assert_ne!(digest(json!({})), digest(json!({"image": "other"})));
}

#[test]
fn the_port_without_tls_never_leaves_the_cluster() {
    let access =
        json!({"kafkaListeners": {"certificates": {"caSecretName": "clients-ca"}, "plaintext": "Login"}});
    let ports = |service: &Value| {
        Value::from_iter(service["spec"]["ports"].as_array().unwrap().iter().map(|port| port["port"].clone()))
    };
    for (kind, expected) in [
        ("ClusterIP", json!([8000, 9093, 9092])),
        ("LoadBalancer", json!([8000, 9093])),
        ("NodePort", json!([8000])),
    ] {
        let objects = build(json!({"access": access, "service": {"type": kind}}));
        assert_eq!(
            [ports(&objects[1]), ports(&objects[2])],
            [json!([8000, 8100, 8200, 9093, 9092]), expected],
            "{kind}"
        );
    }
    let outside = json!({"ipBlock": {"cidr": "192.0.2.0/24"}});
    let pods = json!({"podSelector": {}});
    for (clients, expected) in [
        (json!([]), Some(json!([{"namespaceSelector": {}}]))),
        (json!([outside, pods]), Some(json!([pods]))),
        (json!([outside]), None),
    ] {
        let objects = build(json!({"access": access, "networkPolicy": {"clients": clients}}));
        let rules = find(&objects, "NetworkPolicy")["spec"]["ingress"].as_array().unwrap();
        let rule = rules.iter().find(|rule| rule["ports"].to_string().contains("kafka-plain"));
        assert_eq!(rule.map(|rule| rule["from"].clone()), expected);
    }
}
