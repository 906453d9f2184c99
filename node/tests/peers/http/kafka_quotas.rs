//! Kafka's client quotas.

use std::time::{Duration, Instant};

use hcube_core::access::{AclOperation, AclResource};
use hcube_node::server::Config;
use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use kacrab_protocol::generated::*;
use reqwest::Method;
use serde_json::json;

use super::access::change;
use super::kafka::{KafkaClient, call};
use super::kafka_declarations::{create, topic};
use super::kafka_users::{acl, add_acls, connect, log_in, set_password};
use crate::harness::{TOKEN, TestHypercube, send};

const PRODUCER: &str = "producer_byte_rate";
const CONSUMER: &str = "consumer_byte_rate";
const ALICE: (&str, Option<&str>) = ("user", Some("alice"));
const DEFAULT: (&str, Option<&str>) = ("user", None);

/// The administrator, and two users with all rights on topics.
async fn start() -> (TestHypercube, [KafkaClient; 3]) {
    let cube = TestHypercube::with_tls(1, Config::default(), |_| ()).await;
    assert_eq!(send(cube.put(0, "/v1/topics/t").bearer_auth(TOKEN)).await.status, 201);
    let mut admin = connect(&cube, TOKEN).await.unwrap();
    add_acls(&mut admin, vec![acl("User:*", AclResource::Topic, AclOperation::All)]).await;
    let user = async |name| {
        set_password(&cube, name, Some("secret")).await;
        let mut client =
            KafkaClient::with_tls(&cube, cube.peers[0].server.client_address(), "127.0.0.1").await;
        assert_eq!(log_in(&mut client, name, "secret").await.unwrap().error_code, 0);
        client
    };
    let clients = [admin, user("alice").await, user("bob").await];
    (cube, clients)
}

fn request(
    (kind, name): (&str, Option<&str>),
    values: &[(&str, Option<f64>)],
) -> AlterClientQuotasRequestData {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entity = EntityData::default()
        .with_entity_type(kind.to_owned().into())
        .with_entity_name(name.map(|name| name.to_owned().into()));
    let changes = values.iter().map(|(key, value)| {
        let change = OpData::default().with_key((*key).to_owned().into());
        change.with_value(value.unwrap_or(f64::NAN)).with_remove(value.is_none())
    });
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(changes.collect());
    AlterClientQuotasRequestData::default().with_entries(vec![entry])
}

async fn alter(admin: &mut KafkaClient, request: AlterClientQuotasRequestData) -> ErrorCode {
    call!(admin, AlterClientQuotas, 1, request, AlterClientQuotasResponseData).entries[0].error_code.into()
}

async fn set(admin: &mut KafkaClient, entity: (&str, Option<&str>), key: &str, value: Option<f64>) {
    assert_eq!(alter(admin, request(entity, &[(key, value)])).await, ErrorCode::None);
}

