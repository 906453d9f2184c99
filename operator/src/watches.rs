//! The watches that fill the [`Stores`]. Each change of an object triggers a reconcile of its Hypercube.

use std::fmt::Debug;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use hcube_crd::hypercube::NamespacesFrom;
use hcube_crd::topic::HypercubeRef;
use hcube_crd::{Hypercube, HypercubeGrant, HypercubeTopic};
use k8s_openapi::api::core::v1::Namespace;
use kube::core::NamespaceResourceScope;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::context::Context;
use crate::kubernetes;
use crate::names::{FIELD_MANAGER, HYPERCUBE_NAMESPACE_LABEL, INSTANCE_LABEL, MANAGED_BY_LABEL};
use crate::stores::Stores;
use crate::topics::{self, orphans};

/// Triggers the reconcile of a Hypercube.
pub type ReconcileSender = UnboundedSender<ObjectRef<Hypercube>>;

#[derive(Clone)]
pub struct WatchScope {
    pub client: Client,
    /// The only namespace to watch, or `None` for all namespaces.
    pub namespace: Option<String>,
}

impl WatchScope {
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        match &self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }
}

/// Returns the stores, and the watches that the caller has to poll to keep them up to date.
pub fn watch_objects(
    scope: &WatchScope,
    hypercubes: Store<Hypercube>,
    topics: Store<HypercubeTopic>,
    changed: &ReconcileSender,
) -> (Stores, Vec<BoxFuture<'static, ()>>) {
    let mut watches = Vec::new();
    let grants = watch(
        scope.api::<HypercubeGrant>(),
        kubernetes::watch_config(),
        |grant| vec![referenced(&grant.spec.hypercube, grant.meta().namespace.as_deref())],
        changed,
        &mut watches,
    );
    let namespaces = match scope.namespace {
        // The operator may have no permission to watch namespaces.
        Some(_) => reflector::store().0,
        None => {
            let all = Api::all(scope.client.clone());
            let with_selector = move |_: &Namespace| allowing_others(&hypercubes);
            watch(all, kubernetes::watch_config(), with_selector, changed, &mut watches)
        }
    };
    let stores = Stores {
        stateful_sets: watch_owned(scope, changed, &mut watches),
        pods: watch_owned(scope, changed, &mut watches),
        claims: watch_owned(scope, changed, &mut watches),
        services: watch_owned(scope, changed, &mut watches),
        accounts: watch_owned(scope, changed, &mut watches),
        budgets: watch_owned(scope, changed, &mut watches),
        policies: watch_owned(scope, changed, &mut watches),
        client_configs: watch_owned(scope, changed, &mut watches),
        topics,
        grants,
        namespaces,
    };
    (stores, watches)
}

/// Watches the objects that this operator creates.
fn watch_owned<K>(
    scope: &WatchScope,
    changed: &ReconcileSender,
    watches: &mut Vec<BoxFuture<'static, ()>>,
) -> Store<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
{
    let managed_by_us = kubernetes::watch_config().labels(&format!("{MANAGED_BY_LABEL}={FIELD_MANAGER}"));
    let owner = |object: &K| hypercube_of(object).into_iter().collect();
    watch(scope.api::<K>(), managed_by_us, owner, changed, watches)
}

/// Watches objects. `affected` returns the Hypercubes to reconcile when an object changes.
fn watch<K>(
    api: Api<K>,
    config: watcher::Config,
    affected: impl Fn(&K) -> Vec<ObjectRef<Hypercube>> + Send + 'static,
    changed: &ReconcileSender,
    watches: &mut Vec<BoxFuture<'static, ()>>,
) -> Store<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (reader, writer) = reflector::store();
    let changed = changed.clone();
    let stream = watcher(api, config)
        .default_backoff()
        // Managed fields are unused, and make up more than half of many objects.
        .modify(|object| object.managed_fields_mut().clear())
        .reflect(writer)
        .for_each(move |event| {
            match event {
                Ok(
                    watcher::Event::Apply(object)
                    | watcher::Event::InitApply(object)
                    | watcher::Event::Delete(object),
                ) => {
                    for hypercube in affected(&object) {
                        // Fails only during shutdown.
                        let _shutdown = changed.send(hypercube);
                    }
                }
                Ok(watcher::Event::Init | watcher::Event::InitDone) => {}
                Err(error) => tracing::warn!(%error, "watch interrupted, retrying"),
            }
            std::future::ready(())
        });
    watches.push(Box::pin(stream));
    reader
}

