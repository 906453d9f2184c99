//! Publishes Kubernetes Events.

pub(crate) mod decisions;
mod dedup;
pub(crate) mod describe;

use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource};

use crate::names::FIELD_MANAGER;
use dedup::EventDedup;

/// Kubernetes rejects Events with notes longer than 1,024 bytes.
const NOTE_BYTES_MAX: usize = 1000;

pub struct EventPublisher {
    client: Client,
    reporter: Reporter,
    dedup: EventDedup,
}

impl EventPublisher {
    /// `pod` is the name of the operator's own pod.
    pub fn new(client: Client, pod: Option<String>) -> Self {
        let reporter = Reporter { controller: FIELD_MANAGER.into(), instance: pod };
        Self { client, reporter, dedup: EventDedup::default() }
    }

    pub async fn normal(&self, object: &impl Resource<DynamicType = ()>, reason: &str, note: String) {
        self.publish(object, EventType::Normal, reason, note).await;
    }

    pub async fn warning(&self, object: &impl Resource<DynamicType = ()>, reason: &str, note: String) {
        self.publish(object, EventType::Warning, reason, note).await;
    }

    /// Failures are only logged, because Events are informational.
    async fn publish(
        &self,
        object: &impl Resource<DynamicType = ()>,
        type_: EventType,
        reason: &str,
        mut note: String,
    ) {
        note.truncate(note.floor_char_boundary(NOTE_BYTES_MAX));
        // A long-lived Recorder merges Events with the same type, reason and object for six minutes, and keeps only the
        // first note. If two peers joined, the second one would be missing. A new Recorder merges nothing.
        let recorder = Recorder::new(self.client.clone(), self.reporter.clone());
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: Some(note),
            action: "Reconcile".into(),
            secondary: None,
        };
        if let Err(error) = recorder.publish(&event, &object.object_ref(&())).await {
            tracing::warn!(%error, reason, "cannot publish an Event");
        }
    }
}
