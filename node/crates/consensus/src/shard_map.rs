//! A map for the replicas of a peer, which each message and each tick looks up many times.

use std::ops::Index;

use hcube_core::ids::ShardId;

/// Like a `BTreeMap`, with look-ups in constant time. It needs a word of memory for each shard up to the greatest one inserted.
#[derive(Debug)]
pub struct ShardMap<T> {
    /// In order.
    ids: Vec<ShardId>,
    values: Vec<Option<Box<T>>>,
}

impl<T> Default for ShardMap<T> {
    fn default() -> Self {
        Self { ids: Vec::new(), values: Vec::new() }
    }
}

impl<T> ShardMap<T> {
    /// The value of a shard.
    #[must_use]
    pub fn get(&self, shard: &ShardId) -> Option<&T> {
        self.values.get(shard.0 as usize)?.as_deref()
    }

    /// The value of a shard, to change it.
    pub fn get_mut(&mut self, shard: &ShardId) -> Option<&mut T> {
        self.values.get_mut(shard.0 as usize)?.as_deref_mut()
    }

    /// Whether a shard has a value.
    #[must_use]
    pub fn contains_key(&self, shard: &ShardId) -> bool {
        self.get(shard).is_some()
    }

    /// Returns the previous value.
    pub fn insert(&mut self, shard: ShardId, value: T) -> Option<T> {
        if let Err(at) = self.ids.binary_search(&shard) {
            self.ids.insert(at, shard);
        }
        self.values.resize_with(self.values.len().max(shard.0 as usize + 1), || None);
        self.values[shard.0 as usize].replace(Box::new(value)).map(|before| *before)
    }

    /// Returns the value.
    pub fn remove(&mut self, shard: &ShardId) -> Option<T> {
        self.ids.remove(self.ids.binary_search(shard).ok()?);
        self.values[shard.0 as usize].take().map(|before| *before)
    }

    /// The shards in order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &ShardId> {
        self.ids.iter()
    }

    /// The values in the order of their shards.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.values.iter().filter_map(Option::as_deref)
    }

    /// Like [`Self::values`], to change them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// The shards in order, with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&ShardId, &T)> {
        self.keys().zip(self.values())
    }

    /// Like [`Self::iter`], to change the values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&ShardId, &mut T)> {
        self.ids.iter().zip(self.values.iter_mut().filter_map(Option::as_deref_mut))
    }
}

impl<T> Index<&ShardId> for ShardMap<T> {
    type Output = T;

    fn index(&self, shard: &ShardId) -> &T {
        self.get(shard).expect("the shard has a value")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hcube_core::rng::Rng;

    use super::*;

    #[test]
    fn it_behaves_like_a_tree() {
        let mut rng = Rng::new(1);
        let mut map = ShardMap::default();
        let mut tree = BTreeMap::new();
        for value in 0..500 {
            let shard = ShardId(rng.below(20) as u32);
            assert_eq!(map.get(&shard), tree.get(&shard));
            match rng.below(2) {
                0 => assert_eq!(map.insert(shard, value), tree.insert(shard, value)),
                _ => assert_eq!(map.remove(&shard), tree.remove(&shard)),
            }
            assert!(map.iter().eq(&tree) && map.iter_mut().eq(&mut tree));
        }
    }
}
