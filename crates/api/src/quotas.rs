//! Changes of single quotas.

use std::collections::BTreeMap;

use hcube_core::access::QuotaChange;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Number;

/// Values of Kafka's quotas, by `User:NAME` and by their names in Kafka. `User:*` has the defaults.
pub type UserQuotas<V> = BTreeMap<String, BTreeMap<String, V>>;

/// Body of `PATCH /v1/access/quotas`. Tenants that are left out keep their limits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct QuotasPatch {
    /// Limits of the tenants that have none of their own.
    pub default: QuotaPatch,
    /// Limits by tenant: a namespace, `token:NAME`, `User:NAME` or the URL of an issuer. An empty name stands for the hypercube's own topics.
    pub tenants: BTreeMap<String, QuotaPatch>,
    /// Kafka's quotas by `User:NAME`, or `User:*` for their default: `producer_byte_rate`, `consumer_byte_rate`, `request_percentage` and
    /// `controller_mutation_rate`. null removes one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: UserQuotas<Option<Number>>,
}

/// A change of limits. A field that is left out keeps its value, and null restores its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct QuotaPatch {
    /// Topics that a namespace may own.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u32>")]
    pub topics: Option<Option<u32>>,
    /// Partitions of all topics that a namespace owns.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u32>")]
    pub partitions: Option<Option<u32>>,
    /// Requests per second at each peer.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u32>")]
    pub requests_per_second: Option<Option<u32>>,
    /// Published bytes per second at each peer.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>")]
    pub publish_bytes_per_second: Option<Option<u64>>,
}

impl From<QuotaPatch> for QuotaChange {
    fn from(patch: QuotaPatch) -> Self {
        let QuotaPatch { topics, partitions, requests_per_second, publish_bytes_per_second } = patch;
        Self { topics, partitions, requests_per_second, publish_bytes_per_second }
    }
}

/// Distinguishes null from a field that is left out.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
