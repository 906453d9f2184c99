//! Makes a node a member of a hypercube, from a genesis or an invitation.
//!
//! The order of writes makes every crash harmless: log, file `genesis`, identity. Until the identity is stored, the
//! node has neither voted nor acknowledged anything, so the next attempt deletes the log and starts over.
//!
//! Founders keep the file `genesis`, so that any of them can bootstrap the others later. Format: magic `HCUBEGEN`,
//! format version `u32`, the length `u32` and bytes of the encoded [`Meta`], then the crc32c (`u32`) of everything
//! before. A node that was invited has no such file.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_log::disk::{Disk, File};
use hcube_log::identity::{DiskIdentity, IdentityError, MemberIdentity};
use hcube_log::{Log, Op, OpenError, WriteError};
use hcube_metadata::Meta;
use hcube_protocol::genesis::{Invitation, genesis_ops};

const PATH: &str = "genesis";
const TEMPORARY: &str = "genesis.tmp";
const MAGIC: &[u8; 8] = b"HCUBEGEN";
const VERSION: u32 = 1;
/// Larger than the genesis of the largest hypercube. A longer file is not read into memory.
const BYTES_MAX: u64 = 16 << 20;
/// Directory of the log's segments.
const LOG_DIR: &str = "log";

/// Errors of joining a hypercube. A retry is always safe.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk belongs to another hypercube.
    #[error("this node belongs to cluster {bound} and cannot join cluster {requested}")]
    OtherCluster {
        /// The hypercube of this disk.
        bound: ClusterId,
        /// The requested hypercube.
        requested: ClusterId,
    },
    /// The founders do not include this disk.
    #[error("incarnation {incarnation} of this node is not among the founders of cluster {cluster}")]
    NotListed { cluster: ClusterId, incarnation: Incarnation },
    /// The invitation is for another disk.
    #[error("the invitation to cluster {cluster} is not for incarnation {incarnation} of this node")]
    NotInvited { cluster: ClusterId, incarnation: Incarnation },
    /// The metadata in the invitation cannot be decoded.
    #[error("cannot decode the invitation: {0}")]
    Invitation(#[from] DecodeError),
    /// The genesis is that of a restore.
    #[error("this node has not downloaded its replicas from the archive yet")]
    Downloading,
    /// The disk has a log but no identity file.
    #[error(
        "the data directory has a log but no identity file; restore the file, or empty the directory to start as a new node"
    )]
    LogWithoutIdentity,
    #[error(transparent)]
    DiskIdentity(#[from] IdentityError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("cannot access the data directory: {0}")]
    Io(#[from] io::Error),
}

/// Errors of reading the file `genesis`.
#[derive(Debug, thiserror::Error)]
pub enum GenesisFileError {
    #[error("cannot read the genesis file: {0}")]
    Io(#[from] io::Error),
    /// The file is damaged, or has an unknown format.
    #[error("cannot decode the genesis file: {0}")]
    Malformed(#[from] DecodeError),
}

/// The contents of the file `genesis`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredGenesis {
    /// The encoded [`Meta`].
    pub encoded: Bytes,
    /// The disks of all founders.
    pub founders: BTreeSet<Incarnation>,
}

/// Reads the identity of a disk, or creates one on an empty disk.
///
/// # Errors
/// If the identity cannot be read, or is missing although there is a log.
pub fn identity<D: Disk>(disk: &D, new_incarnation: Incarnation) -> Result<DiskIdentity, Error> {
    if let Some(identity) = hcube_storage::load_identity(disk)? {
        return Ok(identity);
    }
    if disk.exists(LOG_DIR)? && !disk.list(LOG_DIR)?.is_empty() {
        return Err(Error::LogWithoutIdentity);
    }
    let identity = DiskIdentity { incarnation: new_incarnation, member: None };
    identity.store(disk)?;
    Ok(identity)
}

/// Makes this disk a founder of a new hypercube. Idempotent.
///
/// # Errors
/// See [`Error`].
pub fn bootstrap<D: Disk>(disk: &D, log: hcube_log::Config, genesis: &Meta) -> Result<MemberIdentity, Error> {
    found(disk, log, genesis, |node| genesis_ops(genesis, node))
}

/// Like [`bootstrap`], with the first operations of the log. Those of a restore refer to sorted files on the disk.
///
/// # Errors
/// See [`Error`].
pub fn found<D: Disk>(
    disk: &D,
    log: hcube_log::Config,
    genesis: &Meta,
    ops: impl FnOnce(NodeId) -> Vec<Op>,
) -> Result<MemberIdentity, Error> {
    let incarnation = match disk_owner(disk, genesis.cluster)? {
        DiskOwner::Member(member) => return Ok(member),
        DiskOwner::Unbound(incarnation) => incarnation,
    };
    let node =
        node_of(genesis, incarnation).ok_or(Error::NotListed { cluster: genesis.cluster, incarnation })?;
    create_log(disk, log, &ops(node))?;
    store_genesis(disk, genesis)?;
    bind(disk, incarnation, MemberIdentity { cluster: genesis.cluster, node })
}

/// Makes this disk the member that the invitation names. Idempotent.
///
/// # Errors
/// See [`Error`].
pub fn join<D: Disk>(
    disk: &D,
    log: hcube_log::Config,
    invitation: &Invitation,
) -> Result<MemberIdentity, Error> {
    let cluster = invitation.cluster;
    let incarnation = match disk_owner(disk, cluster)? {
        DiskOwner::Member(member) => return Ok(member),
        DiskOwner::Unbound(incarnation) => incarnation,
    };
    let node = invitation.node;
    if node_of(&invitation.meta()?, incarnation) != Some(node) {
        return Err(Error::NotInvited { cluster, incarnation });
    }
    create_log(disk, log, &invitation.ops())?;
    // Delete the genesis file of an interrupted bootstrap.
    remove_genesis(disk)?;
    bind(disk, incarnation, MemberIdentity { cluster, node })
}

/// The membership of a disk when it joins a hypercube.
enum DiskOwner {
    /// The disk is a member of this hypercube already.
    Member(MemberIdentity),
    /// The disk belongs to no hypercube.
    Unbound(Incarnation),
}

/// Reads the disk, because an earlier attempt may have completed without a reply.
fn disk_owner<D: Disk>(disk: &D, requested: ClusterId) -> Result<DiskOwner, Error> {
    let identity = DiskIdentity::load(disk)?.ok_or(Error::LogWithoutIdentity)?;
    match identity.member {
        None => Ok(DiskOwner::Unbound(identity.incarnation)),
        Some(member) if member.cluster == requested => Ok(DiskOwner::Member(member)),
        Some(member) => Err(Error::OtherCluster { bound: member.cluster, requested }),
    }
}

/// Creates a log with only these operations, durably.
fn create_log<D: Disk>(disk: &D, config: hcube_log::Config, ops: &[Op]) -> Result<(), Error> {
    clear_log(disk)?;
    let (mut log, _) = Log::open(disk.clone(), config)?;
    log.write(ops)?;
    log.mark_idle()?;
    Ok(())
}

/// Stores the membership permanently. This is the last step.
fn bind<D: Disk>(
    disk: &D,
    incarnation: Incarnation,
    member: MemberIdentity,
) -> Result<MemberIdentity, Error> {
    DiskIdentity { incarnation, member: Some(member) }.store(disk)?;
    Ok(member)
}

/// Reads the file `genesis`. `None` if the node was invited.
///
/// # Errors
/// If the file is damaged. The node still works then, but cannot bootstrap other founders.
pub fn load_genesis<D: Disk>(disk: &D) -> Result<Option<StoredGenesis>, GenesisFileError> {
    let file = match disk.open(PATH) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let length = file.len()?;
    if length > BYTES_MAX {
        return Err(DecodeError::Invalid("length").into());
    }
    let mut raw = vec![0; usize::try_from(length).map_err(|_| DecodeError::Invalid("length"))?];
    file.read_exact_at(&mut raw, 0)?;
    let encoded = decode_genesis(&raw)?;
    let founders = Meta::decode(encoded.clone())?.members.values().map(|member| member.incarnation).collect();
    Ok(Some(StoredGenesis { encoded, founders }))
}

fn decode_genesis(raw: &[u8]) -> Result<Bytes, DecodeError> {
    let (content, crc) = raw.split_last_chunk::<4>().ok_or(DecodeError::Truncated("crc"))?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*crc) || !content.starts_with(MAGIC) {
        return Err(DecodeError::Invalid("crc"));
    }
    let mut reader = Reader::new(Bytes::copy_from_slice(&content[MAGIC.len()..]));
    match reader.u32("format version")? {
        VERSION => {}
        value => return Err(DecodeError::Unknown { what: "format version", value: value.into() }),
    }
    let genesis = reader.bytes("metadata")?;
    reader.finish()?;
    Ok(genesis)
}

fn store_genesis<D: Disk>(disk: &D, genesis: &Meta) -> io::Result<()> {
    let mut raw = MAGIC.to_vec();
    raw.u32(VERSION);
    raw.bytes(&genesis.encode());
    raw.u32(crc32c::crc32c(&raw));
    if disk.exists(TEMPORARY)? {
        disk.remove(TEMPORARY)?;
    }
    let file = disk.create_new(TEMPORARY)?;
    file.write_at(&raw, 0)?;
    file.sync_data()?;
    disk.rename(TEMPORARY, PATH)?;
    disk.sync_dir("")
}

fn remove_genesis<D: Disk>(disk: &D) -> io::Result<()> {
    for name in [PATH, TEMPORARY] {
        if disk.exists(name)? {
            disk.remove(name)?;
        }
    }
    disk.sync_dir("")
}

/// The node id of a disk.
pub(crate) fn node_of(meta: &Meta, incarnation: Incarnation) -> Option<NodeId> {
    meta.members.values().find(|member| member.incarnation == incarnation).map(|member| member.node)
}

/// Removes the log of an incomplete attempt.
fn clear_log<D: Disk>(disk: &D) -> io::Result<()> {
    if !disk.exists(LOG_DIR)? {
        return Ok(());
    }
    for name in disk.list(LOG_DIR)? {
        disk.remove(&format!("{LOG_DIR}/{name}"))?;
    }
    disk.sync_dir(LOG_DIR)
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{ShardId, Vertex};
    use hcube_core::meta::Founder;
    use hcube_log::disk::faulty::FaultyDisk;
    use hcube_log::{Base, HardState};

    use super::*;

    const LOG: hcube_log::Config = hcube_log::Config { segment_bytes: 256 << 10, sealed_segments_target: 3 };

    fn genesis(cluster: u128, incarnations: &[u128]) -> Meta {
        let founders = incarnations.iter().zip(0..).map(|(incarnation, vertex)| Founder {
            incarnation: Incarnation(*incarnation),
            vertex: Vertex(vertex),
            zone: String::new(),
            peer_address: format!("127.0.0.1:{}", 8100 + vertex),
            client_address: format!("127.0.0.1:{}", 8000 + vertex),
        });
        hcube_metadata::genesis(ClusterId(cluster), founders.collect(), 8, 3).unwrap()
    }

    fn new_disk() -> FaultyDisk {
        let disk = FaultyDisk::new();
        identity(&disk, Incarnation(11)).unwrap();
        disk
    }

    /// Asserts that the disk has exactly the contents of this genesis.
    fn assert_bootstrapped(disk: &FaultyDisk, genesis: &Meta, member: MemberIdentity) {
        assert_eq!(DiskIdentity::load(disk).unwrap().unwrap().member, Some(member));
        let stored = load_genesis(disk).unwrap().unwrap();
        assert_eq!(stored.encoded, genesis.encode());
        assert!(genesis.members.values().all(|member| stored.founders.contains(&member.incarnation)));
        let (_, recovery) = Log::open(disk.clone(), LOG).unwrap();
        let here = genesis.shards().filter(|(_, placement)| placement.replica_on(member.node).is_some());
        assert!(recovery.shards.keys().copied().eq(here.map(|(shard, _)| shard)));
        assert!(recovery.damage.is_none());
    }

    /// An invitation to a hypercube whose metadata is at this index.
    fn invitation(cluster: u128, incarnation: u128, index: u64) -> Invitation {
        let meta = genesis(cluster, &[10, incarnation]);
        let node = node_of(&meta, Incarnation(incarnation)).unwrap();
        let replica = meta.metadata.replica_on(node).unwrap();
        let (conf, state) = (meta.metadata.conf(), meta.encode());
        let base = Base { index, term: 3, conf, state, keep_tail: false, ..Base::default() };
        Invitation { cluster: meta.cluster, node, replica, base }
    }

    /// Asserts that the disk has the metadata of the invitation and nothing else.
    fn assert_joined(disk: &FaultyDisk, invitation: &Invitation, member: MemberIdentity) {
        assert_eq!(DiskIdentity::load(disk).unwrap().unwrap().member, Some(member));
        assert_eq!((member.cluster, member.node), (invitation.cluster, invitation.node));
        assert!(load_genesis(disk).unwrap().is_none());
        let (_, recovery) = Log::open(disk.clone(), LOG).unwrap();
        assert!(recovery.shards.keys().eq([&ShardId::META]));
        let shard = &recovery.shards[&ShardId::META];
        let base = Base { keep_tail: true, ..invitation.base.clone() };
        assert_eq!((shard.replica, &shard.base), (invitation.replica, &base));
        let commit = invitation.base.index;
        assert_eq!(shard.hard_state, HardState { term: 3, vote: 0, commit });
        assert!(shard.entries.is_empty() && recovery.damage.is_none());
    }

    /// Interrupts the first attempt at every disk operation.
    fn crash_at_every_step(
        first: impl Fn(&FaultyDisk) -> Result<MemberIdentity, Error>,
        then: impl Fn(&FaultyDisk, Result<MemberIdentity, Error>),
    ) {
        for limit in 0.. {
            let disk = new_disk();
            disk.set_operation_limit(Some(limit));
            let result = first(&disk);
            disk.crash(limit);
            let last = result.is_ok();
            then(&disk, result);
            if last {
                assert!(limit > 10, "only {limit} operations could be interrupted");
                return;
            }
        }
    }

    #[test]
    fn bootstrap_survives_a_crash_at_every_step() {
        let genesis = genesis(7, &[10, 11, 12]);
        crash_at_every_step(
            |disk| bootstrap(disk, LOG, &genesis),
            |disk, _| assert_bootstrapped(disk, &genesis, bootstrap(disk, LOG, &genesis).unwrap()),
        );
    }

    #[test]
    fn joining_survives_a_crash_at_every_step() {
        let (first, second) = (invitation(7, 11, 9), invitation(7, 11, 20));
        crash_at_every_step(
            |disk| join(disk, LOG, &first),
            |disk, result| {
                let bound = DiskIdentity::load(disk).unwrap().unwrap().member.is_some();
                let member = join(disk, LOG, &second).unwrap();
                // The next attempt starts over with the newer invitation, unless the first one was complete.
                assert_joined(disk, if bound { &first } else { &second }, member);
                assert!(bound || result.is_err());
            },
        );
    }

    #[test]
    fn invitation_replaces_an_interrupted_bootstrap() {
        let (genesis, invitation) = (genesis(7, &[10, 11, 12]), invitation(8, 11, 9));
        crash_at_every_step(
            |disk| bootstrap(disk, LOG, &genesis),
            |disk, first| match (join(disk, LOG, &invitation), first) {
                (Ok(member), Err(_)) => assert_joined(disk, &invitation, member),
                (Err(Error::OtherCluster { .. }), _) => {}
                (result, first) => panic!("{result:?} after {first:?}"),
            },
        );
    }

    #[test]
    fn a_disk_joins_only_once_and_only_with_its_own_invitation() {
        let disk = new_disk();
        let ours = invitation(7, 11, 9);
        assert!(matches!(join(&disk, LOG, &invitation(7, 12, 9)), Err(Error::NotInvited { .. })));
        let swapped = Invitation { node: NodeId(1), ..ours.clone() };
        assert!(matches!(join(&disk, LOG, &swapped), Err(Error::NotInvited { .. })));
        assert_eq!(DiskIdentity::load(&disk).unwrap().unwrap().member, None);
        let member = join(&disk, LOG, &ours).unwrap();
        let operations = disk.counters().operations;
        assert_eq!(join(&disk, LOG, &invitation(7, 11, 30)).unwrap(), member);
        assert!(matches!(join(&disk, LOG, &invitation(8, 11, 9)), Err(Error::OtherCluster { .. })));
        assert_eq!(disk.counters().operations, operations);
        assert_joined(&disk, &ours, member);
    }

    #[test]
    fn another_hypercube_replaces_an_interrupted_bootstrap() {
        for limit in 0..60 {
            let disk = new_disk();
            disk.set_operation_limit(Some(limit));
            let first = bootstrap(&disk, LOG, &genesis(7, &[10, 11, 12]));
            disk.crash(limit);
            let other = genesis(8, &[11, 10]);
            match (bootstrap(&disk, LOG, &other), first) {
                (Ok(member), Err(_)) => assert_bootstrapped(&disk, &other, member),
                // The first attempt was complete before the crash.
                (Err(Error::OtherCluster { .. }), _) => {}
                (result, first) => panic!("{result:?} after {first:?}"),
            }
        }
    }

    #[test]
    fn bootstrap_is_idempotent_and_refuses_another_cluster() {
        let disk = new_disk();
        let ours = genesis(7, &[10, 11, 12]);
        let member = bootstrap(&disk, LOG, &ours).unwrap();
        let operations = disk.counters().operations;
        assert_eq!(bootstrap(&disk, LOG, &ours).unwrap(), member);
        assert!(matches!(bootstrap(&disk, LOG, &genesis(8, &[11])), Err(Error::OtherCluster { .. })));
        assert_eq!(disk.counters().operations, operations);
    }

    #[test]
    fn a_disk_that_is_not_a_founder_stays_unbound() {
        let disk = new_disk();
        assert!(matches!(bootstrap(&disk, LOG, &genesis(7, &[10, 12, 13])), Err(Error::NotListed { .. })));
        assert_eq!(DiskIdentity::load(&disk).unwrap().unwrap().member, None);
    }

    #[test]
    fn a_log_without_identity_is_not_overwritten() {
        let disk = new_disk();
        bootstrap(&disk, LOG, &genesis(7, &[11])).unwrap();
        disk.remove("identity").unwrap();
        assert!(matches!(identity(&disk, Incarnation(12)), Err(Error::LogWithoutIdentity)));
    }

    #[test]
    fn every_flipped_bit_of_the_genesis_is_detected() {
        let disk = new_disk();
        bootstrap(&disk, LOG, &genesis(7, &[11])).unwrap();
        for byte in 0..60 {
            let other = disk.fork();
            other.flip_bit(PATH, byte, 3);
            assert!(load_genesis(&other).is_err(), "byte {byte}");
        }
    }
}
