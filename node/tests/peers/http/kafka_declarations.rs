//! What tools such as Terraform declare is what they read back. The other fields of their requests have an effect or are refused.

use std::collections::BTreeMap;

use hcube_node::server::Config;
use kacrab_protocol::generated::*;
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::kafka::{KafkaClient, call};
use super::kafka_settings::{TOPIC, alter};
use crate::harness::{TOKEN, TestHypercube, eventually, send};

const OF_TOPIC: i8 = 2;
const OF_BROKER: i8 = 4;
const OF_GROUP: i8 = 32;

fn text(text: &str) -> KafkaString {
    text.to_owned().into()
}

async fn connect(cube: &TestHypercube) -> KafkaClient {
    KafkaClient::without_tls(cube.peers[0].server.client_address()).await
}

pub fn topic(name: &str, partitions: i32, factor: i16, settings: &[(&str, &str)]) -> CreatableTopic {
    let config = |(name, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(text(name))
        .with_num_partitions(partitions)
        .with_replication_factor(factor)
        .with_configs(settings.iter().map(config).collect())
}

pub async fn create(client: &mut KafkaClient, topic: CreatableTopic) -> ErrorCode {
    let request = CreateTopicsRequestData::default().with_topics(vec![topic]);
    call!(client, CreateTopics, 7, request, CreateTopicsResponseData).topics[0].error_code.into()
}

async fn grow(client: &mut KafkaClient, name: &str, count: i32, lists: Option<Vec<Vec<i32>>>) -> ErrorCode {
    let assignment = |ids| CreatePartitionsAssignment::default().with_broker_ids(ids);
    let topic = CreatePartitionsTopic::default()
        .with_name(text(name))
        .with_count(count)
        .with_assignments(lists.map(|lists| lists.into_iter().map(assignment).collect()));
    let request = CreatePartitionsRequestData::default().with_topics(vec![topic]);
    call!(client, CreatePartitions, 3, request, CreatePartitionsResponseData).results[0].error_code.into()
}

/// The replicas of each partition. All are known brokers and in sync, and the first one leads.
pub async fn replicas(client: &mut KafkaClient, name: &str) -> Vec<Vec<i32>> {
    let wanted = MetadataRequestTopic::default().with_name(Some(text(name)));
    let request = MetadataRequestData::default().with_topics(Some(vec![wanted]));
    eventually("all brokers", async || {
        let metadata = call!(client, Metadata, 9, request, MetadataResponseData);
        let is_known = |id: &i32| metadata.brokers.iter().any(|broker| broker.node_id == *id);
        let partitions = metadata.topics[0].partitions.iter().map(|partition| {
            let ids = &partition.replica_nodes;
            assert_eq!(ids[0], partition.leader_id);
            (*ids == partition.isr_nodes && ids.iter().all(is_known)).then(|| ids.clone())
        });
        partitions.collect()
    })
    .await
}

async fn factors(client: &mut KafkaClient, name: &str) -> Vec<usize> {
    replicas(client, name).await.iter().map(Vec::len).collect()
}

/// An empty list cancels the reassignment of its partition.
async fn reassign(client: &mut KafkaClient, lists: &[Vec<i32>], may_change: bool) -> ErrorCode {
    let partitions = lists.iter().zip(0..).map(|(ids, index)| {
        let ids = (!ids.is_empty()).then(|| ids.clone());
        ReassignablePartition::default().with_partition_index(index).with_replicas(ids)
    });
    let topic = ReassignableTopic::default().with_name(text(TOPIC)).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequestData::default()
        .with_allow_replication_factor_change(may_change)
        .with_topics(vec![topic]);
    let response =
        call!(client, AlterPartitionReassignments, 1, request, AlterPartitionReassignmentsResponseData);
    response.responses[0].partitions[0].error_code.into()
}

async fn describe(client: &mut KafkaClient, kind: i8, name: &str) -> DescribeConfigsResult {
    let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    let request = DescribeConfigsRequestData::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    call!(client, DescribeConfigs, 4, request, DescribeConfigsResponseData).results.remove(0)
}

/// The settings that are no defaults. Tools compare them with their declaration.
async fn own_settings(client: &mut KafkaClient) -> BTreeMap<String, String> {
    let own =
        describe(client, OF_TOPIC, TOPIC).await.configs.into_iter().filter(|one| one.config_source == 1);
    own.map(|one| (one.name.to_string(), one.value.unwrap().to_string())).collect()
}

async fn replace(client: &mut KafkaClient, settings: &[(&str, &str)], validate_only: bool) -> ErrorCode {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = |(name, value): &(&str, &str)| {
        AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    let topic = AlterConfigsResource::default()
        .with_resource_type(OF_TOPIC)
        .with_resource_name(text(TOPIC))
        .with_configs(settings.iter().map(config).collect());
    let request =
        AlterConfigsRequestData::default().with_resources(vec![topic]).with_validate_only(validate_only);
    call!(client, AlterConfigs, 2, request, AlterConfigsResponseData).responses[0].error_code.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_factor_is_reported_as_declared_also_behind_one_address() {
    let shared_hosts = vec!["localhost".parse().unwrap()];
    let cube = TestHypercube::with_tls(3, Config { shared_hosts, ..Config::default() }, |_| ()).await;
    let address = cube.peers[0].server.client_address();
    let mut direct = KafkaClient::with_token(&cube, address, "127.0.0.1", TOKEN).await.unwrap();
    let mut shared = KafkaClient::with_token(&cube, address, "localhost", TOKEN).await.unwrap();
    for (factor, reported) in [(-1, 3), (1, 1), (2, 2), (3, 3), (5, 5)] {
        let name = &format!("t{factor}");
        assert_eq!(create(&mut shared, topic(name, 2, factor, &[])).await, ErrorCode::None);
        assert_eq!(create(&mut direct, topic(name, 1, 4, &[])).await, ErrorCode::TopicAlreadyExists);
        assert_eq!(grow(&mut direct, name, 3, None).await, ErrorCode::None);
        assert_eq!(factors(&mut direct, name).await, [reported; 3]);
        assert_eq!(replicas(&mut shared, name).await, vec![vec![0; reported]; 3]);
        let real = send(cube.get(0, &format!("/v1/topics/{name}")).bearer_auth(TOKEN)).await.json();
        assert_eq!(real["partitions"][0]["replicas"].as_array().map(Vec::len), Some(3), "{real}");
    }
    for factor in [-2, 0, 17] {
        assert_eq!(
            create(&mut direct, topic("u", 1, factor, &[])).await,
            ErrorCode::InvalidReplicationFactor
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_changes_only_the_factor() {
    use ErrorCode as E;
    let cube = TestHypercube::new(3).await;
    let client = &mut connect(&cube).await;
    assert_eq!(create(client, topic(TOPIC, 2, 1, &[("segment.ms", "7")])).await, E::None);
    let settings = own_settings(client).await;
    for (lists, may_change, code, factor) in [
        (vec![vec![0, 1], vec![1, 2]], false, E::InvalidReplicationFactor, 1),
        (vec![vec![0, 1]], true, E::InvalidReplicaAssignment, 1),
        (vec![vec![0, 1], vec![0, 1, 2]], true, E::InvalidReplicaAssignment, 1),
        (vec![vec![0, 1], vec![0, 7]], true, E::InvalidReplicaAssignment, 1),
        (vec![vec![0, 1]; 3], true, E::UnknownTopicOrPartition, 1),
        (vec![vec![]], true, E::NoReassignmentInProgress, 1),
        (vec![vec![0, 1], vec![1, 2]], true, E::None, 2),
        (vec![vec![0, 0], vec![1, 1]], true, E::InvalidReplicaAssignment, 2),
    ] {
        assert_eq!(reassign(client, &lists, may_change).await, code, "{lists:?}");
        assert_eq!(factors(client, TOPIC).await, [factor; 2], "{lists:?}");
    }
    // A leader may change meanwhile.
    eventually("the current assignment", async || {
        let current = replicas(client, TOPIC).await;
        (reassign(client, &current, false).await == E::None).then_some(())
    })
    .await;
    assert_eq!(own_settings(client).await, settings);
    assert_eq!(replace(client, &[], false).await, E::None);
    assert_eq!(factors(client, TOPIC).await, [2; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assignment_declares_the_numbers_of_partitions_and_replicas() {
    use ErrorCode as E;
    let cube = TestHypercube::new(1).await;
    let client = &mut connect(&cube).await;
    for (partitions, lists, code) in [
        (-1, [(0, vec![0, 1]), (1, vec![0])], E::InvalidReplicaAssignment),
        (-1, [(0, vec![0, 1]), (2, vec![0, 1])], E::InvalidReplicaAssignment),
        (5, [(0, vec![0, 1]), (1, vec![0, 1])], E::InvalidRequest),
        (-1, [(1, vec![0, 1]), (0, vec![0, 1])], E::None),
    ] {
        let lists = lists.map(|(index, ids)| {
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(ids)
        });
        assert_eq!(
            create(client, topic(TOPIC, partitions, -1, &[]).with_assignments(lists.into())).await,
            code
        );
    }
    assert_eq!(grow(client, TOPIC, 3, Some(vec![vec![0]])).await, E::InvalidReplicaAssignment);
    assert_eq!(grow(client, TOPIC, 4, Some(vec![vec![0, 1]])).await, E::InvalidReplicaAssignment);
    assert_eq!(grow(client, TOPIC, 3, Some(vec![vec![0, 1]])).await, E::None);
    assert_eq!(factors(client, TOPIC).await, [2; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_described_as_declared_after_the_topic_has_grown() {
    let cube = TestHypercube::new(1).await;
    let client = &mut connect(&cube).await;
    let settings = [
        ("cleanup.policy", "compact"),
        ("errors.deadletterqueue.group.enable", "true"),
        ("max.decompressed.message.bytes", "1000"),
        ("message.format.version", "3.0-IV1"),
        ("remote.copy.lag.bytes", "5"),
        ("remote.copy.lag.ms", "-1"),
        ("retention.ms", "-1"),
    ];
    let mut declared = BTreeMap::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let tombstones = async || {
        send(cube.get(0, "/v1/topics/quakes")).await.json()["settings"]["delete.retention.ms"].clone()
    };
    let for_ever = i64::MAX.to_string();
    assert_eq!(create(client, topic(TOPIC, 1, 1, &settings)).await, ErrorCode::None);
    assert_eq!(grow(client, TOPIC, 2, None).await, ErrorCode::None);
    for _ in 0..2 {
        assert_eq!(own_settings(client).await, declared);
        assert_eq!(replace(client, &settings, false).await, ErrorCode::None);
        assert_eq!(tombstones().await, for_ever);
    }
    assert_eq!(alter(client, &[("delete.retention.ms", &for_ever)]).await, 0);
    declared.insert("delete.retention.ms".to_owned(), for_ever);
    assert_eq!(own_settings(client).await, declared);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validation_refuses_what_the_change_would_refuse() {
    let cube = TestHypercube::new(1).await;
    let client = &mut connect(&cube).await;
    let lags =
        [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "1")];
    let request = CreateTopicsRequestData::default()
        .with_topics(vec![topic(TOPIC, 1, 1, &lags)])
        .with_validate_only(true);
    let validated = call!(client, CreateTopics, 7, request, CreateTopicsResponseData);
    assert_eq!(ErrorCode::from(validated.topics[0].error_code), ErrorCode::InvalidConfig);
    cube.create(TOPIC, 1).await;
    assert_eq!(replace(client, &lags, true).await, ErrorCode::InvalidConfig);
    assert_eq!(replace(client, &lags[..2], true).await, ErrorCode::None);
    assert_eq!(own_settings(client).await, BTreeMap::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_have_synonyms_and_groups_and_brokers_only_defaults() {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let cube = TestHypercube::new(1).await;
    let client = &mut connect(&cube).await;
    assert_eq!(create(client, topic(TOPIC, 1, 1, &[("segment.ms", "7")])).await, ErrorCode::None);
    let settings = describe(client, OF_TOPIC, TOPIC).await.configs;
    let find = |name| settings.iter().find(|one| one.name.as_str() == name).unwrap();
    let synonyms = |name| {
        let all = find(name).synonyms.iter();
        all.map(|one| (one.name.as_str(), one.value.as_ref().unwrap().as_str(), one.source))
            .collect::<Vec<_>>()
    };
    assert_eq!(synonyms("segment.ms"), [("segment.ms", "7", 1), ("log.roll.ms", "604800000", 5)]);
    assert_eq!(synonyms("cleanup.policy"), [("log.cleanup.policy", "delete", 5)]);
    assert_ne!(find("segment.ms").documentation, find("preallocate").documentation);

    let group = describe(client, OF_GROUP, "g").await;
    assert_eq!((group.error_code, group.configs.iter().map(|one| one.config_source).min()), (0, Some(5)));
    assert_eq!(ErrorCode::from(describe(client, OF_BROKER, "7").await.error_code), ErrorCode::InvalidRequest);
    for (operation, code) in [(0, ErrorCode::InvalidRequest), (1, ErrorCode::None)] {
        let config = AlterableConfig::default()
            .with_name(text("leader.replication.throttled.rate"))
            .with_config_operation(operation)
            .with_value(Some(text("1")));
        let broker = AlterConfigsResource::default().with_resource_type(OF_BROKER).with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequestData::default().with_resources(vec![broker]);
        let altered = call!(client, IncrementalAlterConfigs, 1, request, IncrementalAlterConfigsResponseData);
        assert_eq!(ErrorCode::from(altered.responses[0].error_code), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_another_id_is_not_deleted_by_its_name() {
    let cube = TestHypercube::new(1).await;
    cube.create(TOPIC, 1).await;
    let both =
        DeleteTopicState::default().with_name(Some(text(TOPIC))).with_topic_id(KafkaUuid::from_parts(7, 7));
    let request = DeleteTopicsRequestData::default().with_topics(vec![both]);
    let deleted = call!(connect(&cube).await, DeleteTopics, 6, request, DeleteTopicsResponseData);
    assert_eq!(ErrorCode::from(deleted.responses[0].error_code), ErrorCode::InvalidRequest);
    assert_eq!(send(cube.get(0, "/v1/topics/quakes")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_reports_its_disk_and_fenced_brokers_and_no_controllers() {
    let mut cube = TestHypercube::new(3).await;
    let client = &mut connect(&cube).await;
    let disk = eventually("the size of the disk", async || {
        let request = DescribeLogDirsRequestData::default();
        call!(client, DescribeLogDirs, 4, request, DescribeLogDirsResponseData)
            .results
            .pop()
            .filter(|disk| disk.total_bytes > 0)
    })
    .await;
    assert!((1..disk.total_bytes).contains(&disk.usable_bytes), "{disk:?}");
    for (kind, code) in [(2, ErrorCode::MismatchedEndpointType), (3, ErrorCode::UnsupportedEndpointType)] {
        let request = DescribeClusterRequestData::default().with_endpoint_type(kind);
        assert_eq!(
            ErrorCode::from(
                call!(client, DescribeCluster, 2, request, DescribeClusterResponseData).error_code
            ),
            code
        );
    }
    cube.peers.pop().unwrap().node.abandon();
    for (includes, expected) in
        [(true, &[(0, false), (1, false), (2, true)][..]), (false, &[(0, false), (1, false)])]
    {
        let request = DescribeClusterRequestData::default().with_include_fenced_brokers(includes);
        eventually("the brokers", async || {
            let brokers = call!(client, DescribeCluster, 2, request, DescribeClusterResponseData).brokers;
            brokers
                .iter()
                .map(|one| (one.broker_id, one.is_fenced))
                .eq(expected.iter().copied())
                .then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_its_session_timeout_and_protocol_or_is_refused() {
    let cube = TestHypercube::new(1).await;
    cube.create(TOPIC, 1).await;
    super::kafka::commit(&cube, TOPIC, "g", 0).await;
    let client = &mut connect(&cube).await;
    let mut join = async |session_ms| {
        let request = JoinGroupRequestData::default()
            .with_group_id(text("g"))
            .with_session_timeout_ms(session_ms)
            .with_rebalance_timeout_ms(30_000)
            .with_protocol_type(text("workers"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
        call!(client, JoinGroup, 3, request, JoinGroupResponseData)
    };
    for session_ms in [999, 1_800_001] {
        assert_eq!(ErrorCode::from(join(session_ms).await.error_code), ErrorCode::InvalidSessionTimeout);
    }
    let joined = join(1_800_000).await;
    for (protocol, code) in [("sticky", ErrorCode::InconsistentGroupProtocol), ("range", ErrorCode::None)] {
        let request = SyncGroupRequestData::default()
            .with_group_id(text("g"))
            .with_member_id(joined.member_id.clone())
            .with_generation_id(joined.generation_id)
            .with_protocol_name(Some(text(protocol)));
        assert_eq!(
            ErrorCode::from(call!(client, SyncGroup, 5, request, SyncGroupResponseData).error_code),
            code
        );
    }
}
