//! What a connection remembers about its transactional producers.

use std::sync::Arc;

use hcube_api::Problem;
use hcube_core::feature;
use hcube_core::topic::kafka_groups_topic;
use hcube_metadata::Meta;
use hcube_metadata::access::AccessAction;
use hcube_protocol::slot::TransactionalIdState;
use hcube_protocol::stamps::{ConnectionStamps, KnownStamps, RequestLane, StampKey};
use hcube_protocol::transaction::{
    ProducerEpoch, StampedRequest, TransactionAnswer, TransactionChange, TransactionRef, TransactionalId,
};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::ErrorCode;
use parking_lot::Mutex;

use crate::kafka::client_bugs;
use crate::service::access::connection::ConnectionState;
use crate::service::broker::BrokerClient;
use crate::service::error::{TRANSACTION_STATE, valid_stamp};

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::kafka) struct ConnectionTransactions {
    own: Arc<Mutex<Remembered>>,
    /// Those of all connections.
    known: Arc<Mutex<KnownStamps>>,
    state: Arc<ConnectionState>,
    /// Random.
    number: u64,
}

#[derive(Debug, Default)]
struct Remembered {
    stamps: ConnectionStamps,
    /// The number of the last producer of a user, and its transactional ID: the shared or the private one.
    resolved_id: Option<(u64, TransactionalId)>,
    has_refused_commit: bool,
    /// The producer whose last join was refused for its stamp, until another of its joins or ends has a result.
    refused_join: Option<ProducerEpoch>,
}

/// The stamp of a request, with which its refusal is recorded.
pub(in crate::kafka) struct Stamping {
    pub stamp: u64,
    key: StampKey,
    connection: ConnectionTransactions,
}

impl Stamping {
    /// Records a refusal for the stamp, so that the repeat of the request gets a valid one.
    pub fn failed(&self, problem: &Problem) {
        if let Some(stamp) = valid_stamp(problem) {
            self.connection.own.lock().stamps.refused(self.key, stamp);
        }
    }

    /// Sends a request to the coordinator. Returns the stamp of its response.
    pub async fn send(
        &self,
        broker: &BrokerClient,
        TransactionRef { id, producer, .. }: &TransactionRef,
        request: StampedRequest,
    ) -> Result<Option<u64>, Problem> {
        let change = TransactionChange::Stamped { producer: *producer, stamp: self.stamp, request };
        let answer = broker.transact(id, change).await.inspect_err(|problem| self.failed(problem))?;
        let TransactionAnswer::Stamped { stamp, .. } = answer else { return Ok(None) };
        self.connection.own.lock().stamps.accepted(self.key, stamp);
        self.connection.known.lock().accepted(self.key, stamp);
        Ok(Some(stamp))
    }

    /// Like [`Self::send`], for a join or an end. The peer repeats it for a client that would not.
    pub async fn send_change(
        mut self,
        broker: &BrokerClient,
        transaction: &TransactionRef,
        request: StampedRequest,
        version: i16,
    ) -> Result<(), Problem> {
        if self.connection.may_not_repeat(version) {
            let sent = self.send(broker, transaction, request.clone()).await;
            let Some(stamp) = sent.as_ref().err().and_then(valid_stamp) else { return sent.map(drop) };
            self.stamp = stamp;
        }
        self.send(broker, transaction, request).await.map(drop)
    }
}

impl ConnectionTransactions {
    pub fn new(before: &KnownStamps, known: &Arc<Mutex<KnownStamps>>, state: &Arc<ConnectionState>) -> Self {
        let own = Remembered { stamps: ConnectionStamps::new(before), ..Remembered::default() };
        Self {
            own: Arc::new(Mutex::new(own)),
            known: Arc::clone(known),
            state: Arc::clone(state),
            number: rand::random(),
        }
    }

