//! Tests of single requests: responses, failover, retries and timeouts.

use std::time::{Duration, Instant};

use hcube_client::api::access::AccessQuery;
use hcube_client::api::cluster::PlanQuery;
use hcube_client::api::messages::{PullQuery, Start};
use hcube_client::api::topics::{CreateTopic, PatchRetention, PatchTopic};
use hcube_client::api::{Code, Problem};
use hcube_client::{Client, Error, Record};
use hcube_core::access::Verb;
use hcube_core::record::BatchProducer;

use super::proxies::{InjectedFault, ProxiedHypercube, topic};

const PUBLISH: &str = "POST /v1/topics/quakes/messages";

fn record(value: &str) -> Record {
    Record { value: value.to_owned().into(), ..Record::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_requests_succeed() {
    let cluster = ProxiedHypercube::start(2, 3).await;
    let client = cluster.client(&[0]);
    assert_eq!(client.list_topics().await.unwrap()[0].partitions, 3);
    let reports = "reports".parse().unwrap();
    let created = client.create_topic(&reports, &CreateTopic::default()).await.unwrap();
    assert!(created.is_new && created.topic.name == reports);
    assert!(!client.create_topic(&reports, &CreateTopic::default()).await.unwrap().is_new);
    assert_eq!(client.describe_topic(&reports).await.unwrap().partitions.len(), 1);
    let retention = PatchRetention { age_ms: Some(Some(5_000)), bytes: None };
    let patch = PatchTopic { retention, partitions: None };
    assert_eq!(client.alter_topic(&reports, &patch).await.unwrap().retention.age_ms, Some(5_000));
    client.delete_topic(&reports).await.unwrap();

    let name = "ada".parse().unwrap();
    let first = client.register_publisher(Some(&name)).await.unwrap();
    let second = client.register_publisher(Some(&name)).await.unwrap();
    assert_eq!((second.producer_id, second.epoch), (first.producer_id, first.epoch + 1));

    assert_eq!(client.cluster().await.unwrap().members.len(), 2);
    assert_eq!(client.plan(&PlanQuery::default()).await.unwrap().labels.len(), 2);
    let wider = PlanQuery { peers: Some(4), replication: Some(1) };
    let plan = client.plan(&wider).await.unwrap();
    assert_eq!((plan.labels.len(), plan.replication), (4, 1));
    assert!(client.route(&topic(), 0).await.unwrap().leader.is_some());
    let query = AccessQuery { verb: Verb::Publish, topic: topic(), identity: None };
    let decision = client.check_access(&query).await.unwrap();
    assert!(decision.allowed && decision.identity == "anyone");
    assert_eq!(client.health().await.unwrap().status, "ok");
    assert_eq!(client.ready().await.unwrap().status, "ok");
    assert!(client.metrics().await.unwrap().contains("hcube_"));
    assert!(client.openapi().await.unwrap()["openapi"].is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_keep_key_and_headers() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let headers = vec![("time".into(), "5 o'clock".into())];
    let record = Record { key: Some("é".into()), headers, value: "hi".into() };
    let published = client.publish(&topic(), Some(0), record.clone(), None).await.unwrap();
    assert_eq!((published.ack.offset, published.durability.unwrap().replicas), (0, 1));
    assert!(published.path.is_some());
    let pulled = client.pull(&topic(), &PullQuery::default()).await.unwrap();
    assert_eq!(pulled.messages[0].record, record);
    assert_eq!((pulled.next.get(0), pulled.high_watermarks.0[&0]), (Some(1), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_endpoints_are_skipped() {
    let mut cluster = ProxiedHypercube::start(2, 1).await;
    cluster.kill(0);
    let client = cluster.client(&[0, 1]);
    let started = Instant::now();
    assert_eq!(client.list_topics().await.unwrap().len(), 1);
    client.publish(&topic(), None, record("a"), None).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(2));
    assert_eq!(cluster.receivers(PUBLISH), [1], "only the second peer received the request");
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_members_replace_failed_endpoints() {
    let mut cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.client(&[0]);
    client.list_topics().await.unwrap();
    cluster.wait_until("member discovery", |cluster| cluster.receivers("GET /v1/cluster") == [0]).await;
    // The client needs a moment to process the response.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.kill(0);
    assert_eq!(client.list_topics().await.unwrap().len(), 1);
    assert_eq!(cluster.receivers("GET /v1/topics"), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_end_after_the_retry_timeout() {
    let mut cluster = ProxiedHypercube::start(1, 1).await;
    cluster.kill(0);
    let client = cluster.builder(&[0]).retry_timeout(Duration::from_millis(300)).build().unwrap();
    let started = Instant::now();
    let error = client.list_topics().await.unwrap_err();
    assert!(started.elapsed() < Duration::from_secs(2));
    assert!(
        matches!(&error, Error::RetriesExhausted { maybe_executed: false, last, .. }
        if matches!(**last, Error::Unreachable { .. })),
        "{error}"
    );
    assert!(error.is_retriable());
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_delays_the_next_attempt() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    cluster.inject_publish_fault(InjectedFault::Refuse(
        Problem::new(Code::Overloaded, "busy").retry_after_ms(400),
    ));
    let started = Instant::now();
    client.publish(&topic(), None, record("a"), None).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(400));
    assert_eq!(cluster.stored(0).await, ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_is_not_ready_is_replaced_immediately() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.client(&[0, 1]);
    cluster.inject_publish_fault(InjectedFault::Refuse(
        Problem::new(Code::NotReady, "starting").retry_after_ms(60_000),
    ));
    client.publish(&topic(), None, record("a"), None).await.unwrap();
    assert_eq!(cluster.receivers(PUBLISH), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn publishes_with_unknown_outcome_are_retried_only_with_a_producer() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let unknown = || InjectedFault::ExecuteThenRefuse(Problem::new(Code::PublishUnknown, "late"));
    cluster.inject_publish_fault(unknown());
    let error = client.publish(&topic(), None, record("a"), None).await.unwrap_err();
    assert!(error.maybe_executed() && error.code() == Some(Code::PublishUnknown));
    assert_eq!(cluster.receivers(PUBLISH).len(), 1);

    let registered = client.register_publisher(None).await.unwrap();
    let producer = BatchProducer { id: registered.producer_id, epoch: registered.epoch, sequence: 0 };
    cluster.inject_publish_fault(unknown());
    cluster.inject_publish_fault(InjectedFault::ExecuteThenDisconnect(3));
    let published = client.publish(&topic(), Some(0), record("b"), Some(producer)).await.unwrap();
    assert!(published.ack.duplicate && published.ack.offset == 1);
    assert_eq!(cluster.stored(0).await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_after_a_lost_response_has_an_unknown_outcome() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let forbidden = || InjectedFault::Refuse(Problem::new(Code::Forbidden, "revoked"));
    let lost = || InjectedFault::ExecuteThenRefuse(Problem::new(Code::Timeout, "late"));
    let messages = [(topic(), record("a"))];
    let publish = || client.publish_atomic(&messages, Some(("ada".parse().unwrap(), 1)));

    cluster.inject_publish_fault(forbidden());
    assert!(!publish().await.unwrap_err().maybe_executed());
    cluster.shared.publish_faults.lock().unwrap().extend([lost(), forbidden()]);
    let error = publish().await.unwrap_err();
    assert!(matches!(&error, Error::Problem(problem) if problem.code == Code::Forbidden), "{error:?}");
    assert!(error.maybe_executed());

    cluster.shared.delete_faults.lock().unwrap().extend([lost(), forbidden()]);
    let error = client.delete_topic(&topic()).await.unwrap_err();
    assert!(error.maybe_executed() && error.code() == Some(Code::Forbidden), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_peer_is_replaced_after_the_request_timeout() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.builder(&[0, 1]).request_timeout(Duration::from_secs(2)).build().unwrap();
    cluster.inject_pull_fault(InjectedFault::Slow(Duration::from_secs(60)));
    assert!(client.pull(&topic(), &PullQuery::default()).await.unwrap().messages.is_empty());
    assert_eq!(cluster.receivers("GET /v1/topics/quakes/messages"), [0, 1]);
    cluster.inject_publish_fault(InjectedFault::Slow(Duration::from_secs(60)));
    let error = client.publish(&topic(), None, record("a"), None).await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }) && error.maybe_executed());
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_extend_the_request_timeout() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.builder(&[0]).request_timeout(Duration::from_millis(200)).build().unwrap();
    let query = PullQuery { from: Some(Start::Offset(0)), wait_ms: 5_000, ..PullQuery::default() };
    let topic = topic();
    let (pulled, published) = tokio::join!(client.pull(&topic, &query), async {
        tokio::time::sleep(Duration::from_millis(600)).await;
        client.publish(&topic, None, record("late"), None).await
    });
    published.unwrap();
    assert_eq!(pulled.unwrap().messages[0].record.value, "late");
}

#[tokio::test(flavor = "multi_thread")]
async fn problems_of_the_peer_are_returned() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.client(&[0, 1]);
    let error = client.describe_topic(&"nowhere".parse().unwrap()).await.unwrap_err();
    assert_eq!((error.code(), error.is_retriable()), (Some(Code::UnknownTopic), false));
    assert_eq!(error.problem().unwrap().status, 404);
    let wrong = Record { headers: vec![("UPPER".into(), "x".into())], ..Record::default() };
    let error = client.publish(&topic(), None, wrong, None).await.unwrap_err();
    assert_eq!(error.code(), Some(Code::InvalidArgument));
    assert!(matches!(Client::new([]), Err(Error::InvalidArgument(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_restricts_requests_to_one_peer() {
    let mut cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.builder(&[0, 1]).retry_timeout(Duration::ZERO).build().unwrap();
    let second = client.only(cluster.url(1)).unwrap();
    assert_eq!(second.cluster().await.unwrap().reported_by.as_str(), "1");
    cluster.kill(1);
    assert!(second.cluster().await.is_err());
}
