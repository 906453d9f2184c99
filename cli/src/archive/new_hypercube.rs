//! The archive in `hcube local up` and `hcube server init`.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use hcube_api::archive::{CREDENTIALS_DIR, RestoreSelection};
use hcube_cli_common::admin_pool::AdminPool;
use hcube_cli_common::archive::{self, ArchiveUse};
use hcube_cli_common::output::Output;
use hcube_core::ids::ClusterId;
use hcube_objects::{ObjectStores, location_of};

use super::options::NewArchiveArgs;

impl NewArchiveArgs {
    pub fn usage(&self) -> anyhow::Result<Option<ArchiveUse>> {
        let Some(url) = &self.archive else { return Ok(None) };
        let store = self.store.address(url)?;
        let schedule = self.schedule.change()?;
        if !self.restore {
            return Ok(Some(ArchiveUse::Write(store, schedule)));
        }
        let mut selection = RestoreSelection::new(store);
        selection.take_over = (!self.read_only && self.topics.is_empty()).then_some(schedule);
        selection.at_ms = self.at;
        selection.skip_wait = self.skip_wait;
        selection.accept_data_loss = self.accept_data_loss;
        selection.topics.clone_from(&self.topics);
        Ok(Some(ArchiveUse::Restore(selection)))
    }

    /// Links the credentials into the directory with the secret of the peers.
    pub async fn link_credentials(&self, dir: &Path) -> anyhow::Result<()> {
        let Some(given) = &self.credentials else { return Ok(()) };
        let target = fs::canonicalize(given).with_context(|| format!("cannot open {}", given.display()))?;
        ensure!(
            target.is_dir(),
            "--credentials must be a directory with a file for each value, such as AWS_ACCESS_KEY_ID"
        );
        let link = dir.join(CREDENTIALS_DIR);
        if fs::canonicalize(&link).is_ok_and(|present| present == target) {
            return Ok(());
        }
        if link.is_symlink() {
            // Wrong ones must not stop an archive that works.
            if let Some(ArchiveUse::Write(store, _)) = self.usage()? {
                ObjectStores::new(Some(target)).prepare(&location_of(&store)).await?;
            }
            fs::remove_file(&link)?;
        }
        let linked = std::os::unix::fs::symlink(std::path::absolute(given)?, &link);
        linked.with_context(|| format!("cannot create the link {}", link.display()))
    }

    /// Call it before a hypercube is created. After a failed or interrupted restore, its clients must not find an empty one.
    pub fn guard_creation(&self, dir: &Path) -> anyhow::Result<()> {
        let mark = dir.join(archive::RESTORE_MARK);
        if self.restore {
            return fs::write(&mark, "").with_context(|| format!("cannot create {}", mark.display()));
        }
        ensure!(
            !mark.exists(),
            "a restore has not finished; repeat it with --archive and --restore, or delete {} to create an empty hypercube",
            mark.display()
        );
        Ok(())
    }

    /// Enables the archive of a hypercube that is ready, or waits for its takeover.
    pub async fn finish(
        &self,
        dir: &Path,
        admins: &AdminPool,
        cluster: ClusterId,
        output: &Output,
    ) -> anyhow::Result<()> {
        let _usually_missing = fs::remove_file(dir.join(archive::RESTORE_MARK));
        let store = match self.usage()? {
            Some(ArchiveUse::Write(store, _)) => store,
            Some(ArchiveUse::Restore(selection)) if selection.take_over.is_some() => {
                let taken = archive::takeover(admins, output).await;
                return taken
                    .context("the hypercube is restored and runs, but has not taken the archive over");
            }
            _ => return Ok(()),
        };
        let enabled = archive::enable(admins, cluster, store.clone(), self.schedule.change()?).await;
        enabled.context("the hypercube runs, but not with this archive")?;
        archive::checkpoint(admins, cluster, None, output).await?;
        output.info(format_args!("archive: {}", store.url));
        Ok(())
    }
}
