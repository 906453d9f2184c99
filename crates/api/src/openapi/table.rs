//! Table of all endpoints. The router and the OpenAPI documents are derived from it.

mod administration;
mod groups;
mod kafka_groups;
mod keys;
mod messages;
mod transactions;

use http::Method;
use schemars::{Schema, SchemaGenerator, json_schema};

use super::endpoint::{
    Endpoint, Parameter, ParameterLocation, Port, RequestContent, Route, SchemaOf, SuccessResponse, of,
};
use super::operation::{Operation, OperationId};
use crate::access::AccessDecision;
use crate::accounts::{AccessStatus, UserList};
use crate::archive::ArchiveOverview;
use crate::cluster::{Cluster, Health, PartitionRoute, Plan};
use crate::error::Code;
use crate::health::ClusterHealth;
use crate::json::NameSchema;
use crate::load::ClusterLoad;
use crate::oauth::{FORM, OauthRequest, OauthToken};
use crate::peer::{PeerConnections, PeerSettings};
use crate::publishers::{Publisher, RegisterPublisher};
use crate::topics::{NewTopic, PurgeTopic, TopicDetails, TopicOverview, TopicPatch};
use crate::usage::{DiskList, TopicSize};
use crate::{media, paths};

/// Every endpoint of both ports.
#[must_use]
pub fn routes() -> Vec<Route> {
    let tagged = [
        ("topics", topics()),
        ("messages", messages::rows()),
        ("publishers", publishers()),
        ("keys", keys::rows()),
        ("transactions", transactions::rows()),
        ("groups", groups::rows()),
        ("kafka groups", kafka_groups::rows()),
        ("cluster", cluster()),
        ("peer", peer()),
        ("access", access()),
        ("monitoring", monitoring()),
        ("administration", administration::rows()),
    ];
    tagged.into_iter().flat_map(|(tag, rows)| rows.into_iter().map(move |row| Route { tag, ..row })).collect()
}

/// The [`routes`] that have an [`Operation`].
#[must_use]
pub fn endpoints() -> Vec<Endpoint> {
    let endpoint = |route: Route| {
        Some(Endpoint {
            operation: *Operation::ALL.iter().find(|one| route.operation == OperationId::from(**one))?,
            port: route.port,
            method: route.method,
            path: route.path,
            tag: route.tag,
            summary: route.summary,
            description: route.description,
            parameters: route.parameters,
            request: route.request,
            responses: route.responses,
            problems: route.problems,
        })
    };
    routes().into_iter().filter_map(endpoint).collect()
}

fn row(operation: OperationId, method: Method, path: &'static str, summary: &'static str) -> Route {
    Route {
        operation,
        port: Port::Client,
        method,
        path,
        tag: "",
        summary,
        description: "",
        parameters: Vec::new(),
        request: None,
        responses: Vec::new(),
        problems: Vec::new(),
    }
}

fn parameter(
    location: ParameterLocation,
    name: &'static str,
    schema: SchemaOf,
    doc: &'static str,
) -> Parameter {
    Parameter { name, location, required: location == ParameterLocation::Path, doc, schema }
}

fn in_path(name: &'static str, doc: &'static str) -> Parameter {
    parameter(ParameterLocation::Path, name, of::<NameSchema>(), doc)
}

fn in_topic() -> Parameter {
    in_path("topic", "Name of the topic.")
}

fn json_body(schema: SchemaOf, optional: bool) -> Option<RequestContent> {
    Some(RequestContent { content: vec![(media::JSON, schema)], optional })
}

fn json_response(status: u16, doc: &'static str, schema: SchemaOf) -> SuccessResponse {
    SuccessResponse { status, doc, content: vec![(media::JSON, schema)], headers: path_header() }
}

fn path_header() -> Vec<(&'static str, &'static str)> {
    vec![("Hcube-Path", "Vertices on the route of the request, such as 101>100.")]
}

/// Schema of a body that is not JSON. `format` is from OpenAPI 3.0; generators of clients still rely on it.
fn binary(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "format": "binary" })
}

/// Schema of any JSON object. Generators of clients refuse the schema `true`.
fn object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object" })
}

/// Problems of endpoints that forward the request to another peer.
const ROUTING: [Code; 4] = [Code::NoLeader, Code::MajorityLost, Code::NotReady, Code::Timeout];
/// Problems of endpoints with a JSON body.
const BODY: [Code; 4] =
    [Code::InvalidJson, Code::InvalidArgument, Code::UnsupportedMediaType, Code::BatchTooLarge];

