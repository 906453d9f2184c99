//! Spreads a small input over all partitions. Large inputs reach all of them anyway, because the producer sends each batch to
//! another partition.

use std::collections::VecDeque;
use std::time::Duration;

use hcube_api::messages::ParsedMessage;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Inputs with more messages, more bytes or a longer duration are not small.
const MESSAGES_MAX: usize = 32_768;
const BYTES_MAX: usize = 8 << 20;
const TIME_MAX: Duration = Duration::from_millis(50);
/// With more partitions, it would take too long to publish to one after the other.
const PARTS_MAX: u16 = 16;

/// Messages from the thread that reads the input.
pub type Incoming = mpsc::Receiver<anyhow::Result<ParsedMessage>>;

/// An input whose first messages are read ahead, to find out whether it is small.
pub struct SpreadInput {
    first: VecDeque<anyhow::Result<ParsedMessage>>,
    rest: Incoming,
    /// Number of partitions. `None` once the first messages have been read.
    partitions: Option<u16>,
    /// Whether the partitions get their messages one after the other, so that timestamps have the order of the input.
    is_ordered: bool,
    /// The partition of the last message that was published.
    pub part: Option<u16>,
}

impl SpreadInput {
    pub fn new(rest: Incoming, partitions: u16) -> Self {
        let first = VecDeque::new();
        Self { first, rest, partitions: Some(partitions), is_ordered: false, part: None }
    }

    /// Whether a message has to wait until those of the previous partition are acknowledged.
    pub fn starts_part(&self, message: &ParsedMessage) -> bool {
        self.is_ordered && message.partition != self.part
    }

    /// Returns the next message, or `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Option<anyhow::Result<ParsedMessage>> {
        if let Some(partitions) = self.partitions {
            if self.read_ahead().await {
                let spread = spread(self.first.iter_mut().flatten(), partitions);
                self.is_ordered = spread == self.first.len() && partitions <= PARTS_MAX;
            }
            self.partitions = None;
        }
        match self.first.pop_front() {
            Some(message) => Some(message),
            None => self.rest.recv().await,
        }
    }

    /// Returns whether the input has ended.
    async fn read_ahead(&mut self) -> bool {
        let (deadline, mut bytes) = (Instant::now() + TIME_MAX, 0);
        while self.first.len() < MESSAGES_MAX && bytes < BYTES_MAX {
            match timeout_at(deadline, self.rest.recv()).await {
                Ok(Some(message)) => {
                    bytes += message.as_ref().map_or(0, |message| message.record.payload_bytes());
                    self.first.push_back(message);
                }
                Ok(None) => return true,
                Err(_elapsed) => return false,
            }
        }
        false
    }
}

/// Selects the partition of messages without a key. Each partition gets successive messages, in the order of the partitions.
/// Returns the number of these messages.
fn spread<'m>(messages: impl Iterator<Item = &'m mut ParsedMessage>, partitions: u16) -> usize {
    let mut free: Vec<_> =
        messages.filter(|message| message.partition.is_none() && message.record.key.is_none()).collect();
    let (count, partitions) = (free.len(), usize::from(partitions));
    // A few messages begin at a random partition, so that repeated commands use all of them.
    let first = rand::random_range(0..=partitions.saturating_sub(count.max(1)));
    let used = partitions.min(count);
    for (index, message) in free.iter_mut().enumerate() {
        message.partition = u16::try_from(first + index * used / count).ok();
    }
    count
}

#[cfg(test)]
mod tests {
    use hcube_core::record::Record;
    use tokio::time::timeout;

    use super::*;

    fn message(key: Option<&str>) -> ParsedMessage {
        let record = Record { key: key.map(|key| key.to_owned().into()), ..Record::default() };
        ParsedMessage { line: 1, partition: None, record }
    }

    async fn partitions(messages: Vec<ParsedMessage>) -> Vec<Option<u16>> {
        let (sender, rest) = mpsc::channel(messages.len());
        messages.into_iter().for_each(|message| sender.try_send(Ok(message)).unwrap());
        drop(sender);
        let mut input = SpreadInput::new(rest, 4);
        let mut partitions = Vec::new();
        while let Some(message) = input.next().await {
            partitions.push(message.unwrap().partition);
        }
        partitions
    }

    #[tokio::test]
    async fn a_small_input_reaches_all_partitions_in_order() {
        let spread = partitions((0..10).map(|_| message(None)).collect()).await;
        assert_eq!(spread, [0, 0, 0, 1, 1, 2, 2, 2, 3, 3].map(Some));
        let two = partitions(vec![message(None), message(Some("k")), message(None)]).await;
        assert_eq!((two[1], two[2]), (None, two[0].map(|first| first + 1)), "the key selects the partition");
        assert!(two[2] < Some(4));
    }

    #[tokio::test]
    async fn a_large_input_is_left_to_the_producer() {
        let spread = partitions((0..=MESSAGES_MAX).map(|_| message(None)).collect()).await;
        assert!(spread.len() == MESSAGES_MAX + 1 && spread.iter().all(Option::is_none));
    }

    #[tokio::test]
    async fn a_slow_input_is_not_delayed() {
        let (sender, rest) = mpsc::channel(1);
        sender.try_send(Ok(message(None))).unwrap();
        let next = timeout(Duration::from_secs(10), SpreadInput::new(rest, 4).next()).await;
        assert!(next.expect("the sender waits for the acknowledgement").is_some());
    }
}
