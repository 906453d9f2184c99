//! Pulls: reading records from the local replica, and long polls for records that do not exist yet.

use hcube_consensus::ReadIndex;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;

use super::call::Blocked;
use super::calls::{Call, CallId, CallState};
use super::{Peer, staging};
use crate::command::{PartitionId, SlotCommand, batch_of};
use crate::request::{Answer, Error, Pull, Request, StartPosition, StoredBatch};
use crate::slot::{Chunk, ChunkLocation, PartitionState};
use crate::transaction::Isolation;
use crate::{Action, BatchSource, ReadError, ReadFilter, ReadPlan, ReadToken};

/// Limit of the batches in one response, in bytes.
const PULL_BYTES_MAX: u32 = 8 << 20;
/// How often a read is planned again because its records were moved.
const READ_TRIES: u32 = 5;

/// A leader serves compacted topics for this many milliseconds after a confirmation of its leadership has begun.
const CONFIRMATION_MS: u64 = 100;

/// How to continue a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PullStep {
    Answer(Answer),
    Read(ReadPlan),
    /// Wait for a record at this offset.
    Poll {
        from: u64,
    },
    /// Only the leader can decide.
    RedirectToLeader,
    /// This peer is the leader and must confirm its leadership first.
    Confirm,
}

impl Peer {
    /// Whether there is a local replica with a state. A new replica has none until it receives a snapshot.
    pub(super) fn can_read(&self, shard: ShardId) -> bool {
        self.slots.contains_key(&shard) && self.shards.indexes(shard).is_some_and(|i| i.applied > 0)
    }

    /// Redirects polls to the leader if their follower is not fresh, or has not reached their offset within a tick.
    pub(super) fn redirect_stale_polls(&mut self) {
        let must_move = |id: &&CallId| self.calls.get(**id).is_some_and(|call| self.needs_leader(call));
        let ids: Vec<CallId> = self.polls.values().flatten().filter(must_move).copied().collect();
        for id in ids {
            self.remove_poll(id);
            self.redirect_to_leader(id);
        }
    }

    fn needs_leader(&self, call: &Call) -> bool {
        let Request::Pull(pull) = &call.request else { return false };
        // A pull that names a replica stays there.
        if call.state != CallState::Record || pull.replica.is_some() {
            return false;
        }
        let shard = call.request.shard(&self.meta);
        self.is_beyond_replica(shard, pull) || !self.leads(shard) && !self.is_fresh(shard)
    }

    fn is_beyond_replica(&self, shard: ShardId, pull: &Pull) -> bool {
        let next = self.state_of(shard, pull).map_or(0, PartitionState::next_offset);
        pull.replica.is_none() && matches!(pull.from, StartPosition::Offset(from) if from > next)
    }

    /// Serves a pull from the local replica.
    pub(super) fn pull(&mut self, id: CallId, shard: ShardId) {
        let Some(call) = self.calls.get(id) else { return };
        let Request::Pull(pull) = &call.request else { return };
        let step = self.pull_step(shard, call, pull);
        self.take_pull_step(id, shard, step);
    }

    fn take_pull_step(&mut self, id: CallId, shard: ShardId, step: Result<PullStep, Blocked>) {
        match step {
            Ok(PullStep::Answer(answer)) => self.finish(id, Ok(answer)),
            Ok(PullStep::Read(plan)) => {
                self.calls.set_state(id, CallState::Disk);
                // The wait time of the poll no longer applies: there are records to read.
                self.calls.wake_at(id, u64::MAX);
                self.actions.push(Action::Read { token: ReadToken(id), plan });
            }
            Ok(PullStep::Poll { from }) => self.poll(id, from),
            Ok(PullStep::Confirm) => {
                // A poll that was woken by a record no longer ends with its wait time.
                self.calls.wake_at(id, u64::MAX);
                self.confirm(id, shard);
            }
            Ok(PullStep::RedirectToLeader) => self.redirect_to_leader(id),
            Err(blocked) => self.blocked(id, blocked),
        }
    }

