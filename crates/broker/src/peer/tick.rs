//! Periodic work: timeouts, elections, retention, closing of deleted topics, and leader balancing.

use hcube_core::ids::{ShardId, TopicId};

use super::Peer;
use super::calls::CallState;
use super::staging::STAGING_BYTES_PER_TICK;
use crate::command::SlotCommand;

/// Ticks that a leader has to send a message after its link broke. Then the followers start an election. Longer than
/// the heartbeat interval.
const SUSPECT_TICKS: usize = 3;
/// Ticks after which a leader transfers leadership to the preferred leader, if that replica has caught up.
const LEADER_TRANSFER_TICKS: u64 = 30;
/// Ticks after startup at which preferred leaders start an election in shards without a leader.
const CAMPAIGN_TICKS: u64 = 3;
/// Limit of leadership transfers per tick.
const TRANSFERS_MAX: usize = 8;
/// Entries that the preferred leader may lag behind at the transfer.
const TRANSFER_LAG_MAX: u64 = 64;

impl Peer {
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.shards.tick();
        self.suspect_leaders();
        self.staging_budget_bytes = STAGING_BYTES_PER_TICK;
        self.update_zones();
        self.update_freshness();
        self.expire_calls();
        self.expire_recent_responses();
        self.tick_coordinator();
        self.retry_parked(None);
        if self.ticks == CAMPAIGN_TICKS {
            self.campaign_preferred();
        }
        self.watch_disk_lag();
        self.transfer_to_preferred();
        self.tick_membership();
        self.tick_load();
        self.redirect_stale_polls();
        self.tick_groups();
        self.tick_transactions();
        if self.ticks.is_multiple_of(self.config.retention_ticks) {
            self.apply_retention();
            self.find_due_compactions();
            self.forget_idle_ids();
            self.ask_about_open_transactions();
        }
        self.schedule_merges();
        self.start_next_flush();
        self.advance_compaction();
        self.retry_staging();
    }

    /// Starts elections early if the link to a leader broke. The links of a killed process close at once, so its
    /// followers need not wait for the election timeout. If only the link broke, the leader reconnects and sends
    /// messages before that.
    fn suspect_leaders(&mut self) {
        let is_due = |broken_tick: &u64| broken_tick + SUSPECT_TICKS as u64 <= self.ticks;
        let nodes: Vec<_> =
            self.broken_links.iter().filter(|(_, tick)| is_due(tick)).map(|(node, _)| *node).collect();
        for node in nodes {
            self.broken_links.remove(&node);
            self.shards.suspect_leader(node, SUSPECT_TICKS);
        }
    }

    /// Retries the parked calls of one shard, or all of them.
    pub(super) fn retry_parked(&mut self, shard: Option<ShardId>) {
        for id in self.calls.parked() {
            let Some(call) = self.calls.get(id) else { continue };
            if call.state == CallState::Parked
                && shard.is_none_or(|shard| call.request.shard(&self.meta) == shard)
            {
                self.dispatch(id);
            }
        }
    }

    /// Starts elections for the preferred leaders after startup, so that leaders are balanced from the beginning.
    fn campaign_preferred(&mut self) {
        if self.membership.shutting_down {
            return;
        }
        let ids: Vec<_> = self.shards.ids().collect();
        for shard in ids {
            let preferred = self.meta.placement_of(shard).is_some_and(|p| p.leader == self.node);
            let no_leader = self.shards.role(shard).is_some_and(|role| role.leader.is_none());
            if preferred && no_leader {
                self.shards.campaign(shard);
            }
        }
    }

    /// Transfers leaderships to the preferred leaders that have caught up.
    fn transfer_to_preferred(&mut self) {
        if self.membership.shutting_down {
            return;
        }
        let led: Vec<_> = self.shards.ids().filter(|shard| self.is_ready_leader(*shard)).collect();
        let mut budget = TRANSFERS_MAX;
        for shard in led {
            let since = self.leadership(shard).map_or(self.ticks, |leadership| leadership.since_tick);
            if budget == 0 || self.ticks < since + LEADER_TRANSFER_TICKS || self.shards.is_transferring(shard)
            {
                continue;
            }
            let Some(placement) = self.meta.placement_of(shard) else { continue };
            if placement.leader == self.node {
                continue;
            }
            let Some(preferred) = placement.replica_on(placement.leader) else { continue };
            if !self.shards.conf(shard).is_some_and(|conf| conf.voters.contains(&preferred)) {
                continue;
            }
            if self
                .leadership(shard)
                .is_some_and(|leadership| leadership.disk_lag.is_slow(preferred, self.ticks))
            {
                continue;
            }
            let last = self.shards.indexes(shard).map_or(0, |indexes| indexes.last);
            let caught_up = self.shards.followers(shard).into_iter().any(|follower| {
                follower.replica == preferred
                    && follower.active
                    && follower.matched + TRANSFER_LAG_MAX >= last
            });
            if caught_up && self.links.contains_key(&placement.leader) {
                self.shards.transfer(shard, preferred);
                // Restart the wait time: during a transfer the shard cannot accept proposals, so do not retry at once.
                let ticks = self.ticks;
                if let Some(leadership) = self.leadership_mut(shard) {
                    leadership.since_tick = ticks;
                }
                budget -= 1;
            }
        }
    }

    /// Closes a deleted topic in all slots that this peer leads.
    pub(super) fn topic_deleted(&mut self, topic: TopicId) {
        for shard in self.slots_led() {
            self.close(shard, topic);
        }
        self.retry_parked(None);
    }

    /// Closes deleted topics in all slots that this peer leads. Needed if a proposal was dropped, or if the deletion
    /// was part of a snapshot.
    pub(super) fn close_all_deleted(&mut self) {
        for shard in self.slots_led() {
            self.close_deleted(shard);
        }
    }

    pub(super) fn slots_led(&self) -> Vec<ShardId> {
        self.slots.keys().copied().filter(|shard| self.is_ready_leader(*shard)).collect()
    }

    /// Closes a partition that was just opened if its topic is deleted. The leader may have had old metadata.
    pub(super) fn partition_opened(&mut self, shard: ShardId, topic: TopicId, version: u64) {
        if self.is_ready_leader(shard) && self.meta.is_topic_deleted(topic, version) {
            self.close(shard, topic);
        }
    }

    /// Closes deleted topics that are still open in a slot. At the deletion, the slot may have had no leader, or one
    /// with old metadata.
    pub(super) fn close_deleted(&mut self, shard: ShardId) {
        let Some(replica) = self.slots.get(&shard) else { return };
        let gone: std::collections::BTreeSet<TopicId> = replica
            .slot
            .partitions()
            .filter(|((topic, _), state)| self.meta.is_topic_deleted(*topic, state.opened_version()))
            .map(|((topic, _), _)| topic)
            .collect();
        for topic in gone {
            self.close(shard, topic);
        }
    }

    fn close(&mut self, shard: ShardId, topic: TopicId) {
        let Some(replica) = self.slots.get(&shard) else { return };
        let open =
            replica.slot.partitions().any(|((id, _), _)| id == topic) || replica.proposals.opens(topic);
        if open && !replica.proposals.closes(topic) {
            // If the proposal is dropped, the next run of retention or the next leader repeats it.
            let version = self.meta.topics_version();
            let _dropped = self.propose_command(shard, &SlotCommand::Close { topic, version }, None);
        }
    }
}
