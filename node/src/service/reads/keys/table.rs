//! A map from keys to their last records. It needs about 25 bytes for each key, and grows in small steps, unlike a hash table.

use std::collections::BTreeMap;

use hcube_core::key::KeyDigest;

/// A page with this many rows is split.
const PAGE_ROWS: usize = 256;
const GROWTH_ROWS: usize = 16;
/// Memory of a page beside its rows.
const PAGE_BYTES: usize = 80;
/// They last until the year 2248, and leave 52 bits for the offset.
const TIME_BITS: u32 = 43;
const TIME_MAX_MS: u64 = (1 << TIME_BITS) - 1;

/// The low 96 bits of a number.
type Packed = [u32; 3];
/// A digest and a [`LastRecord`].
type Row = (Packed, Packed);

/// The last record of a key in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastRecord {
    pub offset: u64,
    pub timestamp_ms: u64,
    pub is_tombstone: bool,
}

#[derive(Debug, Default)]
pub(super) struct LastRecords {
    /// Sorted rows, by the lowest digest that they may have.
    pages: BTreeMap<Packed, Vec<Row>>,
    /// Rows that the pages have room for.
    capacity: usize,
}

impl LastRecords {
    pub fn bytes(&self) -> usize {
        self.capacity * size_of::<Row>() + self.pages.len() * PAGE_BYTES
    }

    pub fn get(&self, digest: KeyDigest) -> Option<LastRecord> {
        let key = shorten(digest);
        let (_, page) = self.pages.range(..=key).next_back()?;
        let at = page.binary_search_by_key(&key, |row| row.0).ok()?;
        Some(LastRecord::unpack(page[at].1))
    }

    /// `None` removes the key.
    pub fn set(&mut self, digest: KeyDigest, record: Option<LastRecord>) {
        let key = shorten(digest);
        let page = match self.pages.range_mut(..=key).next_back() {
            Some((_, page)) => page,
            None => self.pages.entry(Packed::default()).or_default(),
        };
        self.capacity -= page.capacity();
        match (page.binary_search_by_key(&key, |row| row.0), record) {
            (Ok(at), Some(record)) => page[at].1 = record.pack(),
            (Ok(at), None) => _ = page.remove(at),
            (Err(at), Some(record)) => {
                if page.len() == page.capacity() {
                    page.reserve_exact(GROWTH_ROWS);
                }
                page.insert(at, (key, record.pack()));
            }
            (Err(_), None) => {}
        }
        let upper = (page.len() >= PAGE_ROWS).then(|| page.split_off(PAGE_ROWS / 2));
        if page.capacity() > page.len() + 2 * GROWTH_ROWS {
            page.shrink_to_fit();
        }
        self.capacity += page.capacity();
        if let Some(upper) = upper {
            self.capacity += upper.capacity();
            self.pages.insert(upper[0].0, upper);
        }
    }

    pub fn retain(&mut self, keeps: impl Fn(LastRecord) -> bool) {
        self.pages.retain(|_, page| {
            page.retain(|row| keeps(LastRecord::unpack(row.1)));
            page.shrink_to_fit();
            !page.is_empty()
        });
        self.capacity = self.pages.values().map(Vec::capacity).sum();
    }
}

impl LastRecord {
    fn pack(self) -> Packed {
        let number = (u128::from(self.offset) << TIME_BITS) | u128::from(self.timestamp_ms.min(TIME_MAX_MS));
        low_bits((number << 1) | u128::from(self.is_tombstone))
    }

    #[expect(clippy::cast_possible_truncation, reason = "the casts select bits")]
    fn unpack([high, middle, low]: Packed) -> Self {
        let number = ((u128::from(high) << 64) | (u128::from(middle) << 32) | u128::from(low)) >> 1;
        Self {
            offset: (number >> TIME_BITS) as u64,
            timestamp_ms: number as u64 & TIME_MAX_MS,
            is_tombstone: low & 1 == 1,
        }
    }
}

fn shorten([high, low]: KeyDigest) -> Packed {
    low_bits((u128::from(high) << 64) | u128::from(low))
}

#[expect(clippy::cast_possible_truncation, reason = "the casts select bits")]
fn low_bits(number: u128) -> Packed {
    [(number >> 64) as u32, (number >> 32) as u32, number as u32]
}

#[cfg(test)]
mod tests {
    use hcube_core::key::KeyHasher;

    use super::*;

    #[test]
    fn the_table_is_a_small_map() {
        let digest = |key: u64| KeyHasher::new(1).digest(&key.to_le_bytes());
        let mut table = LastRecords::default();
        let mut model = BTreeMap::new();
        for keep_from in [40_000 << 36, 49_990 << 36, 0] {
            for step in 0..50_000 {
                let record = LastRecord {
                    offset: step << 36,
                    timestamp_ms: TIME_MAX_MS - step,
                    is_tombstone: step % 3 == 0,
                };
                let record = (step % 11 > 0).then_some(record);
                table.set(digest(step % 30_000), record);
                model.insert(step % 30_000, record.filter(|record| record.offset >= keep_from));
            }
            assert!(table.bytes() < 26 * 30_000, "{}", table.bytes());
            table.retain(|record| record.offset >= keep_from);
            assert!(model.iter().all(|(key, record)| table.get(digest(*key)) == *record));
        }
    }
}