    /// Decides how to continue a pull.
    fn pull_step(&self, shard: ShardId, call: &Call, pull: &Pull) -> Result<PullStep, Blocked> {
        let has_replica = self.slots.contains_key(&shard);
        match pull.replica {
            Some(node) if node != self.node || !has_replica => return Err(Error::ReplicaNotFound.into()),
            // The replica was removed after the sender chose this peer. The sender can choose another one.
            None if !has_replica && call.target == Some(self.node) => {
                return Err(Error::NotLeader(None).into());
            }
            None if !has_replica => return Err(Blocked::Park),
            _ => {}
        }
        self.check_exists(&pull.topic, pull.partition)?;
        if failpoints::is_enabled(Failpoint::ReadsAboveCommit)
            && let Some(batch) = self.uncommitted(shard, pull)
        {
            return Ok(PullStep::Answer(self.pulled(shard, pull, batch.base_offset, vec![batch])));
        }
        let empty = PartitionState::default();
        let state = self.state_of(shard, pull).unwrap_or(&empty);
        let (start, end) = (state.log_start(), state.end_for(pull.isolation));
        let leads = self.is_ready_leader(shard);
        let is_compacted = state.is_compacted() || self.meta.may_have_holes(pull.topic.id);
        if is_compacted
            && !leads
            && pull.replica.is_none()
            && !failpoints::is_enabled(Failpoint::FollowerServesCompacted)
        {
            // A follower cannot know whether it has values whose tombstones the leader has dropped.
            return Ok(PullStep::RedirectToLeader);
        }
        // Otherwise the local state may be too old to decide.
        let is_final = call.confirmed || pull.replica.is_some();
        // A leader that was paused or cut off may have been replaced long ago. Even its end is wrong then: the reader may have passed
        // holes whose keys come again after it.
        if is_compacted && leads && !is_final && !self.was_just_confirmed(shard) {
            return Ok(PullStep::Confirm);
        }
        let read = |from: u64, timestamp_ms: u64| self.read_step(shard, pull, from, timestamp_ms);
        let decide_later = || if leads { PullStep::Confirm } else { PullStep::RedirectToLeader };
        if matches!(pull.isolation, Isolation::Unaborted | Isolation::Settled) && !is_final {
            // Any other replica may have missed an abort.
            return Ok(decide_later());
        }
        // hcube's readers stop before the last marker. Its deletion is no loss.
        let lowest = if pull.isolation == Isolation::Visible { state.complete_from() } else { start };
        let no_record_at = |from: u64| -> Result<PullStep, Blocked> {
            let stays = (pull.wait_ms > 0 || pull.may_lag) && !pull.leader && self.is_fresh(shard);
            let is_beyond = self.is_beyond_replica(shard, pull);
            if is_beyond && stays && !leads && !is_final {
                // A reader that comes from the leader is a few milliseconds ahead. Under load, it would stay there for ever.
                Ok(PullStep::Poll { from })
            } else if from < start || is_beyond {
                let error = Error::OutOfRange { wanted: from, log_start: start, high_watermark: end };
                if is_final { Err(error.into()) } else { Ok(decide_later()) }
            } else if leads || is_final || stays {
                Ok(self.no_records(shard, pull, from))
            } else {
                Ok(PullStep::RedirectToLeader)
            }
        };
        match pull.from {
            StartPosition::Offset(from) if from >= lowest && from.max(start) < end => {
                read(from.max(start), 0)
            }
            StartPosition::Offset(from) if from >= lowest => no_record_at(from.max(start)),
            StartPosition::Offset(from) => no_record_at(from),
            StartPosition::Earliest if start < end => read(start, 0),
            StartPosition::Earliest => no_record_at(start),
            StartPosition::Latest if is_final => Ok(self.no_records(shard, pull, end)),
            StartPosition::Timestamp(timestamp_ms) if is_final => {
                // Records that wait behind an open transaction may be older too.
                let is_open = state.end_for(Isolation::Committed) < state.next_offset();
                let after_all = if is_open { state.next_offset() } else { end };
                match state.chunk_at_timestamp(timestamp_ms).map(|chunk| chunk.first.max(start)) {
                    Some(first) if first < end => read(first, timestamp_ms),
                    Some(first) => Ok(self.no_records(shard, pull, first.min(after_all))),
                    None => Ok(self.no_records(shard, pull, after_all)),
                }
            }
            StartPosition::Latest | StartPosition::Timestamp(_) => Ok(decide_later()),
        }
    }

    fn was_just_confirmed(&self, shard: ShardId) -> bool {
        let confirmed_ms = self.leadership(shard).and_then(|leadership| leadership.confirmed_ms);
        confirmed_ms.is_some_and(|confirmed_ms| self.now.mono_ms <= confirmed_ms + CONFIRMATION_MS)
            || failpoints::is_enabled(Failpoint::ReplacedLeaderServesCompacted)
    }

