//! Metrics of the archive, and of this peer's requests to its store.

use hcube_api::archive::ArchiveOverview;
use hcube_archive::{StoreError, StoreOperation, StoreResult};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

use super::series::OptionalGauge;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    operation: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Default)]
pub(crate) struct ArchiveMetrics {
    age: OptionalGauge,
    oldest: OptionalGauge,
    size: OptionalGauge,
    pending: OptionalGauge,
    requests: Family<RequestLabels, Counter>,
    uploaded: Counter,
}

impl ArchiveMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register_with_unit("archive_restore_point_age", "Age of the newest restore point; missing without one", Unit::Seconds, self.age.clone());
        r.register_with_unit("archive_oldest_restore_point_time", "Time of the oldest restore point, since 1970", Unit::Seconds, self.oldest.clone());
        r.register_with_unit("archive_size", "Size of the last checkpoint; missing without an archive", Unit::Bytes, self.size.clone());
        r.register_with_unit("archive_pending", "Messages that the last checkpoint has left for the next ones", Unit::Bytes, self.pending.clone());
        r.register("archive_requests", "Requests of this peer to the object store; the outcome is ok, refused or failed", self.requests.clone());
        r.register_with_unit("archive_uploaded", "Objects that this peer has created", Unit::Bytes, self.uploaded.clone());
    }

    pub fn update(&self, archive: &ArchiveOverview) {
        self.age.replace(archive.age_ms.map(|ms| ([], ms / 1000)));
        self.oldest.replace(archive.oldest_restore_point_ms.map(|ms| ([], ms / 1000)));
        self.size.replace(archive.enabled.then_some(([], archive.bytes)));
        self.pending.replace(archive.enabled.then_some(([], archive.pending_bytes)));
    }

    /// Returns the function that counts the result of a request.
    pub fn begin(&self, operation: &StoreOperation) -> impl FnOnce(&StoreResult) + use<> {
        let (operation, bytes) = match operation {
            StoreOperation::Create { bytes, .. } => ("create", bytes.len() as u64),
            StoreOperation::Get { .. } => ("get", 0),
            StoreOperation::List { .. } => ("list", 0),
            StoreOperation::Delete { .. } => ("delete", 0),
        };
        let requests = self.requests.clone();
        let uploaded = self.uploaded.clone();
        move |result: &StoreResult| {
            let outcome = match result {
                Ok(_) | Err(StoreError::NotFound | StoreError::AlreadyExists) => "ok",
                Err(StoreError::Refused(_)) => "refused",
                Err(StoreError::Failed(_)) => "failed",
            };
            requests.get_or_create(&RequestLabels { operation, outcome }).inc();
            uploaded.inc_by(if result.is_ok() { bytes } else { 0 });
        }
    }
}
