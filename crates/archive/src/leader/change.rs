//! Changes the archive's state in the metadata.

use std::collections::BTreeSet;

use hcube_broker::Error;
use hcube_core::archive::{ArchiveCause, ArchiveChange, ArchiveProblem};
use hcube_core::ids::ShardId;

use crate::tasks::{Result, TaskIo};

const TIMEOUT_MS: u64 = 5_000;

/// At the leader, [`TaskIo::meta`] has the change afterwards.
pub(super) async fn change(io: &TaskIo, change: ArchiveChange) -> Result<()> {
    io.request(Box::new(change), TIMEOUT_MS).await.map(drop).map_err(|error| {
        ArchiveCause::Unavailable.with(match error {
            Error::Conflict => "the archive was changed at the same time; try again".to_owned(),
            other => format!("cannot change the metadata: {other}"),
        })
    })
}

/// Makes the next round upload these shards from their start.
pub(super) async fn report_damage(
    io: &TaskIo,
    version: u64,
    shards: BTreeSet<ShardId>,
    found: &ArchiveProblem,
) -> Result<()> {
    let damage = ArchiveCause::Damaged.with(format!(
        "{found}; its records are uploaded again, but older restore points may be lost; check the bucket's lifecycle rules, then run `hcube archive resume`"
    ));
    let warning = damage.to_string();
    change(io, ArchiveChange::Damage { version, shards, damage }).await.inspect(|()| io.warn(warning))
}
