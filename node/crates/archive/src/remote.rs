//! Reads the records that a replica has evicted, from the last checkpoint. See `docs/internals/tiering.md`.

mod cache;
mod downloads;
mod pieces;
mod read;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::archive::ArchiveState;
use hcube_protocol::archive::{ArchiveOutput, RemoteError};
use hcube_protocol::{PartitionId, ReadPlan, ReadToken};

use self::downloads::Downloads;
use self::read::RemoteRead;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::ObjectId;
use crate::notes::ChainNote;
use crate::store::ArchiveBucket;
use crate::tasks::{LocalTask, Result, TaskIo, run};

/// Its client has given up by then. Its downloads continue.
const READ_MS: u64 = 10_000;
/// A damaged object is reported again after this time.
const NOTE_MS: u64 = 5_000;
/// Readers that are recognized as sequential.
const READERS_MAX: usize = 256;

pub(crate) struct RemoteReads {
    shared: Rc<Shared>,
    tasks: Vec<LocalTask<()>>,
}

struct Shared {
    io: TaskIo,
    downloads: Downloads,
    last: RefCell<Option<(u64, Rc<Checkpoint>)>>,
    /// The offsets of the last reads.
    served: RefCell<VecDeque<(PartitionId, Range<u64>)>>,
    /// Until when the note about a damaged object is not written again.
    noted: RefCell<BTreeMap<ObjectId, u64>>,
    /// The writes of such notes that have not begun.
    notes: RefCell<Vec<LocalTask<()>>>,
}

impl RemoteReads {
    pub fn new(io: &TaskIo) -> Self {
        let shared = Shared {
            io: io.clone(),
            downloads: Downloads::new(&io.config),
            last: RefCell::default(),
            served: RefCell::default(),
            noted: RefCell::default(),
            notes: RefCell::default(),
        };
        Self { shared: Rc::new(shared), tasks: Vec::new() }
    }

    pub fn begin(&mut self, token: ReadToken, shard: ShardId, checkpoint: u64, plan: ReadPlan) {
        let shared = self.shared.clone();
        self.tasks.push(Box::pin(async move {
            let late = || RemoteError::Unavailable("the store does not respond in time".to_owned());
            let empty = failpoints::is_enabled(Failpoint::OutageIsEmptyRead)
                .then(|| ReadPlan { sources: Vec::new(), ..plan.clone() });
            let result = shared
                .io
                .timeout(READ_MS, shared.read(shard, checkpoint, plan))
                .await
                .ok_or_else(late)
                .flatten();
            let result = result.or_else(|error| empty.ok_or(error));
            shared.io.mailbox().peer.push(ArchiveOutput::Read { token, result });
        }));
    }

    /// Continues until all reads and downloads wait for the store.
    pub fn run(&mut self) {
        self.shared.downloads.run();
        loop {
            self.tasks.retain_mut(|task| run(task).is_pending());
            self.tasks.append(&mut self.shared.notes.borrow_mut());
            if !self.shared.downloads.run() {
                return;
            }
        }
    }
}

impl Shared {
    async fn read(&self, shard: ShardId, checkpoint: u64, plan: ReadPlan) -> Result<ReadPlan, RemoteError> {
        // The metadata of this peer may be behind the slot.
        while self.io.meta().archive.number < checkpoint && self.io.meta().archive.settings.is_some() {
            self.io.next_turn().await;
        }
        let state = self.io.meta().archive.clone();
        let settings =
            state.settings.as_ref().ok_or_else(|| RemoteError::Unavailable("it is disabled".to_owned()))?;
        let bucket = ArchiveBucket::new(&self.io, &settings.location);
        bucket.sentinel.set(state.summary.number);
        let last =
            self.last_checkpoint(&state).map_err(|problem| RemoteError::Unavailable(problem.detail))?;
        let manifest = last.shards.get(&shard).map(|entry| entry.manifest);
        let read = RemoteRead {
            shared: self,
            bucket,
            shard,
            number: state.number,
            manifest,
            partition: plan.partition,
        };
        read.resolve(plan).await.map_err(|error| {
            match (error, state.failure.as_ref().filter(|_| state.is_fenced())) {
                (_, Some(fence)) => RemoteError::Unavailable(fence.detail.clone()),
                (RemoteError::Lacking { .. }, _)
                    if state.reset.contains(&shard) || last.to_cut.contains(&shard) =>
                {
                    RemoteError::Unavailable("its index is being repaired".to_owned())
                }
                (error, _) => error,
            }
        })
    }

    fn last_checkpoint(&self, state: &ArchiveState) -> Result<Rc<Checkpoint>> {
        let mut last = self.last.borrow_mut();
        match &*last {
            Some((version, checkpoint)) if *version == state.version && checkpoint.number == state.number => {
                Ok(checkpoint.clone())
            }
            _ => Ok(last.insert((state.version, Rc::new(Checkpoint::last_of(state)?))).1.clone()),
        }
    }

    /// Notes a read. Returns whether it continues an earlier one.
    fn is_sequential(&self, partition: PartitionId, offsets: Range<u64>) -> bool {
        let mut served = self.served.borrow_mut();
        let before = served
            .iter()
            .position(|(of, read)| *of == partition && (read.start + 1..=read.end).contains(&offsets.start));
        served.remove(before.unwrap_or(READERS_MAX - 1));
        served.push_front((partition, offsets));
        before.is_some()
    }

    /// Asks the leader of the metadata to replace an object of the checkpoint with this number.
    fn note_damage(&self, bucket: &ArchiveBucket, shard: ShardId, object: ObjectId, number: u64) {
        let now_ms = self.io.now().mono_ms;
        let mut noted = self.noted.borrow_mut();
        noted.retain(|_, until_ms| *until_ms > now_ms);
        let state = &self.io.meta().archive;
        if !noted.contains_key(&object) && !state.is_fenced() {
            noted.insert(object, now_ms + NOTE_MS);
            let bucket = bucket.clone();
            self.notes.borrow_mut().push(Box::pin(async move {
                // Otherwise this peer is behind, and a sweep may have deleted the object.
                if chain::numbers(&bucket, number + 2).await.is_ok_and(|later| later.is_empty()) {
                    let _repeated = ChainNote::Damaged(shard, object).write(&bucket).await;
                }
            }));
        }
    }
}
