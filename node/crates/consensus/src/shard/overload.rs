//! Longer election timeouts under overload. Elections would only add to it.

use raft::{INVALID_ID, StateRole};

use super::Shard;

/// The first ticks of a timeout always count, so that the leader of a closed link is suspected as early as otherwise.
const FULL_TICKS: usize = 4;
/// Of the others, one in this many counts.
const SLOWDOWN: u64 = 5;

impl Shard {
    /// Call it before a tick. It delays the end of a leadership and of a vote, but no heartbeat.
    pub(super) fn stretch_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let waits = raft.leader_id != INVALID_ID || raft.state == StateRole::Candidate;
        if waits && raft.election_elapsed >= FULL_TICKS && !self.ticks.is_multiple_of(SLOWDOWN) {
            raft.election_elapsed -= 1;
        }
    }
}
