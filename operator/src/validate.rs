//! Validates a spec. This repeats the checks of the CRD, which may be older than the operator, and adds others that CEL
//! rules cannot express.

use hcube_api::origin::WebOrigin;
use hcube_core::{feature, limits};
use hcube_crd::hypercube::{NamespacesFrom, Resources, ServiceType, host, host_and_port};
use hcube_crd::{Amount, HypercubeSpec};

const STORAGE_BYTES_MIN: u64 = 256 << 20;

/// Returns a message for each invalid field. The operator only updates the access rules while there are any.
pub fn errors(spec: &HypercubeSpec) -> Vec<String> {
    let mut errors = Vec::new();
    let mut check = |is_valid: bool, error: String| {
        if !is_valid {
            errors.push(error);
        }
    };
    let (replicas, replication) = (spec.replicas, spec.replication_factor);
    let max = limits::PEERS_MAX;
    check(replicas <= max, format!("replicas must be between 0 and {max}, not {replicas}"));
    check(
        [1, 3, 5, 7].contains(&replication),
        format!("replicationFactor must be 1, 3, 5 or 7, not {replication}"),
    );
    check(
        replicas >= u16::from(replication) || replicas == 0,
        format!("replicas ({replicas}) must be at least replicationFactor ({replication})"),
    );
    check(
        spec.slots.is_power_of_two() && spec.slots <= limits::SLOTS_MAX,
        format!("slots must be a power of two up to {}, not {}", limits::SLOTS_MAX, spec.slots),
    );
    check(
        spec.storage.size.units().is_some_and(|bytes| bytes >= STORAGE_BYTES_MIN),
        format!("storage.size must be at least 256Mi, not {}", spec.storage.size),
    );
    let (class, former) = (&spec.storage.storage_class_name, &spec.storage.class_name);
    check(
        class.is_none() || former.is_none() || class == former,
        "storage.className is the former name of storage.storageClassName: remove it".into(),
    );
    let segment = spec.limits.segment_bytes.unwrap_or(64 << 20);
    check(
        (16 << 20..=2 << 30).contains(&segment) && segment.is_multiple_of(512),
        format!("limits.segmentBytes must be a multiple of 512 between 16 MiB and 2 GiB, not {segment}"),
    );
    let level = spec.feature_level.unwrap_or(feature::NEWEST);
    let (oldest, newest) = (feature::OLDEST, feature::NEWEST);
    check(
        (oldest..=newest).contains(&level),
        format!(
            "featureLevel must be between {oldest} and {newest} for this version of the operator, not {level}: remove \
             it, or upgrade the operator"
        ),
    );
    for error in spec.access.allowed_origins.iter().filter_map(|origin| origin.parse::<WebOrigin>().err()) {
        check(false, format!("access.allowedOrigins: {error}"));
    }
    let is_selector = spec.allowed_namespaces.from == NamespacesFrom::Selector;
    check(
        is_selector == spec.allowed_namespaces.selector.is_some(),
        "allowedNamespaces.selector must be set if, and only if, from is Selector".into(),
    );
    let port = spec.service.node_port;
    check(
        port.is_none() || spec.service.kind != ServiceType::ClusterIP,
        "service.nodePort requires service.type NodePort or LoadBalancer".into(),
    );
    let address = spec.service.external_address.as_deref();
    check(
        address.is_none_or(|address| host_and_port(address).is_some()),
        format!("service.externalAddress must be a host and a port, not {:?}", address.unwrap_or_default()),
    );
    errors.extend(crate::archive::selection(spec).err());
    errors.extend(resource_errors(&spec.resources));
    let invalid_hosts = spec.hosts.iter().filter(|text| host(text).is_none());
    errors.extend(
        invalid_hosts
            .map(|text| format!("hosts must be host names or IP addresses without ports, not {text:?}")),
    );
    errors
}

fn resource_errors(resources: &Resources) -> Vec<String> {
    let mut errors = Vec::new();
    for (kind, amounts) in [("requests", &resources.requests), ("limits", &resources.limits)] {
        for (name, amount) in amounts {
            if amount.nanos().is_none() {
                errors.push(format!("resources.{kind}.{name} is not a valid quantity: {amount}"));
            }
        }
    }
    for (name, request) in &resources.requests {
        let exceeds = |limit: &Amount| request.compare(limit) == Some(std::cmp::Ordering::Greater);
        if let Some(limit) = resources.limits.get(name).filter(|limit| exceeds(limit)) {
            errors.push(format!("resources.requests.{name} ({request}) exceeds its limit ({limit})"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors_of(spec: Value) -> Vec<String> {
        errors(&serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn minimal_specs_are_valid() {
        assert_eq!(errors_of(json!({})), [""; 0]);
        assert_eq!(errors_of(json!({"replicas": 1, "replicationFactor": 1, "slots": 1})), [""; 0]);
    }

    #[test]
    fn each_error_names_its_field() {
        for (spec, field) in [
            (json!({"replicationFactor": 2}), "replicationFactor"),
            (json!({"replicas": 2}), "replicas"),
            (json!({"slots": 48}), "slots"),
            (json!({"archive": {"url": "s3://b"}}), "archive.secretName"),
            (json!({"archive": {"url": "file:///data/a", "claimName": "c"}}), "archive.claimName"),
            (json!({"archive": {"url": "s3://b", "secretName": "s", "window": "1s"}}), "archive.window"),
            (json!({"archive": {"url": "s3://b", "secretName": "s"}, "featureLevel": 3}), "archive"),
            (json!({"restore": {}}), "restore.url"),
            (json!({"restore": {"url": "s3://b", "secretName": "s", "skipWait": true}}), "restore.skipWait"),
            (json!({"restore": {"url": "s3://b", "secretName": "s", "at": "noon"}}), "restore.at"),
            (json!({"restore": {"url": "s3://b", "secretName": "s", "topics": ["a b"]}}), "restore.topics"),
            (json!({"storage": {"size": "tiny"}}), "storage.size"),
            (json!({"storage": {"size": "1Mi"}}), "storage.size"),
            (json!({"storage": {"className": "a", "storageClassName": "b"}}), "storage.className"),
            (json!({"limits": {"segmentBytes": 1000}}), "limits.segmentBytes"),
            (json!({"featureLevel": 0}), "featureLevel"),
            (json!({"featureLevel": feature::NEWEST + 1}), "featureLevel"),
            (json!({"resources": {"requests": {"cpu": "much"}}}), "resources.requests.cpu"),
            (
                json!({"resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "500m"}}}),
                "resources.requests.cpu",
            ),
            (json!({"allowedNamespaces": {"from": "Selector"}}), "allowedNamespaces.selector"),
            (json!({"hosts": ["good.example", "bad.example:80"]}), "hosts"),
            (json!({"service": {"nodePort": 30080}}), "service.nodePort"),
            (json!({"access": {"allowedOrigins": ["*"]}}), "access.allowedOrigins"),
            (json!({"service": {"externalAddress": "a.example:70000"}}), "service.externalAddress"),
        ] {
            let errors = errors_of(spec.clone());
            assert!(errors.len() == 1 && errors[0].starts_with(field), "{spec}: {errors:?}");
        }
    }

    #[test]
    fn all_errors_are_returned_at_once() {
        assert_eq!(errors_of(json!({"replicas": 2, "slots": 3, "storage": {"size": "x"}})).len(), 3);
    }
}
