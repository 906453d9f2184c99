//! The configuration of a node.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use hcube_core::{feature, text};
use subtle::ConstantTimeEq;

use super::memory_shares as shares;

/// Minimum length of a secret. Shorter ones could be guessed.
const SECRET_BYTES_MIN: usize = 16;
/// Maximum length of a secret.
const SECRET_BYTES_MAX: usize = 4096;

/// The send queue of a link has room for the largest message.
const LINK_BYTES_MIN: usize = 17 << 20;
/// The archive has about eight objects in memory, and so a sixteenth of it.
const MEMORY_PER_OBJECT: usize = 128;
/// Reads from the archive take two and a half times their cache.
const MEMORY_PER_CACHE: usize = 32;

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The data directory. Created if it does not exist, and locked by one process at a time.
    pub data_dir: PathBuf,
    /// Listen address for clients.
    pub client_listen: SocketAddr,
    /// Listen address for other peers.
    pub peer_listen: SocketAddr,
    /// Listen address of the administration API.
    pub admin_listen: SocketAddr,
    /// The address that is advertised to other peers, `host:port`. By default the listen address, unless that is
    /// `0.0.0.0` or `::`.
    pub peer_address: Option<String>,
    /// The address for clients in the member list, `host:port`. Without it, the member list keeps the address that it
    /// has, unless that was the listen address, which has changed.
    pub client_address: Option<String>,
    /// Addresses at which to search for other peers, `host:port`. Only needed if no known address works, for example
    /// after a restart with new addresses everywhere.
    pub peers: Vec<String>,
    /// Failure domain; empty if unknown.
    pub zone: String,
    /// Whether the Kubernetes operator manages this peer. A pod has no shell, so its peer reports an unusable data directory
    /// instead of exiting, and empties it on request.
    pub is_pod: bool,
    /// The newest feature level that this node supports, see [`hcube_core::feature`]. An older level allows a
    /// downgrade.
    pub feature_level: u32,
    /// The secret that authenticates peers to each other.
    pub cluster_secret: Secret,
    /// The bearer token of the administration API.
    pub admin_token: Secret,
    /// The directory with `ca.crt` and `ca.key`. If set, all ports use TLS. All peers of a hypercube need the same
    /// setting.
    pub tls_dir: Option<PathBuf>,
    /// The directory with the credentials of the archive, one file for each value.
    pub archive_credentials: Option<PathBuf>,
    /// The same for the source of a read-only restore, if they differ.
    pub restore_credentials: Option<PathBuf>,
    /// The buffers of the archive.
    pub archive: hcube_archive::Config,
    /// Length of a tick in milliseconds. Leaders send heartbeats every 2 ticks, elections start after 10 to 20.
    pub tick_ms: u64,
    /// Size of new log segments in bytes, a multiple of 512 from 16 MiB to 2 GiB.
    pub segment_bytes: u64,
    /// Number of sealed log segments from which on records are moved to sorted files. With more of them, a busy log would
    /// only postpone the work to the next load.
    pub sealed_segments_target: usize,
    /// Time between two checks of all files, in milliseconds. With 0, they run only on request.
    pub scrub_interval_ms: u64,
    /// Maximum memory of the requests in flight, in bytes.
    pub request_bytes_max: usize,
    /// Memory for batches that were read and are still in use, in bytes. Beyond it, reads become slow.
    pub read_bytes_max: usize,
    /// Memory for the consumer groups of Kafka clients that this peer coordinates, in bytes.
    pub group_bytes_max: usize,
    /// Memory for the keys of a compaction, in bytes. With more keys than fit, it takes several passes.
    pub key_map_bytes: usize,
    /// Maximum size of the send queue of a link. Beyond it Raft messages are dropped, and links with pending requests
    /// are closed.
    pub link_bytes_max: usize,
}

/// Errors in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file with a secret cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Other users than its owner can read the file.
    #[error("{} has mode {mode:04o}: other users can read this secret; run chmod 600", path.display())]
    Mode { path: PathBuf, mode: u32 },
    /// The secret is too short or too long.
    #[error("the secret has {0} bytes; it must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX}")]
    Length(usize),
    /// The feature level is not one that this version supports.
    #[error("feature level {0} is not supported: this version supports {oldest} to {newest}", oldest = feature::OLDEST, newest = feature::NEWEST)]
    FeatureLevel(u32),
    /// A setting is out of range.
    #[error("{what} must be {allowed}, not {found}")]
    OutOfRange { what: &'static str, allowed: &'static str, found: u64 },
}

