//! The directory of a local hypercube: file names, lock, and saved state.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::{output, peer_name};
use hcube_core::ids::{ClusterId, Vertex};
use hcube_metadata::cube::Cube;
use hcube_tls::Authority;
use serde::{Deserialize, Serialize};

use crate::process::PeerProcess;

/// Format version of the state file. Other versions are rejected.
const FORMAT: u32 = 4;
/// Delay before a command reports that it waits for the lock.
const LOCK_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Timeout for the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// Length of a secret before hexadecimal encoding.
const SECRET_BYTES: usize = 32;

/// The state of a local hypercube, saved between commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalState {
    format: u32,
    /// Chosen before the bootstrap, so that a repeated bootstrap is idempotent.
    pub cluster_id: ClusterId,
    /// Whether the bootstrap succeeded.
    pub bootstrapped: bool,
    /// Number of slots.
    pub slots: u16,
    /// Replicas of every message.
    pub replication: u8,
    /// First client port.
    pub base_port: u16,
    /// Where peers listen for clients, who then need TLS and a token. Without it, they accept all clients on loopback.
    pub listen: Option<IpAddr>,
    /// Further host names by which clients reach the peers. Older versions cannot read a state with this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The process of each vertex; `None` if it was stopped.
    pub peers: Vec<Option<PeerProcess>>,
    /// Number of peers at the bootstrap. It determines the file names of these peers.
    pub initial_peers: u16,
    /// The resize in progress; saved before its first step.
    pub resize: Option<PendingResize>,
}

/// A change of the number of peers, carried out one peer at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PendingResize {
    Grow {
        /// Target number of peers.
        to: u16,
        /// Whether the highest vertex is still joining.
        joining: bool,
    },
    /// The peers at the highest vertices leave.
    Shrink {
        /// Target number of peers.
        to: u16,
    },
}

impl LocalState {
    /// A hypercube that is not bootstrapped yet.
    pub fn new(peers: u16, slots: u16, replication: u8, base_port: u16) -> Self {
        Self {
            format: FORMAT,
            cluster_id: ClusterId(rand::random()),
            bootstrapped: false,
            slots,
            replication,
            base_port,
            listen: None,
            hosts: Vec::new(),
            peers: vec![None; peers.into()],
            initial_peers: peers,
            resize: None,
        }
    }

    /// Base name of a peer's files. It contains the label that the peer had when it joined, because labels change
    /// length with the number of peers. Labels of initial peers are padded and later ones are not, so names are unique.
    pub fn file_name(&self, vertex: Vertex) -> String {
        let initial = Cube::new(self.initial_peers).ok().filter(|cube| cube.contains(vertex));
        let label = initial.map_or_else(|| format!("{:b}", vertex.0), |cube| cube.label(vertex));
        format!("peer-{label}")
    }

    pub fn cube(&self) -> Cube {
        let peers = u16::try_from(self.peers.len()).expect("a local hypercube has at most 64 peers");
        Cube::new(peers).expect("a local hypercube has at least one peer")
    }

    /// Resolves a label or number.
    pub fn vertex(&self, text: &str) -> anyhow::Result<Vertex> {
        peer_name::find(self.cube(), text)
    }
}

/// The locked directory.
#[derive(Debug)]
pub struct ClusterDir {
    dir: PathBuf,
    /// Closing the file unlocks the directory. `None` while it is unlocked.
    lock: Option<File>,
}

impl ClusterDir {
    /// Creates and locks the directory.
    pub async fn create(dir: &Path) -> anyhow::Result<Self> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder.create(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Self::take(dir).await
    }

    /// Locks a directory that contains a hypercube.
    pub async fn open(dir: &Path) -> anyhow::Result<Self> {
        Self::view(dir)?;
        Self::take(dir).await
    }

    /// Opens a directory that contains a hypercube without locking it.
    pub fn view(dir: &Path) -> anyhow::Result<Self> {
        if !dir.join("state.json").exists() {
            let text =
                format!("there is no local hypercube in {}; create one with `hcube local up`", dir.display());
            return Err(ExitError::not_found(text).into());
        }
        Ok(Self { dir: dir.to_owned(), lock: None })
    }

