//! Endpoints that read a topic by key.

use http::Method;

use super::super::endpoint::{Parameter, ParameterLocation, RequestContent, Route, of};
use super::super::operation::OperationId;
use super::{ROUTING, binary, in_path, in_topic, json_response, parameter, problems, row};
use crate::error::Code;
use crate::keys::KeysPage;
use crate::messages::{MessageBody, PublishAck};
use crate::{media, paths};

const NAMED: [Code; 4] =
    [Code::InvalidName, Code::UnknownTopic, Code::UnknownPartition, Code::InvalidArgument];
const WRITTEN: [Code; 3] = [Code::DiskFull, Code::PublishUnknown, Code::LimitReached];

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
            "Only this partition. By default, the key is found in any partition.",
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
                          watch may have missed a tombstone, or the removal of a value by retention or a purge, \
                          it ends with the problem `offset-out-of-range` and the \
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
                parameter(
                    ParameterLocation::Header,
                    "Hcube-Deleted-Offsets",
                    of::<u64>(),
                    "To continue a watch: this header of its first response. Defaults to 0.",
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
            description: "Publishes the body as one message, with the headers of a publish. It goes to the partition of the key's newest \
                          message, or to the one that the topic's partitioner chooses.",
            parameters: key(),
            request: Some(RequestContent { content: vec![(media::OCTET_STREAM, binary)], optional: true }),
            responses: vec![json_response(200, "The value is stored.", of::<PublishAck>())],
            problems: problems(&[
                &NAMED,
                &[Code::MessageTooLarge, Code::UnsupportedMediaType],
                &WRITTEN,
                &ROUTING,
            ]),
            ..row(OperationId::SetKey, Method::PUT, paths::KEY, "Set the value of a key")
        },
        Route {
            description: "Each other partition in which the key has a value gets a tombstone too.",
            parameters: key(),
            responses: vec![json_response(
                200,
                "A message with a null value is stored, whether or not the key had a value.",
                of::<PublishAck>(),
            )],
            problems: problems(&[&NAMED, &WRITTEN, &ROUTING]),
            ..row(OperationId::DeleteKey, Method::DELETE, paths::KEY, "Delete a key")
        },
    ]
}
