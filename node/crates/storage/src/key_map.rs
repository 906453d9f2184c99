//! The last offset of each key, in a fixed amount of memory.

use hcube_core::key::KeyDigest;

/// An empty entry has this offset.
const EMPTY: u64 = u64::MAX;

/// A hash table with linear probing. Unlike those of the standard library, it uses all of the memory that it may have.
#[derive(Debug)]
pub(crate) struct KeyMap {
    entries: Vec<(KeyDigest, u64)>,
    /// How many more keys fit.
    free: usize,
}

impl KeyMap {
    /// A map for this many keys, or as many as fit into the memory, but at least one.
    pub fn new(keys: u64, bytes_max: usize) -> Self {
        let wanted = usize::try_from(keys.saturating_mul(2)).unwrap_or(usize::MAX);
        let entries = wanted.min(bytes_max / size_of::<(KeyDigest, u64)>()).max(2);
        Self { entries: vec![([0; 2], EMPTY); entries], free: entries - entries.div_ceil(10) }
    }

    /// Returns false if the key is new and the map is full.
    pub fn insert(&mut self, key: KeyDigest, offset: u64) -> bool {
        let at = self.find(key);
        if self.entries[at].1 == EMPTY {
            let Some(free) = self.free.checked_sub(1) else { return false };
            self.free = free;
        }
        self.entries[at] = (key, offset);
        true
    }

    pub fn get(&self, key: KeyDigest) -> Option<u64> {
        Some(self.entries[self.find(key)].1).filter(|offset| *offset != EMPTY)
    }

    /// The offsets of all keys, in no order.
    pub fn offsets(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().map(|(_, offset)| *offset).filter(|offset| *offset != EMPTY)
    }

    /// Loads the place of a key into the cache of the processor.
    pub fn prefetch(&self, key: KeyDigest) {
        std::hint::black_box(self.entries[self.home(key)].1);
    }

    fn home(&self, key: KeyDigest) -> usize {
        usize::try_from((u128::from(key[0]) * self.entries.len() as u128) >> 64).expect("below the length")
    }

    /// The entry of the key, or the empty one where it belongs.
    fn find(&self, key: KeyDigest) -> usize {
        let mut at = self.home(key);
        while self.entries[at].1 != EMPTY && self.entries[at].0 != key {
            at = if at + 1 == self.entries.len() { 0 } else { at + 1 };
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_still_updates_its_keys() {
        let mut map = KeyMap::new(1_000, 240);
        let key = |number| [u64::MAX, number];
        assert_eq!((0..20).take_while(|number| map.insert(key(*number), *number)).count(), 9);
        assert!(map.insert(key(8), 50));
        assert_eq!([0, 8, 9].map(|number| map.get(key(number))), [Some(0), Some(50), None]);
    }
}
