//! The resource `HypercubeGrant`: who may use topics of its namespace.

use hcube_core::access::Right;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::topic::HypercubeRef;

/// Maximum number of identities and of topics in a grant.
const ITEMS_MAX: usize = 64;

/// Who may do what with which topics.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[kube(
    group = "hcube.dev",
    version = "v1alpha1",
    kind = "HypercubeGrant",
    plural = "hypercubegrants",
    singular = "hypercubegrant",
    shortname = "hcgrant",
    category = "hcube",
    namespaced,
    status = "HypercubeGrantStatus",
    derive = "PartialEq",
    doc = "Allows others to use topics of this namespace. In the namespace of the Hypercube, a grant applies to all topics.",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#,
        description = "Whether the peers apply the grant"
    ),
    printcolumn(
        name = "Hypercube",
        type_ = "string",
        json_path = ".spec.hypercube.name",
        description = "Name of the Hypercube"
    ),
    printcolumn(
        name = "Verbs",
        type_ = "string",
        json_path = ".spec.verbs",
        description = "What is allowed"
    ),
    printcolumn(
        name = "Topics",
        type_ = "string",
        json_path = ".spec.topics",
        description = "Topics of the grant"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        description = "Reason of the condition Ready",
        priority = 1
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since the resource was created"
    ),
    validation = Rule::new("self.spec.hypercube == oldSelf.spec.hypercube").message("hypercube cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct HypercubeGrantSpec {
    /// The Hypercube of the topics. Cannot be changed.
    pub hypercube: HypercubeRef,
    /// Who gets the rights.
    #[schemars(length(min = 1, max = ITEMS_MAX))]
    pub to: Vec<GrantSubject>,
    /// Names of topics. A name that ends with `*` is a prefix, such as `shop.eu-*`.
    #[schemars(schema_with = "topics_schema")]
    pub topics: Vec<String>,
    /// What is allowed: publish, subscribe, create, delete and observe. Each of them includes reading the description
    /// of a topic.
    #[schemars(length(min = 1, max = 5), extend("x-kubernetes-list-type" = "set"))]
    pub verbs: Vec<Right>,
}

/// The rule for topic names, with an optional `*` at the end.
fn topics_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "minItems": 1,
        "maxItems": ITEMS_MAX,
        "x-kubernetes-list-type": "set",
        "items": { "type": "string", "minLength": 1, "maxLength": 255, "pattern": r"^[A-Za-z0-9._-]*\*?$" },
    })
}

/// An identity that gets rights: a ServiceAccount, or an identity of another issuer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.serviceAccount) != has(self.issuer) && has(self.issuer) == has(self.subject)")
    .message("to needs either serviceAccount, or issuer and subject"))]
pub struct GrantSubject {
    /// A ServiceAccount, or all ServiceAccounts of a namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<ServiceAccountSubject>,
    /// URL of an issuer in `spec.access.issuers` of the Hypercube.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512), extend("pattern" = "^https://[^#]+$"))]
    pub issuer: Option<String>,
    /// Subject of the issuer's tokens. A subject that ends with `*` is a prefix, such as `repo:acme/shop:*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub subject: Option<String>,
}

/// One or all ServiceAccounts of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccountSubject {
    /// Namespace of the ServiceAccount.
    #[schemars(length(min = 1, max = 63), extend("pattern" = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: String,
    /// Name of the ServiceAccount. Without it, the grant is for all ServiceAccounts of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), extend("pattern" = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub name: Option<String>,
}

impl GrantSubject {
    /// Returns the identity as peers write it: `namespace/name`, `namespace/*` or `https://issuer#subject`. Returns
    /// `None` if the subject is invalid.
    pub fn identity(&self) -> Option<String> {
        match (&self.service_account, &self.issuer, &self.subject) {
            (Some(account), None, None) => {
                Some(format!("{}/{}", account.namespace, account.name.as_deref().unwrap_or("*")))
            }
            (None, Some(issuer), Some(subject)) => Some(format!("{issuer}#{subject}")),
            _ => None,
        }
    }
}

/// The observed state of a grant.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HypercubeGrantStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The condition Ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_is_written_as_an_identity() {
        let of = |json: serde_json::Value| serde_json::from_value::<GrantSubject>(json).unwrap().identity();
        let account = serde_json::json!({"serviceAccount": {"namespace": "billing", "name": "invoicer"}});
        assert_eq!(of(account).as_deref(), Some("billing/invoicer"));
        let namespace = serde_json::json!({"serviceAccount": {"namespace": "billing"}});
        assert_eq!(of(namespace).as_deref(), Some("billing/*"));
        let external = serde_json::json!({"issuer": "https://ci.example", "subject": "repo:acme/*"});
        assert_eq!(of(external).as_deref(), Some("https://ci.example#repo:acme/*"));
        assert_eq!(of(serde_json::json!({})), None);
    }
}