    async fn take(dir: &Path) -> anyhow::Result<Self> {
        let dir = fs::canonicalize(dir).with_context(|| format!("cannot use {}", dir.display()))?;
        let lock = Some(lock(&dir, "lock", "works on").await?);
        Ok(Self { dir, lock })
    }

    /// Unlocks the directory for other commands.
    pub fn release(&mut self) {
        self.lock = None;
    }

    /// Locks the directory again.
    pub async fn relock(&mut self) -> anyhow::Result<()> {
        if self.lock.is_none() {
            self.lock = Some(lock(&self.dir, "lock", "works on").await?);
        }
        Ok(())
    }

    /// Prevents other commands from changing the number of peers while the file is open.
    pub async fn lock_members(dir: &Path) -> anyhow::Result<File> {
        lock(dir, "members.lock", "changes the peers of").await
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Shared secret of the peers.
    pub fn secret_file(&self) -> PathBuf {
        self.dir.join("cluster.secret")
    }

    /// Administration token.
    pub fn token_file(&self) -> PathBuf {
        self.dir.join("token")
    }

    /// Certificates that clients trust.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca.crt")
    }

    /// Data directory of the peer with this file name.
    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Log file of the peer with this file name.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Deletes the data of the peer with this file name.
    pub fn remove_data(&self, name: &str) -> anyhow::Result<()> {
        ignore_missing(fs::remove_dir_all(self.data_dir(name)), &self.data_dir(name))
    }

    /// Deletes data and log of the peer with this file name.
    pub fn remove_files(&self, name: &str) -> anyhow::Result<()> {
        self.remove_data(name)?;
        ignore_missing(fs::remove_file(self.log_file(name)), &self.log_file(name))
    }

    /// Loads the state; `None` if the directory has none yet.
    pub fn load(&self) -> anyhow::Result<Option<LocalState>> {
        let path = self.dir.join("state.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let format =
            serde_json::from_slice::<serde_json::Value>(&text).ok().and_then(|json| json["format"].as_u64());
        if let Some(format) = format.filter(|format| *format != u64::from(FORMAT)) {
            bail!(
                "{} has format {format}, but this version of hcube needs {FORMAT}; stop its peers and delete \
                 {}, or use another --dir",
                path.display(),
                self.dir.display()
            );
        }
        let state: LocalState =
            serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))?;
        if !(1..=64).contains(&state.peers.len()) {
            bail!("{} is damaged: it lists {} peers, not 1 to 64", path.display(), state.peers.len());
        }
        Ok(Some(state))
    }

    /// Whether any peer has written data.
    pub fn has_data(&self, state: &LocalState) -> bool {
        state.cube().vertices().any(|vertex| self.data_dir(&state.file_name(vertex)).exists())
    }

    /// Replaces the saved state atomically.
    pub fn store(&self, state: &LocalState) -> anyhow::Result<()> {
        replace_private(&self.dir.join("state.json"), &serde_json::to_vec_pretty(state)?)
    }

    /// Creates missing secrets, and with TLS the certificate authority.
    pub fn make_secrets(&self, state: &LocalState) -> anyhow::Result<()> {
        for path in [self.secret_file(), self.token_file()] {
            if !path.exists() {
                let text: String =
                    rand::random::<[u8; SECRET_BYTES]>().iter().map(|byte| format!("{byte:02x}")).collect();
                replace_private(&path, text.as_bytes())?;
            }
        }
        if state.listen.is_some() && !self.ca_file().exists() {
            let authority = Authority::new("hcube local")?;
            // The key comes first: once the certificate exists, both are complete.
            replace_private(&self.ca_file().with_extension("key"), authority.key_pem().as_bytes())?;
            replace_private(&self.ca_file(), authority.certificates_pem().as_bytes())?;
        }
        Ok(())
    }

    /// Writes the file `url` with the addresses of the peers. With `ca.crt` and `token`, it makes this directory usable as
    /// `HCUBE_DIR` of any client.
    pub fn store_endpoints(&self, endpoints: &[String]) -> anyhow::Result<()> {
        replace_private(&self.dir.join("url"), endpoints.join(",").as_bytes())
    }

    /// Deletes all files of the hypercube, and the directory if it is empty afterwards.
    pub fn clean(self, state: &LocalState) -> anyhow::Result<()> {
        for vertex in state.cube().vertices() {
            self.remove_files(&state.file_name(vertex))?;
        }
        // Only a link is ours. This fails for a directory, which the user has made.
        let _ = fs::remove_file(self.dir.join(hcube_api::archive::CREDENTIALS_DIR));
        // Delete the state last: as long as it exists, an interrupted clean can be repeated.
        for name in [
            hcube_cli_common::archive::RESTORE_MARK,
            "cluster.secret",
            "token",
            "url",
            "ca.crt",
            "ca.key",
            "state.json",
            "members.lock",
            "lock",
        ] {
            let path = self.dir.join(name);
            ignore_missing(fs::remove_file(&path), &path)?;
        }
        // Fails if there are files that hcube did not create. They are kept.
        let _ = fs::remove_dir(&self.dir);
        Ok(())
    }
}

