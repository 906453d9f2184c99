//! Commands in the replicated log of a slot.
//!
//! ```text
//! u8 tag, then the fields in order, little-endian; see `SlotCommand`
//! ```
//!
//! The record batch is the last field of a publish, so that it can be served directly from the log: it starts after
//! [`PUBLISH_HEADER_BYTES`]. A publish with a mark wraps one without: tag, u32 length, the mark in postcard, the publish.

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer, length_u32};
use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::ids::{ConsumerGroupId, ProducerId, TopicId};
use hcube_core::meta::LossCause;
use hcube_core::topic::{Name, read_name};
use hcube_metadata::LostRange;
use serde::{Deserialize, Serialize};

use crate::PartitionId;
use crate::transaction::{TransactionCommand, TransactionMark};

/// Bytes before the record batch in a publish.
pub const PUBLISH_HEADER_BYTES: usize = 35;
const PUBLISH_TAG: u8 = 1;
const BEGIN_TAG: u8 = 10;
const END_TAG: u8 = 11;

/// A change of a slot's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlotCommand {
    /// Tag 1: appends a record batch.
    Publish {
        partition: PartitionId,
        base_offset: u64,
        /// The time at the leader in milliseconds since 1970. Never decreases within a slot.
        timestamp_ms: u64,
        /// The batch as its publisher built it.
        batch: Bytes,
        /// With one, the tag is 10 for a beginning and 11 for an end. From [`hcube_core::feature::TRANSACTIONS`] on.
        mark: Option<Box<TransactionMark>>,
    },
    /// Tag 2: opens a partition for publishes.
    Open {
        partition: PartitionId,
        /// The leader's topics version, in which the topic exists.
        version: u64,
    },
    /// Tag 3: deletes all partitions of a deleted topic in this slot.
    Close {
        topic: TopicId,
        /// The leader's topics version, in which the topic is deleted.
        version: u64,
    },
    /// Tag 4: deletes the records below an offset.
    LogStart {
        partition: PartitionId,
        /// The new first offset.
        offset: u64,
        /// With them, the tag is 13. From [`hcube_core::feature::MESSAGE_COUNTS`] on, and encoded with postcard.
        messages: Option<DeletedMessages>,
    },
    /// Tag 5: changes the progress of a consumer group.
    Consume {
        partition: PartitionId,
        group: ConsumerGroupId,
        rules: GroupRules,
        /// The leader's time in milliseconds since 1970.
        time_ms: u64,
        /// Encoded with postcard.
        changes: Vec<GroupChange>,
    },
    /// Tag 6: registers a publisher. A repeated registration gets the next epoch.
    RegisterPublisher {
        name: Name,
        /// The producer ID for a new registration.
        id: ProducerId,
        previous: PreviousRegistration,
    },
    /// Tag 7: removes the registration of a publisher.
    UnregisterPublisher { name: Name },
    /// Tag 8, from [`hcube_core::feature::TIME_CORRECTIONS`] on: corrects the time of the slot.
    ChangeTime(TimeChange),
    /// Tag 9, from [`hcube_core::feature::COMPACTION`] on.
    Compact { partition: PartitionId, decision: CompactionDecision },
    /// Tag 12, from [`hcube_core::feature::TRANSACTIONS`] on. Encoded with postcard.
    Transaction(TransactionCommand),
    /// Tag 14, from [`hcube_core::feature::HISTORIES`] on: a [check](hcube_metadata::history) with its random number.
    Check(u64),
    /// Tag 15, from [`hcube_core::feature::LOSSES`] on: stands for entries that are gone. Encoded with postcard.
    Lost(LostEntries),
    /// Tag 16: ends a loss, after the metadata has recorded it. Encoded with postcard.
    Resume(Resumption),
    /// From [`hcube_core::feature::TIERING`] on.
    Tier(TieredEnds),
}

/// What is known about entries that are gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostEntries {
    /// That of the [`LossRecord`](hcube_metadata::LossRecord).
    pub id: u64,
    pub cause: LossCause,
    /// For the partitions that they may have opened.
    pub topics_version: u64,
    /// How many offsets they may have assigned in any partition, beyond the ranges.
    pub offsets: u64,
    pub ranges: Vec<LostRange>,
}

