//! Describes the hypercube: its peers as brokers, and where partitions are.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::sync::Arc;

use hcube_api::Code;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::topic::{KAFKA_GROUPS, slot_of};
use hcube_metadata::access::AccessAction;
use hcube_metadata::placement::NodeStatus;
use hcube_metadata::{Member, Topic};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    Coordinator, DescribeClusterBroker, DescribeClusterRequestData, DescribeClusterResponseData, ErrorCode,
    FindCoordinatorRequestData, FindCoordinatorResponseData, MetadataRequestData, MetadataRequestTopic,
    MetadataResponseBroker, MetadataResponseData, MetadataResponsePartition, MetadataResponseTopic,
};

use super::error::{self, KafkaError};
use super::names::{TopicKey, is_reserved, uuid};
use super::operations::{self, NO_OPERATIONS};
use super::request::KafkaContext;
use super::topics::create_on_first_use;
use super::{groups, replicas, transactions};
use crate::service::access::connection::SharedAddress;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::member_status::MemberStates;
use crate::service::limits::response_memory::PARTITION_BYTES;
use crate::service::topics::declared_replicas;

/// The kinds of a coordinator's key: the name of a consumer group, and a transactional ID.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// The kinds of endpoints that a client can ask for.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The id of the only broker of a client that reaches all peers at one address.
const SHARED_ID: i32 = 0;

/// A peer as a broker. Its id is the vertex, because a replaced peer keeps its place.
struct Broker {
    id: i32,
    host: KafkaString,
    port: i32,
    rack: Option<KafkaString>,
}

impl Broker {
    fn shared(address: &SharedAddress) -> Self {
        Self { id: SHARED_ID, host: address.host.clone().into(), port: address.port.into(), rack: None }
    }

    fn new(member: &Member, port_offset: i32) -> Option<Self> {
        let (host, port) = member.client_address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some(Self {
            id: member.vertex.0.into(),
            host: host.to_owned().into(),
            port: i32::from(port.parse::<u16>().ok()?) + port_offset,
            rack: Some(member.zone.clone().into()).filter(|zone: &KafkaString| !zone.is_empty()),
        })
    }
}

/// The distance of the client's listener from the client port. It is the same at all peers.
fn port_offset(context: &KafkaContext) -> i32 {
    let handle = &context.broker.handle;
    let offset =
        |port: u16| Some(i32::from(port) - Broker::new(handle.meta().members.get(&handle.node())?, 0)?.port);
    context.listener_port.and_then(offset).unwrap_or_default()
}

/// The hypercube as a client sees it.
struct Brokers<'c> {
    view: ClusterView,
    shared: Option<&'c SharedAddress>,
    /// Members that are no brokers for now. Tools would wait for each of them.
    down: BTreeSet<NodeId>,
    is_isolated: bool,
    port_offset: i32,
    /// See [`crate::service::cluster::reported_leaders`].
    reported_leaders: BTreeMap<ShardId, NodeId>,
}

impl<'c> Brokers<'c> {
    fn new(context: &'c KafkaContext) -> Self {
        let view = context.broker.view();
        let shared = context.shared_address.as_deref();
        let mut down = BTreeSet::new();
        let is_isolated = context.broker.is_isolated() || context.broker.handle.has_bad_links();
        // The clients of an isolated peer need the addresses of the others.
        if shared.is_none() && !is_isolated {
            let states = MemberStates::new(&view);
            down.extend(view.meta.members.keys().filter(|node| states.is_up(**node) == Some(false)));
        }
        Self {
            view,
            shared,
            down,
            is_isolated,
            port_offset: port_offset(context),
            reported_leaders: BTreeMap::new(),
        }
    }

    /// Also knows the leaders of shards without a replica on this peer.
    async fn with_leaders(context: &'c KafkaContext) -> Self {
        let reported_leaders = match context.shared_address {
            Some(_) => BTreeMap::new(),
            None => context.service.reported_leaders.get(&context.broker).await,
        };
        Self { reported_leaders, ..Self::new(context) }
    }

    fn all(&self) -> Vec<Broker> {
        match self.shared {
            Some(address) => vec![Broker::shared(address)],
            None => {
                let up = self.view.meta.members.values().filter(|member| !self.down.contains(&member.node));
                up.filter_map(|member| Broker::new(member, self.port_offset)).collect()
            }
        }
    }

