//! Finds damage on the disk, and repairs it from other replicas.
//!
//! A failed read or the `scrub` causes one of the `checks`. It finds the unreadable `records`, which are fetched. Then the damaged
//! file is rewritten, or the log renewed. Damage that the log has at the start also affects the state of Raft, see `logs`. So does a disk
//! that went back, and a replica that fails its `comparisons`. What no replica has is listed by a `survey`, and ends among the `losses`.

mod archived;
mod backfill;
mod checks;
mod comparisons;
mod copies;
mod fit;
mod least_log;
mod logs;
mod losses;
mod majority;
mod metadata_copy;
mod records;
mod scrub;
mod spare;
mod survey;
#[cfg(test)]
mod tests;
mod witness;

use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_protocol::Now;
use hcube_protocol::damage::{DamageReport, DiskPart, LostRecords, RecoveryReport, RepairEvent, RepairOrder};
use hcube_protocol::request::{Answer, Request};

pub(crate) use self::archived::archive_lacks;
use self::checks::PartChecks;
use self::comparisons::Comparisons;
use self::logs::{LogRepairs, untrusted};
use self::metadata_copy::MetadataCopy;
use self::records::{RecordRepairs, skip_lost};
use self::scrub::Scrubber;
use self::witness::WitnessReads;
use crate::kernel::calls::call::{CallId, Origin};
use crate::kernel::context::Context;
use crate::kernel::environment::Environment;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::Replicas;

const REPORTED_LOSSES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Repair {
    pub checks: PartChecks,
    pub records: RecordRepairs,
    logs: LogRepairs,
    comparisons: Comparisons,
    witness: WitnessReads,
    scrub: Scrubber,
    copy: MetadataCopy,
}

impl Repair {
    pub fn new(replicas: &Replicas) -> Self {
        Self { checks: PartChecks::new(replicas), ..Self::default() }
    }

    /// Call it at the start.
    pub fn log_was_damaged(&mut self, now: Now) {
        self.checks.add_damaged(DiskPart::Log, now);
    }

    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        self.comparisons.notice(cx, notice);
        match notice {
            PeerNotice::Distrusted(shard) => {
                self.logs.begin_again(*shard);
                if *shard == Some(ShardId::META) {
                    self.copy.renew(cx);
                }
            }
            PeerNotice::Answered { origin: Origin::Survey(shard, node), result } => {
                self.logs.surveyed(cx, *shard, *node, result)
            }
            PeerNotice::Answered { origin: Origin::ArchivedBatch(shard), result } => {
                self.logs.batch_fetched(cx, *shard, result)
            }
            PeerNotice::SnapshotTooLarge => self.logs.free_space(cx),
            PeerNotice::Tick => {
                self.logs.tick(cx);
                losses::tick(cx);
                self.checks.tick(cx);
                self.scrub.tick(cx);
                if self.checks.damaged_since().next().is_none() {
                    self.scrub.store_progress(cx);
                }
                self.copy.tick(cx);
                self.advance(cx);
            }
            PeerNotice::Answered { origin: Origin::Repair, result } => {
                self.records.fetched(cx, (**result).clone())
            }
            PeerNotice::Answered { origin: Origin::Witness(shard, node), result } => {
                self.logs.answered(cx, *shard, *node, result)
            }
            _ => {}
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) {
        self.checks.start_next(cx);
        if self.checks.is_idle()
            && let Some(part) = self.scrub.next_part(cx)
        {
            if part == DiskPart::Log {
                self.copy.renew(cx);
            }
            self.checks.start(cx, part, part != DiskPart::Log);
        }
        self.records.start_next(cx);
    }

    pub fn disk_event(&mut self, cx: &mut Context<'_>, event: RepairEvent) {
        match event {
            RepairEvent::Failed(read) => self.checks.read_failed(cx, read),
            RepairEvent::Checked(result) => {
                self.scrub.checked(result.is_some());
                self.checks.checked(cx, result);
            }
            RepairEvent::Entries { call, data } => self.witness.entries_read(cx, call, data),
            RepairEvent::DamagedEntry { call, entry } => self.witness.damaged_read(cx, call, entry),
            RepairEvent::DamagedBatch { call, batch } if cx.calls.get(call).is_some() => {
                cx.finish(call, Ok(Answer::DamagedBatch(batch)))
            }
            RepairEvent::DamagedBatch { .. } => {}
            RepairEvent::ScrubLoaded(state) => self.scrub.loaded(cx, &state),
            RepairEvent::CopyStored(damaged) => self.copy.stored(damaged),
        }
        self.advance(cx);
    }

