//! The atomic publish, the administration of transactions, and cuts.

use std::collections::BTreeMap;
use std::time::SystemTime;

use hcube_api::cut::CutRequest;
use hcube_api::media::PublishFormat;
use hcube_api::messages::PublishLimits;
use hcube_api::transactions::{
    AbortOutcome, AbortTransaction, AtomicQuery, TransactionList, TransactionPhase, TransactionSummary,
    TransactionTopic,
};
use hcube_api::{Code, Problem, json};
use hcube_core::ids::Slot;
use hcube_core::limits::MESSAGE_BYTES_MAX;
use hcube_core::topic::Name;
use http::StatusCode;

use super::body::{RequestBody, Response};
use super::context::RequestContext;
use super::error::ServeError;
use super::publish::PARSED_RATIO;
use super::response;
use crate::service::access::caller::since_1970_ms;
use crate::service::broker::BrokerClient;
use crate::service::limits::blocking::run_blocking;
use crate::service::publish::append::publish_target;
use crate::service::transactions::atomic::{TopicMessages, publish_atomically};
use crate::service::transactions::cut;

/// Bytes of the names in the request for a cut.
const CUT_BYTES_MAX: usize = 4 << 20;
/// Memory of such a name, without its text.
const NAME_BYTES: usize = 64;
/// Transactions in a list.
const LISTED_MAX: usize = 1_000;
/// How long a list waits for the leader of a slot, in milliseconds.
const LIST_TIMEOUT_MS: u32 = 2_000;

/// `POST /v1/publish`
pub(super) async fn publish(context: &RequestContext<'_>, body: RequestBody) -> Result<Response, ServeError> {
    let (broker, config) = (&context.broker, &context.service.config);
    let query = AtomicQuery::parse(context.parts.uri.query().unwrap_or_default())?;
    context.connection.limits.rates.admit_publish(broker, 0)?;
    let body =
        context.read(body, config.publish.body_bytes(PublishFormat::Ndjson), Code::BatchTooLarge).await?;
    let bytes = body.bytes;
    let work = context
        .service
        .work_memory
        .reserve_for_work(context.broker.caller.tenant(), PARSED_RATIO * bytes.len())
        .await?;
    context.connection.limits.rates.admit_publish(broker, bytes.len())?;
    // Each topic has a limit of its own.
    let (limits, parser) =
        (PublishLimits { message_bytes: MESSAGE_BYTES_MAX, ..config.publish }, query.clone());
    let mut by_topic: BTreeMap<Name, Vec<_>> = BTreeMap::new();
    for (topic, message) in run_blocking(bytes.len(), move || parser.messages(&bytes, limits)).await? {
        by_topic.entry(topic).or_default().push(message);
    }
    let mut topics = Vec::with_capacity(by_topic.len());
    for (name, messages) in by_topic {
        let last_partition =
            messages.iter().filter_map(|message| message.partition).max().unwrap_or_default();
        let (topic, settings) = publish_target(broker, &name, last_partition).await?;
        let limit = config.publish_limits(&settings).message_bytes;
        if let Some(large) = messages.iter().find(|message| message.record.payload_bytes() > limit) {
            let detail = format!(
                "the message has {} bytes, and topic {name} allows {limit}",
                large.record.payload_bytes()
            );
            return Err(Problem::new(Code::MessageTooLarge, detail).at_line(large.line).into());
        }
        topics.push(TopicMessages { topic, partitioner: settings.partitioner, messages });
    }
    let ack = publish_atomically(
        (&context.service.atomic_ids, &context.service.round_robin),
        broker,
        topics,
        query.sequence,
    )
    .await;
    drop((body.memory, work));
    Ok(respond(broker, &ack?))
}

/// `GET /v1/transactions`
pub(super) async fn list(broker: &BrokerClient) -> Result<Response, Problem> {
    let broker = &BrokerClient { timeout_ms: LIST_TIMEOUT_MS, ..broker.clone() };
    let slots = (0..broker.handle.meta().slots).map(Slot).collect();
    let (ids, silent) = broker.list_transactional_ids(slots, false).await?;
    let now_ms = since_1970_ms(SystemTime::now());
    let mut list = TransactionList::default();
    list.silent_slots = silent.into_iter().map(|slot| slot.0).collect();
    for (id, state) in ids {
        let Some(transaction) = &state.transaction else { continue };
        let mut summary = TransactionSummary::default();
        summary.id = id;
        summary.phase = match transaction.commits {
            None => TransactionPhase::Open,
            Some(true) => TransactionPhase::Committing,
            Some(false) => TransactionPhase::Aborting,
        };
        summary.age_ms = now_ms.saturating_sub(transaction.began_ms);
        summary.timeout_ms = state.timeout_ms;
        let topics = broker.visible_participants(transaction).into_iter();
        summary.topics = topics.map(|(topic, partitions)| TransactionTopic::new(topic, partitions)).collect();
        list.transactions.push(summary);
    }
    list.transactions.sort_by_key(|summary| std::cmp::Reverse(summary.age_ms));
    list.transactions.truncate(LISTED_MAX);
    Ok(respond(broker, &list))
}

/// `POST /v1/transactions/abort`
pub(super) async fn abort(broker: &BrokerClient, body: &[u8]) -> Result<Response, Problem> {
    let request: AbortTransaction = json::from_slice(body)?;
    let mut outcome = AbortOutcome::default();
    outcome.aborted = broker.abort_transaction(&request.id).await?;
    Ok(respond(broker, &outcome))
}

/// `POST /v1/cut`
pub(super) async fn take_cut(
    context: &RequestContext<'_>,
    body: RequestBody,
) -> Result<Response, ServeError> {
    let body = context.read(body, CUT_BYTES_MAX, Code::BatchTooLarge).await?;
    context.broker.memory.add(NAME_BYTES * body.bytes.split(|byte| *byte == b',').count())?;
    let request: CutRequest = json::from_slice(&body.bytes)?;
    Ok(respond(&context.broker, &cut::take(&context.broker, &request.topics).await?))
}

/// The request has had many routes, so its path ends at this peer.
fn respond(broker: &BrokerClient, body: &impl serde::Serialize) -> Response {
    let (mut response, view) = (response::json(StatusCode::OK, body), broker.view());
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    response
}
