//! Requests of the older protocol that arrive in the next transaction, on a connection that their producer has left.

use kacrab_protocol::generated::{
    AddOffsetsToTxnRequestData, AddOffsetsToTxnResponseData, AddPartitionsToTxnRequestData,
    AddPartitionsToTxnResponseData, AddPartitionsToTxnTopic,
};

use super::*;

impl Transactor {
    /// The same producer on another connection.
    async fn at(&self, cube: &TestHypercube, peer: usize) -> Self {
        let mut client = connect(cube, peer).await;
        client.brokers().await;
        Self { client, ..*self }
    }

    async fn join(&mut self) -> ErrorCode {
        let topic = AddPartitionsToTxnTopic::default().with_name(text("t")).with_partitions(vec![0]);
        let join = AddPartitionsToTxnRequestData::default()
            .with_v3_and_below_transactional_id(text(self.id))
            .with_v3_and_below_producer_id(self.number)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let response = call!(self.client, AddPartitionsToTxn, 3, join, AddPartitionsToTxnResponseData);
        response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code.into()
    }

    async fn join_group(&mut self) -> ErrorCode {
        let join = AddOffsetsToTxnRequestData::default()
            .with_transactional_id(text(self.id))
            .with_producer_id(self.number)
            .with_producer_epoch(self.epoch)
            .with_group_id(text("g"));
        call!(self.client, AddOffsetsToTxn, 3, join, AddOffsetsToTxnResponseData).error_code.into()
    }
}

async fn begin() -> (TestHypercube, Transactor) {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let mut producer = Transactor { version: 3, ..Transactor::start(connect(&cube, 0).await).await.unwrap() };
    assert_eq!(producer.join().await, ErrorCode::None);
    (cube, producer)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_batches_of_an_aborted_transaction_stay_out_of_the_next_one() {
    let (cube, mut producer) = begin().await;
    let mut left = [producer.at(&cube, 0).await, producer.at(&cube, 1).await, producer.at(&cube, 2).await];
    assert_eq!((producer.end(false).await, producer.join().await), (ErrorCode::None, ErrorCode::None));
    for left in &mut left {
        assert_eq!(left.write("t", "before").await, ErrorCode::NotEnoughReplicas);
    }
    assert_eq!(producer.write("t", "committed").await, ErrorCode::NotEnoughReplicas);
    assert_eq!(producer.write("t", "committed").await, ErrorCode::None, "its producer repeats it");
    for left in &mut left {
        assert_eq!(left.write_at("t", "behind", 1).await, ErrorCode::NotEnoughReplicas);
    }
    assert_eq!((producer.end(true).await, producer.join().await), (ErrorCode::None, ErrorCode::None));
    assert_eq!(producer.write_at("t", "next", 1).await, ErrorCode::None, "one repeat is enough");
    assert_eq!(producer.end(true).await, ErrorCode::None);
    cube.pull_at_least(0, "/v1/topics/t/messages?from=earliest", 2).await;
    assert_eq!(values(&cube, "t").await, ["committed", "next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_leaves_the_next_transaction_open() {
    let (cube, mut left) = begin().await;
    let mut producer = left.at(&cube, 1).await;
    assert_eq!(producer.end(true).await, ErrorCode::ConcurrentTransactions);
    assert_eq!(producer.end(true).await, ErrorCode::None);
    assert_eq!(left.at(&cube, 2).await.end(true).await, ErrorCode::None, "a retry after a lost response");
    assert_eq!(
        (producer.join().await, producer.write("t", "open").await),
        (ErrorCode::None, ErrorCode::None)
    );
    let late = [left.end(true).await, left.end(false).await, left.join().await];
    assert_eq!(late, [ErrorCode::ConcurrentTransactions; 3]);
    assert_eq!(producer.write_at("t", "still open", 1).await, ErrorCode::None);
    assert_eq!(producer.at(&cube, 1).await.end(false).await, ErrorCode::None, "this peer knows the stamp");
    assert!(values(&cube, "t").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_succeeds_after_a_refused_join_but_not_after_a_commit_alone() {
    let (cube, mut producer) = begin().await;
    let (mut joining, mut ending) = (producer.at(&cube, 1).await, producer.at(&cube, 2).await);
    assert_eq!(
        (producer.write("t", "committed").await, producer.end(true).await),
        (ErrorCode::None, ErrorCode::None)
    );
    assert_eq!(joining.join().await, ErrorCode::ConcurrentTransactions);
    for (client, expected) in [(&mut ending, ErrorCode::InvalidTxnState), (&mut joining, ErrorCode::None)] {
        let mut code = client.end(false).await;
        if code == ErrorCode::ConcurrentTransactions {
            code = client.end(false).await;
        }
        assert_eq!(code, expected);
    }
    cube.pull_at_least(0, "/v1/topics/t/messages?from=earliest", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_like_kafkajs_gets_only_errors_that_it_repeats_after() {
    let (cube, first) = begin().await;
    let mut producer = Transactor { version: 1, ..first.at(&cube, 1).await };
    assert_eq!((producer.end(false).await, producer.join_group().await), (ErrorCode::None, ErrorCode::None));
    assert_eq!(producer.commit_offset(1, -1).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(producer.commit_offset(1, -1).await, ErrorCode::None);
    assert_eq!(producer.at(&cube, 2).await.end(true).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_do_not_replace_those_of_the_next_transaction() {
    let (cube, mut producer) = begin().await;
    let mut left = producer.at(&cube, 1).await;
    for offset in [1, 2] {
        assert_eq!(producer.join_group().await, ErrorCode::None);
        assert_eq!(producer.commit_offset(offset, -1).await, ErrorCode::None);
        if offset == 2 {
            assert_eq!(left.commit_offset(1, -1).await, ErrorCode::CoordinatorLoadInProgress);
        }
        assert_eq!(producer.end(true).await, ErrorCode::None);
    }
    eventually("the offset is committed", async || {
        (producer.offset(true).await.1 == ErrorCode::None).then_some(())
    })
    .await;
    assert_eq!(producer.offset(true).await, (2, ErrorCode::None));
}
