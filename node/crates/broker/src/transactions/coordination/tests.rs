//! Tests of whole transactions in a cluster in memory.

use hcube_core::ids::NodeId;
use hcube_core::record::{Batch, Record};
use hcube_protocol::Event;
use hcube_protocol::request::{TopicRef, TransactionalPublish};
use hcube_protocol::transaction::{TransactionAnswer, TransactionRef};

use super::*;
use crate::kernel::Kernel;
use crate::kernel::calls::call::Call;
use crate::peer::tests::{TestCluster, batch, call, leader_step, publish};

const PRODUCER: ProducerEpoch = ProducerEpoch { number: 7, epoch: 0 };

fn id() -> TransactionalId {
    TransactionalId { scope: String::new(), name: "copier".to_owned() }
}

fn transact(cluster: &mut TestCluster, change: TransactionChange) -> Result<Answer, Error> {
    cluster.request(NodeId(1), Request::Transact { id: id(), change }).result
}

fn in_transaction(topic: &TopicRef, batch: Batch, joins: bool) -> Request {
    let transaction = TransactionRef { id: id(), producer: PRODUCER, joins, stamp: None, connection: None };
    let publish =
        TransactionalPublish { topic: topic.clone(), partition: 0, batch, transaction, is_held: false };
    Request::PublishInTransaction(Box::new(publish))
}

fn write(cluster: &mut TestCluster, topic: &TopicRef, sequence: u64, joins: bool) -> Result<Answer, Error> {
    cluster.request(NodeId(1), in_transaction(topic, batch(0, sequence, 1), joins)).result
}

/// A cluster whose only partition has an open transaction with one record.
fn with_open_transaction() -> (TestCluster, TopicRef) {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    transact(
        &mut cluster,
        TransactionChange::Init { timeout_ms: 600_000, current: None, fresh: PRODUCER, sequence: None },
    )
    .unwrap();
    assert_eq!(
        write(&mut cluster, &topic, 0, false),
        Err(TransactionError::InvalidState.into()),
        "it has not joined"
    );
    write(&mut cluster, &topic, 0, true).unwrap();
    (cluster, topic)
}

/// The ends of the partition for hcube's readers, and for those of Kafka.
fn ends(cluster: &TestCluster, topic: &TopicRef) -> (u64, u64) {
    let (shard, leader) = cluster.slot_of(topic);
    let state = cluster.peers[&leader].kernel.replicas.slots()[&shard].slot.partition((topic.id, 0)).unwrap();
    (state.visible_end().0, state.isolated_ends().unwrap().committed)
}

#[test]
fn a_transaction_ends_on_a_full_disk_and_its_producer_reads_its_commit() {
    let (mut cluster, topic) = with_open_transaction();
    assert_eq!(
        cluster.request(NodeId(1), publish(&topic, batch(0, 1, 1))).result,
        Err(TransactionError::InvalidState.into())
    );
    for node in (1..=3).map(NodeId) {
        cluster.event(node, Event::Disk { pressure: Vec::new(), full: true });
    }
    assert_eq!(ends(&cluster, &topic), (0, 0));
    let committed =
        transact(&mut cluster, TransactionChange::Decide { producer: PRODUCER, commits: true, fresh: None });
    assert_eq!(committed, Ok(Answer::Transaction(TransactionAnswer::Producer(PRODUCER))));
    assert_eq!(ends(&cluster, &topic), (1, 2));
}

#[test]
fn a_participant_aborts_a_transaction_that_its_coordinator_has_lost() {
    let (mut cluster, topic) = with_open_transaction();
    (0..300).for_each(|_| cluster.tick());
    assert_eq!(ends(&cluster, &topic), (0, 0), "the coordinator still has it");
    let oldest = cluster.peers[&cluster.slot_of(&topic).1].status().oldest_transaction;
    assert_eq!(oldest.map(|oldest| oldest.id), Some(id()));
    // As after an unsafe recovery.
    let shard = id().slot(2).into();
    let serial = cluster.peers[&NodeId(1)].kernel.replicas.slots()[&shard]
        .slot
        .transactional_ids()
        .get(&id())
        .unwrap()
        .transaction
        .as_ref()
        .unwrap()
        .serial;
    transact(&mut cluster, TransactionChange::Complete { serial }).unwrap();
    cluster.wait_until(|cluster| ends(cluster, &topic) == (0, 2));
}

const ABORT: TransactionChange =
    TransactionChange::Decide { producer: PRODUCER, commits: false, fresh: None };

