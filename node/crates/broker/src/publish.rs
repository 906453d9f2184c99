//! Publishing at the leader of a slot.

mod attempts;
mod closing;
pub mod open_batches;
mod slot_time;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::frame::PublishOrder;
use hcube_protocol::request::{Answer, Error, TopicRef};
use hcube_protocol::slot::BatchMetadata;

use self::attempts::AcceptedAttempts;
use self::closing::close_deleted;
use self::slot_time::{TimeReview, correction_due};
use crate::kernel::calls::call::{Blocked, Call};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::proposals::PublishDecision;
use crate::kernel::step::LeaderStep;

#[derive(Debug, Default)]
pub(crate) struct Publishes {
    attempts: AcceptedAttempts,
    time: TimeReview,
}

impl Publishes {
    pub fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        match notice {
            PeerNotice::Elected(_) | PeerNotice::TopicsDeleted => close_deleted(cx, shard),
            PeerNotice::Review => {
                self.time.review_slot_times(cx, shard);
                close_deleted(cx, shard);
            }
            // The leader may have had old metadata.
            PeerNotice::Applied { command: SlotCommand::Open { partition, version }, .. }
                if cx.env.meta.is_topic_deleted(partition.0, *version) =>
            {
                close_deleted(cx, shard)
            }
            // Publishes wait for the new time.
            PeerNotice::Applied { command: SlotCommand::ChangeTime(_), .. } => cx.retry_parked(Some(shard)),
            _ => {}
        }
    }

    /// Decides how to handle a published batch, and returns one that is not in its place to its sender.
    pub fn ordered_publish_step(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        call: &Call,
        topic: &TopicRef,
        partition: u16,
        batch: &Batch,
    ) -> Result<LeaderStep, Blocked> {
        let decide = || publish_step(cx, shard, call, topic, partition, batch);
        let Some(order) = &call.order else { return decide() };
        let term = cx.replicas.ready_term(shard).expect("only a leader appends");
        let out_of_order = || Err(Error::OutOfOrder { leader: cx.env.node, term }.into());
        let has_predecessor =
            self.attempts.has_predecessor(order) || failpoints::is_enabled(Failpoint::PredecessorNotChecked);
        if order.term != term || !has_predecessor {
            return out_of_order();
        }
        match decide()? {
            LeaderStep::Publish { .. } if self.attempts.is_overtaken(order) => out_of_order(),
            step => Ok(step),
        }
    }

    /// Records that a forwarded publish is in the log, so that its successor may follow.
    pub fn accept_attempt(&mut self, order: &PublishOrder) {
        // Only a duplicate can be accepted behind a later attempt.
        if !self.attempts.is_overtaken(order) {
            self.attempts.add(order);
        }
    }
}

fn publish_step(
    cx: &Context<'_>,
    shard: ShardId,
    call: &Call,
    topic: &TopicRef,
    partition: u16,
    batch: &Batch,
) -> Result<LeaderStep, Blocked> {
    if let Some(open) = cx.opening(shard, topic, partition)? {
        return Ok(LeaderStep::First(open));
    }
    // The peer that received the batch knows that all others can read it. This one does not yet.
    let is_too_early = batch.is_kafka() && cx.env.meta.feature_level < feature::KAFKA_BATCHES;
    if is_too_early && !failpoints::is_enabled(Failpoint::KafkaBatchTooEarly) {
        return Err(Blocked::Park);
    }
    // The time is unknown until enough voters have sent their clocks.
    let time_ms = cx.replicas.time_ms(cx.env, shard).ok_or(Blocked::Park)?;
    let replica = &cx.replicas.slots()[&shard];
    if replica.leadership.proposals.changes_time() {
        return Err(Blocked::Park);
    }
    if let Some(change) = correction_due(cx, shard, time_ms) {
        return Ok(LeaderStep::First(SlotCommand::ChangeTime(change)));
    }
    let partition = (topic.id, partition);
    let replicas = voters_count(cx, shard);
    match replica.leadership.proposals.check_batch(
        &replica.slot,
        partition,
        batch,
        time_ms,
        call.may_begin_anywhere(),
    ) {
        // Duplicates of stored batches are acknowledged even if the disk is full.
        PublishDecision::Append { .. } if cx.env.disk_full => Err(Error::DiskFull.into()),
        PublishDecision::Append { base_offset, timestamp_ms } => {
            let command = SlotCommand::Publish {
                partition,
                base_offset,
                timestamp_ms,
                batch: batch.bytes().clone(),
                mark: None,
            };
            let records = batch.records_count();
            let answer = Answer::Published { base_offset, records, timestamp_ms, duplicate: false, replicas };
            Ok(LeaderStep::Publish { command, batch: batch.clone(), answer })
        }
        PublishDecision::Duplicate(original) => Ok(LeaderStep::Answer(duplicate(original, replicas))),
        PublishDecision::DuplicateInFlight(index, original) => {
            let term = replica.leadership.term.expect("only a leader appends");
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

fn voters_count(cx: &Context<'_>, shard: ShardId) -> u16 {
    let count = cx.env.meta.placement_of(shard).map_or(0, |placement| placement.voters.len());
    u16::try_from(count).unwrap_or(u16::MAX)
}

pub(crate) fn registration_step(
    cx: &Context<'_>,
    shard: ShardId,
    command: SlotCommand,
) -> Result<LeaderStep, Blocked> {
    cx.check_space(shard, &command).map(|()| LeaderStep::Propose(command))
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hcube_core::ids::{NodeId, TopicId};
    use hcube_protocol::command::TimeChange;
    use hcube_protocol::{Event, RequestId};

    use super::*;
    use crate::peer::Peer;
    use crate::peer::tests::{TestCluster, batch, call, leader_step, publish};

    type Step = Result<LeaderStep, Blocked>;

    /// The decision of a peer about a batch.
    fn step(peer: &mut Peer, shard: ShardId, topic: &TopicRef, batch: Batch, confirmed: bool) -> Step {
        let mut call = call(publish(topic, batch));
        call.confirmed = confirmed;
        leader_step(peer, shard, call)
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
        let peer = cluster.peer(leader);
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
            let mut step = |confirmed| step(peer, shard, &topic, batch(epoch, sequence, 3), confirmed);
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
        let last = peer.kernel.replicas.shards().indexes(shard).unwrap().last;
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
        let open =
            SlotCommand::Open { partition: (topic.id, 0), version: peer.kernel.env.meta.topics_version() };
        let first = batch(1, 0, 1);
        assert_eq!(step(peer, shard, &topic, first.clone(), false), Ok(LeaderStep::First(open)));
        peer.kernel.env.config.slot_state_bytes_max = 0;
        assert_eq!(step(peer, shard, &topic, first, false), fails(Error::StateFull));
    }

    #[test]
    fn only_the_leader_of_a_known_topic_accepts_batches() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let mut step =
            |node: NodeId, topic: &TopicRef| step(cluster.peer(node), shard, topic, batch(1, 0, 1), false);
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
        let peer = cluster.peer(leader);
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
        Arc::make_mut(&mut peer.kernel.env.meta).feature_level = 1;
        assert_eq!(published(&step(peer, shard, &topic, batch(1, 1, 1), false)), Some((1, false)));
    }
}
