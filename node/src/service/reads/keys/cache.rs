//! Decides which indexes stay in memory. When it is full, each tenant builds one index at a time, so that each build ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use super::index::{IndexId, KeyIndex};

/// Memory of an index beside its keys.
const INDEX_BYTES: usize = 512;
/// A build without progress loses its turn after this time. Clients repeat their requests sooner.
const TURN_TIME: Duration = Duration::from_secs(5);
/// An index that was not used for this long no longer counts for the share of its tenant.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// `None` for clients without a tenant.
type Tenant = Option<Arc<str>>;

#[derive(Debug)]
pub(super) struct IndexCache {
    pub bytes_max: usize,
    entries: BTreeMap<IndexId, Entry>,
    /// The index that a tenant builds while the memory is full, and the time of its last progress.
    turns: BTreeMap<Tenant, (IndexId, Instant)>,
}

#[derive(Debug)]
struct Entry {
    index: Arc<KeyIndex>,
    tenant: Tenant,
    used: Instant,
}

/// Why an index was dropped while it grew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexShortage {
    /// Another index of its tenant has the turn.
    Turn,
    /// The rest of the memory belongs to the request itself, or to the shares of other tenants.
    Limit,
}

impl Entry {
    fn bytes(&self) -> usize {
        INDEX_BYTES + self.index.bytes.load(Relaxed)
    }
}

impl IndexCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: BTreeMap::new(), turns: BTreeMap::new() }
    }

    pub fn open(&mut self, id: IndexId, tenant: Tenant, now: Instant) -> Arc<KeyIndex> {
        let entry = self.entries.entry(id).or_insert_with(|| Entry {
            index: Arc::new(KeyIndex::new(id)),
            tenant,
            used: now,
        });
        entry.used = now;
        Arc::clone(&entry.index)
    }

    /// Whether another index of the same tenant has the turn.
    pub fn must_wait(&self, id: IndexId, now: Instant) -> bool {
        let turn = self.entries.get(&id).and_then(|entry| self.turns.get(&entry.tenant));
        turn.is_some_and(|(holder, progress)| *holder != id && now < *progress + TURN_TIME)
    }

    pub fn end_turn(&mut self, id: IndexId) {
        self.turns.retain(|_, (holder, _)| *holder != id);
    }

    /// Drops indexes until all fit, after this one has grown. Its request also uses the `needed` ones.
    pub fn make_room(
        &mut self,
        id: IndexId,
        needed: &BTreeSet<IndexId>,
        now: Instant,
    ) -> Result<(), IndexShortage> {
        let Some(tenant) = self.entries.get(&id).map(|entry| entry.tenant.clone()) else { return Ok(()) };
        let waits = self.must_wait(id, now);
        let mut bytes: usize = self.entries.values().map(Entry::bytes).sum();
        let holder = self.turns.get(&tenant).map(|(holder, _)| *holder);
        if !waits && (bytes > self.bytes_max || holder == Some(id)) {
            self.turns.insert(tenant.clone(), (id, now));
        }
        if bytes <= self.bytes_max {
            return Ok(());
        }
        let mut active = BTreeMap::<Tenant, usize>::new();
        for entry in self.entries.values().filter(|entry| now < entry.used + IDLE_TIME) {
            *active.entry(entry.tenant.clone()).or_default() += entry.bytes();
        }
        let share = self.bytes_max / active.len().max(1);
        let is_spared = |other: &IndexId| needed.contains(other) || (waits && holder == Some(*other));
        let by_age: BTreeSet<_> = self
            .entries
            .iter()
            .filter(|(other, _)| !is_spared(other))
            .map(|(other, entry)| (entry.used, *other))
            .collect();
        for (used, other) in by_age {
            let entry = &self.entries[&other];
            match active.get_mut(&entry.tenant).filter(|_| entry.tenant != tenant && now < used + IDLE_TIME) {
                Some(taken) if *taken <= share => continue,
                Some(taken) => *taken = taken.saturating_sub(entry.bytes()),
                None => {}
            }
            bytes = bytes.saturating_sub(entry.bytes());
            self.evict(other);
            if bytes <= self.bytes_max {
                return Ok(());
            }
        }
        self.evict(id);
        Err(if waits { IndexShortage::Turn } else { IndexShortage::Limit })
    }

    fn evict(&mut self, id: IndexId) {
        self.end_turn(id);
        if let Some(entry) = self.entries.remove(&id) {
            entry.index.evict();
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;

    use super::*;

    fn id(partition: u16) -> IndexId {
        IndexId { topic: TopicId(1), layout: ("xxh3", 16), partition, has_strays: false }
    }

    fn grow(
        cache: &mut IndexCache,
        partition: u16,
        tenant: &str,
        mib: usize,
        now: Instant,
    ) -> Result<usize, IndexShortage> {
        let before = cache.open(id(partition), Some(tenant.into()), now).bytes.fetch_add(mib << 20, Relaxed);
        let result = cache.make_room(id(partition), &[id(partition)].into(), now);
        assert!(cache.entries.values().map(Entry::bytes).sum::<usize>() <= cache.bytes_max);
        result.map(|()| (before >> 20) + mib)
    }

    #[test]
    fn builds_that_do_not_fit_together_end_one_after_the_other() {
        let mut cache = IndexCache::new(64 << 20);
        let mut now = Instant::now();
        let mut open: Vec<u16> = (0..16).collect();
        let mut steps = 0;
        while !open.is_empty() {
            now += Duration::from_secs(1);
            open.retain(|partition| {
                cache.open(id(*partition), Some("a".into()), now);
                if cache.must_wait(id(*partition), now) {
                    return true;
                }
                steps += 1;
                let is_built = grow(&mut cache, *partition, "a", 1, now) == Ok(50);
                if is_built {
                    cache.end_turn(id(*partition));
                }
                !is_built
            });
            assert!(steps < 16 * 70, "too much work is lost");
        }
    }

    #[test]
    fn a_tenant_keeps_its_share_while_it_reads() {
        let mut cache = IndexCache::new(64 << 20);
        let now = Instant::now();
        assert_eq!(grow(&mut cache, 0, "large", 60, now), Ok(60));
        assert_eq!(grow(&mut cache, 1, "small", 20, now), Ok(20));
        assert_eq!(grow(&mut cache, 0, "large", 60, now), Err(IndexShortage::Limit));
        assert_eq!(grow(&mut cache, 1, "small", 1, now), Ok(21));
        assert_eq!(grow(&mut cache, 0, "large", 60, now + IDLE_TIME), Ok(60));
    }
}
