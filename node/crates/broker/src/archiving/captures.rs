//! The barrier of a checkpoint, and the states and records that it captures.
//!
//! During the barrier, the peer takes no output from Raft. So nothing after the tips is written, sent or applied. Requests are
//! still accepted in their order, and none has to be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::archive::{
    ArchiveInput, CaptureOrder, CapturedRecords, CapturedState, PeerResult, RoundAnswer, ShardTip,
};
use hcube_protocol::request::{Answer, Error, StoredBatch};
use hcube_protocol::{Action, PartitionId, ReadError, ReadToken};

use crate::kernel::calls::call::CallId;
use crate::kernel::context::Context;
use crate::kernel::tiers;

/// The longest barrier. It also delays heartbeats, so it is half of an election timeout.
const BARRIER_MS_MAX: u64 = 500;
/// Captures and holds end after this many ticks without a message of the archiver or of the round.
const IDLE_TICKS: u64 = 1_200;

type ReadResult = Result<Vec<StoredBatch>, ReadError>;

#[derive(Debug, Default)]
pub(crate) struct Captures {
    round: Option<u64>,
    /// When the peer releases itself, while the barrier holds.
    pub barrier_until_ms: Option<u64>,
    /// A state is there from when its tip is applied until the archiver takes it.
    shards: BTreeMap<ShardId, (ShardTip, Option<CapturedState>)>,
    /// Reads from the disk, with the archiver's IDs.
    reads: BTreeMap<u64, (u64, CapturedRecords)>,
    idle_ticks: u64,
}

/// The last entries of the shards that this peer leads.
pub(super) fn tips(cx: &Context<'_>) -> Vec<ShardTip> {
    let shards = cx.replicas.shards();
    let tip = |shard| {
        Some(ShardTip { shard, term: cx.replicas.ready_term(shard)?, index: shards.indexes(shard)?.last })
    };
    shards.ids().filter_map(tip).collect()
}

fn report(cx: &mut Context<'_>, id: u64, result: PeerResult) {
    cx.actions.push(Action::Archive(ArchiveInput::Result { id, result }));
}

impl Captures {
    pub(super) fn begin(&mut self, cx: &mut Context<'_>, round: u64, limit_ms: u64) -> Vec<ShardTip> {
        if self.round.replace(round) != Some(round) {
            // A barrier that replaces another one does not extend the pause.
            self.barrier_until_ms.get_or_insert(cx.env.now.mono_ms + limit_ms.min(BARRIER_MS_MAX));
            self.idle_ticks = 0;
            self.shards.clear();
            for tip in tips(cx) {
                cx.replicas.archive_guards(tip.shard).guard_all();
                self.shards.insert(tip.shard, (tip, None));
            }
            if failpoints::is_enabled(Failpoint::NoBarrier) {
                self.end_barrier(cx);
            }
        }
        self.shards.values().map(|(tip, _)| *tip).collect()
    }

    /// Returns whether the barrier was intact until now.
    pub(super) fn release(&mut self, cx: &mut Context<'_>, round: u64) -> bool {
        (self.round == Some(round) && self.end_barrier(cx))
            || failpoints::is_enabled(Failpoint::NoBarrier)
            || failpoints::is_enabled(Failpoint::OwnReleaseNotReported)
    }

    /// Whether the output of Raft has to wait. If it `must_run`, the barrier fails.
    pub fn pauses_raft(&mut self, cx: &mut Context<'_>, must_run: bool) -> bool {
        if self.barrier_until_ms.is_some_and(|until_ms| must_run || until_ms <= cx.env.now.mono_ms) {
            self.end_barrier(cx);
        }
        self.barrier_until_ms.is_some()
    }

    /// States are cloned only now, so that the other peers do not wait for it.
    fn end_barrier(&mut self, cx: &mut Context<'_>) -> bool {
        if self.barrier_until_ms.take().is_none() {
            return false;
        }
        for shard in Vec::from_iter(self.shards.keys().copied()) {
            let applied = cx.replicas.shards().indexes(shard).expect("a leader has a log").applied;
            self.applied(cx, shard, applied);
        }
        true
    }

    /// The state of a shard includes the entry at this index, and no later one.
    pub fn applied(&mut self, cx: &mut Context<'_>, shard: ShardId, index: u64) {
        if let Some((_, state)) = self.shards.get_mut(&shard).filter(|(tip, _)| tip.index == index) {
            *state = Some(match shard {
                ShardId::META => CapturedState::Metadata(cx.env.meta.clone()),
                _ => CapturedState::Slot(Box::new(cx.replicas.slots()[&shard].slot.clone())),
            });
            cx.retry_parked(Some(shard));
        }
    }