fn no_content(doc: &'static str) -> SuccessResponse {
    SuccessResponse { status: 204, doc, content: Vec::new(), headers: path_header() }
}

fn problems(groups: &[&[Code]]) -> Vec<Code> {
    groups.concat()
}

fn topics() -> Vec<Route> {
    let named = [Code::InvalidName, Code::UnknownTopic];
    vec![
        Route {
            parameters: vec![
                parameter(
                    ParameterLocation::Query,
                    "offsets",
                    of::<bool>(),
                    "Whether to return the offsets of all partitions. The response then has at most 10,000 partitions. For \
                     the next page, pass its `next` as `after`.",
                ),
                parameter(
                    ParameterLocation::Query,
                    "after",
                    of::<NameSchema>(),
                    "Return only topics with later names, such as the `next` of the previous page.",
                ),
            ],
            responses: vec![json_response(200, "The topics, sorted by name.", of::<TopicOverview>())],
            problems: vec![Code::InvalidArgument, Code::NotReady],
            ..row(OperationId::ListTopics, Method::GET, paths::TOPICS, "List the topics")
        },
        Route {
            parameters: vec![in_topic()],
            request: json_body(of::<NewTopic>(), true),
            responses: vec![
                json_response(201, "The topic has been created.", of::<TopicDetails>()),
                json_response(
                    200,
                    "The topic exists already, with the same partitions and retention.",
                    of::<TopicDetails>(),
                ),
            ],
            problems: problems(&[
                &[Code::InvalidName, Code::TopicExists, Code::DiskFull, Code::LimitReached],
                &BODY,
                &ROUTING,
            ]),
            ..row(OperationId::CreateTopic, Method::PUT, paths::TOPIC, "Create a topic")
        },
        Route {
            parameters: vec![in_topic()],
            responses: vec![json_response(
                200,
                "Retention, partitions and replicas of the topic.",
                of::<TopicDetails>(),
            )],
            problems: problems(&[&named, &[Code::NotReady]]),
            ..row(OperationId::DescribeTopic, Method::GET, paths::TOPIC, "Describe a topic")
        },
        Route {
            parameters: vec![in_topic()],
            request: Some(RequestContent {
                content: vec![(media::MERGE_PATCH, of::<TopicPatch>()), (media::JSON, of::<TopicPatch>())],
                optional: false,
            }),
            responses: vec![json_response(200, "The topic after the change.", of::<TopicDetails>())],
            problems: problems(&[&named, &[Code::DiskFull], &BODY, &ROUTING]),
            ..row(
                OperationId::AlterTopic,
                Method::PATCH,
                paths::TOPIC,
                "Change a topic's retention or add partitions",
            )
        },
        Route {
            parameters: vec![in_topic()],
            responses: vec![json_response(200, "The bytes of each partition.", of::<TopicSize>())],
            problems: problems(&[&named, &[Code::NotReady]]),
            ..row(OperationId::MeasureTopic, Method::GET, paths::TOPIC_SIZE, "Measure a topic")
        },
        Route {
            parameters: vec![in_topic()],
            request: json_body(of::<PurgeTopic>(), true),
            responses: vec![json_response(
                200,
                "The topic afterwards. Some replicas may still return the messages for a moment.",
                of::<TopicDetails>(),
            )],
            problems: problems(&[
                &named,
                &[Code::InvalidCursor, Code::UnknownPartition, Code::OffsetOutOfRange],
                &BODY,
                &ROUTING,
            ]),
            ..row(OperationId::PurgeTopic, Method::POST, paths::PURGE, "Delete messages of a topic")
        },
        Route {
            parameters: vec![in_topic()],
            responses: vec![no_content(
                "The topic has been deleted. A new topic with the same name starts empty.",
            )],
            problems: problems(&[&named, &ROUTING]),
            ..row(OperationId::DeleteTopic, Method::DELETE, paths::TOPIC, "Delete a topic")
        },
    ]
}

