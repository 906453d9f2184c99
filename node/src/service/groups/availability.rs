//! Which partitions have messages for a consumer group, as far as this peer knows.
//!
//! All pulls of a group at this peer share one long poll per partition. They only ask for messages to be available.
//! Messages are leased afterwards, from one partition for each pull. Otherwise leases would expire unseen.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hcube_api::{Code, Problem};
use hcube_core::ids::ConsumerGroupId;
use hcube_protocol::request::Take;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::GroupClient;
use crate::service::error::isolated;

/// How long one poll waits, in milliseconds.
const POLL_MS: u32 = 20_000;
/// Groups without a pull for so long are forgotten.
const IDLE: Duration = Duration::from_secs(60);

type Poll = Pin<Box<dyn Future<Output = (u16, Result<bool, Problem>)> + Send>>;

/// The groups that clients pull through this peer.
#[derive(Debug, Default)]
pub(crate) struct GroupRegistry {
    groups: Mutex<HashMap<ConsumerGroupId, (Arc<Availability>, Instant)>>,
}

/// The partitions with messages for one group.
#[derive(Default)]
pub(super) struct Availability {
    partitions: Mutex<Partitions>,
    /// The polls in progress. The pull that holds the lock drives them for all others.
    polls: tokio::sync::Mutex<FuturesUnordered<Poll>>,
    found: Notify,
    /// There are unknown partitions, which need a poll.
    emptied: Notify,
}

#[derive(Debug, Default)]
struct Partitions {
    /// Partitions that had messages recently, the next one first.
    ready: VecDeque<u16>,
    /// Partitions that are not ready and may need a poll.
    unknown: BTreeSet<u16>,
    /// Partitions with a poll. They can be ready at the same time, if a pull has found messages.
    polling: BTreeSet<u16>,
    /// Number of partitions.
    count: u16,
}

impl Partitions {
    /// Adds partitions that the topic has received since the last call. Returns whether there are any.
    fn add(&mut self, count: u16) -> bool {
        let added = self.count..count;
        self.count = self.count.max(count);
        self.unknown.extend(added.clone());
        !added.is_empty()
    }

    /// The partitions that need a poll, which the caller starts.
    fn start_polls(&mut self) -> Vec<u16> {
        let unknown = std::mem::take(&mut self.unknown).into_iter();
        unknown.filter(|partition| self.polling.insert(*partition)).collect()
    }
}

impl std::fmt::Debug for Availability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Availability").field("partitions", &self.partitions).finish_non_exhaustive()
    }
}

impl GroupRegistry {
    pub(super) fn group(&self, client: &GroupClient) -> Arc<Availability> {
        let now = Instant::now();
        let mut groups = self.groups.lock();
        let partitions = client.topic.partitions;
        if let Some((group, used)) = groups.get_mut(&client.group.id) {
            *used = now;
            if group.lock().add(partitions) {
                group.emptied.notify_one();
            }
            return Arc::clone(group);
        }
        groups.retain(|_, (group, used)| Arc::strong_count(group) > 1 || now.duration_since(*used) < IDLE);
        let group = Arc::new(Availability::default());
        let _all = group.lock().add(partitions);
        groups.insert(client.group.id, (Arc::clone(&group), now));
        group
    }
}

