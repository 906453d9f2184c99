//! Quotas: how much of a hypercube the clients of one tenant may use.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::acl::coded;
use crate::limits;

/// Limits of a tenant. A missing one has the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Quota {
    /// Topics that a namespace may own.
    pub topics: Option<u32>,
    /// Partitions of all topics that a namespace owns.
    pub partitions: Option<u32>,
    /// Requests per second at each peer, with a burst of one second. Each batch of a publish stream counts as one.
    pub requests_per_second: Option<u32>,
    /// Published bytes per second at each peer, with a burst of one second.
    pub publish_bytes_per_second: Option<u64>,
}

/// The quotas of all tenants.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Quotas {
    /// Limits of each tenant except for the hypercube's own namespace.
    pub default: Quota,
    /// Limits by tenant: a namespace, `token:NAME`, or the URL of an issuer. An empty name stands for the hypercube's
    /// own namespace.
    pub tenants: BTreeMap<String, Quota>,
}

/// A change of a [`Quota`]. `None` keeps a limit, and `Some(None)` restores its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuotaChange {
    /// See [`Quota::topics`].
    pub topics: Option<Option<u32>>,
    /// See [`Quota::partitions`].
    pub partitions: Option<Option<u32>>,
    /// See [`Quota::requests_per_second`].
    pub requests_per_second: Option<Option<u32>>,
    /// See [`Quota::publish_bytes_per_second`].
    pub publish_bytes_per_second: Option<Option<u64>>,
}

impl QuotaChange {
    /// Returns the quota after the change.
    #[must_use]
    pub fn apply(self, before: Quota) -> Quota {
        Quota {
            topics: self.topics.unwrap_or(before.topics),
            partitions: self.partitions.unwrap_or(before.partitions),
            requests_per_second: self.requests_per_second.unwrap_or(before.requests_per_second),
            publish_bytes_per_second: self
                .publish_bytes_per_second
                .unwrap_or(before.publish_bytes_per_second),
        }
    }
}

/// Number of topics that a namespace owns, and of their partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OwnedTopics {
    /// Number of topics.
    pub topics: u32,
    /// Number of partitions.
    pub partitions: u32,
}

/// Error returned if a namespace would own too many topics or partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "{} may own at most {limit} {resource}; delete unused topics, or let an administrator raise `{resource}` in \
     `spec.access.quotas` of the Hypercube, or on servers with `hcube quota set`", describe(.namespace)
)]
pub struct QuotaReached {
    /// The namespace. Empty: the hypercube's own.
    pub namespace: String,
    /// `topics` or `partitions`.
    pub resource: String,
    /// The limit.
    pub limit: u32,
}

fn describe(namespace: &str) -> String {
    if namespace.is_empty() { "the hypercube's namespace".into() } else { format!("namespace {namespace}") }
}

impl Quotas {
    /// The limits of a tenant. `None` stands for no limit.
    #[must_use]
    pub fn of(&self, tenant: &str) -> Quota {
        let own = self.tenants.get(tenant).copied().unwrap_or_default();
        if tenant.is_empty() {
            return own;
        }
        let default = self.default;
        Quota {
            topics: own.topics.or(default.topics).or(Some(limits::NAMESPACE_TOPICS_DEFAULT)),
            partitions: own.partitions.or(default.partitions).or(Some(limits::NAMESPACE_PARTITIONS_DEFAULT)),
            requests_per_second: own.requests_per_second.or(default.requests_per_second),
            publish_bytes_per_second: own.publish_bytes_per_second.or(default.publish_bytes_per_second),
        }
    }

    /// Changes the default and some tenants. A tenant without a limit of its own is removed.
    pub fn change(&mut self, default: QuotaChange, tenants: &[(String, QuotaChange)]) {
        self.default = default.apply(self.default);
        for (tenant, change) in tenants {
            let quota = change.apply(self.tenants.remove(tenant).unwrap_or_default());
            self.tenants.extend((quota != Quota::default()).then(|| (tenant.clone(), quota)));
        }
    }

    /// Checks the topics that a namespace would own.
    ///
    /// # Errors
    /// [`QuotaReached`].
    pub fn check_owned(&self, namespace: &str, owned: OwnedTopics) -> Result<(), QuotaReached> {
        let quota = self.of(namespace);
        let resources =
            [("topics", owned.topics, quota.topics), ("partitions", owned.partitions, quota.partitions)];
        for (resource, count, limit) in resources {
            if let Some(limit) = limit.filter(|limit| count > *limit) {
                return Err(QuotaReached { namespace: namespace.into(), resource: resource.into(), limit });
            }
        }
        Ok(())
    }
}

coded! {
    /// What a quota limits at each peer.
    ClientQuotaKey {
        ProducerBytes = 0 "producer_byte_rate",
        ConsumerBytes = 1 "consumer_byte_rate",
        RequestTime = 2 "request_percentage",
        Mutations = 3 "controller_mutation_rate",
    }
}
