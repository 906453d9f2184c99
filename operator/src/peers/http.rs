//! The HTTP implementation of [`PeerClient`]. It uses TLS with the CA of the Hypercube, and the administration token at
//! both ports. The URL has the DNS name of the pod, which its certificate contains; the IP address comes from
//! Kubernetes.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hcube_api::Code;
use hcube_api::accounts::PolicyDefinition;
use hcube_api::admin::{Members, PeerIdentity, PodDiagnosis};
use hcube_api::archive::{ArchiveOverview, RestoreReport, StartRestore};
use hcube_api::cluster::Cluster;
use hcube_api::groups::GroupDescription;
use hcube_api::health::ClusterHealth;
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_api::load::Balancing;
use hcube_api::topics::{TopicDetails, TopicPatch, TopicSummary};
use hcube_api::usage::DiskList;
use hcube_client::{Admin, Client, ClientBuilder, Error, Name};
use hcube_core::ids::Incarnation;

use super::{MemberChange, PeerClient, PeerEndpoint, TopicChange};
use crate::names::{ADMIN_PORT, CLIENT_PORT};

/// Timeout for reads of the cluster state. It is short, because an unreachable peer must not delay a reconcile.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for changes and requests about topics. A change may still complete later; the next reconcile observes it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// A hypercube tries a store for 20 s before it names the peer that cannot use it.
const ENABLE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, Clone, Copy, Default)]
pub struct HttpPeerClient;

impl PeerClient for HttpPeerClient {
    fn identity<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PeerIdentity, Error>> {
        with_admin(peer, READ_TIMEOUT, |admin| async move { admin.identity().await }.boxed()).boxed()
    }

    fn report<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PodDiagnosis, Error>> {
        with_admin(peer, READ_TIMEOUT, |admin| async move { admin.pod_report().await }.boxed()).boxed()
    }

    fn discard<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        incarnation: Incarnation,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let send = move |admin: Admin| async move { admin.discard_pod_data(incarnation).await }.boxed();
        with_admin(peer, READ_TIMEOUT, send).boxed()
    }

    fn members<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Members, Error>> {
        with_admin(peer, READ_TIMEOUT, |admin| async move { admin.members().await }.boxed()).boxed()
    }

    fn cluster<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Cluster, Error>> {
        with_client(peer, READ_TIMEOUT, |client| async move { client.cluster().await }.boxed()).boxed()
    }

    fn health<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<ClusterHealth, Error>> {
        with_client(peer, READ_TIMEOUT, |client| async move { client.cluster_health().await }.boxed()).boxed()
    }

    fn disks<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<DiskList, Error>> {
        with_client(peer, READ_TIMEOUT, |client| async move { client.disks().await }.boxed()).boxed()
    }

    fn balancing<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Balancing, Error>> {
        with_admin(peer, READ_TIMEOUT, |admin| async move { admin.balancing().await }.boxed()).boxed()
    }

    fn archive<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<ArchiveOverview, Error>> {
        with_admin(peer, READ_TIMEOUT, |admin| async move { admin.archive().await }.boxed()).boxed()
    }

    fn restore<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        request: &'a StartRestore,
    ) -> BoxFuture<'a, Result<RestoreReport, Error>> {
        with_admin(peer, CHANGE_TIMEOUT, move |admin| async move { admin.restore(request).await }.boxed())
            .boxed()
    }

    fn change_members<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        change: &'a MemberChange,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let send = move |admin| async move { send_member_change(&admin, change).await }.boxed();
        let timeout =
            if matches!(change, MemberChange::EnableArchive(_)) { ENABLE_TIMEOUT } else { CHANGE_TIMEOUT };
        with_admin(peer, timeout, send).boxed()
    }

    fn topics<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Vec<TopicSummary>, Error>> {
        with_client(peer, CHANGE_TIMEOUT, |client| async move { client.list_topics().await }.boxed()).boxed()
    }

    fn topic<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Option<TopicDetails>, Error>> {
        async move {
            let describe = move |client: Client| async move { client.topic_details(name).await }.boxed();
            match with_client(peer, CHANGE_TIMEOUT, describe).await {
                Ok(topic) => Ok(Some(topic)),
                Err(error) if error.code() == Some(Code::UnknownTopic) => Ok(None),
                Err(error) => Err(error),
            }
        }
        .boxed()
    }

    fn groups<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        topic: &'a Name,
    ) -> BoxFuture<'a, Result<Vec<GroupDescription>, Error>> {
        with_client(peer, CHANGE_TIMEOUT, move |client| async move { client.groups(topic).await }.boxed())
            .boxed()
    }

    fn kafka_groups<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        topic: &'a Name,
    ) -> BoxFuture<'a, Result<Vec<KafkaGroupDescription>, Error>> {
        let list = move |client: Client| async move { client.kafka_groups(Some(topic)).await }.boxed();
        with_client(peer, CHANGE_TIMEOUT, list).boxed()
    }

    fn change_topic<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        change: &'a TopicChange,
    ) -> BoxFuture<'a, Result<(), Error>> {
        if let TopicChange::SetReadReplicas(name, cluster, count) = change {
            let send = move |admin: Admin| {
                async move { admin.set_read_replicas(name, *cluster, *count).await.map(drop) }.boxed()
            };
            return with_admin(peer, CHANGE_TIMEOUT, send).boxed();
        }
        let send = move |client| async move { send_topic_change(&client, change).await }.boxed();
        with_client(peer, CHANGE_TIMEOUT, send).boxed()
    }

    fn access_policy<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PolicyDefinition, Error>> {
        let read = |admin: Admin| {
            async move {
                admin
                    .access_details()
                    .await
                    .map(|all| PolicyDefinition::new(all.rules.policy, all.observing_grants))
            }
            .boxed()
        };
        with_admin(peer, READ_TIMEOUT, read).boxed()
    }

    fn set_access_policy<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        policy: &'a PolicyDefinition,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let send = move |admin: Admin| async move { admin.define_policy(policy).await.map(drop) }.boxed();
        with_admin(peer, CHANGE_TIMEOUT, send).boxed()
    }
}

