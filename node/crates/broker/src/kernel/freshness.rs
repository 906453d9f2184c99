//! Which followers may keep readers: those that hear from their leader and do not fall behind it.
//!
//! A follower judges itself by the commit indexes in the messages of its leader. The leader judges its followers more strictly, so
//! it sends no reader to a follower that would send it back.

use std::collections::BTreeMap;

use hcube_consensus::{ELECTION_TICKS, Follower, Indexes};
use hcube_core::ids::ReplicaId;

/// A follower keeps its readers for this many ticks without a message of its leader, or behind it.
const STALE_TICKS: u64 = 2 * ELECTION_TICKS as u64;
/// A leader recommends followers that are at most this many ticks behind.
const RECOMMENDED_TICKS: u64 = STALE_TICKS / 2;
/// They must also have been active within this many ticks.
const INACTIVE_TICKS: u64 = STALE_TICKS / 4;

/// Measures how long a replica needs to reach a commit index. Under load it never has the newest one.
#[derive(Debug, Clone, Copy, Default)]
struct CatchUp {
    /// A commit index that the replica does not have yet, and its tick.
    goal: Option<(u64, u64)>,
    /// The last tick whose commit index the replica is known to have.
    reached_tick: Option<u64>,
}

impl CatchUp {
    fn update(&mut self, index: u64, commit: u64, tick: u64) {
        match self.goal {
            _ if index >= commit => *self = Self { goal: None, reached_tick: Some(tick) },
            Some((goal, _)) if index < goal => {}
            reached => {
                self.reached_tick = reached.map(|(_, tick)| tick).or(self.reached_tick);
                self.goal = Some((commit, tick));
            }
        }
    }

    /// True if the replica is at most half of these ticks behind. False if it is more than all of them behind.
    fn is_within(self, ticks: u64, now: u64) -> bool {
        self.reached_tick.is_some_and(|reached| now <= reached + ticks)
    }
}

/// What a replica knows about its own lag, and as the leader about that of its followers.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The commit index in the last entries or snapshot from a leader.
    pub leader_commit: u64,
    /// The tick of the last message from the shard's leader.
    pub leader_contact_tick: u64,
    own: CatchUp,
    /// With the last tick at which each was active.
    followers: BTreeMap<ReplicaId, (CatchUp, u64)>,
}

impl Freshness {
    /// Call it once per tick. Only a leader has `followers`.
    pub fn update(&mut self, indexes: Indexes, followers: Option<Vec<Follower>>, tick: u64) {
        self.followers.retain(|id, _| followers.iter().flatten().any(|follower| follower.replica == *id));
        if let Some(followers) = followers {
            self.leader_commit = indexes.commit;
            for follower in followers {
                let (catch_up, active_tick) = self.followers.entry(follower.replica).or_default();
                catch_up.update(follower.matched, indexes.commit, tick);
                if follower.active {
                    *active_tick = tick;
                }
            }
        }
        self.own.update(indexes.applied, self.leader_commit, tick);
    }

    pub fn is_fresh(&self, tick: u64) -> bool {
        tick <= self.leader_contact_tick + STALE_TICKS && self.own.is_within(STALE_TICKS, tick)
    }

    pub fn recommends(&self, follower: ReplicaId, tick: u64) -> bool {
        self.followers.get(&follower).is_some_and(|(catch_up, active_tick)| {
            catch_up.is_within(RECOMMENDED_TICKS, tick) && tick <= active_tick + INACTIVE_TICKS
        })
    }
}

#[cfg(test)]
mod tests {
    use hcube_protocol::request::{Pull, StartPosition};
    use hcube_protocol::{Answer, Error, Event, Request};

    use super::*;
    use crate::peer::tests::{TestCluster, batch, publish, pull};

    /// The ticks of a history, and the limit that it is checked with.
    const TICKS: u64 = 8;
    const LIMIT: u64 = 4;

