//! Checks the topics that have asked for compaction.

use std::collections::BTreeSet;

use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::{CompactionMode, Partitioner};
use hcube_cli_common::output::counted;
use hcube_client::{Client, Error, Message, Name};
use hcube_core::feature;

use super::Finding;

/// Topics whose keys are examined, and partitions of each.
const TOPICS_MAX: usize = 50;
const PARTITIONS_MAX: usize = 4;
/// The newest offsets of a partition that are examined.
const SAMPLE: u64 = 50;
/// A partitioner is named if chance explains the same keys less often than once in this many samples.
const ODDS_MIN: u64 = 1_000;

pub async fn check(client: &Client) -> Vec<Finding> {
    let Ok(overview) = client.topic_overview(false).await else { return Vec::new() };
    let with = |mode| {
        overview
            .compaction
            .iter()
            .filter(move |(_, compaction)| compaction.mode == mode)
            .map(|(name, _)| name)
    };
    let requested = with(CompactionMode::Requested).map(|topic| {
        let detail = format!(
            "{topic} got cleanup.policy=compact from an earlier version, and still keeps all messages; `hcube topic alter {topic} --compact` \
             starts its compaction"
        );
        // An upgrade must not turn a healthy hypercube into one with problems.
        Finding::good("topics", detail)
    });
    let mut findings: Vec<Finding> = requested.collect();
    for topic in with(CompactionMode::On).take(TOPICS_MAX) {
        findings.extend(misplaced_keys(client, topic).await.ok().flatten());
    }
    let problems =
        if overview.compaction.is_empty() { Vec::new() } else { super::compaction::problems(client).await };
    if !problems.is_empty() {
        findings.extend(problems);
    } else if let count @ 1.. = with(CompactionMode::On).count() {
        let topics = counted(count as u64, "topic");
        let waits = client.cluster().await.is_ok_and(|cluster| cluster.feature_level < feature::COMPACTION);
        findings.push(if waits {
            let detail =
                format!("the compaction of {topics} waits for feature level {}", feature::COMPACTION);
            Finding::problem(
                "topics",
                detail,
                "update all peers, and do not hold the feature level".to_owned(),
            )
        } else {
            Finding::good("topics", format!("{topics} compacted by key"))
        });
    }
    findings
}

async fn misplaced_keys(client: &Client, topic: &Name) -> Result<Option<Finding>, Error> {
    let details = client.topic_details(topic).await?;
    let partitions = u16::try_from(details.topic.partitions.len()).unwrap_or(1);
    let mut sample = Vec::new();
    for partition in details
        .topic
        .partitions
        .iter()
        .filter(|it| partitions > 1 && it.messages() > Some(0))
        .take(PARTITIONS_MAX)
    {
        let from = partition
            .high_watermark
            .unwrap_or(0)
            .saturating_sub(SAMPLE)
            .max(partition.start_offset.unwrap_or(0));
        let query = PullQuery {
            partition: Some(partition.partition),
            from: Some(Start::Offset(from)),
            ..PullQuery::default()
        };
        sample.extend(client.pull(topic, &query).await?.messages);
    }
    Ok(judge(topic, details.partitioner.unwrap_or_default(), partitions, &sample))
}

/// Reports keys that the partitioner of some client explains. Programs such as Kafka Streams choose partitions on purpose.
fn judge(topic: &Name, own: Partitioner, partitions: u16, sample: &[Message]) -> Option<Finding> {
    let fits = |partitioner: Partitioner, message: &Message| {
        message
            .record
            .key
            .as_ref()
            .is_none_or(|key| partitioner.partition(key, partitions) == message.partition)
    };
    let misplaced: Vec<&Message> = sample.iter().filter(|message| !fits(own, message)).collect();
    let keys: BTreeSet<_> = misplaced.iter().map(|message| &message.record.key).collect();
    if u64::from(partitions).saturating_pow(u32::try_from(keys.len()).unwrap_or(u32::MAX)) < ODDS_MIN {
        return None;
    }
    // A few keys may have been placed by hand, and librdkafka places the empty key at random.
    let explains = |other: &Partitioner| {
        10 * misplaced.iter().filter(|message| fits(*other, message)).count() >= 9 * misplaced.len()
    };
    let other = Partitioner::ALL.into_iter().find(explains)?;
    let detail = format!(
        "{topic} has the partitioner {own}, but a producer places keys with {other}; compaction never removes the older value of a \
         key in two partitions"
    );
    // Only the clients of hcube have xxh3, and they follow the topic.
    let next_step = if own == Partitioner::Xxh3
        || sample.iter().all(|message| fits(other, message) || !fits(own, message))
    {
        format!("hcube topic alter {topic} --partitioner {other}")
    } else if other == Partitioner::Xxh3 {
        "update and restart the producers that use the Rust client".to_owned()
    } else {
        format!(
            "let all Kafka producers use murmur2, in librdkafka with partitioner=murmur2_random; if {other} is the only one that they \
             use, give it to the topic instead"
        )
    };
    Some(Finding::problem("topics", detail, next_step))
}

#[cfg(test)]
mod tests {
    use hcube_client::Record;

    use super::*;

    #[test]
    fn the_partitioner_that_fits_is_named() {
        let placed = |partitioner: Partitioner| -> Vec<Message> {
            let keys = (0..30).map(|number| number.to_string());
            let message = |key: String| {
                let partition = partitioner.partition(key.as_bytes(), 6);
                Message {
                    partition,
                    offset: 0,
                    timestamp_ms: 0,
                    record: Record { key: Some(key.into()), ..Record::default() },
                }
            };
            keys.map(message).collect()
        };
        let next_step =
            |sample: &[Message]| judge(&"t".parse().unwrap(), Partitioner::Murmur2, 6, sample)?.next_step;
        assert_eq!(next_step(&placed(Partitioner::Murmur2)), None);
        assert_eq!(next_step(&placed(Partitioner::Crc32)[..3]), None, "a few keys may fit by chance");
        let mixed = [placed(Partitioner::Crc32), placed(Partitioner::Xxh3)].concat();
        let finding = judge(&"t".parse().unwrap(), Partitioner::Xxh3, 6, &mixed).unwrap();
        assert_eq!(finding.next_step.unwrap(), "hcube topic alter t --partitioner crc32");
        let mut with_stray = placed(Partitioner::Crc32);
        let stray = &mut with_stray[0];
        stray.partition = (0..6)
            .find(|at| *at != stray.partition && *at != Partitioner::Murmur2.partition(b"0", 6))
            .unwrap();
        assert_eq!(next_step(&with_stray).unwrap(), "hcube topic alter t --partitioner crc32");
        assert!(
            !next_step(&[placed(Partitioner::Crc32), placed(Partitioner::Murmur2)].concat())
                .unwrap()
                .contains("alter")
        );
    }
}
