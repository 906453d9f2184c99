//! Volume settings of a `Hypercube`.

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::Amount;

/// The volume of each peer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("quantity(self.size).compareTo(quantity('256Mi')) >= 0")
        .message("storage.size must be at least 256Mi"),
    validation = Rule::new("!has(self.className) || !has(self.storageClassName) \
        || self.className == self.storageClassName")
        .message("storage.className is the former name of storage.storageClassName: remove it")
)]
pub struct StorageSpec {
    /// Size of the volume. It can be increased if the storage class allows volume expansion. It cannot be reduced,
    /// except to revert an increase that no volume has followed yet.
    #[serde(default = "size_default")]
    #[schemars(schema_with = "size_schema")]
    pub size: Amount,
    /// Storage class of the volume. By default, Kubernetes uses its default class. Cannot be changed after the
    /// hypercube was created. An earlier change replaces the empty volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// The former name of `storageClassName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// What happens to the volume of a peer that was removed by scaling down. Other peers have its data by then. A
    /// retained volume cannot be used again, so delete it before you scale up.
    #[serde(default)]
    pub when_scaled: WhenScaled,
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            size: size_default(),
            storage_class_name: None,
            class_name: None,
            when_scaled: WhenScaled::default(),
        }
    }
}

impl StorageSpec {
    /// The storage class, whichever field has it.
    pub fn class(&self) -> Option<&str> {
        self.storage_class_name.as_deref().or(self.class_name.as_deref())
    }
}

/// Unlike other amounts, the size must be a string with a maximum length: the API server rejects CEL rules without a
/// cost limit.
fn size_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "maxLength": 32, "pattern": r"^\d+(\.\d+)?([KMGTPE]i?|k)?$" })
}

/// The size in the status has no pattern, because the API server normalizes quantities.
pub(super) fn observed_size_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "maxLength": 32 })
}

fn size_default() -> Amount {
    Amount::from("10Gi")
}

/// What happens to the volume of a removed peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum WhenScaled {
    /// Delete the volume.
    #[default]
    Delete,
    /// Keep the volume until the user deletes it.
    Retain,
}
