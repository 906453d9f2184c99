//! Appends the batches of producers.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use hcube_api::{Code, Problem};
use hcube_broker::open_batches::OpenBatches;
use hcube_core::ids::ProducerId;
use hcube_core::record::BatchProducer;
use hcube_core::record::kafka::KafkaBatch;
use hcube_core::topic::Name;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{Topic, TypedSettings};
use hcube_protocol::request::ask;
use hcube_protocol::stamps::RequestLane;
use hcube_protocol::transaction::TransactionRef;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    BatchIndexAndErrorMessage, ErrorCode, InitProducerIdRequestData, InitProducerIdResponseData,
    PartitionProduceResponse, ProduceRequestData, ProduceResponseData, TopicProduceResponse,
};
use parking_lot::{Mutex, MutexGuard};

use super::client_bugs::may_overtake_failed_batch;
use super::error::{self, KafkaError};
use super::names::{TopicKey, existing_partition};
use super::redirect::ClientRedirects;
use super::request::{KafkaContext, KafkaRequest};
use super::transactions;
use super::transactions::per_connection::ConnectionTransactions;
use super::validate::{parse_batch, validate};
use crate::service::access::connection::ConnectionState;
use crate::service::broker::{BrokerClient, topic_ref};
use crate::service::publish::append::{Appended, OrderedAppender, publish_target};
use crate::service::publish::key_layout::announce_strays;

/// What a connection remembers about its publishes. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ProducerConnection {
    appender: OrderedAppender,
    open_batches: Arc<Mutex<OpenBatches<(Name, i32)>>>,
    opened: Instant,
    state: Arc<ConnectionState>,
    pub redirects: ClientRedirects,
    pub transactions: ConnectionTransactions,
}

/// The batches of a request, which are on their way to their leaders.
pub(super) struct Upload {
    pub wants_response: bool,
    topics: Vec<(TopicKey, Vec<BoxFuture<'static, PartitionProduceResponse>>)>,
}

/// A topic with its settings.
type Target = (Arc<Topic>, TypedSettings);

/// From this version on, a batch adds its partition to its transaction.
const JOINS_VERSION: i16 = 12;

/// What a request says about its transaction.
#[derive(Clone, Copy)]
struct Transactional<'r> {
    id: Option<&'r KafkaString>,
    joins: bool,
}

impl Transactional<'_> {
    /// The transaction of a batch, if it has one.
    async fn of(
        self,
        broker: &BrokerClient,
        connection: &ConnectionTransactions,
        topic: &Topic,
        sent: &KafkaBatch,
    ) -> Result<Option<TransactionRef>, KafkaError> {
        if !sent.is_transactional() {
            return Ok(None);
        }
        let id = self.id.ok_or_else(|| {
            KafkaError::exactly(
                ErrorCode::TransactionalIdAuthorizationFailed,
                "the batch of a transaction needs a transactional ID",
            )
        })?;
        let transaction =
            connection.named(broker, id, (sent.producer_id, sent.producer_epoch), self.joins).await?;
        broker.allow_transactions(topic).await?;
        Ok(Some(transaction))
    }
}

impl ProducerConnection {
    pub fn new(
        state: Arc<ConnectionState>,
        redirects: ClientRedirects,
        transactions: ConnectionTransactions,
    ) -> Self {
        Self {
            appender: OrderedAppender::new(),
            open_batches: Arc::default(),
            opened: Instant::now(),
            state,
            redirects,
            transactions,
        }
    }

