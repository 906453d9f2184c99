//! Endpoints for transactions.

use http::Method;

use super::super::endpoint::{ParameterLocation, RequestContent, Route, of};
use super::super::operation::OperationId;
use super::{BODY, ROUTING, json_body, json_response, parameter, problems, row};
use crate::cut::{ConsistentCut, CutRequest};
use crate::error::Code;
use crate::json::NameSchema;
use crate::messages::IncomingMessage;
use crate::transactions::{AbortOutcome, AbortTransaction, AtomicAck, TransactionList};
use crate::{media, paths};

const PUBLISH: [Code; 10] = [
    Code::InvalidName,
    Code::UnknownTopic,
    Code::UnknownPartition,
    Code::InvalidArgument,
    Code::InvalidJson,
    Code::MessageTooLarge,
    Code::BatchTooLarge,
    Code::LimitReached,
    Code::DiskFull,
    Code::PublishUnknown,
];

pub(super) fn rows() -> Vec<Route> {
    let query = |name, schema, doc| parameter(ParameterLocation::Query, name, schema, doc);
    vec![
        Route {
            parameters: vec![
                query(
                    "topic",
                    of::<NameSchema>(),
                    "The topic of the messages that do not name their own, and of pulled ones, which have an `offset`.",
                ),
                query(
                    "publisher",
                    of::<NameSchema>(),
                    "A name for the publisher, which sends one request at a time. Needs `sequence`.",
                ),
                query(
                    "sequence",
                    of::<u64>(),
                    "Rises with each request of the publisher. A repeated request stores nothing twice.",
                ),
            ],
            request: Some(RequestContent {
                content: vec![(media::NDJSON, of::<IncomingMessage<'_>>())],
                optional: false,
            }),
            responses: vec![json_response(200, "All messages are committed.", of::<AtomicAck>())],
            problems: problems(&[&PUBLISH, &ROUTING]),
            ..row(
                OperationId::PublishAtomically,
                Method::POST,
                paths::PUBLISH,
                "Publish to several topics, all or nothing",
            )
        },
        Route {
            responses: vec![json_response(200, "Those of the client's namespace.", of::<TransactionList>())],
            problems: problems(&[&ROUTING]),
            ..row(
                OperationId::ListTransactions,
                Method::GET,
                paths::TRANSACTIONS,
                "List the transactions that have not ended",
            )
        },
        Route {
            description: "Its producer gets the same errors as after a timeout. Needs the right to publish to its topics.",
            request: json_body(of::<AbortTransaction>(), false),
            responses: vec![json_response(200, "Whether it was open.", of::<AbortOutcome>())],
            problems: problems(&[&[Code::InvalidName], &BODY, &ROUTING]),
            ..row(
                OperationId::AbortTransaction,
                Method::POST,
                paths::ABORT_TRANSACTION,
                "Abort an open transaction",
            )
        },
        Route {
            description: "For backups. Each transaction is completely inside the cut or outside, with its offsets. Commits to these topics \
                          wait meanwhile, for 5 seconds at most. Pull the messages with `behind_open`.",
            request: json_body(of::<CutRequest>(), false),
            responses: vec![json_response(200, "The cut.", of::<ConsistentCut>())],
            problems: problems(&[&BODY, &ROUTING]),
            ..row(OperationId::TakeCut, Method::POST, paths::CUT, "Get the ends of some topics at one moment")
        },
    ]
}
