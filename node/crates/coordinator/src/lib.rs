//! The coordinator of Kafka's consumer groups, without sockets, files or clocks. Requests, ticks and committed batches go in.
//! Responses and appends come out. The node process and the simulator drive the same code, beside their
//! `Peer`.
//!
//! A group belongs to one partition of the topic [`KAFKA_GROUPS`](hcube_core::topic::KAFKA_GROUPS), whose leader coordinates it.
//! Members change in memory first, and learn of a change when its entry is committed. The next leader therefore continues with the
//! same members, without a rebalance.

pub mod assignor;
pub mod classic;
pub mod consumer;
pub mod embedded;
pub mod entry;
pub mod error;
mod group;
pub mod id;
mod log;
mod migration;
mod partition;
pub mod request;
pub mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_metadata::Meta;
use hcube_protocol::coordinator::{CoordinatorInput, CoordinatorOutput};

use error::{CoordinatorWarning, GroupError};
use group::Headroom;
use id::GroupId;
use log::GroupLog;
use partition::{CoordinatorTurn, PartitionGroups};
use request::GroupCall;

/// A longer time between two inputs does not count. The process was suspended, and could not receive heartbeats.
const STEP_MAX: Duration = Duration::from_secs(1);
/// The groups of a tenant may use this fraction of the memory. Those of the hypercube's own namespace may use all of it.
const TENANT_SHARES: usize = 4;
/// This fraction of a limit is reserved for the members that exist already.
const RESERVE_SHARES: usize = 8;

/// The responses to inputs that arrive together may have this fraction of the memory, or the minimum. Beyond it, only small groups respond.
const RESPONSE_SHARES: usize = 8;
const RESPONSE_BYTES_MIN: usize = 8 << 20;
const SMALL_GROUP_BYTES: usize = 16 << 10;

/// Settings of a coordinator.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// Memory of all groups, in bytes. Beyond it, groups continue but cannot grow.
    pub bytes_max: usize,
    /// After at least this many entries, a partition gets a snapshot of its groups, and the entries before it are deleted.
    pub snapshot_entries: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self { bytes_max: 512 << 20, snapshot_entries: 20_000 }
    }
}

/// The groups of all partitions that a peer leads.
#[derive(Debug, Default)]
pub struct Coordinator {
    config: Config,
    partitions: BTreeMap<u16, PartitionGroups>,
    /// The time in which this process has run.
    now: Duration,
    last_input_ms: u64,
    outputs: Vec<CoordinatorOutput>,
    /// The size of the responses in `outputs`.
    response_bytes: usize,
    warnings: Vec<CoordinatorWarning>,
}

impl Coordinator {
    pub fn new(config: Config) -> Self {
        Self { config, ..Self::default() }
    }

    /// Handles inputs that have arrived together, at a time of the monotonic clock. Their changes share one append in each partition.
    pub fn handle(
        &mut self,
        mono_ms: u64,
        meta: &Meta,
        inputs: impl IntoIterator<Item = CoordinatorInput>,
    ) -> Vec<CoordinatorOutput> {
        self.now += Duration::from_millis(mono_ms.saturating_sub(self.last_input_ms)).min(STEP_MAX);
        self.last_input_ms = mono_ms;
        for input in inputs {
            self.handle_input(meta, input);
        }
        for partition in self.partitions.keys().copied().collect::<Vec<_>>() {
            let ready =
                self.partitions.get_mut(&partition).map(|groups| groups.finish_loading(self.now, meta));
            for (number, call) in ready.unwrap_or_default() {
                self.serve(meta, partition, number, call);
            }
            self.with_partition(meta, partition, PartitionGroups::flush);
        }
        self.response_bytes = 0;
        std::mem::take(&mut self.outputs)
    }

    /// The events for the log of the process since the last call.
    pub fn take_warnings(&mut self) -> Vec<CoordinatorWarning> {
        std::mem::take(&mut self.warnings)
    }

    /// The memory of all groups, in bytes.
    pub fn bytes(&self) -> usize {
        self.partitions.values().map(|groups| groups.bytes(None)).sum()
    }

    fn handle_input(&mut self, meta: &Meta, input: CoordinatorInput) {
        match input {
            CoordinatorInput::Elected { epoch, topic, end } => {
                let log = GroupLog::new(epoch, topic, end, self.config.snapshot_entries);
                self.partitions.insert(epoch.partition, PartitionGroups::new(log, self.now));
            }
            CoordinatorInput::Resigned { partition } => drop(self.partitions.remove(&partition)),
            CoordinatorInput::Tick { partition, retention_ms } => {
                self.with_partition(meta, partition, |groups, turn| groups.tick(turn, retention_ms));
            }
            CoordinatorInput::Request { partition, call: number, body } => {
                match postcard::from_bytes(&body) {
                    Ok(call) => self.serve(meta, partition, number, call),
                    Err(_) => self.outputs.push(request::respond(number, &Err(GroupError::Unreadable))),
                }
            }
            CoordinatorInput::Committed { partition, batch } => {
                self.with_partition(meta, partition, |groups, turn| groups.committed(turn, &batch));
            }
            CoordinatorInput::Reply { epoch, result } => {
                self.with_partition(meta, epoch.partition, |groups, turn| {
                    groups.replied(turn, epoch, result)
                });
            }
        }
    }

    fn serve(&mut self, meta: &Meta, partition: u16, number: u64, call: GroupCall) {
        if self.response_bytes > RESPONSE_BYTES_MIN.max(self.config.bytes_max / RESPONSE_SHARES)
            && self
                .partitions
                .get(&partition)
                .is_some_and(|groups| groups.shown_bytes(&call) > SMALL_GROUP_BYTES)
        {
            return self.outputs.push(request::respond(number, &Err(GroupError::Unavailable)));
        }
        let headroom = self.headroom(&call.group);
        self.with_partition(meta, partition, |groups, turn| groups.request(turn, number, call, headroom));
    }

    fn headroom(&self, group: &GroupId) -> Headroom {
        let limit = self.config.bytes_max;
        let share = if group.scope.is_empty() { limit } else { limit / TENANT_SHARES };
        let of_tenant: usize =
            self.partitions.values().map(|groups| groups.bytes(Some(group.tenant()))).sum();
        let left = limit.saturating_sub(self.bytes()).min(share.saturating_sub(of_tenant));
        Headroom { for_new: left.saturating_sub(share / RESERVE_SHARES), for_existing: left }
    }

    fn with_partition(
        &mut self,
        meta: &Meta,
        partition: u16,
        run: impl FnOnce(&mut PartitionGroups, &mut CoordinatorTurn<'_>),
    ) {
        let Self { partitions, now, outputs, warnings, .. } = self;
        if let Some(groups) = partitions.get_mut(&partition) {
            let before = outputs.len();
            run(groups, &mut CoordinatorTurn { now: *now, meta, outputs, warnings });
            for output in &outputs[before..] {
                if let CoordinatorOutput::Respond { body, .. } = output {
                    self.response_bytes += body.len();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
