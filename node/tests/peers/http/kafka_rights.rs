//! Every request of Kafka's protocol with every kind of identity. A request that is served and not listed here fails the test.

use hcube_core::access::{AclOperation as Op, AclResource as On};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::*;

use super::access::{Required, clients, create_topic, start};
use super::kafka::KafkaClient;
use super::kafka_refusals;
use super::kafka_users::{acl, add_acls, connect, log_in, set_password};
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TOKEN, eventually};

const TOPIC: &str = "shop.orders";

/// What the holder of a token needs, and what a user needs. `None` for the requests before a login.
fn required(key: ApiKey) -> Option<(Required, &'static [(On, Op)])> {
    use ApiKey as K;
    use Required as R;
    const ID: (On, Op) = (On::TransactionalId, Op::Write);
    const MEMBER: (On, Op) = (On::Group, Op::Read);
    const READ: (On, Op) = (On::Topic, Op::Read);
    const DESCRIBE: (On, Op) = (On::Topic, Op::Describe);
    Some(match key {
        K::ApiVersions | K::SaslHandshake | K::SaslAuthenticate => return None,
        // The lists have only what the sender may see.
        K::DescribeCluster | K::ListGroups | K::ListTransactions => (R::Identity, &[]),
        K::Metadata => (R::AnyRight, &[DESCRIBE]),
        K::DescribeConfigs => (R::AnyRight, &[(On::Topic, Op::DescribeConfigs)]),
        K::DescribeLogDirs => (R::AnyRight, &[(On::Cluster, Op::Describe), DESCRIBE]),
        K::Produce => (R::Publish, &[(On::Topic, Op::Write)]),
        K::Fetch => (R::Subscribe, &[READ]),
        K::ListOffsets => (R::Offsets, &[DESCRIBE]),
        K::DescribeProducers => (R::Offsets, &[READ]),
        K::CreateTopics => (R::Create, &[(On::Topic, Op::Create)]),
        K::CreatePartitions => (R::Create, &[(On::Topic, Op::Alter)]),
        K::AlterConfigs | K::IncrementalAlterConfigs => (R::Create, &[(On::Topic, Op::AlterConfigs)]),
        K::DeleteRecords | K::DeleteTopics => (R::Delete, &[(On::Topic, Op::Delete)]),
        K::OffsetCommit => (R::Subscribe, &[MEMBER, READ]),
        K::OffsetFetch => (R::Offsets, &[(On::Group, Op::Describe), DESCRIBE]),
        K::ConsumerGroupHeartbeat => (R::Subscribe, &[MEMBER, DESCRIBE]),
        K::JoinGroup | K::SyncGroup | K::Heartbeat | K::LeaveGroup => (R::OwnNames, &[MEMBER]),
        K::DeleteGroups | K::OffsetDelete => (R::OwnNames, &[(On::Group, Op::Delete)]),
        K::FindCoordinator | K::DescribeGroups | K::ConsumerGroupDescribe => {
            (R::Identity, &[(On::Group, Op::Describe)])
        }
        K::InitProducerId | K::EndTxn => (R::OwnNames, &[ID]),
        K::AddOffsetsToTxn => (R::OwnNames, &[ID, MEMBER]),
        K::AddPartitionsToTxn => (R::Publish, &[ID, (On::Topic, Op::Write)]),
        K::TxnOffsetCommit => (R::Subscribe, &[ID, MEMBER, READ]),
        K::DescribeTransactions => (R::Identity, &[(On::TransactionalId, Op::Describe)]),
        K::ListPartitionReassignments => (R::Identity, &[(On::Cluster, Op::Describe)]),
        K::AlterPartitionReassignments => (R::Create, &[(On::Cluster, Op::Alter)]),
        K::DescribeClientQuotas => (R::Identity, &[(On::Cluster, Op::DescribeConfigs)]),
        K::AlterClientQuotas => (R::Administration, &[(On::Cluster, Op::AlterConfigs)]),
        K::DescribeAcls | K::DescribeUserScramCredentials => {
            (R::Administration, &[(On::Cluster, Op::Describe)])
        }
        K::CreateAcls | K::DeleteAcls | K::AlterUserScramCredentials => {
            (R::Administration, &[(On::Cluster, Op::Alter)])
        }
        other => panic!("the rights for {other:?} are not listed"),
    })
}

/// A list with one item that has these fields.
macro_rules! one {
    ($($kind:ident)::+ { $($field:ident: $value:expr),* }) => {
        vec![$($kind)::+ { $($field: $value,)* ..Default::default() }]
    };
}

