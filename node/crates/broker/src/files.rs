//! The one owner of the sorted files: flushes and merges, compaction, erasure, retention, and the records of snapshots.

pub(crate) mod compaction;
mod erasure;
mod eviction;
mod flush;
mod freeing;
pub(crate) mod retention;
mod snapshots;
mod staging;

use hcube_consensus::Envelope;
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::damage::DiskPart;
use hcube_protocol::request::DiskStatus;
use hcube_protocol::{Action, Event};

use self::compaction::{Compactions, decide_compactions, end_tombstone_waits};
use self::flush::FlushQueue;
use self::freeing::Freeing;
use self::retention::LogStartSearches;
use self::snapshots::Snapshots;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

#[derive(Debug, Default)]
pub(crate) struct Files {
    pub flushes: FlushQueue,
    pub compactions: Compactions,
    pub snapshots: Snapshots,
    pub retention: LogStartSearches,
    freeing: Freeing,
}

impl Files {
    /// These slots may have deleted records from before the start.
    pub fn new(slots: impl Iterator<Item = ShardId>) -> Self {
        let mut files = Self::default();
        slots.for_each(|shard| files.flushes.records_deleted(shard));
        files
    }

    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match notice {
            PeerNotice::Tick => {
                self.flushes.lacks_space = cx.env.disk_full || self.lacks_space();
                eviction::tick(cx, &mut self.flushes);
                self.flushes.schedule_merges(cx);
                self.flushes.start_next_flush(cx);
                self.compactions.advance_compaction(cx, &mut self.flushes, &self.snapshots);
                self.snapshots.retry_staging(cx, &mut self.flushes);
                if self.flushes.lacks_space {
                    self.freeing.tick(cx, &mut self.snapshots);
                }
            }
            PeerNotice::Review => {
                cx.replicas.slots_led().into_iter().for_each(|shard| decide_compactions(cx, shard));
                self.retention.apply_retention(cx);
                self.compactions.find_due_compactions(cx, &mut self.flushes);
            }
            PeerNotice::Elected(shard) => end_tombstone_waits(cx, *shard),
            PeerNotice::Applied {
                shard,
                command: SlotCommand::Close { .. } | SlotCommand::LogStart { .. },
                ..
            } => self.flushes.records_deleted(*shard),
            PeerNotice::Applied { shard, command: SlotCommand::Compact { partition, .. }, .. } => {
                self.compactions.add_due((*shard, *partition), cx.env.now.mono_ms)
            }
            PeerNotice::Repaired { shard, partition } => {
                if cx.replicas.partition(*shard, *partition).is_some_and(|state| state.is_compacted()) {
                    // Its records were accepted for the marks that the replica had before.
                    self.snapshots.cancel_staging(cx, *shard);
                }
                self.flushes.repaired(*shard);
            }
            PeerNotice::Rewrite(DiskPart::File(file)) => {
                self.flushes.erasure.rewrite(*file, cx.env.now.mono_ms)
            }
            PeerNotice::Rewrite(DiskPart::Log) => {
                cx.actions.extend(self.flushes.erasure.begin_repair().then_some(Action::RenewLog))
            }
            PeerNotice::Restored { unused, .. } => self.flushes.delete_when_durable(unused.clone()),
            PeerNotice::Destroyed { shard, unused } => {
                self.snapshots.cancel_staging(cx, *shard);
                self.flushes.delete_when_durable(unused.clone());
            }
            PeerNotice::BaseOffered(from, envelope) => self.offer_snapshot(cx, *from, (**envelope).clone()),
            PeerNotice::Answered { origin: Origin::Freeing(shard), result } => {
                self.freeing.answered(cx, &mut self.snapshots, *shard, result)
            }
            PeerNotice::Answered { origin: Origin::Snapshot(shard), result } => {
                self.snapshots.records_fetched(cx, &mut self.flushes, *shard, (**result).clone())
            }
            _ => {}
        }
    }

    /// Whether the disk had no space for the records of a snapshot.
    pub fn lacks_space(&self) -> bool {
        self.snapshots.staging.values().any(|staging| staging.is_full)
    }

    /// Handles an event of the disk.
    pub fn disk_event(&mut self, cx: &mut Context<'_>, event: Event) {
        match event {
            Event::Disk { pressure, .. } => {
                self.flushes.request(pressure);
                self.flushes.start_next_flush(cx);
            }
            Event::Flushed { shard, result } => {
                self.flushes.flushed(cx, shard, result);
                self.compactions.advance_compaction(cx, &mut self.flushes, &self.snapshots);
            }
            Event::Compacted(result) => {
                self.compactions.compaction_stepped(cx, &mut self.flushes, &self.snapshots, result)
            }
            Event::UnderusedSegment(file) => self.flushes.rewrite_file(cx, file),
            Event::LogRenewed(pinning) => self.flushes.erasure.log_renewed(pinning, cx.replicas.slots()),
            Event::Received { file, result } => self.snapshots.received(cx, &mut self.flushes, file, result),
            other => unreachable!("not about files: {other:?}"),
        }
    }

    pub fn offer_snapshot(&mut self, cx: &mut Context<'_>, from: NodeId, envelope: Envelope) {
        self.snapshots.snapshot_offered(cx, &mut self.flushes, from, envelope);
    }

    pub fn disk_status(&self, cx: &Context<'_>) -> DiskStatus {
        let record_bytes =
            cx.replicas.slots().values().map(|replica| replica.slot.local_and_remote_bytes().0).sum();
        DiskStatus { space: cx.env.disk_space, record_bytes, is_full: cx.env.disk_full || self.lacks_space() }
    }
}
