//! Local copies of the Kubernetes objects of all Hypercubes, kept up to date by [`crate::watches`].

use std::sync::Arc;

use hcube_crd::{HypercubeGrant, HypercubeTopic};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Resource;
use kube::runtime::reflector::{ObjectRef, Store};

use crate::names::{HYPERCUBE_NAMESPACE_LABEL, INSTANCE_LABEL, ObjectNames};

#[derive(Clone)]
pub struct Stores {
    pub stateful_sets: Store<StatefulSet>,
    pub pods: Store<Pod>,
    pub claims: Store<PersistentVolumeClaim>,
    pub services: Store<Service>,
    pub accounts: Store<ServiceAccount>,
    pub budgets: Store<PodDisruptionBudget>,
    pub policies: Store<NetworkPolicy>,
    pub topics: Store<HypercubeTopic>,
    pub grants: Store<HypercubeGrant>,
    pub client_configs: Store<ConfigMap>,
    /// Empty if the operator watches a single namespace.
    pub namespaces: Store<Namespace>,
}

impl Stores {
    pub fn pods_of(&self, names: &ObjectNames) -> Vec<Arc<Pod>> {
        self.pods.state_filter(|pod| belongs_to(pod, names))
    }

    pub fn claims_of(&self, names: &ObjectNames) -> Vec<Arc<PersistentVolumeClaim>> {
        self.claims.state_filter(|claim| belongs_to(claim, names))
    }

    pub fn stateful_set_of(&self, names: &ObjectNames) -> Option<Arc<StatefulSet>> {
        self.stateful_sets.get(&ObjectRef::new(names.stateful_set()).within(&names.namespace))
    }

    pub fn client_service_of(&self, names: &ObjectNames) -> Option<Arc<Service>> {
        self.services.get(&ObjectRef::new(names.client_service()).within(&names.namespace))
    }

    /// Returns the HypercubeTopics of a Hypercube, from all namespaces.
    pub fn topics_of(&self, names: &ObjectNames) -> Vec<Arc<HypercubeTopic>> {
        self.topics
            .state_filter(|topic| topic.spec.hypercube.refers_to(topic.meta().namespace.as_deref(), names))
    }

    /// Returns the HypercubeGrants of a Hypercube, from all namespaces.
    pub fn grants_of(&self, names: &ObjectNames) -> Vec<Arc<HypercubeGrant>> {
        self.grants
            .state_filter(|grant| grant.spec.hypercube.refers_to(grant.meta().namespace.as_deref(), names))
    }

    /// Returns the ConfigMaps for clients of a Hypercube, from all namespaces.
    pub fn client_configs_of(&self, names: &ObjectNames) -> Vec<Arc<ConfigMap>> {
        self.client_configs.state_filter(|config| is_client_config(config, names))
    }
}

/// Whether an object is the ConfigMap for clients of a Hypercube, and not one of others with the same name.
pub fn is_client_config(config: &ConfigMap, names: &ObjectNames) -> bool {
    let label = |key| config.meta().labels.as_ref().and_then(|labels| labels.get(key));
    config.meta().name == Some(names.client_config())
        && label(INSTANCE_LABEL) == Some(&names.name)
        && label(HYPERCUBE_NAMESPACE_LABEL) == Some(&names.namespace)
}

fn belongs_to<K: Resource>(object: &K, names: &ObjectNames) -> bool {
    let meta = object.meta();
    let label = meta.labels.as_ref().and_then(|labels| labels.get(INSTANCE_LABEL));
    meta.namespace.as_ref() == Some(&names.namespace) && label == Some(&names.name)
}
