//! Encoding of a slot's state for snapshots: a format version, then the state in postcard. Format 5 has the correction
//! of the slot's time before the state.
//!
//! The greatest timestamps of all chunks may follow. They need no feature level: older peers ignore what follows the state, and
//! newer ones can find them again.
//!
//! Format 6 wraps one of the others, behind a list of [`Section`]s. Later additions become new kinds of sections.

use bytes::Bytes;
use hcube_core::codec::DecodeError;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ConsumerGroupId;
use hcube_metadata::history::ShardHistory;
use serde::{Deserialize, Serialize};

use super::open_transactions::PartitionTransactions;
use super::{CompactionState, OpenLoss, PartitionState, SlotStateMachine, TimeCorrection, TransactionalIds};
use crate::PartitionId;
use crate::command::TieredEnds;
use crate::stamps::ValidStamps;
use crate::transaction::TentativeStart;

const FORMAT: u8 = 4;
/// Written only if there is a correction, and thus only from [`hcube_core::feature::TIME_CORRECTIONS`] on.
const CORRECTED_FORMAT: u8 = 5;
/// Written only if there is a section, and thus only from [`hcube_core::feature::COMPACTION`] on.
const SECTIONS_FORMAT: u8 = 6;

/// A part of the state that most slots do not have. New variants go to the end.
#[derive(Serialize, Deserialize)]
enum Section {
    /// With the holes of each chunk.
    Compaction(PartitionId, CompactionState, Vec<u64>),
    Transactions(PartitionId, PartitionTransactions),
    TransactionalIds(TransactionalIds),
    /// From [`hcube_core::feature::MESSAGE_COUNTS`] on.
    DeletedHoles(PartitionId, u64),
    /// From [`hcube_core::feature::RETRY_TIMES`] on.
    FailureTimes(PartitionId, ConsumerGroupId, Vec<Option<u64>>),
    /// From [`hcube_core::feature::HISTORIES`] on.
    History(ShardHistory),
    /// From [`hcube_core::feature::LOSSES`] on.
    Loss(OpenLoss),
    /// Behind the IDs, and in their order. From [`hcube_core::feature::STAMPS`] on.
    Stamps(Vec<ValidStamps>),
    /// Behind the partition's transactions, with the place among the open ones. From [`hcube_core::feature::STAMPS`] on.
    Tentative(PartitionId, usize, TentativeStart),
    /// From [`hcube_core::feature::TIERING`] on.
    Tiered(TieredEnds),
}

impl SlotStateMachine {
    /// # Panics
    /// If records are still in the log: a snapshot replaces the log up to its index.
    pub fn encode(&self) -> Bytes {
        let compacted = self.partitions().filter(|(_, state)| state.may_have_holes());
        let mut sections: Vec<Section> = compacted
            .map(|(id, state)| {
                Section::Compaction(id, state.compaction(), state.chunks().map(|chunk| chunk.holes).collect())
            })
            .collect();
        sections.extend(
            self.partitions()
                .filter_map(|(id, state)| Some(Section::Transactions(id, state.transactions()?.clone()))),
        );
        let after_holes = self.partitions().filter(|(_, state)| state.deleted_holes > 0);
        sections.extend(after_holes.map(|(id, state)| Section::DeletedHoles(id, state.deleted_holes)));
        for (id, state) in self.partitions() {
            let times =
                state.groups().filter_map(|(group, progress)| Some((group, progress.failure_times()?)));
            sections.extend(times.map(|(group, times)| Section::FailureTimes(id, group, times)));
            let open = state.open_transactions().iter().enumerate();
            sections.extend(
                open.filter_map(|(at, open)| Some(Section::Tentative(id, at, open.tentative.clone()?))),
            );
        }
        if !self.transactional_ids.is_empty() {
            sections.push(Section::TransactionalIds(self.transactional_ids.clone()));
        }
        sections.extend(self.transactional_ids.stamps().map(Section::Stamps));
        sections.extend((!self.history.is_empty()).then(|| Section::History(self.history.clone())));
        sections.extend(self.loss.clone().map(Section::Loss));
        sections.extend(self.tiered_ends().map(Section::Tiered));
        let start = if sections.is_empty() {
            Ok(Vec::new())
        } else {
            postcard::to_extend(&sections, vec![SECTIONS_FORMAT])
        };
        let encoded = start.and_then(|start| match self.correction {
            Some(correction) => postcard::to_extend(&(CORRECTED_FORMAT, correction, self), start),
            None => postcard::to_extend(&(FORMAT, self), start),
        });
        let chunks = self.partitions.values().flat_map(PartitionState::chunks);
        let greatest_ms: Vec<Option<i64>> = chunks.map(|chunk| chunk.greatest_ms).collect();
        let encoded = encoded.and_then(|out| postcard::to_extend(&greatest_ms, out));
        encoded.expect("a flushed slot state can be encoded").into()
    }

