//! Transactions whose entries are lost in part.

use hcube_core::ids::TopicId;
use hcube_core::record::{BatchProducer, Record};

use super::*;
use crate::command::SlotCommand;
use crate::transaction::Isolation;

const PARTITION: PartitionId = (TopicId(1), 0);
const PRODUCER: ProducerId = ProducerId(7);

/// Applies a log of one producer: `b` begins a transaction with a message, `m` adds one, `c` commits and `a` aborts. Capitals are lost.
/// Returns the offsets of the messages that readers get.
fn readable(log: &str) -> Vec<u64> {
    let mut slot = SlotStateMachine::default();
    slot.apply(0, &SlotCommand::Open { partition: PARTITION, version: 1 });
    let id = TransactionalId { scope: String::new(), name: "id".to_owned() };
    let mut messages = Vec::new();
    for (offset, step) in (0..).zip(log.chars()) {
        let producer = BatchProducer { id: PRODUCER, epoch: 0, sequence: messages.len() as u64 };
        let message = Batch::build(producer, &[Record::default()]).unwrap();
        let head = TransactionHead {
            id: id.clone(),
            serial: Serial { term: 1, index: offset },
            producer: ProducerEpoch::first(1),
        };
        let (batch, mark) = match step.to_ascii_lowercase() {
            'b' => (message, Some(TransactionMark::Begin(head))),
            'm' => (message, None),
            end => (Batch::hole(1), Some(TransactionMark::End { id: id.clone(), commits: end == 'c' })),
        };
        messages.extend((batch.messages_count() > 0).then_some((offset, step.is_lowercase())));
        let command = if step.is_lowercase() {
            SlotCommand::Publish {
                partition: PARTITION,
                base_offset: offset,
                timestamp_ms: 1,
                batch: batch.bytes().clone(),
                mark: mark.map(Box::new),
            }
        } else {
            SlotCommand::Lost(LostEntries {
                id: 1,
                cause: LossCause::Damage,
                topics_version: 1,
                offsets: 9,
                ranges: Vec::new(),
            })
        };
        assert_eq!(slot.apply(offset, &command), Applied::Done);
    }
    slot.apply(
        99,
        &SlotCommand::Resume(Resumption { id: 1, topics_version: 1, time_ms: 1, ends: Vec::new() }),
    );
    let state = slot.partition(PARTITION).unwrap();
    assert_eq!(state.end_for(Isolation::Committed), state.next_offset(), "no transaction stays open");
    let aborted = state.aborted().unwrap().within(&(0..u64::MAX));
    messages
        .into_iter()
        .filter(|(offset, is_stored)| *is_stored && !aborted.contains(PRODUCER, offset + 1))
        .map(|(offset, _)| offset)
        .collect()
}

#[test]
fn a_transaction_without_its_beginning_still_ends_as_decided() {
    assert_eq!(readable("Bmabc"), [3]);
    assert_eq!(readable("Bmcbc"), [1, 3]);
}

#[test]
fn a_lost_abort_is_not_replaced_by_the_next_commit() {
    assert_eq!(readable("bmABmc"), [4]);
    assert_eq!(readable("bmABcbc"), [5]);
    assert_eq!(readable("bmAbc"), [3]);
}
