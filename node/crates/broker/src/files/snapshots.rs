//! Fetches the records that a [snapshot](super::staging) lacks, and then passes it to Raft.

use std::collections::{BTreeMap, VecDeque};

use hcube_consensus::{Envelope, SnapshotData};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_metadata::Meta;
use hcube_metadata::history::{HistoryRelation, ShardHistory};
use hcube_protocol::request::{Answer, Error, Request};
use hcube_protocol::slot::{Chunk, ChunkLocation, SlotStateMachine};
use hcube_protocol::{Action, ReceiveError};

use super::flush::FlushQueue;
use super::staging::{IncompleteFile, MissingRecords, RemoteRecords, Staging, StagingStep};
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::fetched::chunk_of;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::SlotReplica;
use crate::kernel::tiers;

/// Bytes of records that catching up may fetch per tick. Limits its share of network and disk.
pub(crate) const STAGING_BYTES_PER_TICK: u64 = 8 << 20;
/// Timeout of a request for records, in milliseconds.
const FETCH_TIMEOUT_MS: u64 = 3_000;
/// How long a peer that has just started waits to hear from the leader of the metadata, before it fetches what the archive has too.
const METADATA_WAIT_TICKS: u64 = 30;
/// Ticks before a retry after a failure.
const RETRY_TICKS: u64 = 5;
/// Ticks before a retry if the disk is full.
const FULL_DISK_TICKS: u64 = 50;

/// The snapshots that this peer receives.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    pub staging: BTreeMap<ShardId, Staging>,
    /// Bytes of records that may still be fetched in this tick.
    budget_bytes: u64,
    /// The files of the snapshots that Raft has just received. It may reject one, for example for that of a newer leader.
    installing: Option<Vec<SortedFileId>>,
}

impl Snapshots {
    /// Handles a snapshot from a leader.
    pub fn snapshot_offered(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        from: NodeId,
        envelope: Envelope,
    ) {
        let shard = envelope.shard;
        let (index, data) = envelope.snapshot().expect("the kernel handles all other messages");
        if !cx.replicas.shards().is_for_local_replica(&envelope) {
            return;
        }
        // A malformed snapshot is dropped, like a lost one.
        let Ok(data) = SnapshotData::decode(data.clone()) else { return };
        if shard == ShardId::META {
            if Meta::decode(data.state).is_ok_and(|meta| !is_forked(cx, shard, &meta.history)) {
                cx.replicas.accept_snapshot(from, envelope);
            }
            return;
        }
        if cx.replicas.shards().indexes(shard).is_some_and(|indexes| index <= indexes.commit) {
            // The snapshot is stale. The Raft state machine responds without installing it.
            return cx.replicas.accept_snapshot(from, envelope);
        }
        if self.staging.get(&shard).is_some_and(|staging| (staging.from, staging.index) == (from, index)) {
            return;
        }
        // So is a malformed state, and one with another history.
        let Some(state) =
            SlotStateMachine::decode(&data.state).ok().filter(|state| !is_forked(cx, shard, state.history()))
        else {
            return;
        };
        let replica = &cx.replicas.slots()[&shard];
        let is_comparable = replica.slot.history().compare(state.history()) != HistoryRelation::Unknown;
        let before = self.staging.remove(&shard);
        let requested = before.as_ref().and_then(|before| before.requested);
        let is_full = before.as_ref().is_some_and(|before| before.is_full);
        let step = before.as_ref().map_or(StagingStep::Tick(0), |before| before.step);
        let (files, received, copies, writing) = before
            .map(|before| (before.files, before.received, before.copies, before.writing))
            .unwrap_or_default();
        let missing = VecDeque::new();
        let remote = remote_records(cx, &state);
        let mut staging = Staging {
            from,
            index,
            envelope,
            state,
            missing,
            files,
            received,
            copies,
            remote,
            writing,
            step,
            is_full,
            requested,
        };
        if !is_comparable {
            staging.discard_own(&replica.slot);
        }
        staging.find_missing(&replica.slot);
        self.staging.insert(shard, staging);
        self.advance_staging(cx, flushes, shard);
    }