impl Availability {
    fn lock(&self) -> MutexGuard<'_, Partitions> {
        self.partitions.lock()
    }

    /// `same` if it has messages, otherwise the next partition with messages, in turn.
    pub fn next(&self, same: Option<u16>) -> Option<u16> {
        let mut partitions = self.lock();
        if let Some(same) = same.filter(|same| partitions.ready.contains(same)) {
            return Some(same);
        }
        let next = partitions.ready.pop_front()?;
        partitions.ready.push_back(next);
        Some(next)
    }

    /// Updates a partition after a request to its leader.
    pub fn update(&self, partition: u16, available: bool) {
        let mut partitions = self.lock();
        let before = partitions.ready.iter().position(|ready| *ready == partition);
        match (before, available) {
            (None, true) => {
                partitions.unknown.remove(&partition);
                partitions.ready.push_back(partition);
            }
            (Some(at), false) => {
                partitions.ready.remove(at);
                partitions.unknown.insert(partition);
                self.emptied.notify_one();
            }
            _ => {}
        }
        drop(partitions);
        if available {
            // Each pull that finds messages wakes the next one.
            self.found.notify_one();
        }
    }

    /// Asks all partitions once. Returns one with messages.
    ///
    /// # Errors
    /// The first problem, if no partition has messages.
    pub async fn ask(&self, client: &GroupClient) -> Result<Option<u16>, Problem> {
        let mut asked: FuturesUnordered<_> =
            (0..client.topic.partitions).map(|partition| poll(client.clone(), partition, 0)).collect();
        let mut result = Ok(None);
        while let Some((partition, available)) = asked.next().await {
            match available {
                Ok(true) => {
                    self.update(partition, true);
                    return Ok(Some(partition));
                }
                Ok(false) => {}
                Err(problem) => result = result.and(Err(problem)),
            }
        }
        result
    }

    /// Waits until a partition has messages. Returns `None` at the deadline.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `group-full`; `not-ready` if this peer is isolated.
    pub async fn wait(&self, client: &GroupClient, deadline: Instant) -> Result<Option<u16>, Problem> {
        loop {
            if let Some(partition) = self.next(None) {
                return Ok(Some(partition));
            }
            let found = self.found.notified();
            tokio::select! {
                polled = self.drive(client) => polled?,
                () = found => {}
                // Other peers may have messages.
                () = sleep_until(deadline) => {
                    return if client.broker.is_isolated() { Err(isolated()) } else { Ok(None) };
                }
            }
        }
    }

    /// Drives the polls until one of them finds messages. This method is cancel safe.
    pub async fn drive(&self, client: &GroupClient) -> Result<(), Problem> {
        let mut polls = self.polls.lock().await;
        loop {
            let started = self.lock().start_polls();
            polls.extend(started.into_iter().map(|partition| poll(client.clone(), partition, POLL_MS)));
            let (partition, available) = tokio::select! {
                Some(polled) = polls.next() => polled,
                // Another pull took the last messages of a partition.
                () = self.emptied.notified() => continue,
            };
            {
                let mut partitions = self.lock();
                partitions.polling.remove(&partition);
                partitions.unknown.insert(partition);
            }
            match available {
                Ok(true) => {
                    self.update(partition, true);
                    return Ok(());
                }
                Ok(false) => {}
                // The other partitions may still have messages. The request has waited for a leader before it failed.
                Err(problem)
                    if matches!(problem.code, Code::NoLeader | Code::MajorityLost | Code::Timeout) =>
                {
                    tracing::debug!(partition, %problem, "cannot poll a consumer group");
                }
                Err(problem) => return Err(problem),
            }
        }
    }
}

/// Asks the leader of a partition whether it has messages for the group.
fn poll(client: GroupClient, partition: u16, wait_ms: u32) -> Poll {
    Box::pin(async move {
        let take = Take { holder: 0, max_records: 0, max_bytes: 0, wait_ms };
        let consumed = client.consume(partition, Vec::new(), Some(take)).await;
        (partition, consumed.map(|consumed| consumed.available))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_take_turns_unless_one_is_preferred() {
        let availability = Availability::default();
        availability.lock().add(3);
        assert_eq!(availability.next(Some(0)), None, "no partition is known to have messages");
        (0..3).for_each(|partition| availability.update(partition, true));
        let next = |same| availability.next(same).unwrap();
        assert_eq!([next(None), next(Some(2)), next(Some(2)), next(None), next(None)], [0, 2, 2, 1, 2]);
        availability.update(2, false);
        assert_eq!([next(Some(2)), next(None)], [0, 1]);
    }
}
