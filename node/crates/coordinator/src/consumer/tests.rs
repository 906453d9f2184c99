//! Consumers as their clients see them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::classic::FIRST_DELAY;

const TOPIC: TopicId = TopicId(1);
/// The epoch of a consumer that stops.
const LEAVING: i32 = -1;

/// A consumer as its client sees it.
#[derive(Debug, Clone, Default)]
struct Client {
    epoch: i32,
    /// What it reads.
    owned: PartitionSet,
    /// What it has sent of that.
    reported: Option<PartitionSet>,
    has_lost_response: bool,
    is_running: bool,
}

struct Group {
    consumers: ModernGroup,
    clients: Vec<Client>,
    now: Duration,
    partitions: u16,
}

impl Group {
    fn new(clients: usize, partitions: u16) -> Self {
        let clients = vec![Client::default(); clients];
        Self { consumers: ModernGroup::restore(0, BTreeMap::new()), clients, now: Duration::ZERO, partitions }
    }

    /// Sends a heartbeat. After a lost response, some clients repeat everything. All acknowledge an assignment.
    fn beat(&mut self, number: usize, is_received: bool) -> Result<(), GroupError> {
        let client = &mut self.clients[number];
        let is_full = client.epoch == JOINING
            || client.reported.as_ref() != Some(&client.owned)
            || client.has_lost_response && number.is_multiple_of(2);
        if is_full {
            client.reported = Some(client.owned.clone());
        }
        let heartbeat = Heartbeat {
            epoch: client.epoch,
            names: is_full.then(|| vec!["t".to_owned()]),
            owned: is_full.then(|| client.owned.clone()),
            rebalance: Some(Duration::from_secs(60)),
            ..Heartbeat::default()
        };
        let partitions = self.partitions;
        self.consumers.tick(self.now);
        let result = self
            .consumers
            .heartbeat(self.now, (&number.to_string(), None), heartbeat, &|_| [(TOPIC, partitions)].into());
        client.is_running = true;
        client.has_lost_response = !is_received;
        match result {
            Err(error) => {
                // It has been removed, and gives up everything.
                *client = Client { is_running: true, ..Client::default() };
                Err(error)
            }
            Ok(_) if !is_received => Ok(()),
            Ok(result) => {
                client.epoch = result.epoch;
                if let Some(assignment) = result.assignment {
                    client.owned = assignment;
                    client.reported = None;
                }
                Ok(())
            }
        }
    }

    fn change_coordinator(&mut self) {
        let restored = |(id, member): (&String, &ConsumerMember)| {
            let json = serde_json::to_vec(&member.stored()).unwrap();
            (id.clone(), ConsumerMember::restore(self.now, serde_json::from_slice(&json).unwrap()))
        };
        self.consumers =
            ModernGroup::restore(self.consumers.epoch, self.consumers.members.iter().map(restored).collect());
    }

    fn check(&self) {
        let mut seen = BTreeSet::new();
        for client in &self.clients {
            assert!(client.owned.iter().all(|partition| seen.insert(*partition)), "{:?}", self.clients);
        }
    }

    fn settle(&mut self) {
        for _ in 0..12 {
            self.now += SHORT_INTERVAL;
            for number in 0..self.clients.len() {
                if self.clients[number].is_running {
                    let _ = self.beat(number, true);
                    self.check();
                }
            }
        }
    }
}

#[test]
fn consumers_that_start_together_move_no_partitions() {
    let mut group = Group::new(3, 6);
    (0..3).for_each(|number| group.beat(number, true).unwrap());
    assert_eq!(group.consumers.state(), "Assigning");
    group.now += FIRST_DELAY;
    for number in 0..3 {
        group.beat(number, true).unwrap();
        assert_eq!(group.clients[number].owned.len(), 2);
    }
    assert_eq!((group.consumers.state(), group.consumers.epoch), ("Stable", 2));
}

#[test]
fn a_commit_needs_the_epoch_in_which_the_consumer_got_the_partition() {
    let mut group = Group::new(2, 2);
    group.beat(0, true).unwrap();
    group.settle();
    let old = group.clients[0].epoch;
    group.beat(1, true).unwrap();
    group.settle();
    let [kept, moved] = [0, 1].map(|client: usize| *group.clients[client].owned.first().unwrap());
    let mut check =
        |id, epoch, partition| group.consumers.check(group.now, id, Some(epoch), [partition].into_iter());
    assert_eq!(check("0", old, kept), Ok(()));
    assert_eq!(check("0", old, moved), Err(GroupError::StaleEpoch));
    assert_eq!(check("1", old, moved), Err(GroupError::StaleEpoch));
    assert_eq!(check("2", old, moved), Err(GroupError::UnknownMember));
}

