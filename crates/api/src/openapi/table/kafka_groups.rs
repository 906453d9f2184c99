//! Endpoints for the consumer groups of Kafka clients.

use http::Method;

use super::super::endpoint::{Parameter, ParameterLocation, Route, of};
use super::super::operation::OperationId;
use super::{
    BODY, ROUTING, in_path, in_topic, json_body, json_response, no_content, parameter, problems, row,
};
use crate::error::Code;
use crate::groups::ResetGroup;
use crate::json::NameSchema;
use crate::kafka_groups::{KafkaCommitList, KafkaGroupCommits, KafkaGroupDescription, KafkaGroupList};
use crate::paths;

const NAMED: [Code; 3] = [Code::InvalidName, Code::UnknownTopic, Code::UnknownGroup];

pub(super) fn rows() -> Vec<Route> {
    let doc = "The `group.id` of the consumer group, which is any text, or its alias.";
    let group = || vec![in_topic(), Parameter { schema: of::<String>(), ..in_path("group", doc) }];
    let described = |doc| vec![json_response(200, doc, of::<KafkaGroupDescription>())];
    let of_topic = || {
        parameter(
            ParameterLocation::Query,
            "topic",
            of::<NameSchema>(),
            "Return only the groups that read this topic.",
        )
    };
    vec![
        Route {
            parameters: vec![
                of_topic(),
                parameter(
                    ParameterLocation::Query,
                    "partial",
                    of::<bool>(),
                    "Leave out the groups whose coordinator or topic does not respond, instead of failing.",
                ),
            ],
            responses: vec![json_response(
                200,
                "The groups of all topics that the client may read, with their lag.",
                of::<KafkaGroupList>(),
            )],
            problems: problems(&[&[Code::InvalidName, Code::InvalidArgument, Code::UnknownTopic], &ROUTING]),
            ..row(
                OperationId::ListKafkaGroups,
                Method::GET,
                paths::KAFKA_GROUPS,
                "List the consumer groups of Kafka clients",
            )
        },
        Route {
            parameters: group(),
            responses: described("The committed offsets of the group, and how far it is behind."),
            problems: problems(&[&NAMED, &ROUTING]),
            ..row(
                OperationId::DescribeKafkaGroup,
                Method::GET,
                paths::KAFKA_GROUP,
                "Describe a consumer group of Kafka clients",
            )
        },
        Route {
            parameters: group(),
            request: json_body(of::<ResetGroup>(), false),
            responses: described("The group after the change."),
            problems: problems(&[
                &NAMED,
                &[Code::NotEmpty, Code::OffsetOutOfRange, Code::UnknownPartition, Code::InvalidCursor],
                &[Code::DiskFull],
                &BODY,
                &ROUTING,
            ]),
            ..row(
                OperationId::ResetKafkaGroup,
                Method::POST,
                paths::KAFKA_GROUP_RESET,
                "Move a consumer group of Kafka clients to another position",
            )
        },
        Route {
            parameters: group(),
            responses: vec![no_content(
                "The committed offsets of the group in this topic have been deleted. Those in other topics remain.",
            )],
            problems: problems(&[&NAMED, &[Code::NotEmpty, Code::DiskFull], &ROUTING]),
            ..row(
                OperationId::DeleteKafkaGroup,
                Method::DELETE,
                paths::KAFKA_GROUP,
                "Delete a consumer group of Kafka clients",
            )
        },
        Route {
            parameters: vec![of_topic()],
            responses: vec![json_response(
                200,
                "The committed offsets and their texts, in all topics that the client may read.",
                of::<KafkaCommitList>(),
            )],
            problems: problems(&[&[Code::InvalidName, Code::InvalidArgument, Code::UnknownTopic], &ROUTING]),
            ..row(
                OperationId::ListKafkaCommits,
                Method::GET,
                paths::KAFKA_COMMITS,
                "List the commits of Kafka clients",
            )
        },
        Route {
            parameters: vec![in_topic()],
            request: json_body(of::<KafkaGroupCommits>(), false),
            responses: vec![no_content("The commits are stored. The group was created if it did not exist.")],
            problems: problems(&[
                &[Code::InvalidName, Code::UnknownTopic, Code::UnknownPartition, Code::NotEmpty],
                &[Code::DiskFull, Code::LimitReached],
                &BODY,
                &ROUTING,
            ]),
            ..row(
                OperationId::StoreKafkaCommits,
                Method::POST,
                paths::KAFKA_COMMIT,
                "Commit offsets for a consumer group of Kafka clients that has no members",
            )
        },
    ]
}
