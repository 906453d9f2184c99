//! A classic group under seeded faults: consumers that stall and restart, lost responses, and coordinators that are replaced
//! without noticing. The groups and their entries are the real ones. The log is a list that refuses all but the newest
//! coordinator, which is what `crates/sim` checks of the real log.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::membership::JoiningMember;
use super::super::stored_group::Commit;
use super::*;

const SEEDS: u64 = 100;
const CONSUMERS_COUNT: usize = 3;
const PARTITIONS: u8 = 4;
const TOPIC: TopicId = TopicId(1);
const SESSION: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeliberateBug {
    CommitOfOldGeneration,
    RebalanceForgetsCommits,
    AnswerBeforeCommit,
    MembersNotRestored,
}

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    /// A consumer has committed for a partition that another one had received since.
    TwoOwners,
    LostCommit,
    NotAssigned,
    NeedlessRebalance,
}

#[derive(Debug, Clone, Default)]
enum ClientStep {
    #[default]
    Join,
    AwaitJoin,
    Sync,
    Work(Bytes),
}

#[derive(Debug, Clone, Default)]
struct Client {
    id: String,
    step: ClientStep,
    generation: i32,
    /// The coordinator that it is connected to.
    at: usize,
}

struct World {
    random: StdRng,
    bug: Option<DeliberateBug>,
    now: Instant,
    log: Vec<Vec<u8>>,
    /// All but the last one are fenced.
    coordinators: Vec<GroupState>,
    clients: [Client; CONSUMERS_COUNT],
    /// By partition: the newest generation in which a consumer has received it, and the last acknowledged offset.
    received: BTreeMap<u8, i32>,
    acknowledged: BTreeMap<u8, u64>,
}

impl World {
    fn append(&mut self, at: usize, mut entry: GroupEntry) -> Result<(), ErrorCode> {
        if at + 1 < self.coordinators.len() {
            let answers = self.bug == Some(DeliberateBug::AnswerBeforeCommit) && !entry.commits.is_empty();
            return if answers { Ok(()) } else { Err(ErrorCode::NotCoordinator) };
        }
        if self.bug == Some(DeliberateBug::RebalanceForgetsCommits) && entry.generation.is_some() {
            entry.deleted_topics.insert(TOPIC);
        }
        self.log.extend(encode(&entry));
        self.coordinators[at].stored.apply(entry);
        Ok(())
    }

    fn save(&mut self, client: &Client) -> Result<(), ErrorCode> {
        let group = &self.coordinators[client.at];
        if group.is_saved(&client.id) { Ok(()) } else { self.append(client.at, group.unsaved()) }
    }

    fn replace_coordinator(&mut self) {
        let mut stored = StoredGroup::default();
        self.log.iter().for_each(|entry| stored.apply(serde_json::from_slice(entry).unwrap()));
        if self.random.random() {
            // A compaction.
            self.log = encode(&stored.entry());
        }
        if self.bug == Some(DeliberateBug::MembersNotRestored) {
            stored.members.clear();
        }
        self.coordinators.push(GroupState::restore(self.now, stored));
    }

    /// Sends the next request of a client, other than a commit.
    fn request(&mut self, client: &mut Client) -> Result<(), ErrorCode> {
        let members = &mut self.coordinators[client.at].classic;
        match client.step {
            ClientStep::Join => {
                let info = JoiningMember {
                    instance: None,
                    session: SESSION,
                    rebalance: SESSION,
                    protocols: vec![("range".into(), Bytes::new())],
                    client: String::new(),
                    host: String::new(),
                };
                members.join(self.now, &client.id, CONSUMERS, info)?;
                client.step = ClientStep::AwaitJoin;
            }
            ClientStep::AwaitJoin => {
                if members.joined(self.now, &client.id)? {
                    client.generation = members.generation;
                    client.step = ClientStep::Sync;
                    self.save(client)?;
                }
            }
            ClientStep::Sync => {
                members.check(self.now, &client.id, client.generation)?;
                let share = |first| (first..PARTITIONS).step_by(members.members.len()).collect();
                let shares = members.members.keys().cloned().zip((0..).map(share)).collect();
                members.assign(self.now, &client.id, shares);
                if let Some(partitions) = members.assignment(self.now, &client.id, client.generation)? {
                    self.save(client)?;
                    for partition in &partitions {
                        let newest = self.received.entry(*partition).or_default();
                        *newest = client.generation.max(*newest);
                    }
                    client.step = ClientStep::Work(partitions);
                }
            }
            ClientStep::Work(_) => drop(members.assignment(self.now, &client.id, client.generation)?),
        }
        Ok(())
    }

