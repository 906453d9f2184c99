//! Shared state of all reconciles.

use std::collections::HashMap;
use std::sync::Arc;

use hcube_crd::Hypercube;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::runtime::reflector::Store;
use kube::{Api, Client};
use parking_lot::Mutex;

use crate::build::BuildDefaults;
use crate::events::EventPublisher;
use crate::execute::backoff::ActionBackoff;
use crate::metrics::OperatorMetrics;
use crate::names::ObjectNames;
use crate::observe::deleted_claims::DeletedClaims;
use crate::observe::pod_creation::MissingPods;
use crate::ownership::tracker::OwnershipTracker;
use crate::peers::PeerClient;
use crate::stores::Stores;
use crate::topics::retained::RetainedTopics;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

pub struct Context {
    pub client: Client,
    pub stores: Stores,
    pub hypercubes: Store<Hypercube>,
    pub peers: Arc<dyn PeerClient>,
    pub defaults: BuildDefaults,
    /// DNS domain of the Kubernetes cluster.
    pub domain: String,
    pub metrics: Arc<OperatorMetrics>,
    pub events: EventPublisher,
    /// Identifies this operator in `status.operator`.
    pub operator: String,
    pub ownership: OwnershipTracker,
    pub retained_topics: RetainedTopics,
    pub backoff: ActionBackoff,
    pub missing_pods: MissingPods,
    pub deleted_claims: DeletedClaims,
    zones: Mutex<HashMap<String, String>>,
}

/// The arguments of [`Context::new`].
pub struct ContextParts {
    pub client: Client,
    pub stores: Stores,
    pub hypercubes: Store<Hypercube>,
    pub peers: Arc<dyn PeerClient>,
    pub defaults: BuildDefaults,
    /// DNS domain of the Kubernetes cluster.
    pub domain: String,
    pub metrics: Arc<OperatorMetrics>,
    /// Identifies this operator in `status.operator`.
    pub operator: String,
    /// Name of the operator's pod, for Events.
    pub pod: Option<String>,
}

impl Context {
    pub fn new(parts: ContextParts) -> Self {
        let ContextParts { client, stores, hypercubes, peers, defaults, domain, metrics, operator, pod } =
            parts;
        Self {
            events: EventPublisher::new(client.clone(), pod),
            client,
            stores,
            hypercubes,
            peers,
            defaults,
            domain,
            metrics,
            operator,
            ownership: OwnershipTracker::default(),
            retained_topics: RetainedTopics::default(),
            backoff: ActionBackoff::default(),
            missing_pods: MissingPods::default(),
            deleted_claims: DeletedClaims::default(),
            zones: Mutex::default(),
        }
    }

    /// Returns the names of a Hypercube's objects.
    pub fn names(&self, hypercube: &Hypercube) -> ObjectNames {
        ObjectNames {
            name: hypercube.metadata.name.clone().unwrap_or_default(),
            namespace: hypercube.metadata.namespace.clone().unwrap_or_default(),
            domain: self.domain.clone(),
        }
    }

    /// Returns the zone of a Kubernetes node, or an empty string if it is unknown. Zones are cached.
    pub async fn zone(&self, node: &str) -> String {
        let cached = self.zones.lock().get(node).cloned();
        if let Some(zone) = cached {
            return zone;
        }
        match Api::<Node>::all(self.client.clone()).get_metadata(node).await {
            Ok(found) => {
                let labels = found.metadata.labels.unwrap_or_default();
                let zone = labels.get(ZONE_LABEL).cloned().unwrap_or_default();
                self.zones.lock().insert(node.to_owned(), zone.clone());
                zone
            }
            // The operator may lack the permission to read nodes. Zones are then ignored.
            Err(error) => {
                tracing::debug!(node, %error, "cannot read the zone of a node");
                String::new()
            }
        }
    }

    /// Whether another operator manages a Hypercube.
    pub fn is_managed_by_other(&self, hypercube: &Hypercube) -> bool {
        let owner = hypercube.status.as_ref().and_then(|status| status.operator.as_ref());
        owner.is_some_and(|owner| *owner != self.operator)
    }
}

/// Returns the current time in whole seconds, the precision of Kubernetes timestamps.
pub fn now() -> Time {
    let now = k8s_openapi::jiff::Timestamp::now();
    Time(k8s_openapi::jiff::Timestamp::from_second(now.as_second()).unwrap_or(now))
}
