//! Consumer groups of Kafka clients in `hcube group`. Commands look for one if hcube has no group of its own with the name.

use anyhow::bail;
use hcube_api::Code;
use hcube_api::groups::{GroupDescription, ResetGroup};
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_cli_common::output::{Output, Table, counted, grouped, one_line};
use hcube_client::{Client, Error};
use hcube_core::topic::{Name, alias_of};

use super::{about, show};
use crate::topics::transaction::report_waiting;

/// What Kafka clients do not have in hcube.
const ABSENT: &str = "it has no leases, retries or dead messages";

/// A group of either kind, for commands that serve both.
#[derive(Debug)]
pub struct AnyGroup<'g> {
    client: &'g Client,
    topic: &'g Name,
    group: Name,
    /// Whether only a group of Kafka clients is meant.
    kafka: bool,
}

/// The result for a group of one kind.
enum Found<O, K> {
    Own(O),
    Kafka(K),
}

impl<'g> AnyGroup<'g> {
    /// Only Kafka clients have groups whose name is no valid [`Name`].
    pub fn new(client: &'g Client, topic: &'g Name, name: &str, kafka: bool) -> Self {
        let group = alias_of(name);
        Self { client, topic, kafka: kafka || group.as_str() != name, group }
    }

    /// Runs the request for hcube's own group. If there is none, runs that for a group of Kafka clients.
    async fn run<O, K>(
        &self,
        own: impl Future<Output = Result<O, Error>>,
        kafka: impl Future<Output = Result<K, Error>>,
    ) -> Result<Found<O, K>, Error> {
        if self.kafka {
            return kafka.await.map(Found::Kafka);
        }
        match own.await {
            // With the prefix of its scope, the name may be too long for hcube's own groups.
            Err(error) if matches!(error.code(), Some(Code::UnknownGroup | Code::InvalidName)) => match kafka
                .await
            {
                // Peers of earlier versions do not know the request.
                Err(other) if matches!(other.code(), Some(Code::UnknownGroup | Code::NotFound)) => Err(error),
                result => result.map(Found::Kafka),
            },
            result => result.map(Found::Own),
        }
    }

    pub async fn show(&self, output: &Output) -> anyhow::Result<()> {
        let Self { client, topic, group, .. } = self;
        let found =
            self.run(client.describe_group(topic, group), client.describe_kafka_group(topic, group)).await?;
        if !output.is_json() {
            report_waiting(client, [*topic], output).await;
        }
        print(&found, output)
    }

    pub async fn reset(&self, reset: &ResetGroup, output: &Output) -> anyhow::Result<()> {
        let Self { client, topic, group, .. } = self;
        let (own, kafka) =
            (client.reset_group(topic, group, reset), client.reset_kafka_group(topic, group, reset));
        print(&self.run(own, kafka).await?, output)
    }

    pub async fn delete(&self) -> Result<(), Error> {
        let Self { client, topic, group, .. } = self;
        let deleted =
            self.run(client.delete_group(topic, group), client.delete_kafka_group(topic, group)).await?;
        match deleted {
            Found::Own(()) | Found::Kafka(()) => Ok(()),
        }
    }
}

fn print(found: &Found<GroupDescription, KafkaGroupDescription>, output: &Output) -> anyhow::Result<()> {
    match found {
        Found::Own(group) => show(group, output),
        Found::Kafka(group) => {
            if !output.is_json() {
                output.info(settings_text(group));
            }
            output.document(group, partitions)
        }
    }
}

/// Returns the result of a request about dead messages. For a group of Kafka clients, explains that it has none.
pub async fn own_only<T>(
    client: &Client,
    (topic, group): (&Name, &Name),
    result: Result<T, Error>,
) -> anyhow::Result<T> {
    if result.as_ref().is_err_and(|error| error.code() == Some(Code::UnknownGroup))
        && client.describe_kafka_group(topic, group).await.is_ok()
    {
        bail!(
            "{group} is a group of Kafka clients: {ABSENT}; see it with `hcube group show {topic} {group}`"
        );
    }
    Ok(result?)
}

/// Describes a group in one line.
fn settings_text(group: &KafkaGroupDescription) -> String {
    let consumers = counted(group.members.into(), "consumer");
    format!("{} of {}: Kafka clients, {consumers}; {ABSENT}", one_line(group.group_id()), group.topic)
}

/// The row of a group in the list, with `-` for what it does not have.
pub fn row(group: &KafkaGroupDescription) -> [String; 9] {
    let absent = || "-".to_owned();
    let mut kind = format!("kafka, {}", counted(group.members.into(), "consumer"));
    if group.without_commit > 0 {
        kind += &format!(", {} without a commit", grouped(group.without_commit));
    }
    [
        group.topic.to_string(),
        group.label().to_owned(),
        grouped(group.lag),
        if group.lag == 0 { absent() } else { about(group.lag_seconds) },
        absent(),
        absent(),
        absent(),
        absent(),
        kind,
    ]
}

fn partitions(group: &KafkaGroupDescription) -> Table {
    let mut table = Table::new(["partition", "position", "end", "lag", "behind", "consumer"]);
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), grouped);
    for partition in &group.partitions {
        let behind = partition.lag_seconds.filter(|_| partition.lag != Some(0));
        table.row([
            partition.partition.to_string(),
            number(partition.position),
            grouped(partition.high_watermark),
            partition
                .without_commit
                .map_or_else(|| number(partition.lag), |all| format!("no commit, {} stored", grouped(all))),
            behind.map_or_else(|| "-".to_owned(), about),
            partition.consumer.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table
}

#[cfg(test)]
pub mod tests {
    use hcube_api::kafka_groups::KafkaGroupPartition;

    use super::*;

    /// A group with a consumer of partition 0, which has committed, and of partition 1, which has not.
    pub fn group(lag: u64, lag_seconds: u64, members: u32) -> KafkaGroupDescription {
        let mut first = KafkaGroupPartition::default();
        first.position = Some(10);
        first.high_watermark = 10 + lag;
        first.lag = Some(lag);
        first.lag_seconds = Some(lag_seconds);
        first.consumer = Some("app@10.0.0.7".into());
        let mut second = KafkaGroupPartition::default();
        second.partition = 1;
        second.high_watermark = 171;
        second.without_commit = Some(171);
        let (topic, group) = ("orders".parse().unwrap(), "billing".parse().unwrap());
        KafkaGroupDescription::new(topic, group, members, vec![first, second])
    }

    #[test]
    fn what_a_group_does_not_have_is_no_zero() {
        let group = group(1_200, 90, 1);
        assert_eq!(
            row(&group),
            [
                "orders",
                "billing",
                "1,200",
                "90s",
                "-",
                "-",
                "-",
                "-",
                "kafka, 1 consumer, 171 without a commit"
            ]
        );
        let text = partitions(&group).render(false);
        let rows: Vec<Vec<&str>> =
            text.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["0", "10", "1,210", "1,200", "90s", "app@10.0.0.7"]);
        assert_eq!(rows[1], ["1", "-", "171", "no", "commit,", "171", "stored", "-", "-"]);
    }
}