    /// Takes the next step of the installation, unless one is in progress.
    fn advance_staging(&mut self, cx: &mut Context<'_>, flushes: &mut FlushQueue, shard: ShardId) {
        let staging = self.staging.get_mut(&shard).expect("a snapshot is being received");
        let replica = &cx.replicas.slots()[&shard];
        if !matches!(staging.step, StagingStep::Tick(tick) if tick <= cx.env.ticks) {
            return;
        }
        if cx.replicas.shards().indexes(shard).is_some_and(|indexes| staging.index <= indexes.commit) {
            // The replica has caught up from the log, so the snapshot is no longer needed.
            return self.cancel_staging(cx, shard);
        }
        if staging.has_remote_chunks() && cx.env.meta.archive.local_retention_ms().is_none() {
            // This peer may have reported that all its records are back.
            staging.remote = RemoteRecords::default();
            staging.find_missing(&replica.slot);
        } else if !staging.remote.has_all_tiered && !staging.remote.partitions.is_empty() {
            if tiers::evicting(cx, &staging.state).is_some() {
                staging.remote = remote_records(cx, &staging.state);
                staging.find_missing(&replica.slot);
            } else if cx.env.ticks < METADATA_WAIT_TICKS && !tiers::has_current_metadata(cx) {
                staging.step = StagingStep::Tick(cx.env.ticks + 1);
                return;
            }
        }
        if staging.is_file_complete()
            && let Some(IncompleteFile { file, last: (partition, _), .. }) = staging.writing
        {
            staging.step = StagingStep::Busy;
            return cx.actions.push(Action::Receive { file, partition, batches: Vec::new(), is_last: true });
        }
        let missing =
            staging.missing.front().filter(|_| !failpoints::is_enabled(Failpoint::SnapshotBeforeRecords));
        let Some(missing) = missing.copied() else {
            if replica.slot.has_records_in_log() {
                // The snapshot replaces the log, so records in the log are moved to a sorted file first.
                staging.step = StagingStep::Tick(cx.env.ticks + 1);
                flushes.request(vec![shard]);
                return flushes.start_next_flush(cx);
            }
            return self.install_snapshot(cx, shard);
        };
        // The budget of this tick is used up.
        if self.budget_bytes == 0 {
            staging.step = StagingStep::Tick(cx.env.ticks + 1);
            return;
        }
        staging.step = StagingStep::Busy;
        self.budget_bytes = self.budget_bytes.saturating_sub(cx.env.config.fetch_bytes.into());
        let MissingRecords { partition, from, end } = missing;
        let request = Request::FetchRecords { node: staging.from, shard, partition, from, end };
        staging.requested = Some((partition, from));
        cx.call(Origin::Snapshot(shard), request, FETCH_TIMEOUT_MS);
    }

    /// Handles the result of a request for records.
    pub fn records_fetched(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        shard: ShardId,

        result: Result<Answer, Error>,
    ) {
        // The installation was cancelled since the request.
        let Some(staging) = self.staging.get_mut(&shard) else { return };
        staging.step = StagingStep::Tick(cx.env.ticks);
        let Some(missing) = staging.missing.front().copied() else {
            return self.advance_staging(cx, flushes, shard);
        };

        let (batches, marks) = match result {
            // The response belongs to an earlier snapshot.
            _ if staging.requested != Some((missing.partition, missing.from)) => {
                return self.advance_staging(cx, flushes, shard);
            }
            Ok(Answer::Pulled { batches, .. }) => (batches, None),
            Ok(Answer::CompactedRecords { batches, marks }) => (batches, Some(marks)),
            _ => {
                staging.step = StagingStep::Tick(cx.env.ticks + RETRY_TICKS);
                return;
            }
        };
        let partition = missing.partition;
        let Some(chunk) = chunk_of(&batches) else {
            // Retention or the deletion of the topic removed these records. The log after the snapshot has that change.
            staging.missing.pop_front();
            return self.advance_staging(cx, flushes, shard);
        };
        if !staging.lists_aborted(partition, marks.unwrap_or_default().of_part(chunk.first).cleared) {
            // The sender has lost its last compaction in a crash, and repeats it.
            staging.step = StagingStep::Tick(cx.env.ticks + RETRY_TICKS);
            return;
        }
        let SlotReplica { replica, slot: own, .. } = &cx.replicas.slots()[&shard];
        if !staging.accepts(own, partition, chunk.first, marks) {
            return self.advance_staging(cx, flushes, shard);
        }
        staging.missing[0].from = chunk.end;
        if chunk.end >= missing.end {
            staging.missing.pop_front();
        }
        let replica = *replica;
        let writing = staging.writing.get_or_insert_with(|| IncompleteFile {
            file: SortedFileId { shard, replica, generation: cx.rng.next_u64() },
            bytes: 0,
            chunks: Vec::new(),
            last: (partition, 0),
        });
        writing.last = (partition, chunk.end);
        writing.bytes += chunk.bytes;
        let location = ChunkLocation::File(writing.file);
        match writing.chunks.last_mut() {
            Some((last, before)) if *last == partition && before.end == chunk.first => {
                *before = before.followed_by(Chunk { location, ..chunk });
            }
            _ => writing.chunks.push((partition, Chunk { location, ..chunk })),
        }
        staging.step = StagingStep::Busy;
        cx.actions.push(Action::Receive { file: writing.file, partition, batches, is_last: false });
    }

