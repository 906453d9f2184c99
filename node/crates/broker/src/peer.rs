//! One peer of the cluster: a [`Kernel`] and its [`Components`]. This module passes events, notices and calls between them.
//!
//! Nothing below it calls back. So no call ends, and no state changes, in the middle of another function.

mod components;
mod serve;
pub(crate) mod status;

use bytes::Bytes;
use hcube_consensus::Ready;
use hcube_core::ids::NodeId;
use hcube_log::{LogPosition, Recovery};
use hcube_metadata::MemberAddresses;
use hcube_protocol::archive::ArchiveOutput;
use hcube_protocol::{Action, Event, Frame, Now};

use self::components::Components;
use crate::Config;
use crate::kernel::Kernel;
use crate::kernel::calls::call::{Call, Origin};
use crate::membership::transfer_leaderships;
use crate::routing::forwarded_request;
use crate::start::StartError;

/// One peer. A single loop passes it every [`Event`] and executes every [`Action`].
pub struct Peer {
    pub(crate) kernel: Kernel,
    pub(crate) parts: Components,
    /// See [`Peer::take_activity`].
    was_active: bool,
}

impl Peer {
    /// Starts a peer from its log. `read` returns the data of an entry; `seed` is for election timeouts and IDs.
    ///
    /// Replicas with a damaged log are not trusted until it is restored.
    ///
    /// # Errors
    /// If the metadata is lost, or the node is not a member of the cluster. Then nothing has been changed.
    pub fn start(
        config: Config,
        node: NodeId,
        recovery: &Recovery,
        read: impl Fn(LogPosition) -> std::io::Result<Bytes>,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        let kernel = Kernel::start(config, node, recovery, read, now, seed)?;
        let mut peer = Self { parts: Components::new(&kernel), kernel, was_active: true };
        // Replicas that were reset, or whose disk went back, are untrusted without a damaged frame.
        let is_rewound = peer.kernel.replicas.marks().is_rewound();
        if recovery.damage.as_ref().is_some_and(|damage| !damage.positions.is_empty() || !is_rewound) {
            peer.parts.repair.log_was_damaged(now);
        }
        peer.deliver_notices();
        Ok(peer)
    }

    /// Handles one event. [`Peer::take_actions`] returns the resulting actions. Calling it once after several events
    /// batches their results, for example into one log write and one message per follower.
    pub fn handle_event(&mut self, now: Now, event: Event) {
        self.was_active = self.was_active || !is_routine(&event) || self.kernel.env.vitals.has_symptoms();
        let Self { kernel, parts, .. } = self;
        parts.router.detect_suspension(kernel.env.now, now);
        kernel.env.now = now;
        match event {
            Event::Tick => {
                parts.expire_calls(&mut kernel.context());
                kernel.tick();
            }
            Event::Deadline => {}
            Event::Frame { from, frame } => self.handle_frame(from, frame),
            Event::Receiving(from) => kernel.heard(from, None),
            Event::Busy => kernel.env.vitals.set_busy(),
            Event::LinkUp { node, feature_level } => kernel.link_up(node, feature_level),
            Event::LinkDown(node) => {
                kernel.link_broke(node);
                parts.router.link_down(&mut kernel.context(), node);
            }
            Event::Request { id, request, timeout_ms, connection } => {
                let deadline_ms = now.mono_ms + u64::from(timeout_ms);
                let call = Call::new(Origin::Client(id), request, deadline_ms, vec![kernel.env.vertex]);
                kernel.context().start_call(Call { connection, ..call });
            }
            Event::Cancel(id) => kernel.context().cancel(Origin::Client(id)),
            Event::Watch { id, request } => parts.reads.watches.begin(&mut kernel.context(), id, request),
            Event::EndWatch(id) => parts.reads.watches.end(&mut kernel.context(), id),
            Event::ShuttingDown => {
                kernel.env.is_shutting_down = true;
                transfer_leaderships(&mut kernel.context());
            }
            Event::Written { number, positions } => {
                kernel.written(number, positions);
                parts.files.flushes.written(&mut kernel.context(), number);
            }
            Event::Disk { full, .. } => {
                kernel.set_disk_full(full);
                parts.files.disk_event(&mut kernel.context(), event);
            }
            Event::DiskSpace(space) => kernel.env.disk_space = Some(space),
            Event::Fetched { shard, token, entries } => {
                if entries.is_none() {
                    // If the entries are damaged, the follower needs a snapshot that includes them.
                    parts.files.flushes.request(vec![shard]);
                }
                kernel.entries_fetched(shard, token, entries);
            }
            Event::Repair(event) => parts.repair.disk_event(&mut kernel.context(), event),
            Event::Received { file, result } if parts.repair.records.writes(file) => {
                parts.repair.records.received(&mut kernel.context(), result)
            }
            Event::LogRenewed(_) => {
                parts.repair.checks.log_renewed();
                parts.files.disk_event(&mut kernel.context(), event);
            }
            Event::ReadDone { token, result } => parts.read_done(&mut kernel.context(), token, result),
            Event::Archive(ArchiveOutput::Read { token, result }) => {
                parts.downloaded(&mut kernel.context(), token, result)
            }
            Event::Flushed { .. }
            | Event::Compacted(_)
            | Event::UnderusedSegment(_)
            | Event::Received { .. } => parts.files.disk_event(&mut kernel.context(), event),
            Event::Archive(output) => parts.archiving.output(&mut kernel.context(), output),
            Event::Coordinator(output) => parts.hosted.coordinator_output(&mut kernel.context(), output),
        }
        self.drain();
        self.install_snapshots();
    }