fn hypercube_of<K: Resource>(object: &K) -> Option<ObjectRef<Hypercube>> {
    let meta = object.meta();
    let labels = meta.labels.as_ref()?;
    let namespace = labels.get(HYPERCUBE_NAMESPACE_LABEL).or(meta.namespace.as_ref())?;
    Some(ObjectRef::new(labels.get(INSTANCE_LABEL)?).within(namespace))
}

/// Returns the Hypercube of a reference in an object of `namespace`.
fn referenced(reference: &HypercubeRef, namespace: Option<&str>) -> ObjectRef<Hypercube> {
    let namespace = reference.namespace.as_deref().or(namespace);
    ObjectRef::new(&reference.name).within(namespace.unwrap_or_default())
}

/// Returns the Hypercubes that may allow other namespaces than their own.
fn allowing_others(hypercubes: &Store<Hypercube>) -> Vec<ObjectRef<Hypercube>> {
    let found =
        hypercubes.state_filter(|hypercube| hypercube.spec.allowed_namespaces.from != NamespacesFrom::Same);
    found.iter().map(|hypercube| ObjectRef::from_obj(hypercube.as_ref())).collect()
}

#[derive(Debug)]
pub enum TopicEvent {
    Applied(HypercubeTopic),
    Deleted(HypercubeTopic),
}

/// Returns the store of HypercubeTopics, and the watch that the caller has to poll to keep it up to date.
pub fn watch_topics(
    scope: &WatchScope,
    events: UnboundedSender<TopicEvent>,
) -> (Store<HypercubeTopic>, BoxFuture<'static, ()>) {
    let (reader, writer) = reflector::store();
    let stream = watcher(scope.api::<HypercubeTopic>(), kubernetes::watch_config())
        .default_backoff()
        .reflect(writer)
        .for_each(move |event| {
            let event = match event {
                Ok(watcher::Event::Apply(topic) | watcher::Event::InitApply(topic)) => {
                    TopicEvent::Applied(topic)
                }
                Ok(watcher::Event::Delete(topic)) => TopicEvent::Deleted(topic),
                Ok(watcher::Event::Init | watcher::Event::InitDone) => return std::future::ready(()),
                Err(error) => {
                    tracing::warn!(%error, "watch interrupted, retrying");
                    return std::future::ready(());
                }
            };
            // Fails only during shutdown.
            let _shutdown = events.send(event);
            std::future::ready(())
        });
    (reader, Box::pin(stream))
}

/// Applies the deletion policy of each deleted HypercubeTopic. Triggers a reconcile of its Hypercube if
/// `status.managedTopics` has to change.
pub async fn handle_topic_events(
    mut events: UnboundedReceiver<TopicEvent>,
    changed: ReconcileSender,
    context: Arc<Context>,
) {
    while let Some(event) = events.recv().await {
        let topic = match event {
            TopicEvent::Applied(topic) if !orphans::changes_managed_topics(&context, &topic) => continue,
            TopicEvent::Applied(topic) => topic,
            TopicEvent::Deleted(topic) => {
                if let Err(error) = topics::on_deleted(&context, &topic).await {
                    tracing::warn!(
                        topic = topic.name_any(), %error,
                        "cannot apply the deletion policy; the Hypercube lists the topic in status.orphanedTopics"
                    );
                }
                topic
            }
        };
        let _shutdown = changed.send(referenced(&topic.spec.hypercube, topic.metadata.namespace.as_deref()));
    }
}
