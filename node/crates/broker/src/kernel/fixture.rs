//! A kernel in memory, to test a component without the others.

use std::collections::BTreeMap;

use hcube_consensus::Write;
use hcube_core::ids::{ClusterId, Incarnation, NodeId, Vertex};
use hcube_core::meta::Founder;
use hcube_log::{LogPosition, Op, RecoveredShard, Recovery};
use hcube_metadata::{Meta, genesis};
use hcube_protocol::{Now, genesis};

use super::Kernel;
use super::notice::PeerNotice;
use crate::Config;

/// The metadata of a new cluster with two slots.
pub(crate) fn founded(peers: u16) -> Meta {
    let founder = |vertex: u16| Founder {
        incarnation: Incarnation(u128::from(vertex) + 1),
        vertex: Vertex(vertex),
        zone: String::new(),
        peer_address: format!("peer-{vertex}:1"),
        client_address: format!("peer-{vertex}:2"),
    };
    genesis(ClusterId(1), (0..peers).map(founder).collect(), 2, 3).unwrap()
}

/// The log of a founder before its first start.
pub(crate) fn first_log(ops: Vec<Op>) -> Recovery {
    let mut bases = BTreeMap::new();
    let mut recovery = Recovery::default();
    for op in ops {
        match op {
            Op::Base { shard, replica, base } => _ = bases.insert(shard, (replica, base)),
            Op::HardState { shard, hard_state } => {
                let (replica, base) = bases.remove(&shard).unwrap();
                let recovered = RecoveredShard { replica, hard_state, base, entries: Vec::new() };
                recovery.shards.insert(shard, recovered);
            }
            other => panic!("not in a new log: {other:?}"),
        }
    }
    recovery
}

pub(crate) fn positions_of(write: &Write) -> Vec<LogPosition> {
    let entries = write.ops.iter().map(|op| match op {
        Op::Append { entries, .. } => entries.len(),
        _ => 0,
    });
    let position = LogPosition { segment: 1, offset: 0, length: 0 };
    vec![position; entries.sum()]
}

impl Kernel {
    /// The only peer of a cluster, which leads all shards.
    pub fn sole() -> Self {
        let log = first_log(genesis::genesis_ops(&founded(1), NodeId(1)));
        let now = Now { mono_ms: 0, wall_ms: 1_700_000_000_000 };
        let mut kernel =
            Self::start(Config::default(), NodeId(1), &log, |_| unreachable!("the log is empty"), now, 1)
                .unwrap();
        for shard in kernel.replicas.shards.ids().collect::<Vec<_>>() {
            kernel.replicas.shards.campaign(shard);
        }
        kernel.commit();
        kernel
    }

    /// Commits and applies all proposals. Returns the notices.
    pub fn commit(&mut self) -> Vec<PeerNotice> {
        loop {
            let ready = self.replicas.shards.ready();
            if ready.is_empty() {
                return self.notices.drain(..).collect();
            }
            for committed in ready.committed {
                committed.entries.iter().for_each(|entry| self.apply(committed.shard, entry));
            }
            ready.roles.into_iter().for_each(|role| self.role_changed(role));
            if let Some(write) = ready.write {
                self.replicas.shards.persisted(write.number, positions_of(&write));
            }
        }
    }
}
