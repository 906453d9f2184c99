//! Detection of slow disks. A leader with a slow disk transfers its leadership, and a replica with a slow disk does not
//! become the leader again while it is slow.

use std::collections::BTreeMap;

use hcube_core::ids::ReplicaId;
use hcube_core::tree::CollectTree as _;

/// Ticks for which the leader's disk may lag behind the commit index.
const OWN_LAG_TICKS_MAX: u32 = 10;
/// Ticks in a row for which a follower may lag behind. On a busy machine, each one does so now and then.
const FOLLOWER_LAG_TICKS_MAX: u32 = OWN_LAG_TICKS_MAX / 2;
/// Ticks for which a replica counts as slow after it lagged behind.
const SLOW_TICKS: u64 = 100;

/// How far the disks of a shard lag behind, as seen by its leader.
#[derive(Debug, Default)]
pub(crate) struct DiskLag {
    /// The commit index of the previous tick.
    committed: u64,
    /// For how many ticks in a row a replica has lacked entries that were committed a tick earlier.
    lag_ticks: BTreeMap<ReplicaId, u32>,
    /// The last tick at which each other replica had lagged for too long.
    slow: BTreeMap<ReplicaId, u64>,
}

impl DiskLag {
    /// Checks the log index that each replica has on disk, once per tick. Returns whether the leader's disk is too
    /// slow.
    pub fn update(&mut self, own: ReplicaId, matched: &[(ReplicaId, u64)], commit: u64, tick: u64) -> bool {
        let behind = matched.iter().filter(|(_, matched)| *matched < self.committed);
        let longer = |(replica, _): &(ReplicaId, u64)| {
            (*replica, self.lag_ticks.get(replica).map_or(1, |ticks| ticks.saturating_add(1)))
        };
        self.lag_ticks = behind.map(longer).collect_tree();
        for (replica, ticks) in &self.lag_ticks {
            if *replica != own && *ticks >= FOLLOWER_LAG_TICKS_MAX {
                self.slow.insert(*replica, tick);
            }
        }
        self.committed = commit;
        self.lag_ticks.get(&own).is_some_and(|ticks| *ticks >= OWN_LAG_TICKS_MAX)
    }

    /// Begins to count the lag of a replica again.
    pub fn reset(&mut self, replica: ReplicaId) {
        self.lag_ticks.remove(&replica);
    }

    /// Whether a replica lagged behind recently.
    pub fn is_slow(&self, replica: ReplicaId, tick: u64) -> bool {
        self.slow.get(&replica).is_some_and(|seen| tick < seen + SLOW_TICKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: ReplicaId = ReplicaId(1);
    const OTHER: ReplicaId = ReplicaId(2);

    /// The tick at which the leader counts as slow, if its disk is `lag` entries behind and each tick commits ten
    /// entries.
    fn slow_after(lag: u64) -> Option<u64> {
        let mut disk_lag = DiskLag::default();
        (1..100_u64).find(|tick| {
            let commit = tick * 10;
            disk_lag.update(OWN, &[(OWN, commit.saturating_sub(lag)), (OTHER, commit)], commit, *tick)
        })
    }

    #[test]
    fn a_leader_that_lags_less_than_a_tick_is_not_slow() {
        assert_eq!(slow_after(0), None);
        assert_eq!(slow_after(10), None);
    }

    #[test]
    fn a_leader_that_keeps_lagging_is_slow() {
        assert_eq!(slow_after(25), Some(11));
    }

    #[test]
    fn a_follower_that_kept_lagging_counts_as_slow_for_a_while() {
        let mut disk_lag = DiskLag::default();
        for tick in 1..=6 {
            assert!(!disk_lag.is_slow(OTHER, tick));
            disk_lag.update(OWN, &[(OWN, 10), (OTHER, 9)], 10, tick);
        }
        assert!(disk_lag.is_slow(OTHER, 7));
        assert!(!disk_lag.is_slow(OTHER, 6 + SLOW_TICKS));
    }

    #[test]
    fn a_follower_that_lags_now_and_then_is_not_slow() {
        let mut disk_lag = DiskLag::default();
        for tick in 1..100 {
            let matched = if tick % 4 == 0 { tick } else { 0 };
            disk_lag.update(OWN, &[(OWN, tick), (OTHER, matched)], tick, tick);
            assert!(!disk_lag.is_slow(OTHER, tick));
        }
    }
}