    /// Decodes a request, and sends its batches to the core. The next request of the connection must wait until that is done.
    pub async fn upload(
        &self,
        broker: &BrokerClient,
        request: &mut KafkaRequest,
    ) -> kacrab_protocol::Result<Upload> {
        // No part of the frame is kept, so that the connection can read the next request into its buffer.
        let body = ProduceRequestData::read(&mut std::mem::take(&mut request.body), request.version)?;
        // As in Kafka, the timeout only limits the wait for all replicas.
        let mut limited = None;
        if body.acks == -1 && body.timeout_ms.cast_unsigned() < broker.timeout_ms {
            limited.insert(broker.clone()).limit_timeout(body.timeout_ms);
        }
        let broker = limited.as_ref().unwrap_or(broker);
        let transactional =
            Transactional { id: body.transactional_id.as_ref(), joins: request.version >= JOINS_VERSION };
        let allowed = transactional.id.map_or(Ok(()), |id| transactions::check_rights(broker, id, None));
        let mut topics = Vec::with_capacity(body.topic_data.len());
        for data in body.topic_data {
            let key = TopicKey::new(data.name.to_string().into(), data.topic_id);
            let name = match body.acks {
                -1..=1 => allowed.clone().map_err(Into::into).and_then(|()| key.name(broker)),
                _ => Err(KafkaError::exactly(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or all")),
            };
            let mut responses = Vec::with_capacity(data.partition_data.len());
            match name {
                Ok(name) => {
                    let indexes =
                        data.partition_data.iter().filter_map(|data| u16::try_from(data.index).ok());
                    let target = publish_target(broker, &name, indexes.max().unwrap_or_default())
                        .await
                        .map_err(Into::into);
                    for partition in data.partition_data {
                        let bytes = partition.records.unwrap_or_default();
                        responses.push(
                            self.send(broker, (name.clone(), partition.index), &target, bytes, transactional)
                                .await,
                        );
                    }
                }
                Err(problem) => {
                    responses.extend(
                        data.partition_data.iter().map(|data| ready(refuse(data.index, &problem)).boxed()),
                    );
                }
            }
            topics.push((key, responses));
        }
        Ok(Upload { wants_response: body.acks != 0, topics })
    }

    /// Sends the batch of a partition to the core, and returns a future for the response.
    async fn send(
        &self,
        broker: &BrokerClient,
        partition: (Name, i32),
        target: &Result<Target, KafkaError>,
        bytes: Bytes,
        transactional: Transactional<'_>,
    ) -> BoxFuture<'static, PartitionProduceResponse> {
        let index = partition.1;
        let (producer, sent) = match parse_batch(&broker.caller, bytes) {
            Ok(parsed) => parsed,
            Err(problem) => return ready(refuse(index, target.as_ref().err().unwrap_or(&problem))).boxed(),
        };
        let now_ms = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        let has_sequence = producer.id != ProducerId::NONE;
        let open = has_sequence
            .then(|| self.open_batches().arrived(&partition, producer, sent.records_count(), now_ms));
        let is_earliest = open.is_some_and(|batch| batch.may_begin);
        let appended = match target {
            Ok(target) => {
                self.append(broker, target, index, (producer, sent), is_earliest, transactional).await
            }
            Err(problem) => Err(problem.clone()),
        };
        let connection = self.clone();
        Box::pin(async move {
            let mut response = match appended {
                Ok(response) => response.await,
                Err(problem) => refuse(index, &problem),
            };
            let Some(batch) = open else { return response };
            let mut batches = connection.open_batches();
            let is_gap = ErrorCode::from(response.error_code) == ErrorCode::OutOfOrderSequenceNumber;
            if is_gap
                && (batches.awaits_previous(&partition, batch)
                    || (may_overtake_failed_batch(&connection.state)
                        && batches.allow_retry(&partition, batch)))
            {
                response = refuse_successor(index);
            }
            if !error::is_repeated(response.error_code.into()) {
                batches.ended(&partition, batch);
            }
            response
        })
    }

    async fn append(
        &self,
        broker: &BrokerClient,
        (topic, settings): &Target,
        index: i32,
        (producer, sent): (BatchProducer, KafkaBatch),
        is_earliest: bool,
        transactional: Transactional<'_>,
    ) -> Result<impl Future<Output = PartitionProduceResponse> + use<>, KafkaError> {
        let partition = existing_partition(topic, index)?;
        self.redirects.check(&broker.handle.status(), topic, partition, producer.id != ProducerId::NONE)?;
        // With KIP-890, each transaction begins at sequence 0, and its producer does not expire.
        let may_begin = is_earliest && !(sent.is_transactional() && transactional.joins);
        let mut transaction = transactional.of(broker, &self.transactions, topic, &sent).await?;
        let stamping = transaction.as_mut().and_then(|transaction| {
            let content = (topic.id, partition, producer.sequence);
            let stamping = self.transactions.stamp(broker, transaction, RequestLane::Batches, content)?;
            transaction.stamp = Some(stamping.stamp);
            transaction.connection = self.transactions.tentative_connection();
            Some(stamping)
        });
        let batch = validate(broker, &topic.name, settings, producer, sent).await?;
        announce_strays(broker, topic, partition, &batch).await?;
        let appended = self.appender.append(broker, topic, partition, batch, may_begin, transaction)?;
        let (broker, topic, has_append_times) =
            (broker.clone(), Arc::clone(topic), settings.has_append_times);
        Ok(async move {
            let appended = appended.await;
            if let (Err(problem), Some(stamping)) = (&appended, stamping) {
                stamping.failed(problem);
            }
            match appended {
                Ok(Appended { ack, .. }) => PartitionProduceResponse::default()
                    .with_index(index)
                    .with_base_offset(ack.offset.cast_signed())
                    .with_log_append_time_ms(if has_append_times {
                        ack.timestamp_ms.cast_signed()
                    } else {
                        -1
                    }),
                Err(problem) if error::code(&problem) != i16::from(ErrorCode::UnknownProducerId) => {
                    refuse(index, &problem.into())
                }
                Err(_) if !is_earliest => refuse_successor(index),
                Err(_) if !may_begin => {
                    let detail = "the partition lacks the earlier batches of this transaction";
                    refuse(index, &Problem::new(Code::SequenceGap, detail).into())
                }
                // The leader has an older version. The Java client only takes a new epoch if it knows where the log begins.
                Err(problem) => {
                    let log_start = Box::pin(log_start(&broker, &topic, partition)).await;
                    refuse(index, &problem.into()).with_log_start_offset(log_start.unwrap_or(-1))
                }
            }
        })
    }

    fn open_batches(&self) -> MutexGuard<'_, OpenBatches<(Name, i32)>> {
        self.open_batches.lock()
    }
}

