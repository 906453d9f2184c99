//! What some topics have at one moment: their ends, and the positions of their groups. No transaction is partly before that moment.

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::cut::PartitionCut;
use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupCommits;
use hcube_api::topics::TopicDetails;
use hcube_client::{Client, Error, Name};

use super::compaction::{may_have_holes, was_compacted};
use super::groups::{KafkaGroups, some_names};
use super::snapshot::{self, SnapshotReader};
use crate::topics::owners::OwnNames;

pub struct SourceTopic {
    pub details: TopicDetails,
    pub groups: Vec<GroupDescription>,
    pub kafka_groups: Vec<KafkaGroupCommits>,
    /// False if the peers are too old to send the texts of commits and the settings of Kafka.
    pub is_exact: bool,
    /// The number of groups that the client cannot see. Unknown below feature level 4.
    hidden_groups: Option<u64>,
    /// If it is empty, the partitions end as in `details`.
    cut: Vec<PartitionCut>,
}

impl SourceTopic {
    /// Leaves out the topics that are deleted meanwhile, unless they are required.
    pub async fn take_all(
        client: &Client,
        names: &[Name],
        is_required: impl Fn(&Name) -> bool,
    ) -> anyhow::Result<Vec<Self>> {
        let is_gone = |name: &Name, error: &anyhow::Error| is_deleted(error) && !is_required(name);
        // The groups come before the ends, so that no position is after its end.
        let mut described = Vec::new();
        for name in names {
            match Self::describe(client, name).await {
                Err(error) if is_gone(name, &error) => {}
                topic => described.push((name, topic?)),
            }
        }
        let mut cut = match client.cut(names).await {
            Err(error) if error.code() == Some(Code::NotFound) => None,
            cut => {
                Some(cut.context("cannot read the offsets of Kafka's groups and the state of transactions")?)
            }
        };
        let mut old_groups = if cut.is_none() { Some(KafkaGroups::read(client, None).await?) } else { None };
        let mut topics = Vec::new();
        for (name, mut topic) in described {
            if let Some(cut) = cut.as_mut().and_then(|cut| cut.topics.remove(name)) {
                topic.kafka_groups = cut.kafka_groups;
                topic.cut = cut.partitions;
                topic.hidden_groups = Some(cut.hidden_groups);
            } else if let Some(groups) = &mut old_groups {
                topic.kafka_groups = groups.take(name);
                topic.is_exact = groups.is_complete;
            }
            if topic.cut.len() != topic.details.topic.partitions.len() || topic.has_transactions() {
                topic.details = match snapshot::details(client, name).await {
                    Err(error) if is_gone(name, &error) => continue,
                    details => details?,
                };
            }
            topics.push(topic);
        }
        if cut.is_none() {
            refuse_transactions(client, &topics).await?;
        }
        Ok(topics)
    }

    async fn describe(client: &Client, name: &Name) -> anyhow::Result<Self> {
        let details = snapshot::details(client, name).await?;
        let groups = client.groups(name).await?;
        Ok(Self {
            details,
            groups,
            kafka_groups: Vec::new(),
            is_exact: true,
            hidden_groups: None,
            cut: Vec::new(),
        })
    }

    /// Whether the topic has groups of other owners that this client cannot see, or may have some.
    pub fn lacks_groups(&self, names: &OwnNames) -> bool {
        self.hidden_groups.map_or(names.has_scope(), |count| count > 0)
    }

    pub fn reader(&self, client: &Client) -> SnapshotReader {
        SnapshotReader::new(client, &self.details).until(&self.cut)
    }

    /// Prepares another attempt to read the topic. Without transactions, it then ends later.
    pub async fn refresh(&mut self, client: &Client) -> anyhow::Result<()> {
        self.details = snapshot::details(client, &self.details.topic.name).await?;
        if !self.has_transactions() {
            self.cut.clear();
        }
        Ok(())
    }

    /// Whether the topic must be read before its compaction reaches the cut.
    pub fn is_urgent(&self) -> bool {
        self.has_transactions() && was_compacted(&self.details)
    }

    pub fn has_open_transactions(&self) -> bool {
        self.cut.iter().any(|partition| partition.first_outside() < partition.end.0)
    }

    fn has_transactions(&self) -> bool {
        self.cut.iter().any(|partition| partition.open.is_some())
    }
}

/// Whether a request has failed because its topic does not exist.
pub fn is_deleted(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Error>().and_then(Error::code) == Some(Code::UnknownTopic)
}

/// Without a cut, a partition ends at its first open transaction.
async fn refuse_transactions(client: &Client, topics: &[SourceTopic]) -> anyhow::Result<()> {
    let with_holes = topics.iter().map(|topic| &topic.details).filter(|details| may_have_holes(details));
    let mut names: Vec<&str> = with_holes.map(|details| details.topic.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let open = match client.transactions().await {
        Err(error) if error.code() == Some(Code::NotFound) => return Ok(()),
        list => list?.transactions,
    };
    names.retain(|name| {
        open.iter().flat_map(|open| &open.topics).any(|written| written.topic.as_str() == *name)
    });
    if !names.is_empty() {
        bail!(
            "transactions are open in {}, and peers of an earlier version cannot send the messages behind them; stop the producers in \
             `hcube transaction list`, or upgrade all peers",
            some_names(&names)
        );
    }
    Ok(())
}
