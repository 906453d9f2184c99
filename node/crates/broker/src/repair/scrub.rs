//! The scrub, which checks the log and then each sorted file. Its position is stored, so it continues after a restart.

use hcube_core::feature;
use hcube_log::SortedFileMeta;
use hcube_protocol::Action;
use hcube_protocol::damage::{DiskPart, RepairJob, ScrubReport};
use serde::{Deserialize, Serialize};

use crate::kernel::context::Context;
use crate::kernel::environment::Environment;
use crate::kernel::replicas::Replicas;

/// In the background, a scrub reads this much, or more if it would otherwise take over half of its interval.
const BYTES_PER_MS: u64 = 8 << 10;
/// A peer that knows of no scrub begins one this long after its start.
const FIRST_AFTER_MS: u64 = 600_000;
const STORE_INTERVAL_MS: u64 = 1_000;

/// Encoded with postcard. Times are milliseconds since 1970.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredScrub {
    began_ms: Option<u64>,
    completed_ms: Option<u64>,
    is_running: bool,
    is_requested: bool,
    last_checked: Option<DiskPart>,
}

#[derive(Debug, Default)]
pub(super) struct Scrubber {
    state: StoredScrub,
    /// This and the other times are monotonic.
    loaded_ms: Option<u64>,
    stored_ms: u64,
    has_changed: bool,
    continues_ms: u64,
    checking: Option<DiskPart>,
}

fn files(replicas: &Replicas) -> impl Iterator<Item = &SortedFileMeta> {
    replicas.slots().values().flat_map(|replica| replica.files.values())
}

impl Scrubber {
    pub fn is_loaded(&self) -> bool {
        self.loaded_ms.is_some()
    }

