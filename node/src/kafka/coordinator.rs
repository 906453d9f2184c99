//! The coordinators of Kafka's consumer groups, and the log in which they keep members and committed offsets.
//!
//! A group belongs to one partition of the topic [`KAFKA_GROUPS`]. The leader of this partition coordinates the group. When a
//! peer begins to do so, it registers as the partition's publisher with a new epoch, publishes an empty entry, and reads the
//! partition up to it. From then on, the entries of earlier coordinators are refused. So an old one can neither commit offsets
//! nor begin a generation, even if it does not know yet that it was replaced. The new coordinator continues with the
//! same members and assignments.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};

use hcube_api::topics::{CreateTopic, Partitions};
use hcube_api::{Code, Problem};
use hcube_broker::command::PreviousRegistration;
use hcube_broker::request::StartPosition;
use hcube_broker::{Answer, Request as BrokerRequest};
use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::meta::Member;
use hcube_core::record::{BatchProducer, Record};
use hcube_core::topic::{KAFKA_GROUPS, Name, slot_of};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::group_state::GroupState;
use super::stored_group::{GroupEntry, StoredGroup};
use crate::service::append::{append_batch, split};
use crate::service::broker::{BrokerClient, topic_ref};
use crate::service::caller::{Caller, SUBSCRIBE};
use crate::service::cluster_view::ClusterView;
use crate::service::error::{not_ready, unexpected_answer};
use crate::service::reader::{ReadLimits, TopicReader};

pub(super) const PARTITIONS: u16 = 16;
/// After this many entries, a coordinator writes its state again and deletes what is before it.
const ENTRIES_MAX: u64 = 20_000;
/// Groups of one coordinator.
const GROUPS_MAX: usize = 10_000;
/// Entries that one read returns at most, in bytes.
const READ_BYTES: u32 = 4 << 20;

/// The coordinators of a peer, one for each partition that it leads.
#[derive(Debug, Default)]
pub(crate) struct Coordinators([Arc<Mutex<Option<Arc<Coordinator>>>>; PARTITIONS as usize]);

/// The groups of one partition.
#[derive(Debug)]
pub(super) struct Coordinator {
    broker: BrokerClient,
    topic: Name,
    partition: u16,
    /// The term in which this peer leads the partition. Another one may have coordinated the groups after it.
    term: u64,
    log: Mutex<CoordinatorLog>,
    /// Set after an append that failed. The next request then loads the groups again.
    is_broken: AtomicBool,
    groups: std::sync::Mutex<HashMap<Name, Arc<KafkaGroup>>>,
}

#[derive(Debug)]
struct CoordinatorLog {
    /// With the sequence of the next entry.
    producer: BatchProducer,
    /// Entries since the last complete state.
    entries: u64,
}

/// A consumer group.
#[derive(Debug, Default)]
pub(super) struct KafkaGroup {
    state: std::sync::Mutex<GroupState>,
    /// Wakes requests that wait for the end of a rebalance.
    pub changed: watch::Sender<()>,
}

