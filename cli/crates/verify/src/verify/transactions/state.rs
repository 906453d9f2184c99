//! What the writers of transactions share.

use std::sync::atomic::{AtomicBool, Ordering};

use hcube_client::Record;
use hcube_core::topic::Name;
use parking_lot::{Mutex, MutexGuard};

use super::TransactionsReport;
use super::history::TransactionHistory;
use crate::verify::history::RecordId;
use crate::verify::load_state::VALUE_BYTES;

/// Maximum number of recorded problems.
const PROBLEMS_MAX: usize = 5;

pub struct WriterState {
    pub topics: Vec<Name>,
    is_stopped: AtomicBool,
    written: Mutex<Written>,
}

#[derive(Default)]
pub struct Written {
    pub history: TransactionHistory,
    pub report: TransactionsReport,
    pub problems: Vec<String>,
    /// Why the latest Kafka transaction failed.
    pub kcat_error: String,
}

impl WriterState {
    pub fn new(topics: Vec<Name>) -> Self {
        Self { topics, is_stopped: AtomicBool::new(false), written: Mutex::default() }
    }

    pub fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock()
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Fails the run.
    pub fn report_problem(&self, problem: String) {
        let mut written = self.written();
        if written.problems.len() < PROBLEMS_MAX {
            written.problems.push(problem);
        }
    }
}

/// A message of a transaction. The keys spread its messages over the partitions.
pub fn record(transaction: u32, number: u64) -> Record {
    let id = RecordId { producer: transaction, number };
    Record { key: Some(id.to_string().into()), value: id.to_value(VALUE_BYTES).into(), ..Record::default() }
}
