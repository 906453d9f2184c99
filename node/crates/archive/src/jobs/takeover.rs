//! What a restore checks before its hypercube may continue the archive.

use hcube_metadata::archive::ArchiveCause;

use crate::chain;
use crate::head::ChainHead;
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// A hypercube that writes no checkpoint for this many intervals counts as gone.
const SILENT_INTERVALS: u64 = 3;
const WATCH_MS: u64 = 1_000;

/// A resource that keeps its time must not discard all since its first restore.
pub(super) fn check_time(head: &ChainHead, at_ms: Option<u64>) -> Result<()> {
    if at_ms.is_some() && head.newest.takeovers.iter().any(|earlier| earlier.at_ms == at_ms) {
        return Err(ArchiveCause::Invalid.with(
            "an earlier restore has used this time, and all that was written since would be discarded; leave the time out, or change it",
        ));
    }
    Ok(())
}

/// Fails if the chain has reached a number.
pub(super) async fn check_silent(bucket: &ArchiveBucket, number: u64) -> Result<()> {
    if chain::numbers(bucket, number).await?.is_empty() {
        return Ok(());
    }
    Err(ArchiveCause::StillWritten
        .with(format!("another hypercube still writes to {}; stop it, or restore read-only", bucket.url())))
}

/// Fails if checkpoints still appear. The clocks may differ, so the wait only shrinks once the newest checkpoint is overdue.
pub(super) async fn watch(bucket: &ArchiveBucket, head: &ChainHead) -> Result<()> {
    let io = &bucket.io;
    let last = head.takeover.as_ref().unwrap_or(&head.newest);
    let silent_ms = SILENT_INTERVALS * last.interval_ms;
    let wait_ms = (last.time_ms + 2 * silent_ms).saturating_sub(io.now().wall_ms).min(silent_ms);
    let until_ms = io.now().mono_ms + wait_ms;
    while let Some(left_ms @ 1..) = until_ms.checked_sub(io.now().mono_ms) {
        io.mailbox().progress.wait_ms = Some(left_ms);
        io.sleep(WATCH_MS.min(left_ms)).await;
        check_silent(bucket, head.next_number()).await?;
    }
    io.mailbox().progress.wait_ms = None;
    Ok(())
}
