//! Endpoints for messages: publish, pull and subscribe.

use http::Method;

use super::super::endpoint::{ParameterLocation, RequestContent, Route, SuccessResponse, of};
use super::super::operation::OperationId;
use super::{binary, in_topic, object, parameter, path_header, row};
use crate::error::Code;
use crate::json::UuidSchema;
use crate::label::Label;
use crate::messages::{BatchAck, IncomingMessage, MessageBody, PublishAck, PullResponse};
use crate::{media, paths};

pub(super) fn rows() -> Vec<Route> {
    vec![publish(), publish_stream(), pull()]
}

fn publish() -> Route {
    let header = |name, schema, doc| parameter(ParameterLocation::Header, name, schema, doc);
    Route {
        description: "A body is one message, which is stored unchanged together with its Content-Type. Only \
                      application/x-ndjson, with its other names such as application/jsonl, and \
                      application/vnd.hcube.batch contain several messages. The HTTP header `Hcube-Header-NAME` sets the \
                      message header NAME, in lower case; its value is percent-encoded. Headers `ce-*` (CloudEvents), \
                      `traceparent` and `tracestate` need no prefix and are stored unchanged. \
                      The body may have a `Content-Encoding`: gzip, deflate or zstd.",
        parameters: vec![
            in_topic(),
            parameter(
                ParameterLocation::Query,
                "partition",
                of::<u16>(),
                "Partition of the messages that do not set their own.",
            ),
            parameter(
                ParameterLocation::Query,
                "cloudevents",
                of::<String>(),
                "With `kafka`, headers `ce-*` are decoded and stored as `ce_*`, which Kafka's clients expect. Defaults to `http`.",
            ),
            header(
                "Hcube-Partition",
                of::<u16>(),
                "Alternative to the parameter partition. Required for a binary batch.",
            ),
            header(
                "Hcube-Key",
                of::<String>(),
                "Key of a single message, as percent-encoded UTF-8. It selects the partition.",
            ),
            header(
                "Hcube-Producer-Id",
                of::<UuidSchema>(),
                "Producer ID of an idempotent publish. Requires Hcube-Sequence. All messages must go to one partition.",
            ),
            header("Hcube-Producer-Epoch", of::<u32>(), "Epoch of the producer. Defaults to 0."),
            header(
                "Hcube-Sequence",
                of::<u64>(),
                "Sequence of the first message. It counts the messages of a producer in a partition, from 0.",
            ),
        ],
        request: Some(RequestContent {
            content: vec![
                (media::JSON, object),
                (media::OCTET_STREAM, binary),
                (media::NDJSON, of::<IncomingMessage<'static>>()),
                (media::BATCH, binary),
            ],
            optional: true,
        }),
        responses: vec![SuccessResponse {
            status: 200,
            doc: "A majority of the replicas has written the messages to disk. The response to an NDJSON batch has an \
                  acknowledgement for each partition, or several for 4 MiB and more.",
            content: vec![(media::JSON, |generator| {
                let one = generator.subschema_for::<PublishAck>();
                let batch = generator.subschema_for::<BatchAck>();
                schemars::json_schema!({ "anyOf": [one, batch] })
            })],
            headers: [
                path_header(),
                vec![
                    ("Hcube-Ack", "Durability: quorum; replicas=3; fsync."),
                    ("Hcube-Partition", "Partition of the messages, unless the request was NDJSON."),
                    ("Hcube-Offset", "Offset of the first message."),
                    ("Hcube-Timestamp", "Timestamp set by the leader, in milliseconds since 1970."),
                ],
            ]
            .concat(),
        }],
        problems: vec![
            Code::InvalidName,
            Code::UnknownTopic,
            Code::UnknownPartition,
            Code::InvalidArgument,
            Code::InvalidJson,
            Code::InvalidBatch,
            Code::UnsupportedMediaType,
            Code::MessageTooLarge,
            Code::BatchTooLarge,
            Code::SequenceGap,
            Code::Fenced,
            Code::UnknownProducer,
            Code::TooManyProducers,
            Code::DiskFull,
            Code::NoLeader,
            Code::MajorityLost,
            Code::NotReady,
            Code::PublishUnknown,
        ],
        ..row(OperationId::Publish, Method::POST, paths::MESSAGES, "Publish a message or a batch")
    }
}

fn publish_stream() -> Route {
    Route {
        parameters: vec![parameter(
            ParameterLocation::Header,
            "Upgrade",
            of::<String>(),
            "hcube-publish, with `Connection: upgrade`. Requires HTTP/1.1.",
        )],
        responses: vec![SuccessResponse {
            status: 101,
            doc: "The connection switches to the publish stream: the client sends record batches, the peer a result for each.",
            content: Vec::new(),
            headers: vec![("Upgrade", "hcube-publish")],
        }],
        problems: vec![Code::InvalidArgument, Code::NotReady],
        ..row(OperationId::PublishStream, Method::GET, paths::PUBLISH, "Publish batches over one connection")
    }
}

fn pull() -> Route {
    let query = |name, schema, doc| parameter(ParameterLocation::Query, name, schema, doc);
    Route {
        parameters: vec![
            in_topic(),
            query("partition", of::<u16>(), "Partition to read. Defaults to all."),
            query(
                "from",
                of::<String>(),
                "Start position: earliest, latest, timestamp:MS, a cursor, or the offset in a single partition. Defaults to earliest for a pull and to latest for a subscription. If messages after a cursor were deleted, reading continues with the first one that is stored; with binary frames, it fails.",
            ),
            query(
                "limit",
                of::<u32>(),
                "Maximum number of messages, 1 to 10000. Defaults to 100. Ignored by subscriptions.",
            ),
            query(
                "max_bytes",
                of::<u32>(),
                "Maximum size of keys, headers and values in bytes, up to 8 MiB. Defaults to 1 MiB. Ignored by subscriptions.",
            ),
            query(
                "wait",
                of::<u32>(),
                "Timeout of a long poll in milliseconds, up to 30000. Defaults to 0, which responds immediately.",
            ),
            query("replica", of::<Label>(), "Read only from the replica at this vertex."),
            query("min_offset", of::<u64>(), "Read only from a replica that has committed this offset."),
            query(
                "zone",
                of::<String>(),
                "Zone of the reader. A peer in another zone responds 307, with a peer of this zone in the header Location. The response may lack the newest messages.",
            ),
            parameter(
                ParameterLocation::Header,
                "Hcube-Zone",
                of::<String>(),
                "Like `zone`, but without a redirect: for clients that choose a peer in their zone themselves.",
            ),
            query(
                "behind_open",
                of::<bool>(),
                "Pass over the messages of open transactions, instead of ending there. Only for binary frames, to read a cut.",
            ),
            query(
                "producer_time",
                of::<bool>(),
                "Add the time that a Kafka producer gave a message, as its header hcube-producer-time-ms. Binary frames of a pull contain such batches as they are stored.",
            ),
            parameter(
                ParameterLocation::Header,
                "Hcube-Order-Of-Headers",
                of::<bool>(),
                "With producer_time: where JSON loses the order of a message's headers, add one of this name that lists them. A name in an array of its own has a null value.",
            ),
            parameter(
                ParameterLocation::Header,
                "Last-Event-ID",
                of::<String>(),
                "Resumes a subscription. Takes precedence over `from`.",
            ),
        ],
        responses: vec![SuccessResponse {
            status: 200,
            doc: "The messages: as one JSON object, as one JSON object per line, or as binary frames. A subscription sends server-sent events or binary frames and has no end.",
            content: vec![
                (media::JSON, of::<PullResponse>()),
                (media::NDJSON, of::<MessageBody>()),
                (media::EVENT_STREAM, of::<MessageBody>()),
                (media::BATCH, binary),
                (media::BATCH_STREAM, binary),
            ],
            headers: [
                path_header(),
                vec![
                    (
                        "Hcube-High-Watermark",
                        "For each partition that was read, the offset after its last committed message: 0=17, 1=4.",
                    ),
                    ("Hcube-Next", "Cursor after these messages. Pass it as `from` to the next pull."),
                ],
            ]
            .concat(),
        }],
        problems: vec![
            Code::InvalidName,
            Code::UnknownTopic,
            Code::UnknownPartition,
            Code::InvalidArgument,
            Code::InvalidCursor,
            Code::OffsetOutOfRange,
            Code::NotAcceptable,
            Code::ReplicaNotHere,
            Code::Damaged,
            Code::NoLeader,
            Code::MajorityLost,
            Code::NotReady,
            Code::Timeout,
        ],
        ..row(OperationId::Pull, Method::GET, paths::MESSAGES, "Pull messages, or subscribe to them")
    }
}