    fn id_of(&self, node: NodeId) -> Option<i32> {
        let member = self.view.meta.members.get(&node)?;
        Some(if self.shared.is_some() { SHARED_ID } else { member.vertex.0.into() })
    }

    fn leader(&self, shard: ShardId) -> i32 {
        self.id_of(self.leading_node(shard)).unwrap_or_default()
    }

    /// The leader of a shard, or else a peer that is up and forwards requests to the next one. Clients leave a draining peer early.
    fn leading_node(&self, shard: ShardId) -> NodeId {
        let ClusterView { status, meta, .. } = &self.view;
        let local = status.shards.get(&shard).and_then(|local| local.leader);
        let known = local.or(self.reported_leaders.get(&shard).copied()).or(self.view.leader(shard));
        let replicas = meta.placement_of(shard).into_iter().flat_map(|placement| {
            once(placement.leader).chain(placement.replicas().map(|replica| replica.node))
        });
        // An isolated peer cannot forward anything.
        let replicas = replicas.filter(|node| !self.is_isolated || *node != status.node);
        let up = known.into_iter().chain(replicas).filter(|node| !self.down.contains(node));
        let members = up.filter_map(|node| meta.members.get(&node));
        // An ill peer serves only what it leads.
        let seen = &status.observations;
        let refuses = |node| {
            let illness = if node == status.node {
                seen.illness
            } else {
                seen.peers.get(&node).and_then(|peer| peer.illness)
            };
            illness.is_some() && Some(node) != if node == status.node { local } else { known }
        };
        let first =
            members.min_by_key(|member| (refuses(member.node), member.status == NodeStatus::Draining));
        first.map_or(status.node, |member| member.node)
    }

    fn partition(&self, topic: &Topic, partition: u16) -> MetadataResponsePartition {
        let meta = &self.view.meta;
        let shard = slot_of(&topic.name, partition, meta.slots).into();
        let leader = self.leading_node(shard);
        let declared = declared_replicas::declared(meta, topic.id);
        let nodes = meta.placement_of(shard).map(|placement| replicas::listed(placement, leader, declared));
        let ids = |is_wanted: fn(bool) -> bool| {
            let nodes = nodes.iter().flatten().filter(|node| is_wanted(self.down.contains(node)));
            nodes.filter_map(|node| self.id_of(*node)).collect()
        };
        MetadataResponsePartition::default()
            .with_partition_index(partition.into())
            .with_leader_id(self.id_of(leader).unwrap_or_default())
            .with_leader_epoch(-1)
            .with_replica_nodes(ids(|_| true))
            .with_isr_nodes(ids(|is_down| !is_down))
            .with_offline_replicas(ids(|is_down| is_down))
    }
}

/// The brokers that the metadata lists for each partition.
pub(super) async fn listed_replicas(context: &KafkaContext, topic: &Topic) -> Vec<Vec<i32>> {
    let brokers = Brokers::with_leaders(context).await;
    (0..topic.partitions).map(|partition| brokers.partition(topic, partition).replica_nodes).collect()
}

/// Whether a broker has this id, even if it is down.
pub(super) fn is_broker(context: &KafkaContext, id: i32) -> bool {
    context.shared_address.is_some() && id == SHARED_ID
        || context.broker.handle.meta().members.values().any(|member| i32::from(member.vertex.0) == id)
}

pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeClusterRequestData,
) -> DescribeClusterResponseData {
    if request.endpoint_type != BROKERS {
        let is_known = request.endpoint_type == CONTROLLERS;
        let code =
            if is_known { ErrorCode::MismatchedEndpointType } else { ErrorCode::UnsupportedEndpointType };
        let detail = "peers are brokers, without a port for controllers; use bootstrap.servers";
        return DescribeClusterResponseData::default()
            .with_error_code(code.into())
            .with_error_message(Some(KafkaString::from_static(detail)));
    }
    let brokers = Brokers::new(&context);
    let down = brokers.down.iter().filter(|_| request.include_fenced_brokers);
    let down = down.filter_map(|node| Broker::new(brokers.view.meta.members.get(node)?, brokers.port_offset));
    let all = brokers.all().into_iter().map(|up| (up, false)).chain(down.map(|down| (down, true)));
    let all = all.map(|(Broker { id, host, port, rack }, is_fenced)| {
        let broker = DescribeClusterBroker::default().with_broker_id(id).with_is_fenced(is_fenced);
        broker.with_host(host).with_port(port).with_rack(rack)
    });
    DescribeClusterResponseData::default()
        .with_endpoint_type(request.endpoint_type)
        .with_cluster_id(brokers.view.meta.cluster.to_string().into())
        .with_controller_id(brokers.leader(ShardId::META))
        .with_brokers(all.collect())
        .with_cluster_authorized_operations(operations::of_cluster(
            &context,
            request.include_cluster_authorized_operations,
        ))
}

