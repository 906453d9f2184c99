//! Users share their transactional IDs.

use hcube_core::access::{AclOperation, AclResource, scope_of_owner};
use hcube_node::server::{AccessConfig, Config};

use super::*;
use crate::harness::TOKEN;
use crate::http::kafka_users::{acl, add_acls, connect as connect_with, log_in, set_password};

/// One peer with the topic `t`, to which `alice` and `bob` may write in transactions.
async fn with_users() -> TestHypercube {
    let access = AccessConfig { plaintext_port: Some(0), ..AccessConfig::default() };
    let cube = TestHypercube::with_tls(1, Config { access, ..Config::default() }, |_| ()).await;
    assert_eq!(send(cube.put(0, "/v1/topics/t").bearer_auth(TOKEN)).await.status, 201);
    let acls =
        [AclResource::Topic, AclResource::TransactionalId].map(|on| acl("User:*", on, AclOperation::Write));
    add_acls(&mut connect_with(&cube, TOKEN).await.unwrap(), acls.into()).await;
    for user in ["alice", "bob"] {
        set_password(&cube, user, Some("secret")).await;
    }
    cube
}

async fn login(cube: &TestHypercube, user: &str) -> KafkaClient {
    let mut client = KafkaClient::without_tls(*cube.peers[0].server.user_addresses().last().unwrap()).await;
    assert_eq!(log_in(&mut client, user, "secret").await.unwrap().error_code, 0);
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_or_an_administrator_fences_a_producer() {
    let cube = with_users().await;
    for other in [login(&cube, "bob").await, connect_with(&cube, TOKEN).await.unwrap()] {
        let mut first = Transactor::start(login(&cube, "alice").await).await.unwrap();
        assert_eq!(first.write("t", "aborted").await, ErrorCode::None);
        let mut second = Transactor::start(other).await.unwrap();
        assert_eq!(first.end(true).await, ErrorCode::ProducerFenced);
        assert_eq!(second.write("t", "committed").await, ErrorCode::None);
        assert_eq!(second.end(true).await, ErrorCode::None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_from_before_the_upgrade_continues_until_its_successor_starts() {
    let cube = with_users().await;
    let private = format!("{}..copier", scope_of_owner("User:alice")).leak();
    let earlier = Transactor::named(connect_with(&cube, TOKEN).await.unwrap(), private).await.unwrap();
    let mut earlier = Transactor { client: login(&cube, "alice").await, id: "copier", ..earlier };
    assert_eq!((earlier.write("t", "a").await, earlier.end(true).await), (ErrorCode::None, ErrorCode::None));
    assert_eq!(earlier.write("t", "b").await, ErrorCode::None);
    Transactor::start(login(&cube, "alice").await).await.unwrap();
    assert_eq!(earlier.end(true).await, ErrorCode::ProducerFenced);
}
