//! A file system whose size can change, without root: a tmpfs in the mount namespace of a helper process.
//!
//! Other processes of the user reach it through `/proc/PID/root`. The helper exits when its input closes, so the kernel
//! frees the tmpfs even if this process is killed.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail};

use super::data_dir;

/// Mounts `$1`, then reads one size from each line. Prints an empty line after each success.
const SCRIPT: &str = r#"set -e
mount -n -t tmpfs -o mode=700 hcube "$1"
echo
while read -r size; do
    mount -n -t tmpfs -o "remount,size=$size" hcube "$1"
    echo
done"#;
/// Options of `unshare`. The second set works for root where user namespaces are disabled.
const NAMESPACES: [&[&str]; 2] = [&["--user", "--map-root-user", "--mount"], &["--mount"]];

/// The data directory of one peer, as a symbolic link to a tmpfs.
pub struct PeerTmpfs {
    helper: parking_lot::Mutex<Child>,
    /// The tmpfs, as processes outside of the namespace reach it.
    root: PathBuf,
    link: PathBuf,
}

#[derive(Debug, Clone, Copy)]
pub struct TmpfsUsage {
    pub used_bytes: u64,
    pub free_bytes: u64,
}

impl PeerTmpfs {
    /// Creates `link`, which must be an absolute path.
    pub fn mount(link: &Path) -> anyhow::Result<Self> {
        let mount_point = link.with_extension("tmpfs");
        fs::create_dir(&mount_point).with_context(|| format!("cannot create {}", mount_point.display()))?;
        let [as_user, as_root] = NAMESPACES;
        let helper =
            start(as_user, &mount_point).or_else(|error| start(as_root, &mount_point).map_err(|_| error))?;
        let root = Path::new(&format!("/proc/{}/root", helper.id())).join(mount_point.strip_prefix("/")?);
        let tmpfs = Self { helper: helper.into(), root, link: link.to_owned() };
        tmpfs.usage()?;
        std::os::unix::fs::symlink(&tmpfs.root, link)
            .with_context(|| format!("cannot create {}", link.display()))?;
        Ok(tmpfs)
    }

    pub fn usage(&self) -> anyhow::Result<TmpfsUsage> {
        let stat =
            rustix::fs::statvfs(&self.root).with_context(|| format!("cannot use {}", self.root.display()))?;
        Ok(TmpfsUsage {
            used_bytes: (stat.f_blocks - stat.f_bfree) * stat.f_frsize,
            free_bytes: stat.f_bavail * stat.f_frsize,
        })
    }

    /// Sets the size, which must hold the current files.
    pub fn resize(&self, bytes: u64) -> anyhow::Result<()> {
        self.remount(&bytes.to_string())
    }

    /// Returns to the default size, which is half of the memory.
    pub fn reset_size(&self) -> anyhow::Result<()> {
        self.remount("50%")
    }

    fn remount(&self, size: &str) -> anyhow::Result<()> {
        let mut helper = self.helper.lock();
        let input = helper.stdin.as_mut().context("the process of the tmpfs has exited")?;
        writeln!(input, "{size}").context("the process of the tmpfs has exited")?;
        confirm(&mut helper).with_context(|| format!("cannot set the size of the tmpfs to {size}"))
    }

    /// Writes a file without a name until `ENOSPC`. It occupies the space until it is dropped.
    pub fn occupy_rest(&self) -> anyhow::Result<File> {
        let mut file = tempfile::tempfile_in(&self.root).context("cannot create a file in the tmpfs")?;
        let block = vec![0; 1 << 20];
        loop {
            match file.write_all(&block) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(file),
                Err(error) => return Err(error).context("cannot write to the tmpfs"),
            }
        }
    }

    /// Replaces the link by a copy of the files, so that they outlive the tmpfs. The peer must not run.
    pub fn persist(&self) -> anyhow::Result<()> {
        fs::remove_file(&self.link).with_context(|| format!("cannot delete {}", self.link.display()))?;
        data_dir::replace(&self.root, &self.link)
    }
}

impl Drop for PeerTmpfs {
    fn drop(&mut self) {
        // `wait` closes the input first.
        let _ = self.helper.get_mut().wait();
    }
}

fn start(namespaces: &[&str], mount_point: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new("unshare");
    command.args(namespaces).args(["sh", "-c", SCRIPT, "sh"]).arg(mount_point);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Ctrl-C must not end the tmpfs before the peers.
    command.process_group(0);
    let mut helper = command.spawn().context("cannot start `unshare`")?;
    confirm(&mut helper)?;
    Ok(helper)
}

/// Waits for the helper's next line. If it exits instead, returns its error message.
fn confirm(helper: &mut Child) -> anyhow::Result<()> {
    if helper.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok()) {
        return Ok(());
    }
    let status = helper.wait()?;
    let message = helper.stderr.take().map(io::read_to_string).transpose()?.unwrap_or_default();
    bail!("{} ({status})", message.trim())
}
