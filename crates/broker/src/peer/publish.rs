//! Publishing at the leader of a slot.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;

use super::Peer;
use super::call::Blocked;
use super::calls::{Call, CallId};
use super::leader::LeaderStep;
use super::participant::Joining;
use crate::command::SlotCommand;
use crate::proposals::PublishDecision;
use crate::request::{Answer, Error, TopicRef};
use crate::slot::{BatchMetadata, SequenceError};
use crate::transaction::TransactionMark;

impl Peer {
    /// Decides how to handle a published batch, and returns one that is not in its place to its sender.
    pub(super) fn ordered_publish_step(
        &self,
        shard: ShardId,
        call: &Call,
        topic: &TopicRef,
        partition: u16,
        batch: &Batch,
    ) -> Result<LeaderStep, Blocked> {
        let decide = || self.publish_step(shard, call, topic, partition, batch);
        let Some(order) = &call.order else { return decide() };
        let leadership = self.leadership(shard).ok_or(Blocked::Park)?;
        let term = leadership.term.ok_or(Blocked::Park)?;
        let out_of_order = || Err(Error::OutOfOrder { leader: self.node, term }.into());
        let has_predecessor = leadership.attempts.has_predecessor(order)
            || failpoints::is_enabled(Failpoint::PredecessorNotChecked);
        if order.term != term || !has_predecessor {
            return out_of_order();
        }
        match decide()? {
            LeaderStep::Publish { .. } if leadership.attempts.is_overtaken(order) => out_of_order(),
            step => Ok(step),
        }
    }

    /// Records that a forwarded publish is in the log, so that its successor may follow.
    pub(super) fn accept_attempt(&mut self, id: CallId, shard: ShardId) {
        let Some(order) = self.calls.get(id).and_then(|call| call.order) else { return };
        let Some(leadership) = self.leadership_mut(shard) else { return };
        // Only a duplicate can be accepted behind a later attempt.
        if !leadership.attempts.is_overtaken(&order) {
            leadership.attempts.add(&order);
        }
    }

    fn publish_step(
        &self,
        shard: ShardId,
        call: &Call,
        topic: &TopicRef,
        partition: u16,
        batch: &Batch,
    ) -> Result<LeaderStep, Blocked> {
        if let Some(open) = self.opening(shard, topic, partition)? {
            return Ok(LeaderStep::First(open));
        }
        // The peer that received the batch knows that all others can read it. This one does not yet.
        let is_too_early = batch.is_kafka() && self.meta.feature_level < feature::KAFKA_BATCHES;
        if is_too_early && !failpoints::is_enabled(Failpoint::KafkaBatchTooEarly) {
            return Err(Blocked::Park);
        }
        // The time is unknown until enough voters have sent their clocks.
        let time_ms = self.time_ms(shard).ok_or(Blocked::Park)?;
        let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
        if replica.proposals.changes_time() {
            return Err(Blocked::Park);
        }
        if let Some(change) = self.correction_due(shard, time_ms) {
            return Ok(LeaderStep::First(SlotCommand::ChangeTime(change)));
        }
        let partition = (topic.id, partition);
        let replicas = self.voters_count(shard);
        match replica.proposals.check_batch(
            &replica.slot,
            partition,
            batch,
            time_ms,
            call.may_begin_anywhere(),
        ) {
            // Duplicates of stored batches are acknowledged even if the disk is full.
            PublishDecision::Append { .. } if self.disk_full => Err(Error::DiskFull.into()),
            PublishDecision::Append { base_offset, timestamp_ms } => {
                let mark = match self.admit_to_transaction(shard, call, partition, batch)? {
                    Joining::Member(_) => None,
                    Joining::Begins(head) => Some(Box::new(TransactionMark::Begin(head))),
                    Joining::Unknown => return Ok(LeaderStep::Join),
                };
                let command = SlotCommand::Publish {
                    partition,
                    base_offset,
                    timestamp_ms,
                    batch: batch.bytes().clone(),
                    mark,
                };
                if let SlotCommand::Publish { mark: Some(mark), .. } = &command
                    && let TransactionMark::Begin(head) = &**mark
                {
                    self.check_share(shard, &head.id, &command)?;
                }
                let records = batch.records_count();
                let answer =
                    Answer::Published { base_offset, records, timestamp_ms, duplicate: false, replicas };
                Ok(LeaderStep::Publish { command, batch: batch.clone(), answer })
            }
            PublishDecision::Duplicate(original) => Ok(LeaderStep::Answer(duplicate(original, replicas))),
            PublishDecision::DuplicateInFlight(index, original) => {
                let term = replica.leadership.term.ok_or(Blocked::Park)?;
                Ok(LeaderStep::AwaitEntry { index, term, answer: duplicate(original, replicas) })
            }
            // A deposed leader may lack batches that its successor acknowledged. Confirm the leadership before
            // refusing.
            PublishDecision::Refused(_)
                if !call.confirmed && !failpoints::is_enabled(Failpoint::UnconfirmedRefusal) =>
            {
                Ok(LeaderStep::Confirm)
            }
            PublishDecision::Refused(error) => Err(Error::from(error).into()),
            PublishDecision::TooManyProducers => Err(Error::TooManyProducers.into()),
            PublishDecision::Closing => Err(Error::UnknownTopic.into()),
            PublishDecision::NotOpen => Err(Blocked::Park),
        }
    }

