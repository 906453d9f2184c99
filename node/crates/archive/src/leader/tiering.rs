//! Begins and ends tiering.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use hcube_core::feature;
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveProblem, ArchiveState};
use hcube_metadata::tiering::Tiering;
use hcube_protocol::archive::{RoundAnswer, RoundStep};

use super::change::change;
use crate::tasks::{Result, TaskIo};
use crate::work::step;

/// The interval of the rounds while slots move.
pub(super) const MOVING_INTERVAL_MS: u64 = 2_000;
const POLL_MS: u64 = 500;
const TIMEOUT_MS: u64 = 2_000;

/// Whether new replicas wait for the next round, so that they fetch less.
pub(crate) fn is_moving(meta: &Meta) -> bool {
    meta.archive.evicting().is_some() && meta.shards().skip(1).any(|(_, placement)| !placement.settled)
}

pub(super) async fn set_local_retention(io: &TaskIo, local_retention_ms: Option<u64>) -> Result<()> {
    let meta = io.meta();
    if meta.archive.local_retention_ms() == local_retention_ms {
        Ok(())
    } else if meta.archive.settings.is_none() {
        Err(ArchiveCause::Disabled.with("a local retention needs an archive; run `hcube archive enable URL`"))
    } else if meta.feature_level < feature::TIERING {
        Err(ArchiveCause::Invalid.with(format!(
            "a local retention needs feature level {}; finish the upgrade first",
            feature::TIERING
        )))
    } else if local_retention_ms.is_some_and(|ms| !Tiering::RETENTIONS_MS.contains(&ms)) {
        Err(ArchiveCause::Invalid.with("the local retention must be 1s to 3650d"))
    } else {
        change(io, ArchiveChange::LocalRetention { id: io.random(), local_retention_ms }).await
    }
}

/// Refuses to leave an archive that may have the only copy of some records.
pub(super) fn check_not_only_copy(state: &ArchiveState) -> Result<()> {
    state.tiering.map_or(Ok(()), |tiering| Err(only_copy(tiering)))
}

fn only_copy(tiering: Tiering) -> ArchiveProblem {
    ArchiveCause::Invalid.with(match tiering.local_retention_ms {
        Some(_) => "the archive has the only copy of old messages; turn the local retention off first, and wait until they are back on the disks",
        None => "the archive still has the only copy of old messages; wait until they are back on the disks of all peers",
    })
}

/// Ends the tiering when all peers have their records back. Runs until it is dropped, also while the store fails.
pub(crate) async fn end_when_returned(io: TaskIo) {
    // A peer that has all its records keeps them for the rest of the turn.
    let mut returned = BTreeSet::new();
    loop {
        let meta = io.meta();
        let Some(Tiering { id, turn, local_retention_ms: None, .. }) = meta.archive.tiering else {
            returned.clear();
            io.next_turn().await;
            continue;
        };
        let waiting =
            meta.present().map(|member| (member.node, id, turn)).filter(|key| !returned.contains(key));
        let answers =
            join_all(waiting.map(async |key| {
                (key, step(&io, key.0, RoundStep::Returned { id, turn }, TIMEOUT_MS).await)
            }))
            .await;
        returned.extend(
            answers
                .into_iter()
                .filter(|(_, answer)| *answer == Some(RoundAnswer::Returned(true)))
                .map(|(key, _)| key),
        );
        if io.meta().present().all(|member| returned.contains(&(member.node, id, turn))) {
            let _repeated = change(&io, ArchiveChange::EndTiering { id, turn }).await;
        }
        io.sleep(POLL_MS).await;
    }
}