fn publishers() -> Vec<Route> {
    vec![
        Route {
            request: json_body(of::<RegisterPublisher>(), true),
            responses: vec![json_response(200, "Producer ID and epoch of the publisher.", of::<Publisher>())],
            problems: problems(&[&[Code::Fenced, Code::DiskFull, Code::LimitReached], &BODY, &ROUTING]),
            ..row(OperationId::RegisterPublisher, Method::POST, paths::PUBLISHERS, "Register a publisher")
        },
        Route {
            parameters: vec![in_path("publisher", "Name of the publisher.")],
            responses: vec![no_content("The publisher is no longer registered.")],
            problems: problems(&[&[Code::InvalidName], &ROUTING]),
            ..row(OperationId::RemovePublisher, Method::DELETE, paths::PUBLISHER, "Remove a publisher")
        },
    ]
}

fn cluster() -> Vec<Route> {
    vec![
        Route {
            parameters: vec![parameter(
                ParameterLocation::Query,
                "whole",
                of::<bool>(),
                "Whether the peer asks all members. Otherwise the response has only what this peer knows: the leaders of its \
                 own slots, and the state of the members that it is connected to.",
            )],
            responses: vec![json_response(200, "Members, slots and edges.", of::<Cluster>())],
            problems: vec![Code::InvalidArgument, Code::NotReady],
            ..row(OperationId::DescribeCluster, Method::GET, paths::CLUSTER, "Describe the hypercube")
        },
        Route {
            parameters: vec![
                in_topic(),
                parameter(
                    ParameterLocation::Query,
                    "partition",
                    of::<u16>(),
                    "Partition of the topic. Defaults to 0.",
                ),
                parameter(
                    ParameterLocation::Query,
                    "key",
                    of::<String>(),
                    "Key of a message, instead of its partition. The response contains the partition of this key.",
                ),
            ],
            responses: vec![json_response(
                200,
                "The route from this peer to the leader.",
                of::<PartitionRoute>(),
            )],
            problems: vec![
                Code::InvalidName,
                Code::InvalidArgument,
                Code::UnknownTopic,
                Code::UnknownPartition,
                Code::NotReady,
            ],
            ..row(
                OperationId::FindRoute,
                Method::GET,
                paths::ROUTE,
                "Show the route to the leader of a partition",
            )
        },
        Route {
            parameters: vec![
                parameter(
                    ParameterLocation::Query,
                    "peers",
                    of::<u16>(),
                    "Number of peers. Defaults to the current one.",
                ),
                parameter(
                    ParameterLocation::Query,
                    "replication",
                    of::<u8>(),
                    "Replication factor: 1, 3, 5 or 7. Defaults to the current one.",
                ),
            ],
            responses: vec![json_response(200, "The planned moves. Nothing is changed.", of::<Plan>())],
            problems: vec![Code::InvalidArgument, Code::TooFewPeers, Code::NotReady],
            ..row(
                OperationId::PlanCluster,
                Method::GET,
                paths::PLAN,
                "Preview replica moves for another number of peers or replicas",
            )
        },
        Route {
            responses: vec![json_response(200, "The disks of the members that respond.", of::<DiskList>())],
            problems: vec![Code::NotReady],
            ..row(OperationId::ListDisks, Method::GET, paths::DISKS, "List the disks of the peers")
        },
        Route {
            responses: vec![json_response(
                200,
                "The findings, also during an outage.",
                of::<ClusterHealth>(),
            )],
            problems: vec![Code::NotReady],
            ..row(
                OperationId::AssessHealth,
                Method::GET,
                paths::CLUSTER_HEALTH,
                "Find problems of peers, links, disks and slots",
            )
        },
        Route {
            responses: vec![json_response(
                200,
                "The publishes of the last minute, and the last moves.",
                of::<ClusterLoad>(),
            )],
            problems: vec![Code::NotReady],
            ..row(OperationId::MeasureLoad, Method::GET, paths::LOAD, "Show the load of peers and partitions")
        },
        Route {
            responses: vec![json_response(200, "The restore points.", of::<ArchiveOverview>())],
            problems: vec![Code::NotReady],
            ..row(OperationId::DescribeArchive, Method::GET, paths::ARCHIVE, "Describe the archive")
        },
    ]
}

