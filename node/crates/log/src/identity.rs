//! The file `identity`, which binds a disk to one incarnation of a node.
//!
//! The format, little-endian:
//!
//! | field | type |
//! |---|---|
//! | magic `HCUBE-ID` | 8 bytes |
//! | format version | `u32` |
//! | incarnation | `u128` |
//! | 1 if the node is a member, else 0 | `u8` |
//! | only of a member: cluster id, node id | `u128`, `u64` |
//! | crc32c of everything before | `u32` |

use std::io;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::{ClusterId, Incarnation, NodeId};

use crate::disk::{Disk, File};

const PATH: &str = "identity";
const TEMPORARY: &str = "identity.tmp";
const MAGIC: &[u8; 8] = b"HCUBE-ID";
const VERSION: u32 = 1;
/// Larger than any valid identity file. A longer file is not read into memory.
const BYTES_MAX: u64 = 4096;

/// The identity of a disk. Written before the log is first opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskIdentity {
    /// Random id, generated when the disk was empty.
    pub incarnation: Incarnation,
    /// The cluster and node id; `None` until the node is a member.
    pub member: Option<MemberIdentity>,
}

/// A node's membership in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    /// The node id, permanently bound to the incarnation.
    pub node: NodeId,
}

/// Errors of reading the identity file.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read the identity file: {0}")]
    Io(#[from] io::Error),
    /// Unknown format version, perhaps of a newer hcube.
    #[error("the identity file has format version {found}; this hcube supports version {VERSION}")]
    Version { found: u32 },
    /// The checksum is wrong.
    #[error("the identity file is damaged")]
    Damaged,
    /// The checksum is valid, but the content is not.
    #[error("the identity file is malformed: {0}")]
    Malformed(#[from] DecodeError),
}

impl DiskIdentity {
    /// Reads the identity, or `None` on a disk without one.
    pub fn load<D: Disk>(disk: &D) -> Result<Option<Self>, IdentityError> {
        let file = match disk.open(PATH) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let length = file.len()?;
        if length > BYTES_MAX {
            return Err(IdentityError::Damaged);
        }
        let mut raw = vec![0; usize::try_from(length).map_err(|_| IdentityError::Damaged)?];
        file.read_exact_at(&mut raw, 0)?;
        Self::decode(&raw).map(Some)
    }

    /// Replaces the identity, atomically and durably.
    pub fn store<D: Disk>(&self, disk: &D) -> io::Result<()> {
        if disk.exists(TEMPORARY)? {
            disk.remove(TEMPORARY)?;
        }
        let file = disk.create_new(TEMPORARY)?;
        file.write_at(&self.encode(), 0)?;
        file.sync_data()?;
        disk.rename(TEMPORARY, PATH)?;
        disk.sync_dir("")
    }

    fn encode(&self) -> Vec<u8> {
        let mut raw = MAGIC.to_vec();
        raw.u32(VERSION);
        raw.u128(self.incarnation.0);
        raw.option(self.member, |raw, member| {
            raw.u128(member.cluster.0);
            raw.u64(member.node.0);
        });
        raw.u32(crc32c::crc32c(&raw));
        raw
    }

    fn decode(raw: &[u8]) -> Result<Self, IdentityError> {
        let (content, crc) = raw.split_last_chunk::<4>().ok_or(IdentityError::Damaged)?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*crc) || !content.starts_with(MAGIC) {
            return Err(IdentityError::Damaged);
        }
        let mut reader = Reader::new(Bytes::copy_from_slice(&content[MAGIC.len()..]));
        let found = reader.u32("format version")?;
        if found != VERSION {
            return Err(IdentityError::Version { found });
        }
        let incarnation = Incarnation(reader.u128("incarnation")?);
        let member = reader.option("membership", |reader| {
            Ok(MemberIdentity {
                cluster: ClusterId(reader.u128("cluster id")?),
                node: NodeId(reader.u64("node id")?),
            })
        })?;
        reader.finish()?;
        Ok(Self { incarnation, member })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faulty::FaultyDisk;

    const MEMBER: MemberIdentity = MemberIdentity { cluster: ClusterId(7), node: NodeId(3) };

    #[test]
    fn empty_disk_has_no_identity() {
        assert!(DiskIdentity::load(&FaultyDisk::new()).unwrap().is_none());
    }

    #[test]
    fn identity_is_replaced_atomically_in_every_crash() {
        for seed in 0..50 {
            let disk = FaultyDisk::new();
            let first = DiskIdentity { incarnation: Incarnation(u128::MAX - 5), member: None };
            first.store(&disk).unwrap();
            let second = DiskIdentity { member: Some(MEMBER), ..first };
            disk.set_operation_limit(Some(seed % 5));
            let stored = second.store(&disk).is_ok();
            disk.crash(seed);
            let loaded = DiskIdentity::load(&disk).unwrap().unwrap();
            assert!(loaded == second || (loaded == first && !stored), "seed {seed}");
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let raw = DiskIdentity { incarnation: Incarnation(99), member: Some(MEMBER) }.encode();
        for bit in 0..raw.len() * 8 {
            let mut flipped = raw.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(DiskIdentity::decode(&flipped), Err(IdentityError::Damaged)), "bit {bit}");
        }
        for length in 0..raw.len() {
            assert!(DiskIdentity::decode(&raw[..length]).is_err());
        }
    }

    #[test]
    fn unknown_version_is_refused() {
        let mut raw = MAGIC.to_vec();
        raw.u32(2);
        raw.u32(crc32c::crc32c(&raw));
        assert!(matches!(DiskIdentity::decode(&raw), Err(IdentityError::Version { found: 2 })));
    }
}
