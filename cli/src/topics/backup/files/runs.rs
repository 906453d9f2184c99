//! Reads a file of messages in the order of their times. It consists of sorted runs, about one for each pull, which are merged.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;

use hcube_input::ExactMessage;
use tokio::task::consume_budget;

/// Bytes that are read ahead in a run.
const READ_BYTES: u64 = 64 << 10;

/// The time and the partition of a message.
type Rank = (u64, u16);

struct Run {
    /// The part of the file that is not read yet.
    bytes: Range<u64>,
    /// Earlier times count as this one. So a partition keeps its order although its times go back.
    earliest_ms: u64,
    messages: VecDeque<ExactMessage>,
}

pub struct MergedRuns<F> {
    file: BufReader<F>,
    /// By their next message, and then by their place in the file.
    runs: BTreeMap<(Rank, usize), Run>,
}

impl<F: Read + Seek> MergedRuns<F> {
    /// Reads the whole file to find its runs.
    pub async fn new(file: F) -> anyhow::Result<Self> {
        let mut file = BufReader::new(file);
        let mut runs: Vec<((Rank, usize), Run)> = Vec::new();
        let mut times = BTreeMap::<u16, u64>::new();
        let mut previous = Rank::default();
        let mut start = 0;
        while let Some((message, bytes)) = read_message(&mut file)? {
            let time_ms = times.entry(message.partition).or_default();
            *time_ms = message.leader_ms.max(*time_ms);
            let rank = (*time_ms, message.partition);
            match runs.last_mut() {
                Some((_, run)) if rank >= previous && run.rank(&message) == rank => run.bytes.end += bytes,
                _ => {
                    let run =
                        Run { bytes: start..start + bytes, earliest_ms: *time_ms, messages: VecDeque::new() };
                    runs.push(((rank, runs.len()), run));
                }
            }
            previous = rank;
            start += bytes;
            // Lets the command notice an interrupt.
            consume_budget().await;
        }
        Ok(Self { file, runs: runs.into_iter().collect() })
    }

    pub fn take(&mut self) -> anyhow::Result<Option<ExactMessage>> {
        let Some(((_, number), mut run)) = self.runs.pop_first() else { return Ok(None) };
        self.fill(&mut run)?;
        let message = run.messages.pop_front();
        self.fill(&mut run)?;
        if let Some(next) = run.messages.front() {
            self.runs.insert((run.rank(next), number), run);
        }
        Ok(message)
    }

    fn fill(&mut self, run: &mut Run) -> anyhow::Result<()> {
        if !run.messages.is_empty() {
            return Ok(());
        }
        self.file.seek(SeekFrom::Start(run.bytes.start))?;
        let end = run.bytes.end.min(run.bytes.start + READ_BYTES);
        while run.bytes.start < end {
            let Some((message, bytes)) = read_message(&mut self.file)? else {
                anyhow::bail!("a file of the backup became shorter while it was read");
            };
            run.messages.push_back(message);
            run.bytes.start += bytes;
        }
        Ok(())
    }
}

impl Run {
    fn rank(&self, message: &ExactMessage) -> Rank {
        (message.leader_ms.max(self.earliest_ms), message.partition)
    }
}

/// Returns the next message, and its bytes with those of empty lines before it.
fn read_message(file: &mut impl BufRead) -> anyhow::Result<Option<(ExactMessage, u64)>> {
    let mut lines = Vec::new();
    while lines.trim_ascii().is_empty() {
        if file.read_until(b'\n', &mut lines)? == 0 {
            return Ok(None);
        }
    }
    let line = lines.trim_ascii();
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    Ok(Some((ExactMessage::parse_line(line)?, lines.len() as u64)))
}

#[cfg(test)]
mod tests {
    use hcube_core::record::ExactRecord;

    use super::*;

    #[tokio::test]
    async fn messages_come_by_time_and_partitions_keep_their_order() {
        let mut file = Vec::new();
        for (offset, (partition, leader_ms)) in
            (0..).zip([(1, 5), (1, 9), (0, 1), (1, 2), (0, 5), (2, 7), (0, 10)])
        {
            let value = Some(vec![b'v'; 70_000].into());
            let record = ExactRecord { timestamp_ms: 0, key: None, value, headers: Vec::new() };
            ExactMessage { partition, offset, leader_ms, record }.write_line(&mut file).unwrap();
            file.extend(b"\r\n");
        }
        let mut merged = MergedRuns::new(std::io::Cursor::new(file)).await.unwrap();
        let offsets: Vec<u64> =
            std::iter::from_fn(|| merged.take().unwrap()).map(|message| message.offset).collect();
        assert_eq!(offsets, [2, 4, 0, 5, 1, 3, 6]);
    }
}