    pub fn loaded(&mut self, cx: &Context<'_>, state: &[u8]) {
        self.state = postcard::from_bytes(state).unwrap_or_default();
        self.loaded_ms = Some(cx.env.now.mono_ms);
    }

    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if cx.env.ticks == 1 {
            cx.actions.push(Action::Repair(RepairJob::LoadScrub));
        }
        let interval_ms = cx.env.config.scrub_interval_ms;
        // A scrub runs, its last state is still being read, or scrubs only run on request.
        let Some(loaded_ms) = self.loaded_ms.filter(|_| interval_ms > 0 && !self.state.is_running) else {
            return;
        };
        let is_due = match self.state.began_ms {
            Some(began_ms) => began_ms.abs_diff(cx.env.now.wall_ms) >= interval_ms,
            None => cx.env.now.mono_ms >= loaded_ms + interval_ms.min(FIRST_AFTER_MS),
        };
        if is_due {
            self.begin(cx, false);
        }
    }

    pub fn begin(&mut self, cx: &mut Context<'_>, is_requested: bool) {
        self.state = StoredScrub {
            began_ms: Some(cx.env.now.wall_ms),
            is_running: true,
            is_requested,
            last_checked: None,
            ..self.state
        };
        self.checking = None;
        self.continues_ms = 0;
        self.store(cx);
    }

    fn store(&mut self, cx: &mut Context<'_>) {
        self.stored_ms = cx.env.now.mono_ms;
        self.has_changed = false;
        if cx.env.meta.feature_level >= feature::REPAIR {
            let state = postcard::to_extend(&self.state, Vec::new()).expect("the state can be encoded");
            cx.actions.push(Action::Repair(RepairJob::StoreScrub(state.into())));
        }
    }

    /// The part that the caller must check now.
    pub fn next_part(&mut self, cx: &mut Context<'_>) -> Option<DiskPart> {
        if !self.state.is_running || cx.env.now.mono_ms < self.continues_ms {
            return None;
        }
        let parts = files(cx.replicas).map(|file| (DiskPart::File(file.id), file.bytes));
        let next = std::iter::once((DiskPart::Log, 0))
            .chain(parts)
            .find(|(part, _)| Some(*part) > self.state.last_checked);
        let Some((part, bytes)) = next else {
            self.state.is_running = false;
            self.state.completed_ms = Some(cx.env.now.wall_ms);
            self.has_changed = true;
            return None;
        };
        if !self.state.is_requested {
            let total: u64 = files(cx.replicas).map(|file| file.bytes).sum();
            let needed = (2 * total).checked_div(cx.env.config.scrub_interval_ms).unwrap_or(0);
            self.continues_ms = cx.env.now.mono_ms + bytes / BYTES_PER_MS.max(needed);
        }
        self.checking = Some(part);
        self.checking
    }

    /// Handles the end of any check.
    pub fn checked(&mut self, is_complete: bool) {
        if let Some(part) = self.checking.take().filter(|_| is_complete) {
            self.state.last_checked = Some(part);
            self.has_changed = true;
        }
    }

    /// Call it only while nothing is damaged. Then a restart finds again what was not repaired.
    pub fn store_progress(&mut self, cx: &mut Context<'_>) {
        if self.has_changed && cx.env.now.mono_ms >= self.stored_ms + STORE_INTERVAL_MS {
            self.store(cx);
        }
    }

    pub fn report(&self, env: &Environment, replicas: &Replicas) -> ScrubReport {
        let StoredScrub { began_ms, completed_ms, is_running, last_checked, .. } = self.state;
        let mut report = ScrubReport { is_running, completed_ms, ..ScrubReport::default() };
        for file in files(replicas) {
            let is_checked = if is_running {
                Some(DiskPart::File(file.id)) <= last_checked
            } else {
                completed_ms.is_some()
            };
            report.total_bytes += file.bytes;
            report.checked_bytes += if is_checked { file.bytes } else { 0 };
        }
        let interval_ms = env.config.scrub_interval_ms;
        if let Some(began_ms) = began_ms.filter(|_| is_running && interval_ms > 0) {
            report.overdue_ms = env.now.wall_ms.saturating_sub(began_ms.saturating_add(interval_ms));
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ShardId;
    use hcube_log::SortedFileId;

    use super::*;
    use crate::kernel::Kernel;

    #[test]
    fn a_scrub_pauses_between_files_continues_after_a_restart_and_is_repeated() {
        let mut kernel = Kernel::sole();
        std::sync::Arc::make_mut(&mut kernel.env.meta).feature_level = feature::REPAIR;
        let shard = ShardId(1);
        let replica = kernel.replicas.slots()[&shard].replica;
        let ids = [1, 2].map(|generation| SortedFileId { shard, replica, generation });
        for id in ids {
            let file = SortedFileMeta { id, bytes: 1 << 20, ..Default::default() };
            kernel.replicas.move_records(shard, 0, &Default::default(), Some(file));
        }
        let step = |kernel: &mut Kernel, scrub: &mut Scrubber, after_ms| {
            kernel.env.now.mono_ms += after_ms;
            kernel.env.now.wall_ms += after_ms;
            scrub.tick(&mut kernel.context());
            let part = scrub.next_part(&mut kernel.context());
            scrub.checked(true);
            scrub.store_progress(&mut kernel.context());
            part
        };
        let mut scrub = Scrubber::default();
        scrub.loaded(&kernel.context(), &[]);
        let parts = [0, FIRST_AFTER_MS, 1_000, 1].map(|after_ms| step(&mut kernel, &mut scrub, after_ms));
        assert_eq!(parts, [None, Some(DiskPart::Log), Some(DiskPart::File(ids[0])), None]);

        let Some(Action::Repair(RepairJob::StoreScrub(state))) = kernel.actions.pop() else {
            panic!("not stored")
        };
        let mut scrub = Scrubber::default();
        scrub.loaded(&kernel.context(), &state);
        let day_ms = 86_400_000;
        let parts = [0, 1_000, 6 * day_ms, day_ms].map(|after_ms| step(&mut kernel, &mut scrub, after_ms));
        assert_eq!(parts, [Some(DiskPart::File(ids[1])), None, None, Some(DiskPart::Log)]);
    }
}