impl LostEntries {
    /// For entries of unknown number: half a day of 100,000 messages a second in one partition.
    pub const UNKNOWN_OFFSETS: u64 = 4_000_000_000;
}

/// The holes that a loss leaves at the ends of partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    /// That of the loss.
    pub id: u64,
    pub topics_version: u64,
    /// The time at the leader in milliseconds since 1970.
    pub time_ms: u64,
    /// Where each hole ends.
    pub ends: Vec<(PartitionId, u64)>,
}

/// The messages among deleted offsets. The leader counts them, because replicas differ in their holes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedMessages {
    /// None of them is at this offset or a later one.
    pub end: u64,
    /// How many of them each group has not finished.
    pub unfinished: Vec<(ConsumerGroupId, u64)>,
    /// The groups without progress in the partition, and whether each is ordered. They get one, which counts their loss.
    pub unstarted: Vec<(ConsumerGroupId, bool)>,
}

/// How far the leader has decided to compact a partition, see [`crate::slot::CompactionState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompactionDecision {
    pub below: u64,
    pub horizon: u64,
    /// Becomes the horizon when the tombstones below it have been there for long enough. Without effect unless it is higher.
    pub next_horizon: u64,
    /// Since when the leader has had no value that one of these tombstones deletes, in milliseconds since 1970.
    pub since_ms: u64,
    /// At least `below`. No transaction is open before it.
    pub clear_below: u64,
}

/// A change of a slot's time, see [`crate::slot::TimeCorrection`]. All times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeChange {
    /// Moves the slot back to this time, because most clocks are behind it.
    Back { to_ms: u64 },
    /// The time has passed the original one without a leap, so the correction was right.
    Confirm,
    /// The time has leapt over the original one, so the clocks were behind when the correction was made.
    Undo { now_ms: u64 },
}

/// A change of a group's progress. A change whose condition fails has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Leases a run of records to a consumer.
    Take {
        /// Random number of the request, so that a repeated request gets the same records.
        holder: u64,
        first: u64,
        end: u64,
    },
    /// The outcome of leased records.
    Settle {
        outcome: DeliveryOutcome,
        /// The index of the log entry that leased the records.
        lease: u64,
        first: u64,
        end: u64,
    },
    /// Gives up leased records, with the reason.
    Reject { lease: u64, first: u64, end: u64, reason: String },
    /// Makes dead records available again, with all their attempts.
    Revive { first: u64, end: u64 },
    /// Removes dead records from the progress, as if they were finished.
    Discard { first: u64, end: u64 },
    /// Continues at this offset.
    Seek { to: u64 },
    /// Starts at this offset, if the group has no progress in the partition yet.
    Start { at: u64 },
    /// Removes the progress of a deleted group.
    Forget,
    /// Finishes offsets whose records a compaction has removed, whatever their state.
    Skip { first: u64, end: u64 },
    /// Returns the last records of a lease before they are delivered. Unlike a release, it leaves the others leased in an ordered group.
    Shorten { lease: u64, first: u64, end: u64 },
    /// From now on, the progress has the times of failures. Needs [`hcube_core::feature::RETRY_TIMES`].
    KeepTimes,
}

/// What a consumer reports about records that it has leased.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryOutcome {
    /// The records are finished.
    Done,
    /// The records failed.
    Retry,
    /// The consumer has not begun to process the records.
    Release,
    /// The consumer needs more time.
    Renew,
}

/// Settings of a group that [`SlotCommand::Consume`] depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRules {
    pub ordered: bool,
    /// Number of failures after which a record is dead.
    pub attempts: u16,
}

impl From<&GroupSettings> for GroupRules {
    fn from(settings: &GroupSettings) -> Self {
        Self { ordered: settings.order == GroupOrder::Partition, attempts: settings.attempts }
    }
}

/// A confirmed checkpoint has the records of these partitions up to these offsets, and no transaction can abort them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredEnds {
    pub source: TierSource,
    pub ends: Vec<(PartitionId, u64)>,
}

/// What the tiered ends of a slot refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TierSource {
    /// See [`hcube_metadata::tiering::Tiering::id`].
    pub id: u64,
    /// The number of the checkpoint.
    pub checkpoint: u64,
}