    /// Handles the result of writing received records.
    pub fn received(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        file: SortedFileId,
        result: Result<Option<SortedFileMeta>, ReceiveError>,
    ) {
        let (shard, ticks) = (file.shard, cx.env.ticks);
        let is_written =
            |staging: &&mut Staging| staging.writing.as_ref().is_some_and(|writing| writing.file == file);
        let Some(staging) = self.staging.get_mut(&shard).filter(is_written) else {
            // The installation was cancelled.
            return cx.actions.push(Action::RemoveFiles(vec![file]));
        };
        staging.step = StagingStep::Tick(ticks);
        match result {
            Ok(None) => {}
            Ok(Some(meta)) => {
                staging.is_full = false;
                staging.files.push(meta);
                for (partition, chunk) in
                    staging.writing.take().into_iter().flat_map(|writing| writing.chunks)
                {
                    staging.received.entry(partition).or_default().push(chunk);
                }
            }
            Err(error) => {
                // The incomplete file was deleted, so its records are missing again.
                staging.writing = None;
                staging.is_full = error == ReceiveError::Full;
                staging.step =
                    StagingStep::Tick(ticks + if staging.is_full { FULL_DISK_TICKS } else { RETRY_TICKS });
                if let Some(replica) = cx.replicas.slots().get(&shard) {
                    staging.find_missing(&replica.slot);
                }
                if staging.is_full {
                    cx.notify(PeerNotice::SnapshotTooLarge);
                }
            }
        }
        self.advance_staging(cx, flushes, shard);
    }

    /// Passes the snapshot to the Raft state machine, because all its records are available.
    fn install_snapshot(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let mut staging = self.staging.remove(&shard).expect("the snapshot is complete");
        let replica = &cx.replicas.slots()[&shard];
        let data = staging.install(&replica.slot, &replica.files);

        let envelope = staging.envelope.clone().with_snapshot_data(data.encode());
        cx.replicas.accept_snapshot(staging.from, envelope);
        self.installing.get_or_insert_default().extend(staging.into_files());
    }

    /// Cancels the installation of a snapshot and deletes the files written for it.
    pub fn cancel_staging(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        cx.cancel(Origin::Snapshot(shard));
        let files = self.staging.remove(&shard).map(Staging::into_files).unwrap_or_default();
        if !files.is_empty() {
            cx.actions.push(Action::RemoveFiles(files));
        }
    }

    pub fn retry_staging(&mut self, cx: &mut Context<'_>, flushes: &mut FlushQueue) {
        self.budget_bytes = STAGING_BYTES_PER_TICK;
        let shards: Vec<ShardId> = self.staging.keys().copied().collect();
        for shard in shards {
            self.advance_staging(cx, flushes, shard);
        }
    }

    /// Whether Raft must run before anything else changes the files of a slot.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Deletes the received files that no replica uses. Call it when Raft has no more output.
    pub fn end_installations(&mut self, cx: &mut Context<'_>) {
        if let Some(mut unused) = self.installing.take() {
            unused.retain(|id| {
                cx.replicas.slots().get(&id.shard).is_none_or(|replica| !replica.files.contains_key(id))
            });
            cx.actions.push(Action::RemoveFiles(unused));
        }
    }
}

fn remote_records(cx: &Context<'_>, state: &SlotStateMachine) -> RemoteRecords {
    let meta = &cx.env.meta;
    if meta.archive.local_retention_ms().is_none() || failpoints::is_enabled(Failpoint::SnapshotTiersIgnored)
    {
        return RemoteRecords::default();
    }
    let tiered = state
        .partitions()
        .filter(|(id, state)| state.compaction().decision.below == 0 && !meta.stays_local(id.0));
    RemoteRecords {
        partitions: tiered.map(|(id, _)| id).collect(),
        has_all_tiered: tiers::evicting(cx, state).is_some(),
    }
}

/// Whether a snapshot has another history than the local replica. It must neither get the local records, nor hide their loss.
fn is_forked(cx: &mut Context<'_>, shard: ShardId, offered: &ShardHistory) -> bool {
    let own = cx
        .replicas
        .history(cx.env, shard)
        .filter(|_| !failpoints::is_enabled(Failpoint::ForkedSnapshotAccepted));
    let is_forked = own.is_some_and(|own| matches!(own.compare(offered), HistoryRelation::Forked(_)));
    if is_forked {
        cx.notify(PeerNotice::Contradicted(shard));
    }
    is_forked
}

#[cfg(test)]
mod tests;