fn peer() -> Vec<Route> {
    let own = |doc, schema| vec![SuccessResponse { headers: Vec::new(), ..json_response(200, doc, schema) }];
    vec![
        Route {
            description: "Administrators and the hypercube's own namespace see all connections. Other clients see those of their \
                          namespace, or with their token.",
            responses: own(
                "The connections of HTTP and Kafka clients to this peer.",
                of::<PeerConnections>(),
            ),
            problems: vec![Code::NotReady],
            ..row(
                OperationId::ListConnections,
                Method::GET,
                paths::PEER_CONNECTIONS,
                "List the clients of a peer",
            )
        },
        Route {
            description: "Only for administrators and the hypercube's own namespace.",
            responses: own("The settings and limits of this peer, without secrets.", of::<PeerSettings>()),
            problems: vec![Code::NotReady],
            ..row(
                OperationId::DescribeSettings,
                Method::GET,
                paths::PEER_SETTINGS,
                "Show the settings of a peer",
            )
        },
    ]
}

fn access() -> Vec<Route> {
    let query = |name, doc| parameter(ParameterLocation::Query, name, of::<String>(), doc);
    let required = |parameter| Parameter { required: true, ..parameter };
    vec![
        Route {
            parameters: vec![
                required(query(
                    "verb",
                    "publish, subscribe, create, delete, observe, or an operation of Kafka such as alter-configs.",
                )),
                query("topic", "Name of the topic, which need not exist."),
                query("group", "Instead of a topic: a consumer group."),
                query("transactional-id", "Instead of a topic: a transactional ID."),
                query("cluster", "Instead of a topic, with any value: the cluster."),
                query(
                    "identity",
                    "The identity to check. Defaults to the sender of the request. Only administrators may ask for others.",
                ),
            ],
            responses: vec![SuccessResponse {
                headers: Vec::new(),
                ..json_response(200, "Whether it is allowed, and by which rule.", of::<AccessDecision>())
            }],
            problems: vec![Code::InvalidName, Code::InvalidArgument, Code::NotReady],
            ..row(OperationId::CheckAccess, Method::GET, paths::ACCESS, "Check a right")
        },
        Route {
            responses: vec![json_response(
                200,
                "The sender, and the tokens that it may see.",
                of::<AccessStatus>(),
            )],
            problems: vec![Code::NotReady],
            ..row(OperationId::DescribeAccess, Method::GET, paths::ACCESS_STATUS, "See when tokens expire")
        },
        Route {
            description: "Needs the administration token, or a ServiceAccount in the namespace of the hypercube.",
            responses: vec![json_response(200, "The users.", of::<UserList>())],
            problems: vec![Code::NotReady],
            ..row(OperationId::ListUsers, Method::GET, paths::USERS, "List Kafka's users and ACLs")
        },
        Route {
            description: "For Kafka clients that read their token from a file only as an assertion (RFC 7523). The assertion takes the \
                      place of the header `Authorization`.",
            request: Some(RequestContent { content: vec![(FORM, of::<OauthRequest>())], optional: false }),
            responses: vec![SuccessResponse {
                headers: Vec::new(),
                ..json_response(200, "The token is valid.", of::<OauthToken>())
            }],
            problems: vec![Code::InvalidArgument, Code::NotReady],
            ..row(
                OperationId::ExchangeToken,
                Method::POST,
                paths::OAUTH_TOKEN,
                "Exchange an assertion for a token",
            )
        },
    ]
}

fn monitoring() -> Vec<Route> {
    let plain = |doc, content| SuccessResponse { status: 200, doc, content, headers: Vec::new() };
    vec![
        Route {
            responses: vec![plain(
                "The process is running. The state of other peers has no influence.",
                vec![(media::JSON, of::<Health>())],
            )],
            ..row(OperationId::Health, Method::GET, paths::HEALTH, "Check liveness")
        },
        Route {
            responses: vec![plain(
                "The peer is ready to serve requests.",
                vec![(media::JSON, of::<Health>())],
            )],
            problems: vec![Code::NotReady, Code::Damaged],
            ..row(OperationId::Ready, Method::GET, paths::READY, "Check readiness")
        },
        Route {
            responses: vec![plain(
                "Metrics in the Prometheus text format.",
                vec![(media::PROMETHEUS, of::<String>())],
            )],
            ..row(OperationId::Metrics, Method::GET, paths::METRICS, "Read metrics")
        },
        Route {
            responses: vec![plain("This document.", vec![(media::JSON, object)])],
            ..row(OperationId::OpenApi, Method::GET, paths::OPENAPI, "Read the OpenAPI document")
        },
    ]
}
