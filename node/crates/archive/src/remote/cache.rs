//! A cache with a limit in bytes.

use std::collections::BTreeMap;

pub(super) struct ByteCache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// The first one goes next.
    order: BTreeMap<u64, K>,
    next: u64,
    bytes: usize,
    bytes_max: usize,
    /// Size of the entries that were read ahead, and not used yet.
    pub ahead_bytes: usize,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    place: u64,
    is_ahead: bool,
}

impl<K: Ord + Copy, V: Clone> ByteCache<K, V> {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
            next: 0,
            bytes: 0,
            bytes_max,
            ahead_bytes: 0,
        }
    }

    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// The entry keeps its place. So what a reader has passed goes before what was read ahead for it.
    pub fn get(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        self.ahead_bytes -= if std::mem::take(&mut entry.is_ahead) { entry.bytes } else { 0 };
        Some(entry.value.clone())
    }

    /// The entry becomes the newest one.
    pub fn renew(&mut self, key: &K) -> Option<V> {
        let Entry { value, bytes, .. } = self.remove(key)?;
        self.insert(*key, value.clone(), bytes, false);
        Some(value)
    }

    pub fn insert(&mut self, key: K, value: V, bytes: usize, is_ahead: bool) {
        self.remove(&key);
        while self.bytes + bytes > self.bytes_max
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.remove(&oldest);
        }
        self.next += 1;
        self.bytes += bytes;
        self.ahead_bytes += if is_ahead { bytes } else { 0 };
        self.order.insert(self.next, key);
        self.entries.insert(key, Entry { value, bytes, place: self.next, is_ahead });
    }

    fn remove(&mut self, key: &K) -> Option<Entry<V>> {
        let entry = self.entries.remove(key)?;
        self.order.remove(&entry.place);
        self.bytes -= entry.bytes;
        self.ahead_bytes -= if entry.is_ahead { entry.bytes } else { 0 };
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entry_goes_unless_it_was_renewed() {
        let mut cache = ByteCache::new(30);
        (1..=3).for_each(|key| cache.insert(key, (), 10, true));
        cache.renew(&1);
        cache.get(&2);
        assert_eq!(cache.ahead_bytes, 10);
        cache.insert(4, (), 20, false);
        assert_eq!([1, 2, 3, 4].map(|key| cache.contains(&key)), [true, false, false, true]);
        assert_eq!(cache.ahead_bytes, 0);
    }
}