    /// Returns the actions that result from all events since the last call.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.run_raft();
        self.kernel.follow_placement();
        self.run_raft();
        if self.kernel.send_commits() {
            self.run_raft();
        }
        self.parts.reads.watches.wake(&mut self.kernel.context());
        std::mem::take(&mut self.kernel.actions)
    }

    /// Whether more than ticks and heartbeats has happened since the last call. Otherwise, [`Peer::status`] only changes slowly.
    pub fn take_activity(&mut self) -> bool {
        std::mem::take(&mut self.was_active) || self.kernel.env.vitals.has_symptoms()
    }

    /// When the caller must send [`Event::Deadline`], on the clock of [`Now::mono_ms`]. At that time the peer sends the
    /// commit indexes to followers that have not received them with new entries, or ends the barrier of a checkpoint.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.parts.archiving.captures.barrier_until_ms.or(self.kernel.next_deadline_ms())
    }

    /// Whether the barrier of a checkpoint holds back the writes and messages of Raft.
    pub fn is_at_barrier(&self) -> bool {
        self.parts.archiving.captures.barrier_until_ms.is_some()
    }

    /// Sets the addresses under which others can reach this peer. The member list follows as soon as the metadata shard
    /// has a leader.
    pub fn set_addresses(&mut self, addresses: MemberAddresses) {
        self.parts.membership.set_addresses(addresses);
    }

    /// Whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        self.kernel.env.is_removed()
    }

    fn handle_frame(&mut self, from: NodeId, frame: Frame) {
        let Self { kernel, parts, .. } = self;
        kernel.heard(from, Some(&frame));
        match frame {
            Frame::Raft(envelopes) => {
                for envelope in envelopes {
                    if let Some(snapshot) = self.kernel.raft_message(from, envelope) {
                        self.parts.files.offer_snapshot(&mut self.kernel.context(), from, snapshot);
                        self.install_snapshots();
                    }
                }
            }
            Frame::Request(request) => forwarded_request(&mut kernel.context(), from, request),
            Frame::Response(response) => {
                parts.router.forwarded_response(&mut kernel.context(), from, response)
            }
            Frame::Pulse(pulse) => kernel.marks_received(from, pulse.marks),
            Frame::Cancel(id) => kernel.context().cancel(Origin::Peer(from, id)),
            Frame::Clock { wall_ms } => kernel.env.clocks.received(kernel.env.now, from, wall_ms),
        }
    }

    fn install_snapshots(&mut self) {
        if self.parts.files.snapshots.is_installing() {
            self.run_raft();
        }
    }

    fn deliver_notices(&mut self) {
        while let Some(notice) = self.kernel.notices.pop_front() {
            self.parts.deliver(&mut self.kernel.context(), &notice);
        }
    }

    /// Dispatches all queued calls. Each finds components that have received all notices.
    fn drain(&mut self) {
        self.deliver_notices();
        while let Some(id) = self.kernel.calls.take_queued() {
            let cx = &mut self.kernel.context();
            let shard = cx.calls[id].request.shard(&cx.env.meta);
            if self.parts.router.dispatch(cx, id, shard) {
                self.parts.serve(cx, id, shard);
                cx.calls.end_turn(id);
            }
            self.deliver_notices();
        }
    }

    /// Processes the output of the shards until there is none left.
    fn run_raft(&mut self) {
        loop {
            self.drain();
            let must_run = self.parts.files.snapshots.is_installing();
            if self.parts.archiving.captures.pauses_raft(&mut self.kernel.context(), must_run) {
                return;
            }
            let ready = self.kernel.ready();
            if ready.is_empty() {
                return self.parts.files.snapshots.end_installations(&mut self.kernel.context());
            }
            self.process_ready(ready);
        }
    }

    fn process_ready(&mut self, ready: Ready) {
        self.was_active |= ready.write.is_some() || !ready.committed.is_empty() || !ready.roles.is_empty();
        self.kernel.send_raft(ready.messages);
        let write = ready.write.as_ref().map(|write| write.number);
        if let Some(write) = &ready.write {
            self.kernel.write_started(write);
        }
        self.kernel.actions.extend(ready.write.map(Action::Write));
        ready.restored.into_iter().for_each(|restored| self.kernel.restored(restored));
        self.deliver_notices();
        // This write has the snapshots, so it also frees the files that they replace. An idle peer makes no further one.
        if let Some(number) = write {
            self.parts.files.flushes.assign_write(number);
        }
        for committed in ready.committed {
            for entry in committed.entries {
                self.kernel.apply(committed.shard, &entry);
                self.parts.archiving.captures.applied(
                    &mut self.kernel.context(),
                    committed.shard,
                    entry.index,
                );
                self.deliver_notices();
            }
        }
        ready.roles.into_iter().for_each(|role| self.kernel.role_changed(role));
        ready.reads.into_iter().for_each(|read| self.kernel.read_confirmed(read));
        self.kernel.actions.extend(ready.fetches.into_iter().map(Action::Fetch));
        ready.anomalies.into_iter().for_each(|(shard, anomaly)| self.kernel.anomaly(shard, anomaly));
    }
}

/// Whether an idle peer has such events too.
fn is_routine(event: &Event) -> bool {
    matches!(
        event,
        Event::Tick
            | Event::Watch { .. }
            | Event::EndWatch(_)
            | Event::Frame { frame: Frame::Raft(_) | Frame::Pulse(_) | Frame::Clock { .. }, .. }
    )
}

#[cfg(test)]
pub(crate) mod tests;
