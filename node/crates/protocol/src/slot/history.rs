//! What the replicas of a slot compare, see [`hcube_metadata::history`].

use hcube_consensus::{CommittedEntry, EntryKind};
use hcube_core::codec::DecodeError;
use hcube_core::ids::TopicId;
use hcube_core::record::HEADER_BYTES;
use hcube_metadata::LostRange;
use hcube_metadata::history::{HistoryPoint, ShardHistory};

use super::{Applied, Chunk, ChunkLocation, SlotStateMachine};
use crate::command::SlotCommand;

impl SlotStateMachine {
    /// Applies an entry of the log, and adds it to the history. With a command, it has that command's encoding.
    pub fn apply_entry(&mut self, index: u64, term: u64, command: Option<(&SlotCommand, &[u8])>) -> Applied {
        let applied = command.map_or(Applied::Done, |(command, _)| self.apply(index, command));
        let content = match command {
            // The header of a batch has the checksum of its records.
            Some((SlotCommand::Publish { batch, .. }, data)) => {
                &data[..data.len() - batch.len().saturating_sub(HEADER_BYTES)]
            }
            Some((_, data)) => data,
            None => &[],
        };
        let state = matches!(command, Some((SlotCommand::Check(_), _))).then(|| self.shared_state());
        self.history.add(
            term,
            HistoryPoint { index, timestamp_ms: self.timestamp_ms },
            content,
            state.as_deref(),
        );
        applied
    }

    /// Like [`Self::apply_entry`], without a result.
    ///
    /// # Errors
    /// If the entry is no valid command.
    pub fn replay(&mut self, entry: &CommittedEntry) -> Result<(), DecodeError> {
        let command = match entry.kind {
            EntryKind::Conf { version } => {
                self.apply_conf(version);
                None
            }
            EntryKind::Normal => {
                (!entry.data.is_empty()).then(|| SlotCommand::decode(entry.data.clone())).transpose()?
            }
        };
        self.apply_entry(entry.index, entry.term, command.as_ref().map(|command| (command, &entry.data[..])));
        Ok(())
    }

    pub fn history(&self) -> &ShardHistory {
        &self.history
    }

    /// The offsets that this replica has assigned after an entry, in the topics that exist.
    pub fn offsets_after(&self, point: HistoryPoint, exists: impl Fn(TopicId) -> bool) -> Vec<LostRange> {
        let may_follow = |chunk: &&Chunk| match chunk.location {
            ChunkLocation::Log(index) => index > point.index,
            ChunkLocation::File(_) | ChunkLocation::Remote => chunk.timestamp_ms >= point.timestamp_ms,
        };
        let ranges =
            self.partitions().filter(|((topic, _), _)| exists(*topic)).filter_map(|(partition, state)| {
                let chunk = state.chunks().find(may_follow)?;
                let is_exact =
                    matches!(chunk.location, ChunkLocation::Log(_)) && point != HistoryPoint::default();
                Some(LostRange { partition, first: chunk.first, end: state.next_offset(), is_exact })
            });
        ranges.collect()
    }

    /// Encodes all that is equal on all replicas.
    fn shared_state(&self) -> Vec<u8> {
        let partitions = self.partitions().map(|(id, state)| {
            let offsets = (state.log_start(), state.visible_end().0, state.next_offset());
            let groups: Vec<_> = state.groups().collect();
            (id, offsets, state.producers(), groups, state.compaction().decision, state.open_transactions())
        });
        let slot = (self.closed_version, self.conf_version, self.timestamp_ms, self.correction, &self.loss);
        let ids = (&self.transactional_ids, self.transactional_ids.stamps());
        let state = (slot, &self.publishers, ids, partitions.collect::<Vec<_>>());
        let mut encoded = postcard::to_extend(&state, Vec::new());
        if let Some(tiered) = self.tiered_ends() {
            encoded = encoded.and_then(|out| postcard::to_extend(&tiered, out));
        }
        encoded.expect("a slot state can be encoded")
    }
}
