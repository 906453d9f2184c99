//! Sends requests to the coordinators and participants of transactions.

pub(crate) mod atomic;
pub(crate) mod cut;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::ids::{Slot, Vertex};
use hcube_core::setting_names::TRANSACTIONAL;
use hcube_core::topic::{KAFKA_GROUPS, Name, slot_of};
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{StoredSettings, Topic};
use hcube_protocol::request::{DescribeTransactionalId, ask};
use hcube_protocol::slot::{CoordinatedTransaction, OpenTransaction, ProducerView, TransactionalIdState};
use hcube_protocol::transaction::{
    ID_BYTES_MAX, Participant, ProducerEpoch, TransactionAnswer, TransactionChange, TransactionalId,
};

use super::access::caller::{Caller, PUBLISH};
use super::broker::{BrokerClient, BrokerReply, topic_ref};
use super::error::needs_level;

/// Slots that are listed at the same time.
const CONCURRENCY: usize = 64;

impl BrokerClient {
    /// Whether all peers know transactions.
    pub fn has_transactions(&self) -> bool {
        self.handle.meta().feature_level >= feature::TRANSACTIONS
    }

    /// The transactional ID with this name, if the client may do this with it.
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`; `not-ready` during an upgrade.
    pub fn transactional_id(&self, name: &str, action: AccessAction) -> Result<TransactionalId, Problem> {
        if !self.has_transactions() {
            return Err(super::error::not_ready(&needs_level("a transaction", feature::TRANSACTIONS).detail));
        }
        if name.is_empty() || name.len() > ID_BYTES_MAX {
            return Err(Problem::new(
                Code::InvalidName,
                format!("a transactional ID has 1 to {ID_BYTES_MAX} bytes"),
            ));
        }
        self.caller.transactional_id(&self.handle.meta(), name, action)
    }

    pub fn participant(&self, topic: &Topic, partition: u16) -> Participant {
        Participant {
            partition: (topic.id, partition),
            slot: slot_of(&topic.name, partition, self.handle.meta().slots),
        }
    }

    /// # Errors
    /// Those of the coordinator, and of the way to it.
    pub async fn transact(
        &self,
        id: &TransactionalId,
        change: TransactionChange,
    ) -> Result<TransactionAnswer, Problem> {
        if self.caller.tenant().is_some() && !self.caller.is_user() && change.may_end() {
            self.check_may_end(id).await?;
        }
        Ok(self.request(ask::Transact { id: id.clone(), change }).await?.answer)
    }

    /// The ID for a new producer. One that still runs under the private ID of a user is fenced first.
    ///
    /// # Errors
    /// Those of [`Self::transactional_id`] and [`Self::transact`].
    pub async fn take_over(&self, name: &str, timeout_ms: u32) -> Result<TransactionalId, Problem> {
        let id = self.transactional_id(name, AccessAction::Write)?;
        let Some(private) = self.caller.private_id(&id) else { return Ok(id) };
        if self.handle.meta().feature_level < feature::SHARED_IDS {
            return Ok(private);
        }
        if self.describe_transactional_id(private.clone()).await?.0.is_some() {
            let fresh = ProducerEpoch::first(rand::random());
            self.transact(
                &private,
                TransactionChange::Init { timeout_ms, current: None, fresh, sequence: None },
            )
            .await?;
        }
        Ok(id)
    }

    /// The state of the ID with this name, as far as the client may see it.
    ///
    /// # Errors
    /// Those of [`Self::transactional_id`] and [`Self::transact`].
    pub async fn find_transactional_id(&self, name: &str) -> Result<Option<TransactionalIdState>, Problem> {
        let id = self.transactional_id(name, AccessAction::Describe)?;
        let private = self.caller.private_id(&id);
        for id in [id].into_iter().chain(private) {
            if let (Some(state), _) = self.describe_transactional_id(id.clone()).await? {
                return Ok(self.observed(&id, state));
            }
        }
        Ok(None)
    }

    /// Aborts the open transaction of an ID. Returns false if it has none.
    ///
    /// # Errors
    /// Those of [`Self::transactional_id`] and [`Self::transact`].
    pub async fn abort_transaction(&self, name: &str) -> Result<bool, Problem> {
        let id = self.transactional_id(name, AccessAction::Write)?;
        let (state, _) = self.describe_transactional_id(id.clone()).await?;
        let open = state.and_then(|state| state.transaction).filter(|open| open.commits.is_none());
        let Some(CoordinatedTransaction { serial, .. }) = open else { return Ok(false) };
        let change = TransactionChange::Expire { serial, fresh: ProducerEpoch::first(rand::random()) };
        Ok(self.transact(&id, change).await? != TransactionAnswer::Nothing)
    }

    /// The clients of a namespace share its IDs. To end an open transaction, one needs the right to publish to its topics.
    async fn check_may_end(&self, id: &TransactionalId) -> Result<(), Problem> {
        let (state, _) = self.describe_transactional_id(id.clone()).await?;
        let open =
            state.and_then(|state| state.transaction).filter(|transaction| transaction.commits.is_none());
        let meta = self.handle.meta();
        let topics = open
            .iter()
            .flat_map(|open| &open.participants)
            .filter_map(|one| meta.topic_by_id(one.partition.0));
        let mut topics = topics.filter(|topic| topic.name.as_str() != KAFKA_GROUPS);
        topics.try_for_each(|topic| self.caller.check(&meta, PUBLISH, &topic.name).map(drop))
    }

    /// The state of an ID, and the vertex of its coordinator.
    ///
    /// # Errors
    /// Those of [`Self::transact`].
    pub async fn describe_transactional_id(
        &self,
        id: TransactionalId,
    ) -> Result<(Option<TransactionalIdState>, Option<Vertex>), Problem> {
        let BrokerReply { answer: mut ids, path } = self.request(DescribeTransactionalId(id)).await?;
        Ok((ids.pop().map(|(_, state)| state), path.last().copied()))
    }

    /// The IDs in these slots that the client may see, with its names for them. Also returns the slots that did not respond.
    ///
    /// # Errors
    /// `forbidden`; those of the memory for the response.
    pub async fn list_transactional_ids(
        &self,
        mut slots: Vec<Slot>,
        has_idle: bool,
    ) -> Result<(Vec<(String, TransactionalIdState)>, Vec<Slot>), Problem> {
        let meta = self.handle.meta();
        let names = self.caller.group_names(&meta);
        if !names.observes {
            self.authorize(AccessAction::Register, Resource::Cluster)?;
        }
        let scope = &(!names.observes && !self.caller.is_user()).then(|| names.scope.to_owned());
        slots.retain(|_| self.has_transactions());
        let list = |slot| async move {
            (slot, self.request_list(ask::ListTransactions { slot, scope: scope.clone(), has_idle }).await)
        };
        let mut lists = stream::iter(slots.into_iter().map(list).collect::<Vec<_>>()).buffered(CONCURRENCY);
        let (mut all, mut silent) = (Vec::new(), Vec::new());
        while let Some((slot, reply)) = lists.next().await {
            let Ok(BrokerReply { answer: ids, .. }) = reply else {
                silent.push(slot);
                continue;
            };
            let ids = ids.into_iter().filter_map(|(id, state)| {
                Some((self.caller.shown_id(names, &id)?, self.observed(&id, state)?))
            });
            all.extend(ids.filter(|(name, _)| {
                self.caller.transactional_id(&meta, name, AccessAction::Describe).is_ok()
            }));
        }
        self.memory.check()?;
        Ok((all, silent))
    }

    /// The state of an ID for the client. Of other owners, it only sees transactions in the topics that it observes.
    pub fn observed(
        &self,
        id: &TransactionalId,
        mut state: TransactionalIdState,
    ) -> Option<TransactionalIdState> {
        if self.caller.only_observes(&id.scope) {
            let meta = self.handle.meta();
            let participants = &mut state.transaction.as_mut()?.participants;
            participants.retain(|one| self.caller.observes_topic(&meta, one.partition.0));
            if participants.is_empty() {
                return None;
            }
        }
        Some(state)
    }

    /// The partitions of a transaction in the topics that the client may see.
    pub fn visible_participants(&self, transaction: &CoordinatedTransaction) -> BTreeMap<Name, Vec<u16>> {
        let meta = self.handle.meta();
        let mut topics: BTreeMap<Name, Vec<u16>> = BTreeMap::new();
        for Participant { partition: (topic, partition), .. } in &transaction.participants {
            let Some(topic) = meta.topic_by_id(*topic) else { continue };
            if self.caller.check(&meta, AccessAction::Describe, &topic.name).is_ok() {
                topics.entry(topic.name.clone()).or_default().push(*partition);
            }
        }
        topics
    }

    /// The open transactions of a partition, and its producers if they are wanted.
    ///
    /// # Errors
    /// Those of the leader.
    pub async fn open_transactions(
        &self,
        topic: &Topic,
        partition: u16,
        has_producers: bool,
    ) -> Result<(Vec<OpenTransaction>, Vec<ProducerView>), Problem> {
        if !self.has_transactions() {
            return Ok(Default::default());
        }
        let request = ask::OpenTransactions { topic: topic_ref(topic), partition, has_producers };
        let found = self.request(request).await?.answer;
        Ok((found.open, found.producers))
    }

    /// Announces to all peers that a topic will have holes, before its first transaction. The client must have the right to publish.
    ///
    /// # Errors
    /// Those of [`Self::update_topic`].
    pub async fn allow_transactions(&self, topic: &Topic) -> Result<(), Problem> {
        if self.handle.meta().has_transactions(topic.id) {
            return Ok(());
        }
        let administrator = Self { caller: Arc::new(Caller::administrator()), ..self.clone() };
        let edit = |_: &Topic, mut settings: StoredSettings| {
            settings.annotations.insert(TRANSACTIONAL.to_owned(), "true".to_owned());
            Ok(settings)
        };
        Box::pin(administrator.update_topic(&topic.name, topic.partitions, edit)).await.map(drop)
    }
}