/// Finds the peer that coordinates a consumer group or a transactional ID.
pub(super) async fn find_coordinator(
    context: KafkaContext,
    request: FindCoordinatorRequestData,
    version: i16,
) -> FindCoordinatorResponseData {
    // Since version 4, a request names several groups.
    let keys = if version < 4 { vec![request.key] } else { request.coordinator_keys };
    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        let found = match request.key_type {
            GROUP => coordinator(&context, &key).await,
            TRANSACTION => transaction_coordinator(&context, &key, version).await,
            _ => Err((ErrorCode::InvalidRequest.into(), "hcube has no share groups".to_owned())),
        };
        let coordinator = Coordinator::default().with_key(key);
        coordinators.push(match found {
            Ok(Broker { id, host, port, .. }) => coordinator.with_node_id(id).with_host(host).with_port(port),
            Err((code, message)) => coordinator
                .with_node_id(-1)
                .with_port(-1)
                .with_error_code(code)
                .with_error_message(Some(message.into())),
        });
    }
    let response = FindCoordinatorResponseData::default();
    match coordinators.pop() {
        Some(only) if version < 4 => response
            .with_error_code(only.error_code)
            .with_error_message(only.error_message)
            .with_node_id(only.node_id)
            .with_host(only.host)
            .with_port(only.port),
        last => {
            coordinators.extend(last);
            response.with_coordinators(coordinators)
        }
    }
}

/// Any peer would serve the group, but its coordinator saves a hop.
async fn coordinator(context: &KafkaContext, name: &KafkaString) -> Result<Broker, (i16, String)> {
    let broker = &context.broker;
    let group = broker
        .kafka_group(name.as_str(), AccessAction::Describe)
        .or_else(|problem| broker.caller.watched_group(&broker.handle.meta(), name.as_str()).ok_or(problem));
    let group =
        group.map_err(|problem| (groups::code(&problem.clone().into()), problem.detail.to_string()))?;
    if let Some(address) = &context.shared_address {
        return Ok(Broker::shared(address));
    }
    let unavailable = |detail| (ErrorCode::CoordinatorNotAvailable.into(), detail);
    let node = broker
        .find_coordinator(group.partition())
        .await
        .map_err(|problem| unavailable(problem.detail.to_string()))?;
    let found =
        broker.handle.meta().members.get(&node).and_then(|member| Broker::new(member, port_offset(context)));
    found.ok_or_else(|| unavailable("the coordinator has no address".to_owned()))
}

async fn transaction_coordinator(
    context: &KafkaContext,
    name: &KafkaString,
    version: i16,
) -> Result<Broker, (i16, String)> {
    let unavailable = |detail: &str| (ErrorCode::CoordinatorNotAvailable.into(), detail.to_owned());
    let id = context.broker.transactional_id(name.as_str(), AccessAction::Describe).map_err(|problem| {
        match problem.code {
            Code::NotReady => unavailable(&problem.detail),
            // librdkafka, which sends this version, retries after all other codes. It prints the message.
            Code::InvalidName if version == 2 => {
                (ErrorCode::TransactionalIdAuthorizationFailed.into(), problem.detail.to_string())
            }
            _ => (transactions::code(&problem, false), problem.detail.to_string()),
        }
    })?;
    if let Some(address) = &context.shared_address {
        return Ok(Broker::shared(address));
    }
    let (state, vertex) =
        context.broker.describe_transactional_id(id).await.map_err(|problem| unavailable(&problem.detail))?;
    if let Some(state) = &state {
        context.transactions.delay_lookup(&context.broker.handle.meta(), state).await;
    }
    let found = vertex.and_then(|vertex| {
        context
            .broker
            .handle
            .meta()
            .member_at(vertex)
            .and_then(|member| Broker::new(member, port_offset(context)))
    });
    found.ok_or_else(|| unavailable("the coordinator has no address"))
}

