//! Corrects the time of slots after a clock was wrong, see [`hcube_protocol::slot::TimeCorrection`].

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_protocol::command::{SlotCommand, TimeChange};

use crate::kernel::context::Context;

/// The newest record of a slot may be ahead of most clocks by this much.
const AHEAD_MS_MAX: u64 = 60_000;
/// Between two reviews, the time may advance by this much more than the monotonic clock.
const LEAP_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct TimeReview {
    /// The time of the slot and the monotonic time of the last review.
    last: Option<(u64, u64)>,
}

impl TimeReview {
    /// Corrects the slot, and confirms or undoes earlier corrections.
    pub fn review_slot_times(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        // Too few clocks are known.
        let Some(time_ms) = cx.replicas.time_ms(cx.env, shard) else { return };
        let replica = &cx.replicas.slots()[&shard];
        if replica.leadership.proposals.changes_time() {
            return;
        }
        if let Some(change) = correction_due(cx, shard, time_ms) {
            change_time(cx, shard, change);
            return;
        }
        // No correction waits for its confirmation.
        let Some(correction) = replica.slot.time_correction() else { return };
        let mono_ms = cx.env.now.mono_ms;
        let before = self.last.replace((time_ms, mono_ms));
        if time_ms >= correction.from_ms {
            // Without an earlier review, assume the worst.
            let has_leapt = before.is_none_or(|(before_ms, before_mono_ms)| {
                time_ms.saturating_sub(before_ms) > mono_ms - before_mono_ms + LEAP_MS
            });
            let undo = TimeChange::Undo { now_ms: time_ms };
            change_time(cx, shard, if has_leapt { undo } else { TimeChange::Confirm });
        }
    }
}

/// The change that moves a slot back if it is ahead of `time_ms`, the time of most clocks.
pub(crate) fn correction_due(cx: &Context<'_>, shard: ShardId, time_ms: u64) -> Option<TimeChange> {
    let is_ahead = cx.replicas.slots().get(&shard)?.slot.timestamp_ms() > time_ms + AHEAD_MS_MAX;
    let corrects = is_ahead
            && !failpoints::is_enabled(Failpoint::TimeNotCorrected)
            && cx.env.meta.feature_level >= feature::TIME_CORRECTIONS
            // A leader that transfers its leadership proposes nothing. The next one corrects the time.
            && !cx.replicas.shards().is_transferring(shard);
    corrects.then_some(TimeChange::Back { to_ms: time_ms })
}

fn change_time(cx: &mut Context<'_>, shard: ShardId, change: TimeChange) {
    // If the proposal is dropped, the next review repeats it.
    let _dropped = cx.replicas.propose_command(shard, &SlotCommand::ChangeTime(change), None);
}