/// Acquires a lock file. Reports on stderr if that takes long.
async fn lock(dir: &Path, name: &str, does: &str) -> anyhow::Result<File> {
    let path = dir.join(name);
    let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    let begun = Instant::now();
    let mut reported = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if begun.elapsed() < LOCK_TIMEOUT => {
                if begun.elapsed() >= LOCK_NOTICE_DELAY && !reported {
                    reported = true;
                    output::print_error(format_args!(
                        "another hcube command {does} {}; waiting for it",
                        dir.display()
                    ));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(TryLockError::WouldBlock) => bail!(
                "timed out after {} s: another hcube command {does} {}",
                LOCK_TIMEOUT.as_secs(),
                dir.display()
            ),
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("cannot lock {}", path.display()));
            }
        }
    }
}

/// Ignores the error of a deletion if the file did not exist.
fn ignore_missing(result: std::io::Result<()>, path: &Path) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot delete {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Replaces a file atomically. Other users cannot read it.
fn replace_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let new = path.with_added_extension("new");
    let write = || {
        let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// The default directory: `$XDG_STATE_HOME/hcube/local`, or `~/.local/state/hcube/local`.
pub fn default_dir(variable: impl Fn(&str) -> Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let absolute = |name: &str| variable(name).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    state.map(|state| state.join("hcube/local")).context("neither XDG_STATE_HOME nor HOME is set; use --dir")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn temporary() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[tokio::test]
    async fn a_state_round_trips() {
        let dir = temporary();
        let files = ClusterDir::create(dir.path()).await.unwrap();
        assert_eq!(files.load().unwrap(), None);
        let mut state = LocalState::new(8, 64, 3, 8000);
        state.peers[5] = PeerProcess::of(std::process::id());
        files.store(&state).unwrap();
        assert_eq!(files.load().unwrap(), Some(state.clone()));
        let text = fs::read_to_string(files.dir().join("state.json")).unwrap();
        assert!(!text.contains("hosts"), "older versions reject unknown fields: {text}");
        state.hosts.push("host.docker.internal".into());
        files.store(&state).unwrap();
        assert_eq!(files.load().unwrap(), Some(state));
    }

    #[tokio::test]
    async fn damaged_states_and_other_formats_are_rejected() {
        let dir = temporary();
        let files = ClusterDir::create(dir.path()).await.unwrap();
        let mut state = LocalState::new(2, 64, 3, 8000);
        for format in [FORMAT - 1, FORMAT + 1] {
            state.format = format;
            files.store(&state).unwrap();
            assert!(files.load().is_err());
        }
        fs::write(files.dir().join("state.json"), "{").unwrap();
        assert!(files.load().is_err());
        files.store(&LocalState { format: FORMAT, peers: vec![], ..state }).unwrap();
        assert!(files.load().is_err());
    }

    #[tokio::test]
    async fn secrets_are_random_private_and_created_once() {
        let (dir, other) = (temporary(), temporary());
        let files = ClusterDir::create(dir.path()).await.unwrap();
        let mut state = LocalState::new(2, 64, 3, 8000);
        files.make_secrets(&state).unwrap();
        assert!(!files.ca_file().exists(), "without TLS there is no authority");
        state.listen = Some([0, 0, 0, 0].into());
        files.make_secrets(&state).unwrap();
        let paths = [files.secret_file(), files.token_file(), files.ca_file(), files.dir().join("ca.key")];
        let secrets = paths.clone().map(|path| fs::read_to_string(path).unwrap());
        assert_eq!((secrets[0].len(), secrets[1].len()), (2 * SECRET_BYTES, 2 * SECRET_BYTES));
        assert_ne!(secrets[0], secrets[1]);
        for path in &paths {
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert!(Authority::from_pem(&secrets[2], &secrets[3]).is_ok());
        files.make_secrets(&state).unwrap();
        assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), secrets);
        let second = ClusterDir::create(other.path()).await.unwrap();
        second.make_secrets(&state).unwrap();
        assert_ne!(fs::read_to_string(second.secret_file()).unwrap(), secrets[0]);
    }

    #[tokio::test]
    async fn clean_keeps_files_of_others() {
        let dir = temporary();
        let files = ClusterDir::create(&dir.path().join("a")).await.unwrap();
        let state = LocalState { listen: Some([127, 0, 0, 1].into()), ..LocalState::new(2, 64, 3, 8000) };
        files.store(&state).unwrap();
        files.store_endpoints(&[]).unwrap();
        files.make_secrets(&state).unwrap();
        fs::create_dir(files.data_dir("peer-1")).unwrap();
        let foreign = files.dir().join("notes");
        fs::write(&foreign, "mine").unwrap();
        files.clean(&state).unwrap();
        let left: Vec<_> = fs::read_dir(dir.path().join("a")).unwrap().map(|e| e.unwrap().path()).collect();
        assert_eq!(left.len(), 1, "{left:?}");
        assert!(foreign.exists());
    }

    #[test]
    fn file_names_do_not_change_with_the_number_of_peers() {
        for peers in 1..9u16 {
            let mut state = LocalState::new(peers, 64, 3, 8000);
            let before: Vec<String> = state.cube().vertices().map(|vertex| state.file_name(vertex)).collect();
            state.peers.resize(40, None);
            let names: Vec<String> = state.cube().vertices().map(|vertex| state.file_name(vertex)).collect();
            assert_eq!(names[..before.len()], before);
            let distinct: std::collections::BTreeSet<&String> = names.iter().collect();
            assert_eq!(distinct.len(), 40, "{names:?}");
        }
        assert_eq!(LocalState::new(8, 64, 3, 8000).file_name(Vertex(2)), "peer-010");
    }

    #[tokio::test]
    async fn a_released_directory_can_be_locked_by_others() {
        let dir = temporary();
        let mut first = ClusterDir::create(dir.path()).await.unwrap();
        first.release();
        let second = ClusterDir::create(dir.path()).await.unwrap();
        drop(second);
        first.relock().await.unwrap();
        let third = tokio::time::timeout(Duration::from_millis(150), ClusterDir::create(dir.path())).await;
        assert!(third.is_err(), "it is locked again");
    }

    #[tokio::test]
    async fn opening_a_directory_without_a_hypercube_is_not_found() {
        let dir = temporary();
        let error = ClusterDir::open(dir.path()).await.unwrap_err();
        assert_eq!(hcube_cli_common::exit::code_of(&error), hcube_cli_common::exit::NOT_FOUND);
    }

    #[test]
    fn peers_are_found_by_label_or_number() {
        let state = LocalState::new(8, 64, 3, 8000);
        let vertex = |text: &str| state.vertex(text).ok().map(|vertex| vertex.0);
        assert_eq!(vertex("101"), Some(5));
        assert_eq!(vertex("5"), Some(5));
        assert_eq!(vertex("010"), Some(2));
        assert_eq!(vertex("8"), None);
        let grown = LocalState::new(9, 64, 3, 8000);
        assert_eq!(grown.vertex("101").unwrap(), Vertex(5), "its label before the ninth peer joined");
    }

    #[test]
    fn the_default_directory_follows_the_xdg_specification() {
        let at = |state: Option<&str>, home: Option<&str>| {
            let dir = default_dir(|name| if name == "HOME" { home } else { state }.map(PathBuf::from));
            dir.ok().map(|dir| dir.display().to_string())
        };
        assert_eq!(at(Some("/s"), Some("/h")).as_deref(), Some("/s/hcube/local"));
        assert_eq!(at(None, Some("/h")).as_deref(), Some("/h/.local/state/hcube/local"));
        assert_eq!(at(Some("relative"), None), None);
    }
}
