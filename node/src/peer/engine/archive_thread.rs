//! The thread of the archive. Requests to the store have another one, because the release of a barrier must not wait for them.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use futures_util::FutureExt as _;
use hcube_archive::{Archiver, StoreRequest, StoreResult};
use hcube_core::ids::NodeId;
use hcube_objects::ObjectStores;
use hcube_protocol::Event;
use hcube_protocol::archive::ArchiveInput;
use tokio::runtime::{Builder, Runtime};

use super::clock::Clock;
use crate::peer::inbox::{CoreInput, CoreSender};
use crate::peer::metrics::Metrics;

/// Limits the threads that hang together with a directory in the network.
const BLOCKING_THREADS_MAX: usize = 16;

pub(super) enum ArchiveMessage {
    Peer(Box<ArchiveInput>),
    Store(u64, StoreResult),
    Stop,
}

pub(super) struct ArchiveThread {
    pub config: hcube_archive::Config,
    pub node: NodeId,
    pub clock: Clock,
    pub messages: Receiver<ArchiveMessage>,
    pub results: Sender<ArchiveMessage>,
    pub stores: ObjectStores,
    pub core: CoreSender,
    pub metrics: Arc<Metrics>,
}

impl ArchiveThread {
    pub fn run(self) {
        let mut archiver = Archiver::new(self.config, self.node, rand::random());
        // A peer without an archive never starts it.
        let mut runtime = None;
        'running: while let Ok(first) = self.messages.recv() {
            let mut inputs = Vec::new();
            let mut results = Vec::new();
            for message in [first].into_iter().chain(self.messages.try_iter()) {
                match message {
                    ArchiveMessage::Peer(input) => inputs.push(*input),
                    ArchiveMessage::Store(id, result) => results.push((id, result)),
                    ArchiveMessage::Stop => break 'running,
                }
            }
            let output = archiver.handle(self.clock.now(), inputs, results);
            if !output.peer.is_empty() {
                self.core.send(CoreInput::Events(output.peer.into_iter().map(Event::Archive).collect()));
            }
            for request in output.store {
                self.execute(runtime.get_or_insert_with(store_runtime), request);
            }
            output.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        if let Some(runtime) = runtime {
            runtime.shutdown_background();
        }
    }

    fn execute(&self, runtime: &Runtime, request: StoreRequest) {
        let count = self.metrics.archive.begin(&request.operation);
        let results = self.results.clone();
        let finish = move |(id, result)| {
            count(&result);
            let _stopped = results.send(ArchiveMessage::Store(id, result));
        };
        runtime.spawn(self.stores.execute(request).map(finish).boxed());
    }
}

fn store_runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("hcube-store");
    builder.enable_all().build().expect("cannot start the thread for the object store")
}
