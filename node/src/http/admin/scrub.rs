//! Scrubs, and the accepting of losses.

use hcube_api::admin::{
    LostMessages, LostOffsetRange, PeerScrub, ScrubStatus, SkipLost, SlotLoss, StartScrub,
};
use hcube_api::{Problem, json};
use hcube_core::feature;
use hcube_core::ids::NodeId;
use hcube_core::meta::LossCause;
use hcube_core::setting_names::COMPACTED;
use hcube_core::topic::{Name, slot_of};
use hcube_metadata::{LossChange, LossRecord, LostRange, Meta, StoredSettings, Topic, TypedSettings};
use hcube_protocol::command::LostEntries;
use hcube_protocol::damage::{DamageReport, LostRecords, RepairOrder};
use hcube_protocol::request::ask;
use http::StatusCode;

use super::members::AdminService;
use crate::http::body::Response;
use crate::http::response;
use crate::service::error::{needs_level, unknown_topic};

impl AdminService<'_> {
    /// `GET /v1/scrub`
    pub async fn describe_scrub(&self) -> Result<Response, Problem> {
        Ok(response::json(StatusCode::OK, &self.order_repairs(RepairOrder::Report, None).await?))
    }

    /// `POST /v1/scrub`
    pub async fn start_scrub(&self, body: &[u8]) -> Result<Response, Problem> {
        let request: StartScrub = json::from_slice(body)?;
        self.check_cluster(request.cluster_id)?;
        if request.restored {
            self.report_restore().await?;
            return self.describe_scrub().await;
        }
        let order = if request.accept_data_loss { RepairOrder::AcceptLoss } else { RepairOrder::Scrub };
        let meta = self.broker.handle.meta();
        let status = self.order_repairs(order, request.node_id).await?;
        let ids: Vec<u64> =
            meta.loss_records.iter().filter(|record| !record.is_accepted).map(|record| record.id).collect();
        // Stuck replicas come first. The metadata may be among them.
        if request.accept_data_loss
            && !ids.is_empty()
            && status.peers.iter().all(|peer| peer.stuck_replicas == 0)
        {
            tracing::warn!(losses = ids.len(), "accepting losses on request");
            self.broker.request(Box::new(LossChange::Accept(ids))).await?;
        }
        Ok(response::json(StatusCode::OK, &status))
    }

    /// `POST /v1/topics/{topic}/skip-lost`
    pub async fn skip_lost(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let SkipLost { cluster_id, partition } = json::from_slice(body)?;
        self.check_cluster(cluster_id)?;
        let meta = self.broker.handle.meta();
        let topic = meta.topic(name).ok_or_else(|| unknown_topic(name))?;
        let status = self.order_repairs(RepairOrder::Report, None).await?;
        if status.lost.iter().any(|lost| lost.topic == name.as_str() && lost.partition == partition) {
            if !meta.may_have_holes(topic.id) && *name != hcube_core::topic::kafka_groups_topic() {
                self.broker.update_topic(name, 0, allow_holes).await?;
            }
            tracing::warn!(topic = %name, partition, "skipping lost messages on request");
            let nodes = meta
                .placement_of(slot_of(name, partition, meta.slots).into())
                .map(|placement| placement.nodes());
            for node in nodes.unwrap_or_default().into_values().filter(|node| !meta.is_lost(*node)) {
                self.broker
                    .request(ask::Repair { node, order: RepairOrder::Skip((topic.id, partition)) })
                    .await?;
            }
        }
        Ok(response::json(StatusCode::OK, &status))
    }

    /// Records a loss of unknown size in the metadata and in each slot.
    async fn report_restore(&self) -> Result<(), Problem> {
        let meta = self.broker.handle.meta();
        if meta.feature_level < feature::LOSSES {
            return Err(needs_level("reporting a restore", feature::LOSSES));
        }
        tracing::warn!("volumes were restored: all offsets jump on request");
        let cause = LossCause::OldDisks;
        for (shard, _) in meta.shards() {
            let id = rand::random();
            if let Some(slot) = shard.slot() {
                let lost = LostEntries {
                    id,
                    cause,
                    topics_version: meta.topics_version(),
                    offsets: LostEntries::UNKNOWN_OFFSETS,
                    ranges: Vec::new(),
                };
                self.broker.request(ask::ReportLoss { slot, lost: Box::new(lost) }).await?;
            } else {
                let record = LossRecord::new(id, shard, cause, Vec::new());
                self.broker.request(Box::new(LossChange::Record { record, topics: Vec::new() })).await?;
            }
        }
        // A slot answers again when its loss is recorded.
        for slot in meta.shards().filter_map(|(shard, _)| shard.slot()) {
            self.broker.request(ask::SlotOffsets { slot, partitions: Vec::new() }).await?;
        }
        Ok(())
    }

    /// Sends an order to one member or to all, and collects the reports of all.
    async fn order_repairs(&self, order: RepairOrder, only: Option<NodeId>) -> Result<ScrubStatus, Problem> {
        if self.broker.handle.meta().feature_level < feature::REPAIR {
            return Err(needs_level("a scrub", feature::REPAIR));
        }
        let view = self.broker.view();
        let request = |node| ask::Repair {
            node,
            order: if only.is_none_or(|only| only == node) { order } else { RepairOrder::Report },
        };
        let mut status = ScrubStatus::default();
        for (node, report) in
            self.broker.request_each(view.meta.members.keys().copied().collect(), request).await
        {
            let label = view.label(view.meta.members[&node].vertex).to_string();
            match report {
                Some(report) => {
                    status.peers.push(peer_scrub(label, node, &report));
                    status.losses.extend(
                        report.recovery.previews.iter().map(|record| slot_loss(&view.meta, record, true)),
                    );
                    status.lost.extend(report.lost.into_iter().map(lost_messages));
                }
                None => status.unreachable.push(label),
            }
        }
        let recorded = view.meta.loss_records.iter().filter(|record| !record.is_accepted);
        status.losses.extend(recorded.map(|record| slot_loss(&view.meta, record, false)));
        status.losses.sort_by_key(|loss| loss.slot);
        status.peers.sort_by(|one, other| one.label.cmp(&other.label));
        status.lost.sort();
        status.lost.dedup_by(|next, lost| {
            let is_joined = (&lost.topic, lost.partition) == (&next.topic, next.partition)
                && next.first_offset <= lost.end_offset;
            if is_joined {
                lost.end_offset = lost.end_offset.max(next.end_offset);
            }
            is_joined
        });
        Ok(status)
    }
}