/// The previous registration of a publisher that registers again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PreviousRegistration {
    /// Register only if this is still the latest epoch.
    pub epoch: Option<u32>,
    /// The epoch that fenced the publisher in a partition. The new epoch is later, even if this one was never
    /// registered.
    pub fenced_by: Option<u32>,
}

/// Whether an entry of a slot's log is a publish, and does not end a transaction.
pub fn is_publish(entry: &[u8]) -> bool {
    matches!(entry.first(), Some(&(PUBLISH_TAG | BEGIN_TAG)))
}

impl SlotCommand {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Publish { partition, base_offset, timestamp_ms, batch, mark } => {
                if let Some(mark) = mark {
                    let encoded = postcard::to_extend(mark, Vec::new()).expect("marks can be encoded");
                    out.u8(if matches!(**mark, TransactionMark::End { .. }) { END_TAG } else { BEGIN_TAG });
                    out.u32(length_u32(encoded.len()));
                    out.extend_from_slice(&encoded);
                }
                out.reserve_exact(PUBLISH_HEADER_BYTES + batch.len());
                out.u8(PUBLISH_TAG);
                write_partition(&mut out, *partition);
                out.u64(*base_offset);
                out.u64(*timestamp_ms);
                out.extend_from_slice(batch);
            }
            Self::Open { partition, version } => {
                out.u8(2);
                write_partition(&mut out, *partition);
                out.u64(*version);
            }
            Self::Close { topic, version } => {
                out.u8(3);
                out.u128(topic.0);
                out.u64(*version);
            }
            Self::LogStart { partition, offset, messages } => {
                out.u8(if messages.is_some() { 13 } else { 4 });
                write_partition(&mut out, *partition);
                out.u64(*offset);
                if let Some(messages) = messages {
                    out = postcard::to_extend(messages, out).expect("counts can be encoded");
                }
            }
            Self::Consume { partition, group, rules, time_ms, changes } => {
                out.u8(5);
                write_partition(&mut out, *partition);
                out.u64(group.0);
                out.flag(rules.ordered);
                out.u16(rules.attempts);
                out.u64(*time_ms);
                out = postcard::to_extend(changes, out).expect("changes can be encoded");
            }
            Self::RegisterPublisher { name, id, previous } => {
                out.u8(6);
                out.text(name.as_str());
                out.u128(id.0);
                out.option(previous.epoch, |out, epoch| out.u32(epoch));
                out.option(previous.fenced_by, |out, epoch| out.u32(epoch));
            }
            Self::UnregisterPublisher { name } => {
                out.u8(7);
                out.text(name.as_str());
            }
            Self::ChangeTime(change) => {
                out.u8(8);
                let (kind, time_ms) = match change {
                    TimeChange::Back { to_ms } => (1, *to_ms),
                    TimeChange::Confirm => (2, 0),
                    TimeChange::Undo { now_ms } => (3, *now_ms),
                };
                out.u8(kind);
                out.u64(time_ms);
            }
            Self::Compact { partition, decision } => {
                out.u8(9);
                write_partition(&mut out, *partition);
                let CompactionDecision { below, horizon, next_horizon, since_ms, clear_below } = *decision;
                [below, horizon, next_horizon, since_ms, clear_below]
                    .into_iter()
                    .for_each(|number| out.u64(number));
            }
            Self::Transaction(command) => {
                out.u8(12);
                out = postcard::to_extend(command, out).expect("commands can be encoded");
            }
            Self::Check(number) => {
                out.u8(14);
                out.u64(*number);
            }
            Self::Lost(lost) => out = postcard::to_extend(&(15u8, lost), out).expect("losses can be encoded"),
            Self::Tier(ends) => {
                out = postcard::to_extend(&(17u8, ends), out).expect("offsets can be encoded")
            }
            Self::Resume(resumption) => {
                out = postcard::to_extend(&(16u8, resumption), out).expect("losses can be encoded")
            }
        }
        out.into()
    }

    /// Decodes a command. The batch of a publish shares memory with `bytes`.
    ///
    /// # Errors
    /// If the bytes are not a valid command.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let (mark, start) = split_mark(&bytes).ok_or(DecodeError::Invalid("marked publish"))?;
        let mark = mark.map(postcard::from_bytes).transpose().map_err(|_| DecodeError::Invalid("mark"))?;
        let mut reader = Reader::new(if start == 0 { bytes } else { bytes.slice(start..) });
        let command = match reader.u8("slot command")? {
            PUBLISH_TAG => {
                let partition = read_partition(&mut reader)?;
                let base_offset = reader.u64("base offset")?;
                let timestamp_ms = reader.u64("timestamp")?;
                return Ok(Self::Publish {
                    partition,
                    base_offset,
                    timestamp_ms,
                    batch: reader.rest(),
                    mark,
                });
            }
            2 => {
                Self::Open { partition: read_partition(&mut reader)?, version: reader.u64("topics version")? }
            }
            3 => Self::Close {
                topic: TopicId(reader.u128("topic id")?),
                version: reader.u64("topics version")?,
            },
            4 => Self::LogStart {
                partition: read_partition(&mut reader)?,
                offset: reader.u64("log start")?,
                messages: None,
            },
            5 => return read_consume(reader),
            6 => Self::RegisterPublisher {
                name: read_name(&mut reader)?,
                id: ProducerId(reader.u128("producer id")?),
                previous: read_previous_registration(&mut reader)?,
            },
            7 => Self::UnregisterPublisher { name: read_name(&mut reader)? },
            8 => Self::ChangeTime(match (reader.u8("time change")?, reader.u64("time")?) {
                (1, to_ms) => TimeChange::Back { to_ms },
                (2, _) => TimeChange::Confirm,
                (3, now_ms) => TimeChange::Undo { now_ms },
                (kind, _) => return Err(DecodeError::Unknown { what: "time change", value: kind.into() }),
            }),
            9 => Self::Compact {
                partition: read_partition(&mut reader)?,
                decision: CompactionDecision {
                    below: reader.u64("end of a compaction")?,
                    horizon: reader.u64("horizon")?,
                    next_horizon: reader.u64("next horizon")?,
                    since_ms: reader.u64("time")?,
                    clear_below: reader.u64("end of a clearing")?,
                },
            },
            12 => {
                let command = postcard::from_bytes(&reader.rest());
                return command.map(Self::Transaction).map_err(|_| DecodeError::Invalid("transaction"));
            }
            13 => {
                let partition = read_partition(&mut reader)?;
                let offset = reader.u64("log start")?;
                let messages = postcard::from_bytes(&reader.rest())
                    .map_err(|_| DecodeError::Invalid("deleted messages"))?;
                return Ok(Self::LogStart { partition, offset, messages: Some(messages) });
            }
            14 => Self::Check(reader.u64("check")?),
            15 => {
                return postcard::from_bytes(&reader.rest())
                    .map(Self::Lost)
                    .map_err(|_| DecodeError::Invalid("loss"));
            }
            16 => {
                return postcard::from_bytes(&reader.rest())
                    .map(Self::Resume)
                    .map_err(|_| DecodeError::Invalid("loss"));
            }
            17 => {
                return postcard::from_bytes(&reader.rest())
                    .map(Self::Tier)
                    .map_err(|_| DecodeError::Invalid("tiered ends"));
            }
            tag => return Err(DecodeError::Unknown { what: "slot command", value: tag.into() }),
        };
        reader.finish()?;
        Ok(command)
    }
}