    /// # Errors
    /// If the bytes are invalid or have an unknown format version.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let invalid = |_| DecodeError::Invalid("slot state");
        let (sections, bytes): (Vec<Section>, _) = match bytes.split_first() {
            Some((&SECTIONS_FORMAT, rest)) => postcard::take_from_bytes(rest).map_err(invalid)?,
            _ => (Vec::new(), &bytes[..]),
        };
        let (mut slot, rest): (Self, _) = match bytes.split_first() {
            Some((&FORMAT, rest)) => postcard::take_from_bytes(rest).map_err(invalid)?,
            Some((&CORRECTED_FORMAT, rest)) => {
                let ((correction, slot), rest): ((TimeCorrection, Self), _) =
                    postcard::take_from_bytes(rest).map_err(invalid)?;
                (Self { correction: Some(correction), ..slot }, rest)
            }
            Some((other, _)) => {
                return Err(DecodeError::Unknown { what: "slot format", value: (*other).into() });
            }
            None => return Err(DecodeError::Truncated("slot format")),
        };
        if !rest.is_empty() {
            let all: Vec<Option<i64>> = postcard::from_bytes(rest).map_err(invalid)?;
            let chunks = slot.partitions.values_mut().flat_map(PartitionState::chunks_mut);
            chunks.zip(all).for_each(|(chunk, greatest_ms)| chunk.greatest_ms = greatest_ms);
        }
        for section in sections {
            let unknown = DecodeError::Invalid("partition of a section");
            match section {
                Section::Compaction(id, compaction, holes) => {
                    let state = slot.partitions.get_mut(&id).ok_or(unknown)?;
                    *state.compaction_mut() = compaction;
                    state.chunks_mut().zip(holes).for_each(|(chunk, holes)| chunk.holes = holes);
                }
                Section::Transactions(id, mut transactions) => {
                    if failpoints::is_enabled(Failpoint::NoAbortedInSnapshots) {
                        transactions.aborted = Default::default();
                    }
                    slot.partitions.get_mut(&id).ok_or(unknown)?.set_transactions(transactions);
                }
                Section::DeletedHoles(id, holes) => {
                    slot.partitions.get_mut(&id).ok_or(unknown)?.deleted_holes = holes
                }
                Section::FailureTimes(id, group, times) => {
                    let progress = slot.partitions.get_mut(&id).and_then(|state| state.group_mut(group));
                    progress.ok_or(unknown)?.set_failure_times(times);
                }
                Section::TransactionalIds(ids) => slot.transactional_ids = ids,
                Section::Stamps(stamps) => slot.transactional_ids.set_stamps(stamps),
                Section::Tentative(id, at, start) => {
                    let transactions =
                        slot.partitions.get_mut(&id).and_then(PartitionState::transactions_mut);
                    transactions.and_then(|all| all.open.get_mut(at)).ok_or(unknown)?.tentative = Some(start);
                }
                Section::Tiered(ends) => slot.tier(&ends),
                Section::History(history) => slot.history = history,
                Section::Loss(loss) => slot.loss = Some(loss),
            }
        }
        slot.count_state_bytes();
        if failpoints::is_enabled(Failpoint::NoDeduplicationInSnapshots) {
            slot.partitions.values_mut().for_each(PartitionState::clear_producers);
        }
        slot.count_producers();
        Ok(slot)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::ids::{ProducerId, ReplicaId, ShardId, TopicId};
    use hcube_core::record::{Batch, BatchProducer, Record};
    use hcube_log::SortedFileId;
    use proptest::prelude::*;

