//! Appends the batches of producers.

use bytes::Bytes;
use futures_util::future::join_all;
use hcube_api::messages::{PublishAck, PublishRequest};
use hcube_api::{Code, Problem};
use hcube_broker::{Answer, Request as BrokerRequest};
use hcube_core::record::kafka::KafkaBatch;
use hcube_core::record::{Batch, BatchError, BatchProducer, BatchSummary, HEADER_BYTES};
use hcube_core::topic::Name;
use kacrab_protocol::generated::{
    ErrorCode, InitProducerIdRequestData, InitProducerIdResponseData, PartitionProduceResponse,
    ProduceRequestData, ProduceResponseData, TopicProduceResponse,
};

use super::error;
use super::names::{TopicKey, partition_number};
use super::request::{KafkaContext, KafkaRequest};
use super::topic_settings::{batch_bytes_max, has_append_times};
use crate::service::append::append_batch;
use crate::service::blocking::run_blocking;
use crate::service::broker::topic_ref;
use crate::service::caller::{Caller, PUBLISH};

/// Batches that are compressed may become this many times larger. It only matters for the choice of the thread.
const COMPRESSION_RATIO: usize = 16;

/// The batches of a request.
#[derive(Debug)]
pub(super) struct Upload {
    pub wants_response: bool,
    topics: Vec<TopicUpload>,
}

#[derive(Debug)]
struct TopicUpload {
    topic: TopicKey,
    /// Partitions and their batches.
    batches: Vec<(i32, Result<CheckedBatch, Problem>)>,
}

/// A batch whose records can be decoded.
type CheckedBatch = (Batch, BatchSummary);

impl Upload {
    /// Decodes a request. Large batches are checked on another thread.
    pub async fn read(caller: &Caller, request: &mut KafkaRequest) -> kacrab_protocol::Result<Self> {
        let body = ProduceRequestData::read(&mut request.body, request.version)?;
        let wants_response = body.acks != 0;
        let mut topics = Vec::with_capacity(body.topic_data.len());
        for data in body.topic_data {
            let mut batches = Vec::with_capacity(data.partition_data.len());
            for partition in data.partition_data {
                let bytes = partition.records.unwrap_or_default();
                let batch = match body.acks {
                    -1..=1 => check(caller, bytes).await,
                    acks => Err(Problem::invalid("acks must be 0, 1 or all").with("acks", acks)),
                };
                batches.push((partition.index, batch));
            }
            topics.push(TopicUpload { topic: TopicKey::new(data.name, data.topic_id), batches });
        }
        Ok(Self { wants_response, topics })
    }
}

async fn check(caller: &Caller, bytes: Bytes) -> Result<CheckedBatch, Problem> {
    let sent = KafkaBatch::parse(bytes).map_err(BatchError::from)?;
    let producer = match u64::try_from(sent.producer_id) {
        Ok(number) => BatchProducer {
            id: caller.producer_id(number),
            epoch: sent.producer_epoch.cast_unsigned().into(),
            sequence: sent.sequence.cast_unsigned().into(),
        },
        Err(_) => BatchProducer::default(),
    };
    let ratio = if sent.is_compressed() { COMPRESSION_RATIO } else { 1 };
    run_blocking(ratio * sent.bytes_count(), move || Ok(Batch::from_kafka(producer, &sent)?)).await
}

/// Appends the batches of all partitions at the same time.
pub(super) async fn produce(context: KafkaContext, upload: Upload) -> ProduceResponseData {
    let context = &context;
    let topics = upload.topics.into_iter().map(|TopicUpload { topic, batches }| async move {
        let name = &topic.name(&context.broker);
        let appends = batches.into_iter().map(|(index, batch)| async move {
            match (name, batch) {
                (Ok(name), Ok(batch)) => append(context, name, index, batch).await,
                (Err(problem), _) => refuse(index, problem),
                (_, Err(problem)) => refuse(index, &problem),
            }
        });
        let responses = join_all(appends).await;
        TopicProduceResponse::default()
            .with_name(topic.text)
            .with_topic_id(topic.id)
            .with_partition_responses(responses)
    });
    ProduceResponseData::default().with_responses(join_all(topics).await)
}

async fn append(
    context: &KafkaContext,
    name: &Name,
    index: i32,
    batch: CheckedBatch,
) -> PartitionProduceResponse {
    let meta = context.broker.handle.meta();
    let settings = meta.topic(name).map(|topic| meta.annotations(topic.id));
    match try_append(context, name, index, batch, settings.and_then(batch_bytes_max)).await {
        Ok(ack) => PartitionProduceResponse::default()
            .with_index(index)
            .with_base_offset(ack.offset.cast_signed())
            .with_log_append_time_ms(if settings.is_some_and(has_append_times) {
                ack.timestamp_ms.cast_signed()
            } else {
                -1
            }),
        Err(problem) => {
            let response = refuse(index, &problem);
            if response.error_code != i16::from(ErrorCode::UnknownProducerId) {
                return response;
            }
            // The Java client only continues with a new epoch if it knows where the log begins.
            response.with_log_start_offset(log_start(context, name, index).await.unwrap_or(-1))
        }
    }
}

async fn try_append(
    context: &KafkaContext,
    name: &Name,
    index: i32,
    (batch, summary): CheckedBatch,
    bytes_max: Option<usize>,
) -> Result<PublishAck, Problem> {
    let bytes = batch.bytes().len() - HEADER_BYTES;
    if let Some(limit) = bytes_max.filter(|limit| bytes > *limit) {
        context.broker.topic(name, PUBLISH).await?;
        let detail = format!("the batch has {bytes} bytes, and topic {name} has max.message.bytes={limit}");
        return Err(Problem::new(Code::BatchTooLarge, detail));
    }
    PublishRequest::check_batch(&batch, summary, context.service.config.publish)?;
    let batch = batch.for_level(context.broker.handle.meta().feature_level)?;
    Ok(append_batch(&context.broker, name, partition_number(index)?, &batch).await?.ack)
}

fn refuse(index: i32, problem: &Problem) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(error::publish_code(problem))
        .with_error_message(error::message(problem))
        .with_base_offset(-1)
}

/// The first stored offset of a partition.
async fn log_start(context: &KafkaContext, name: &Name, index: i32) -> Option<i64> {
    let topic = context.broker.topic(name, PUBLISH).await.ok()?;
    let partition = partition_number(index).ok()?;
    let request = BrokerRequest::Describe { topic: topic_ref(&topic), partition };
    match context.broker.request(request).await.ok()?.answer {
        Answer::Partition { log_start, .. } => Some(log_start.cast_signed()),
        _ => None,
    }
}

/// Gives a producer a random id, or the next epoch of the id that it has. An id needs no registration.
pub(super) async fn init_producer(
    _context: KafkaContext,
    request: InitProducerIdRequestData,
) -> InitProducerIdResponseData {
    let response = InitProducerIdResponseData::default();
    if request.transactional_id.is_some() {
        return response
            .with_error_code(ErrorCode::UnsupportedVersion.into())
            .with_producer_id(-1)
            .with_producer_epoch(-1);
    }
    match request.producer_epoch.checked_add(1) {
        Some(epoch) if request.producer_id >= 0 && epoch > 0 => {
            response.with_producer_id(request.producer_id).with_producer_epoch(epoch)
        }
        _ => response.with_producer_id((rand::random::<u64>() >> 1).cast_signed()).with_producer_epoch(0),
    }
}
