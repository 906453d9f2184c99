//! The file with the signing keys that were fetched last.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::keyring::KeysByIssuer;

/// Reads the keys. A damaged file counts as missing, because the keys can be fetched again.
///
/// # Errors
/// If the file exists, but cannot be read.
pub(super) fn load(path: &Path) -> io::Result<KeysByIssuer> {
    match fs::read(path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(KeysByIssuer::new()),
        Err(error) => Err(error),
    }
}

/// Replaces the file. After a crash, it has the old or the new content.
///
/// # Errors
/// If the directory is not writable.
pub(super) fn save(path: &Path, keys: &KeysByIssuer) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&serde_json::to_vec(keys)?)?;
    file.sync_all()?;
    fs::rename(new, path)
}
