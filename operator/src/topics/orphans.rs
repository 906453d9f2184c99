//! Maintains `status.managedTopics` and `status.orphanedTopics` of a Hypercube.
//!
//! A topic becomes an orphan if its HypercubeTopic was deleted while the operator was down. The operator only deletes
//! an orphan if the user names its id in the annotation [`DROP_ORPHANS_ANNOTATION`].

use std::collections::BTreeSet;

use hcube_api::topics::TopicSummary;
use hcube_crd::hypercube::{ManagedTopic, OrphanedTopic};
use hcube_crd::topic::TopicDeletionPolicy;
use hcube_crd::{Hypercube, HypercubeStatus, HypercubeTopic};

use super::{deletion, reference};
use crate::context::Context;
use crate::names::DROP_ORPHANS_ANNOTATION;
use crate::peers::{PeerEndpoint, TopicChange};
use crate::plan::PlanInput;

/// Maximum length of each list, so that the status stays small.
const LISTED_MAX: usize = 500;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct TopicLists {
    managed: Vec<ManagedTopic>,
    orphaned: Vec<OrphanedTopic>,
}

/// Updates both lists of the status, and deletes the orphans that the annotation names.
pub(crate) async fn update(
    context: &Context,
    hypercube: &Hypercube,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    next: &mut HypercubeStatus,
) {
    let declared: Vec<ManagedTopic> =
        context.stores.topics_of(input.names).iter().filter_map(|topic| managed_topic(topic)).collect();
    let before = &input.status.managed_topics;
    if declared.is_empty() && before.is_empty() && input.status.orphaned_topics.is_empty() {
        return;
    }
    // Without a response from a ready peer, the lists keep their value.
    let is_current = input.observed.view.as_ref().is_some_and(|view| input.observed.has_ready_reporter(view));
    let Some(peer) = peers.first().filter(|_| is_current) else { return };
    let Ok(mut live) = context.peers.topics(peer).await else { return };
    find_retained(context, peer, &declared, before, &live).await;
    let is_retained = |id: &str| context.retained_topics.contains(id);
    let annotation = hypercube.metadata.annotations.as_ref().and_then(|all| all.get(DROP_ORPHANS_ANNOTATION));
    let to_drop: BTreeSet<&str> =
        annotation.map(|ids| ids.split(',').map(str::trim).collect()).unwrap_or_default();
    let current = lists(&declared, input.status, &live, is_retained);
    for orphan in current.orphaned.iter().filter(|orphan| to_drop.contains(orphan.id.as_str())) {
        let Ok(name) = orphan.name.parse() else { continue };
        match context.peers.change_topic(peer, &TopicChange::Delete(name)).await {
            Ok(()) => {
                live.retain(|topic| topic.id.to_string() != orphan.id);
                let note = format!(
                    "deleted the orphaned topic {} ({}), as requested by the annotation {DROP_ORPHANS_ANNOTATION}",
                    orphan.name, orphan.id
                );
                context.events.normal(hypercube, "OrphanDeleted", note).await;
            }
            Err(error) => tracing::warn!(topic = orphan.name, %error, "cannot delete an orphaned topic"),
        }
    }
    let lists = lists(&declared, input.status, &live, is_retained);
    next.managed_topics = lists.managed;
    next.orphaned_topics = lists.orphaned;
}

/// Marks non-empty topics with the policy DeleteIfEmpty as retained. The operator may have missed the deletion of their
/// HypercubeTopics, but it would have kept these topics anyway.
async fn find_retained(
    context: &Context,
    peer: &PeerEndpoint,
    declared: &[ManagedTopic],
    before: &[ManagedTopic],
    live: &[TopicSummary],
) {
    let policy = TopicDeletionPolicy::DeleteIfEmpty;
    let is_declared = |id: &str| declared.iter().any(|topic| topic.id == id);
    let is_candidate = |topic: &&ManagedTopic| {
        topic.deletion_policy == policy
            && !is_declared(&topic.id)
            && !context.retained_topics.contains(&topic.id)
    };
    for topic in before.iter().filter(is_candidate) {
        let Some(summary) = live.iter().find(|summary| summary.id.to_string() == topic.id) else { continue };
        if let Ok(Some(found)) = context.peers.topic(peer, &summary.name).await
            && !deletion::must_delete(policy, &topic.id, &found)
        {
            context.retained_topics.insert(topic.id.clone());
        }
    }
}

/// Whether `status.managedTopics` of the Hypercube has to change because of this HypercubeTopic.
pub(crate) fn changes_managed_topics(context: &Context, topic: &HypercubeTopic) -> bool {
    let managed = managed_topic(topic).filter(|topic| topic.deletion_policy != TopicDeletionPolicy::Retain);
    let Some(managed) = managed else { return false };
    let status = reference::hypercube(context, topic).and_then(|hypercube| hypercube.status.clone());
    status.is_some_and(|status| !status.managed_topics.contains(&managed))
}

