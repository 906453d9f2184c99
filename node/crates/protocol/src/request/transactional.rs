//! A batch that belongs to a transaction.

use hcube_core::record::Batch;
use serde::{Deserialize, Serialize};

use super::topic::TopicRef;
use crate::transaction::TransactionRef;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalPublish {
    pub topic: TopicRef,
    pub partition: u16,
    pub batch: Batch,
    pub transaction: TransactionRef,
    /// Whether the partition keeps the records in its state, and only appends them at the commit. For the offsets of Kafka's groups.
    pub is_held: bool,
}
