//! The requests of programs that watch a Kafka cluster.

use kacrab_protocol::generated::{self as messages, ErrorCode};

use super::kafka::{KafkaClient, call};
use crate::harness::TestHypercube;

#[tokio::test(flavor = "multi_thread")]
async fn monitors_see_a_healthy_cluster_and_create_no_internal_topic() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 6).await;
    let mut client = KafkaClient::without_tls(cube.peers[0].server.client_address()).await;
    let topics = ["t", "__consumer_offsets"]
        .map(|name| messages::MetadataRequestTopic::default().with_name(Some(name.to_owned().into())));
    let request = messages::MetadataRequestData::default()
        .with_topics(Some(topics.into()))
        .with_allow_auto_topic_creation(true);
    let topics = call!(client, Metadata, 9, request, messages::MetadataResponseData).topics;
    assert_eq!(
        topics[0]
            .partitions
            .iter()
            .filter(|partition| partition.replica_nodes[0] == partition.leader_id)
            .count(),
        6
    );
    assert_eq!(ErrorCode::from(topics[1].error_code), ErrorCode::UnknownTopicOrPartition);

    let topic = messages::CreatableTopic::default().with_name("__consumer_offsets".to_owned().into());
    let request = messages::CreateTopicsRequestData::default()
        .with_topics(vec![topic.with_num_partitions(1).with_replication_factor(1)]);
    let created = call!(client, CreateTopics, 5, request, messages::CreateTopicsResponseData);
    assert_eq!(ErrorCode::from(created.topics[0].error_code), ErrorCode::InvalidTopicException);

    let request = messages::ListPartitionReassignmentsRequestData::default();
    assert!(
        call!(
            client,
            ListPartitionReassignments,
            0,
            request,
            messages::ListPartitionReassignmentsResponseData
        )
        .topics
        .is_empty()
    );
    let request = messages::DescribeClientQuotasRequestData::default();
    assert_eq!(
        call!(client, DescribeClientQuotas, 1, request, messages::DescribeClientQuotasResponseData).entries,
        Some(Vec::new())
    );
    let users = vec![messages::UserName::default().with_name("alice".to_owned().into()); 2];
    let request = messages::DescribeUserScramCredentialsRequestData::default().with_users(Some(users));
    let users = call!(
        client,
        DescribeUserScramCredentials,
        0,
        request,
        messages::DescribeUserScramCredentialsResponseData
    )
    .results;
    assert_eq!((users.len(), users[0].error_code.into()), (1, ErrorCode::DuplicateResource));
}
