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

/// How long the list waits for the groups of a topic.
const TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENCY: usize = 16;
/// Topics that an error names.
const NAMED_MAX: usize = 10;

/// The consumer groups of both kinds.
#[derive(Debug, Serialize)]
pub struct AllGroups {
    pub groups: Vec<GroupDescription>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kafka_groups: Vec<KafkaGroupDescription>,
    /// The coordinators and topics that did not respond, in words.
    #[serde(skip)]
    pub silent: Vec<String>,
}

impl AllGroups {
    /// The names of hcube's groups, then those of Kafka's.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.groups
            .iter()
            .map(|group| group.group.as_str())
            .chain(self.kafka_groups.iter().map(KafkaGroupDescription::label))
    }

    pub fn check_complete(&self) -> anyhow::Result<()> {
        let (named, others) = self.silent.split_at(self.silent.len().min(NAMED_MAX));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        anyhow::ensure!(
            named.is_empty(),
            "groups may be missing: no response from {}{more}; look for a cause with `hcube doctor`",
            named.join(", ")
        );
        Ok(())
    }
}

/// The groups of all topics or of one. If there is no such topic, the groups with this name.
pub async fn list(client: &Client, name: Option<&Name>) -> Result<AllGroups, Error> {
    match (of_topics(client, name).await, name) {
        (Err(error), Some(name)) if error.code() == Some(Code::UnknownTopic) => {
            let found = named(client, name).await.ok();
            found.filter(|found| !found.groups.is_empty() || !found.kafka_groups.is_empty()).ok_or(error)
        }
        (result, _) => result,
    }
}

/// Returns `topic`, or otherwise the only topic that has this group.
pub async fn topic_of(client: &Client, topic: Option<Name>, group: &str) -> anyhow::Result<Name> {
    if let Some(topic) = topic {
        return Ok(topic);
    }
    let found = named(client, &alias_of(group)).await?;
    if found.groups.is_empty() && found.kafka_groups.is_empty() {
        found.check_complete()?;
    }
    only_topic(found, group)
}

fn only_topic(AllGroups { groups, kafka_groups, .. }: AllGroups, group: &str) -> anyhow::Result<Name> {
    let topics = groups.into_iter().map(|group| group.topic);
    let topics: BTreeSet<Name> = topics.chain(kafka_groups.into_iter().map(|group| group.topic)).collect();
    let Some(first) = topics.first() else {
        let text = format!(
            "no topic has a consumer group {group:?}; see `hcube group list`, and add --owner if it names one"
        );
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
    let found = named(client, &alias_of(group)).await?;
    found.check_complete().context("write the topic before the group")?;
    let topic = only_topic(found, group)?;
    output.info(format_args!("{group} is a group of topic {topic}"));
    Ok(topic)
}

async fn named(client: &Client, name: &Name) -> Result<AllGroups, Error> {
    let mut all = of_topics(client, None).await?;
    all.groups.retain(|group| group.group == *name);
    all.kafka_groups.retain(|group| group.group == *name);
    Ok(all)
}

async fn of_topics(client: &Client, topic: Option<&Name>) -> Result<AllGroups, Error> {
    let topics = match topic {
        Some(topic) => vec![topic.clone()],
        None => {
            let topics = client.list_topics().await?.into_iter();
            topics.filter(|topic| topic.groups > 0).map(|topic| topic.name).collect()
        }
    };
    let of_topic = async |one| match timeout(TIMEOUT + client.proxy_delay(), client.groups(one)).await {
        // The client may only publish to a listed topic, or it has just been deleted.
        Ok(Err(error))
            if topic.is_none() && matches!(error.code(), Some(Code::Forbidden | Code::UnknownTopic)) =>
        {
            Ok(Some(Vec::new()))
        }
        Ok(Err(error)) if matches!(error.code(), Some(Code::NoLeader | Code::Timeout)) => Ok(None),
        Ok(groups) => groups.map(Some),
        Err(_) => Ok(None),
    };
    let own = stream::iter(&topics).map(of_topic).buffered(CONCURRENCY).try_collect::<Vec<_>>();
    let (own, kafka) = tokio::try_join!(own, client.available_kafka_groups(topic))?;
    let silent =
        topics.iter().zip(&own).filter(|(_, groups)| groups.is_none()).map(|(topic, _)| topic.to_string());
    let silent: BTreeSet<String> = silent.chain(kafka.silent_topics).collect();
    let coordinators =
        (!kafka.silent_coordinators.is_empty()).then(|| "some coordinators of Kafka's groups".to_owned());
    let silent =
        coordinators.into_iter().chain(silent.iter().map(|topic| format!("topic {topic}"))).collect();
    Ok(AllGroups {
        groups: own.into_iter().flatten().flatten().collect(),
        kafka_groups: kafka.groups,
        silent,
    })
}