    use super::*;
    use crate::command::{GroupChange, GroupRules, PreviousRegistration, SlotCommand};
    use crate::slot::Applied;

    const FILE: SortedFileId = SortedFileId { shard: ShardId(1), replica: ReplicaId(2), generation: 3 };

    fn publish(offset: u64) -> SlotCommand {
        let producer = BatchProducer { id: ProducerId(9), epoch: 1, sequence: offset };
        let batch = Batch::build(producer, &[Record::default()]).unwrap().bytes().clone();
        SlotCommand::Publish {
            partition: (TopicId(1), 0),
            base_offset: offset,
            timestamp_ms: 100 + offset,
            batch,
            mark: None,
        }
    }

    fn used_slot() -> SlotStateMachine {
        let mut slot = SlotStateMachine::default();
        let name = || "reader".parse().unwrap();
        let commands = [
            SlotCommand::Open { partition: (TopicId(1), 0), version: 5 },
            SlotCommand::Open { partition: (TopicId(2), 1), version: 5 },
            publish(0),
            publish(1),
            SlotCommand::Consume {
                partition: (TopicId(1), 0),
                group: ConsumerGroupId(4),
                rules: GroupRules { ordered: false, attempts: 5 },
                time_ms: 9,
                changes: vec![
                    GroupChange::Take { holder: 7, first: 0, end: 2 },
                    GroupChange::Reject { lease: 6, first: 0, end: 1, reason: "bad JSON".to_owned() },
                ],
            },
            SlotCommand::RegisterPublisher {
                name: name(),
                id: ProducerId(9),
                previous: PreviousRegistration::default(),
            },
            SlotCommand::Close { topic: TopicId(2), version: 7 },
        ];
        for (index, command) in (2..).zip(&commands) {
            assert_ne!(slot.apply(index, command), Applied::NotOpen);
        }
        slot
    }

    #[test]
    fn a_flushed_state_round_trips() {
        let mut slot = used_slot();
        slot.flushed(9, &BTreeSet::new(), Some(FILE));
        assert_eq!(SlotStateMachine::decode(&slot.encode()).unwrap(), slot);
        let decision = super::super::CompactionDecision {
            below: 2,
            horizon: 0,
            next_horizon: 1,
            since_ms: 7,
            clear_below: 2,
        };
        let compact = SlotCommand::Compact { partition: (TopicId(1), 0), decision };
        assert_eq!(SlotCommand::decode(compact.encode()).as_ref(), Ok(&compact));
        slot.apply(10, &compact);
        let old = *slot.partition((TopicId(1), 0)).unwrap().chunks().next().unwrap();
        let marks = super::super::CompactionMarks { compacted: 2, ..Default::default() };
        assert!(slot.compacted((TopicId(1), 0), &[(old, super::super::Chunk { holes: 1, ..old })], marks));
        assert_eq!(SlotStateMachine::decode(&slot.encode()).unwrap(), slot);
        let stale = SlotCommand::Open { partition: (TopicId(2), 1), version: 6 };
        assert_eq!(slot.apply(10, &stale), Applied::NotOpen, "a closed topic was opened again");
    }

    proptest! {
        #[test]
        fn corrupt_bytes_never_panic(at: prop::sample::Index, to: u8, random: Vec<u8>) {
            let mut slot = used_slot();
            slot.flushed(9, &BTreeSet::new(), Some(FILE));
            let mut bytes = slot.encode().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = to;
            let _ = SlotStateMachine::decode(&bytes.into());
            let _ = SlotStateMachine::decode(&random.into());
        }
    }
}
