//! The disk of a machine: writes and syncs of the log, and storage jobs.

use hcube_log::disk::faulty::{FaultyDisk, SilentFaults};
use hcube_log::{SortedFileId, WriteError, sorted};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{Event, Flush, PartitionId, ReadPlan, ReadToken};
use hcube_storage::Storage;

use super::{ScheduledEvent, Simulation};
use crate::counters::EventCounters;
use crate::injected_bug::InjectedBug;
use crate::invariants::check;
use crate::machine::shared_disk::BackgroundWork;

/// Interval for checking a full disk again, in microseconds.
const FULL_DISK_US: u64 = 200_000;

/// A storage job.
#[derive(Debug)]
pub(crate) enum Job {
    Read(ReadToken, ReadPlan),
    Fetch(hcube_consensus::Fetch),
    Flush(Flush),
    Repair(hcube_protocol::damage::RepairJob),
    Compact(hcube_protocol::compaction::CompactionStep),
    Receive(SortedFileId, PartitionId, Vec<StoredBatch>, bool),
}

impl Simulation {
    /// Gives all waiting writes to the disk. They are lost if the power fails before the sync. Writes that do not fit
    /// on a full disk remain in the queue.
    pub(super) fn start_writes(&mut self, at: usize) {
        let Some(process) = self.machines[at].process_mut() else { return };
        if !process.writing.is_empty() {
            return;
        }
        process.stuck = false;
        while let Some(write) = process.queue.front() {
            match process.log.write(&write.ops) {
                Ok(positions) => {
                    let Some(write) = process.queue.pop_front() else { break };
                    process.record_write(write, positions);
                }
                Err(WriteError::Full) => {
                    process.stuck = true;
                    break;
                }
                Err(error) => return self.disk_failed(at, &error),
            }
        }
        let nothing = process.writing.is_empty();
        let is_sync = process.sync;
        let slowest = self.machines[at].disk_latency_us;
        let takes = if nothing { FULL_DISK_US } else { 100 + self.streams.disk.below(slowest) };
        let shared = self.machines[at].shared_disk.as_mut().filter(|_| is_sync);
        let takes = shared.map_or(takes, |disk| disk.begin_sync(self.time_us, takes));
        self.schedule(at, takes, ScheduledEvent::CompleteWrites);
        if self.has_bug(InjectedBug::AcknowledgeBeforeSync) {
            self.report_written(at, true);
        }
    }

    pub(super) fn complete_writes(&mut self, at: usize) {
        let Some(process) = self.machines[at].process_mut() else { return };
        if std::mem::take(&mut process.sync) {
            match process.log.sync() {
                Ok(()) => {
                    let destroyed = process.synced();
                    self.invariants.on_sync(destroyed);
                }
                Err(error) => return self.disk_failed(at, &error.into()),
            }
            if let Some(disk) = &mut self.machines[at].shared_disk {
                disk.end_sync(self.time_us);
            }
        }
        self.report_written(at, false);
        self.maintain_log(at);
        let Some(process) = self.machines[at].process_mut() else { return };
        if !process.queue.is_empty() {
            return self.schedule(at, 20, ScheduledEvent::StartWrites);
        }
        match process.log.mark_idle() {
            Ok(true) => {
                let destroyed = process.synced();
                self.invariants.on_sync(destroyed);
            }
            Ok(false) | Err(WriteError::Full) => {}
            Err(error) => self.disk_failed(at, &error),
        }
    }

    /// Reports completed writes to the peer. With the injected bug, this happens before the sync.
    fn report_written(&mut self, at: usize, too_early: bool) {
        let Some(process) = self.machines[at].process_mut() else { return };
        let done: Vec<(u64, Vec<hcube_log::LogPosition>)> = process
            .writing
            .iter_mut()
            .filter(|(write, _)| !process.reported.contains(&write.number))
            .map(|(write, positions)| (write.number, positions.clone()))
            .collect();
        if too_early {
            process.reported.extend(done.iter().map(|(number, _)| *number));
        } else {
            process.writing.clear();
            process.reported.clear();
        }
        for (number, positions) in done {
            self.handle_event(at, Event::Written { number, positions });
        }
    }

    /// Ends the process after a disk error, like a node. A failed sync is never repeated.
    fn disk_failed(&mut self, at: usize, error: &WriteError) {
        let expected = matches!(error, WriteError::Io(_) | WriteError::Sync(_) | WriteError::Poisoned);
        assert!(expected, "machine {at}: the log refuses a write: {error}");
        self.counters.sync_errors += 1;
        self.exit_process(at);
    }

    pub(super) fn check_full_disk(&mut self, at: usize) {
        // A write in progress checks the disk when it completes.
        if self.machines[at].process().is_some_and(|process| process.writing.is_empty()) {
            self.maintain_log(at);
        }
    }

