//! Applies the deletion policy of a HypercubeTopic after its deletion was observed and confirmed.

use hcube_api::topics::TopicDetails;
use hcube_crd::topic::TopicDeletionPolicy;
use hcube_crd::{Hypercube, HypercubeTopic};
use kube::Api;

use super::reference::topic_name;
use super::{plan, reference};
use crate::context::Context;
use crate::count::counted;
use crate::error::Error;
use crate::observe::ready_peers;
use crate::peers::TopicChange;

/// Reason of the Event for a topic that remains.
const RETAINED: &str = "TopicRetained";

/// Handles the watch event for a deleted HypercubeTopic. If this fails, the topic becomes an orphan and is listed in
/// `status.orphanedTopics` of its Hypercube.
///
/// # Errors
/// A request to Kubernetes or to a peer failed.
pub async fn on_deleted(context: &Context, topic: &HypercubeTopic) -> Result<(), Error> {
    let policy = topic.spec.deletion_policy;
    let id = topic.status.as_ref().and_then(|status| status.topic_id.clone());
    let (Some(name), Some(id)) = (topic_name(topic), id) else { return Ok(()) };
    if policy == TopicDeletionPolicy::Retain {
        context.retained_topics.insert(id.clone());
    }
    if !is_deleted(context, topic).await? {
        return Ok(());
    }
    let Some(hypercube) =
        reference::hypercube(context, topic).filter(|found| !context.is_managed_by_other(found))
    else {
        return Ok(());
    };
    let names = context.names(&hypercube);
    // Another HypercubeTopic may have adopted the topic.
    let declarations = reference::declarations(context, &hypercube, &name);
    if declarations.iter().any(|other| other.metadata.uid != topic.metadata.uid) {
        return Ok(());
    }
    if policy == TopicDeletionPolicy::Retain {
        report(context, &hypercube, topic, RETAINED, format!("kept topic {name}")).await;
        return Ok(());
    }
    let peers = ready_peers(context, &names).await?;
    let Some(peer) = peers.first() else { return Ok(()) };
    let Some(details) = context.peers.topic(peer, &name).await? else {
        return Ok(());
    };
    let messages = match details.messages() {
        Some(number) => counted(number + details.open_messages(), "message", "messages"),
        None => "an unknown number of messages".into(),
    };
    let live = &details.topic;
    if must_delete(policy, &id, &details) && plan::may_manage(reference::owner(topic), live) {
        context.peers.change_topic(peer, &TopicChange::Delete(name)).await?;
        report(
            context,
            &hypercube,
            topic,
            "TopicDeleted",
            format!("deleted topic {} with {messages}", live.name),
        )
        .await;
        return Ok(());
    }
    if live.id.to_string() == id {
        report(context, &hypercube, topic, RETAINED, format!("kept topic {} with {messages}", live.name))
            .await;
    }
    context.retained_topics.insert(id);
    Ok(())
}

/// Publishes an Event about the Hypercube, because the HypercubeTopic no longer exists.
async fn report(
    context: &Context,
    hypercube: &Hypercube,
    topic: &HypercubeTopic,
    reason: &str,
    what: String,
) {
    let resource = topic.metadata.name.as_deref().unwrap_or_default();
    let policy = topic.spec.deletion_policy;
    let note =
        format!("{what}: its HypercubeTopic {resource} was deleted, with the deletionPolicy {policy:?}");
    tracing::info!("{note}");
    context.events.normal(hypercube, reason, note).await;
}

/// Confirms the deletion. A new resource of the same name has another uid.
async fn is_deleted(context: &Context, topic: &HypercubeTopic) -> Result<bool, Error> {
    let namespace = topic.metadata.namespace.as_deref().unwrap_or_default();
    let api: Api<HypercubeTopic> = Api::namespaced(context.client.clone(), namespace);
    let found = api.get_opt(topic.metadata.name.as_deref().unwrap_or_default()).await?;
    Ok(found.is_none_or(|found| found.metadata.uid != topic.metadata.uid))
}

/// Whether the policy deletes a topic. A topic with another id was recreated and is not affected.
pub(super) fn must_delete(policy: TopicDeletionPolicy, id: &str, live: &TopicDetails) -> bool {
    let is_same = live.topic.id.to_string() == id;
    match policy {
        TopicDeletionPolicy::Retain => false,
        TopicDeletionPolicy::Delete => is_same,
        TopicDeletionPolicy::DeleteIfEmpty => is_same && live.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use hcube_api::topics::{CompactionMode, PartitionCompaction, TopicCompaction, TopicDescription};
    use hcube_core::ids::{Slot, TopicId};

    use super::*;

    fn live(offsets: Option<(u64, u64)>) -> TopicDetails {
        TopicDescription {
            name: "a".parse().unwrap(),
            id: TopicId(1),
            retention: hcube_api::topics::RetentionPolicy::default(),
            read_replicas: 0,
            owner: String::new(),
            partitions: vec![hcube_api::topics::Partition {
                partition: 0,
                slot: Slot(0),
                leader: None,
                replicas: Vec::new(),
                start_offset: offsets.map(|(start, _)| start),
                high_watermark: offsets.map(|(_, end)| end),
            }],
        }
        .into()
    }

    fn behind_a_transaction(messages: u64, open: u64) -> TopicDetails {
        let mut counts = PartitionCompaction::default();
        counts.messages = messages;
        counts.open = open;
        let mut details = live(Some((0, 0)));
        details.compaction = Some(TopicCompaction::new(CompactionMode::Never, vec![Some(counts)]));
        details
    }

    #[test]
    fn policy_deletes_only_the_topic_with_the_same_id() {
        use TopicDeletionPolicy::{Delete, DeleteIfEmpty, Retain};
        let (full, empty, unknown) = (live(Some((3, 9))), live(Some((9, 9))), live(None));
        let id = TopicId(1).to_string();
        for (policy, topic, expected) in [
            (Retain, &empty, false),
            (Delete, &full, true),
            (DeleteIfEmpty, &full, false),
            (DeleteIfEmpty, &empty, true),
            (DeleteIfEmpty, &unknown, false),
            (DeleteIfEmpty, &behind_a_transaction(3, 0), false),
            (DeleteIfEmpty, &behind_a_transaction(0, 1), false),
            (DeleteIfEmpty, &behind_a_transaction(0, 0), true),
        ] {
            assert_eq!(must_delete(policy, &id, topic), expected, "{policy:?}");
            assert!(!must_delete(policy, &TopicId(2).to_string(), topic), "{policy:?} with another id");
        }
    }
}