/// Returns `None` until the topic exists.
fn managed_topic(topic: &HypercubeTopic) -> Option<ManagedTopic> {
    let status = topic.status.as_ref()?;
    let meta = &topic.metadata;
    Some(ManagedTopic {
        name: status.topic.clone()?,
        id: status.topic_id.clone()?,
        resource: format!("{}/{}", meta.namespace.as_deref()?, meta.name.as_deref()?),
        deletion_policy: topic.spec.deletion_policy,
    })
}

/// Computes both lists from the declared topics, the previous lists and the existing topics.
fn lists(
    declared: &[ManagedTopic],
    before: &HypercubeStatus,
    live: &[TopicSummary],
    is_retained: impl Fn(&str) -> bool,
) -> TopicLists {
    let is_declared = |id: &str| declared.iter().any(|topic| topic.id == id);
    let exists = |id: &str| live.iter().any(|topic| topic.id.to_string() == id);
    let formerly_managed = before.managed_topics.iter().map(|topic| OrphanedTopic {
        name: topic.name.clone(),
        id: topic.id.clone(),
        resource: topic.resource.clone(),
    });
    let mut orphaned: Vec<OrphanedTopic> = before
        .orphaned_topics
        .iter()
        .cloned()
        .chain(formerly_managed)
        .filter(|topic| !is_declared(&topic.id) && exists(&topic.id) && !is_retained(&topic.id))
        .collect();
    orphaned.sort_by(|one, two| (&one.name, &one.id).cmp(&(&two.name, &two.id)));
    orphaned.dedup_by(|one, two| one.id == two.id);
    let may_be_deleted = |topic: &&ManagedTopic| topic.deletion_policy != TopicDeletionPolicy::Retain;
    let mut managed: Vec<ManagedTopic> = declared.iter().filter(may_be_deleted).cloned().collect();
    managed.sort_by(|one, two| (&one.name, &one.resource).cmp(&(&two.name, &two.resource)));
    managed.truncate(LISTED_MAX);
    orphaned.truncate(LISTED_MAX);
    TopicLists { managed, orphaned }
}

#[cfg(test)]
mod tests {
    use hcube_api::topics::RetentionPolicy;
    use hcube_core::ids::TopicId;

    use super::*;

    fn managed(name: &str, id: u128, policy: TopicDeletionPolicy) -> ManagedTopic {
        ManagedTopic {
            name: name.into(),
            id: TopicId(id).to_string(),
            resource: format!("ns/{name}"),
            deletion_policy: policy,
        }
    }

    fn live(name: &str, id: u128) -> TopicSummary {
        TopicSummary {
            name: name.parse().unwrap(),
            id: TopicId(id),
            partitions: 1,
            retention: RetentionPolicy::default(),
            owner: String::new(),
            groups: 0,
            offsets: Vec::new(),
        }
    }

    fn orphans(declared: &[ManagedTopic], before: &[ManagedTopic], live: &[TopicSummary]) -> Vec<String> {
        let before = HypercubeStatus { managed_topics: before.to_vec(), ..HypercubeStatus::default() };
        lists(declared, &before, live, |_| false).orphaned.into_iter().map(|orphan| orphan.name).collect()
    }

    #[test]
    fn topic_without_its_resource_is_an_orphan() {
        use TopicDeletionPolicy::Delete;
        let (a, b) = (managed("a", 1, Delete), managed("b", 2, Delete));
        let all = [live("a", 1), live("b", 2), live("c", 3)];
        assert_eq!(orphans(std::slice::from_ref(&a), &[a.clone(), b.clone()], &all), ["b"]);
        assert_eq!(orphans(&[a.clone(), b.clone()], &[a.clone(), b.clone()], &all), [""; 0]);
        assert_eq!(
            orphans(&[], std::slice::from_ref(&b), &[live("b", 9)]),
            [""; 0],
            "recreated with a new id"
        );
        assert_eq!(orphans(&[], &[b], &[]), [""; 0], "deleted");
    }

    #[test]
    fn topic_without_any_resource_is_no_orphan() {
        assert_eq!(orphans(&[], &[], &[live("c", 3)]), [""; 0]);
    }

    #[test]
    fn topics_with_policy_retain_are_not_listed() {
        let topic = managed("a", 1, TopicDeletionPolicy::Retain);
        let lists = lists(&[topic], &HypercubeStatus::default(), &[live("a", 1)], |_| false);
        assert_eq!(lists, TopicLists::default());
    }

    #[test]
    fn orphan_is_listed_until_it_is_adopted() {
        let orphan = OrphanedTopic { name: "a".into(), id: TopicId(1).to_string(), resource: "ns/a".into() };
        let before = HypercubeStatus { orphaned_topics: vec![orphan.clone()], ..HypercubeStatus::default() };
        let orphaned = |declared: &[ManagedTopic], is_retained: bool| {
            lists(declared, &before, &[live("a", 1)], |_| is_retained).orphaned
        };
        assert_eq!(orphaned(&[], false), [orphan]);
        assert_eq!(orphaned(&[], true), [], "its deletion policy kept it");
        let adopted = managed("a", 1, TopicDeletionPolicy::Delete);
        assert_eq!(orphaned(&[adopted], false), []);
    }
}