/// Sends a request, and returns the first error code of the response.
#[rustfmt::skip] // A table.
async fn attempt(client: &mut KafkaClient, key: ApiKey) -> ErrorCode {
    macro_rules! call {
        ($version:literal, $response:ident, $request:ident $fields:tt) => {{
            let request = one!($request $fields);
            let mut bytes = client.request(key, $version, |out| request[0].write(out, $version).unwrap()).await;
            format!("{:?}", $response::read(&mut bytes, $version).unwrap())
        }};
    }
    use ApiKey as K;
    let [topic, group, id, user] = [TOPIC, "new", "id", "known"].map(KafkaString::from_static);
    let response = match key {
        K::DescribeCluster => call!(0, DescribeClusterResponseData, DescribeClusterRequestData {}),
        K::ListGroups => call!(0, ListGroupsResponseData, ListGroupsRequestData {}),
        K::ListTransactions => call!(0, ListTransactionsResponseData, ListTransactionsRequestData {}),
        K::DescribeProducers => call!(0, DescribeProducersResponseData, DescribeProducersRequestData {
            topics: one!(describe_producers_request::TopicRequest { name: topic, partition_indexes: vec![0] }) }),
        K::IncrementalAlterConfigs => call!(0, IncrementalAlterConfigsResponseData, IncrementalAlterConfigsRequestData {
            resources: one!(incremental_alter_configs_request::AlterConfigsResource { resource_type: 2, resource_name: topic }) }),
        K::OffsetFetch => call!(7, OffsetFetchResponseData, OffsetFetchRequestData {
            group_id: group, topics: Some(one!(OffsetFetchRequestTopic { name: topic, partition_indexes: vec![0] })) }),
        K::ConsumerGroupHeartbeat => call!(0, ConsumerGroupHeartbeatResponseData, ConsumerGroupHeartbeatRequestData {
            group_id: group, member_epoch: 9, subscribed_topic_names: Some(vec![topic]) }),
        K::JoinGroup => call!(5, JoinGroupResponseData, JoinGroupRequestData { group_id: group, session_timeout_ms: 1000 }),
        K::SyncGroup => call!(3, SyncGroupResponseData, SyncGroupRequestData { group_id: group }),
        K::Heartbeat => call!(3, HeartbeatResponseData, HeartbeatRequestData { group_id: group }),
        K::LeaveGroup => call!(3, LeaveGroupResponseData, LeaveGroupRequestData { group_id: group }),
        K::DeleteGroups => call!(0, DeleteGroupsResponseData, DeleteGroupsRequestData { groups_names: vec![id] }),
        K::OffsetDelete => call!(0, OffsetDeleteResponseData, OffsetDeleteRequestData { group_id: group }),
        K::FindCoordinator => call!(3, FindCoordinatorResponseData, FindCoordinatorRequestData { key: group }),
        K::DescribeGroups => call!(5, DescribeGroupsResponseData, DescribeGroupsRequestData { groups: vec![group] }),
        K::ConsumerGroupDescribe => call!(0, ConsumerGroupDescribeResponseData, ConsumerGroupDescribeRequestData { group_ids: vec![group] }),
        K::InitProducerId => call!(4, InitProducerIdResponseData, InitProducerIdRequestData {
            transactional_id: Some(id), transaction_timeout_ms: 1000 }),
        K::EndTxn => call!(3, EndTxnResponseData, EndTxnRequestData { transactional_id: id }),
        K::AddOffsetsToTxn => call!(3, AddOffsetsToTxnResponseData, AddOffsetsToTxnRequestData { transactional_id: id, group_id: group }),
        K::AddPartitionsToTxn => call!(3, AddPartitionsToTxnResponseData, AddPartitionsToTxnRequestData {
            v3_and_below_transactional_id: id, v3_and_below_topics: one!(AddPartitionsToTxnTopic { name: topic, partitions: vec![0] }) }),
        K::TxnOffsetCommit => call!(3, TxnOffsetCommitResponseData, TxnOffsetCommitRequestData { transactional_id: id, group_id: group,
            topics: one!(TxnOffsetCommitRequestTopic { name: topic, partitions: vec![Default::default()] }) }),
        K::DescribeTransactions => call!(0, DescribeTransactionsResponseData, DescribeTransactionsRequestData { transactional_ids: vec![id] }),
        K::ListPartitionReassignments => call!(0, ListPartitionReassignmentsResponseData, ListPartitionReassignmentsRequestData {}),
        K::AlterPartitionReassignments => call!(0, AlterPartitionReassignmentsResponseData, AlterPartitionReassignmentsRequestData {
            topics: one!(ReassignableTopic { name: topic, partitions: vec![Default::default()] }) }),
        K::DescribeClientQuotas => call!(0, DescribeClientQuotasResponseData, DescribeClientQuotasRequestData {}),
        K::AlterClientQuotas => call!(0, AlterClientQuotasResponseData, AlterClientQuotasRequestData { entries: vec![Default::default()] }),
        K::DescribeAcls => call!(1, DescribeAclsResponseData, DescribeAclsRequestData {}),
        K::CreateAcls => call!(1, CreateAclsResponseData, CreateAclsRequestData { creations: vec![Default::default()] }),
        K::DeleteAcls => call!(1, DeleteAclsResponseData, DeleteAclsRequestData { filters: vec![Default::default()] }),
        K::DescribeUserScramCredentials => call!(0, DescribeUserScramCredentialsResponseData, DescribeUserScramCredentialsRequestData {
            users: Some(one!(UserName { name: user })) }),
        K::AlterUserScramCredentials => call!(0, AlterUserScramCredentialsResponseData, AlterUserScramCredentialsRequestData {
            deletions: vec![Default::default()] }),
        _ => return kafka_refusals::attempt(client, key).await.into(),
    };
    let mut codes = response.split("error_code: ").skip(1).map(|rest| rest.split([',', ' ']).next().unwrap().parse::<i16>().unwrap());
    codes.find(|code| *code != 0).unwrap_or(0).into()
}