/// The record batch of a log entry, if the entry is a publish.
pub fn batch_of(entry: &Bytes) -> Option<Bytes> {
    let (_, start) = split_mark(entry)?;
    (entry.get(start) == Some(&PUBLISH_TAG) && entry.len() > start + PUBLISH_HEADER_BYTES)
        .then(|| entry.slice(start + PUBLISH_HEADER_BYTES..))
}

/// The encoded mark of an entry, if it has one, and the position of the command behind it. `None` if no publish follows a mark.
fn split_mark(entry: &[u8]) -> Option<(Option<&[u8]>, usize)> {
    let Some((&(BEGIN_TAG | END_TAG), rest)) = entry.split_first() else { return Some((None, 0)) };
    let (length, rest) = rest.split_first_chunk()?;
    let (mark, publish) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    (publish.first() == Some(&PUBLISH_TAG)).then_some((Some(mark), entry.len() - publish.len()))
}

fn write_partition(out: &mut Vec<u8>, (topic, partition): PartitionId) {
    out.u128(topic.0);
    out.u16(partition);
}

fn read_consume(mut reader: Reader) -> Result<SlotCommand, DecodeError> {
    Ok(SlotCommand::Consume {
        partition: read_partition(&mut reader)?,
        group: ConsumerGroupId(reader.u64("consumer group")?),
        rules: GroupRules { ordered: reader.flag("order")?, attempts: reader.u16("attempts")? },
        time_ms: reader.u64("time")?,
        changes: postcard::from_bytes(&reader.rest()).map_err(|_| DecodeError::Invalid("group changes"))?,
    })
}