    /// Plans to read from an offset, without batches that are older than the timestamp.
    fn read_step(
        &self,
        shard: ShardId,
        pull: &Pull,
        from: u64,
        timestamp_ms: u64,
    ) -> Result<PullStep, Blocked> {
        if pull.max_records == 0 && timestamp_ms == 0 {
            // Such a pull only returns the offsets of the partition.
            return Ok(PullStep::Answer(self.pulled(shard, pull, from, Vec::new())));
        }
        if pull.replica.is_none()
            && self.state_of(shard, pull).is_some_and(|state| state.may_have_deleted_values(from))
        {
            return Err(Blocked::Park);
        }
        let partition = (pull.topic.id, pull.partition);
        let max_bytes = u64::from(pull.max_bytes.min(PULL_BYTES_MAX));
        let max_records = pull.max_records.into();
        let filter = self
            .state_of(shard, pull)
            .map(|state| read_filter(state, pull.isolation, from))
            .unwrap_or_default();
        let offsets = from..filter.end.unwrap_or(u64::MAX);
        let Some(sources) = self.sources(shard, partition, offsets, max_bytes, max_records) else {
            if pull.replica.is_none() && !self.leads(shard) {
                // After a snapshot, the replica may lack records that retention is about to delete.
                return Ok(PullStep::RedirectToLeader);
            }
            return Err(Error::Read("the location of the records is unknown".to_owned()).into());
        };
        let cuts = !failpoints::is_enabled(Failpoint::DeletedRecordsRead);
        let log_start = if cuts { self.log_start(shard, pull) } else { 0 };
        let plan = ReadPlan {
            partition,
            from,
            log_start,
            timestamp_ms,
            max_bytes,
            max_records,
            keeps_holes: false,
            filter,
            sources,
        };
        Ok(PullStep::Read(plan))
    }

    /// There are no records from this offset on: wait for one, or return an empty response.
    fn no_records(&self, shard: ShardId, pull: &Pull, from: u64) -> PullStep {
        if pull.wait_ms > 0 {
            PullStep::Poll { from }
        } else {
            PullStep::Answer(self.pulled(shard, pull, from, Vec::new()))
        }
    }

    /// Lets the leader serve the call.
    fn redirect_to_leader(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        if let Request::Pull(pull) = &mut call.request {
            pull.leader = true;
            if call.state == CallState::Record {
                // The leader waits for the rest of the time.
                pull.wait_ms =
                    u32::try_from(call.wake_ms.saturating_sub(self.now.mono_ms)).unwrap_or(u32::MAX);
                self.calls.wake_at(id, u64::MAX);
                self.calls.set_state(id, CallState::Parked);
            }
        }
        // If another peer forwarded the call, this responds `NotLeader`, and that peer retries at the leader.
        self.dispatch(id);
    }

    /// Where to read the first records in some offsets; `None` if this replica does not have them.
    pub(super) fn sources(
        &self,
        shard: ShardId,
        partition: PartitionId,
        std::ops::Range { start: from, end }: std::ops::Range<u64>,
        max_bytes: u64,
        max_records: u64,
    ) -> Option<Vec<BatchSource>> {
        let state = self.slots.get(&shard)?.slot.partition(partition)?;
        let (mut bytes, mut sources) = (0, Vec::new());
        if state.chunks_from(from).next().is_none_or(|chunk| chunk.first > from) {
            return None;
        }
        // Any chunk in a file may have only holes from this offset on, and any among aborted batches may be one of them.
        let spans = state.aborted().map(|list| list.spans(from)).unwrap_or_default();
        let may_be_aborted = |chunk: &Chunk| {
            spans
                .get(spans.partition_point(|span| span.end <= chunk.first))
                .is_some_and(|span| span.start < chunk.end)
        };
        let mut has_record = false;
        for chunk in state.chunks_from(from).take_while(|chunk| chunk.first < end) {
            if has_record && (bytes >= max_bytes || chunk.first >= from.saturating_add(max_records)) {
                break;
            }
            let is_batch = matches!(chunk.location, ChunkLocation::Log(_)) && chunk.holes == 0;
            has_record |= !state.may_have_holes() || (is_batch && !may_be_aborted(chunk));
            bytes += chunk.bytes;
            sources.push(self.source(shard, chunk)?);
        }
        Some(sources)
    }