    pub(super) fn resigned(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
    }

    /// A leader that is confirmed after the release had no successor during the barrier.
    pub(super) fn confirm(&self, cx: &mut Context<'_>, call: CallId, round: u64, shard: ShardId) {
        match self.shards.get(&shard).filter(|_| self.round == Some(round)) {
            None => cx.finish(call, Err(Error::NoLeader)),
            Some((_, None)) => cx.park(call),
            Some(_) if cx.calls[call].confirmed || failpoints::is_enabled(Failpoint::CaptureNotConfirmed) => {
                cx.finish(call, Ok(Answer::ArchiveRound(RoundAnswer::Confirmed)))
            }
            Some(_) => cx.confirm(call, shard),
        }
    }

    /// The round still waits for the upload, in which one object may take minutes.
    pub(super) fn keep(&mut self) {
        self.idle_ticks = 0;
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        self.idle_ticks += 1;
        if self.idle_ticks == IDLE_TICKS {
            tips(cx).into_iter().for_each(|tip| self.end(cx, tip.shard, BTreeSet::new()));
        }
        for &shard in self.shards.keys() {
            let waiting = cx.replicas.leadership(shard).map(|leadership| leadership.guards.waiting.clone());
            if let Some(partitions) = waiting.filter(|waiting| !waiting.is_empty()) {
                cx.actions.push(Action::Archive(ArchiveInput::Urgent { shard, partitions }));
            }
        }
    }

    fn end(&mut self, cx: &mut Context<'_>, shard: ShardId, growing: BTreeSet<PartitionId>) {
        self.shards.remove(&shard);
        cx.replicas.archive_guards(shard).narrow(BTreeMap::new());
        if !failpoints::is_enabled(Failpoint::HorizonNotGuarded) {
            cx.replicas.archive_guards(shard).growing = growing;
        }
    }

    pub(super) fn execute(&mut self, cx: &mut Context<'_>, round: u64, shard: ShardId, order: CaptureOrder) {
        self.idle_ticks = 0;
        match (order, self.shards.get_mut(&shard).filter(|_| self.round == Some(round))) {
            (CaptureOrder::Take { id }, capture) => report(
                cx,
                id,
                PeerResult::Taken(capture.and_then(|(tip, state)| Some((*tip, state.take()?)))),
            ),
            (CaptureOrder::Read { id, .. }, None) => {
                report(cx, id, PeerResult::Read(Err(Error::NotLeader(None))))
            }
            (_, None) => {}
            (CaptureOrder::Read { id, partition, offsets }, _) => {
                cx.replicas.archive_guards(shard).advance(partition, offsets.start);
                if let Err(error) = self.read(cx, id, shard, partition, offsets) {
                    report(cx, id, PeerResult::Read(Err(error)));
                }
            }
            (CaptureOrder::Narrow(unread), _) => cx.replicas.archive_guards(shard).narrow(unread),
            (CaptureOrder::Done(partition), _) => cx.replicas.archive_guards(shard).release(partition),
            (CaptureOrder::End { growing }, _) => self.end(cx, shard, growing),
        }
    }

    fn read(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        shard: ShardId,
        partition: PartitionId,
        offsets: Range<u64>,
    ) -> Result<(), Error> {
        let state = cx.replicas.partition(shard, partition).ok_or(Error::UnknownTopic)?;
        let records = CapturedRecords {
            batches: Vec::new(),
            log_start: state.log_start(),
            compaction: state.compaction(),
        };
        if offsets.start < records.log_start {
            report(cx, id, PeerResult::Read(Ok(records)));
            return Ok(());
        }
        if let Some(run) = cx.replicas.slots()[&shard].unreadable.at(partition, offsets.start) {
            return Err(Error::Damaged { partition: partition.1, first: run.first, end: run.end });
        }
        let plan = cx.replicas.copy_plan(shard, partition, offsets, cx.env.config.fetch_bytes.into());
        let token = cx.calls.new_id();
        tiers::start_read(cx, shard, ReadToken::Capture(token), plan.ok_or(Error::ReplicaNotFound)?);
        self.reads.insert(token, (id, records));
        Ok(())
    }

    pub fn read_done(&mut self, cx: &mut Context<'_>, token: u64, result: ReadResult) {
        let (id, records) = self.reads.remove(&token).expect("a read has one result");
        let result = result.map(|batches| CapturedRecords { batches, ..records });
        report(cx, id, PeerResult::Read(result.map_err(|error| Error::Read(error.to_string()))));
    }
}
