//! `hcube group`.

use hcube_api::groups::{DeadMessages, GroupDescription, GroupLag, ResetGroup};
use hcube_api::messages::Message;
use hcube_cli_common::output::{Output, Table, grouped, message_count};
use hcube_client::Client;
use hcube_core::consumer_group::GroupOrder;
use hcube_core::topic::alias_of;

use super::owners::OwnNames;
use super::topic::age_text;
use crate::args::checked::Checked;
pub use crate::rough_time::about;
use crate::topics::group::args::{DeadSelection, GroupCommand, GroupName, LagArgs, SoughtGroup};

pub mod args;
mod copy;
pub mod kafka;
mod search;

use kafka::{AnyGroup, own_only};
use search::AllGroups;

/// Maximum length of a dead message's value in the table.
const VALUE_CHARS: usize = 40;

/// Replaces the name of the group by the one that this client has for the group of `--owner`.
async fn apply_owner(command: &mut GroupCommand, client: &Client) -> anyhow::Result<()> {
    use GroupCommand as C;
    match command {
        C::Show { group, .. }
        | C::Reset { group, .. }
        | C::Delete { group, .. }
        | C::Dead { group }
        | C::Alter { group, .. }
        | C::Retry(Checked(DeadSelection { group, .. }))
        | C::Discard(Checked(DeadSelection { group, .. })) => {
            if let Some(owner) = &group.owner {
                group.group = OwnNames::read(client).await?.of_owner(owner, &group.group)?;
            }
        }
        C::Create { group, .. } => group.apply_owner(client).await?,
        C::List { .. } | C::Lag(_) | C::Copy { .. } => {}
    }
    Ok(())
}

impl GroupName {
    /// See [`apply_owner`].
    pub async fn apply_owner(&mut self, client: &Client) -> anyhow::Result<()> {
        if let Some(owner) = &self.owner {
            self.group = OwnNames::read(client).await?.of_owner(owner, self.group.as_str())?.parse()?;
        }
        Ok(())
    }
}

