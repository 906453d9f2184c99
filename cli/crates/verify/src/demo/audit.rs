//! Compares acknowledged events with the messages that a reader received, with the checks of `hcube verify`.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_api::messages::{Message, ParsedMessage};

use crate::verify::check::check;
use crate::verify::history::{AckedRecord, History, PartitionKey, ReadRecord, RecordId};

/// Partition and offset of an acknowledged event.
pub type RecordPosition = (u16, u64);

/// Differences between published and received events. All counts must be 0.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditResult {
    /// Acknowledged events that are not at the acknowledged position.
    pub missing: u64,
    /// Messages that were received more than once.
    pub repeated: u64,
    /// Messages that were never published.
    pub foreign: u64,
    /// Events with the same key that were received in another order.
    pub disordered: u64,
}

impl AuditResult {
    pub fn describe(&self) -> String {
        let Self { missing, repeated, foreign, disordered } = self;
        format!("{missing} missing, {repeated} duplicated, {foreign} unknown, {disordered} reordered")
    }
}

/// Compares the received messages with the events. `positions[i]` is the acknowledged position of `events[i]`, or
/// `None` if it was not acknowledged.
pub fn audit(
    events: &[ParsedMessage],
    positions: &[Option<RecordPosition>],
    read: &[Message],
) -> AuditResult {
    let ids = record_ids(events);
    let index: BTreeMap<&Bytes, usize> =
        events.iter().enumerate().map(|(at, event)| (&event.record.value, at)).collect();
    let key = |partition| PartitionKey { topic: 0, partition };
    let mut history = History::default();
    for message in read {
        let at = index.get(&message.record.value).filter(|at| events[**at].record == message.record);
        let record = ReadRecord { offset: message.offset, id: at.map(|at| ids[*at]) };
        history.stored.entry(key(message.partition)).or_default().push(record);
    }
    history.acked.extend(positions.iter().zip(ids).filter_map(|(position, id)| {
        position.map(|(partition, offset)| AckedRecord { id, key: key(partition), offset: Some(offset) })
    }));
    let found = check(&history);
    AuditResult {
        missing: found.lost + found.misplaced,
        repeated: found.duplicated,
        foreign: found.foreign,
        disordered: found.reordered,
    }
}

/// The events of a key have an order, like the records of a producer. An event without a key has none.
fn record_ids(events: &[ParsedMessage]) -> Vec<RecordId> {
    let mut last: BTreeMap<&Bytes, RecordId> = BTreeMap::new();
    let ids = (0..).zip(events).map(|(producer, event)| {
        let first = RecordId { producer, number: 0 };
        event
            .record
            .key
            .as_ref()
            .map_or(first, |key| *last.entry(key).and_modify(|id| id.number += 1).or_insert(first))
    });
    ids.collect()
}

#[cfg(test)]
mod tests {
    use hcube_core::record::Record;

    use super::*;

    fn event(key: &'static str, value: &'static str) -> ParsedMessage {
        let record = Record { key: Some(key.into()), headers: Vec::new(), value: value.into() };
        ParsedMessage { line: 1, partition: None, record }
    }

    fn message(offset: u64, event: &ParsedMessage) -> Message {
        Message { partition: 0, offset, timestamp_ms: 0, record: event.record.clone() }
    }

    #[test]
    fn an_exact_copy_passes() {
        let events = [event("a", "1"), event("b", "2"), event("a", "3")];
        let read: Vec<_> = (0..).zip(&events).map(|(offset, event)| message(offset, event)).collect();
        let positions = [Some((0, 0)), Some((0, 1)), Some((0, 2))];
        assert_eq!(audit(&events, &positions, &read), AuditResult::default());
    }

    #[test]
    fn each_difference_is_counted() {
        let events = [event("a", "1"), event("b", "2"), event("a", "3")];
        let positions = [Some((0, 0)), None, Some((0, 2))];
        assert_eq!(audit(&events, &positions, &[message(0, &events[0])]).missing, 1, "the third is missing");
        let moved = [message(0, &events[0]), message(1, &events[2])];
        assert_eq!(audit(&events, &positions, &moved).missing, 1, "the third has another offset");
        let twice = [message(0, &events[0]), message(2, &events[2]), message(3, &events[2])];
        assert_eq!(audit(&events, &positions, &twice), AuditResult { repeated: 1, ..AuditResult::default() });
        let foreign = [message(0, &events[0]), message(1, &event("a", "9")), message(2, &events[2])];
        assert_eq!(
            audit(&events, &positions, &foreign),
            AuditResult { foreign: 1, ..AuditResult::default() }
        );
        let reordered = [message(0, &events[2]), message(1, &events[0])];
        assert_eq!(
            audit(&events, &[None, None, None], &reordered),
            AuditResult { disordered: 1, ..AuditResult::default() }
        );
    }
}
