//! `hcube group copy`.

use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupCommits;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, counted};
use hcube_client::Client;
use hcube_core::access::UserName;

use super::args::SoughtGroup;
use super::search;
use crate::topics::owners::{OwnNames, SHARED};
use crate::topics::transfer::groups::{GroupTarget, KafkaGroups, Positions};

/// Copies the groups of both kinds with this name. A group that exists only moves forward.
pub async fn run(
    source: &SoughtGroup,
    to_owner: &str,
    client: &Client,
    output: &Output,
) -> anyhow::Result<()> {
    let SoughtGroup { topic, group: name, owner } = source;
    let names = OwnNames::read(client).await?;
    let from = owner.as_ref().map_or_else(|| Ok(name.clone()), |owner| names.of_owner(owner, name))?;
    // Users share their groups.
    let to = names.of_owner(if to_owner.parse::<UserName>().is_ok() { SHARED } else { to_owner }, name)?;
    if let Some(token) = to_owner.strip_prefix("token:")
        && let Ok(status) = client.access_status().await
        && status.secrets.iter().all(|secret| secret.token != token)
    {
        output.info(format_args!("there is no token {token} yet; see `hcube token list`"));
    }
    let mut found = search::list(client, topic.as_ref()).await?;
    found.check_complete()?;
    found.groups.retain(|group| group.group.as_str() == from);
    found.kafka_groups.retain(|group| group.group_id() == from);
    let count = found.names().count() as u64;
    if count == 0 {
        return Err(ExitError::not_found(format!(
            "there is no group {name:?}; see `hcube group list`, and add --owner if it names one"
        ))
        .into());
    }
    let source = &Positions::unchanged();
    for group in found.groups {
        let topic = &client.describe_topic(&group.topic).await?;
        // The owner of a topic has the plain names.
        let copy =
            GroupDescription { group: if topic.owner == to_owner { name } else { &to }.parse()?, ..group };
        GroupTarget { client, topic, source, output }.store(&copy).await?;
    }
    let mut commits = KafkaGroups::read(client, topic.as_ref()).await?;
    for group in found.kafka_groups {
        let topic = &client.describe_topic(&group.topic).await?;
        let existing = commits.take(&group.topic);
        let copy = existing
            .iter()
            .find(|one| one.name == from)
            .map(|one| KafkaGroupCommits { name: to.clone(), ..one.clone() });
        let running =
            GroupTarget { client, topic, source, output }.store_kafka(copy.as_slice(), &existing).await?;
        anyhow::ensure!(
            running.is_empty(),
            "{name} of {to_owner} has consumers; stop them, and run the same command again"
        );
    }
    output.info(format_args!("{name} copied to {to_owner} in {}", counted(count, "topic")));
    if output.is_json() { output.json(&serde_json::json!({ "copied": from, "to": to })) } else { Ok(()) }
}
