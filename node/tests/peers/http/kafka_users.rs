//! Logins of Kafka's users, with SCRAM, with a certificate and without either.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hcube_api::access::Sha256Hex;
use hcube_core::access::{AclOperation, AclResource, CLUSTER_NAME, ScramMechanism};
use hcube_core::topic::KAFKA_GROUPS;
use hcube_node::server::{AccessConfig, Config};
use hcube_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use hcube_tls::scram::{hash, salted_password, sign};
use kacrab_protocol::generated::{
    AclCreation, ApiKey, CreateAclsRequestData, CreateAclsResponseData, ErrorCode, ListOffsetsPartition,
    ListOffsetsRequestData, ListOffsetsResponseData, ListOffsetsTopic, SaslAuthenticateRequestData,
    SaslAuthenticateResponseData, SaslHandshakeRequestData, SaslHandshakeResponseData,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use reqwest::Method;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::access::change;
use super::kafka::{KafkaClient, call};
use crate::harness::{TOKEN, TestHypercube, eventually, send};

const SHA512: ScramMechanism = ScramMechanism::Sha512;

pub async fn connect(cube: &TestHypercube, token: &str) -> Option<KafkaClient> {
    KafkaClient::with_token(cube, cube.peers[0].server.client_address(), "127.0.0.1", token).await
}

pub async fn set_password(cube: &TestHypercube, user: &str, password: Option<&str>) {
    change(cube, Method::POST, "/v1/access/password", json!({"user": user, "password": password})).await;
}

/// Allows an operation on all resources of a type.
pub fn acl(principal: &str, resource: AclResource, operation: AclOperation) -> AclCreation {
    AclCreation::default()
        .with_principal(principal.to_owned().into())
        .with_host("*".to_owned().into())
        .with_resource_type(resource as i8)
        .with_resource_name(
            if resource == AclResource::Cluster { CLUSTER_NAME } else { "*" }.to_owned().into(),
        )
        .with_operation(operation as i8)
        .with_permission_type(3)
}

async fn try_add(admin: &mut KafkaClient, acls: Vec<AclCreation>) -> Vec<ErrorCode> {
    let request = CreateAclsRequestData::default().with_creations(acls);
    let mut bytes = admin.request(ApiKey::CreateAcls, 1, |out| request.write(out, 1).unwrap()).await;
    CreateAclsResponseData::read(&mut bytes, 1)
        .unwrap()
        .results
        .iter()
        .map(|result| result.error_code.into())
        .collect()
}

pub async fn add_acls(admin: &mut KafkaClient, acls: Vec<AclCreation>) {
    let expected = vec![ErrorCode::None; acls.len()];
    assert_eq!(try_add(admin, acls).await, expected);
}

async fn choose(client: &mut KafkaClient, mechanism: &str, version: i16) -> ErrorCode {
    let request = SaslHandshakeRequestData::default().with_mechanism(mechanism.to_owned().into());
    let mut bytes =
        client.request(ApiKey::SaslHandshake, version, |out| request.write(out, version).unwrap()).await;
    SaslHandshakeResponseData::read(&mut bytes, version).unwrap().error_code.into()
}

async fn authenticate(client: &mut KafkaClient, message: String) -> Option<SaslAuthenticateResponseData> {
    let request = SaslAuthenticateRequestData::default().with_auth_bytes(message.into());
    client.send(ApiKey::SaslAuthenticate, 2, |out| request.write(out, 2).unwrap()).await;
    Some(
        SaslAuthenticateResponseData::read(&mut client.try_receive(ApiKey::SaslAuthenticate, 2).await?, 2)
            .unwrap(),
    )
}

/// The second message of the client.
fn proof(user: &str, password: &str, challenge: &[u8]) -> String {
    let challenge = str::from_utf8(challenge).unwrap();
    let fields: Vec<_> = challenge.split(',').map(|field| &field[2..]).collect();
    let salted =
        salted_password(SHA512, password, &STANDARD.decode(fields[1]).unwrap(), fields[2].parse().unwrap());
    let key = sign(SHA512, &salted, b"Client Key");
    let signed = format!("c=biws,r={}", fields[0]);
    let signature =
        sign(SHA512, &hash(SHA512, &key), format!("n={user},r=x,{challenge},{signed}").as_bytes());
    format!(
        "{signed},p={}",
        STANDARD.encode(Vec::from_iter(key.iter().zip(signature).map(|(one, other)| one ^ other)))
    )
}

async fn first_round(client: &mut KafkaClient, user: &str, password: &str) -> String {
    assert_eq!(choose(client, SHA512.as_str(), 1).await, ErrorCode::None);
    proof(user, password, &authenticate(client, format!("n,,n={user},r=x")).await.unwrap().auth_bytes)
}

/// `None` if the peer closes the connection.
pub async fn log_in(
    client: &mut KafkaClient,
    user: &str,
    password: &str,
) -> Option<SaslAuthenticateResponseData> {
    let second = first_round(client, user, password).await;
    authenticate(client, second).await
}

/// One peer with the topic `t`, the user `alice`, and the port without TLS. `writer` may publish.
async fn start(access: AccessConfig, writer: &str) -> TestHypercube {
    let access = AccessConfig { plaintext_port: Some(0), ..access };
    let cube = TestHypercube::with_tls(1, Config { access, ..Config::default() }, |_| ()).await;
    assert_eq!(send(cube.put(0, "/v1/topics/t").bearer_auth(TOKEN)).await.status, 201);
    set_password(&cube, "alice", Some("pässword")).await;
    add_acls(
        &mut connect(&cube, TOKEN).await.unwrap(),
        vec![acl(writer, AclResource::Topic, AclOperation::Write)],
    )
    .await;
    cube
}

async fn plain(cube: &TestHypercube) -> KafkaClient {
    KafkaClient::without_tls(*cube.peers[0].server.user_addresses().last().unwrap()).await
}

async fn is_refused(client: &mut KafkaClient) -> bool {
    client.send_publish("t", 0, "x").await;
    client.is_closed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_outlives_its_password_but_not_its_user_or_a_block() {
    let cube = start(AccessConfig::default(), "User:alice").await;
    let mut client = plain(&cube).await;
    choose(&mut client, SHA512.as_str(), 0).await;
    client.send_frame(b"n,,n=alice,r=x").await;
    let second = proof("alice", "pässword", &client.receive_frame().await.unwrap());
    client.send_frame(second.as_bytes()).await;
    assert!(client.receive_frame().await.unwrap().starts_with(b"v="));
    let mut late = plain(&cube).await;
    let second = first_round(&mut late, "alice", "pässword").await;
    set_password(&cube, "alice", Some("new")).await;
    assert!(authenticate(&mut late, second).await.is_none());
    assert_eq!(client.publish("t", 0, "x").await.0, ErrorCode::None);
    set_password(&cube, "alice", None).await;
    set_password(&cube, "alice", Some("new")).await;
    assert!(is_refused(&mut client).await);
    let mut client = plain(&cube).await;
    assert_eq!(log_in(&mut client, "alice", "new").await.unwrap().error_code, 0);
    change(&cube, Method::POST, "/v1/access/block", json!({"identity": "User:alice"})).await;
    assert!(is_refused(&mut client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_look_alike_and_delay_a_right_password_without_refusing_it() {
    let cube = start(AccessConfig::default(), "User:*").await;
    let wrong = log_in(&mut plain(&cube).await, "alice", "wrong").await.unwrap();
    assert_eq!(ErrorCode::from(wrong.error_code), ErrorCode::SaslAuthenticationFailed);
    assert_eq!(log_in(&mut plain(&cube).await, "bob", "pässword").await, Some(wrong));
    let mut guesses = Vec::new();
    for _ in 0..40 {
        let mut client = plain(&cube).await;
        let second = first_round(&mut client, "alice", "wrong").await;
        guesses.push(async move { authenticate(&mut client, second).await });
    }
    let mut right = plain(&cube).await;
    let second = first_round(&mut right, "alice", "pässword").await;
    let began = Instant::now();
    let (refused, accepted) =
        tokio::join!(futures_util::future::join_all(guesses), authenticate(&mut right, second));
    assert!(
        refused.iter().all(|response| response.as_ref().is_some_and(|response| response.error_code != 0))
    );
    assert_eq!(accepted.unwrap().error_code, 0);
    assert!(began.elapsed() >= Duration::from_secs(3), "ten guesses at once, and then ten a second");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_keeps_its_user_and_its_mechanism() {
    let cube = start(AccessConfig::default(), "User:*").await;
    set_password(&cube, "bob", Some("secret")).await;
    let failed = i16::from(ErrorCode::SaslAuthenticationFailed);
    let mut client = plain(&cube).await;
    for (user, password, code) in
        [("alice", "pässword", 0), ("alice", "pässword", 0), ("bob", "secret", failed)]
    {
        assert_eq!(log_in(&mut client, user, password).await.unwrap().error_code, code);
    }
    assert!(client.is_closed().await);
    let mut admin = connect(&cube, TOKEN).await.unwrap();
    assert_eq!(admin.log_in(TOKEN).await, Some(ErrorCode::None));
    choose(&mut admin, "OAUTHBEARER", 1).await;
    let message = format!("n,,\x01auth=Bearer {TOKEN}\x01\x01");
    assert_eq!(authenticate(&mut admin, message).await.unwrap().error_code, failed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_acts_only_as_itself_and_its_session_lasts_a_day_at_most() {
    let cube = start(AccessConfig::default(), "User:*").await;
    let token = "hcube_a_token_of_this_test";
    let sha256 = Sha256Hex(Sha256::digest(token).into());
    let definition = json!({"sha256": sha256, "rights": {"verbs": ["publish"], "topics": ["t"], "expires_at_ms": 1u64 << 42}});
    change(&cube, Method::PUT, "/v1/access/tokens/pay", definition).await;
    for (mechanism, message, is_accepted) in [
        ("PLAIN", format!("a\0a\0{token}"), true),
        ("PLAIN", format!("administrator\0a\0{token}"), false),
        ("OAUTHBEARER", format!("n,a=token:pay,\x01auth=bearer {token}\x01\x01"), true),
        ("OAUTHBEARER", format!("n,a=administrator,\x01auth=Bearer {token}\x01\x01"), false),
    ] {
        let mut client =
            KafkaClient::with_tls(&cube, cube.peers[0].server.client_address(), "127.0.0.1").await;
        choose(&mut client, mechanism, 1).await;
        let response = authenticate(&mut client, message).await.unwrap();
        let expected = if is_accepted {
            (ErrorCode::None, 86_400_000)
        } else {
            (ErrorCode::SaslAuthenticationFailed, 0)
        };
        assert_eq!((response.error_code.into(), response.session_lifetime_ms), expected, "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_gets_the_offsets_of_the_topic_of_the_groups_but_not_its_records() {
    let cube = start(AccessConfig::default(), "User:*").await;
    let mut admin = connect(&cube, TOKEN).await.unwrap();
    add_acls(&mut admin, vec![acl("User:alice", AclResource::Topic, AclOperation::All)]).await;
    eventually("a commit", async || (admin.commit("t", "g", 0).await == 0).then_some(())).await;
    let mut client = plain(&cube).await;
    log_in(&mut client, "alice", "pässword").await;
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic =
        ListOffsetsTopic::default().with_name(KAFKA_GROUPS.to_owned().into()).with_partitions(vec![latest]);
    let request = ListOffsetsRequestData::default().with_topics(vec![topic]);
    assert_eq!(
        call!(client, ListOffsets, 7, request, ListOffsetsResponseData).topics[0].partitions[0].error_code,
        0
    );
    assert_eq!(client.fetch_code(KAFKA_GROUPS).await, ErrorCode::TopicAuthorizationFailed);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_without_tls_takes_no_token_no_http_and_no_half_login() {
    let cube = start(AccessConfig::default(), "User:*").await;
    assert!(is_refused(&mut plain(&cube).await).await);
    for (mechanism, message) in
        [("PLAIN", format!("\0a\0{TOKEN}")), ("OAUTHBEARER", format!("n,,\x01auth=Bearer {TOKEN}\x01\x01"))]
    {
        let mut client = plain(&cube).await;
        assert_eq!(choose(&mut client, mechanism, 1).await, ErrorCode::UnsupportedSaslMechanism);
        assert_ne!(authenticate(&mut client, message).await.unwrap().error_code, 0);
    }
    let mut client = plain(&cube).await;
    first_round(&mut client, "alice", "pässword").await;
    assert!(is_refused(&mut client).await);
    let url = format!("http://{}/v1/topics", cube.peers[0].server.user_addresses()[0]);
    assert!(cube.client.get(url).bearer_auth(TOKEN).send().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_clients_need_acls_and_too_many_acls_change_nothing() {
    let cube = start(AccessConfig { allows_anonymous: true, ..AccessConfig::default() }, "User:alice").await;
    let mut admin = connect(&cube, TOKEN).await.unwrap();
    let write = |principal: &str| acl(principal, AclResource::Topic, AclOperation::Write);
    let large = |numbers: std::ops::Range<u8>| {
        numbers.map(move |number| write("User:a").with_resource_name(format!("{number:030000}").into()))
    };
    add_acls(&mut admin, large(0..30).collect()).await;
    assert_eq!(
        try_add(&mut admin, large(30..39).chain([write("User:ANONYMOUS")]).collect()).await,
        [ErrorCode::PolicyViolation; 10]
    );
    assert_eq!(
        try_add(&mut admin, vec![write("User:ANONYMOUS").with_host("127.0.0.1".to_owned().into())]).await,
        [ErrorCode::InvalidRequest]
    );
    let no_users =
        ["token:pay", "shop/checkout", "Group:a", "user:a", "User:", &format!("User:{:0256}", 0)].map(write);
    assert_eq!(try_add(&mut admin, no_users.into()).await, [ErrorCode::InvalidRequest; 6]);
    let mut client = plain(&cube).await;
    assert_eq!(client.publish("t", 0, "x").await.0, ErrorCode::TopicAuthorizationFailed);
    add_acls(&mut admin, vec![write("User:ANONYMOUS")]).await;
    assert_eq!(client.publish("t", 0, "x").await.0, ErrorCode::None);
    assert_eq!(client.commit("t", "shop..g", 0).await, i16::from(ErrorCode::GroupAuthorizationFailed));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_certificate_of_the_given_authority_is_a_user() {
    let [trusted, other] = [(); 2].map(|()| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, trusted.pem()).unwrap();
    let access =
        AccessConfig { certificates_listener: Some((0, file.path().into())), ..AccessConfig::default() };
    let cube = start(access, "User:CN=alice").await;
    let address = cube.peers[0].server.user_addresses()[0];
    let with_certificate = async |name: &str, issuer: &CertifiedIssuer<'_, KeyPair>| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let chain = vec![params.signed_by(&key, issuer).unwrap().der().clone()];
        let certified =
            CertifiedKey::from_der(chain, key.serialize_der().try_into().unwrap(), &hcube_tls::provider())
                .unwrap();
        let mut tls =
            hcube_tls::client_config(Some(&std::fs::read(cube.dir.path().join("ca.crt")).unwrap())).unwrap();
        tls.client_auth_cert_resolver = std::sync::Arc::new(SingleCertAndKey::from(certified));
        KafkaClient::with_config(tls, address, "127.0.0.1").await
    };
    let mut alice = with_certificate("alice", &trusted).await;
    assert_eq!(alice.publish("t", 0, "x").await.0, ErrorCode::None);
    assert_eq!(alice.brokers().await, [("127.0.0.1".to_owned(), address.port().into())]);
    assert_eq!(
        with_certificate("bob", &trusted).await.publish("t", 0, "x").await.0,
        ErrorCode::TopicAuthorizationFailed
    );
    assert!(with_certificate("alice", &other).await.is_closed().await);
    assert!(KafkaClient::with_tls(&cube, address, "127.0.0.1").await.is_closed().await);
    assert!(is_refused(&mut KafkaClient::without_tls(address).await).await);
}
