//! Calculates interruptions of publishing from the times of the acknowledgements.

use std::collections::BTreeMap;

use super::history::PartitionKey;

/// Times of the acknowledgements per partition, in milliseconds since the start, in ascending order.
pub type Acks = BTreeMap<PartitionKey, Vec<u64>>;

/// A period without acknowledgements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    pub ms: u64,
    pub key: PartitionKey,
}

/// Returns the longest period without an acknowledgement in any partition between `from` and `until`. A period that
/// started earlier counts from `from`. A period that starts in the window counts to its end, at most to `end`.
pub fn longest(acks: &Acks, from: u64, until: u64, end: u64) -> Option<Outage> {
    let gap = |key: PartitionKey, times: &[u64]| {
        // Earlier acknowledgements are irrelevant.
        let first = times.partition_point(|time| *time < from);
        let mut at = from;
        let mut longest = 0;
        for &time in times[first..].iter().chain([&end]) {
            if at >= until {
                break;
            }
            longest = longest.max(time.saturating_sub(at));
            at = time.max(at);
        }
        Outage { ms: longest, key }
    };
    acks.iter().map(|(key, times)| gap(*key, times)).max_by_key(|outage| outage.ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: PartitionKey = PartitionKey { topic: 0, partition: 0 };
    const B: PartitionKey = PartitionKey { topic: 0, partition: 1 };

    fn acks() -> Acks {
        let steady = (0..100).map(|at| at * 10).collect();
        let stalled = (0..100).map(|at| at * 10).filter(|at| !(300..700).contains(at)).collect();
        Acks::from([(A, steady), (B, stalled)])
    }

    fn ms(from: u64, until: u64) -> u64 {
        longest(&acks(), from, until, 1000).unwrap().ms
    }

    #[test]
    fn the_longest_outage_of_all_partitions_is_returned() {
        assert_eq!(longest(&acks(), 200, 800, 1000), Some(Outage { ms: 410, key: B }));
        assert_eq!(ms(0, 200), 10);
        assert_eq!(ms(800, 990), 10);
    }

    #[test]
    fn an_outage_counts_from_the_start_of_the_window_to_its_end() {
        assert_eq!(ms(400, 500), 300, "starts before and ends after the window");
        assert_eq!(ms(280, 310), 410, "starts within the window");
    }

    #[test]
    fn an_outage_without_end_counts_until_the_end_of_the_run() {
        let dead = Acks::from([(A, vec![0, 10, 20])]);
        assert_eq!(longest(&dead, 10, 100, 1000).unwrap().ms, 980);
        assert_eq!(longest(&Acks::new(), 0, 10, 10), None);
    }
}