    /// Serves a request for this node.
    pub fn serve(&mut self, cx: &mut Context<'_>, id: CallId) {
        let order = match cx.calls[id].request {
            Request::Repair { order, .. } => order,
            Request::WitnessLog { shard, .. } => {
                return self.witness.serve(
                    cx,
                    id,
                    self.logs.vouched(shard),
                    self.logs.blocked_ticks(cx.env, shard),
                );
            }
            _ => return copies::fetch_damaged(cx, id),
        };
        match order {
            _ if !self.scrub.is_loaded() => return cx.park(id),
            RepairOrder::Report => {}
            RepairOrder::Scrub => {
                self.scrub.begin(cx, true);
                self.comparisons.verify(cx);
            }
            RepairOrder::Skip(partition) => {
                if let Err(error) = skip_lost(cx, partition) {
                    return cx.finish(id, Err(error));
                }
            }
            RepairOrder::AcceptLoss => {
                self.logs.accept_loss(cx);
                self.comparisons.accept_loss(cx);
            }
        }
        let report = self.report(cx.env, cx.replicas);
        cx.finish(id, Ok(Answer::Damage(Box::new(report))));
    }

    /// Whether a shard with a local replica cannot continue until a loss is accepted.
    pub fn awaits_administrator(&self, env: &Environment) -> bool {
        self.logs.blocked(env).next().is_some() || self.comparisons.awaits_administrator(env)
    }

    pub fn report(&self, env: &Environment, replicas: &Replicas) -> DamageReport {
        let runs = || replicas.slots().values().flat_map(|replica| replica.unreadable.iter());
        let is_lost = |part: DiskPart| {
            let mut runs = runs().filter(|run| run.part == part).peekable();
            runs.peek().is_some() && runs.all(|run| run.is_lost)
        };
        let waiting = self.checks.damaged_since().filter(|(part, _)| !is_lost(*part));
        let ages_ms: Vec<u64> = waiting.map(|(_, since_ms)| env.now.mono_ms - since_ms).collect();
        let lost = runs().filter(|run| run.is_lost).filter_map(|run| {
            let topic = env.meta.topic_by_id(run.partition.0)?.name.to_string();
            Some(LostRecords { topic, partition: run.partition.1, first: run.first, end: run.end })
        });
        let repaired = self.checks.repaired + self.copy.repaired;
        let disputed: Vec<_> = self.comparisons.previews(env, replicas).collect();
        let stuck_replicas = (self.logs.stuck(env).count() + disputed.len()) as u64;
        let suspected = replicas.disputes().values().filter(|dispute| !dispute.is_won).count();
        let recovery = RecoveryReport {
            old_disks: replicas.marks().old_disks,
            differing_replicas: (suspected + losses::unrecorded_resets(replicas)) as u64,
            impossible_entries: replicas.impossible_entries(),
            previews: self.logs.previews(env).chain(disputed).collect(),
        };
        let mut scrub = self.scrub.report(env, replicas);
        scrub.is_running |= self.comparisons.is_verifying();
        DamageReport {
            waiting: ages_ms.len() as u64,
            waiting_ms: ages_ms.into_iter().max().unwrap_or(0),
            untrusted_replicas: untrusted(replicas).len() as u64,
            stuck_replicas,
            found: repaired + self.checks.damaged_since().count() as u64,
            repaired,
            fetched_bytes: self.records.fetched_bytes,
            lost: lost.take(REPORTED_LOSSES_MAX).collect(),
            scrub,
            recovery: if env.meta.feature_level >= feature::LOSSES {
                recovery
            } else {
                RecoveryReport::default()
            },
        }
    }
}
