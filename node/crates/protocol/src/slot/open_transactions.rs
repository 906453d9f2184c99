//! The transactions that are open in a partition, and where the committed records end among them.

use bytes::Bytes;
use hcube_core::limits::DEDUPLICATION_BATCHES;
use hcube_core::record::Batch;
use serde::{Deserialize, Serialize};

use super::aborted::{AbortedList, TransactionRecords};
use crate::transaction::{TentativeStart, TransactionHead, TransactionalId};

/// Maximum size in the encoded state: of a partition's transactions, and of an open one without its ID and its held batches.
pub(super) const USED_BYTES: usize = 130;
pub(super) const OPEN_BYTES: usize = 120;
/// What a tentative start adds to that.
pub(super) const TENTATIVE_BYTES: usize = 70;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub head: TransactionHead,
    /// When it reached this partition, in milliseconds since 1970.
    pub since_ms: u64,
    /// `None` if its records are held.
    pub records: Option<TransactionRecords>,
    pub held: Vec<Bytes>,
    /// [`PartitionTransactions::settled_end`] among the records before its first one.
    pub(super) settled_before: u64,
    /// A section of the snapshot.
    #[serde(skip)]
    pub tentative: Option<TentativeStart>,
}

/// A partition has this from its first transaction on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionTransactions {
    /// Oldest first.
    pub(super) open: Vec<OpenTransaction>,
    /// The offset after the last record that is committed, or belongs to no transaction.
    pub(super) settled_end: u64,
    pub(super) aborted: AbortedList,
}

impl OpenTransaction {
    pub fn state_bytes(&self) -> usize {
        let held: usize = self.held.iter().map(|batch| 4 + batch.len()).sum();
        OPEN_BYTES + self.head.id.bytes() + held + self.tentative.as_ref().map_or(0, |_| TENTATIVE_BYTES)
    }
}

impl PartitionTransactions {
    pub(super) fn state_bytes(&self) -> usize {
        USED_BYTES + self.open.iter().map(OpenTransaction::state_bytes).sum::<usize>()
    }

    pub(super) fn begin(
        &mut self,
        head: &TransactionHead,
        since_ms: u64,
        records: Option<TransactionRecords>,
    ) -> &mut OpenTransaction {
        assert!(self.open.iter().all(|open| open.head.id != head.id), "two open transactions of one ID");
        let settled_before = self.settled_end;
        self.open.push_mut(OpenTransaction {
            head: head.clone(),
            since_ms,
            records,
            held: Vec::new(),
            settled_before,
            tentative: None,
        })
    }

    /// Adds a batch that ends at this offset.
    pub(super) fn add(&mut self, batch: &Batch, end: u64) {
        let producer = batch.producer().id;
        let mut open =
            self.open.iter_mut().filter_map(|open| Some((open.records.as_mut()?, &mut open.tentative)));
        if let Some((records, tentative)) = open.find(|(records, _)| records.producer == producer) {
            if let Some(TentativeStart { checksums, .. }) = tentative {
                checksums.insert(0, batch.checksum());
                checksums.truncate(DEDUPLICATION_BATCHES);
            }
            records.end = end;
            records.count += u64::from(batch.records_count());
            records.bytes += batch.bytes().len() as u64;
        } else if batch.messages_count() > 0 {
            self.settled_end = end;
        }
    }

    pub(super) fn end(&mut self, id: &TransactionalId, commits: bool) {
        let at = self.open.iter().position(|open| open.head.id == *id).expect("only open transactions end");
        // The transaction only has offsets of a group here, and no records.
        let Some(ended) = self.open.remove(at).records else { return };
        if !commits {
            return self.aborted.push(ended);
        }
        self.settled_end = self.settled_end.max(ended.end);
        for later in
            self.open.iter_mut().filter(|open| open.records.is_some_and(|records| records.first >= ended.end))
        {
            later.settled_before = later.settled_before.max(ended.end);
        }
    }
}
