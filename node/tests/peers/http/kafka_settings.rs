//! The settings of topics and brokers, as Kafka's clients change and see them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::*;
use reqwest::Method;

use super::kafka::KafkaClient;
use crate::harness::{TestHypercube, send};

pub const TOPIC: &str = "quakes";
const OF_TOPIC: i8 = 2;
const OF_BROKER: i8 = 4;

/// Sets some settings of the topic, and returns the error code.
pub async fn alter(client: &mut KafkaClient, settings: &[(&str, &str)]) -> i16 {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = |(name, value): &(&str, &str)| {
        AlterableConfig::default()
            .with_name((*name).to_owned().into())
            .with_value(Some((*value).to_owned().into()))
    };
    let topic = AlterConfigsResource::default()
        .with_resource_type(OF_TOPIC)
        .with_resource_name(KafkaString::from_static(TOPIC))
        .with_configs(settings.iter().map(config).collect());
    let request = IncrementalAlterConfigsRequestData::default().with_resources(vec![topic]);
    let mut bytes =
        client.request(ApiKey::IncrementalAlterConfigs, 1, |out| request.write(out, 1).unwrap()).await;
    IncrementalAlterConfigsResponseData::read(&mut bytes, 1).unwrap().responses[0].error_code
}

async fn describe(client: &mut KafkaClient, kind: i8, name: &'static str) -> BTreeMap<String, String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(KafkaString::from_static(name));
    let request = DescribeConfigsRequestData::default().with_resources(vec![resource]);
    let mut bytes = client.request(ApiKey::DescribeConfigs, 4, |out| request.write(out, 4).unwrap()).await;
    let configs = DescribeConfigsResponseData::read(&mut bytes, 4).unwrap().results.remove(0).configs;
    configs.into_iter().map(|config| (config.name.to_string(), config.value.unwrap().to_string())).collect()
}

async fn connect(cube: &TestHypercube, vertex: usize) -> KafkaClient {
    KafkaClient::without_tls(cube.peers[vertex].server.client_address()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_at_the_same_time_all_stay() {
    let cube = &TestHypercube::new(3).await;
    cube.create(TOPIC, 1).await;
    let names = ["segment.ms", "flush.ms", "retention.ms", "delete.retention.ms", "max.message.bytes"];
    let changes = names
        .iter()
        .enumerate()
        .map(|(at, name)| async move { alter(&mut connect(cube, at % 3).await, &[(name, "777")]).await });
    let over_http = |body| send(cube.request(1, Method::PATCH, "/v1/topics/quakes").body(body));
    let (codes, retention, partitions) = tokio::join!(
        join_all(changes),
        over_http(r#"{"retention":{"bytes":777}}"#),
        over_http(r#"{"partitions":2}"#)
    );
    assert_eq!((codes, retention.status, partitions.status), (vec![0; 5], 200, 200));
    let settings = describe(&mut connect(cube, 2).await, OF_TOPIC, TOPIC).await;
    for name in names.into_iter().chain(["retention.bytes"]) {
        assert_eq!(settings[name], "777", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_report_what_health_checks_compare_with_their_number() {
    for (peers, replicas, majority) in [(1, "1", "1"), (3, "3", "2")] {
        let cube = TestHypercube::new(peers).await;
        let settings = describe(&mut connect(&cube, 0).await, OF_BROKER, "0").await;
        let names = ["min.insync.replicas", "offsets.topic.replication.factor", "log.message.timestamp.type"];
        assert_eq!(names.map(|name| settings[name].as_str()), [majority, replicas, "CreateTime"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_authentication_has_all_operations() {
    let cube = TestHypercube::new(1).await;
    cube.create(TOPIC, 1).await;
    let request = MetadataRequestData::default()
        .with_topics(None)
        .with_include_cluster_authorized_operations(true)
        .with_include_topic_authorized_operations(true);
    let mut bytes =
        connect(&cube, 0).await.request(ApiKey::Metadata, 9, |out| request.write(out, 9).unwrap()).await;
    let metadata = MetadataResponseData::read(&mut bytes, 9).unwrap();
    // The numbers of a Kafka without an authorizer.
    assert_eq!(
        (metadata.cluster_authorized_operations, metadata.topics[0].topic_authorized_operations),
        (8096, 3576)
    );
}
