//! The time for timestamps and retention, agreed between peers.
//!
//! A single wall clock can be wrong by days. So peers exchange their clocks, and each shard uses the latest time that a
//! majority of its voters' clocks have reached. If most clocks are correct, this time is never in the future.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Meta;
use hcube_protocol::Now;
use hcube_protocol::slot::SlotStateMachine;

/// Interval at which a peer sends its clock to each peer that it sends Raft messages to.
const SEND_EVERY_MS: u64 = 1_000;
/// A clock that seems to have gone back by at most this much was probably delayed on its way.
const DELAY_MS: u64 = 250;
/// Maximum influence of unknown clocks: if they could change the shard's time by more, the time is unknown.
const TOLERANCE_MS: i64 = 60_000;
/// Without other peers, a clock that jumps ahead by more than this counts as wrong. One hour.
const JUMP_MS: i64 = 3_600_000;
/// Retention by age ignores a jump ahead until the clocks have been steady for this long. One day.
const STEADY_MS: u64 = 86_400_000;
/// The clocks may be wrong for this long after a restart, until they are synchronized. Ten minutes.
pub(crate) const SYNCHRONIZATION_MS: u64 = 600_000;

/// Wall clocks of all peers, as offsets from this peer's monotonic clock in milliseconds.
#[derive(Debug)]
pub(crate) struct Clocks {
    own: SteadyOffset,
    /// The time of the shards that this peer has led.
    shards: BTreeMap<ShardId, SteadyOffset>,
    /// The offset of each peer that has sent its clock. It remains valid while the peer is offline.
    peers: BTreeMap<NodeId, i64>,
    /// When this peer last sent its clock to each peer, in monotonic milliseconds.
    sent_ms: BTreeMap<NodeId, u64>,
}

/// The offset of a clock, and the one to trust after a jump.
#[derive(Debug, Clone, Copy)]
struct SteadyOffset {
    /// The first offset, or the last one that was steady for a day.
    trusted_ms: i64,
    /// The recent offset, and since when it has been the same.
    recent_ms: i64,
    since_ms: u64,
}

impl SteadyOffset {
    fn new(offset_ms: i64, mono_ms: u64) -> Self {
        Self { trusted_ms: offset_ms, recent_ms: offset_ms, since_ms: mono_ms }
    }

    fn is_settled(self, observed_since_ms: u64, mono_ms: u64) -> bool {
        mono_ms >= self.since_ms.max(observed_since_ms) + SYNCHRONIZATION_MS
    }

    fn observe(&mut self, offset_ms: i64, mono_ms: u64) {
        if offset_ms.abs_diff(self.recent_ms) > TOLERANCE_MS.unsigned_abs() {
            (self.recent_ms, self.since_ms) = (offset_ms, mono_ms);
        } else if mono_ms >= self.since_ms + STEADY_MS {
            self.trusted_ms = offset_ms;
        }
    }
}

impl Clocks {
    pub fn new(now: Now) -> Self {
        Self {
            own: SteadyOffset::new(offset_ms(now, now.wall_ms), now.mono_ms),
            shards: BTreeMap::new(),
            peers: BTreeMap::new(),
            sent_ms: BTreeMap::new(),
        }
    }

    /// Handles the wall clock of another peer.
    pub fn received(&mut self, now: Now, from: NodeId, wall_ms: u64) {
        let new = offset_ms(now, wall_ms);
        let known = self.peers.entry(from).or_insert(new);
        // Delays would make the times of slots differ, which order the messages of a key. Small steps back still follow a drift.
        let is_delayed = new < *known && known.abs_diff(new) <= DELAY_MS;
        *known = if is_delayed { *known - 1 } else { new };
    }

    /// Sends the clock again with the next Raft messages, because the remote process may have restarted.
    pub fn link_up(&mut self, node: NodeId) {
        self.sent_ms.remove(&node);
    }

    /// Whether to send the clock to the node now.
    pub fn is_due(&mut self, now: Now, to: NodeId) -> bool {
        let due = self.sent_ms.get(&to).is_none_or(|sent_ms| now.mono_ms >= sent_ms + SEND_EVERY_MS);
        if due {
            self.sent_ms.insert(to, now.mono_ms);
        }
        due
    }

    /// Removes nodes that are no longer members.
    pub fn retain_members(&mut self, meta: &Meta) {
        self.peers.retain(|node, _| meta.members.contains_key(node));
        self.sent_ms.retain(|node, _| meta.members.contains_key(node));
    }

    /// The time of most of these voters' clocks, in milliseconds since 1970. `None` while too few are known.
    pub fn time_ms(
        &self,
        now: Now,
        own: NodeId,
        voters: impl Iterator<Item = Option<NodeId>>,
    ) -> Option<u64> {
        let mut count = 0;
        let offset = |node| {
            if node == own { Some(offset_ms(now, now.wall_ms)) } else { self.peers.get(&node).copied() }
        };
        let known = voters.inspect(|_| count += 1).flatten().filter_map(offset).collect();
        Some(now.mono_ms.saturating_add_signed(agreed_ms(count, known)?))
    }

