//! Tests of the administration client.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Request;
use hcube_client::api::access::{AccessPolicy, BlockIdentity, PutToken, Sha256Hex, TokenRights};
use hcube_client::api::admin::AddMember;
use hcube_client::api::cluster::MemberState;
use hcube_client::api::topics::CreateTopic;
use hcube_client::api::{Code, Problem};
use hcube_client::{Admin, Client, Url};
use hcube_core::access::{AdmittedNamespaces, Verb};
use hcube_core::ids::{ClusterId, Vertex};
use tokio::net::TcpListener;

use super::proxies::{problem_response, send, topic};
use crate::harness::{CLUSTER, TOKEN, TestHypercube, eventually};

fn url(address: SocketAddr) -> Url {
    format!("http://{address}").parse().unwrap()
}

fn admin(cluster: &TestHypercube) -> Admin {
    Admin::new(url(cluster.peers[0].server.admin_address()), TOKEN).unwrap()
}

fn cluster_id() -> ClusterId {
    CLUSTER.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_join_and_leave() {
    let mut cluster = TestHypercube::new(3).await;
    cluster.start().await;
    let (admin, id, new) = (admin(&cluster), cluster_id(), &cluster.peers[3]);
    assert_eq!(admin.members().await.unwrap().members.len(), 3);
    let add = AddMember {
        cluster_id: id,
        vertex: Vertex(3),
        incarnation: new.node.incarnation(),
        peer_address: new.node.peer_address().to_string(),
        client_address: new.client_address.to_string(),
        zone: String::new(),
        replaces: None,
    };
    let added = admin.add(&add).await.unwrap();
    assert!(added.is_new && !admin.add(&add).await.unwrap().is_new);
    cluster.wait_ready(3).await;
    let node = added.member.node_id;
    assert_eq!(admin.drain(node, id).await.unwrap().state, MemberState::Leaving);
    assert_eq!(admin.cancel_drain(node, id).await.unwrap().node_id, node);
    admin.drain(node, id).await.unwrap();
    let removed = eventually("the member is empty", async || admin.remove(node, id).await.ok()).await;
    assert!(removed.removed && removed.node_id == node);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_hypercube_are_changed() {
    let cluster = TestHypercube::new(1).await;
    let (admin, id) = (admin(&cluster), cluster_id());
    assert!(admin.set_paused(id, true).await.unwrap().paused);
    assert!(!admin.set_paused(id, false).await.unwrap().paused);
    admin.set_replication(id, 1).await.unwrap();
    let client = Client::new([url(cluster.peers[0].client_address)]).unwrap();
    client.create_topic(&topic(), &CreateTopic::default()).await.unwrap();
    assert_eq!(admin.set_read_replicas(&topic(), id, 2).await.unwrap().count, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn access_rules_are_changed() {
    let cluster = TestHypercube::new(1).await;
    let admin = admin(&cluster);
    assert!(admin.access_rules().await.unwrap().tokens.is_empty());
    let policy = AccessPolicy { namespaces: AdmittedNamespaces::All, ..AccessPolicy::default() };
    assert_eq!(admin.set_access_policy(&policy).await.unwrap().policy, policy);
    let verbs = BTreeSet::from([Verb::Publish]);
    let rights = TokenRights { verbs, topics: vec!["ci.*".parse().unwrap()], expires_at_ms: None };
    let (name, put) = ("ci".parse().unwrap(), PutToken { sha256: Sha256Hex([7; 32]), rights });
    assert_eq!(admin.put_token(&name, &put).await.unwrap().tokens[&name], put.rights);
    assert!(admin.remove_token(&name).await.unwrap().tokens.is_empty());
    let identity = BlockIdentity { identity: "shop/*".parse().unwrap() };
    assert!(admin.block(&identity).await.unwrap().blocked.contains(&identity.identity));
    assert!(admin.unblock(&identity).await.unwrap().blocked.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_retried_after_a_timeout_but_not_after_a_refusal() {
    let cluster = TestHypercube::new(1).await;
    let peer = cluster.peers[0].server.admin_address();
    // The responses to the next requests, beginning with the last one.
    let problems = Arc::new(Mutex::new(vec![Code::NotEmpty, Code::Timeout]));
    let remaining = Arc::clone(&problems);
    let serve = move |request: Request| {
        let code = remaining.lock().unwrap().pop();
        async move {
            match code {
                Some(code) => problem_response(&Problem::new(code, "injected")),
                None => send(peer, request).await.unwrap(),
            }
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = Admin::new(url(listener.local_addr().unwrap()), TOKEN).unwrap();
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(serve)).await });
    let error = admin.set_paused(cluster_id(), true).await.unwrap_err();
    assert_eq!((error.code(), error.is_retriable()), (Some(Code::NotEmpty), false));
    assert!(problems.lock().unwrap().is_empty(), "the timeout was followed by another attempt");
    assert!(admin.set_paused(cluster_id(), true).await.unwrap().paused);
}
