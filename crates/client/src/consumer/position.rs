//! Position of a consumer. It removes duplicates and detects gaps.

use hcube_api::cursor::Cursor;
use hcube_api::messages::Message;

/// The next offset of each partition.
#[derive(Debug, Clone)]
pub(super) struct ConsumerPosition {
    cursor: Cursor,
    /// Whether the peer has declared that the topic is compacted. The peer then vouches for the gaps.
    pub(super) allows_holes: bool,
}

/// Messages are missing before one that was received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("partition {partition} continues at offset {received} instead of {expected}")]
pub(super) struct Gap {
    partition: u16,
    expected: u64,
    received: u64,
}

impl ConsumerPosition {
    pub(super) fn new(cursor: Cursor) -> Self {
        Self { cursor, allows_holes: false }
    }

    pub(super) fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns the new messages, and moves the position after them. It cannot be used after an error.
    pub(super) fn advance(&mut self, mut messages: Vec<Message>) -> Result<Vec<Message>, Gap> {
        let mut gap = None;
        messages.retain(|message| {
            let Message { partition, offset, .. } = *message;
            // A partition without a position starts with its first message.
            let expected = self.cursor.get(partition).unwrap_or(offset);
            let expected = if self.allows_holes { expected.max(offset) } else { expected };
            if offset > expected {
                gap.get_or_insert(Gap { partition, expected, received: offset });
            }
            if offset == expected && gap.is_none() {
                self.cursor.set(partition, offset + 1);
            }
            offset == expected
        });
        gap.map_or(Ok(messages), Err)
    }

    /// Adds the partitions that have no position yet. Received messages set the position of the others.
    pub(super) fn add_partitions(&mut self, cursor: &Cursor) {
        for (partition, next) in cursor.iter() {
            if self.cursor.get(partition).is_none() {
                self.cursor.set(partition, next);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_core::record::Record;

    use super::*;

    fn message(partition: u16, offset: u64) -> Message {
        Message { partition, offset, timestamp_ms: 0, record: Record::default() }
    }

    fn position(next: &[(u16, u64)]) -> ConsumerPosition {
        let mut cursor = Cursor::new(TopicId(7));
        next.iter().for_each(|&(partition, offset)| cursor.set(partition, offset));
        ConsumerPosition::new(cursor)
    }

    #[test]
    fn duplicates_are_removed() {
        let mut position = position(&[(0, 5)]);
        let fresh = position.advance([3, 4, 5, 6].map(|offset| message(0, offset)).into()).unwrap();
        assert_eq!(fresh, [message(0, 5), message(0, 6)]);
        assert_eq!(position.cursor().get(0), Some(7));
        assert_eq!(position.advance(vec![message(0, 6)]), Ok(vec![]));
    }

    #[test]
    fn gaps_are_detected() {
        let mut position = position(&[(0, 5)]);
        let gap = Gap { partition: 0, expected: 5, received: 6 };
        assert_eq!(position.advance(vec![message(0, 6)]), Err(gap));
        position.allows_holes = true;
        assert_eq!(position.advance(vec![message(0, 4), message(0, 9)]), Ok(vec![message(0, 9)]));
    }

    #[test]
    fn partitions_without_a_position_start_at_their_first_message() {
        let mut position = position(&[(0, 5)]);
        position.advance(vec![message(1, 3)]).unwrap();
        position.add_partitions(&self::position(&[(0, 9), (1, 9), (2, 9)]).cursor);
        assert_eq!(position.cursor().iter().collect::<Vec<_>>(), [(0, 5), (1, 4), (2, 9)]);
    }
}
