//! How components change the Raft groups.

use bytes::Bytes;
use hcube_consensus::{ConfStep, Envelope, ProposeError, Proposed, SnapshotData};
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::record::Batch;
use hcube_metadata::MetaCommand;
use hcube_protocol::command::SlotCommand;

use super::Replicas;
use crate::kernel::guards::RecordGuards;

impl Replicas {
    #[track_caller]
    pub(super) fn assert_replica(&self, shard: ShardId) {
        assert!(self.shards.replica(shard).is_some(), "this node has no replica of shard {shard}");
    }

    /// Appends a command to a slot's log.
    pub fn propose_command(
        &mut self,
        shard: ShardId,
        command: &SlotCommand,
        batch: Option<&Batch>,
    ) -> Result<Proposed, ProposeError> {
        assert_ne!(shard, ShardId::META, "the metadata has commands of its own");
        if self
            .slots
            .get_mut(&shard)
            .is_some_and(|replica| replica.leadership.guards.delays(&replica.slot, command))
        {
            return Err(ProposeError::Dropped);
        }
        let proposed = self.shards.propose(shard, command.encode())?;
        if let Some(replica) = self.slots.get_mut(&shard) {
            replica.leadership.proposals.proposed(&replica.slot, proposed.index, command, batch);
        }
        Ok(proposed)
    }

    /// Appends an encoded [`MetaCommand`] to the log of the metadata.
    pub fn propose_metadata(&mut self, command: Bytes) -> Result<Proposed, ProposeError> {
        debug_assert!(MetaCommand::decode(command.clone()).is_ok(), "followers could not apply it");
        self.shards.propose(ShardId::META, command)
    }

    /// Appends an entry that changes nothing.
    pub fn propose_empty(&mut self, shard: ShardId) -> Result<Proposed, ProposeError> {
        self.assert_replica(shard);
        self.shards.propose(shard, Bytes::new())
    }

    /// Appends a [check](hcube_metadata::history) with its random number.
    pub fn propose_check(&mut self, shard: ShardId, number: u64) -> Result<Proposed, ProposeError> {
        self.assert_replica(shard);
        let check = match shard {
            ShardId::META => MetaCommand::Check(number).encode(),
            _ => SlotCommand::Check(number).encode(),
        };
        self.shards.propose(shard, check)
    }

    pub fn propose_conf(
        &mut self,
        shard: ShardId,
        step: &ConfStep,
        version: u64,
    ) -> Result<Proposed, ProposeError> {
        self.assert_replica(shard);
        self.shards.propose_conf(shard, step, version)
    }

    /// Makes the local replica the only voter of the metadata, together with the command that records it.
    pub fn force_metadata(&mut self, version: u64, command: &MetaCommand) -> Result<Proposed, ProposeError> {
        self.shards.force_sole_voter_with(ShardId::META, version, command.encode())
    }

    pub fn campaign(&mut self, shard: ShardId) {
        self.assert_replica(shard);
        self.shards.campaign(shard);
    }

    pub fn transfer_leadership(&mut self, shard: ShardId, to: ReplicaId) {
        self.assert_replica(shard);
        self.shards.transfer(shard, to);
    }

    /// Passes a snapshot to Raft. All its records must be on the disk, unless it is stale.
    pub fn accept_snapshot(&mut self, from: NodeId, envelope: Envelope) {
        assert!(envelope.snapshot().is_some(), "the kernel handles all other messages");
        self.shards.step(from, envelope);
    }

    /// Another replica still fetches the records of a snapshot.
    pub fn extend_snapshot(&mut self, shard: ShardId, receiver: ReplicaId) {
        self.assert_replica(shard);
        self.shards.snapshot_progress(shard, receiver);
    }

    /// Makes a flushed state the base of the log.
    pub fn set_base(&mut self, shard: ShardId, index: u64, data: SnapshotData) {
        let applied = self.shards.indexes(shard).expect("a flush ends with its replica").applied;
        assert!(index <= applied, "the base of shard {shard} is ahead of its state");
        self.shards.flush(shard, index, data);
    }

    /// What an upload to the archive keeps from being deleted.
    pub fn archive_guards(&mut self, shard: ShardId) -> &mut RecordGuards {
        &mut self.leadership_mut(shard).expect("a capture ends with its leadership").guards
    }
}