    fn voters_count(&self, shard: ShardId) -> u16 {
        let count = self.meta.placement_of(shard).map_or(0, |placement| placement.voters.len());
        u16::try_from(count).unwrap_or(u16::MAX)
    }
}

fn duplicate(original: BatchMetadata, replicas: u16) -> Answer {
    Answer::Published {
        base_offset: original.base_offset,
        records: original.records,
        timestamp_ms: original.timestamp_ms,
        duplicate: true,
        replicas,
    }
}

impl From<SequenceError> for Error {
    fn from(error: SequenceError) -> Self {
        match error {
            SequenceError::Gap { expected } => Self::SequenceGap { expected },
            SequenceError::TooOld => Self::SequenceTooOld,
            SequenceError::Fenced { epoch } => Self::Fenced { epoch },
            SequenceError::UnknownProducer => Self::UnknownProducer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hcube_core::ids::{NodeId, TopicId};

    use super::super::Peer;
    use super::super::tests::{TestCluster, batch, call, publish};
    use super::*;
    use crate::command::TimeChange;
    use crate::{Event, RequestId};

    type Step = Result<LeaderStep, Blocked>;

    /// The decision of a peer about a batch.
    fn step(peer: &Peer, shard: ShardId, topic: &TopicRef, batch: Batch, confirmed: bool) -> Step {
        let mut call = call(publish(topic, batch));
        call.confirmed = confirmed;
        peer.leader_step(shard, &call)
    }

    fn fails(error: Error) -> Step {
        Err(Blocked::Fail(error))
    }

    /// Base offset and `duplicate` of the response to a batch that is appended or stored already.
    fn published(step: &Step) -> Option<(u64, bool)> {
        match step.as_ref().ok()? {
            LeaderStep::Publish { answer, .. }
            | LeaderStep::Answer(answer)
            | LeaderStep::AwaitEntry { answer, .. } => match answer {
                Answer::Published { base_offset, duplicate, replicas: 3, .. } => {
                    Some((*base_offset, *duplicate))
                }
                _ => None,
            },
            _ => None,
        }
    }

    #[test]
    fn the_sequence_decides() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        cluster.request(NodeId(1), publish(&topic, batch(5, 0, 3)));
        let (shard, leader) = cluster.slot_of(&topic);
        let peer = &cluster.peers[&leader];
        for (epoch, sequence, expected) in [(5, 3, (3, false)), (5, 0, (0, true)), (6, 0, (3, false))] {
            let step = step(peer, shard, &topic, batch(epoch, sequence, 3), false);
            assert_eq!(published(&step), Some(expected), "epoch {epoch}, sequence {sequence}: {step:?}");
        }
        // Refusals need a confirmed leadership.
        for (epoch, sequence, error) in [
            (5, 9, Error::SequenceGap { expected: 3 }),
            (5, 1, Error::SequenceTooOld),
            (4, 3, Error::Fenced { epoch: 5 }),
            (6, 3, Error::SequenceGap { expected: 0 }),
        ] {
            let step = |confirmed| step(peer, shard, &topic, batch(epoch, sequence, 3), confirmed);
            assert_eq!(step(false), Ok(LeaderStep::Confirm));
            assert_eq!(step(true), fails(error));
        }
    }

    #[test]
    fn a_retry_of_a_batch_in_flight_waits_for_the_same_entry() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        cluster.request(NodeId(1), publish(&topic, batch(5, 0, 3)));
        let (shard, leader) = cluster.slot_of(&topic);
        let peer = cluster.peers.get_mut(&leader).unwrap();
        let last = peer.shards.indexes(shard).unwrap().last;
        let request = publish(&topic, batch(5, 3, 2));
        peer.handle_event(
            cluster.now,
            Event::Request { id: RequestId(99), request, timeout_ms: 1_000, connection: None },
        );
        let retry = step(peer, shard, &topic, batch(5, 3, 2), false);
        assert!(matches!(retry, Ok(LeaderStep::AwaitEntry { index, .. }) if index == last + 1), "{retry:?}");
        assert_eq!(published(&retry), Some((3, true)));
        let next = step(peer, shard, &topic, batch(5, 5, 1), false);
        assert_eq!(published(&next), Some((5, false)));
    }