async fn send_member_change(admin: &Admin, change: &MemberChange) -> Result<(), Error> {
    match change {
        MemberChange::Bootstrap(bootstrap) => admin.bootstrap(bootstrap).await.map(drop),
        MemberChange::CheckArchive(archive) => admin.check_archive(archive).await,
        MemberChange::EnableArchive(archive) => admin.enable_archive(archive).await.map(drop),
        MemberChange::DisableArchive(cluster) => admin.disable_archive(*cluster).await.map(drop),
        MemberChange::Add(add) => admin.add(add).await.map(drop),
        MemberChange::Drain(node, cluster) => admin.drain(*node, *cluster).await.map(drop),
        MemberChange::CancelDrain(node, cluster) => admin.cancel_drain(*node, *cluster).await.map(drop),
        MemberChange::Remove(node, cluster) => admin.remove(*node, *cluster).await.map(drop),
        MemberChange::SetBalancing(cluster, enabled) => {
            admin.set_balancing(*cluster, *enabled).await.map(drop)
        }
        MemberChange::SetReplication(cluster, replication) => {
            admin.set_replication(*cluster, *replication).await.map(drop)
        }
    }
}

async fn send_topic_change(client: &Client, change: &TopicChange) -> Result<(), Error> {
    match change {
        TopicChange::Create(name, create) => client.create_topic(name, create).await.map(drop),
        TopicChange::Alter(name, patch) => client.alter_topic(name, patch).await.map(drop),
        TopicChange::SetMessageBytes(name, bytes) => {
            let mut patch = TopicPatch::default();
            patch.max_message_bytes = Some(Some(*bytes));
            client.alter_topic_with(name, &patch).await.map(drop)
        }
        TopicChange::SetKeys(name, patch) => client.alter_topic_with(name, patch).await.map(drop),
        TopicChange::Delete(name) => client.delete_topic(name).await.map(drop),
        TopicChange::PutGroup(name, group, settings) => {
            client.put_group(name, group, settings).await.map(drop)
        }
        TopicChange::SetReadReplicas(..) => unreachable!("sent to the administration port"),
    }
}

/// Sends a request to the administration port.
async fn with_admin<'a, T>(
    peer: &'a PeerEndpoint,
    timeout: Duration,
    send: impl Fn(Admin) -> BoxFuture<'a, Result<T, Error>>,
) -> Result<T, Error> {
    with_token(peer, timeout, |token| Ok(send(Admin::from_builder(builder(peer, ADMIN_PORT)?, token)?))).await
}

