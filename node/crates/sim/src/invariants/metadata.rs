//! All peers have the same metadata after the same entries.

use std::collections::BTreeMap;

use hcube_broker::{Peer, Status};
use hcube_core::ids::ShardId;

use super::check;
use super::committed::hash;

/// Hash of the metadata at each observed index.
#[derive(Default)]
pub(crate) struct Metadata {
    seen: BTreeMap<u64, u64>,
    /// Index at which each machine was last checked.
    last_checked: BTreeMap<usize, u64>,
}

impl Metadata {
    pub fn check(&mut self, at: usize, peer: &Peer, status: &Status) {
        let Some(state) = status.shards.get(&ShardId::META) else { return };
        let index = state.indexes.applied;
        if self.last_checked.insert(at, index) == Some(index) {
            return;
        }
        let state = hash(&peer.meta().encode());
        let first = *self.seen.entry(index).or_insert(state);
        check!(
            "replicas have the same metadata",
            first == state,
            "machine {at} has different metadata at entry {index}"
        );
    }
}