fn read_previous_registration(reader: &mut Reader) -> Result<PreviousRegistration, DecodeError> {
    let epoch = reader.option("epoch", |reader| reader.u32("epoch"))?;
    Ok(PreviousRegistration {
        epoch,
        fenced_by: reader.option("fencing epoch", |reader| reader.u32("fencing epoch"))?,
    })
}

fn read_partition(reader: &mut Reader) -> Result<PartitionId, DecodeError> {
    Ok((TopicId(reader.u128("topic id")?), reader.u16("partition")?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn commands_round_trip(topic: u128, partition: u16, number: u64, timestamp_ms: u64, batch: Vec<u8>) {
            let partition = (TopicId(topic), partition);
            let name: Name = "reader-1".parse().unwrap();
            let batch = Bytes::from([&[7][..], &batch].concat());
            let publish = |mark| SlotCommand::Publish { partition, base_offset: number, timestamp_ms, batch: batch.clone(), mark };
            let id = crate::transaction::TransactionalId { scope: String::new(), name: name.to_string() };
            let marked = publish(Some(Box::new(TransactionMark::End { id: id.clone(), commits: true })));
            prop_assert_eq!([&publish(None), &marked].map(|one| batch_of(&one.encode())), [Some(batch.clone()), Some(batch.clone())]);
            for command in [
                publish(None),
                marked,
                SlotCommand::Transaction(TransactionCommand::Discard { partition, id }),
                SlotCommand::Open { partition, version: number },
                SlotCommand::Close { topic: TopicId(topic), version: number },
                SlotCommand::LogStart { partition, offset: number, messages: None },
                SlotCommand::LogStart { partition, offset: 1, messages: Some(DeletedMessages { end: number, unfinished: vec![(ConsumerGroupId(2), 3)], unstarted: vec![(ConsumerGroupId(2), true)] }) },
                SlotCommand::Consume {
                    partition,
                    group: ConsumerGroupId(number),
                    rules: GroupRules { ordered: partition.1 % 2 == 0, attempts: partition.1 },
                    time_ms: timestamp_ms,
                    changes: vec![
                        GroupChange::Take { holder: number, first: timestamp_ms, end: number },
                        GroupChange::Reject { lease: 1, first: 2, end: 3, reason: "bad JSON".to_owned() },
                        GroupChange::Forget,
                    ],
                },
                SlotCommand::RegisterPublisher { name: name.clone(), id: ProducerId(topic), previous: PreviousRegistration::default() },
                SlotCommand::RegisterPublisher {
                    name: name.clone(),
                    id: ProducerId(topic),
                    previous: PreviousRegistration { epoch: Some(7), fenced_by: None },
                },
                SlotCommand::UnregisterPublisher { name: name.clone() },
                SlotCommand::ChangeTime(TimeChange::Back { to_ms: timestamp_ms }),
                SlotCommand::ChangeTime(TimeChange::Confirm),
                SlotCommand::ChangeTime(TimeChange::Undo { now_ms: timestamp_ms }),
            ] {
                prop_assert_eq!(SlotCommand::decode(command.encode()).unwrap(), command);
            }
        }

        #[test]
        fn random_bytes_never_panic(input: Vec<u8>) {
            let _ = batch_of(&input.clone().into());
            let _ = SlotCommand::decode(input.into());
        }
    }
}
