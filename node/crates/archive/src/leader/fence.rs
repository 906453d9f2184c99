//! Ends a fence that the store has caused: the last checkpoint was missing or wrong for a while, and is back.

use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveState};

use super::change::change;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::store::ArchiveBucket;
use crate::tasks::Result;

const PAUSE_MS_MAX: u64 = 10_000;

/// Runs until it is dropped. It only reads the store.
pub(crate) async fn watch(bucket: ArchiveBucket) {
    let io = &bucket.io;
    io.meta().archive.failure.iter().for_each(|fence| io.warn(fence.to_string()));
    loop {
        let state = io.meta().archive.clone();
        // The archive was disabled.
        let Some(settings) = &state.settings else { return };
        io.sleep(settings.interval_ms.min(PAUSE_MS_MAX)).await;
        if is_own_end(&bucket, &state).await == Ok(true) && !failpoints::is_enabled(Failpoint::FenceStays) {
            let failure = ArchiveCause::Behind.with("the last checkpoint is back in the store");
            let _repeated = change(io, ArchiveChange::Fail { version: state.version, failure }).await;
        }
    }
}

/// Whether the chain ends with the last checkpoint of this hypercube, or with the one before if that was not confirmed.
async fn is_own_end(bucket: &ArchiveBucket, state: &ArchiveState) -> Result<bool> {
    let before = state.number - 1;
    if state.is_confirmed() || chain::numbers(bucket, before).await?.last().copied().unwrap_or(0) != before {
        return chain::check_newest(bucket, state.number, &state.checkpoint).await.map(|_| true);
    }
    // Another hypercube may have begun a new chain at the same URL.
    let last = Checkpoint::last_of(state)?;
    match last.takeover().map(|takeover| takeover.restored).or(state.summary.newest) {
        Some(point) => chain::read_point(bucket, point).await.map(|_| true),
        None => Ok(before == 0 || chain::read(bucket, before).await?.cluster == last.cluster),
    }
}
