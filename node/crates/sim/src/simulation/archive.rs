//! Carries the messages between a peer, its archiver and the store.

use hcube_archive::{CHECKPOINTS, StoreOperation, StoreRequest, StoreResult};
use hcube_protocol::Event;
use hcube_protocol::archive::ArchiveInput;

use super::{ArchiveEvent, ScheduledEvent, Simulation, TICK_US};
use crate::invariants::check;
use crate::streams::once_in;

impl Simulation {
    fn schedule_archive(&mut self, at: usize, delay_us: u64, event: ArchiveEvent) {
        let delay_us = delay_us + self.streams.archive.below(2_000);
        self.schedule(at, delay_us, ScheduledEvent::Archive(event));
    }

    pub(super) fn send_to_archiver(&mut self, at: usize, input: ArchiveInput) {
        let Some(process) = self.machines[at].process_mut() else { return };
        process.archiver_inputs.push(input);
        if process.archiver_inputs.len() == 1 {
            self.schedule_archive(at, 0, ArchiveEvent::Inputs);
        }
    }

    pub(super) fn archive_event(&mut self, at: usize, event: ArchiveEvent) {
        match event {
            ArchiveEvent::Inputs => {
                self.check_confirmation(at);
                self.run_archiver(at, Vec::new());
            }
            ArchiveEvent::Answer(id, result) => self.run_archiver(at, vec![(id, result)]),
            ArchiveEvent::Outputs => {
                let outputs = self.machines[at]
                    .process_mut()
                    .map(|process| std::mem::take(&mut process.archiver_outputs));
                outputs
                    .into_iter()
                    .flatten()
                    .for_each(|output| self.handle_event(at, Event::Archive(output)));
            }
            ArchiveEvent::Execute(StoreRequest {
                operation: StoreOperation::Create { ref key, .. }, ..
            }) if self.store.faults.stalls_checkpoints && key.starts_with(CHECKPOINTS) => {
                self.store.has_stalled = true;
                self.schedule_archive(at, TICK_US, event);
            }
            ArchiveEvent::Execute(StoreRequest { id, operation, .. }) => {
                let result = self.store.store.borrow_mut().execute(
                    self.time_us,
                    operation,
                    self.store.faults,
                    &mut self.streams.archive,
                );
                self.schedule_archive(at, 0, ArchiveEvent::Answer(id, result));
            }
        }
    }

    fn run_archiver(&mut self, at: usize, results: Vec<(u64, StoreResult)>) {
        let now = self.now(at);
        let Some(process) = self.machines[at].process_mut() else { return };
        let output = process.archiver.handle(now, std::mem::take(&mut process.archiver_inputs), results);
        if !output.peer.is_empty() {
            process.archiver_outputs.extend(output.peer);
            self.schedule_archive(at, 0, ArchiveEvent::Outputs);
        }
        for request in output.store {
            let faults = self.store.faults;
            let rng = &mut self.streams.archive;
            let longest_us = if once_in(rng, 10) { faults.latency_us } else { faults.latency_us / 20 };
            let further_us = match &request.operation {
                StoreOperation::Create { bytes, .. } => bytes.len() as u64 * faults.byte_us,
                StoreOperation::Get { range: Some(_), .. } => faults.range_us,
                _ => 0,
            };
            let delay_us = rng.below(longest_us + 1) + further_us;
            self.schedule_archive(at, delay_us, ArchiveEvent::Execute(request));
        }
    }

    /// Compares the checkpoint that a peer takes for confirmed with the store, and its content with the logs.
    fn check_confirmation(&mut self, at: usize) {
        let Some(state) = self.machines[at].peer().map(|peer| &peer.meta().archive) else { return };
        let store = self.store.store.borrow();
        let Some(point) = state.summary.newest.filter(|point| point.number == state.summary.number) else {
            return;
        };
        let found = store.chain.get(&point.number).filter(|found| found.point() == point);
        check!(
            "a confirmed checkpoint is in the chain",
            found.is_some(),
            "machine {at} has confirmed {point:?}"
        );
        let restored = store.restored.as_ref().filter(|restored| restored.point() == point);
        if let (Some(history), Some(checkpoint), Some(restored)) =
            (&mut self.invariants.history, found, restored)
        {
            history.check(&self.invariants.committed, checkpoint, restored);
        }
    }
}
