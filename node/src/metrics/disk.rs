//! Metrics of this peer's disk: space, damage and repairs.

use hcube_broker::request::NodeReport;
use prometheus_client::registry::{Registry, Unit};

use super::series::GaugeSeries;

type OptionalGauge = GaugeSeries<[(&'static str, &'static str); 0]>;

#[derive(Debug, Default)]
pub(crate) struct DiskMetrics {
    free: OptionalGauge,
    size: OptionalGauge,
}

impl DiskMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register_with_unit("disk_free", "Free space of the file system with the data directory; missing while it is unknown", Unit::Bytes, self.free.clone());
        r.register_with_unit("disk_size", "Used and free space of the file system with the data directory", Unit::Bytes, self.size.clone());
    }

    pub fn update(&self, report: &NodeReport) {
        let space = report.disk.and_then(|disk| disk.space);
        self.free.replace(space.map(|space| ([], space.free_bytes)));
        self.size.replace(space.map(|space| ([], space.total_bytes)));
    }
}
