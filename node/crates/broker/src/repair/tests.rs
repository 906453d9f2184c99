//! Repair alone, on a kernel in memory. The tests stand in for the disk and for the other replicas.

use hcube_core::ids::TopicId;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Retention, slot_of};
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_metadata::{MetaCommand, Topic};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::damage::{CheckedPart, FailedRead, RepairJob};
use hcube_protocol::request::{Error, StoredBatch};
use hcube_protocol::slot::ChunkLocation;
use hcube_protocol::{Action, PartitionId};

use super::*;
use crate::kernel::Kernel;

const PARTITION: PartitionId = (TopicId(1), 0);

/// A partition with one record, in a file that a check has found unreadable.
struct Damaged {
    kernel: Kernel,
    repair: Repair,
    shard: ShardId,
    batch: Batch,
}

impl Damaged {
    fn new() -> Self {
        let mut kernel = Kernel::sole();
        std::sync::Arc::make_mut(&mut kernel.env.meta).feature_level = feature::REPAIR;
        let topic = Topic {
            id: PARTITION.0,
            name: "orders".parse().unwrap(),
            partitions: 1,
            retention: Retention::default(),
            version: 0,
            owner: String::new(),
            groups: Vec::new(),
        };
        let shard = slot_of(&topic.name, 0, kernel.env.meta.slots).into();
        kernel.replicas.propose_metadata(MetaCommand::CreateTopic(topic).encode()).unwrap();
        kernel
            .replicas
            .propose_command(shard, &SlotCommand::Open { partition: PARTITION, version: 1 }, None)
            .unwrap();
        let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap();
        let publish = SlotCommand::Publish {
            partition: PARTITION,
            base_offset: 0,
            timestamp_ms: 1,
            batch: batch.bytes().clone(),
            mark: None,
        };
        let index = kernel.replicas.propose_command(shard, &publish, Some(&batch)).unwrap().index;
        kernel.commit();
        let id = SortedFileId { shard, replica: kernel.replicas.slots()[&shard].replica, generation: 1 };
        kernel.replicas.move_records(
            shard,
            index,
            &Default::default(),
            Some(SortedFileMeta { id, ..Default::default() }),
        );

        let mut repair = Repair::default();
        let failed = FailedRead { part: DiskPart::File(id), record: Some((PARTITION, 0)) };
        repair.disk_event(&mut kernel.context(), RepairEvent::Failed(failed));
        assert!(matches!(kernel.actions.pop(), Some(Action::Repair(RepairJob::Check { file: Some(_), .. }))));
        let checked =
            CheckedPart { damage: Some("checksum".into()), unreadable: vec![(shard, PARTITION, 0..1)] };
        repair.disk_event(&mut kernel.context(), RepairEvent::Checked(Some(checked)));
        Self { kernel, repair, shard, batch }
    }

    /// Responds to the request for the record. Returns whether there was one.
    fn respond(&mut self, result: Result<Answer, Error>) -> bool {
        let Some(id) = self.kernel.calls.take_queued() else { return false };
        assert!(matches!(self.kernel.calls[id].request, Request::FetchRecords { from: 0, end: 1, .. }));
        self.kernel.context().finish(id, result);
        let answered = self.kernel.notices.pop_back().unwrap();
        self.repair.notice(&mut self.kernel.context(), &answered);
        true
    }

    fn report(&self) -> DamageReport {
        self.repair.report(&self.kernel.env, &self.kernel.replicas)
    }

    /// Lets the time of further attempts come, which all get this error.
    fn refuse(&mut self, attempts: u32, error: &Error) {
        for _ in 0..attempts {
            assert!(self.respond(Err(error.clone())));
            self.kernel.env.ticks += 100;
            self.repair.advance(&mut self.kernel.context());
        }
    }
}

#[test]
fn a_fetched_record_replaces_the_unreadable_one_once_its_file_is_complete() {
    let mut damaged = Damaged::new();
    let batches = vec![StoredBatch { base_offset: 0, timestamp_ms: 1, batch: damaged.batch.bytes().clone() }];
    assert!(damaged.respond(Ok(Answer::Pulled {
        from: 0,
        batches,
        high_watermark: 0,
        log_start: 0,
        ends: None
    })));
    let Damaged { mut kernel, mut repair, shard, .. } = damaged;
    let Some(Action::Receive { file, is_last: false, .. }) = kernel.actions.pop() else {
        panic!("nothing is written")
    };
    repair.records.received(&mut kernel.context(), Ok(None));
    assert!(kernel.replicas.slots()[&shard].unreadable.at(PARTITION, 0).is_some());

    repair
        .records
        .received(&mut kernel.context(), Ok(Some(SortedFileMeta { id: file, ..Default::default() })));
    assert_eq!(kernel.replicas.slots()[&shard].unreadable.at(PARTITION, 0), None);
    let chunks = kernel.replicas.partition(shard, PARTITION).unwrap().chunks();
    assert_eq!(Vec::from_iter(chunks.map(|chunk| chunk.location)), [ChunkLocation::File(file)]);
}

#[test]
fn a_record_is_lost_only_after_certain_refusals() {
    let mut damaged = Damaged::new();
    damaged.refuse(10, &Error::NoLeader);
    damaged.refuse(2, &Error::ReplicaNotFound);
    assert_eq!((damaged.report().waiting, damaged.report().lost), (1, Vec::new()));

    damaged.refuse(1, &Error::ReplicaNotFound);
    let lost = LostRecords { topic: "orders".into(), partition: 0, first: 0, end: 1 };
    assert_eq!((damaged.report().waiting, damaged.report().lost), (0, vec![lost]));
    let skipped = skip_lost(&mut damaged.kernel.context(), PARTITION);
    assert!(matches!(skipped, Err(Error::Invalid(_))), "no record follows the hole");
}
