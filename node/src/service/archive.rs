//! The state of the archive, as far as a client may see it.

use std::time::SystemTime;

use hcube_api::archive::ArchiveOverview;
use hcube_metadata::archive::ArchiveCause;
use hcube_objects::{address_of, failure_of};

use super::broker::BrokerClient;

pub(crate) fn overview(broker: &BrokerClient) -> ArchiveOverview {
    let meta = broker.handle.meta();
    let archive = &meta.archive;
    let mut overview = ArchiveOverview::default();
    overview.retention_paused = archive.is_retention_paused;
    let Some(settings) = &archive.settings else { return overview };
    let summary = archive.summary;
    overview.enabled = true;
    overview.schedule = overview.schedule.with(Some(settings.interval_ms), Some(settings.window_ms));
    overview.schedule.local_retention_ms = archive.local_retention_ms();
    overview.has_only_copy = archive.tiering.is_some();
    overview.interval_ms = summary.interval_ms.max(settings.interval_ms);
    overview.oldest_restore_point_ms = summary.oldest.map(|point| point.time_ms);
    overview.newest_restore_point_ms = summary.newest.map(|point| point.time_ms);
    overview.age_ms = summary.newest.map(|point| agreed_time_ms(broker).saturating_sub(point.time_ms));
    overview.checkpoint = summary.newest.map(|point| point.number);
    overview.bytes = summary.bytes;
    overview.pending_bytes = summary.pending_bytes;
    overview.expiry_paused = archive.is_floor_paused;
    overview.fault =
        archive.problem().filter(|problem| problem.cause != ArchiveCause::Behind).cloned().map(failure_of);
    if broker.caller.sees_everything() {
        overview.store = Some(address_of(&settings.location));
    } else if let Some(fault) = &mut overview.fault {
        // It can name the store, and topics of others.
        fault.detail = "only administrators see the cause".into();
    }
    overview
}

/// The time of most clocks, which is also that of checkpoints.
fn agreed_time_ms(broker: &BrokerClient) -> u64 {
    let own = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    u64::try_from(own).unwrap_or(u64::MAX).saturating_sub_signed(broker.handle.status().clock_offset_ms)
}