#[test]
fn a_sequence_of_an_aborted_transaction_does_not_count_for_the_next() {
    let (mut cluster, topic) = with_open_transaction();
    let (shard, leader) = cluster.slot_of(&topic);
    let repeated = in_transaction(&topic, batch(0, 0, 1), false);
    assert_eq!(leader_step(cluster.peer(leader), shard, call(repeated)), Ok(LeaderStep::Confirm));
    let is_duplicate = |result| matches!(result, Ok(Answer::Published { duplicate: true, .. }));
    assert!(is_duplicate(write(&mut cluster, &topic, 0, false)));

    transact(&mut cluster, ABORT).unwrap();
    assert_eq!(write(&mut cluster, &topic, 0, false), Err(TransactionError::InvalidState.into()));
    let participants = vec![Participant { partition: (topic.id, 0), slot: shard.slot().unwrap() }];
    transact(&mut cluster, TransactionChange::Join { producer: PRODUCER, participants }).unwrap();
    for records in [1, 2] {
        let reused = in_transaction(&topic, batch(0, 0, records), false);
        assert_eq!(cluster.request(NodeId(1), reused).result, Err(Error::UnknownProducer));
    }

    write(&mut cluster, &topic, 1, false).unwrap();
    assert_eq!(write(&mut cluster, &topic, 0, false), Err(Error::UnknownProducer));
    assert!(is_duplicate(write(&mut cluster, &topic, 1, false)));
}

/// A replaced leader lacks the transactions that its successor has begun.
#[test]
fn a_participant_without_the_transaction_confirms_its_leadership() {
    let (mut cluster, topic) = with_open_transaction();
    let (shard, leader) = cluster.slot_of(&topic);
    let participant = Participant { partition: (topic.id, 0), slot: shard.slot().unwrap() };
    let end = TransactionEnd { participant, id: id(), serial: Serial { term: 9, index: 9 }, commits: true };
    for (confirmed, expected) in [(false, LeaderStep::Confirm), (true, LeaderStep::Answer(Answer::Done))] {
        assert_eq!(
            leader_step(
                cluster.peer(leader),
                shard,
                Call { confirmed, ..call(Request::EndTransaction(end.clone())) }
            ),
            Ok(expected)
        );
    }
}

#[test]
fn a_tenant_that_holds_too_much_leaves_room_for_others() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("offsets");
    let mut hold = |scope: &str, name: usize, bytes| {
        let id = TransactionalId { scope: scope.to_owned(), name: name.to_string() };
        let change =
            TransactionChange::Init { timeout_ms: 600_000, current: None, fresh: PRODUCER, sequence: None };
        cluster.request(NodeId(1), Request::Transact { id: id.clone(), change }).result?;
        let record = Record { value: vec![0; bytes].into(), ..Record::default() };
        let batch = Batch::build(Default::default(), &[record]).unwrap();
        let transaction =
            TransactionRef { id, producer: PRODUCER, joins: true, stamp: None, connection: None };
        let publish =
            TransactionalPublish { topic: topic.clone(), partition: 0, batch, transaction, is_held: true };
        cluster.request(NodeId(1), Request::PublishInTransaction(Box::new(publish))).result
    };
    for (scope, bytes, count, refusal) in [
        ("large", 700_000, 2, TransactionError::TooLarge),
        ("many", 1, 500, TransactionError::TooManyOpen),
        ("other", 700_000, 2, TransactionError::TooLarge),
    ] {
        (0..count).for_each(|name| assert_eq!(hold(scope, name, bytes), Ok(Answer::Done)));
        assert_eq!(hold(scope, count, bytes), Err(refusal.into()));
    }
}

#[test]
fn a_coordinator_alone_aborts_at_the_timeout_and_its_calls_end_with_its_leadership() {
    let mut kernel = Kernel::sole();
    let mut coordination = Coordination::default();
    let slot = id().slot(2);
    let shard = slot.into();
    let mut run = |kernel: &mut Kernel, notices: Vec<PeerNotice>| {
        notices.iter().for_each(|notice| coordination.notice(&mut kernel.context(), shard, notice))
    };
    for change in [
        TransactionChange::Init { timeout_ms: 500, current: None, fresh: PRODUCER, sequence: None },
        TransactionChange::Join {
            producer: PRODUCER,
            participants: vec![Participant { partition: (TopicId(1), 0), slot }],
        },
    ] {
        let command = change_command(&kernel.context(), shard, &id(), change);
        kernel.replicas.propose_command(shard, &command, None).unwrap();
    }
    for (mono_ms, outcomes) in [(0, 0), (499, 0), (500, 1)] {
        kernel.env.now.mono_ms = mono_ms;
        run(&mut kernel, vec![PeerNotice::Tick]);
        let notices = kernel.commit();
        run(&mut kernel, notices);
        let is_abort = |call: &Call| matches!(&call.request, Request::EndTransaction(end) if !end.commits);
        assert_eq!(kernel.calls.find_all(is_abort).len(), outcomes);
    }
    kernel.set_leadership(shard, None);
    assert_eq!(kernel.calls.len(), 0);
}