    /// Checks a rule for all histories. In each tick, the leader commits an entry or not, and the replica gets none or one.
    fn holds_for_all_histories(update: impl Fn(&mut CatchUp, u64, u64, u64)) -> bool {
        (0..1u64 << (2 * TICKS)).all(|history| {
            let mut catch_up = CatchUp::default();
            update(&mut catch_up, 0, 0, 0);
            let mut commits = vec![0];
            let mut index = 0;
            let mut lag_max = 0;
            (1..=TICKS).all(|tick| {
                let bits = history >> (2 * (tick - 1));
                let commit = commits[commits.len() - 1] + (bits & 1);
                commits.push(commit);
                index = commit.min(index + (bits >> 1 & 1));
                update(&mut catch_up, index, commit, tick);
                let lag = commits.iter().filter(|commit| **commit > index).count() as u64;
                lag_max = lag_max.max(lag);
                if catch_up.is_within(LIMIT, tick) { lag <= LIMIT } else { lag_max > LIMIT / 2 }
            })
        })
    }

    #[test]
    fn a_replica_is_fresh_with_a_small_lag_and_never_with_a_large_one() {
        assert!(holds_for_all_histories(CatchUp::update));
    }

    #[test]
    fn the_histories_find_deliberate_bugs() {
        let needs_the_newest_index = |catch_up: &mut CatchUp, index, commit, tick| {
            catch_up.goal = None;
            catch_up.update(index, commit, tick);
        };
        assert!(!holds_for_all_histories(needs_the_newest_index));
        let counts_any_goal_as_now = |catch_up: &mut CatchUp, index, commit, tick| {
            catch_up.goal = catch_up.goal.map(|(goal, _)| (goal, tick));
            catch_up.update(index, commit, tick);
        };
        assert!(!holds_for_all_histories(counts_any_goal_as_now));
    }

    #[test]
    fn readers_leave_a_follower_that_hears_its_leader_but_stores_nothing() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        cluster.request(leader, publish(&topic, batch(1, 0, 1))).result.unwrap();
        cluster
            .wait_until(|cluster| cluster.peers[&leader].status().shards[&shard].fresh_followers.len() == 2);
        cluster.tick();
        let poll = cluster.send(follower, Request::Pull(pull(&topic, StartPosition::Offset(1), 9_000)));
        cluster.peers.get_mut(&follower).unwrap().kernel.full_disk_bytes_left = 0;
        cluster.event(follower, Event::Disk { pressure: Default::default(), full: true });
        cluster.request(leader, publish(&topic, batch(1, 1, 1))).result.unwrap();
        cluster.wait_until(|cluster| {
            !cluster.peers[&leader].status().shards[&shard].fresh_followers.contains(&follower)
        });
        assert!(cluster.peers[&follower].status().shards[&shard].is_fresh, "the leader is stricter");
        cluster.wait_until(|cluster| cluster.reply(poll).is_some());
        assert!(
            matches!(cluster.reply(poll), Some(Ok(Answer::Pulled { batches, .. })) if batches.len() == 1)
        );
        assert!(!cluster.peers[&follower].status().shards[&shard].is_fresh);
        cluster.event(follower, Event::Disk { pressure: Default::default(), full: false });
        cluster.wait_until(|cluster| {
            cluster.peers[&leader].status().shards[&shard].fresh_followers.contains(&follower)
        });
        cluster.wait_until(|cluster| cluster.peers[&follower].status().shards[&shard].is_fresh);
    }

    #[test]
    fn the_leader_gives_up_a_silent_follower_before_that_gives_up_itself() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        cluster.wait_until(|cluster| {
            cluster.peers[&leader].status().shards[&shard].fresh_followers.contains(&follower)
        });
        cluster.isolated.insert(follower);
        cluster.wait_until(|cluster| !cluster.peers[&follower].status().shards[&shard].is_fresh);
        assert!(!cluster.peers[&leader].status().shards[&shard].fresh_followers.contains(&follower));
    }

    #[test]
    fn only_the_leader_refuses_an_offset_beyond_a_follower() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, _) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        cluster.request(follower, publish(&topic, batch(1, 0, 1))).result.unwrap();
        cluster.tick();
        for wait_ms in [0, 1, 9_000] {
            let beyond = Pull { may_lag: true, ..pull(&topic, StartPosition::Offset(2), wait_ms) };
            let id = cluster.send(follower, Request::Pull(beyond));
            assert_eq!(cluster.reply(id), None, "the follower may be about to learn of a commit");
            cluster.tick();
            assert!(matches!(cluster.reply(id), Some(Err(Error::OutOfRange { wanted: 2, .. }))), "{wait_ms}");
        }
        let at_end = Pull { may_lag: true, ..pull(&topic, StartPosition::Offset(1), 0) };
        assert_eq!(cluster.request(follower, Request::Pull(at_end)).path.len(), 1);
    }
}
