//! With tiering, a response that has records does not wait long for those of other partitions. They may come from the archive, and
//! the next request finds them in its cache.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

/// How long the records of one partition wait for those of another.
const WAIT: Duration = Duration::from_millis(100);

/// Shared by the reads of one response.
pub(crate) struct SlowReads {
    /// `None` without tiering.
    has_records: Option<watch::Sender<bool>>,
}

impl SlowReads {
    pub fn new(is_tiered: bool, has_records: bool) -> Self {
        Self { has_records: is_tiered.then(|| watch::Sender::new(has_records)) }
    }

    pub fn found_records(&self) {
        self.has_records.iter().for_each(|has_records| _ = has_records.send_replace(true));
    }

    /// The result of a read, or that of its substitute if it takes too long.
    pub async fn read_or<T>(&self, read: impl Future<Output = T>, substitute: impl Future<Output = T>) -> T {
        let Some(has_records) = &self.has_records else { return read.await };
        let given_up = async {
            _ = has_records.subscribe().wait_for(|has_records| *has_records).await;
            sleep(WAIT).await;
            substitute.await
        };
        tokio::select! { biased; result = read => result, result = given_up => result }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_read(reads: &SlowReads, ms: u64) -> bool {
        let read = async {
            sleep(Duration::from_millis(ms)).await;
            true
        };
        reads.read_or(read, async { false }).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_read_is_only_left_out_of_a_response_with_records() {
        assert!(is_read(&SlowReads::new(false, true), 5_000).await);
        let reads = SlowReads::new(true, false);
        assert!(is_read(&reads, 5_000).await);
        let other = async {
            sleep(Duration::from_secs(1)).await;
            reads.found_records();
        };
        assert_eq!(tokio::join!(is_read(&reads, 1_099), is_read(&reads, 1_101), other), (true, false, ()));
    }
}
