//! The YAML files in `charts/hcube/files/crds`, which install the custom resources.

use kube::CustomResourceExt;
use serde::Serialize;
use serde_json::Value;
use serde_saphyr::{ser_options, to_string_with_options};

use crate::{Hypercube, HypercubeGrant, HypercubeTopic};

const HEADER: &str =
    "# Generated from operator/crd by `cargo run -p hcube-crd --example crds`. Do not edit.\n";

/// Returns name and content of each file.
pub fn files() -> Vec<(&'static str, String)> {
    let crds = [
        ("hypercubes.yaml", Hypercube::crd()),
        ("hypercubetopics.yaml", HypercubeTopic::crd()),
        ("hypercubegrants.yaml", HypercubeGrant::crd()),
    ];
    crds.into_iter().map(|(file, crd)| (file, format!("{HEADER}{}", to_yaml(&prepare(&crd))))).collect()
}

/// Formats a value as a YAML document.
///
/// # Panics
/// The value cannot be serialized, for example because a map has keys that are not strings.
pub fn to_yaml(value: &impl Serialize) -> String {
    // Block scalars would wrap long descriptions, so that a small change moves words between many lines.
    let options = ser_options! { prefer_block_scalars: false, compact_list_indent: false };
    to_string_with_options(value, options).expect("the value is valid YAML")
}

/// Converts a CRD to JSON and adapts its schema for Kubernetes.
fn prepare(crd: &impl Serialize) -> Value {
    let mut value = serde_json::to_value(crd).expect("a CRD is valid JSON");
    adapt_schema(&mut value);
    value
}

/// Removes formats such as `uint16`, because Kubernetes prints a warning for each. Removes the line breaks of the Rust
/// comments from descriptions, because `kubectl explain` would keep them.
fn adapt_schema(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if map.get("format").and_then(Value::as_str).is_some_and(|format| format.starts_with("uint")) {
                map.remove("format");
            }
            if let Some(Value::String(description)) = map.get_mut("description") {
                let paragraphs = description.split("\n\n").map(|paragraph| paragraph.replace('\n', " "));
                *description = paragraphs.collect::<Vec<_>>().join("\n\n");
            }
            map.values_mut().for_each(adapt_schema);
        }
        Value::Array(items) => items.iter_mut().for_each(adapt_schema),
        _ => {}
    }
}