    /// Whether the time of a shard has had no jump for a while, counted from `since_ms` at the earliest.
    pub fn is_settled(&self, shard: ShardId, since_ms: u64, now: Now) -> bool {
        self.shards.get(&shard).is_some_and(|offset| offset.is_settled(since_ms, now.mono_ms))
    }

    /// Observes this peer's clock.
    pub fn observe(&mut self, now: Now) {
        self.own.observe(offset_ms(now, now.wall_ms), now.mono_ms);
    }

    /// Observes the time of a shard. Returns it without recent jumps ahead.
    pub fn steady_ms(&mut self, now: Now, shard: ShardId, time_ms: u64) -> u64 {
        let (offset_ms, own_ms) = (offset_ms(now, time_ms), self.own.trusted_ms);
        // The clocks of the voters may have jumped before this peer became the leader.
        let first = || SteadyOffset::new(offset_ms.min(own_ms), now.mono_ms);
        let known = self.shards.entry(shard).or_insert_with(first);
        known.observe(offset_ms, now.mono_ms);
        now.mono_ms.saturating_add_signed(offset_ms.min(known.trusted_ms))
    }

    /// How far this peer's clock is ahead of the majority of the known clocks. Without other clocks, how far it has jumped
    /// ahead.
    pub fn ahead_ms(&self, now: Now) -> i64 {
        let own = offset_ms(now, now.wall_ms);
        if self.peers.is_empty() {
            let jumped = own.saturating_sub(self.own.trusted_ms);
            return if jumped > JUMP_MS { jumped } else { 0 };
        }
        let known: Vec<i64> = self.peers.values().copied().chain([own]).collect();
        agreed_ms(known.len(), known).map_or(0, |agreed| own.saturating_sub(agreed))
    }
}

/// When a wait begins that must not end early. Clocks that were stuck on their links for seconds make the agreed time that much too
/// early, until the next ones arrive. So this peer's clock counts instead if it is clearly later, and not wrong by hours.
pub(crate) fn wait_start_ms(now: Now, agreed_ms: u64) -> u64 {
    let ahead_ms = now.wall_ms.saturating_sub(agreed_ms);
    if (2 * DELAY_MS..JUMP_MS.unsigned_abs()).contains(&ahead_ms) { now.wall_ms } else { agreed_ms }
}

/// A time near the end of a pause that ended less than [`SYNCHRONIZATION_MS`] ago, or 0. It may be no pause, but a jump of the
/// clocks. The last record is before this time, and so is a wait that began after that record.
pub(crate) fn before_pause(slot: &SlotStateMachine, time_ms: u64) -> u64 {
    let synchronized_ms = time_ms.saturating_sub(SYNCHRONIZATION_MS);
    let last_ms = slot.last_timestamp_before(synchronized_ms);
    if last_ms > 0 && synchronized_ms - last_ms > TOLERANCE_MS.unsigned_abs() { synchronized_ms } else { 0 }
}

fn offset_ms(now: Now, wall_ms: u64) -> i64 {
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    signed(wall_ms).saturating_sub(signed(now.mono_ms))
}

