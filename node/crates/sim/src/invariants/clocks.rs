//! Timestamps are close to the true time as long as most clocks are correct. No record is deleted too early, even if
//! all clocks jump.

use hcube_broker::{Peer, Status};
use hcube_core::topic::Retention;

use super::check;

/// Longer than any run, but shorter than the error of a wrong clock.
pub(crate) const RETENTION: Retention = Retention { age_ms: Some(3_600_000), bytes: None };
/// Tolerance for timestamps, because clocks run at different speeds.
const TOLERANCE_MS: u64 = 60_000;

/// Checks the timestamp of a batch.
pub(crate) fn check_timestamp(timestamp_ms: u64, began_ms: u64, now_ms: u64) {
    check!(
        "timestamps are accurate",
        (began_ms - TOLERANCE_MS..=now_ms + TOLERANCE_MS).contains(&timestamp_ms),
        "a batch has timestamp {timestamp_ms}, but the run was from {began_ms} to {now_ms}"
    );
}

/// Checks that no record was deleted too early.
pub(super) fn check(peer: &Peer, status: &Status) {
    for slot in status.shards.keys().filter_map(|shard| peer.slot(*shard)) {
        for (partition, state) in slot.partitions() {
            let topic = peer.meta().topic_by_id(partition.0);
            if topic.is_some_and(|topic| topic.retention == RETENTION) {
                let start = state.log_start();
                check!(
                    "records are not deleted before their retention time",
                    start == 0,
                    "{partition:?} begins at {start}"
                );
            }
        }
    }
}
