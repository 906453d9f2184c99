//! A value that a compaction has removed leaves all files of all peers.

use std::collections::BTreeSet;

use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::disk::{Disk as _, File as _};

/// Each value begins with this text. A unique name of digits and spaces follows, and then a full stop.
pub(crate) const VALUE_START: &str = "value ";

/// The names of the values in these bytes.
pub(crate) fn names(bytes: &[u8]) -> impl Iterator<Item = String> {
    (0..bytes.len()).filter_map(|at| {
        let rest = bytes[at..].strip_prefix(VALUE_START.as_bytes())?;
        let end = rest.iter().position(|byte| !byte.is_ascii_digit() && *byte != b' ')?;
        (rest[end] == b'.').then(|| String::from_utf8_lossy(&rest[..end]).into_owned())
    })
}

/// The path of a file that has one of these values, and its name.
pub(crate) fn find(disk: &FaultyDisk, removed: &BTreeSet<String>) -> Option<(String, String)> {
    disk.files().into_iter().find_map(|(path, bytes)| {
        let mut content = vec![0; usize::try_from(bytes).expect("small")];
        // A read error may remain among bytes that are not in use.
        let file = disk.open(&path).expect("it is listed");
        (0..)
            .step_by(512)
            .zip(content.chunks_mut(512))
            .for_each(|(at, block)| _ = file.read_exact_at(block, at));
        let name = names(&content).find(|name| removed.contains(name))?;
        Some((path, name))
    })
}