/// The quotas that match a type of entities, a way to compare, and a name.
async fn describe(admin: &mut KafkaClient, filter: Option<(&str, i8, Option<&str>)>) -> Vec<String> {
    let filter = filter.map(|(kind, match_type, name)| ComponentData {
        entity_type: kind.to_owned().into(),
        match_type,
        r#match: name.map(|name| name.to_owned().into()),
        ..ComponentData::default()
    });
    let request = DescribeClientQuotasRequestData::default().with_components(Vec::from_iter(filter));
    let entries =
        call!(admin, DescribeClientQuotas, 1, request, DescribeClientQuotasResponseData).entries.unwrap();
    let lines = entries.iter().flat_map(|entry| {
        let name = entry.entity[0].entity_name.as_ref().map_or("default", |name| name.as_str());
        entry.values.iter().map(move |one| format!("{name} {}={}", one.key.as_str(), one.value))
    });
    lines.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_described_as_declared_and_outlive_a_new_policy() {
    let (cube, [mut admin, ..]) = start().await;
    let admin = &mut admin;
    let version = async || send(cube.admin(0, Method::GET, "/v1/access")).await.json()["version"].clone();
    let declared =
        request(ALICE, &[(PRODUCER, Some(1024.0)), (CONSUMER, None), ("request_percentage", Some(0.5))]);
    assert_eq!(alter(admin, declared.clone().with_validate_only(true)).await, ErrorCode::None);
    assert!(describe(admin, None).await.is_empty());
    assert_eq!(alter(admin, declared.clone()).await, ErrorCode::None);
    let first = version().await;
    assert_eq!((alter(admin, declared).await, version().await), (ErrorCode::None, first));
    set(admin, ALICE, PRODUCER, Some(2048.0)).await;
    set(admin, DEFAULT, CONSUMER, Some(7.0)).await;
    set(admin, ("client-id", Some("app")), PRODUCER, None).await;
    for refused in [
        request(("client-id", Some("app")), &[(PRODUCER, Some(1.0))]),
        request(ALICE, &[(PRODUCER, Some(1.0)), ("connection_creation_rate", Some(1.0))]),
        request(ALICE, &[(PRODUCER, Some(1.0)), (PRODUCER, None)]),
        request(ALICE, &[(PRODUCER, Some(1.5))]),
        request(ALICE, &[(PRODUCER, Some(0.0))]),
        request(ALICE, &[("request_percentage", Some(f64::NAN))]),
    ] {
        assert_eq!(alter(admin, refused).await, ErrorCode::InvalidRequest);
    }
    change(
        &cube,
        Method::PUT,
        "/v1/access",
        json!({"namespaces": [], "grants": {}, "quotas": {"default": {"requests_per_second": 5000}}}),
    )
    .await;
    let all =
        ["default consumer_byte_rate=7", "alice producer_byte_rate=2048", "alice request_percentage=0.5"];
    for (filter, expected) in [
        (None, &all[..]),
        (Some(("user", 0, Some("alice"))), &all[1..]),
        (Some(("user", 1, None)), &all[..1]),
        (Some(("user", 2, None)), &all[..]),
        (Some(("client-id", 2, None)), &[]),
    ] {
        assert_eq!(describe(admin, filter).await, expected, "{filter:?}");
    }

    let patch = json!({"users": {"User:alice": {PRODUCER: null, "request_percentage": 7}}});
    let details =
        send(cube.admin(0, Method::PATCH, "/v1/access/quotas").body(patch.to_string())).await.json();
    assert_eq!(
        details["user_quotas"],
        json!({"User:*": {CONSUMER: 7}, "User:alice": {"request_percentage": 7}})
    );
    assert_eq!(describe(admin, None).await, [all[0], "alice request_percentage=7"]);
}

/// Reads from the beginning. Returns the bytes and the throttle time.
async fn fetch(client: &mut KafkaClient) -> (usize, i32) {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic("t".to_owned().into()).with_partitions(vec![partition]);
    let request = FetchRequestData::default().with_topics(vec![topic]);
    let response = call!(client, Fetch, 12, request, FetchResponseData);
    (response.responses[0].partitions[0].records.as_ref().unwrap().len(), response.throttle_time_ms)
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_rates_delay_only_their_user() {
    let (_cube, [mut admin, mut alice, mut bob]) = start().await;
    let message = "x".repeat(3000);
    set(&mut admin, ALICE, PRODUCER, Some(1000.0)).await;
    set(&mut admin, ALICE, CONSUMER, Some(1000.0)).await;
    let began = Instant::now();
    assert!(alice.publish("t", 0, &message).await.1 > Duration::from_secs(1));
    assert_eq!(bob.publish("t", 0, &message).await, (ErrorCode::None, Duration::ZERO));
    assert_eq!(alice.publish("t", 0, &message).await.0, ErrorCode::None);
    assert!(began.elapsed() > Duration::from_secs(2));

    let began = Instant::now();
    assert!(matches!(fetch(&mut alice).await, (3000..4000, 1000..)));
    assert!(matches!(fetch(&mut bob).await, (9000.., 0)));
    fetch(&mut alice).await;
    assert!(began.elapsed() > Duration::from_secs(2));
    set(&mut admin, ALICE, CONSUMER, None).await;
    assert!(matches!(fetch(&mut alice).await, (9000.., 0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_user_has_the_default_rate_of_mutations_and_its_share_of_time() {
    let (_cube, [mut admin, mut alice, mut bob]) = start().await;
    set(&mut admin, DEFAULT, "controller_mutation_rate", Some(0.01)).await;
    assert_eq!(create(&mut alice, topic("a", 10, -1, &[])).await, ErrorCode::None);
    assert_eq!(create(&mut alice, topic("b", 1, -1, &[])).await, ErrorCode::ThrottlingQuotaExceeded);
    let request = DeleteTopicsRequestData::default().with_topic_names(vec!["a".to_owned().into()]);
    let refused = call!(alice, DeleteTopics, 5, request, DeleteTopicsResponseData);
    assert_eq!(ErrorCode::from(refused.responses[0].error_code), ErrorCode::ThrottlingQuotaExceeded);
    assert!((900_000..1_000_000).contains(&refused.throttle_time_ms), "{refused:?}");
    assert_eq!(create(&mut bob, topic("b", 1, -1, &[])).await, ErrorCode::None);

    // A microsecond in each second.
    set(&mut admin, ALICE, "request_percentage", Some(0.0001)).await;
    let began = Instant::now();
    for _ in 0..3 {
        alice.brokers().await;
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
}