    #[test]
    fn a_partition_is_opened_before_its_first_batch() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let peer = cluster.peers.get_mut(&leader).unwrap();
        let open = SlotCommand::Open { partition: (topic.id, 0), version: peer.meta.topics_version() };
        let first = batch(1, 0, 1);
        assert_eq!(step(peer, shard, &topic, first.clone(), false), Ok(LeaderStep::First(open)));
        peer.config.slot_state_bytes_max = 0;
        assert_eq!(step(peer, shard, &topic, first, false), fails(Error::StateFull));
    }

    #[test]
    fn only_the_leader_of_a_known_topic_accepts_batches() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let step =
            |node: NodeId, topic: &TopicRef| step(&cluster.peers[&node], shard, topic, batch(1, 0, 1), false);
        assert_eq!(step(follower, &topic), fails(Error::NotLeader(Some(leader))));
        let deleted = TopicRef { id: TopicId(99), ..topic.clone() };
        assert_eq!(step(leader, &deleted), fails(Error::UnknownTopic));
        // This peer's metadata may lack the topic.
        let newer = TopicRef { version: topic.version + 1, ..deleted };
        assert_eq!(step(leader, &newer), Err(Blocked::Park));
    }

    #[test]
    fn a_full_disk_still_acknowledges_duplicates() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        cluster.request(NodeId(1), publish(&topic, batch(1, 0, 1)));
        let (shard, leader) = cluster.slot_of(&topic);
        cluster.event(leader, Event::Disk { pressure: Vec::new(), full: true });
        let peer = &cluster.peers[&leader];
        assert_eq!(step(peer, shard, &topic, batch(1, 1, 1), false), fails(Error::DiskFull));
        assert_eq!(published(&step(peer, shard, &topic, batch(1, 0, 1), false)), Some((0, true)));
    }

    #[test]
    fn the_time_of_a_slot_is_corrected_before_the_next_batch() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        cluster.request(NodeId(1), publish(&topic, batch(1, 0, 1)));
        let (shard, leader) = cluster.slot_of(&topic);
        // All clocks are set back by an hour.
        cluster.now.wall_ms -= 3_600_000;
        (0..15).for_each(|_| cluster.tick());
        let now_ms = cluster.now.wall_ms;
        let peer = cluster.peers.get_mut(&leader).unwrap();
        let back = SlotCommand::ChangeTime(TimeChange::Back { to_ms: now_ms });
        assert_eq!(step(peer, shard, &topic, batch(1, 1, 1), false), Ok(LeaderStep::First(back)));
        Arc::make_mut(&mut peer.meta).feature_level = 1;
        assert_eq!(published(&step(peer, shard, &topic, batch(1, 1, 1), false)), Some((1, false)));
    }
}