    fn commit(&mut self, client: &Client, partition: u8) -> Result<(), Violation> {
        let from = Committer { id: client.id.clone(), instance: None, generation: client.generation };
        let checked = self.coordinators[client.at].check_commit(self.now, &from, std::iter::empty());
        let offset = self.random.random();
        let commits = vec![(TOPIC, partition.into(), Commit { offset, ..Commit::default() })];
        if (checked.is_ok() || self.bug == Some(DeliberateBug::CommitOfOldGeneration))
            && self.append(client.at, GroupEntry { commits, ..GroupEntry::default() }).is_ok()
        {
            self.acknowledged.insert(partition, offset);
            self.check_commits()?;
            require(self.received[&partition] == client.generation, Violation::TwoOwners)?;
        }
        Ok(())
    }

    fn check_commits(&self) -> Result<(), Violation> {
        let stored = self.coordinators.last().unwrap().stored.commits.values();
        require(stored.map(|commit| &commit.offset).eq(self.acknowledged.values()), Violation::LostCommit)
    }

    fn step(&mut self, number: usize, is_received: bool) -> Result<(), Violation> {
        self.now += Duration::from_millis(100);
        let mut client = self.clients[number].clone();
        if let ClientStep::Work(partitions) = &client.step
            && let Some(partition) = partitions.first()
        {
            self.commit(&client, *partition)?;
        }
        if self.request(&mut client).is_err() {
            client.step = ClientStep::Join;
            client.at = self.coordinators.len() - 1;
        }
        if is_received {
            self.clients[number] = client;
        }
        self.check_commits()
    }

    /// Runs without faults, and returns the generation in which all partitions are read.
    fn settle(&mut self) -> Result<i32, Violation> {
        for number in (0..CONSUMERS_COUNT).cycle().take(200) {
            self.clients[number].at = self.coordinators.len() - 1;
            self.step(number, true)?;
        }
        let mut read = Vec::new();
        for client in &self.clients {
            let ClientStep::Work(partitions) = &client.step else { return Err(Violation::NotAssigned) };
            read.extend_from_slice(partitions);
        }
        read.sort_unstable();
        require(read.into_iter().eq(0..PARTITIONS), Violation::NotAssigned)?;
        Ok(self.clients[0].generation)
    }
}

fn encode(entry: &GroupEntry) -> Vec<Vec<u8>> {
    entry.split().iter().map(|part| serde_json::to_vec(part).unwrap()).collect()
}

fn require(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}

fn run(seed: u64, bug: Option<DeliberateBug>) -> Result<(), Violation> {
    let mut world = World {
        random: StdRng::seed_from_u64(seed),
        bug,
        now: Instant::now(),
        log: Vec::new(),
        coordinators: vec![GroupState::default()],
        clients: std::array::from_fn(|number| Client { id: number.to_string(), ..Client::default() }),
        received: BTreeMap::new(),
        acknowledged: BTreeMap::new(),
    };
    let mut stalled = None;
    for turn in 0..1000 {
        let number = world.random.random_range(0..CONSUMERS_COUNT);
        let at = world.coordinators.len() - 1;
        match world.random.random_range(0..200) {
            0 => world.replace_coordinator(),
            1 => world.clients[number] = Client { id: format!("new-{turn}"), at, ..Client::default() },
            2..4 => stalled = stalled.xor(Some(number)),
            4..20 => world.clients[number].at = at,
            _ if stalled == Some(number) => {}
            fate => world.step(number, fate >= 30)?,
        }
    }
    let generation = world.settle()?;
    world.replace_coordinator();
    require(world.settle()? == generation, Violation::NeedlessRebalance)
}

#[test]
fn commits_and_assignments_survive_all_faults() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn deliberate_bugs_are_found() {
    for (bug, violation) in [
        (DeliberateBug::CommitOfOldGeneration, Violation::TwoOwners),
        (DeliberateBug::RebalanceForgetsCommits, Violation::LostCommit),
        (DeliberateBug::AnswerBeforeCommit, Violation::LostCommit),
        (DeliberateBug::MembersNotRestored, Violation::NeedlessRebalance),
    ] {
        assert_eq!((0..SEEDS).find_map(|seed| run(seed, Some(bug)).err()), Some(violation), "{bug:?}");
    }
}