/// Sends a request to the client port.
async fn with_client<'a, T>(
    peer: &'a PeerEndpoint,
    timeout: Duration,
    send: impl Fn(Client) -> BoxFuture<'a, Result<T, Error>>,
) -> Result<T, Error> {
    let client = |token: &str| builder(peer, CLIENT_PORT)?.token(token).discover_members(false).build();
    with_token(peer, timeout, |token| Ok(send(client(token)?))).await
}

/// Retries a request with the next token if a token is rejected.
async fn with_token<'a, T>(
    peer: &'a PeerEndpoint,
    timeout: Duration,
    send: impl Fn(&str) -> Result<BoxFuture<'a, Result<T, Error>>, Error>,
) -> Result<T, Error> {
    let mut rejected = Error::InvalidArgument("no administration token".into());
    for token in &peer.tokens {
        match tokio::time::timeout(timeout, send(token)?).await {
            Ok(Err(error)) if error.code() == Some(Code::Unauthorized) => rejected = error,
            Ok(result) => return result,
            Err(_) => return Err(Error::Timeout { endpoint: peer.ip.clone(), timeout }),
        }
    }
    Err(rejected)
}

fn builder(peer: &PeerEndpoint, port: u16) -> Result<ClientBuilder, Error> {
    let invalid = |error: String| Error::InvalidArgument(format!("{} at {}: {error}", peer.host, peer.ip));
    let url = format!("https://{}:{port}", peer.host).parse().map_err(|error| invalid(format!("{error}")))?;
    let ip: IpAddr = peer.ip.parse().map_err(|error| invalid(format!("{error}")))?;
    let builder = Client::builder([url]).ca_certificates(peer.ca_certificates.clone());
    Ok(builder.resolve(&peer.host, SocketAddr::new(ip, 0)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hcube_api::Problem;
    use hcube_tls::Authority;
    use hcube_tls::rustls::ServerConfig;
    use hcube_tls::tokio_rustls::TlsAcceptor;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const HOST: &str = "demo-0.demo-peers.shop.svc.cluster.local";

    /// A peer whose certificate has only the DNS name of the pod. It accepts one token.
    fn serve(listener: TcpListener, authority: &Authority, token: &'static str) {
        let (chain, key) = authority.issue(&[HOST.to_owned()]).unwrap();
        let config = ServerConfig::builder_with_provider(hcube_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key);
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(socket).await else { continue };
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                let request = String::from_utf8(request).unwrap().to_lowercase();
                assert!(request.contains(&format!("host: {HOST}:{ADMIN_PORT}\r\n")), "{request}");
                let (status, body) = if request.contains(&format!("authorization: bearer {token}\r\n")) {
                    let incarnation = Incarnation(7);
                    let identity = PeerIdentity {
                        incarnation,
                        cluster_id: None,
                        node_id: None,
                        vertex: None,
                        ready: None,
                    };
                    ("200 OK", serde_json::to_string(&identity))
                } else {
                    let problem = Problem::new(Code::Unauthorized, "wrong token");
                    ("401 Unauthorized", serde_json::to_string(&problem))
                };
                let body = body.unwrap();
                let head =
                    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
                stream.write_all(format!("{head}\r\n{body}").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
    }

    #[tokio::test]
    async fn request_reaches_the_pod_with_tls_and_the_token_that_it_accepts() {
        // The port is fixed, so the address has to be unusual.
        let ip = "127.83.20.7";
        let authority = Authority::new("test").unwrap();
        let listener = TcpListener::bind((ip, ADMIN_PORT)).await.unwrap();
        serve(listener, &authority, "second-token-of-a-rotation");
        let peer = PeerEndpoint {
            ip: ip.into(),
            host: HOST.into(),
            ca_certificates: authority.certificates_pem().into(),
            tokens: ["first-token-of-a-rotation", "second-token-of-a-rotation"].map(str::to_owned).into(),
        };
        assert_eq!(HttpPeerClient.identity(&peer).await.unwrap().incarnation, Incarnation(7));
        let other = Authority::new("test").unwrap().certificates_pem().to_owned();
        let untrusted =
            HttpPeerClient.identity(&PeerEndpoint { ca_certificates: other, ..peer.clone() }).await;
        assert!(matches!(untrusted, Err(Error::Tls { .. })), "{untrusted:?}");
        let renamed = PeerEndpoint { host: HOST.replace("demo-0", "demo-1"), ..peer };
        let renamed = HttpPeerClient.identity(&renamed).await;
        assert!(
            matches!(renamed, Err(Error::Tls { .. })),
            "another pod has this IP address by now: {renamed:?}"
        );
    }
}