/// Gives a topic the mark of one that was compacted once.
fn allow_holes(topic: &Topic, mut settings: StoredSettings) -> Result<StoredSettings, Problem> {
    let typed = TypedSettings::of(&settings.annotations);
    if typed.compacts && !typed.is_compacted {
        return Err(Problem::invalid(format!(
            "this would start the compaction of {}; set its cleanup policy first",
            topic.name
        )));
    }
    settings.annotations.insert(COMPACTED.to_owned(), "true".to_owned());
    Ok(settings)
}

fn peer_scrub(label: String, node: NodeId, report: &DamageReport) -> PeerScrub {
    let mut peer = PeerScrub::default();
    peer.label = label;
    peer.node_id = node;
    peer.running = report.scrub.is_running;
    peer.checked_bytes = report.scrub.checked_bytes;
    peer.total_bytes = report.scrub.total_bytes;
    peer.completed_ms = report.scrub.completed_ms;
    peer.repairing_files = report.waiting;
    peer.repaired_files = report.repaired;
    peer.untrusted_replicas = report.untrusted_replicas;
    peer.stuck_replicas = report.stuck_replicas;
    peer.differing_replicas = report.recovery.differing_replicas;
    peer
}

fn lost_messages(records: LostRecords) -> LostMessages {
    let mut lost = LostMessages::default();
    lost.topic = records.topic;
    lost.partition = records.partition;
    lost.first_offset = records.first;
    lost.end_offset = records.end;
    lost
}

/// Without the topics that were deleted since.
fn slot_loss(meta: &Meta, record: &LossRecord, is_waiting: bool) -> SlotLoss {
    let range = |&LostRange { partition: (topic, partition), first, end, is_exact }: &LostRange| {
        let mut range = LostOffsetRange::default();
        range.topic = meta.topic_by_id(topic)?.name.to_string();
        range.partition = partition;
        range.first_offset = first;
        range.end_offset = end;
        range.exact = is_exact;
        Some(range)
    };
    let mut loss = SlotLoss::default();
    loss.id = format!("{:016x}", record.id);
    loss.slot = record.shard.slot();
    loss.cause = record.cause.name().to_owned();
    loss.waiting = is_waiting;
    loss.ranges = record.ranges.iter().filter_map(range).collect();
    loss.unlisted_ranges = record.unlisted;
    loss
}
