//! Tests of consumer groups: requests, renewals, redelivery, lost acknowledgements, shutdown.

use std::time::Duration;

use hcube_client::api::groups::{GroupAcks, PullGroup, PutGroup, ResetGroup, SelectDead};
use hcube_client::api::messages::Start;
use hcube_client::api::{Code, Problem};
use hcube_client::{Client, GroupConsumer, GroupMessage, Name};
use hcube_core::consumer_group::GroupOrder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::consumer::publish;
use super::proxies::{InjectedFault, ProxiedHypercube, topic};
use crate::harness::eventually;

const PULL: &str = "POST /v1/topics/quakes/groups/billing/pull";
const ORDERS: [GroupOrder; 2] = [GroupOrder::Partition, GroupOrder::None];

fn billing() -> Name {
    "billing".parse().unwrap()
}

/// Creates the group with short leases and without delays after failures.
async fn create(client: &Client, order: GroupOrder) {
    create_with_lease(client, order, 1_000).await;
}

async fn create_with_lease(client: &Client, order: GroupOrder, lease_ms: u32) {
    let settings = PutGroup { order, lease_ms, backoff_ms: Vec::new(), ..PutGroup::default() };
    client.put_group(&topic(), &billing(), &settings).await.unwrap();
}

/// Number of messages that are neither finished nor dead, and of those that are dead.
async fn unfinished(cluster: &ProxiedHypercube) -> (u64, u64) {
    let lag = cluster.direct.describe_group(&topic(), &billing()).await.unwrap().lag;
    (lag.lag, lag.dead)
}

async fn consumer(client: &Client) -> GroupConsumer {
    client.group_consumer(&topic(), &billing()).build().await.unwrap()
}

async fn next(consumer: &mut GroupConsumer) -> GroupMessage {
    let next = timeout(Duration::from_secs(10), consumer.next()).await;
    next.expect("no message within 10 s").unwrap().expect("the consumer follows the topic")
}

