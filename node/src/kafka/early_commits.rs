//! Gives Java's producer a second try for a commit that has overtaken all batches of its transaction.
//!
//! Its sender decides that no batch is left, and only then takes the next request. On a busy machine, a whole transaction fits in
//! between. Kafka is still ending the previous one then, and asks for a retry. A refusal would end the producer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kacrab_protocol::generated::ErrorCode;

use crate::service::access::connection::ConnectionState;

/// What a connection remembers about its commits. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct EarlyCommits {
    connection: Arc<ConnectionState>,
    was_refused: Arc<AtomicBool>,
}

impl EarlyCommits {
    pub fn new(connection: Arc<ConnectionState>) -> Self {
        Self { connection, was_refused: Arc::default() }
    }

    /// The error code to send for a commit that has ended with this one.
    pub fn code(&self, code: i16) -> i16 {
        let is_refused = code == i16::from(ErrorCode::InvalidTxnState);
        let was_refused = self.was_refused.swap(is_refused, Ordering::Relaxed);
        let is_java =
            || self.connection.software.get().is_some_and(|name| name.starts_with("apache-kafka-java"));
        if is_refused && !was_refused && is_java() { ErrorCode::ConcurrentTransactions.into() } else { code }
    }
}