/// The latest time that a majority of the clocks have reached. `None` if fewer than a majority are known, or if the
/// unknown clocks could change the result by more than [`TOLERANCE_MS`].
fn agreed_ms(clocks: usize, mut known: Vec<i64>) -> Option<i64> {
    let (majority, unknown) = (clocks / 2 + 1, clocks - known.len());
    known.sort_unstable_by(|one, other| other.cmp(one));
    let earliest = *known.get(majority - 1)?;
    let latest = known[majority - 1 - unknown];
    (latest.saturating_sub(earliest) <= TOLERANCE_MS).then_some(earliest)
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_core::record::{Batch, BatchProducer, Record};
    use hcube_protocol::command::SlotCommand;

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const TODAY_MS: u64 = 20_000 * DAY_MS;

    #[test]
    fn a_wait_does_not_begin_in_the_past_after_clocks_have_arrived_late() {
        let now = Now { mono_ms: 8_000, wall_ms: TODAY_MS + 8_000 };
        let mut clocks = Clocks::new(now);
        let voters = [1, 2, 3].map(NodeId);
        voters[1..].iter().for_each(|node| clocks.received(now, *node, TODAY_MS));
        let agreed_ms = clocks.time_ms(now, voters[0], voters.into_iter().map(Some)).unwrap();
        assert_eq!((agreed_ms, wait_start_ms(now, agreed_ms)), (TODAY_MS, now.wall_ms));
        assert_eq!(wait_start_ms(Now { wall_ms: TODAY_MS + DAY_MS, ..now }, agreed_ms), agreed_ms);
    }

    #[test]
    fn the_time_settles_ten_minutes_after_a_jump_or_a_new_leadership() {
        let mut offset = SteadyOffset::new(0, 0);
        assert!(offset.is_settled(0, SYNCHRONIZATION_MS) && !offset.is_settled(1, SYNCHRONIZATION_MS));
        for (offset_ms, at_ms) in [(-9 * DAY_MS.cast_signed(), DAY_MS), (0, 2 * DAY_MS)] {
            offset.observe(offset_ms, at_ms);
            assert!(!offset.is_settled(0, at_ms + 1) && offset.is_settled(0, at_ms + SYNCHRONIZATION_MS));
        }
    }

    fn now(wall_ms: u64) -> Now {
        Now { mono_ms: 5_000, wall_ms }
    }

    #[test]
    fn a_minority_of_wrong_clocks_does_not_change_the_time() {
        const DAY: i64 = 86_400_000;
        assert_eq!(agreed_ms(1, vec![7]), Some(7));
        assert_eq!(agreed_ms(3, vec![0, 5, DAY]), Some(5));
        assert_eq!(agreed_ms(3, vec![0, 5, -DAY]), Some(0));
        assert_eq!(agreed_ms(5, vec![0, DAY, 0, DAY, 0]), Some(0));
    }

    #[test]
    fn the_time_is_unknown_while_it_depends_on_unknown_clocks() {
        const DAY: i64 = 86_400_000;
        assert_eq!(agreed_ms(3, vec![0]), None);
        assert_eq!(agreed_ms(3, vec![0, 5]), Some(0));
        assert_eq!(agreed_ms(3, vec![0, DAY]), None);
        assert_eq!(agreed_ms(5, vec![0, 0, 0, DAY]), Some(0));
        assert_eq!(agreed_ms(5, vec![0, 0, DAY, DAY]), None);
    }

    #[test]
    fn only_the_peer_with_the_wrong_clock_reports_an_offset() {
        let mut wrong = Clocks::new(now(TODAY_MS + DAY_MS));
        let mut right = Clocks::new(now(TODAY_MS));
        for node in [2, 3] {
            wrong.received(now(TODAY_MS + DAY_MS), NodeId(node), TODAY_MS);
        }
        right.received(now(TODAY_MS), NodeId(2), TODAY_MS);
        right.received(now(TODAY_MS), NodeId(1), TODAY_MS + DAY_MS);
        assert_eq!(u64::try_from(wrong.ahead_ms(now(TODAY_MS + DAY_MS))), Ok(DAY_MS));
        assert_eq!(right.ahead_ms(now(TODAY_MS)), 0);
    }

    #[test]
    fn retention_ignores_a_jump_until_the_clocks_are_steady_for_a_day() {
        let mut clocks = Clocks::new(now(TODAY_MS));
        let shard = ShardId(1);
        assert_eq!(clocks.ahead_ms(now(TODAY_MS + 60_000)), 0);
        assert_eq!(clocks.ahead_ms(now(TODAY_MS - DAY_MS)), 0);
        assert_eq!(clocks.steady_ms(now(TODAY_MS), shard, TODAY_MS), TODAY_MS);
        assert_eq!(clocks.steady_ms(now(TODAY_MS), shard, TODAY_MS - DAY_MS), TODAY_MS - DAY_MS);
        for ms in [0, 10_000, DAY_MS - 1, DAY_MS] {
            let now = Now { mono_ms: 5_000 + ms, wall_ms: TODAY_MS + DAY_MS + ms };
            clocks.observe(now);
            let is_steady = ms == DAY_MS;
            let expected_ms = if is_steady { now.wall_ms } else { TODAY_MS + ms };
            assert_eq!(clocks.steady_ms(now, shard, now.wall_ms), expected_ms);
            assert_eq!(clocks.ahead_ms(now) == 0, is_steady);
        }
    }

    #[test]
    fn a_new_leader_ignores_an_earlier_jump() {
        let mut clocks = Clocks::new(now(TODAY_MS));
        assert_eq!(clocks.steady_ms(now(TODAY_MS), ShardId(1), TODAY_MS + DAY_MS), TODAY_MS);
    }

    #[test]
    fn records_before_a_recent_pause_are_kept() {
        const MINUTE_MS: u64 = 60_000;
        let partition = (TopicId(1), 0);
        let mut slot = SlotStateMachine::default();
        slot.apply(1, &SlotCommand::Open { partition, version: 1 });
        // The clocks jump by a day after the second record.
        for (offset, timestamp_ms) in (0..).zip([TODAY_MS, TODAY_MS + MINUTE_MS, TODAY_MS + DAY_MS]) {
            let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap().bytes().clone();
            slot.apply(
                offset + 2,
                &SlotCommand::Publish { partition, base_offset: offset, timestamp_ms, batch, mark: None },
            );
        }
        assert_eq!(before_pause(&slot, TODAY_MS + DAY_MS + MINUTE_MS), TODAY_MS + DAY_MS - 9 * MINUTE_MS);
        assert_eq!(before_pause(&slot, TODAY_MS + DAY_MS + 10 * MINUTE_MS), 0);
        assert_eq!(before_pause(&slot, TODAY_MS + 10 * MINUTE_MS), 0);
    }
}
