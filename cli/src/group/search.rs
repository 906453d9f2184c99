//! Finds consumer groups of both kinds, also without the name of their topic.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Code;
use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::Output;
use hcube_cli_common::shell;
use hcube_client::{Client, Error, Name};
use hcube_core::topic::alias_of;
use serde::Serialize;
use tokio::time::timeout;

/// How long the list waits for the groups of Kafka clients.
const KAFKA_TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENCY: usize = 16;
/// Topics that an error names.
const NAMED_MAX: usize = 10;

/// The consumer groups of both kinds.
#[derive(Debug, Serialize)]
pub struct AllGroups {
    pub groups: Vec<GroupDescription>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kafka_groups: Vec<KafkaGroupDescription>,
}

/// The groups of all topics or of one. If there is no such topic, the groups with this name.
pub async fn list(client: &Client, name: Option<&Name>, output: &Output) -> Result<AllGroups, Error> {
    match (of_topics(client, name, output).await, name) {
        (Err(error), Some(name)) if error.code() == Some(Code::UnknownTopic) => {
            let found = named(client, name, output).await.ok();
            found.filter(|found| !found.groups.is_empty() || !found.kafka_groups.is_empty()).ok_or(error)
        }
        (result, _) => result,
    }
}

/// Returns `topic`, or otherwise the only topic that has this group.
pub async fn topic_of(
    client: &Client,
    topic: Option<Name>,
    group: &str,
    output: &Output,
) -> anyhow::Result<Name> {
    if let Some(topic) = topic {
        return Ok(topic);
    }
    let AllGroups { groups, kafka_groups } = named(client, &alias_of(group), output).await?;
    let topics = groups.into_iter().map(|group| group.topic);
    let topics: BTreeSet<Name> = topics.chain(kafka_groups.into_iter().map(|group| group.topic)).collect();
    let Some(first) = topics.first() else {
        let text = format!("no topic has a consumer group {group:?}; see `hcube group list`");
        return Err(ExitError::not_found(text).into());
    };
    let names: Vec<&str> = topics.iter().take(NAMED_MAX).map(Name::as_str).collect();
    anyhow::ensure!(
        topics.len() == 1,
        "{} topics have a group {group:?}: {}; write the topic before the group, such as `{first} {}`",
        topics.len(),
        names.join(", "),
        shell::word(group.as_ref())
    );
    Ok(first.clone())
}

/// Like [`topic_of`], but fails if some groups are unknown, because the user may mean one of those.
pub async fn topic_to_change(
    client: &Client,
    topic: Option<Name>,
    group: &str,
    output: &Output,
) -> anyhow::Result<Name> {
    if let Some(topic) = topic {
        return Ok(topic);
    }
    client.kafka_groups(None).await.context("cannot search all groups; write the topic before the group")?;
    let topic = topic_of(client, None, group, output).await?;
    output.info(format_args!("{group} is a group of topic {topic}"));
    Ok(topic)
}

async fn named(client: &Client, name: &Name, output: &Output) -> Result<AllGroups, Error> {
    let mut all = of_topics(client, None, output).await?;
    all.groups.retain(|group| group.group == *name);
    all.kafka_groups.retain(|group| group.group == *name);
    Ok(all)
}

async fn of_topics(client: &Client, topic: Option<&Name>, output: &Output) -> Result<AllGroups, Error> {
    let topics = match topic {
        Some(topic) => vec![topic.clone()],
        None => {
            let topics = client.list_topics().await?.into_iter();
            topics.filter(|topic| topic.groups > 0).map(|topic| topic.name).collect()
        }
    };
    let of_topic = async |one| match client.groups(one).await {
        // The client may only publish to a listed topic, or it has just been deleted.
        Err(error)
            if topic.is_none() && matches!(error.code(), Some(Code::Forbidden | Code::UnknownTopic)) =>
        {
            Ok(Vec::new())
        }
        groups => groups,
    };
    let groups = stream::iter(&topics).map(of_topic).buffered(CONCURRENCY).try_concat().await?;
    // Those of Kafka clients need a leader for each of their coordinators.
    let kafka_groups = match timeout(KAFKA_TIMEOUT, client.kafka_groups(topic)).await {
        Ok(Ok(kafka_groups)) => kafka_groups,
        Ok(Err(error)) => {
            output.info(format_args!("without the groups of Kafka clients: {error}"));
            Vec::new()
        }
        Err(_) => {
            output.info(format_args!(
                "without the groups of Kafka clients: no response within {} s; look for a cause with `hcube doctor`",
                KAFKA_TIMEOUT.as_secs()
            ));
            Vec::new()
        }
    };
    Ok(AllGroups { groups, kafka_groups })
}