#[test]
fn consumers_keep_their_partitions_under_another_coordinator() {
    let mut group = Group::new(3, 7);
    (0..3).for_each(|number| group.beat(number, true).unwrap());
    group.settle();
    let before = group.clients.clone();
    group.change_coordinator();
    for (number, before) in before.iter().enumerate() {
        group.beat(number, true).unwrap();
        assert_eq!(group.clients[number].owned, before.owned);
    }
    assert_eq!(group.consumers.state(), "Stable");
}

#[test]
fn an_instance_that_restarts_keeps_its_partitions() {
    let mut group = ModernGroup::default();
    let mut now = Duration::ZERO;
    let heartbeat = |epoch| Heartbeat {
        epoch,
        info: ConsumerInfo { instance: Some("one".to_owned()), ..ConsumerInfo::default() },
        names: Some(vec!["t".to_owned()]),
        owned: Some(PartitionSet::new()),
        ..Heartbeat::default()
    };
    let search = &|_: &TopicSubscription| [(TOPIC, 1)].into();
    let joined = group.heartbeat(now, ("a", None), heartbeat(JOINING), search).unwrap();
    now += FIRST_DELAY;
    let assigned = group.heartbeat(now, ("a", None), heartbeat(joined.epoch), search).unwrap();
    assert_eq!(assigned.assignment, Some([(TOPIC, 0)].into()));
    assert_eq!(
        group.heartbeat(now, ("b", Some("a".into())), heartbeat(JOINING), search),
        Err(GroupError::UnreleasedInstance)
    );
    group.heartbeat(now, ("a", None), heartbeat(RESTARTING), search).unwrap();
    let back = group.heartbeat(now, ("b", Some("a".into())), heartbeat(JOINING), search).unwrap();
    assert_eq!((back.epoch, back.assignment), (assigned.epoch, assigned.assignment));
    assert_eq!(
        group.heartbeat(now, ("a", None), heartbeat(assigned.epoch), search),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn the_next_coordinator_repeats_a_revocation_whose_response_was_lost() {
    let mut group = Group::new(2, 1);
    group.beat(1, true).unwrap();
    group.settle();
    group.consumers.members.get_mut("1").unwrap().target.clear();
    group.beat(1, false).unwrap();
    group.change_coordinator();
    group.beat(1, true).unwrap();
    assert!(group.clients[1].owned.is_empty());
}

#[derive(Debug, Clone)]
enum Event {
    Beat(usize),
    /// The response is lost.
    LostBeat(usize),
    /// A client that is not there any more sends nothing.
    Crash(usize),
    Leave(usize),
    Wait(u64),
    MorePartitions,
    NewCoordinator,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => (0..5usize).prop_map(Event::Beat),
        1 => (0..5usize).prop_map(Event::LostBeat),
        1 => (0..5usize).prop_map(Event::Crash),
        1 => (0..5usize).prop_map(Event::Leave),
        2 => (1..20u64).prop_map(Event::Wait),
        1 => Just(Event::MorePartitions),
        1 => Just(Event::NewCoordinator),
    ]
}

proptest! {
    #[test]
    fn no_partition_has_two_consumers_and_all_are_read_in_the_end(events in prop::collection::vec(event(), 1..80)) {
        let mut group = Group::new(5, 7);
        for event in events {
            match event {
                Event::Beat(number) => {
                    let _ = group.beat(number, true);
                }
                Event::LostBeat(number) => {
                    let _ = group.beat(number, false);
                }
                Event::Crash(number) => group.clients[number] = Client::default(),
                Event::Leave(number) => {
                    let leave = Heartbeat { epoch: LEAVING, ..Heartbeat::default() };
                    let _ = group.consumers.heartbeat(group.now, (&number.to_string(), None), leave, &|_| [].into());
                    group.clients[number] = Client::default();
                }
                Event::Wait(seconds) => {
                    // Clients that run do not stay silent.
                    for _ in 0..seconds {
                        group.now += Duration::from_secs(1);
                        for number in 0..group.clients.len() {
                            if group.clients[number].is_running {
                                let _ = group.beat(number, true);
                            }
                        }
                    }
                }
                Event::MorePartitions => group.partitions += 1,
                Event::NewCoordinator => group.change_coordinator(),
            }
            group.check();
        }
        // Until crashed clients are removed.
        for _ in 0..SESSION.as_secs() / 5 + 1 {
            group.now += Duration::from_secs(5);
            group.settle();
        }
        let running: Vec<_> = group.clients.iter().filter(|client| client.is_running).collect();
        let loads: Vec<usize> = running.iter().map(|client| client.owned.len()).collect();
        if !running.is_empty() {
            prop_assert_eq!(loads.iter().sum::<usize>(), usize::from(group.partitions));
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
            prop_assert_eq!(group.consumers.state(), "Stable");
        }
    }
}
