//! Changes the archive's state in the metadata.

use hcube_metadata::archive::{ArchiveCause, ArchiveChange};
use hcube_protocol::Error;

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
