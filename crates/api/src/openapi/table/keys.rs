//! Endpoints that read a topic by key.

use http::Method;

use super::super::endpoint::{Parameter, ParameterLocation, Route, of};
use super::super::operation::OperationId;
use super::{ROUTING, in_path, in_topic, json_response, parameter, problems, row};
use crate::error::Code;
use crate::keys::KeysPage;
use crate::messages::{MessageBody, PublishAck};
use crate::{media, paths};

const NAMED: [Code; 4] =
    [Code::InvalidName, Code::UnknownTopic, Code::UnknownPartition, Code::InvalidArgument];

pub(super) fn rows() -> Vec<Route> {
    let query = |name, schema, doc| parameter(ParameterLocation::Query, name, schema, doc);
    let encoding = || {
        query(
            "encoding",
            of::<String>(),
            "With base64, keys are written in that encoding. For binary keys, and for `.` and `..`.",
        )
    };
    let key = || {
        let partition = query(
            "partition",
            of::<u16>(),
            "Partition of the key. Defaults to the one that the topic's partitioner chooses.",
        );
        vec![
            in_topic(),
            Parameter { schema: of::<String>(), ..in_path("key", "The key, as percent-encoded UTF-8.") },
            encoding(),
            partition,
        ]
    };
    let mut page =
        json_response(200, "A page of the current values, or the events of a watch.", of::<KeysPage>());
    page.content.push((media::EVENT_STREAM, of::<MessageBody>()));
    vec![
        Route {
            description: "With `Accept: text/event-stream`, the response is a watch. It sends all stored messages with a matching key, then \
                          the event `caught-up`, then each new one. A message with the header `hcube-null-value` deletes its key. If a \
                          watch falls behind by more than `delete.retention.ms`, it ends with the problem `offset-out-of-range` and the \
                          reason `deletions-missed`; the client then begins again with an empty table.",
            parameters: vec![
                in_topic(),
                query("prefix", of::<String>(), "Only keys that begin with this text."),
                query("key", of::<String>(), "Only this key."),
                encoding(),
                query(
                    "from",
                    of::<String>(),
                    "The cursor `next` of the last page, or the ID of the last event.",
                ),
                query(
                    "limit",
                    of::<u32>(),
                    "Maximum number of messages in a page, 1 to 10000. Defaults to 1000.",
                ),
            ],
            responses: vec![page],
            problems: problems(&[
                &NAMED,
                &[Code::InvalidCursor, Code::OffsetOutOfRange, Code::NotAcceptable, Code::LimitReached],
                &ROUTING,
            ]),
            ..row(OperationId::ListKeys, Method::GET, paths::KEYS, "List the current values, or watch them")
        },
        Route {
            description: "The read sees every publish that was acknowledged before it. A key without a value gets the problem `not-found` \
                          with the reason `unknown-key`.",
            parameters: key(),
            responses: vec![json_response(200, "The latest message with this key.", of::<MessageBody>())],
            problems: problems(&[&NAMED, &[Code::NotFound, Code::LimitReached], &ROUTING]),
            ..row(OperationId::GetKey, Method::GET, paths::KEY, "Read the current value of a key")
        },
        Route {
            parameters: key(),
            responses: vec![json_response(
                200,
                "A message with a null value is stored, whether or not the key had a value.",
                of::<PublishAck>(),
            )],
            problems: problems(&[&NAMED, &[Code::DiskFull, Code::PublishUnknown], &ROUTING]),
            ..row(OperationId::DeleteKey, Method::DELETE, paths::KEY, "Delete a key")
        },
    ]
}
