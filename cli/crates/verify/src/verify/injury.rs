//! Damages the files in a data directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use hcube_core::rng::Rng;

const BLOCK_BYTES: u64 = 4096;

/// Kinds of files that may be damaged together. The second set has those with which a peer repairs the first.
pub const TARGETS: [&[&str]; 2] = [
    &["log", "log", "log", "sorted", "sorted", "sorted", "sorted", "identity", "genesis", "addresses.json"],
    &["sorted", "sorted", "sorted", "sorted", "metadata", "scrub", "log/end"],
];

pub fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> Option<&'a T> {
    all.get(rng.below(all.len().max(1) as u64) as usize)
}

/// Damages a file of this kind, and returns how. Fails if there is none, or if its peer has just deleted it.
pub fn injure(
    dir: &Path,
    target: &str,
    is_running: bool,
    may_hit_log: bool,
    rng: &mut Rng,
) -> io::Result<&'static str> {
    let path = pick(rng, &files(&dir.join(target))).ok_or(io::ErrorKind::NotFound)?.clone();
    if is_segment(&path) && !may_hit_log {
        return Err(io::ErrorKind::NotFound.into());
    }
    let file = File::options().read(true).write(true).open(&path)?;
    let length = if is_segment(&path) { settled_bytes(dir, &path, &file)? } else { file.metadata()?.len() };
    let at = rng.below(Some(length).filter(|length| *length > 0).ok_or(io::ErrorKind::NotFound)?);
    match rng.below(8) {
        // A running peer ends when its log is deleted.
        0 if !(is_running && target == "log") => fs::remove_file(path).map(|()| "missing files"),
        1 => file.set_len(at).map(|()| "cut files"),
        2 | 3 => {
            let start = at / BLOCK_BYTES * BLOCK_BYTES;
            file.write_all_at(&vec![0; BLOCK_BYTES.min(length - start) as usize], start)
                .map(|()| "blocks of zeros")
        }
        _ => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            file.write_all_at(&[byte[0] ^ (1 << rng.below(8))], at).map(|()| "flipped bits")
        }
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let paths = entries.flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|suffix| suffix != "tmp")).collect()
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|suffix| suffix == "wal" || suffix == "pinned")
}

/// The written bytes of a segment before the log's end mark. Damage behind it looks like a write that a crash has interrupted.
fn settled_bytes(dir: &Path, path: &Path, file: &File) -> io::Result<u64> {
    let mut segment = [0; 8];
    let mut offset = [0; 4];
    let mark = fs::read(dir.join("log/end"))?;
    let mut position = mark.get(8..).unwrap_or_default();
    io::Read::read_exact(&mut position, &mut segment)?;
    io::Read::read_exact(&mut position, &mut offset)?;
    let number =
        path.file_stem().and_then(|stem| stem.to_str()?.rsplit('-').next()?.parse().ok()).unwrap_or(u64::MAX);
    Ok(match number.cmp(&u64::from_le_bytes(segment)) {
        std::cmp::Ordering::Greater => 0,
        std::cmp::Ordering::Equal => u32::from_le_bytes(offset).into(),
        std::cmp::Ordering::Less => {
            let mut block = [0; BLOCK_BYTES as usize];
            let is_written = |number: &u64| {
                file.read_exact_at(&mut block, number * BLOCK_BYTES).is_ok()
                    && block != [0; BLOCK_BYTES as usize]
            };
            (0..).take_while(is_written).count() as u64 * BLOCK_BYTES
        }
    })
}
