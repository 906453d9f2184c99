//! Fetch sessions (KIP-227): requests and responses name only the partitions that have changed.
//!
//! A session belongs to its connection, which has at most one. So no other client can use or evict it. Clients begin a new one
//! after they connect again. A session gives no rights: each request checks them for all its topics.

use std::collections::HashMap;
use std::sync::Arc;

use hcube_protocol::ReadBounds;
use kacrab_protocol::generated::ErrorCode;
use kacrab_protocol::generated::fetch_request::FetchRequestData;
use kacrab_protocol::{KafkaString, KafkaUuid};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::kafka::names::TopicKey;

/// The ID of a fetch without a session.
pub(super) const NO_SESSION: i32 = 0;
/// The epoch of a request that begins a session.
const FIRST_EPOCH: i32 = 0;
/// The epoch of a request without a session. It ends the one that it names.
const LAST_EPOCH: i32 = -1;
/// Memory of one session at most.
const SESSION_BYTES_MAX: usize = 2 << 20;

/// The partitions of a fetch, in the order in which they are read.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    pub id: i32,
    /// That of the next request.
    epoch: i32,
    /// Whether requests name topics by their IDs.
    has_topic_ids: bool,
    pub topics: Vec<WantedTopic>,
    memory: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
pub(super) struct WantedTopic {
    pub key: TopicKey,
    pub partitions: Vec<WantedPartition>,
}

#[derive(Debug, Default)]
pub(super) struct WantedPartition {
    pub index: i32,
    pub offset: i64,
    pub bytes_max: i32,
    /// What the client knows from earlier responses.
    pub reported: Option<ReadBounds>,
    /// Whether the last response had records of this partition.
    pub was_served: bool,
}

/// The session of a connection, between its requests.
#[derive(Debug, Default)]
pub(super) struct SessionSlot(Option<FetchSession>);

impl SessionSlot {
    /// The partitions of a request. Without memory for a new session, their ID is [`NO_SESSION`].
    ///
    /// # Errors
    /// The code of the response. The client then begins a new session.
    pub fn take(
        &mut self,
        request: &FetchRequestData,
        has_topic_ids: bool,
        memory: &Arc<Semaphore>,
    ) -> Result<FetchSession, ErrorCode> {
        let is_named = |session: &FetchSession| session.id == request.session_id;
        if matches!(request.session_epoch, FIRST_EPOCH | LAST_EPOCH) {
            let begins = request.session_epoch == FIRST_EPOCH;
            self.0.take_if(|session| begins || is_named(session));
            let mut session = FetchSession { epoch: 1, has_topic_ids, ..FetchSession::default() };
            session.update(request, false);
            if begins && session.reserve(memory) {
                session.id = rand::random_range(1..=i32::MAX);
            }
            return Ok(session);
        }
        match self.0.as_ref().filter(|session| is_named(session)) {
            None => return Err(ErrorCode::FetchSessionIdNotFound),
            Some(session) if session.epoch != request.session_epoch => {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            Some(session) if session.has_topic_ids != has_topic_ids => {
                return Err(ErrorCode::FetchSessionTopicIdError);
            }
            Some(_) => {}
        }
        let mut session = self.0.take().unwrap_or_default();
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.update(request, true);
        if session.topics.is_empty() {
            return Ok(FetchSession::default());
        }
        if session.reserve(memory) { Ok(session) } else { Err(ErrorCode::FetchSessionIdNotFound) }
    }

    /// Keeps a session after its response. What had records is read last next time, so that no partition starves.
    pub fn put(&mut self, mut session: FetchSession) {
        if session.id == NO_SESSION {
            return;
        }
        for topic in &mut session.topics {
            topic.partitions.sort_by_key(|partition| partition.was_served);
        }
        session.topics.sort_by_key(|topic| topic.partitions.last().is_some_and(|last| last.was_served));
        self.0 = Some(session);
    }
}

impl FetchSession {
    /// Adds, changes and removes partitions. Of a partition that a request names twice, the last offset counts.
    fn update(&mut self, request: &FetchRequestData, forgets: bool) {
        let forgotten = if forgets { &request.forgotten_topics_data[..] } else { &[] };
        if request.topics.is_empty() && forgotten.is_empty() {
            return;
        }
        let keys = self.topics.iter().map(|topic| (topic.key.text.clone(), topic.key.id));
        let mut topics: HashMap<(KafkaString, KafkaUuid), usize> = keys.zip(0..).collect();
        // For each topic that changes, the places of the partitions that stay.
        let mut changed: HashMap<usize, HashMap<i32, usize>> = HashMap::new();
        for topic in &request.topics {
            let at = *topics.entry((topic.topic.clone(), topic.topic_id)).or_insert_with(|| {
                // A copy, because the name shares memory with the whole request.
                let key = TopicKey::new(topic.topic.as_str().to_owned().into(), topic.topic_id);
                self.topics.push(WantedTopic { key, partitions: Vec::new() });
                self.topics.len() - 1
            });
            let partitions = &mut self.topics[at].partitions;
            let places = changed.entry(at).or_insert_with(|| places_of(partitions));
            places.reserve(topic.partitions.len());
            for wanted in &topic.partitions {
                let place = *places.entry(wanted.partition).or_insert_with(|| {
                    partitions
                        .push(WantedPartition { index: wanted.partition, ..WantedPartition::default() });
                    partitions.len() - 1
                });
                partitions[place].offset = wanted.fetch_offset;
                partitions[place].bytes_max = wanted.partition_max_bytes;
            }
        }
        for topic in forgotten {
            let Some(at) = topics.get(&(topic.topic.clone(), topic.topic_id)) else { continue };
            let places = changed.entry(*at).or_insert_with(|| places_of(&self.topics[*at].partitions));
            for index in &topic.partitions {
                places.remove(index);
            }
        }
        for (at, places) in changed {
            let partitions = &mut self.topics[at].partitions;
            if places.len() < partitions.len() {
                partitions.retain(|partition| places.contains_key(&partition.index));
            }
        }
        self.topics.retain(|topic| !topic.partitions.is_empty());
    }

