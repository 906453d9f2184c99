//! Access to the bytes of a sorted file in either form.

use std::io;

use super::index::SortedIndex;
use super::{SortedError, SortedFileId};
use crate::disk::{Disk, File};

#[derive(Debug)]
pub(super) enum Content<D: Disk> {
    /// A complete file.
    Complete(D::File),
    /// An index, with batches in pinned segments.
    Index(SortedIndex<D>),
}

impl<D: Disk> Content<D> {
    /// Opens the file in the form that exists.
    pub(super) fn open(disk: &D, id: SortedFileId) -> Result<Self, SortedError> {
        match disk.open(&id.path()) {
            Ok(file) => Ok(Self::Complete(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                SortedIndex::open(disk, id).map(Self::Index)
            }
            Err(source) => Err(SortedError::Io { id, source }),
        }
    }

    /// Number of open file descriptors.
    pub(super) fn open_files(&self) -> usize {
        match self {
            Self::Complete(_) => 1,
            Self::Index(index) => index.open_files(),
        }
    }

    pub(super) fn evict(&self) {
        match self {
            Self::Complete(file) => file.evict(file.len().unwrap_or_default()),
            Self::Index(index) => index.evict(),
        }
    }

    /// Size of the complete file in bytes.
    pub(super) fn len(&self) -> io::Result<u64> {
        match self {
            Self::Complete(file) => file.len(),
            Self::Index(index) => Ok(index.len()),
        }
    }

    /// Fills `buf` from byte `at` of the complete file.
    pub(super) fn read_exact_at(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        match self {
            Self::Complete(file) => file.read_exact_at(buf, at),
            Self::Index(index) => index.read_exact_at(buf, at),
        }
    }
}
