//! Derives the fault schedule from a seed.

use std::collections::BTreeSet;

use hcube_core::ids::Vertex;
use hcube_core::rng::Rng;

/// Time before the first fault, as a baseline.
pub const WARM_UP_MS: u64 = 2_000;
/// Minimum and maximum duration of a fault.
const FAULT_MS: (u64, u64) = (1_500, 4_000);
/// Minimum and maximum time between two faults.
const PAUSE_MS: (u64, u64) = (1_500, 3_000);
/// Minimum time after the last fault.
const COOL_DOWN_MS: u64 = 1_000;

/// The kinds of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FaultKinds {
    pub kill: bool,
    pub pause: bool,
    pub partition: bool,
    pub wipe: bool,
}

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Kill one peer and restart it.
    Kill,
    /// Kill all peers at once and restart them.
    KillAll,
    /// Suspend one peer and resume it.
    Pause,
    /// Cut one direction between two peers.
    SeverOneWay,
    /// Cut both directions between two peers.
    SeverPair,
    /// Cut one peer from all others.
    Isolate,
    /// Cut a minority from the rest.
    Split,
    /// Stall all connections of one peer without closing them.
    Stall,
    /// Kill one peer, delete its data, and restart it.
    Wipe,
}

/// A fault with its time and its random targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduledFault {
    /// Start in milliseconds since the beginning. A fault starts later if the previous one takes longer.
    pub at_ms: u64,
    /// Duration.
    pub duration_ms: u64,
    pub fault: Fault,
    /// Random numbers for [`ScheduledFault::targets`].
    random: [u64; 2],
}

impl ScheduledFault {
    /// Selects two different peers, or the same one twice if there is only one.
    pub fn targets(&self, peers: &[Vertex]) -> Option<(Vertex, Vertex)> {
        let [first, second] = self.random.map(|number| usize::try_from(number % (1 << 31)).unwrap_or(0));
        let first = first.checked_rem(peers.len())?;
        let second = match peers.len() {
            1 => first,
            count => (first + 1 + second % (count - 1)) % count,
        };
        Some((peers[first], peers[second]))
    }

    /// Selects the largest minority, starting with the first target.
    pub fn minority(&self, peers: &[Vertex]) -> BTreeSet<Vertex> {
        let Some((first, _)) = self.targets(peers) else { return BTreeSet::new() };
        let from = peers.iter().position(|vertex| *vertex == first).unwrap_or(0);
        peers.iter().cycle().skip(from).take(peers.len().saturating_sub(1) / 2).copied().collect()
    }
}

/// The faults of a run, in random order. No fault is repeated before all others were used.
pub fn faults(seed: u64, kinds: FaultKinds, duration_ms: u64) -> Vec<ScheduledFault> {
    let enabled = enabled_faults(kinds);
    let mut rng = Rng::new(seed);
    let (mut faults, mut remaining, mut at_ms) = (Vec::new(), Vec::new(), WARM_UP_MS);
    loop {
        if remaining.is_empty() {
            remaining.clone_from(&enabled);
        }
        if remaining.is_empty() {
            return faults;
        }
        let index = usize::try_from(rng.below(remaining.len() as u64)).unwrap_or(0);
        let fault = remaining.swap_remove(index);
        let hold_ms = within(&mut rng, FAULT_MS);
        if at_ms + hold_ms + COOL_DOWN_MS > duration_ms {
            return faults;
        }
        faults.push(ScheduledFault {
            at_ms,
            duration_ms: hold_ms,
            fault,
            random: [rng.next_u64(), rng.next_u64()],
        });
        at_ms += hold_ms + within(&mut rng, PAUSE_MS);
    }
}

/// A random number between both bounds, which are included.
pub fn within(rng: &mut Rng, (min, max): (u64, u64)) -> u64 {
    min + rng.below(max - min + 1)
}

fn enabled_faults(kinds: FaultKinds) -> Vec<Fault> {
    let FaultKinds { kill, pause, partition, wipe } = kinds;
    let only_if = |enabled: bool, faults: &'static [Fault]| if enabled { faults } else { &[] };
    [
        only_if(kill, &[Fault::Kill, Fault::Kill, Fault::KillAll]),
        only_if(pause, &[Fault::Pause]),
        only_if(
            partition,
            &[Fault::SeverOneWay, Fault::SeverPair, Fault::Isolate, Fault::Split, Fault::Stall],
        ),
        only_if(wipe, &[Fault::Wipe]),
    ]
    .concat()
}

/// The steps from the minimum to the maximum number of peers and back.
pub fn sizes(min: u16, max: u16) -> Vec<u16> {
    (min + 1..=max).chain((min..max).rev()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: FaultKinds = FaultKinds { kill: true, pause: true, partition: true, wipe: true };

    #[test]
    fn the_schedule_depends_only_on_the_seed() {
        let of = |seed| faults(seed, ALL, 120_000);
        assert_eq!(of(7), of(7));
        assert_ne!(of(7), of(8));
    }

    #[test]
    fn faults_do_not_overlap_and_end_before_the_run() {
        for seed in 0..50 {
            let faults = faults(seed, ALL, 60_000);
            assert!(faults.len() >= 8, "{} faults", faults.len());
            for pair in faults.windows(2) {
                assert!(pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms);
            }
            assert!(faults.iter().all(|fault| fault.at_ms + fault.duration_ms <= 59_000));
        }
    }

    #[test]
    fn all_faults_are_used_before_any_is_repeated() {
        let first: BTreeSet<Fault> =
            faults(3, ALL, 600_000).iter().take(10).map(|fault| fault.fault).collect();
        assert_eq!(first.len(), 9, "kill is scheduled twice");
        let pauses = faults(3, FaultKinds { pause: true, ..FaultKinds::default() }, 60_000);
        assert!(pauses.iter().all(|fault| fault.fault == Fault::Pause) && !pauses.is_empty());
        assert!(faults(3, FaultKinds::default(), 60_000).is_empty());
    }

    #[test]
    fn targets_differ_and_a_minority_is_less_than_half() {
        for fault in faults(5, ALL, 120_000) {
            for count in 1..9u16 {
                let peers: Vec<Vertex> = (0..count).map(Vertex).collect();
                let (first, second) = fault.targets(&peers).unwrap();
                assert_eq!(first == second, count == 1);
                let minority = fault.minority(&peers);
                assert!(2 * minority.len() < peers.len());
                assert_eq!(minority.len(), usize::from(count - 1) / 2);
            }
            assert_eq!(fault.targets(&[]), None);
        }
    }

    #[test]
    fn the_number_of_peers_rises_and_falls_in_steps_of_one() {
        assert_eq!(sizes(3, 6), [4, 5, 6, 5, 4, 3]);
    }
}