impl Config {
    /// The default configuration. Listens on 127.0.0.1 only.
    pub fn new(data_dir: impl Into<PathBuf>, cluster_secret: Secret, admin_token: Secret) -> Self {
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Self {
            data_dir: data_dir.into(),
            client_listen: local(8000),
            peer_listen: local(8100),
            admin_listen: local(8200),
            peer_address: None,
            client_address: None,
            peers: Vec::new(),
            zone: String::new(),
            is_pod: false,
            feature_level: feature::NEWEST,
            cluster_secret,
            admin_token,
            tls_dir: None,
            archive_credentials: None,
            restore_credentials: None,
            archive: hcube_archive::Config::default(),
            tick_ms: 100,
            segment_bytes: 64 << 20,
            sealed_segments_target: 3,
            scrub_interval_ms: hcube_broker::Config::default().scrub_interval_ms,
            request_bytes_max: 256 << 20,
            read_bytes_max: 1 << 30,
            group_bytes_max: hcube_coordinator::Config::default().bytes_max,
            key_map_bytes: hcube_storage::KEY_MAP_BYTES,
            link_bytes_max: 64 << 20,
        }
    }

    /// Reduces the buffers to shares of the memory that the process may use, in bytes.
    pub fn fit_memory(self, memory: usize) -> Self {
        let object_bytes = self.archive.object_bytes.min(memory / MEMORY_PER_OBJECT);
        let extent_bytes = self.archive.extent_bytes.min(u32::try_from(object_bytes / 2).unwrap_or(u32::MAX));
        let cache_bytes = self.archive.cache_bytes.min(memory / MEMORY_PER_CACHE);
        Self {
            archive: hcube_archive::Config { object_bytes, extent_bytes, cache_bytes, ..self.archive },
            request_bytes_max: self.request_bytes_max.min(shares::CORE_REQUESTS.of(memory)),
            read_bytes_max: self.read_bytes_max.min(shares::READS.of(memory)),
            group_bytes_max: self.group_bytes_max.min(shares::KAFKA_GROUPS.of(memory)),
            key_map_bytes: self.key_map_bytes.min(shares::KEY_MAP.of(memory)),
            link_bytes_max: self.link_bytes_max.min(shares::LINK.of(memory)).max(LINK_BYTES_MIN),
            ..self
        }
    }

    /// Checks that all settings are in range. The log checks its own.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] for the first setting that is not.
    pub fn check(&self) -> Result<(), Error> {
        let settings = [
            ("tick_ms", self.tick_ms, 1, 10_000, "1 to 10000"),
            (
                "segment_bytes",
                self.segment_bytes,
                16 << 20,
                2 << 30,
                "16 MiB to 2 GiB, room for the largest state of a slot",
            ),
        ];
        match settings.into_iter().find(|(_, found, least, most, _)| !(least..=most).contains(&found)) {
            Some((what, found, .., allowed)) => Err(Error::OutOfRange { what, allowed, found }),
            None => Ok(()),
        }
    }

    pub(crate) fn log(&self) -> hcube_log::Config {
        hcube_log::Config {
            segment_bytes: self.segment_bytes,
            sealed_segments_target: self.sealed_segments_target,
        }
    }
}

/// A secret, hidden in `Debug` output.
///
/// Each line of the text is one secret. The first is used for outgoing connections; all of them are accepted. That
/// allows a rotation without downtime.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<Vec<u8>>);

impl Secret {
    /// Creates a secret from bytes, or from each line of a text. Trailing white space and a byte-order mark are removed,
    /// because editors add them. Peers of older versions send the mark, so the bytes with it are accepted as well.
    ///
    /// # Errors
    /// [`Error::Length`].
    pub fn new(bytes: &[u8]) -> Result<Self, Error> {
        let text = text::decode(bytes);
        let mut secret = Self::parse(&text)?;
        if *text != *bytes {
            secret.0.extend(Self::parse(bytes).into_iter().flat_map(|unchanged| unchanged.0));
        }
        Ok(secret)
    }

    fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let bytes = bytes.trim_ascii_end();
        if bytes.len() > SECRET_BYTES_MAX {
            return Err(Error::Length(bytes.len()));
        }
        // Binary data may contain newline bytes by chance.
        let is_end = |byte: &u8| *byte == b'\n' && bytes.is_ascii();
        let lines = bytes.split(is_end).map(<[u8]>::trim_ascii_end);
        let secrets: Vec<Vec<u8>> = lines.map(<[u8]>::to_vec).collect();
        match secrets.iter().find(|secret| secret.len() < SECRET_BYTES_MIN) {
            Some(short) => Err(Error::Length(short.len())),
            None => Ok(Self(secrets)),
        }
    }

    /// Reads a secret from a file that only its owner can read.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Mode`] and [`Error::Length`].
    pub fn from_file(path: &Path) -> Result<Self, Error> {
        let io = |source| Error::Io { path: path.to_owned(), source };
        // Check the mode of the open file, so that the file cannot be replaced in between.
        let file = File::open(path).map_err(io)?;
        let metadata = file.metadata().map_err(io)?;
        let mode = metadata.permissions().mode() & 0o7777;
        let process = std::fs::metadata("/proc/self").map_err(io)?.uid();
        if !is_private(mode, metadata.uid(), process) {
            return Err(Error::Mode { path: path.to_owned(), mode });
        }
        let mut bytes = Vec::new();
        // Allow for trailing white space, but limit the size in case the file never ends.
        file.take(2 * SECRET_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(io)?;
        Self::new(&bytes)
    }

    /// Compares in constant time.
    pub fn matches(&self, other: &[u8]) -> bool {
        self.0.iter().fold(false, |matches, secret| matches | bool::from(secret.ct_eq(other)))
    }

    /// The secret to send.
    pub(crate) fn primary(&self) -> &[u8] {
        &self.0[0]
    }

    /// All secrets to accept.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(Vec::as_slice)
    }
}

/// Whether only the owner can read a file. Kubernetes mounts secrets as root's and readable by the pod's group, and a
/// process that is not root cannot change that.
fn is_private(mode: u32, owner: u32, process: u32) -> bool {
    mode & 0o077 == 0 || (owner == 0 && process != 0 && mode & 0o037 == 0)
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;

    #[test]
    fn secrets_that_others_can_read_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        fs::write(&path, "0123456789abcdef0123456789abcdef\n").unwrap();
        for (mode, accepted) in [(0o600, true), (0o400, true), (0o640, false), (0o604, false), (0o610, false)]
        {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let secret = Secret::from_file(&path);
            assert_eq!(secret.is_ok(), accepted, "mode {mode:o}");
            assert_eq!(matches!(secret, Err(Error::Mode { .. })), !accepted);
        }
    }

    #[test]
    fn secrets_mounted_by_kubernetes_are_private() {
        for (mode, owner, process, accepted) in [
            (0o440, 0, 65_532, true),
            (0o640, 0, 65_532, true),
            (0o440, 65_532, 65_532, false),
            (0o440, 0, 0, false),
            (0o444, 0, 65_532, false),
            (0o460, 0, 65_532, false),
        ] {
            assert_eq!(is_private(mode, owner, process), accepted, "{mode:o} of {owner} for {process}");
        }
    }

    #[test]
    fn the_first_secret_is_sent_and_every_secret_accepted() {
        let secret = Secret::new(b"0123456789abcdef\nfedcba9876543210\n").unwrap();
        assert_eq!(secret.primary(), b"0123456789abcdef");
        assert!(secret.matches(b"0123456789abcdef") && secret.matches(b"fedcba9876543210"));
        assert!(!secret.matches(b"0123456789abcdef\nfedcba9876543210") && !secret.matches(b""));
        assert!(matches!(Secret::new(b"0123456789abcdef\nshort"), Err(Error::Length(5))));
        // Binary data is always one secret.
        let random = b"0123456789abcdef\n\xff0123456789abcdef";
        assert!(Secret::new(random).unwrap().matches(random));
    }

    #[test]
    fn secrets_from_other_editors_are_the_same() {
        let text = "\u{feff}0123456789abcdef\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for text in [text.as_bytes().to_vec(), utf16] {
            let secret = Secret::new(&text).unwrap();
            assert_eq!(secret.primary(), b"0123456789abcdef");
            assert!(secret.matches(text.trim_ascii_end()), "as peers of version 0.1 read it");
        }
    }

    #[test]
    fn secrets_have_a_minimum_length_and_are_hidden_in_debug_output() {
        assert!(matches!(Secret::new(b"short \n"), Err(Error::Length(5))));
        assert!(matches!(Secret::new(&[b'x'; 5000]), Err(Error::Length(5000))));
        let secret = Secret::new(b"0123456789abcdef\n").unwrap();
        assert!(secret.matches(b"0123456789abcdef") && !secret.matches(b"0123456789abcdeg"));
        assert!(!format!("{secret:?}").contains("012"));
    }

    #[test]
    fn settings_out_of_range_are_refused() {
        let secret = Secret::new(b"0123456789abcdef").unwrap();
        let config = Config::new("/tmp", secret.clone(), secret);
        assert!(config.check().is_ok());
        let error = Config { tick_ms: 0, ..config }.check().unwrap_err();
        assert!(matches!(error, Error::OutOfRange { what: "tick_ms", found: 0, .. }));
    }
}