impl KafkaGroup {
    pub fn lock(&self) -> MutexGuard<'_, GroupState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The term in which this peer leads a partition of the log.
fn leading_term(broker: &BrokerClient, partition: u16) -> Option<u64> {
    let view = broker.view();
    let status = view.status.shards.get(&shard_of(&view, partition)?)?;
    (status.leader == Some(view.status.node)).then_some(status.term)
}

/// The partition that a group belongs to.
pub(super) fn partition_of(group: &Name) -> u16 {
    let hash = slot_of(group, 0, PARTITIONS);
    hash.0
}

/// The shard of a coordinator's partition.
pub(super) fn shard_of(view: &ClusterView, partition: u16) -> Option<ShardId> {
    let topic = view.meta.topic(&KAFKA_GROUPS.parse().ok()?)?;
    Some(slot_of(&topic.name, partition, view.meta.slots).into())
}

/// Clients get this after another peer has begun to coordinate their group.
pub(super) fn not_coordinator() -> Problem {
    not_ready("another peer coordinates this group").with("not_coordinator", true)
}

/// A client for the coordinator's own requests, which needs no rights.
fn internal(broker: &BrokerClient) -> BrokerClient {
    BrokerClient { caller: Arc::new(Caller::administrator()), ..broker.clone() }
}

/// The member that coordinates the groups of a partition.
///
/// # Errors
/// Those of the partition's leader.
pub(super) async fn member_of(broker: &BrokerClient, partition: u16) -> Result<Member, Problem> {
    let view = broker.view();
    let leader = shard_of(&view, partition).and_then(|shard| view.leader(shard));
    if let Some(member) = leader.and_then(|node| view.meta.members.get(&node)) {
        return Ok(member.clone());
    }
    // This peer has no replica of the partition. The path of a request ends at the leader.
    let topic = internal(broker).topic(&topic_name()?, SUBSCRIBE).await?;
    let path = broker.request(BrokerRequest::Describe { topic: topic_ref(&topic), partition }).await?.path;
    let leader = path.last().and_then(|vertex| view.meta.member_at(*vertex));
    leader.cloned().ok_or_else(|| not_ready("the peer that coordinates this group is unknown"))
}

/// Creates the topic of all groups, if it does not exist yet.
pub(super) async fn create_log(broker: &BrokerClient) -> Result<(), Problem> {
    let name = topic_name()?;
    if broker.handle.meta().topic(&name).is_some() {
        return Ok(());
    }
    let partitions = Partitions::try_from(PARTITIONS).map_err(|error| Problem::invalid(error.to_string()))?;
    let settings = CreateTopic { partitions, ..CreateTopic::default() };
    internal(broker).create_topic(&name, settings).await.map(|_| ())
}

/// The name of [`KAFKA_GROUPS`].
pub(super) fn topic_name() -> Result<Name, Problem> {
    KAFKA_GROUPS
        .parse()
        .map_err(|_| Problem::new(Code::Internal, "the name of the topic for groups is invalid"))
}

impl Coordinators {
    /// The coordinator of a group, if it is this peer.
    ///
    /// # Errors
    /// [`not_coordinator`], or those of loading the groups.
    pub(super) async fn of(&self, broker: &BrokerClient, group: &Name) -> Result<Arc<Coordinator>, Problem> {
        let partition = partition_of(group);
        self.at(broker, partition).await
    }

    /// The coordinators at this peer.
    pub(super) async fn all(&self, broker: &BrokerClient) -> Vec<Arc<Coordinator>> {
        let mut all = Vec::new();
        for partition in 0..PARTITIONS {
            // The groups of other partitions belong to other peers, which are asked too.
            all.extend(self.at(broker, partition).await.ok());
        }
        all
    }

    /// The coordinator of a partition, if it is this peer.
    ///
    /// # Errors
    /// Those of [`Self::of`].
    pub(super) async fn at(
        &self,
        broker: &BrokerClient,
        partition: u16,
    ) -> Result<Arc<Coordinator>, Problem> {
        let (place, broker) = (Arc::clone(&self.0[usize::from(partition)]), broker.clone());
        // A task, because a request whose client reads nothing is not continued, and would keep the lock.
        let found = tokio::spawn(async move {
            let mut place = place.lock().await;
            if let Some(coordinator) = place.as_ref().filter(|coordinator| coordinator.is_current()) {
                return Ok(Arc::clone(coordinator));
            }
            *place = None;
            let term = leading_term(&broker, partition).ok_or_else(not_coordinator)?;
            let coordinator = Arc::new(Coordinator::load(internal(&broker), partition, term).await?);
            *place = Some(Arc::clone(&coordinator));
            Ok(coordinator)
        });
        found.await.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }
}

impl Coordinator {
    async fn load(broker: BrokerClient, partition: u16, term: u64) -> Result<Self, Problem> {
        let name = format!("{KAFKA_GROUPS}.{partition}").parse();
        let request = BrokerRequest::RegisterPublisher {
            name: name.map_err(|_| Problem::new(Code::Internal, "the name of the coordinator is invalid"))?,
            id: ProducerId(rand::random::<u128>().max(1)),
            previous: PreviousRegistration::default(),
        };
        let registered = match broker.request(request).await?.answer {
            Answer::Publisher(registered) => registered,
            other => return Err(unexpected_answer(&other)),
        };
        let producer = BatchProducer { id: registered.id, epoch: registered.epoch, sequence: 0 };
        let coordinator = Self {
            broker,
            topic: topic_name()?,
            partition,
            term,
            log: Mutex::new(CoordinatorLog { producer, entries: 0 }),
            is_broken: AtomicBool::new(false),
            groups: std::sync::Mutex::default(),
        };
        // From this entry on, all earlier coordinators are fenced.
        let mut log = coordinator.log.lock().await;
        let end = coordinator.append(&mut log, &[Record::default()]).await?;
        log.entries = coordinator.replay(end).await?;
        drop(log);
        Ok(coordinator)
    }

