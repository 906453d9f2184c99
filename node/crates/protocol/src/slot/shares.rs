//! What the transactions of a tenant use of a slot. The hypercube's own namespace is no tenant, and may use everything.

use hcube_core::ids::ProducerId;

use super::{OpenTransaction, PartitionState, SlotStateMachine};
use crate::transaction::TransactionalId;

/// The transactions of a tenant may use one such part of a slot's state. Those of all tenants leave one free.
const SHARES: usize = 5;

impl SlotStateMachine {
    /// Whether the tenant of an ID may add bytes to a state of at most `bytes_max`.
    pub fn is_within_share(&self, id: &TransactionalId, added: usize, bytes_max: usize) -> bool {
        let share = bytes_max / SHARES;
        id.scope.is_empty()
            || self.state_bytes + added <= share
            || self.bytes_of(|other| other.tenant() == id.tenant()) + added <= share
                && self.bytes_of(|other| !other.scope.is_empty()) + added <= bytes_max - share
    }

    fn bytes_of(&self, counts: impl Fn(&TransactionalId) -> bool) -> usize {
        let open = self.partitions.values().flat_map(PartitionState::open_transactions);
        let open: usize = open.filter(|open| counts(&open.head.id)).map(OpenTransaction::state_bytes).sum();
        open + self.transactional_ids.state_bytes(counts)
    }

    /// Whether a producer may begin a transaction, of which `limit` may be aborted and not cleared. A tenant gets half of them.
    pub fn has_room_for_abort(&self, id: &TransactionalId, writer: ProducerId, limit: usize) -> bool {
        let count = self.aborted_count();
        let aborted =
            self.partitions.values().filter_map(PartitionState::aborted).flat_map(|list| list.all());
        // The upper half of a producer ID belongs to its tenant.
        let own = aborted.filter(|records| records.producer.0 >> 64 == writer.0 >> 64);
        count < limit / 2 || count < limit && (id.scope.is_empty() || own.count() < limit / 2)
    }
}