/// `topics` is `None` for all of them, or empty in the first version.
pub(super) async fn metadata(
    context: KafkaContext,
    mut request: MetadataRequestData,
    version: i16,
) -> MetadataResponseData {
    request.topics.take_if(|topics| version == 0 && topics.is_empty());
    let names_leaders = request.topics.as_ref().is_none_or(|all| !all.is_empty());
    let brokers = if names_leaders { Brokers::with_leaders(&context).await } else { Brokers::new(&context) };
    let mut topics: Vec<_> = match request.topics {
        Some(wanted) => {
            let mut topics = Vec::with_capacity(wanted.len());
            for topic in wanted {
                topics.push(find_topic(&context, &brokers, topic, request.allow_auto_topic_creation).await);
            }
            topics
        }
        None => {
            let view = &brokers.view;
            let visible = view.meta.topics().filter(|topic| {
                context.broker.caller.check(&view.meta, AccessAction::Describe, &topic.name).is_ok()
            });
            visible.map(|topic| describe_topic(&context, &brokers, topic)).collect()
        }
    };
    if request.include_topic_authorized_operations {
        for topic in &mut topics {
            topic.topic_authorized_operations = operations::of_topic(&context, topic.name.as_ref());
        }
    }
    let all = brokers.all().into_iter().map(|Broker { id, host, port, rack }| {
        MetadataResponseBroker::default().with_node_id(id).with_host(host).with_port(port).with_rack(rack)
    });
    MetadataResponseData::default()
        .with_brokers(all.collect())
        .with_cluster_id(Some(brokers.view.meta.cluster.to_string().into()))
        .with_controller_id(brokers.leader(ShardId::META))
        .with_topics(topics)
        .with_cluster_authorized_operations(operations::of_cluster(
            &context,
            request.include_cluster_authorized_operations,
        ))
}

async fn find_topic(
    context: &KafkaContext,
    brokers: &Brokers<'_>,
    wanted: MetadataRequestTopic,
    may_create: bool,
) -> MetadataResponseTopic {
    let key = TopicKey::new(wanted.name.clone().unwrap_or_default(), wanted.topic_id);
    match try_find(context, &key, may_create).await {
        Ok(topic) => describe_topic(context, brokers, &topic),
        Err(error) => {
            let code = error.code(|problem| error::code_or(problem, ErrorCode::LeaderNotAvailable));
            MetadataResponseTopic::default()
                .with_error_code(code)
                .with_name(Some(key.text))
                .with_topic_id(key.id)
                .with_topic_authorized_operations(NO_OPERATIONS)
        }
    }
}

async fn try_find(
    context: &KafkaContext,
    key: &TopicKey,
    may_create: bool,
) -> Result<Arc<Topic>, KafkaError> {
    match key.find(&context.broker, AccessAction::Describe).await {
        Err(KafkaError::Service(problem))
            if problem.code == Code::UnknownTopic
                && may_create
                && key.id.is_nil()
                && !is_reserved(&key.text) =>
        {
            Ok(create_on_first_use(context, &key.name(&context.broker)?).await?)
        }
        found => found,
    }
}

fn describe_topic(context: &KafkaContext, brokers: &Brokers<'_>, topic: &Topic) -> MetadataResponseTopic {
    let described = MetadataResponseTopic::default()
        .with_name(Some(topic.name.to_string().into()))
        .with_topic_id(uuid(topic.id))
        // Consumers of all topics leave it out.
        .with_is_internal(topic.name.as_str() == KAFKA_GROUPS)
        .with_topic_authorized_operations(NO_OPERATIONS);
    // Two lists have the id of each replica.
    let declared = declared_replicas::declared(&brokers.view.meta, topic.id).unwrap_or_default();
    let bytes = PARTITION_BYTES
        + 2 * size_of::<i32>() * usize::from(declared.saturating_sub(brokers.view.meta.replication));
    if let Err(problem) = context.broker.memory.add(bytes * usize::from(topic.partitions)) {
        return described.with_error_code(error::code_or(&problem, ErrorCode::LeaderNotAvailable));
    }
    described
        .with_partitions((0..topic.partitions).map(|partition| brokers.partition(topic, partition)).collect())
}
