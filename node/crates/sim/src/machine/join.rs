//! How an unbound machine becomes a member, like `node/src/peer/bootstrap.rs`.
//!
//! The log is written first, then the identity. Until the identity is written, the machine has not voted or
//! acknowledged anything, so an interrupted attempt can be repeated.

use std::io;

use hcube_log::Log;
use hcube_log::disk::Disk;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::identity::{DiskIdentity, MemberIdentity};
use hcube_protocol::genesis::Invitation;

use super::Machine;

const LOG_DIR: &str = "log";

impl Machine {
    /// Writes the invitation to the disk. The caller must restart the machine, even after an error.
    pub fn accept(&mut self, invitation: &Invitation, log: &hcube_log::Config) -> Result<(), String> {
        let (cluster, node) = (invitation.cluster, invitation.node);
        clear_log(&self.disk).map_err(|error| error.to_string())?;
        let opened = Log::open(self.disk.clone(), log.clone());
        let (mut log, _) = opened.map_err(|error| error.to_string())?;
        log.write(&invitation.ops()).map_err(|error| error.to_string())?;
        log.mark_idle().map_err(|error| error.to_string())?;
        let member = Some(MemberIdentity { cluster, node });
        let identity = DiskIdentity { incarnation: self.incarnation, member };
        identity.store(&self.disk).map_err(|error| error.to_string())
    }
}

fn clear_log(disk: &FaultyDisk) -> io::Result<()> {
    if !disk.exists(LOG_DIR)? {
        return Ok(());
    }
    for name in disk.list(LOG_DIR)? {
        disk.remove(&format!("{LOG_DIR}/{name}"))?;
    }
    disk.sync_dir(LOG_DIR)
}
