//! The service of a hypercube with one peer, used without any protocol.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use hcube_api::groups::{GroupAcks, PullGroup};
use hcube_api::{Code, Problem};
use hcube_core::ids::{ClusterId, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Name, Retention};
use hcube_protocol::Request;
use hcube_protocol::request::StartPosition;
use tempfile::TempDir;
use tokio::sync::watch;

use super::access::admission::{ClientConnection, Senders};
use super::access::caller::SUBSCRIBE;
use super::broker::BrokerClient;
use super::cluster::phase::Phase;
use super::groups::GroupClient;
use super::limits::PortLimits;
use super::publish::append::append_batch;
use super::reads::reader::{ReadLimits, TopicReader};
use super::{Config, Service};
use crate::peer::config::Secret;
use crate::{BootstrapParams, Node};

const TOKEN: &[u8] = b"the token of these tests";

/// A hypercube with one peer.
pub(crate) struct LonePeer {
    pub service: Service,
    phases: watch::Sender<Phase>,
    _dir: TempDir,
}

impl LonePeer {
    async fn start(config: Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let secret = Secret::new(b"a secret of these tests").unwrap();
        let node = crate::Config {
            peer_listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            tick_ms: 50,
            segment_bytes: 16 << 20,
            ..crate::Config::new(dir.path(), secret, Secret::new(TOKEN).unwrap())
        };
        let node = Arc::new(Node::start(node).await.unwrap());
        let phases = watch::Sender::new(Phase::Serving);
        let service = Service::new(node, config, phases.subscribe());
        Self { service, phases, _dir: dir }
    }

    pub async fn bootstrapped(config: Config) -> Self {
        let peer = Self::start(config).await;
        let founder = Founder {
            incarnation: peer.service.node.incarnation(),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: peer.service.node.peer_address().to_string(),
            client_address: "localhost:8000".into(),
        };
        let params =
            BootstrapParams { cluster: ClusterId(7), founders: vec![founder], slots: 4, replication: 1 };
        peer.service.node.bootstrap(params).await.unwrap();
        peer
    }

    fn connect(&self, senders: Senders) -> ClientConnection {
        let limits = Arc::new(PortLimits::new(&self.service.config));
        let remote = IpAddr::from(Ipv4Addr::LOCALHOST);
        ClientConnection { state: Arc::default(), limits, senders, remote }
    }

    /// A client of the broker, and a topic with one partition.
    pub async fn with_topic(&self, topic: &Name) -> BrokerClient {
        let session = self.service.admit(b"", &self.connect(Senders::Clients)).await.unwrap();
        let broker = session.broker.unwrap();
        let (name, id) = (topic.clone(), TopicId(1));
        let (retention, owner) = (Retention::default(), String::new());
        let create = Request::CreateTopic { name, id, partitions: 1, retention, owner };
        broker.request(create).await.unwrap();
        broker
    }
}

fn batch(values: &[&'static str]) -> Batch {
    let record = |value: &&'static str| Record { value: (*value).into(), ..Record::default() };
    Batch::build(BatchProducer::default(), &values.iter().map(record).collect::<Vec<_>>()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_are_admitted_outside_of_a_hypercube() {
    let peer = LonePeer::start(Config::default()).await;
    let admit = async |senders, token: &[u8]| {
        let session = peer.service.admit(token, &peer.connect(senders)).await;
        session.map(|session| session.broker.map_err(|problem| problem.code).err())
    };
    let code = |admitted: Result<_, Problem>| admitted.unwrap_err().code;
    assert_eq!(admit(Senders::Administrators, TOKEN).await.unwrap(), Some(Code::NotReady));
    assert_eq!(code(admit(Senders::Administrators, b"wrong").await), Code::Unauthorized);
    assert_eq!(code(admit(Senders::Clients, TOKEN).await), Code::NotReady);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_use_their_share_until_they_end() {
    let config = Config { requests_max: 1, body_bytes_max: 4096, ..Config::default() };
    let peer = LonePeer::bootstrapped(config).await;
    let connection = peer.connect(Senders::Clients);
    let session = peer.service.admit(b"", &connection).await.unwrap();
    let broker = session.broker.unwrap();
    assert_eq!(peer.service.admit(b"", &connection).await.unwrap_err().code, Code::Overloaded);
    assert_eq!(connection.admit_batch(&broker, 1).unwrap_err().code, Code::Overloaded);
    drop(session.resources);
    assert_eq!(connection.admit_batch(&broker, 5000).unwrap_err().code, Code::Overloaded, "memory");
    let batch = connection.admit_batch(&broker, 4000).unwrap();
    assert_eq!(connection.admit_batch(&broker, 1).unwrap_err().code, Code::Overloaded);
    drop(batch);
    peer.phases.send_replace(Phase::Closing);
    assert_eq!(peer.service.admit(b"", &connection).await.unwrap_err().code, Code::NotReady);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_appended_and_read() {
    let peer = LonePeer::bootstrapped(Config::default()).await;
    let topic: Name = "orders".parse().unwrap();
    let broker = peer.with_topic(&topic).await;
    let appended = append_batch(&broker, &topic, 0, &batch(&["a", "b"])).await.unwrap();
    assert_eq!((appended.ack.offset, appended.ack.count, appended.replicas), (0, 2, 1));
    let unknown = append_batch(&broker, &topic, 1, &batch(&["c"])).await.unwrap_err();
    assert_eq!(unknown.code, Code::UnknownPartition);
    let found = broker.topic(&topic, SUBSCRIBE).await.unwrap();
    let reader = TopicReader::at_leader(&broker, &found);
    let limits = ReadLimits { records: 10, bytes: 1000, wait_ms: 0 };
    let read = reader.read(0, StartPosition::Earliest, limits).await.unwrap().messages().unwrap();
    let values: Vec<_> = read.into_iter().map(|message| message.record.value).collect();
    assert_eq!(values, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_are_not_delivered_return_to_their_group() {
    let peer = LonePeer::bootstrapped(Config::default()).await;
    let (topic, group): (Name, Name) = ("orders".parse().unwrap(), "billing".parse().unwrap());
    let broker = peer.with_topic(&topic).await;
    append_batch(&broker, &topic, 0, &batch(&["a"])).await.unwrap();
    let (groups, none) = (&peer.service.groups, &GroupAcks::default());
    let cache = &peer.service.read_cache;
    let request = &PullGroup::new(1, 20_000, GroupAcks::default());
    let take = async |is_delivered: bool| {
        let take = |client: Arc<GroupClient>| async move {
            let delivery = client.take((groups, cache), true, request, none).await?;
            let leased = delivery.leased.expect("a message");
            let lease = leased.lease();
            if is_delivered {
                leased.delivered();
            }
            Ok(lease)
        };
        GroupClient::with(&broker, &topic, &group, true, take).await.unwrap()
    };
    let (released, delivered) = (take(false).await, take(true).await);
    assert_eq!((released.first, delivered.first), (0, 0));
    let acknowledge = async |lease| {
        let acks = &GroupAcks { done: vec![lease], ..GroupAcks::default() };
        let acknowledge = |client: Arc<GroupClient>| async move { client.acknowledge(acks).await };
        GroupClient::with(&broker, &topic, &group, false, acknowledge).await.unwrap().0
    };
    assert_eq!(acknowledge(released).await, [released], "this lease has ended");
    assert_eq!(acknowledge(delivered).await, []);
}