/// Runs the command.
pub async fn run(mut command: GroupCommand, client: &Client, output: &Output) -> anyhow::Result<()> {
    apply_owner(&mut command, client).await?;
    match command {
        GroupCommand::Copy { group, to_owner } => copy::run(&group, &to_owner, client, output).await,
        GroupCommand::List { topic } | GroupCommand::Lag(LagArgs { topic, group: None }) => {
            let found = search::list(client, topic.as_ref()).await?;
            let names = OwnNames::for_list(client, found.names()).await?;
            output.document(&found, |found| list(found, &names))?;
            found.check_complete()
        }
        GroupCommand::Lag(LagArgs { topic, group: Some(group) }) => {
            let topic = search::topic_of(client, topic, &group).await?;
            AnyGroup::new(client, &topic, &group, false).show(output).await
        }
        GroupCommand::Show { group: SoughtGroup { topic, group, .. }, kafka } => {
            let topic = search::topic_of(client, topic, &group).await?;
            AnyGroup::new(client, &topic, &group, kafka).show(output).await
        }
        GroupCommand::Create { group: GroupName { topic, group, .. }, settings, from } => {
            let mut patch = settings.into_patch();
            if let Some(from) = &from {
                patch.from = Some(from.to_start(client, &topic, None).await?);
            }
            let created = client.declare_group(&topic, &group, &patch).await?;
            let outcome = match (created.is_new, from) {
                (true, _) => "created",
                (false, None) => "already exists",
                (false, Some(_)) => {
                    "already exists, and stays at its position; to move it, use `hcube group reset`"
                }
            };
            output.info(format_args!("{group} {outcome}"));
            show(&created.group, output)
        }
        GroupCommand::Alter { group: SoughtGroup { topic, group, .. }, settings } => {
            let topic = search::topic_to_change(client, topic, &group, output).await?;
            let group = alias_of(&group);
            let altered = client.alter_group(&topic, &group, &settings.into_patch()).await;
            show(&own_only(client, (&topic, &group), altered).await?, output)
        }
        GroupCommand::Reset { group: SoughtGroup { topic, group, .. }, kafka, to, partition } => {
            let topic = search::topic_to_change(client, topic, &group, output).await?;
            let reset = ResetGroup { to: to.to_start(client, &topic, partition).await?, partition };
            AnyGroup::new(client, &topic, &group, kafka).reset(&reset, output).await
        }
        GroupCommand::Delete { group: SoughtGroup { topic, group, .. }, kafka } => {
            let topic = search::topic_to_change(client, topic, &group, output).await?;
            AnyGroup::new(client, &topic, &group, kafka).delete().await?;
            output.info(format_args!("{group} deleted"));
            if output.is_json() { output.json(&serde_json::json!({ "deleted": group })) } else { Ok(()) }
        }
        GroupCommand::Dead { group: SoughtGroup { topic, group, .. } } => {
            let topic = search::topic_of(client, topic, &group).await?;
            let group = alias_of(&group);
            let dead = client.dead_messages(&topic, &group).await;
            let dead = own_only(client, (&topic, &group), dead).await?;
            let listed = dead.messages.len() as u64;
            if dead.total > listed && !output.is_json() {
                output.info(format_args!("the first {} of {}", grouped(listed), message_count(dead.total)));
            }
            output.document(&dead, list_dead)
        }
        GroupCommand::Retry(Checked(DeadSelection { group: SoughtGroup { topic, group, .. }, selected })) => {
            let topic = search::topic_to_change(client, topic, &group, output).await?;
            let group = alias_of(&group);
            let retried = client.retry_dead(&topic, &group, &selected).await;
            show(&own_only(client, (&topic, &group), retried).await?, output)
        }
        GroupCommand::Discard(Checked(DeadSelection {
            group: SoughtGroup { topic, group, .. },
            selected,
        })) => {
            let topic = search::topic_to_change(client, topic, &group, output).await?;
            let group = alias_of(&group);
            let discarded = client.discard_dead(&topic, &group, &selected).await;
            show(&own_only(client, (&topic, &group), discarded).await?, output)
        }
    }
}

fn show(group: &GroupDescription, output: &Output) -> anyhow::Result<()> {
    if !output.is_json() {
        output.info(settings_text(group));
    }
    output.document(group, partitions)
}

/// Describes the settings of a group in one line.
pub fn settings_text(group: &GroupDescription) -> String {
    let GroupDescription { topic, group, order, lease_ms, attempts, backoff_ms, .. } = group;
    let order = match order {
        GroupOrder::Partition => "in order by partition",
        GroupOrder::None => "without an order",
    };
    let backoff: Vec<String> = backoff_ms.iter().map(|ms| age_text((*ms).into())).collect();
    let backoff = if backoff.is_empty() { String::new() } else { format!(" after {}", backoff.join(", ")) };
    let lease = age_text((*lease_ms).into());
    format!("{group} of {topic}: {order}; leases of {lease}; {attempts} attempts{backoff}")
}

fn list(list: &AllGroups, names: &OwnNames) -> Table {
    let mut table =
        Table::new(["topic", "group", "lag", "behind", "in flight", "retrying", "dead", "expired", "kind"]);
    let own = list.groups.iter().map(|group| {
        let [lag, behind, in_flight, retrying, dead, expired] = cells(&group.lag);
        [
            group.topic.to_string(),
            String::new(),
            lag,
            behind,
            in_flight,
            retrying,
            dead,
            expired,
            "hcube".to_owned(),
        ]
    });
    let (names, owners) = names.columns(list.names());
    for (mut row, name) in own.chain(list.kafka_groups.iter().map(kafka::row)).zip(names) {
        row[1] = name;
        table.row(row);
    }
    table.optional_column("owner", owners);
    table
}