    /// Where to read a chunk.
    pub(super) fn source(&self, shard: ShardId, chunk: &Chunk) -> Option<BatchSource> {
        let (base_offset, timestamp_ms) = (chunk.first, chunk.timestamp_ms);
        match chunk.location {
            ChunkLocation::File(id) => {
                let file = *self.slots.get(&shard)?.files.get(&id)?;
                Some(BatchSource::File { file, end: chunk.end, newest_ms: timestamp_ms })
            }
            ChunkLocation::Log(index) => match self.shards.locate(shard, index)? {
                hcube_consensus::Located::Memory(entry) => {
                    let batch = batch_of(&entry).expect("chunks in the log are publish commands");
                    Some(BatchSource::Memory(StoredBatch { base_offset, timestamp_ms, batch }))
                }
                hcube_consensus::Located::Disk(_) => self.log_source(shard, chunk),
            },
        }
    }

    /// Where to read a chunk on disk, if it is in the log and written.
    pub(super) fn log_source(&self, shard: ShardId, chunk: &Chunk) -> Option<BatchSource> {
        let ChunkLocation::Log(index) = chunk.location else { return None };
        let position = self.shards.position(shard, index)?;
        Some(BatchSource::Log { base_offset: chunk.first, timestamp_ms: chunk.timestamp_ms, position })
    }

    pub(super) fn read_done(&mut self, token: ReadToken, result: Result<Vec<StoredBatch>, ReadError>) {
        let id = token.0;
        let Some(call) = self.calls.get_mut(id).filter(|call| call.state == CallState::Disk) else { return };
        let shard = call.request.shard(&self.meta);
        let is_gone = matches!((&call.request, &result), (Request::Pull(_), Err(ReadError::Gone)));
        if is_gone && call.tries < READ_TRIES {
            call.tries += 1;
            return self.pull(id, shard);
        }
        let Some(call) = self.calls.get(id) else { return };
        match &call.request {
            Request::Pull(pull) => {
                let step = self.read_result_step(shard, call, pull, result);
                self.take_pull_step(id, shard, step);
            }
            // The replica that catches up retries failed reads.
            Request::FetchRecords { from, .. } => {
                let answer = result.map(|batches| match call.marks.as_deref() {
                    Some(marks) => Answer::CompactedRecords { batches, marks: *marks },
                    None => staging::pulled(*from, batches),
                });
                self.finish(id, answer.map_err(|error| Error::Read(error.to_string())));
            }
            _ => {}
        }
    }

    /// Decides how to continue a pull after a read.
    fn read_result_step(
        &self,
        shard: ShardId,
        call: &Call,
        pull: &Pull,
        result: Result<Vec<StoredBatch>, ReadError>,
    ) -> Result<PullStep, Blocked> {
        let batches = result.map_err(|error| match error {
            ReadError::Late => Error::Overloaded,
            error => Error::Read(error.to_string()),
        })?;
        let Some(first) = batches.first().map(|batch| batch.base_offset) else {
            if pull.replica.is_some()
                && self.state_of(shard, pull).is_some_and(PartitionState::may_have_holes)
            {
                // The sender of a snapshot has removed the last records. Those that replace them are still to come from the log.
                let from = if let StartPosition::Offset(from) = pull.from {
                    from
                } else {
                    self.log_start(shard, pull)
                };
                return Ok(PullStep::Answer(self.pulled(shard, pull, from, Vec::new())));
            }
            if !matches!(pull.from, StartPosition::Timestamp(_)) {
                return Err(Error::Read("no records at the planned location".to_owned()).into());
            }
            // All batches are older than the requested timestamp.
            let end = self.state_of(shard, pull).map_or(0, |state| state.end_for(pull.isolation));
            return Ok(self.no_records(shard, pull, end));
        };
        let log_start = self.log_start(shard, pull);
        if first < log_start && !failpoints::is_enabled(Failpoint::DeletedRecordsRead) {
            // Some of the records were deleted during the read.
            return self.pull_step(shard, call, pull);
        }
        let from = match pull.from {
            StartPosition::Offset(offset) => offset,
            _ => first.max(log_start),
        };
        Ok(PullStep::Answer(self.pulled(shard, pull, from, batches)))
    }

