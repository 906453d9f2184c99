//! Three nodes with a replica of each shard. The first node leads all shards. Writes complete immediately, and
//! messages are delivered immediately.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use hcube_consensus::{Config, Outgoing, Shards, Write};
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_log::{Base, LogPosition, Op};

const NODES: u64 = 3;

/// The nodes and the messages in transit.
pub struct Trio {
    nodes: Vec<Shards>,
    network: VecDeque<(NodeId, Outgoing)>,
    /// Number of applied entries on all nodes.
    applied: usize,
}

impl Trio {
    /// Creates the shards and elects the first node as their leader.
    pub fn new(shards: u32) -> Self {
        let nodes = (1..=NODES).map(|seed| Shards::new(Config::default(), seed)).collect();
        let mut trio = Self { nodes, network: VecDeque::new(), applied: 0 };
        let replicas: Vec<ReplicaId> = (1..=NODES).map(ReplicaId).collect();
        let replica_nodes: BTreeMap<ReplicaId, NodeId> =
            (1..=NODES).map(|n| (ReplicaId(n), NodeId(n))).collect();
        let conf = ConfState::simple(replicas.clone(), Vec::new());
        let base = Base { index: 1, term: 1, conf, ..Base::default() };
        for shard in (0..shards).map(ShardId) {
            for (node, replica) in trio.nodes.iter_mut().zip(&replicas) {
                node.create(shard, *replica, base.clone(), replica_nodes.clone());
            }
        }
        trio.settle();
        for shard in (0..shards).map(ShardId) {
            trio.nodes[0].campaign(shard);
        }
        trio.settle();
        let leads = |shard| trio.nodes[0].role(ShardId(shard)).is_some_and(|role| role.leads);
        assert!((0..shards).all(leads), "the only candidate is elected");
        trio
    }

    /// The leader's node.
    pub fn leader(&mut self) -> &mut Shards {
        &mut self.nodes[0]
    }

    /// The messages that the leader sends now.
    #[allow(dead_code, reason = "not used by all benchmarks")]
    pub fn leaders_messages(&mut self) -> Vec<Outgoing> {
        let ready = self.nodes[0].ready();
        ready.messages
    }

    /// Runs until nothing is left to do. Returns the number of entries applied on all nodes.
    pub fn settle(&mut self) -> usize {
        let before = self.applied;
        loop {
            let mut idle = true;
            for at in 0..self.nodes.len() {
                idle &= !self.process(at);
            }
            if idle {
                return self.applied - before;
            }
        }
    }

    /// Processes the output of a node, then the messages in transit. Returns whether there was anything.
    fn process(&mut self, at: usize) -> bool {
        let ready = self.nodes[at].ready();
        let mut busy = !ready.is_empty();
        let from = NodeId(at as u64 + 1);
        self.network.extend(ready.messages.into_iter().map(|message| (from, message)));
        self.applied += ready.committed.iter().map(|committed| committed.entries.len()).sum::<usize>();
        if let Some(write) = ready.write {
            let messages = self.nodes[at].persisted(write.number, positions(&write));
            self.network.extend(messages.into_iter().map(|message| (from, message)));
        }
        while let Some((from, message)) = self.network.pop_front() {
            busy = true;
            self.nodes[message.to.0 as usize - 1].step(from, message.envelope);
        }
        busy
    }
}

/// A dummy position for each entry.
fn positions(write: &Write) -> Vec<LogPosition> {
    let appended = write.ops.iter().filter_map(|op| match op {
        Op::Append { entries, .. } => Some(entries),
        _ => None,
    });
    let position = |data: &Bytes| LogPosition { segment: 1, offset: 64, length: data.len() as u32 };
    appended.flatten().map(|entry| position(&entry.data)).collect()
}