fn partitions(group: &GroupDescription) -> Table {
    let mut table = Table::new([
        "partition",
        "position",
        "end",
        "lag",
        "behind",
        "in flight",
        "retrying",
        "dead",
        "expired",
    ]);
    for partition in &group.partitions {
        let [lag, behind, in_flight, retrying, dead, expired] = cells(&partition.lag);
        let (position, end) = (grouped(partition.position), grouped(partition.high_watermark));
        table.row([
            partition.partition.to_string(),
            position,
            end,
            lag,
            behind,
            in_flight,
            retrying,
            dead,
            expired,
        ]);
    }
    table
}

fn cells(lag: &GroupLag) -> [String; 6] {
    let GroupLag { lag, lag_seconds, in_flight, retrying, dead, expired } = *lag;
    let behind = if lag == 0 { "-".to_owned() } else { about(lag_seconds) };
    [grouped(lag), behind, grouped(in_flight), grouped(retrying), grouped(dead), grouped(expired)]
}

fn list_dead(dead: &DeadMessages) -> Table {
    let mut table = Table::new(["message", "failures", "reason", "key", "value"]);
    for dead in &dead.messages {
        let Message { partition, offset, ref record, .. } = dead.message;
        table.row([
            format!("{partition}:{offset}"),
            dead.failures.to_string(),
            dead.reason.clone(),
            record.key.as_deref().map(excerpt).unwrap_or_default(),
            excerpt(&record.value),
        ]);
    }
    table
}

/// Returns the beginning of a value.
fn excerpt(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * VALUE_CHARS)]).into_owned();
    let short: String = text.chars().take(VALUE_CHARS).collect();
    if short.len() < bytes.len() { format!("{short}…") } else { short }
}

#[cfg(test)]
pub mod tests {
    use hcube_api::groups::{DeadMessage, PutGroup};
    use hcube_core::record::Record;

    use super::*;

    pub fn group(lag: GroupLag) -> GroupDescription {
        let PutGroup { order, lease_ms, attempts, backoff_ms, .. } = PutGroup::default();
        let (topic, group) = ("orders".parse().unwrap(), "billing".parse().unwrap());
        GroupDescription { topic, group, order, lease_ms, attempts, backoff_ms, lag, partitions: Vec::new() }
    }

    #[test]
    fn settings_are_one_line() {
        let text = settings_text(&group(GroupLag::default()));
        assert_eq!(text, "billing of orders: in order by partition; leases of 30s; 5 attempts after 1s, 10s");
    }

    #[test]
    fn the_list_shows_how_far_groups_are_behind() {
        let behind = GroupLag { lag: 1_200, lag_seconds: 90, in_flight: 7, ..GroupLag::default() };
        let groups = vec![group(behind), group(GroupLag::default())];
        let kafka_groups = vec![kafka::tests::group(7, 90, 2)];
        let text =
            list(&AllGroups { groups, kafka_groups, silent: Vec::new() }, &OwnNames::default()).render(false);
        let rows: Vec<Vec<&str>> =
            text.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["orders", "billing", "1,200", "90s", "7", "0", "0", "0", "hcube"]);
        assert_eq!(rows[1], ["orders", "billing", "0", "-", "0", "0", "0", "0", "hcube"]);
        assert_eq!(rows[2][..9], ["orders", "billing", "7", "90s", "-", "-", "-", "-", "kafka,"]);
    }

    #[test]
    fn ages_are_rounded_down() {
        assert_eq!([0, 119, 3_661, 7_300, 200_000].map(about), ["0s", "119s", "61m", "2h", "2d"]);
    }

    #[test]
    fn dead_messages_are_shortened_to_a_line() {
        let record = Record { value: format!("a\nb{}", "x".repeat(100)).into(), ..Record::default() };
        let message = Message { partition: 2, offset: 17, timestamp_ms: 0, record };
        let dead = DeadMessage { failures: 5, reason: "bad JSON".into(), dead_since_ms: 0, message };
        let text = list_dead(&DeadMessages { messages: vec![dead], total: 1 }).render(false);
        assert_eq!(text.lines().count(), 2);
        assert!(text.contains("2:17") && text.contains("a\\nbxxx") && text.contains("x…"), "{text}");
    }
}