    /// [`Failpoint::ReadsAboveCommit`]: returns a batch that may not be committed.
    fn uncommitted(&self, shard: ShardId, pull: &Pull) -> Option<StoredBatch> {
        let end = self.state_of(shard, pull)?.next_offset();
        let indexes = self.shards.indexes(shard).filter(|_| pull.from == StartPosition::Offset(end))?;
        (indexes.applied + 1..=indexes.last).find_map(|index| {
            let hcube_consensus::Located::Memory(entry) = self.shards.locate(shard, index)? else {
                return None;
            };
            match SlotCommand::decode(entry).ok()? {
                SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, .. }
                    if partition == (pull.topic.id, pull.partition) && base_offset == end =>
                {
                    Some(StoredBatch { base_offset, timestamp_ms, batch })
                }
                _ => None,
            }
        })
    }

    fn state_of(&self, shard: ShardId, pull: &Pull) -> Option<&PartitionState> {
        self.slots.get(&shard)?.slot.partition((pull.topic.id, pull.partition))
    }

    fn log_start(&self, shard: ShardId, pull: &Pull) -> u64 {
        self.state_of(shard, pull).map_or(0, PartitionState::log_start)
    }

    /// The response to a pull, with the current offsets of the partition.
    fn pulled(&self, shard: ShardId, pull: &Pull, from: u64, batches: Vec<StoredBatch>) -> Answer {
        let state = self.state_of(shard, pull);
        Answer::Pulled {
            from,
            batches,
            high_watermark: state.map_or(0, |state| state.end_for(pull.isolation)),
            log_start: self.log_start(shard, pull),
            ends: state.and_then(PartitionState::isolated_ends),
        }
    }

    /// Waits for a record at offset `from`.
    fn poll(&mut self, id: CallId, from: u64) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Request::Pull(pull) = &mut call.request else { return };
        // Fix the offset, also if the client asked for `Latest` or a timestamp.
        pull.from = StartPosition::Offset(from);
        let ends_ms = self.now.mono_ms + u64::from(pull.wait_ms);
        self.polls.entry((pull.topic.id, pull.partition)).or_default().insert(id);
        if call.state != CallState::Record {
            self.calls.set_state(id, CallState::Record);
            self.calls.wake_at(id, ends_ms);
        }
    }

    /// Ends a poll with an empty response.
    pub(super) fn end_poll(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        let Request::Pull(pull) = &call.request else { return };
        let shard = call.request.shard(&self.meta);
        if self.is_beyond_replica(shard, pull) {
            // Only the leader knows whether the offset exists.
            self.remove_poll(id);
            return self.redirect_to_leader(id);
        }
        let from = match pull.from {
            StartPosition::Offset(from) => from,
            _ => 0,
        };
        let answer = self.pulled(shard, pull, from, Vec::new());
        self.finish(id, Ok(answer));
    }

    pub(super) fn remove_poll(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        let Request::Pull(pull) = &call.request else { return };
        let partition = (pull.topic.id, pull.partition);
        if let Some(waiting) = self.polls.get_mut(&partition) {
            waiting.remove(&id);
            if waiting.is_empty() {
                self.polls.remove(&partition);
            }
        }
    }

    /// Continues the polls that wait for records of this partition.
    pub(super) fn wake_polls(&mut self, partition: PartitionId) {
        for id in self.polls.remove(&partition).unwrap_or_default() {
            let shard = self.calls.get(id).map(|call| call.request.shard(&self.meta));
            if let Some(shard) = shard {
                self.pull(id, shard);
            }
        }
    }

    /// Continues a read after the leader has confirmed its leadership, once its index is applied.
    pub(super) fn read_confirmed(&mut self, read: ReadIndex) {
        let applied = self.shards.indexes(read.shard).map_or(0, |indexes| indexes.applied);
        if self.calls.get(read.token).is_none_or(|call| call.state != CallState::ReadIndex) {
            return;
        }
        if read.index <= applied {
            self.serve_confirmed(read.token, read.shard);
        } else {
            self.pending_reads.entry(read.shard).or_default().push((read.index, read.token));
        }
    }
}

/// What a reader must not see from an offset on.
fn read_filter(state: &PartitionState, isolation: Isolation, from: u64) -> ReadFilter {
    let Some(list) = state.aborted() else { return ReadFilter::default() };
    let end = state.end_for(isolation);
    let hidden = if isolation == Isolation::Uncommitted { 0..0 } else { from..end };
    ReadFilter {
        end: Some(end),
        aborted: list.within(&hidden).and(state.open_records().filter(|_| isolation == Isolation::Settled)),
        reports_last_hole: isolation != Isolation::Visible,
    }
}

#[cfg(test)]
mod tests;