    /// Whether this is still the coordinator, as far as this peer knows.
    pub fn is_current(&self) -> bool {
        leading_term(&self.broker, self.partition) == Some(self.term)
            && !self.is_broken.load(Ordering::Acquire)
    }

    /// Applies all entries before an offset, and returns their number.
    async fn replay(&self, end: u64) -> Result<u64, Problem> {
        let topic = self.broker.topic(&self.topic, SUBSCRIBE).await?;
        let reader = TopicReader {
            broker: self.broker.clone(),
            topic,
            replica: None,
            leader: true,
            skips_deleted: true,
        };
        let limits = ReadLimits { records: u32::MAX, bytes: READ_BYTES, wait_ms: 0 };
        let (mut from, mut entries) = (StartPosition::Earliest, 0);
        let mut groups: HashMap<Name, StoredGroup> = HashMap::new();
        loop {
            let chunk = reader.read(self.partition, from, limits).await?;
            for frame in chunk.frames()? {
                for record in frame.batch.records()? {
                    entries += 1;
                    let name =
                        record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
                    // Entries of later versions may have another form.
                    if let (Some(name), Ok(entry)) = (name, serde_json::from_slice(&record.value)) {
                        groups.entry(name).or_default().apply(entry);
                    }
                }
            }
            match chunk.next_offset() {
                Some(next) if next < end => from = StartPosition::Offset(next),
                _ => break,
            }
        }
        for (name, stored) in groups.into_iter().filter(|(_, stored)| !stored.is_empty()) {
            *self.groups().entry(name).or_default().lock() = GroupState::restore(Instant::now(), stored);
        }
        Ok(entries)
    }

    /// Finds a group or begins one.
    ///
    /// # Errors
    /// `limit-reached`.
    pub fn group(&self, name: &Name) -> Result<Arc<KafkaGroup>, Problem> {
        let mut groups = self.groups();
        if let Some(group) = groups.get(name) {
            return Ok(Arc::clone(group));
        }
        if groups.len() >= GROUPS_MAX {
            groups.retain(|_, group| Arc::strong_count(group) > 1 || group.lock().exists());
        }
        if groups.len() >= GROUPS_MAX {
            return Err(Problem::new(
                Code::LimitReached,
                "there are too many consumer groups; delete unused ones",
            ));
        }
        Ok(Arc::clone(groups.entry(name.clone()).or_default()))
    }

    /// All groups by name.
    pub fn groups(&self) -> MutexGuard<'_, HashMap<Name, Arc<KafkaGroup>>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides about a change of a group, stores it, and applies it when a majority has it. No other entry comes between the
    /// decision and this one. Returns the refusal of `decide`, if there is one.
    ///
    /// # Errors
    /// [`not_coordinator`] if another peer has taken over. Then nothing was stored.
    pub async fn change<Refusal: Send + 'static>(
        self: &Arc<Self>,
        name: &Name,
        decide: impl FnOnce(&mut GroupState) -> Result<GroupEntry, Refusal> + Send + 'static,
    ) -> Result<Result<(), Refusal>, Problem> {
        let (coordinator, name) = (Arc::clone(self), name.clone());
        // A task, because the log must not miss an entry that was stored after its client had disconnected.
        let stored = tokio::spawn(async move {
            let mut log = coordinator.log.lock().await;
            let group = coordinator.group(&name)?;
            let entry = match decide(&mut group.lock()) {
                Ok(entry) => entry,
                Err(refusal) => return Ok(Err(refusal)),
            };
            coordinator.append(&mut log, &records(&name, &entry)?).await?;
            group.lock().stored.apply(entry);
            coordinator.compact_long_log(&mut log).await;
            Ok(Ok(()))
        });
        stored.await.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }

    /// Stores the members of a group.
    ///
    /// # Errors
    /// Those of [`Self::change`].
    pub async fn save(self: &Arc<Self>, name: &Name) -> Result<(), Problem> {
        self.change(name, |group| Ok(group.unsaved())).await?
    }

    /// Removes silent members from the log. The next coordinator would wait for them again.
    ///
    /// # Errors
    /// Those of [`Self::change`].
    pub async fn expire_members(self: &Arc<Self>) -> Result<(), Problem> {
        let has_expired = |group: &mut GroupState| group.members(Instant::now()) < group.stored.members.len();
        let mut groups = self.groups().clone();
        groups.retain(|_, group| has_expired(&mut group.lock()));
        for name in groups.keys() {
            self.save(name).await?;
        }
        Ok(())
    }

    /// Deletes the offsets of groups that were not used for [`UNUSED_MS`], and those of deleted topics. Call it now and then, with the
    /// time in milliseconds since 1970.
    ///
    /// # Errors
    /// Those of [`Self::change`].
    ///
    /// [`UNUSED_MS`]: super::stored_group::UNUSED_MS
    pub async fn clean(self: &Arc<Self>, now_ms: u64) -> Result<(), Problem> {
        let coordinator = Arc::clone(self);
        // A task, as in `change`.
        let cleaned = tokio::spawn(async move {
            // No commit can come between the decision and its entry.
            let mut log = coordinator.log.lock().await;
            let meta = coordinator.broker.handle.meta();
            let is_deleted = |topic, version| meta.is_topic_deleted(topic, version);
            let due = |(name, group): (&Name, &Arc<KafkaGroup>)| {
                let mut state = group.lock();
                let has_members = state.members(Instant::now()) > 0;
                let entry = state.stored.cleaning(has_members, now_ms, is_deleted)?;
                Some((name.clone(), Arc::clone(group), entry))
            };
            let due: Vec<_> = coordinator.groups().iter().filter_map(due).collect();
            if due.is_empty() {
                return Ok(());
            }
            let entries: Result<Vec<_>, _> =
                due.iter().map(|(name, _, entry)| records(name, entry)).collect();
            coordinator.append(&mut log, &entries?.concat()).await?;
            for (name, group, entry) in due {
                if entry.deleted {
                    tracing::info!(group = %name, "an unused consumer group has expired");
                }
                group.lock().stored.apply(entry);
            }
            coordinator.compact_long_log(&mut log).await;
            Ok(())
        });
        cleaned.await.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }

    /// Appends entries, and returns the offset of the first one.
    async fn append(&self, log: &mut CoordinatorLog, records: &[Record]) -> Result<u64, Problem> {
        if self.is_broken.load(Ordering::Acquire) {
            return Err(not_coordinator());
        }
        let mut first = None;
        for batch in split(log.producer, records)? {
            let appended = append_batch(&self.broker, &self.topic, self.partition, &batch).await;
            let appended = appended.map_err(|problem| {
                self.is_broken.store(true, Ordering::Release);
                tracing::info!(partition = self.partition, %problem, "consumer groups are loaded again");
                if problem.code == Code::Fenced { not_coordinator() } else { problem }
            })?;
            log.producer.sequence += u64::from(batch.records_count());
            first = first.or(Some(appended.ack.offset));
        }
        log.entries += records.len() as u64;
        Ok(first.unwrap_or_default())
    }

