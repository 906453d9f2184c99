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

    /// Whether the local replica has recently received a message from its leader, so that it will receive new records.
    pub(super) fn is_fresh(&self, shard: ShardId) -> bool {
        let ticks_max = 2 * hcube_consensus::ELECTION_TICKS as u64;
        self.slots.get(&shard).is_some_and(|replica| self.ticks <= replica.leader_contact_tick + ticks_max)
    }

    /// Redirects polls from replicas without contact to their leader to that leader.
    pub(super) fn redirect_stale_polls(&mut self) {
        let is_stale = |shard: &ShardId| !self.leads(*shard) && !self.is_fresh(*shard);
        let shards: Vec<ShardId> = self.slots.keys().copied().filter(is_stale).collect();
        if shards.is_empty() || self.polls.is_empty() {
            return;
        }
        let is_stale_poll = |call: &Call| {
            // A pull that names a replica stays there.
            let can_move = matches!(&call.request, Request::Pull(pull) if pull.replica.is_none());
            can_move && call.state == CallState::Record && shards.contains(&call.request.shard(&self.meta))
        };
        for id in self.calls.find_all(is_stale_poll) {
            self.remove_poll(id);
            self.redirect_to_leader(id);
        }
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
        let read = |from: u64, timestamp_ms: u64| {
            // A leader that was paused or cut off may have been replaced long ago.
            if is_compacted && leads && !is_final && !self.was_just_confirmed(shard) {
                return Ok(PullStep::Confirm);
            }
            self.read_step(shard, pull, from, timestamp_ms)
        };
        let decide_later = || if leads { PullStep::Confirm } else { PullStep::RedirectToLeader };
        let no_record_at = |from: u64| -> Result<PullStep, Blocked> {
            if from < start || (from > state.next_offset() && pull.replica.is_none()) {
                let error = Error::OutOfRange { wanted: from, log_start: start, high_watermark: end };
                if is_final { Err(error.into()) } else { Ok(decide_later()) }
            } else if leads || is_final || (pull.wait_ms > 0 && !pull.leader && self.is_fresh(shard)) {
                Ok(self.no_records(shard, pull, from))
            } else {
                Ok(PullStep::RedirectToLeader)
            }
        };
        match pull.from {
            StartPosition::Offset(from) if (start..end).contains(&from) => read(from, 0),
            StartPosition::Offset(from) => no_record_at(from),
            StartPosition::Earliest if start < end => read(start, 0),
            StartPosition::Earliest => no_record_at(start),
            StartPosition::Latest if is_final => Ok(self.no_records(shard, pull, end)),
            StartPosition::Timestamp(timestamp_ms) if is_final => {
                match state.chunk_at_timestamp(timestamp_ms).filter(|chunk| chunk.first.max(start) < end) {
                    Some(chunk) => read(chunk.first.max(start), timestamp_ms),
                    None => Ok(self.no_records(shard, pull, end)),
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
        let from = match pull.from {
            StartPosition::Offset(from) => from,
            _ => 0,
        };
        let answer = self.pulled(call.request.shard(&self.meta), pull, from, Vec::new());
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
        aborted: list.within(&hidden),
        reports_last_hole: isolation != Isolation::Visible,
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::NodeId;

    use super::super::tests::{TestCluster, batch, call, publish, pull};
    use super::*;

    use StartPosition::{Earliest, Latest, Offset, Timestamp};

    /// What the step does, and from which offset on.
    fn summary(step: Result<PullStep, Blocked>) -> Result<(&'static str, u64), Error> {
        match step {
            Ok(PullStep::Read(plan)) => Ok(("read", plan.from)),
            Ok(PullStep::Poll { from }) => Ok(("poll", from)),
            Ok(PullStep::Answer(Answer::Pulled { from, batches, .. })) if batches.is_empty() => {
                Ok(("empty", from))
            }
            Ok(PullStep::Confirm) => Ok(("confirm", 0)),
            Ok(PullStep::RedirectToLeader) => Ok(("redirect", 0)),
            Err(Blocked::Fail(error)) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    /// A cluster with the records 2 to 5 of a partition, each in its own batch.
    fn with_records() -> (TestCluster, crate::request::TopicRef) {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        for sequence in 0..6 {
            cluster.request(NodeId(1), publish(&topic, batch(1, sequence, 1)));
        }
        let delete = Request::DeleteRecords { topic: topic.clone(), partition: 0, before: 2 };
        cluster.request(NodeId(1), delete).result.unwrap();
        cluster.tick();
        (cluster, topic)
    }

    #[test]
    fn the_leader_decides_after_it_has_confirmed_its_leadership() {
        let (cluster, topic) = with_records();
        let (shard, leader) = cluster.slot_of(&topic);
        let out_of_range = |wanted| Err(Error::OutOfRange { wanted, log_start: 2, high_watermark: 6 });
        for (from, wait_ms, first, confirmed) in [
            (Offset(3), 0, Ok(("read", 3)), Ok(("read", 3))),
            (Earliest, 0, Ok(("read", 2)), Ok(("read", 2))),
            (Offset(6), 0, Ok(("empty", 6)), Ok(("empty", 6))),
            (Offset(6), 9, Ok(("poll", 6)), Ok(("poll", 6))),
            (Offset(1), 9, Ok(("confirm", 0)), out_of_range(1)),
            (Offset(7), 9, Ok(("confirm", 0)), out_of_range(7)),
            (Latest, 0, Ok(("confirm", 0)), Ok(("empty", 6))),
            (Latest, 9, Ok(("confirm", 0)), Ok(("poll", 6))),
            (Timestamp(1), 0, Ok(("confirm", 0)), Ok(("read", 2))),
            (Timestamp(u64::MAX), 9, Ok(("confirm", 0)), Ok(("poll", 6))),
        ] {
            let pull = pull(&topic, from, wait_ms);
            let mut call = call(Request::Pull(pull.clone()));
            for expected in [first, confirmed] {
                let step = cluster.peers[&leader].pull_step(shard, &call, &pull);
                assert_eq!(summary(step), expected, "{from:?}, confirmed: {}", call.confirmed);
                call.confirmed = true;
            }
        }
    }

    #[test]
    fn other_replicas_decide_only_about_their_own_records() {
        let (mut cluster, topic) = with_records();
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let step = |cluster: &TestCluster, from, wait_ms, replica| {
            let pull = Pull { replica, ..pull(&topic, from, wait_ms) };
            let call = call(Request::Pull(pull.clone()));
            summary(cluster.peers[&follower].pull_step(shard, &call, &pull))
        };
        for (from, wait_ms, expected, as_named) in [
            (Offset(3), 0, ("read", 3), Ok(("read", 3))),
            (Offset(6), 0, ("redirect", 0), Ok(("empty", 6))),
            (Offset(6), 9, ("poll", 6), Ok(("poll", 6))),
            (Offset(7), 0, ("redirect", 0), Ok(("empty", 7))),
            (Latest, 0, ("redirect", 0), Ok(("empty", 6))),
        ] {
            assert_eq!(step(&cluster, from, wait_ms, None), Ok(expected), "{from:?}");
            assert_eq!(step(&cluster, from, wait_ms, Some(follower)), as_named, "{from:?}");
        }
        assert_eq!(step(&cluster, Offset(3), 0, Some(leader)), Err(Error::ReplicaNotFound));
        // Without contact to the leader, new records would never arrive.
        cluster.isolated.insert(follower);
        (0..30).for_each(|_| cluster.tick());
        assert_eq!(step(&cluster, Offset(6), 9, None), Ok(("redirect", 0)));
    }

    #[test]
    fn a_read_is_planned_again_if_its_records_were_deleted() {
        let (cluster, topic) = with_records();
        let (shard, leader) = cluster.slot_of(&topic);
        let peer = &cluster.peers[&leader];
        let stored = |base_offset| StoredBatch {
            base_offset,
            timestamp_ms: 1,
            batch: batch(1, base_offset, 1).bytes().clone(),
        };
        let step = |from, result| {
            let pull = pull(&topic, from, 0);
            peer.read_result_step(shard, &call(Request::Pull(pull.clone())), &pull, result)
        };
        let complete = step(Offset(2), Ok(vec![stored(2), stored(3)]));
        let expected = Answer::Pulled {
            from: 2,
            batches: vec![stored(2), stored(3)],
            high_watermark: 6,
            log_start: 2,
            ends: None,
        };
        assert_eq!(complete, Ok(PullStep::Answer(expected)));
        assert_eq!(summary(step(Earliest, Ok(vec![stored(0), stored(1)]))), Ok(("read", 2)));
        assert_eq!(summary(step(Timestamp(5), Ok(Vec::new()))), Ok(("empty", 6)));
        assert!(matches!(step(Offset(2), Ok(Vec::new())), Err(Blocked::Fail(Error::Read(_)))));
    }
}