#[tokio::test(flavor = "multi_thread")]
async fn all_requests_of_groups_succeed() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    publish(&cluster, 0, 0..5).await;
    let (client, topic, billing) = (cluster.client(&[0]), topic(), billing());
    let unknown = client.describe_group(&topic, &billing).await.unwrap_err();
    assert_eq!(unknown.code(), Some(Code::UnknownGroup));
    assert!(client.put_group(&topic, &billing, &PutGroup::default()).await.unwrap().is_new);
    assert!(!client.put_group(&topic, &billing, &PutGroup::default()).await.unwrap().is_new);
    assert_eq!(client.groups(&topic).await.unwrap()[0].group, billing);
    // The batches have five messages.
    let first =
        client.pull_group(&topic, &billing, &PullGroup::new(2, 0, GroupAcks::default())).await.unwrap();
    assert_eq!((first.messages.len(), first.messages[0].offset, first.attempt), (2, 0, 1));
    let acks = GroupAcks { done: vec![first.lease.unwrap()], ..GroupAcks::default() };
    let second = client.pull_group(&topic, &billing, &PullGroup::new(2, 0, acks.clone())).await.unwrap();
    assert_eq!(second.messages.iter().map(|message| message.offset).collect::<Vec<_>>(), [2, 3]);
    assert!(client.acknowledge(&topic, &billing, &acks).await.unwrap().lost.is_empty(), "a repeated request");
    assert_eq!(client.describe_group(&topic, &billing).await.unwrap().lag.in_flight, 2);
    let all = SelectDead { all: true, ..SelectDead::default() };
    assert_eq!(client.dead_messages(&topic, &billing).await.unwrap().total, 0);
    client.retry_dead(&topic, &billing, &all).await.unwrap();
    client.discard_dead(&topic, &billing, &all).await.unwrap();
    let reset = ResetGroup { to: Start::Earliest, partition: None };
    client.reset_group(&topic, &billing, &reset).await.unwrap();
    client.delete_group(&topic, &billing).await.unwrap();
    assert!(client.groups(&topic).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_are_sent_directly_to_the_leader() {
    let cluster = ProxiedHypercube::start(3, 8).await;
    let partition = cluster.partition_of_another_peer(8).await;
    publish(&cluster, partition, 0..500).await;
    let (client, mut acks) = (cluster.client(&[0]), GroupAcks::default());
    create(&client, GroupOrder::Partition).await;
    // The client finds the addresses of the members in the background.
    for _ in 0..500 {
        let pull = PullGroup::new(1, 0, std::mem::take(&mut acks));
        acks.done.extend(client.pull_group(&topic(), &billing(), &pull).await.unwrap().lease);
        if cluster.receivers(PULL).last() != Some(&0) {
            break;
        }
        sleep(Duration::from_millis(5)).await;
    }
    client.acknowledge(&topic(), &billing(), &acks).await.unwrap();
    let leader = *cluster.receivers(PULL).last().unwrap();
    assert_ne!(leader, 0, "the client knows only this peer at first");
    assert_eq!(cluster.receivers("POST /v1/topics/quakes/groups/billing/acks"), [leader]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_goes_to_one_consumer() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(1, 4).await;
        for partition in 0..4 {
            publish(&cluster, partition, 0..100).await;
        }
        let client = cluster.client(&[0]);
        create(&client, order).await;
        let mut workers = JoinSet::new();
        for _ in 0..3 {
            let mut consumer =
                client.group_consumer(&topic(), &billing()).follow(false).build().await.unwrap();
            workers.spawn(async move {
                let mut seen = Vec::new();
                while let Some(job) = consumer.next().await.unwrap() {
                    seen.push((job.fencing_token(), job.message.partition, job.message.offset));
                    tokio::task::yield_now().await;
                    job.done();
                }
                consumer.close().await.unwrap();
                seen
            });
        }
        let mut seen: Vec<_> = workers.join_all().await.concat();
        seen.sort_unstable();
        if order == GroupOrder::Partition {
            for partition in 0..4 {
                let own = seen.iter().filter(|(_, at, _)| *at == partition).map(|(_, _, offset)| *offset);
                assert!(own.eq(0..100), "the order of partition {partition}");
            }
        }
        seen.iter_mut().for_each(|(token, ..)| *token = 0);
        seen.sort_unstable();
        seen.dedup();
        assert_eq!((seen.len(), unfinished(&cluster).await), (400, (0, 0)), "{order:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_batches_are_acknowledged_together() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    publish(&cluster, 0, 0..3_000).await;
    let client = cluster.client(&[0]);
    let mut consumer = client.group_consumer(&topic(), &billing()).follow(false).build().await.unwrap();
    assert!(consumer.is_new_group() && consumer.group().order == GroupOrder::Partition);
    for offset in 0..3_000 {
        let job = consumer.next().await.unwrap().unwrap();
        assert_eq!(job.message.offset, offset);
        job.done();
    }
    assert!(consumer.next().await.unwrap().is_none());
    assert!(consumer.next().await.unwrap().is_none());
    consumer.close().await.unwrap();
    assert_eq!(unfinished(&cluster).await, (0, 0));
    // Pulls of 1, 4, 16, 64, ... messages.
    let (acks, pulls) = (cluster.shared.acks.lock().unwrap().len(), cluster.receivers(PULL).len());
    assert!(acks < 40 && pulls < 60, "{acks} acknowledgements, {pulls} pulls");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_pull_that_acknowledgements_overtake_is_not_the_end() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    publish(&cluster, 0, 0..3).await;
    let client = cluster.client(&[0]);
    let mut consumer = client.group_consumer(&topic(), &billing()).follow(false).build().await.unwrap();
    let first = consumer.next().await.unwrap().unwrap();
    // A caller that is this slow receives nothing ahead.
    let work = Duration::from_millis(200);
    sleep(work).await;
    // The first message still blocks the partition, so this pull is empty.
    cluster.inject_group_fault(InjectedFault::ExecuteThenDelay(5 * work));
    assert!(timeout(work, consumer.next()).await.is_err());
    first.done();
    let mut offsets = Vec::new();
    while let Some(job) = consumer.next().await.unwrap() {
        offsets.push(job.message.offset);
        job.done();
        sleep(work).await;
    }
    assert_eq!(offsets, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_until_the_message_is_finished() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(1, 1).await;
        publish(&cluster, 0, 0..1).await;
        let client = cluster.client(&[0]);
        create(&client, order).await;
        let (mut first, mut second) = (consumer(&client).await, consumer(&client).await);
        let job = next(&mut first).await;
        assert!(timeout(Duration::from_secs(3), second.next()).await.is_err(), "the lease has ended");
        job.done();
        first.close().await.unwrap();
        assert_eq!(unfinished(&cluster).await, (0, 0));
        let acks = cluster.shared.acks.lock().unwrap();
        assert!(acks.iter().filter(|acks| !acks.renew.is_empty()).count() >= 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_crashed_consumer_are_delivered_again() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(1, 1).await;
        publish(&cluster, 0, 0..5).await;
        let client = cluster.client(&[0]);
        create(&client, order).await;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let crashed = cluster.client(&[0]);
        let job = runtime.spawn(async move {
            let mut consumer = consumer(&crashed).await;
            (next(&mut consumer).await, consumer)
        });
        let (job, crashed) = job.await.unwrap();
        // Without the runtime, nothing is renewed or released.
        runtime.shutdown_background();
        let mut consumer = consumer(&client).await;
        let mut offsets = Vec::new();
        while offsets.len() < 5 {
            let job = next(&mut consumer).await;
            assert_eq!(job.attempt, if job.message.offset == 0 { 2 } else { 1 });
            offsets.push(job.message.offset);
            job.done();
        }
        if order == GroupOrder::Partition {
            assert_eq!(offsets, [0, 1, 2, 3, 4]);
        }
        consumer.close().await.unwrap();
        assert_eq!(unfinished(&cluster).await, (0, 0));
        drop((job, crashed));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_are_delivered_again_or_become_dead() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(1, 1).await;
        publish(&cluster, 0, 0..30).await;
        let client = cluster.client(&[0]);
        create(&client, order).await;
        let mut consumer = consumer(&client).await;
        let mut done = Vec::new();
        while done.len() < 29 {
            let job = next(&mut consumer).await;
            match (job.message.offset, job.attempt) {
                (7, 1) => job.retry(),
                (12, 1) => drop(job),
                (20, _) => job.reject("bad JSON"),
                (offset, _) => {
                    done.push(offset);
                    job.done();
                }
            }
        }
        consumer.close().await.unwrap();
        if order == GroupOrder::Partition {
            assert!(done.is_sorted(), "{done:?}");
        }
        assert_eq!(unfinished(&cluster).await, (0, 1), "{order:?}");
        let dead = client.dead_messages(&topic(), &billing()).await.unwrap();
        assert_eq!((dead.messages[0].message.offset, dead.messages[0].reason.as_str()), (20, "bad JSON"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_acknowledgements_are_repeated() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(2, 1).await;
        publish(&cluster, 0, 0..200).await;
        let client = cluster.client(&[0, 1]);
        // Long enough for the repetitions on a busy machine.
        create_with_lease(&client, order, 4_000).await;
        // Responses of pulls may be lost too. Their messages are delivered again when the lease ends.
        for after in [3, 0, 40] {
            cluster.inject_group_fault(InjectedFault::ExecuteThenDisconnect(after));
            cluster.inject_group_fault(InjectedFault::Refuse(Problem::new(Code::NoLeader, "election")));
        }
        let mut consumer = consumer(&client).await;
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < 200 {
            let job = next(&mut consumer).await;
            assert!(seen.insert(job.message.offset), "offset {} was finished", job.message.offset);
            job.done();
        }
        consumer.close().await.unwrap();
        assert_eq!(unfinished(&cluster).await, (0, 0), "{order:?}");
        assert!(cluster.shared.group_faults.lock().unwrap().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_waits_for_running_work_and_releases_the_rest() {
    for order in ORDERS {
        let cluster = ProxiedHypercube::start(1, 2).await;
        publish(&cluster, 0, 0..200).await;
        publish(&cluster, 1, 0..200).await;
        let client = cluster.client(&[0]);
        create(&client, order).await;
        let mut consumer = consumer(&client).await;
        for _ in 0..50 {
            next(&mut consumer).await.done();
        }
        let last = next(&mut consumer).await;
        let running = tokio::spawn(async move {
            sleep(Duration::from_millis(300)).await;
            last.done();
        });
        consumer.close().await.unwrap();
        assert!(running.is_finished());
        let lag = cluster.direct.describe_group(&topic(), &billing()).await.unwrap().lag;
        assert_eq!((lag.lag, lag.in_flight), (400 - 51, 0), "{order:?}");
        let acks = cluster.shared.acks.lock().unwrap();
        assert!(acks.iter().any(|acks| !acks.release.is_empty()), "some messages were received ahead");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_outcomes_are_counted() {
    let mut cluster = ProxiedHypercube::start(1, 1).await;
    publish(&cluster, 0, 0..1).await;
    let client = cluster.client(&[0]);
    create(&client, GroupOrder::Partition).await;
    let mut first = consumer(&client).await;
    let late = next(&mut first).await;
    // The first consumer cannot renew its lease.
    cluster.pause(0);
    let mut second = consumer(&cluster.direct).await;
    let job = next(&mut second).await;
    assert!(job.attempt == 2 && job.fencing_token() > late.fencing_token());
    late.done();
    cluster.resume(0);
    eventually("the late outcome", async || (first.lost() == 1).then_some(())).await;
    first.close().await.unwrap();
    drop(job);
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_errors_end_the_consumer() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let nowhere = client.group_consumer(&"nowhere".parse().unwrap(), &billing()).build().await;
    assert_eq!(nowhere.unwrap_err().code(), Some(Code::UnknownTopic));
    let mut consumer = client.group_consumer(&topic(), &billing()).follow(false).build().await.unwrap();
    cluster.inject_group_fault(InjectedFault::Refuse(Problem::new(Code::Forbidden, "blocked")));
    for _ in 0..2 {
        assert_eq!(consumer.next().await.unwrap_err().code(), Some(Code::Forbidden));
    }
    assert!(consumer.close().await.is_err());
}