    async fn compact_long_log(&self, log: &mut CoordinatorLog) {
        if log.entries >= ENTRIES_MAX
            && let Err(problem) = self.compact(log).await
        {
            tracing::warn!(partition = self.partition, %problem, "old entries of consumer groups are kept");
        }
    }

    /// Writes the state of all groups again, and deletes the entries before it. If that is interrupted, all entries stay.
    async fn compact(&self, log: &mut CoordinatorLog) -> Result<(), Problem> {
        let states: Result<Vec<_>, _> = self
            .groups()
            .iter()
            .filter(|(_, group)| !group.lock().stored.is_empty())
            .map(|(name, group)| records(name, &group.lock().stored.entry()))
            .collect();
        let mut states = states?.concat();
        if states.is_empty() {
            states.push(Record::default());
        }
        let before = self.append(log, &states).await?;
        log.entries = 0;
        let topic = self.broker.topic(&self.topic, SUBSCRIBE).await?;
        let request =
            BrokerRequest::DeleteRecords { topic: topic_ref(&topic), partition: self.partition, before };
        self.broker.request(request).await.map(|_| ())
    }
}

/// The messages of an entry.
fn records(name: &Name, entry: &GroupEntry) -> Result<Vec<Record>, Problem> {
    let encode = |entry: GroupEntry| {
        let value =
            serde_json::to_vec(&entry).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        Ok(Record { key: Some(name.to_string().into()), value: value.into(), ..Record::default() })
    };
    entry.split().into_iter().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::stored_group::{Commit, UNUSED_MS};
    use super::*;
    use crate::service::Config;
    use crate::service::tests::LonePeer;

    /// Offsets of several entries.
    const COMMITS: u16 = 250;

    /// Waits until the peer leads the partition of a group.
    async fn coordinator(broker: &BrokerClient, group: &Name) -> Arc<Coordinator> {
        let coordinators = Coordinators::default();
        loop {
            match coordinators.of(broker, group).await {
                Ok(coordinator) => return coordinator,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn unused_groups_expire_under_any_coordinator() {
        let peer = LonePeer::bootstrapped(Config::default()).await;
        let topic_name: Name = "t".parse().unwrap();
        let broker = peer.with_topic(&topic_name).await;
        let topic = broker.topic(&topic_name, SUBSCRIBE).await.unwrap();
        create_log(&broker).await.unwrap();
        let name: Name = "g".parse().unwrap();
        let first = coordinator(&broker, &name).await;
        let commit = Commit { offset: 7, metadata: String::new(), topic_version: topic.version };
        let commits = (0..COMMITS).map(|partition| (topic.id, partition, commit.clone())).collect();
        let store =
            |commits| |_: &mut GroupState| Ok::<_, ()>(GroupEntry { commits, ..GroupEntry::default() });
        first.change(&name, store(commits)).await.unwrap().unwrap();
        let offsets =
            |coordinator: &Coordinator| coordinator.group(&name).unwrap().lock().stored.commits.len();
        first.clean(1_000).await.unwrap();
        first.clean(999 + UNUSED_MS).await.unwrap();
        assert_eq!(offsets(&first), usize::from(COMMITS));
        // The next coordinator continues to count the time since the last use, also with a compacted log.
        let mut log = first.log.lock().await;
        first.compact(&mut log).await.unwrap();
        drop(log);
        let second = coordinator(&broker, &name).await;
        assert!(first.clean(1_000 + UNUSED_MS).await.is_err(), "another one has taken over");
        assert_eq!(offsets(&second), usize::from(COMMITS));
        second.clean(1_000 + UNUSED_MS).await.unwrap();
        assert_eq!(offsets(&second), 0);
        let third = coordinator(&broker, &name).await;
        assert_eq!(offsets(&third), 0);
        // Offsets of a deleted topic.
        let commit = (topic.id, 0, commit);
        third.change(&name, store(vec![commit])).await.unwrap().unwrap();
        broker.delete_topic(&topic_name).await.unwrap();
        third.clean(0).await.unwrap();
        assert_eq!(offsets(&third), 0);
    }
}