    /// Does the maintenance work of the log thread.
    fn maintain_log(&mut self, at: usize) {
        let fast = self.streams.disk.below(2) == 0;
        let Some(process) = self.machines[at].process_mut() else { return };
        process.log.set_write_heavy(fast);
        let mut reclaimed = 0;
        let result = process.maintain_log(&mut reclaimed);
        self.counters.reclaimed += reclaimed;
        match result.and_then(|()| if process.stuck { Ok(None) } else { process.log.advance_renewal() }) {
            Ok(Some(pinning)) => self.handle_event(at, Event::LogRenewed(pinning)),
            Ok(None) | Err(WriteError::Full) => {}
            Err(error) => return self.disk_failed(at, &error),
        }
        let Some(process) = self.machines[at].process_mut() else { return };
        let full = process.log.is_full() || process.stuck;
        let pressure = process.log.pressure();
        let news = full != process.reported_full || !pressure.is_empty();
        self.counters.full += u64::from(full && !process.reported_full);
        process.reported_full = full;
        if full {
            // Check again later, even if there are no further writes.
            self.schedule(at, FULL_DISK_US, ScheduledEvent::CheckFullDisk);
        }
        if news {
            self.handle_event(at, Event::Disk { pressure, full });
        }
    }

    pub(super) fn run_job(&mut self, at: usize, job: Job) {
        let Some(process) = self.machines[at].process() else { return };
        let Some(event) = execute(&process.storage, &self.machines[at].disk, job, &mut self.counters) else {
            return;
        };
        let underused = process.storage.take_underused_segment().ok().flatten();
        self.handle_event(at, event);
        if let Some(file) = underused.filter(|_| !self.keeps_pinned_segments) {
            self.counters.underused_segments += 1;
            self.handle_event(at, Event::UnderusedSegment(file));
        }
    }

    /// Starts a thread that works on the shared disk of a machine until the run ends.
    pub fn start_background_thread(&mut self, at: usize, work: BackgroundWork) {
        let thread = self.machines[at].shared_disk.as_mut().expect("the disk is shared").add_thread(work);
        self.schedule(at, 0, ScheduledEvent::Background(thread));
    }

    pub(super) fn run_background_thread(&mut self, at: usize, thread: usize) {
        let disk = self.machines[at].shared_disk.as_mut().expect("the disk is shared");
        let wait_us = disk.advance_thread(self.time_us, thread);
        self.schedule(at, wait_us, ScheduledEvent::Background(thread));
    }

    /// Reports failed reads, and notices when an injured disk is whole again.
    pub(super) fn watch_repairs(&mut self, at: usize) {
        let failed = self.machines[at].process().map(|process| process.storage.take_failed_reads());
        failed.into_iter().flatten().for_each(|event| self.handle_event(at, Event::Repair(event)));
        let machine = &self.machines[at];
        let Some(process) = machine.process().filter(|process| process.ticks % 10 == 9) else { return };
        let report = process.peer.status().damage;
        check!(
            "only records without a copy are lost",
            report.lost.is_empty() || self.expects_loss,
            "machine {at}: {report:?}"
        );

        check!(
            "only injured disks have damage",
            report.found == 0 || machine.was_injured,
            "machine {at}: {report:?}"
        );
        if machine.is_injured
            && report.found == report.repaired
            && report.untrusted_replicas == 0
            && machine.is_whole(&self.log_config)
        {
            self.machines[at].is_injured = false;
            self.counters.repairs += 1;
        }
    }

    /// Injects bugs into the disk.
    pub(super) fn inject_disk_bugs(&self, disk: &FaultyDisk) {
        disk.set_silent_faults(SilentFaults {
            ignore_dir_syncs: self.has_bug(InjectedBug::NoDirectorySync),
            ignore_syncs_in: self.has_bug(InjectedBug::SortedFileNotSynced).then_some("sorted"),
            hide_sync_errors: self.has_bug(InjectedBug::SyncErrorIgnored),
            hide_links: self.has_bug(InjectedBug::PinnedSegmentReused),
        });
    }

    /// Injects bugs that take effect at a restart.
    pub(super) fn inject_restart_bugs(&mut self, at: usize) {
        if self.has_bug(InjectedBug::EmptyDiskVotes) && self.streams.disk.below(8) == 0 {
            self.reset_founder(at);
        }
        if self.has_bug(InjectedBug::DurableTailTruncated) {
            self.machines[at].disk.truncate_newest("log/", 4096);
        }
    }
}

fn execute(
    storage: &Storage<FaultyDisk>,
    disk: &FaultyDisk,
    job: Job,
    counters: &mut EventCounters,
) -> Option<Event> {
    Some(match job {
        Job::Repair(job) => Event::Repair(storage.repair(job, || true)?),
        Job::Read(token, plan) => Event::ReadDone { token, result: storage.read(&plan) },
        Job::Fetch(fetch) => {
            counters.fetches += 1;
            Event::Fetched { shard: fetch.shard, token: fetch.token, entries: storage.fetch(&fetch) }
        }
        Job::Flush(flush) => {
            counters.flushes += 1;
            counters.merges += u64::from(!flush.merged.is_empty());
            let (shard, file) = (flush.shard, flush.file);
            let result = storage.flush(flush);
            counters.left_in_segments += u64::from(sorted::pinned_segments(disk, file).is_some());
            Event::Flushed { shard, result }
        }
        Job::Compact(step) => {
            counters.compaction_steps += 1;
            Event::Compacted(storage.compact(&step, || true))
        }
        Job::Receive(file, partition, batches, is_last) => {
            counters.received_batches += batches.len() as u64;
            Event::Received { file, result: storage.receive(file, partition, batches, is_last) }
        }
    })
}
