//! Executes the actions of peers and sends their frames.

use hcube_core::ids::NodeId;
use hcube_log::Op;
use hcube_protocol::{Action, Event, Frame};

use super::disk::Job;
use super::{ScheduledEvent, Simulation};
use crate::injected_bug::InjectedBug;
use crate::invariants::check;
use crate::streams::once_in;

impl Simulation {
    pub(crate) fn handle_event(&mut self, at: usize, event: Event) {
        let (now, tick) = (self.now(at), matches!(event, Event::Tick));
        let Some(process) = self.machines[at].process_mut() else { return };
        process.peer.handle_event(now, event);
        self.invariants.history.iter_mut().for_each(|history| history.on_proposals(&process.peer));
        // A busy peer handles several events before its actions are executed, at the latest with the next tick.
        if !tick && self.defers_actions && once_in(&mut self.streams.machines, 4) {
            return;
        }
        let Some(process) = self.machines[at].process_mut() else { return };
        let actions = process.peer.take_actions();
        self.execute_actions(at, actions);
    }

    /// Executes the actions of a peer.
    pub(super) fn execute_actions(&mut self, at: usize, actions: Vec<Action>) {
        self.invariants.on_event(at, &self.machines[at]);
        for action in actions {
            self.execute(at, action);
        }
        self.invariants.on_actions_done(at, &self.machines[at]);
    }

    fn execute(&mut self, at: usize, action: Action) {
        match action {
            Action::Write(mut write) => {
                self.invariants.on_write(at, &self.machines[at], &write);
                if self.has_bug(InjectedBug::VoteNotWritten) {
                    remove_votes(&mut write.ops);
                }
                let Some(process) = self.machines[at].process_mut() else { return };
                process.queue.push_back(write);
                if process.writing.is_empty() && process.queue.len() == 1 {
                    self.schedule(at, 20, ScheduledEvent::StartWrites);
                }
            }
            Action::Send { to, frame } => self.send(at, to, &frame),
            Action::Reply { id, reply } => {
                self.replies.insert(id, reply);
            }
            Action::Watched { id, found } => self.watched.push((id, found)),
            Action::Coordinator(input) => {
                let Some(process) = self.machines[at].process_mut() else { return };
                process.coordinator_inputs.push(input);
                if process.coordinator_inputs.len() == 1 {
                    let delay = self.streams.groups.below(5_000);
                    self.schedule(at, delay, ScheduledEvent::Coordinate);
                }
            }
            Action::Archive(input) => self.send_to_archiver(at, input),
            Action::RemoveFiles(files) => {
                let Some(process) = self.machines[at].process() else { return };
                // After a failure, the files are orphans and are deleted at the next start.
                let _left_for_later = process.storage.remove(&files);
            }
            Action::RenewLog => {
                if let Some(process) = self.machines[at].process_mut() {
                    process.log.renew();
                }
            }
            Action::Read { token, plan } => self.schedule_job(at, Job::Read(token, plan)),
            Action::Repair(job) => self.schedule_job(at, Job::Repair(job)),
            Action::Fetch(fetch) => self.schedule_job(at, Job::Fetch(fetch)),
            Action::Flush(flush) => self.schedule_job(at, Job::Flush(flush)),
            Action::Compact(step) => {
                // Some steps are slow, so that replicas differ in their progress.
                let longest_us = if once_in(&mut self.streams.disk, 10) { 2_000_000 } else { 2_000 };
                let takes_us = self.streams.disk.below(longest_us);
                self.schedule(at, takes_us, ScheduledEvent::Storage(Job::Compact(step)));
            }
            Action::Receive { file, partition, batches, is_last } => {
                self.schedule_job(at, Job::Receive(file, partition, batches, is_last));
            }
        }
    }

    pub(super) fn run_coordinator(&mut self, at: usize) {
        let mono_ms = self.now(at).mono_ms;
        let Some(process) = self.machines[at].process_mut() else { return };
        let inputs = std::mem::take(&mut process.coordinator_inputs);
        let outputs = process.coordinator.handle(mono_ms, process.peer.meta(), inputs);
        let warnings = process.coordinator.take_warnings();
        check!("coordinators read their log", warnings.is_empty(), "{warnings:?}");
        if !outputs.is_empty() {
            let delay = self.streams.groups.below(5_000);
            self.schedule(at, delay, ScheduledEvent::Coordinated(outputs));
        }
    }

    fn schedule_job(&mut self, at: usize, job: Job) {
        let delay = 50 + self.streams.disk.below(self.machines[at].disk_latency_us);
        self.schedule(at, delay, ScheduledEvent::Storage(job));
    }

    fn send(&mut self, from: usize, to: NodeId, frame: &Frame) {
        let may_be_lost = if let Frame::Raft(envelopes) = frame {
            for envelope in envelopes {
                self.invariants.on_send(&self.machines[from], envelope);
            }
            if self.muted.is_some_and(|muted| muted == from || self.machines[muted].node == Some(to)) {
                return;
            }
            true
        } else {
            matches!(frame, Frame::Clock { .. } | Frame::Pulse(_))
        };
        #[cfg(test)]
        self.count_sent_batches(from, to, frame);
        // The address is taken from the sender's own metadata.
        let Some(at) = self.machine_at_address(from, to).filter(|at| self.have_met(from, *at)) else {
            return;
        };
        let delayed_us = self.network.queueing_us(from, at, frame.expected_bytes(), self.time_us);
        let deliveries = if may_be_lost {
            self.network.deliveries(from, at)
        } else {
            self.network.delivery(from, at, self.time_us).into_iter().collect()
        };
        for delay in deliveries {
            let bytes = frame.encode();
            self.schedule(at, delayed_us + delay, ScheduledEvent::Deliver { from, bytes });
        }
    }

    #[cfg(test)]
    fn count_sent_batches(&mut self, from: usize, to: NodeId, frame: &Frame) {
        use hcube_protocol::Answer;
        let Frame::Response(response) = frame else { return };
        let Ok(Answer::Pulled { batches, .. }) = &response.result else { return };
        for stored in batches {
            *self.sent_batches.entry((from, to, stored.base_offset)).or_default() += 1;
        }
    }

    pub(super) fn receive_frame(&mut self, at: usize, from: usize, bytes: Vec<u8>) {
        let Some(sender) = self.machines[from].node else { return };
        if !self.admits(at, from) {
            self.counters.refused_frames += 1;
            return;
        }
        let frame = Frame::decode(bytes.into()).expect("peers send frames that decode");
        self.handle_event(at, Event::Frame { from: sender, frame });
    }
}

/// The injected bug: terms are written, but votes are not.
fn remove_votes(ops: &mut [Op]) {
    for op in ops {
        if let Op::HardState { hard_state, .. } = op {
            hard_state.vote = 0;
        }
    }
}
