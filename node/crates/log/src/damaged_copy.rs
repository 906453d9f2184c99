//! Restores bytes from several copies that are damaged in different places. A checksum decides which combination is right.

use std::ops::Range;

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use serde::{Deserialize, Serialize};

/// Limits of the search: combinations, and their bytes. Each combination passes a crc32c by chance once in 2^32 times.
const TRIES_MAX: usize = 256;
const TRIED_BYTES_MAX: usize = 256 << 20;
/// Differences that are at most this many bytes apart count as one place. Zeros and garbage agree with the truth here and there.
const DISTANCES: [usize; 2] = [64, 0];

/// The data of a log entry whose frame has a valid header, but a wrong checksum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedEntry {
    pub data: Bytes,
    pub(crate) header_crc: u32,
    pub(crate) frame_crc: u32,
}

impl DamagedEntry {
    /// Whether this frame was written with these data.
    pub fn had(&self, data: &[u8]) -> bool {
        let padding = &[0; crate::frame::ALIGNMENT]
            [..data.len().next_multiple_of(crate::frame::ALIGNMENT) - data.len()];
        [data, padding].into_iter().fold(self.header_crc, crc32c::crc32c_append) == self.frame_crc
    }
}

/// Combines copies of the same length. In each place where they differ, it tries the majority first, and then each copy.
pub fn combine_copies(copies: &[&[u8]], is_right: impl Fn(&Bytes) -> bool) -> Option<Bytes> {
    let length = copies.first()?.len();
    if copies.iter().any(|copy| copy.len() != length) || failpoints::is_enabled(Failpoint::CopiesNotCombined)
    {
        return None;
    }
    let differing: Vec<usize> =
        (0..length).filter(|at| copies.iter().any(|copy| copy[*at] != copies[0][*at])).collect();
    let mut voted = copies[0].to_vec();
    for at in differing.iter().copied() {
        // Zeros are the most common damage.
        let votes = |byte: &u8| (*byte != 0, copies.iter().filter(|copy| copy[at] == *byte).count());
        voted[at] = copies.iter().map(|copy| copy[at]).max_by_key(votes).unwrap_or_default();
    }
    let tries = TRIES_MAX.min(TRIED_BYTES_MAX / length.max(1));
    DISTANCES.into_iter().find_map(|distance| {
        let places = differing.chunk_by(|one, next| next - one <= distance);
        let places: Vec<_> = places.map(|bytes| bytes[0]..bytes[bytes.len() - 1] + 1).collect();
        combinations(&voted, copies, &places).take(tries).find(&is_right)
    })
}

/// The first one is `voted` itself.
fn combinations<'c>(
    voted: &'c [u8],
    copies: &'c [&[u8]],
    places: &'c [Range<usize>],
) -> impl Iterator<Item = Bytes> {
    let versions = move |place: &Range<usize>| {
        let mut versions = vec![&voted[place.clone()]];
        for version in copies.iter().map(|copy| &copy[place.clone()]) {
            if !versions.contains(&version) {
                versions.push(version);
            }
        }
        versions
    };
    let versions: Vec<_> = places.iter().take(TRIES_MAX).map(versions).collect();
    let count = versions.iter().fold(1_usize, |count, versions| count.saturating_mul(versions.len()));
    (0..count).map(move |mut number| {
        let mut bytes = voted.to_vec();
        for (place, versions) in places.iter().zip(&versions) {
            bytes[place.clone()].copy_from_slice(versions[number % versions.len()]);
            number /= versions.len();
        }
        bytes.into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn original() -> Vec<u8> {
        (0..4_000_u32).map(|at| (at * at % 7) as u8).collect()
    }

    fn damaged(damage: impl Fn(&mut [u8])) -> Vec<u8> {
        let mut copy = original();
        damage(&mut copy);
        copy
    }

    fn is_restored(copies: &[Vec<u8>]) -> bool {
        let copies: Vec<_> = copies.iter().map(Vec::as_slice).collect();
        combine_copies(&copies, |bytes| *bytes == original()).is_some()
    }

    #[test]
    fn two_copies_with_flipped_bits_restore_each_other() {
        for distance in [1, 2, 100] {
            assert!(is_restored(&[damaged(|copy| copy[7] ^= 1), damaged(|copy| copy[7 + distance] ^= 4)]));
        }
    }

    #[test]
    fn one_good_copy_of_each_byte_is_enough() {
        let garbage = damaged(|copy| copy[3_000..3_500].fill(9));
        assert!(is_restored(&[
            damaged(|copy| copy[..2_000].fill(0)),
            damaged(|copy| copy[500..2_500].fill(0)),
            garbage
        ]));
    }

    #[test]
    fn the_same_damage_in_all_copies_stays() {
        assert!(!is_restored(&[damaged(|copy| copy[7] ^= 1), damaged(|copy| copy[7] ^= 1)]));
    }
}
