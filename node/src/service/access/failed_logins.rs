//! Limits the guessing of passwords, in constant memory. Pure: the caller has the clock.
//!
//! Beyond the limit, logins wait for their turn. Refusing them would lock out right passwords while other clients still have the
//! previous one. SCRAM cannot tell that password from a guess, because a new password has a new salt.
//!
//! No limit is for a user alone, because strangers could then lock it out.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Entries of each table. Keys with the same index share a limit.
const ENTRIES: u64 = 2048;
/// Each failure takes this time from two credits, which grow again with the clock.
const COST: Duration = Duration::from_millis(100);
/// The credit of one user from one address, and of all users from one address.
const CREDITS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];
/// Clients give a login up after this time.
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct FailedLogins {
    hasher: RandomState,
    /// When each credit is complete again.
    recovered: [Vec<Option<Instant>>; 2],
    /// The hashes of users and addresses that have logged in. Failures of others behind the same proxy do not limit them.
    proven: Vec<u64>,
}

/// The permission to check one password.
#[derive(Debug)]
pub(crate) struct LoginTurn {
    /// The check may begin after this time.
    pub wait: Duration,
    pair: u64,
    /// The entry that has paid, for each table.
    charged: Vec<usize>,
}

impl Default for FailedLogins {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            recovered: CREDITS.map(|_| vec![None; ENTRIES as usize]),
            proven: vec![0; ENTRIES as usize],
        }
    }
}

impl FailedLogins {
    /// Counts a login as a failure, until [`Self::succeeded`]. `None` if too many logins wait.
    pub fn reserve(&mut self, address: IpAddr, user: &str, now: Instant) -> Option<LoginTurn> {
        // One machine usually has a whole IPv6 network.
        let network = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 64,
            IpAddr::V6(address) => address.to_bits() >> 64,
        };
        let pair = self.hasher.hash_one((network, user));
        let mut charged = vec![index(pair)];
        if self.proven[index(pair)] != pair {
            charged.push(index(self.hasher.hash_one(network)));
        }
        let after = |recovered: Option<Instant>| recovered.unwrap_or(now).max(now) + COST;
        let waits = charged.iter().zip(&self.recovered).zip(CREDITS);
        let waits =
            waits.map(|((at, table), credit)| after(table[*at]).saturating_duration_since(now + credit));
        let wait = waits.max().filter(|wait| *wait <= WAIT_MAX)?;
        for (at, table) in charged.iter().zip(&mut self.recovered) {
            table[*at] = Some(after(table[*at]));
        }
        Some(LoginTurn { wait, pair, charged })
    }

    /// Returns the credit of a login whose password was right.
    pub fn succeeded(&mut self, turn: &LoginTurn) {
        self.proven[index(turn.pair)] = turn.pair;
        for (at, table) in turn.charged.iter().zip(&mut self.recovered) {
            table[*at] = table[*at].and_then(|recovered| recovered.checked_sub(COST));
        }
    }
}

fn index(hash: u64) -> usize {
    (hash % ENTRIES) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// The waits of those among many guesses that are checked, in milliseconds.
    fn guesses(logins: &mut FailedLogins, now: Instant, user: fn(u32) -> String) -> Vec<u128> {
        let turns = (0..500).filter_map(|number| logins.reserve(ADDRESS, &user(number), now));
        turns.map(|turn| turn.wait.as_millis()).collect()
    }

    #[test]
    fn a_user_has_ten_guesses_and_then_ten_a_second() {
        let mut logins = FailedLogins::default();
        let start = Instant::now();
        let expected: Vec<u128> = [0; 10].into_iter().chain((100..=10_000).step_by(100)).collect();
        assert_eq!(guesses(&mut logins, start, |_| "a".into()), expected);
        let checked = [0, 3, 1000]
            .map(|seconds| guesses(&mut logins, start + Duration::from_secs(seconds), |_| "a".into()).len());
        assert_eq!(checked, [0, 30, 110]);
    }

    #[test]
    fn guessing_names_does_not_delay_a_user_that_has_logged_in() {
        let mut logins = FailedLogins::default();
        let now = Instant::now();
        let log_in = |logins: &mut FailedLogins, user| {
            logins.reserve(ADDRESS, user, now).inspect(|turn| logins.succeeded(turn)).map(|turn| turn.wait)
        };
        assert!((0..500).all(|_| log_in(&mut logins, "a") == Some(Duration::ZERO)));
        assert_eq!(guesses(&mut logins, now, |number| number.to_string()).len(), 200);
        assert_eq!([log_in(&mut logins, "a"), log_in(&mut logins, "b")], [Some(Duration::ZERO), None]);
    }
}