/// The code with which the request is refused.
async fn refusal(client: &mut KafkaClient, key: ApiKey) -> Option<ErrorCode> {
    use ErrorCode as E;
    let is_final =
        |code: &E| !matches!(code, E::NotCoordinator | E::CoordinatorLoadInProgress | E::NotLeaderOrFollower);
    let code =
        eventually("a definite response", async || Some(attempt(client, key).await).filter(is_final)).await;
    (format!("{code:?}").ends_with("AuthorizationFailed")
        || matches!(code, E::SecurityDisabled | E::ResourceNotFound))
    .then_some(code)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_checks_every_identity() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    set_password(&cube, "known", Some("secret")).await;
    let mut admin = connect(&cube, TOKEN).await.unwrap();
    let served = ApiVersionsResponseData::read(&mut admin.request(ApiKey::ApiVersions, 0, |_| ()).await, 0)
        .unwrap()
        .api_keys;
    let keys = served.iter().map(|api| ApiKey::from_i16(api.api_key).unwrap());
    let mut table: Vec<_> = keys.filter_map(|key| Some((key, required(key)?))).collect();
    table.sort_by_key(|(key, _)| *key == ApiKey::DeleteTopics);
    for client in clients(&server) {
        let connected = connect(&cube, client.token.as_deref().unwrap_or_default()).await;
        assert_eq!(connected.is_none(), client.refused.is_some(), "{}", client.name);
        let Some(mut connection) = connected else { continue };
        for (key, (right, _)) in &table {
            let code = refusal(&mut connection, *key).await;
            assert_eq!(code.is_none(), client.has(*right), "{key:?} by {}: {code:?}", client.name);
        }
        create_topic(&cube, &server).await;
    }
    let mut user = KafkaClient::with_tls(&cube, cube.peers[0].server.client_address(), "127.0.0.1").await;
    assert_eq!(log_in(&mut user, "known", "secret").await.unwrap().error_code, 0);
    let all = one!(DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1
    });
    let delete_all = DeleteAclsRequestData::default().with_filters(all);
    for (key, (_, needed)) in table {
        for missing in needed.iter().map(Some).chain([None]) {
            admin.request(ApiKey::DeleteAcls, 1, |out| delete_all.write(out, 1).unwrap()).await;
            let given = needed.iter().filter(|one| Some(*one) != missing);
            add_acls(&mut admin, given.map(|(on, operation)| acl("User:known", *on, *operation)).collect())
                .await;
            let code = refusal(&mut user, key).await.map(|code| format!("{code:?}"));
            assert_eq!(
                code,
                missing.map(|(on, _)| format!("{on:?}AuthorizationFailed")),
                "{key:?} without {missing:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observer_sees_the_groups_of_others_only_in_its_topics() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let [owner, observer] =
        ["shop/checkout", "monitoring/lag"].map(|account| server.token(account, AUDIENCE, 3600));
    assert_eq!(
        crate::harness::send(cube.put(0, "/v1/topics/shop.wages").bearer_auth(&owner)).await.status,
        201
    );
    let mut owner = connect(&cube, &owner).await.unwrap();
    for (topic, group, offset) in [(TOPIC, "g", 3), ("shop.wages", "g", 4), ("shop.wages", "hidden", 5)] {
        eventually("a commit", async || (owner.commit(topic, group, offset).await == 0).then_some(())).await;
    }
    let listed = eventually("the commits", async || {
        Some(crate::harness::send(cube.get(0, "/v1/kafka-commits").bearer_auth(&observer)).await)
            .filter(|listed| listed.status == 200)
    })
    .await;
    assert_eq!(
        listed.json()["topics"],
        serde_json::json!({TOPIC: [{"name": "shop..g", "commits": [{"partition": 0, "offset": 3}]}]})
    );
    let mut observer = connect(&cube, &observer).await.unwrap();
    assert_eq!(observer.commit(TOPIC, "shop..g", 0).await, i16::from(ErrorCode::GroupAuthorizationFailed));
    assert_eq!(eventually("the offset", async || observer.offset("shop..g").await).await, 3);
    assert_eq!(observer.offset("shop..hidden").await, None);
    let request = DescribeGroupsRequestData::default()
        .with_groups(["shop..g", "shop..hidden"].map(KafkaString::from_static).into());
    let mut bytes = observer.request(ApiKey::DescribeGroups, 5, |out| request.write(out, 5).unwrap()).await;
    let groups = DescribeGroupsResponseData::read(&mut bytes, 5).unwrap().groups;
    assert_eq!([0, 1].map(|at| groups[at].group_state.as_str()), ["Empty", "Dead"]);
}
