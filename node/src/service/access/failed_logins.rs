//! Limits the guessing of passwords, in constant memory. Pure: the caller has the clock.
//!
//! No limit is for a user alone, because strangers could then lock it out.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Entries of each table. Keys with the same index share a limit.
const ENTRIES: u64 = 2048;
/// Each failure takes time from this credit, which grows again with the clock.
const CREDIT: Duration = Duration::from_secs(10);
/// The cost for one user from one address, and for all users from one address.
const COSTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(100)];

#[derive(Debug)]
pub(crate) struct FailedLogins {
    hasher: RandomState,
    /// When each credit is complete again.
    recovered: [Vec<Option<Instant>>; 2],
    /// The hashes of users and addresses that have logged in. Failures of others behind the same proxy do not limit them.
    proven: Vec<u64>,
}

impl Default for FailedLogins {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            recovered: COSTS.map(|_| vec![None; ENTRIES as usize]),
            proven: vec![0; ENTRIES as usize],
        }
    }
}

impl FailedLogins {
    /// Calls `verify` and counts its result. Beyond a limit, returns `None` without calling it.
    pub fn attempt<T, E>(
        &mut self,
        address: IpAddr,
        user: &str,
        now: Instant,
        verify: impl FnOnce() -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        // One machine usually has a whole IPv6 network.
        let network = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 64,
            IpAddr::V6(address) => address.to_bits() >> 64,
        };
        let pair = self.hasher.hash_one((network, user));
        let at = [pair, self.hasher.hash_one(network)].map(|hash| (hash % ENTRIES) as usize);
        let after =
            [0, 1].map(|table| self.recovered[table][at[table]].unwrap_or(now).max(now) + COSTS[table]);
        if after[0] > now + CREDIT || after[1] > now + CREDIT && self.proven[at[0]] != pair {
            return None;
        }
        let verified = verify();
        if verified.is_ok() {
            self.proven[at[0]] = pair;
        } else {
            for table in [0, 1] {
                self.recovered[table][at[table]] = Some(after[table].min(now + CREDIT));
            }
        }
        Some(verified)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn guesses(logins: &mut FailedLogins, now: Instant, user: fn(u32) -> String) -> usize {
        (0..500)
            .filter_map(|number| logins.attempt(ADDRESS, &user(number), now, || Err::<(), ()>(())))
            .count()
    }

    #[test]
    fn a_user_has_ten_guesses_and_then_one_a_second() {
        let mut logins = FailedLogins::default();
        let start = Instant::now();
        let checked = [0, 0, 3, 1000]
            .map(|seconds| guesses(&mut logins, start + Duration::from_secs(seconds), |_| "a".into()));
        assert_eq!(checked, [10, 0, 3, 10]);
    }

    #[test]
    fn guessing_names_does_not_lock_out_a_user_that_has_logged_in() {
        let mut logins = FailedLogins::default();
        let now = Instant::now();
        let log_in = |logins: &mut FailedLogins, user| {
            logins.attempt(ADDRESS, user, now, || Ok::<(), ()>(())).is_some()
        };
        assert!((0..500).all(|_| log_in(&mut logins, "a")));
        assert_eq!(guesses(&mut logins, now, |number| number.to_string()), 100);
        assert_eq!([log_in(&mut logins, "a"), log_in(&mut logins, "b")], [true, false]);
    }
}
