//! Lists and stores the commits of Kafka clients with their texts, for backups and copies.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Problem;
use hcube_api::kafka_groups::{KafkaCommit, KafkaCommitList, KafkaGroupCommits};
use hcube_api::messages::unknown_partition;
use hcube_coordinator::request::{GroupRequest, GroupResponse, MemberRef};
use hcube_core::feature;
use hcube_core::topic::Name;
use hcube_metadata::Topic;

use super::{METADATA_BYTES_MAX, new_commit};
use crate::service::access::caller::SUBSCRIBE;
use crate::service::broker::BrokerClient;
use crate::service::error::needs_level;
use crate::service::reads::reader::partitions::CONCURRENCY;

/// The commits in the topics that the client may read. `topic` selects one.
///
/// # Errors
/// Those of the coordinators.
pub(crate) async fn list(broker: &BrokerClient, topic: Option<&Name>) -> Result<KafkaCommitList, Problem> {
    let mut groups = broker.list_kafka_groups(false, true).await?;
    let meta = broker.handle.meta();
    let selected = |id, action| {
        let name = &meta.topic_by_id(id)?.name;
        let may_read = broker.caller.check(&meta, action, name).is_ok();
        (may_read && topic.is_none_or(|topic| name == topic)).then_some(name)
    };
    groups.retain(|(_, group)| {
        group.offsets.iter().any(|(id, ..)| selected(*id, broker.caller.offsets_action(&group.id)).is_some())
    });
    groups.sort_by(|(one, _), (other, _)| one.cmp(other));
    let requests = groups.into_iter().map(|(name, group)| async move {
        let call = broker.group_call(group.id, MemberRef::default(), GroupRequest::Offsets(None));
        Ok::<_, Problem>((name, broker.caller.offsets_action(&call.group), broker.coordinate(&call).await?.0))
    });
    let requests: Vec<_> = requests.collect();
    let mut responses = stream::iter(requests).buffered(CONCURRENCY);
    let mut list = KafkaCommitList::default();
    while let Some((name, action, response)) = responses.try_next().await? {
        let GroupResponse::Offsets(Some(offsets)) = response else { continue };
        for (id, partition, commit) in offsets {
            let Some(topic) = selected(id, action) else { continue };
            let commit = KafkaCommit { partition, offset: commit.offset, metadata: commit.metadata };
            let groups = list.topics.entry(topic.clone()).or_default();
            match groups.last_mut().filter(|group| group.name == name) {
                Some(group) => group.commits.push(commit),
                None => groups.push(KafkaGroupCommits { name: name.clone(), commits: vec![commit] }),
            }
        }
    }
    Ok(list)
}

/// Stores commits for a group without members.
///
/// # Errors
/// `unknown-topic`, `unknown-partition`, `invalid-argument`; those of [`BrokerClient::change_kafka_group`].
pub(crate) async fn store(
    broker: &BrokerClient,
    topic: &Name,
    group: &KafkaGroupCommits,
) -> Result<(), Problem> {
    let store = |topic: Arc<Topic>| async move {
        let level = broker.handle.meta().feature_level;
        let commit = |KafkaCommit { partition, offset, metadata }: &KafkaCommit| {
            if *partition >= topic.partitions {
                return Err(unknown_partition(*partition, topic.partitions));
            }
            if metadata.len() > METADATA_BYTES_MAX {
                return Err(Problem::invalid(format!(
                    "the text of a commit has at most {METADATA_BYTES_MAX} bytes"
                )));
            }
            if *offset < 0 && level < feature::KAFKA_COORDINATOR {
                return Err(needs_level("a negative offset", feature::KAFKA_COORDINATOR));
            }
            Ok((topic.id, *partition, new_commit(&topic, *offset, metadata.clone())))
        };
        let commits = group.commits.iter().map(commit).collect::<Result<_, _>>()?;
        broker.change_kafka_group(&group.name, 0, GroupRequest::Commit(commits)).await
    };
    broker.with_topic(topic, SUBSCRIBE, store).await
}
