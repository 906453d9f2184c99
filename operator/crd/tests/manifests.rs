//! Checks the CRDs: the committed files are up to date, and each field has a description.

use std::path::Path;

use hcube_crd::{Hypercube, HypercubeGrant, HypercubeTopic, manifest};
use kube::CustomResourceExt;
use serde_json::Value;

/// `kubectl apply` stores the object in an annotation with this maximum size.
const BYTES_MAX: usize = 256 * 1024;

#[test]
fn committed_crds_are_up_to_date() {
    let directory = Path::new("../../deploy/crds");
    for (name, text) in manifest::files() {
        let committed = std::fs::read_to_string(directory.join(name)).unwrap_or_default();
        assert!(
            committed == text,
            "deploy/crds/{name} is stale: run `cargo run -p hcube-crd --example crds`"
        );
    }
}

#[test]
fn crds_are_small_enough_for_kubectl_apply() {
    for crd in [Hypercube::crd(), HypercubeTopic::crd(), HypercubeGrant::crd()] {
        let bytes = serde_json::to_vec(&crd).unwrap().len();
        assert!(bytes < BYTES_MAX, "{bytes} bytes");
    }
}

/// Collects all properties below a schema with their paths.
fn collect_properties<'s>(schema: &'s Value, path: &str, found: &mut Vec<(String, &'s Value)>) {
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        collect_properties(property, &path, found);
        collect_properties(&property["items"], &format!("{path}[]"), found);
        found.push((path, property));
    }
}

#[test]
fn all_fields_have_a_description() {
    for crd in [Hypercube::crd(), HypercubeTopic::crd(), HypercubeGrant::crd()] {
        let crd = serde_json::to_value(&crd).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let mut found = Vec::new();
        for part in ["spec", "status"] {
            collect_properties(&schema["properties"][part], part, &mut found);
        }
        assert!(found.len() > 10);
        let undocumented: Vec<_> = found
            .iter()
            .filter(|(_, property)| property["description"].as_str().is_none_or(str::is_empty))
            .map(|(path, _)| path)
            .collect();
        assert!(undocumented.is_empty(), "{undocumented:?}");
    }
}

const RESOURCES: &str = "\
# Kubernetes resources

The fields of the resources that [the operator](../kubernetes.md) manages. `kubectl explain` prints the same, and also the
fields within types of Kubernetes. This page is generated from `operator/crd`.
";

/// Fields with a type of Kubernetes. The reference leaves out their inner fields.
const KUBERNETES_TYPES: [&str; 6] = ["affinity", "clients", "conditions", "env", "selector", "tolerations"];

fn code(value: &Value) -> String {
    value.as_str().map_or_else(|| format!("`{value}`"), |text| format!("`{text}`"))
}

fn type_text(schema: &Value) -> String {
    if let Some(values) = schema["enum"].as_array() {
        return values.iter().filter(|value| !value.is_null()).map(code).collect::<Vec<_>>().join(", ");
    }
    let name = schema["type"].as_str().unwrap_or("integer or string");
    match (name, schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
        ("array", ..) => format!("list of {}", type_text(&schema["items"])),
        ("object", ..) if schema["additionalProperties"].is_object() => "map".to_owned(),
        (_, Some(min), Some(max)) => format!("{name}, {min} to {max}"),
        _ => name.to_owned(),
    }
}

/// Writes a row for each field below a schema.
fn write_fields(page: &mut String, schema: &Value, prefix: &str) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let is_required = schema["required"].as_array().into_iter().flatten().any(|other| other == name);
        let default = match &field["default"] {
            Value::Null if is_required => "required".to_owned(),
            Value::Null | Value::Object(_) => String::new(),
            value => code(value),
        };
        let meaning =
            field["description"].as_str().unwrap_or_default().replace('\n', " ").replace('|', "\\|");
        *page += &format!("| `{prefix}{name}` | {} | {default} | {meaning} |\n", type_text(field));
        if !KUBERNETES_TYPES.contains(&name.as_str()) {
            write_fields(page, field, &format!("{prefix}{name}."));
            write_fields(page, &field["items"], &format!("{prefix}{name}[]."));
            write_fields(page, &field["additionalProperties"], &format!("{prefix}{name}.NAME."));
        }
    }
}

#[test]
fn the_reference_of_resources_is_current() {
    let mut page = RESOURCES.to_owned();
    for crd in [Hypercube::crd(), HypercubeTopic::crd(), HypercubeGrant::crd()] {
        let kind = &crd.spec.names.kind;
        let version = &crd.spec.versions[0];
        page += &format!("\n## {kind}\n`apiVersion: {}/{}`\n", crd.spec.group, version.name);
        let schema = serde_json::to_value(&version.schema).unwrap();
        for part in ["spec", "status"] {
            page +=
                &format!("\n### {kind} {part}\n| field | type | default | meaning |\n|---|---|---|---|\n");
            write_fields(&mut page, &schema["openAPIV3Schema"]["properties"][part], "");
        }
    }
    let path = "../../docs/reference/resources.md";
    if std::env::var_os("HCUBE_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|committed| committed == page),
        "docs/reference/resources.md differs; to update it: HCUBE_BLESS=1 tests/run --stage unit -- reference"
    );
}

#[test]
fn hypercube_has_a_scale_subresource() {
    let crd = serde_json::to_value(Hypercube::crd()).unwrap();
    assert_eq!(
        crd["spec"]["versions"][0]["subresources"]["scale"],
        serde_json::json!({
            "specReplicasPath": ".spec.replicas",
            "statusReplicasPath": ".status.replicas",
            "labelSelectorPath": ".status.selector",
        })
    );
    assert_eq!(crd["spec"]["names"]["shortNames"], serde_json::json!(["hc"]));
    assert_eq!(crd["spec"]["names"]["categories"], serde_json::json!(["hcube"]));
}

#[test]
fn yaml_quotes_strings_that_look_like_other_types() {
    for text in ["", "1", "1e3", "null", "Yes", "no", "a: b", "- a", "#", "~", "0x1f", "1Gi"] {
        let yaml = manifest::to_yaml(&serde_json::json!({ "key": text }));
        let is_quoted = yaml.contains('"') || yaml.contains('\'');
        assert!(is_quoted || text == "1Gi", "{yaml}");
    }
}

#[test]
fn default_spec_has_the_documented_values() {
    let spec: hcube_crd::HypercubeSpec = serde_json::from_str("{}").unwrap();
    assert_eq!((spec.replicas, spec.slots, spec.replication_factor), (3, 64, 3));
    assert_eq!(spec.storage.size.units(), Some(10 << 30));
    assert!(spec.network_policy.enabled);
    assert!(
        serde_json::from_str::<hcube_crd::HypercubeTopicSpec>("{}").is_err(),
        "a topic needs a hypercube"
    );
}
