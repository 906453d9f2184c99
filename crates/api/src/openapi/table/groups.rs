//! Endpoints for consumer groups.

use http::Method;

use super::super::endpoint::{Route, SuccessResponse, of};
use super::super::operation::OperationId;
use super::{
    BODY, ROUTING, binary, in_path, in_topic, json_body, json_response, no_content, path_header, problems,
    row,
};
use crate::error::Code;
use crate::groups::{
    DeadMessages, GroupAcks, GroupAcksResponse, GroupDescription, GroupList, GroupMessages, GroupPatch,
    PullGroup, ResetGroup, SelectDead,
};
use crate::usage::DeliveryList;
use crate::{media, paths};

const NAMED: [Code; 3] = [Code::InvalidName, Code::UnknownTopic, Code::UnknownGroup];
const CHANGE: [Code; 4] = [Code::DiskFull, Code::LimitReached, Code::UnknownPartition, Code::InvalidCursor];

pub(super) fn rows() -> Vec<Route> {
    let group = || vec![in_topic(), in_path("group", "Name of the consumer group.")];
    let described = |doc| vec![json_response(200, doc, of::<GroupDescription>())];
    let dead = |operation, path, summary| Route {
        parameters: group(),
        request: json_body(of::<SelectDead>(), false),
        responses: described("The group after the change."),
        problems: problems(&[&NAMED, &CHANGE, &BODY, &ROUTING]),
        ..row(operation, Method::POST, path, summary)
    };
    vec![
        Route {
            parameters: vec![in_topic()],
            responses: vec![json_response(200, "The groups, with their lag.", of::<GroupList>())],
            problems: problems(&[&[Code::InvalidName, Code::UnknownTopic], &ROUTING]),
            ..row(OperationId::ListGroups, Method::GET, paths::GROUPS, "List the consumer groups of a topic")
        },
        Route {
            parameters: group(),
            request: json_body(of::<GroupPatch>(), true),
            responses: vec![
                json_response(201, "The group has been created.", of::<GroupDescription>()),
                json_response(
                    200,
                    "The group exists. Only the settings in the request have changed.",
                    of::<GroupDescription>(),
                ),
            ],
            problems: problems(&[&NAMED, &[Code::GroupExists], &CHANGE, &BODY, &ROUTING]),
            ..row(
                OperationId::PutGroup,
                Method::PUT,
                paths::GROUP,
                "Create a consumer group, or change its settings",
            )
        },
        Route {
            parameters: group(),
            request: json_body(of::<GroupPatch>(), false),
            responses: described("The group after the change."),
            problems: problems(&[
                &NAMED,
                &[Code::GroupExists, Code::DiskFull, Code::LimitReached],
                &BODY,
                &ROUTING,
            ]),
            ..row(
                OperationId::AlterGroup,
                Method::PATCH,
                paths::GROUP,
                "Change settings of an existing consumer group",
            )
        },
        Route {
            parameters: group(),
            responses: described("The settings of the group, and how far it is behind."),
            problems: problems(&[&NAMED, &ROUTING]),
            ..row(OperationId::DescribeGroup, Method::GET, paths::GROUP, "Describe a consumer group")
        },
        Route {
            parameters: group(),
            responses: vec![no_content("The group and its progress have been deleted. The messages remain.")],
            problems: problems(&[&NAMED, &ROUTING]),
            ..row(OperationId::DeleteGroup, Method::DELETE, paths::GROUP, "Delete a consumer group")
        },
        Route {
            parameters: group(),
            request: json_body(of::<PullGroup>(), true),
            responses: vec![SuccessResponse {
                status: 200,
                doc: "Messages for this consumer only, until their lease ends. Without one after the wait, the list is \
                      empty. A group that does not exist is created with the default settings. A binary response has \
                      the other fields in the headers Hcube-Lease, Hcube-Attempt and Hcube-Lost.",
                content: vec![(media::JSON, of::<GroupMessages>()), (media::BATCH, binary)],
                headers: path_header(),
            }],
            problems: problems(&[
                &NAMED,
                &[Code::GroupFull, Code::NotAcceptable, Code::Damaged],
                &CHANGE,
                &BODY,
                &ROUTING,
            ]),
            ..row(
                OperationId::PullGroup,
                Method::POST,
                paths::GROUP_PULL,
                "Receive messages as a consumer of a group",
            )
        },
        Route {
            parameters: group(),
            request: json_body(of::<GroupAcks>(), false),
            responses: vec![json_response(200, "The outcomes are stored.", of::<GroupAcksResponse>())],
            problems: problems(&[&NAMED, &CHANGE, &BODY, &ROUTING]),
            ..row(OperationId::AcknowledgeGroup, Method::POST, paths::GROUP_ACKS, "Acknowledge messages")
        },
        Route {
            description: "In an ordered group, the first of them blocks its partition. Below feature level 3, the response is \
                `not-ready`.",
            parameters: group(),
            responses: vec![json_response(200, "The oldest open deliveries.", of::<DeliveryList>())],
            problems: problems(&[&NAMED, &ROUTING]),
            ..row(
                OperationId::ListDeliveries,
                Method::GET,
                paths::GROUP_DELIVERIES,
                "List the messages that are in flight or wait for a retry",
            )
        },
        Route {
            parameters: group(),
            responses: vec![json_response(200, "The oldest dead messages.", of::<DeadMessages>())],
            problems: problems(&[&NAMED, &[Code::Damaged], &ROUTING]),
            ..row(
                OperationId::ListDead,
                Method::GET,
                paths::GROUP_DEAD,
                "List the messages that a group has given up",
            )
        },
        dead(OperationId::RetryDead, paths::GROUP_DEAD_RETRY, "Deliver dead messages again"),
        dead(OperationId::DiscardDead, paths::GROUP_DEAD_DISCARD, "Remove dead messages from the list"),
        Route {
            parameters: group(),
            request: json_body(of::<ResetGroup>(), false),
            responses: described("The group after the change."),
            problems: problems(&[&NAMED, &[Code::OffsetOutOfRange], &CHANGE, &BODY, &ROUTING]),
            ..row(
                OperationId::ResetGroup,
                Method::POST,
                paths::GROUP_RESET,
                "Move a consumer group to another position",
            )
        },
    ]
}