    /// The transaction that a request names. A negative number or epoch becomes one that no producer has.
    pub async fn named(
        &self,
        broker: &BrokerClient,
        name: &KafkaString,
        (number, epoch): (i64, i16),
        joins: bool,
    ) -> Result<TransactionRef, Problem> {
        let producer = ProducerEpoch { number: number.cast_unsigned(), epoch: epoch.cast_unsigned() };
        let mut id = broker.transactional_id(name.as_str(), AccessAction::Write)?;
        if let Some(private) = broker.caller.private_id(&id) {
            let known = self.own.lock().resolved_id.clone();
            match known.filter(|(known, of)| *known == producer.number && [&id, &private].contains(&of)) {
                Some((_, known)) => id = known,
                None => {
                    let (state, _) = Box::pin(broker.describe_transactional_id(private.clone())).await?;
                    if state.is_some_and(|state| state.producer().number == producer.number) {
                        id = private;
                    }
                    self.own.lock().resolved_id = Some((producer.number, id.clone()));
                }
            }
        }
        Ok(TransactionRef { id, producer, joins, stamp: None, connection: None })
    }

    /// Stamps a request that has arrived. `None` with KIP-890, and before all peers know stamps.
    pub fn stamp(
        &self,
        broker: &BrokerClient,
        transaction: &TransactionRef,
        lane: RequestLane,
        content: impl std::hash::Hash,
    ) -> Option<Stamping> {
        let meta = broker.handle.meta();
        (!transaction.joins && meta.feature_level >= feature::STAMPS).then(|| {
            let key = StampKey::new(transaction.id.slot(meta.slots), transaction.producer, lane, content);
            Stamping { stamp: self.own.lock().stamps.arrived(key), key, connection: self.clone() }
        })
    }

    /// For [`TransactionRef::connection`]. Other clients get an error for an old stamp, which never costs them a transaction.
    pub fn tentative_connection(&self) -> Option<u64> {
        client_bugs::may_hang_in_abort(&self.state).then_some(self.number)
    }

    /// Waits before the client learns the coordinator of an ID with this state. See [`client_bugs::lookup_delay`].
    pub async fn delay_lookup(&self, meta: &Meta, state: &TransactionalIdState) {
        let groups = meta.topic(&kafka_groups_topic()).map(|topic| topic.id);
        let open = state.transaction.as_ref().filter(|transaction| transaction.commits.is_none());
        if open.is_some_and(|open| open.participants.iter().any(|one| Some(one.partition.0) == groups)) {
            tokio::time::sleep(client_bugs::lookup_delay(&self.state)).await;
        }
    }

    /// See [`client_bugs::may_not_repeat`].
    pub fn may_not_repeat(&self, version: i16) -> bool {
        client_bugs::may_not_repeat(&self.state, version)
    }

    pub fn note_join(&self, producer: ProducerEpoch, result: &Result<(), Problem>) {
        let is_refused = result.as_ref().is_err_and(|problem| valid_stamp(problem).is_some());
        self.own.lock().refused_join = is_refused.then_some(producer);
    }

    /// A client may abort instead of repeating a refused join. The coordinator then still has its last commit, and would refuse the
    /// abort, which ends the producer. But there is nothing to abort.
    pub fn end_result(
        &self,
        producer: ProducerEpoch,
        commits: bool,
        result: Result<(), Problem>,
    ) -> Result<(), Problem> {
        if !commits && result.as_ref().is_err_and(|problem| valid_stamp(problem).is_some()) {
            return result;
        }
        let is_empty_abort = self.own.lock().refused_join.take() == Some(producer) && !commits;
        let is_invalid =
            |problem: &Problem| problem.extra.get("reason").is_some_and(|reason| reason == TRANSACTION_STATE);
        result.or_else(|problem| if is_empty_abort && is_invalid(&problem) { Ok(()) } else { Err(problem) })
    }

    /// The error code for a commit of KIP-890. One without a transaction gets a second try, because it may have overtaken all its
    /// batches. Kafka is still ending the previous transaction then, and asks for a retry too. A refusal would end the producer.
    pub fn commit_code(&self, code: i16) -> i16 {
        let is_refused = code == i16::from(ErrorCode::InvalidTxnState);
        let was_refused = std::mem::replace(&mut self.own.lock().has_refused_commit, is_refused);
        if is_refused && !was_refused { ErrorCode::ConcurrentTransactions.into() } else { code }
    }
}