impl Upload {
    /// Waits for the outcome of all batches.
    pub async fn response(self) -> ProduceResponseData {
        let mut topics = Vec::with_capacity(self.topics.len());
        for (key, outcomes) in self.topics {
            let mut responses = Vec::with_capacity(outcomes.len());
            for outcome in outcomes {
                responses.push(outcome.await);
            }
            let topic = TopicProduceResponse::default().with_name(key.text).with_topic_id(key.id);
            topics.push(topic.with_partition_responses(responses));
        }
        ProduceResponseData::default().with_responses(topics)
    }
}

fn refuse(index: i32, refusal: &KafkaError) -> PartitionProduceResponse {
    let records = if let KafkaError::Records(_, _, records) = refusal { &records[..] } else { &[] };
    // Clients take the message of the batch for a record without one.
    let records = records
        .iter()
        .map(|record| BatchIndexAndErrorMessage::default().with_batch_index(record.cast_signed()));
    PartitionProduceResponse::default()
        .with_record_errors(records.collect())
        .with_index(index)
        .with_error_code(refusal.code(error::publish_code))
        .with_error_message(refusal.message())
        .with_base_offset(-1)
}

/// A temporary error for a batch that was sent behind a failed one.
fn refuse_successor(index: i32) -> PartitionProduceResponse {
    let detail = "an earlier batch of this producer has failed; send both again";
    refuse(index, &Problem::new(Code::Overloaded, detail).into())
}

/// The first stored offset of a partition.
async fn log_start(broker: &BrokerClient, topic: &Topic, partition: u16) -> Option<i64> {
    let reply = broker.request(ask::Describe { topic: topic_ref(topic), partition }).await;
    Some(reply.ok()?.answer.log_start.cast_signed())
}

/// Gives a producer a random id, or the next epoch of the id that it has. Without transactions, an id needs no registration.
pub(super) async fn init_producer(
    context: KafkaContext,
    request: InitProducerIdRequestData,
    version: i16,
) -> InitProducerIdResponseData {
    if let Some(id) = &request.transactional_id {
        return transactions::init(&context, id, &request, version).await;
    }
    let response = InitProducerIdResponseData::default();
    if let Err(problem) = context.broker.authorize(AccessAction::IdempotentWrite, Resource::Cluster) {
        return response.with_error_code(error::code(&problem)).with_producer_id(-1).with_producer_epoch(-1);
    }
    match request.producer_epoch.checked_add(1) {
        Some(epoch) if request.producer_id >= 0 && epoch > 0 => {
            response.with_producer_id(request.producer_id).with_producer_epoch(epoch)
        }
        _ => response.with_producer_id((rand::random::<u64>() >> 1).cast_signed()).with_producer_epoch(0),
    }
}