    /// Reserves the memory of the session. Returns false if there is too little.
    fn reserve(&mut self, memory: &Arc<Semaphore>) -> bool {
        let of_topic = |topic: &WantedTopic| {
            topic.key.text.as_str().len() + topic.partitions.capacity() * size_of::<WantedPartition>()
        };
        let bytes = self.topics.capacity() * size_of::<WantedTopic>()
            + self.topics.iter().map(of_topic).sum::<usize>();
        if self.memory.as_ref().is_none_or(|permit| permit.num_permits() != bytes) {
            self.memory = None;
            let bytes = u32::try_from(bytes).ok().filter(|_| bytes <= SESSION_BYTES_MAX);
            self.memory = bytes.and_then(|bytes| Arc::clone(memory).try_acquire_many_owned(bytes).ok());
        }
        self.memory.is_some()
    }
}

fn places_of(partitions: &[WantedPartition]) -> HashMap<i32, usize> {
    partitions.iter().map(|partition| partition.index).zip(0..).collect()
}

#[cfg(test)]
mod tests {
    use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

    use super::*;

    const MEMORY: usize = 4_000;

    fn request(id: i32, epoch: i32, wanted: &[(&'static str, i32, i64)]) -> FetchRequestData {
        let topics = wanted.iter().map(|(name, index, offset)| {
            let partition = FetchPartition::default().with_partition(*index).with_fetch_offset(*offset);
            FetchTopic::default().with_topic(KafkaString::from_static(name)).with_partitions(vec![partition])
        });
        FetchRequestData::default()
            .with_session_id(id)
            .with_session_epoch(epoch)
            .with_topics(topics.collect())
    }

    fn listed(session: &FetchSession) -> Vec<(&str, i32, i64)> {
        let topics = session.topics.iter();
        topics
            .flat_map(|topic| {
                topic.partitions.iter().map(|one| (topic.key.text.as_str(), one.index, one.offset))
            })
            .collect()
    }

    #[test]
    fn requests_change_the_partitions_and_served_ones_go_to_the_end() {
        let memory = Arc::new(Semaphore::new(MEMORY));
        let mut slot = SessionSlot::default();
        let first = request(0, 0, &[("a", 0, 1), ("b", 0, 2), ("a", 1, 3), ("c", 0, 0), ("a", 0, 4)]);
        let mut session = slot.take(&first, false, &memory).unwrap();
        assert_eq!(listed(&session), [("a", 0, 4), ("a", 1, 3), ("b", 0, 2), ("c", 0, 0)]);
        session.topics[0].partitions[0].was_served = true;
        let id = session.id;
        slot.put(session);
        let forgotten =
            ForgottenTopic::default().with_topic(KafkaString::from_static("c")).with_partitions(vec![0, 7]);
        let second = request(id, 1, &[("a", 0, 9), ("b", 5, 0)]).with_forgotten_topics_data(vec![forgotten]);
        let session = slot.take(&second, false, &memory).unwrap();
        assert_eq!(listed(&session), [("b", 0, 2), ("b", 5, 0), ("a", 1, 3), ("a", 0, 9)]);
    }

    #[test]
    fn a_request_needs_the_id_the_epoch_and_the_kind_of_names_of_its_session() {
        let memory = Arc::new(Semaphore::new(MEMORY));
        let mut slot = SessionSlot::default();
        let mut session = slot.take(&request(0, 0, &[("a", 0, 0)]), false, &memory).unwrap();
        session.epoch = i32::MAX;
        let id = session.id;
        slot.put(session);
        for (named, epoch, has_topic_ids, expected) in [
            (id ^ 1, i32::MAX, false, Err(ErrorCode::FetchSessionIdNotFound)),
            (id, 5, false, Err(ErrorCode::InvalidFetchSessionEpoch)),
            (id, i32::MAX, true, Err(ErrorCode::FetchSessionTopicIdError)),
            (NO_SESSION, LAST_EPOCH, false, Ok(NO_SESSION)),
            (id, i32::MAX, false, Ok(id)),
            (id, 1, false, Ok(id)),
            (id, LAST_EPOCH, false, Ok(NO_SESSION)),
            (id, 2, false, Err(ErrorCode::FetchSessionIdNotFound)),
        ] {
            let taken = slot.take(&request(named, epoch, &[]), has_topic_ids, &memory);
            assert_eq!(taken.as_ref().map(|session| session.id).map_err(|code| *code), expected, "{epoch}");
            slot.put(taken.unwrap_or_default());
        }
        assert_eq!(memory.available_permits(), MEMORY);
    }

    #[test]
    fn without_memory_a_fetch_has_no_session() {
        let memory = Arc::new(Semaphore::new(MEMORY));
        let mut slot = SessionSlot::default();
        let many: Vec<_> = (0..100).map(|index| ("a", index, 0)).collect();
        let refused = slot.take(&request(0, 0, &many), false, &memory).unwrap();
        assert_eq!((refused.id, listed(&refused).len()), (NO_SESSION, 100));
        let small = slot.take(&request(0, 0, &many[..2]), false, &memory).unwrap();
        let grown = request(small.id, 1, &many);
        slot.put(small);
        assert_eq!(slot.take(&grown, false, &memory).unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        assert_eq!(memory.available_permits(), MEMORY);
    }
}
