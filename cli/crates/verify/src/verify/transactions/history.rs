//! What the writers know about their transactions, and what the readers saw.

use std::collections::BTreeMap;

use crate::verify::history::{PartitionKey, ReadRecord, SubscriptionLog};

pub type ProbeEnds = BTreeMap<PartitionKey, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionOutcome {
    Committed,
    /// Also if it was refused, or its writer never requested a commit.
    Aborted,
    Unknown,
}

#[derive(Debug, Clone)]
pub struct Transaction {
    /// How it was written, for messages.
    pub kind: &'static str,
    pub messages: u64,
    pub outcome: TransactionOutcome,
    /// Successful responses without `duplicate`.
    pub commits: u32,
}

/// The `RecordId` of a message has the index of its transaction as `producer`.
#[derive(Debug, Clone, Default)]
pub struct TransactionHistory {
    pub transactions: Vec<Transaction>,
}

impl TransactionHistory {
    /// Adds a transaction, and returns its number.
    pub fn begin(&mut self, kind: &'static str, messages: u64) -> u32 {
        let number = u32::try_from(self.transactions.len()).unwrap_or(u32::MAX);
        self.transactions.push(Transaction {
            kind,
            messages,
            outcome: TransactionOutcome::Unknown,
            commits: 0,
        });
        number
    }

    pub fn get_mut(&mut self, number: u32) -> &mut Transaction {
        &mut self.transactions[number as usize]
    }

    pub fn end(&mut self, number: u32, outcome: TransactionOutcome) {
        self.get_mut(number).outcome = outcome;
    }

    pub fn count(&self, outcome: TransactionOutcome) -> u64 {
        self.transactions.iter().filter(|transaction| transaction.outcome == outcome).count() as u64
    }
}

#[derive(Debug, Clone, Default)]
pub struct FinalReads {
    /// A transaction with a message before these offsets has all its messages before `ends`.
    pub settled: ProbeEnds,
    /// The offset after the last probe of each partition.
    pub ends: ProbeEnds,
    /// The messages before `ends`, from any replica.
    pub stored: BTreeMap<PartitionKey, Vec<ReadRecord>>,
    /// The live readers, each replica, and the Kafka readers that started at the end.
    pub readers: Vec<SubscriptionLog>,
}
