//! Plans the changes that make a topic match its spec. Pure.

use hcube_api::topics::{
    CompactionMode, CreateTopic, MessageBytes, Partitioner, PartitionsError, PatchRetention, PatchTopic,
    RetentionPolicy, TopicDescription, TopicDetails, TopicPatch,
};
use hcube_core::ids::ClusterId;
use hcube_core::setting_names::{
    CLEANUP_POLICY, DIRTY_RATIO, LAG_MAX, LAG_MIN, TOMBSTONE_RETENTION, TOMBSTONES_STAY,
};
use hcube_crd::{ByteAmount, HypercubeTopicSpec};

use super::reference::TopicReference;
use crate::count::counted;
use crate::peers::TopicChange;

/// # Errors
/// Reason and message for the user if no change can make the topic match its spec.
pub(super) fn plan(
    spec: &HypercubeTopicSpec,
    reference: &TopicReference,
    cluster: ClusterId,
    details: Option<&TopicDetails>,
) -> Result<Vec<TopicChange>, (&'static str, String)> {
    let (name, owner) = (&reference.topic, &reference.owner);
    let invalid = |message: String| ("InvalidSpec", message);
    let partitions =
        spec.partitions.try_into().map_err(|error: PartitionsError| invalid(error.to_string()))?;
    let retention = retention(spec).map_err(invalid)?;
    let message_bytes = message_bytes(spec).map_err(|error| invalid(format!("maxMessageSize: {error}")))?;
    let live = details.map(|details| &details.topic);
    let mut changes = Vec::new();
    match live {
        None => {
            let owner = owner.clone();
            changes.push(TopicChange::Create(name.clone(), CreateTopic { partitions, retention, owner }));
        }
        Some(live) if !may_manage(owner, live) => {
            let message = format!("topic {name} belongs to another namespace; choose another name");
            return Err(("TopicTaken", message));
        }
        Some(live) if live.partitions.len() > usize::from(spec.partitions) => {
            let message = format!(
                "topic {name} has {} partitions, and their number cannot decrease to {}; set partitions: {0}, or recreate \
                 this resource with another topic name",
                live.partitions.len(),
                spec.partitions
            );
            return Err(("TooFewPartitions", message));
        }
        Some(live) => {
            let adds_partitions = live.partitions.len() < usize::from(spec.partitions);
            if adds_partitions || live.retention != retention {
                let patch = PatchRetention { age_ms: Some(retention.age_ms), bytes: Some(retention.bytes) };
                let partitions = adds_partitions.then_some(partitions);
                changes.push(TopicChange::Alter(name.clone(), PatchTopic { retention: patch, partitions }));
            }
        }
    }
    if let Some(bytes) =
        message_bytes.filter(|bytes| details.is_none_or(|live| live.max_message_bytes != Some(*bytes)))
    {
        changes.push(TopicChange::SetMessageBytes(name.clone(), bytes));
    }
    let keys = key_settings(spec, retention, details).map_err(invalid)?;
    if keys != TopicPatch::default() {
        changes.push(TopicChange::SetKeys(name.clone(), Box::new(keys)));
    }
    if live.map_or(0, |live| live.read_replicas) != spec.read_replicas {
        changes.push(TopicChange::SetReadReplicas(name.clone(), cluster, spec.read_replicas));
    }
    Ok(changes)
}

/// Whether a HypercubeTopic may change and delete an existing topic. In the namespace of the Hypercube it may always.
pub(super) fn may_manage(owner: &str, live: &TopicDescription) -> bool {
    owner.is_empty() || live.owner == owner
}

/// Describes the settings that a topic keeps after their fields were removed, or that others have given it.
pub(super) fn kept_settings(spec: &HypercubeTopicSpec, live: &TopicDetails) -> Option<String> {
    let mut kept = Vec::new();
    let is_compacted =
        live.compaction.as_ref().is_some_and(|compaction| compaction.mode == CompactionMode::On);
    if is_compacted && spec.compaction.is_none() {
        let name = &live.topic.name;
        kept.push(format!(
            "compaction, until you run `hcube topic alter {name} --delete-config {CLEANUP_POLICY}`"
        ));
    }
    if let Some(bytes) = live.max_message_bytes.filter(|_| spec.max_message_size.is_none()) {
        kept.push(format!("maxMessageSize {}", bytes.get()));
    }
    if let Some(partitioner) = live.partitioner.filter(|_| spec.partitioner.is_none()) {
        kept.push(format!("partitioner {partitioner}"));
    }
    (!kept.is_empty()).then(|| format!("the topic keeps what its spec leaves out: {}", kept.join("; ")))
}

/// What differs in the compaction and the partitioner.
fn key_settings(
    spec: &HypercubeTopicSpec,
    retention: RetentionPolicy,
    live: Option<&TopicDetails>,
) -> Result<TopicPatch, String> {
    let mut patch = TopicPatch::default();
    let partitioner = spec
        .partitioner
        .as_deref()
        .map(str::parse::<Partitioner>)
        .transpose()
        .map_err(|error| error.to_string())?;
    patch.partitioner =
        partitioner.filter(|wanted| *wanted != live.and_then(|live| live.partitioner).unwrap_or_default());
    let Some(compaction) = &spec.compaction else { return Ok(patch) };
    let ms = |seconds: Option<u64>| seconds.map(|seconds| seconds.saturating_mul(1000).to_string());
    // The peers set this value when keys move to other partitions.
    let stay = live
        .and_then(|live| live.settings.get(TOMBSTONE_RETENTION))
        .filter(|ms| *ms == TOMBSTONES_STAY)
        .cloned();
    let wanted = [
        (
            CLEANUP_POLICY,
            Some(
                if retention == RetentionPolicy::default() { "compact" } else { "compact,delete" }.to_owned(),
            ),
        ),
        (LAG_MIN, ms(compaction.min_lag_seconds)),
        (LAG_MAX, ms(compaction.max_lag_seconds)),
        (DIRTY_RATIO, compaction.dirty_percent.map(|percent| format!("{:?}", f64::from(percent) / 100.0))),
        (TOMBSTONE_RETENTION, ms(compaction.tombstone_seconds).or(stay)),
    ];
    let runs = live
        .and_then(|live| live.compaction.as_ref())
        .is_some_and(|compaction| compaction.mode == CompactionMode::On);
    if !runs
        || wanted.iter().any(|(name, value)| live.and_then(|live| live.settings.get(*name)) != value.as_ref())
    {
        patch.settings = wanted.map(|(name, value)| (name.to_owned(), value)).into();
    }
    Ok(patch)
}

fn message_bytes(spec: &HypercubeTopicSpec) -> Result<Option<MessageBytes>, String> {
    let Some(size) = &spec.max_message_size else { return Ok(None) };
    let bytes = size.bytes().map_err(|error| error.to_string())?;
    MessageBytes::try_from(bytes).map(Some).map_err(|error| error.to_string())
}

pub(super) fn retention(spec: &HypercubeTopicSpec) -> Result<RetentionPolicy, String> {
    let bytes = spec.retention.size.as_ref().map(ByteAmount::bytes).transpose();
    let bytes = bytes.map_err(|error| format!("retention.size: {error}"))?;
    if bytes == Some(0) {
        return Err("retention.size must be greater than 0".into());
    }
    Ok(RetentionPolicy {
        age_ms: spec.retention.age_seconds.map(|seconds| seconds.saturating_mul(1000)),
        bytes,
    })
}

/// Returns reason and note of the Event for a change. `existed` is true if the operator has seen the topic or group
/// before.
pub(super) fn describe(change: &TopicChange, existed: bool) -> (&'static str, String) {
    match change {
        TopicChange::Create(name, _) if existed => (
            "Recreated",
            format!("topic {name} was deleted by others, and its messages are lost; created it again"),
        ),
        TopicChange::Create(name, _) => ("Created", format!("created topic {name}")),
        TopicChange::Alter(name, PatchTopic { partitions: Some(partitions), .. }) => {
            let partitions = counted(partitions.get(), "partition", "partitions");
            ("PartitionsAdded", format!("topic {name} has {partitions} now"))
        }
        TopicChange::Alter(name, _) => ("Altered", format!("changed the retention of topic {name}")),
        TopicChange::SetMessageBytes(name, bytes) => {
            ("Altered", format!("the messages of topic {name} may have {} bytes now", bytes.get()))
        }
        TopicChange::SetKeys(name, _) => {
            ("Altered", format!("changed the compaction or the partitioner of topic {name}"))
        }
        TopicChange::Delete(name) => ("Deleted", format!("deleted topic {name}")),
        TopicChange::SetReadReplicas(name, _, count) => {
            ("ReadReplicasSet", format!("set the read replicas of topic {name} to {count}"))
        }
        TopicChange::PutGroup(name, group, _) if existed => {
            ("GroupAltered", format!("changed the settings of group {group} of topic {name}"))
        }
        TopicChange::PutGroup(name, group, _) => {
            ("GroupCreated", format!("created group {group} of topic {name}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{Slot, TopicId};
    use serde_json::{Value, json};

    use super::*;
    use crate::names::ObjectNames;

    fn live(partitions: u16, retention: RetentionPolicy, read_replicas: u8) -> TopicDescription {
        let partition = |partition| hcube_api::topics::Partition {
            partition,
            slot: Slot(partition),
            leader: None,
            replicas: Vec::new(),
            start_offset: None,
            high_watermark: None,
        };
        TopicDescription {
            name: "quakes".parse().unwrap(),
            id: TopicId(1),
            retention,
            read_replicas,
            owner: String::new(),
            partitions: (0..partitions).map(partition).collect(),
        }
    }

    /// Returns the planned changes for a HypercubeTopic of this owner.
    fn plan_for(
        owner: &str,
        spec: Value,
        live: Option<&TopicDescription>,
    ) -> Result<Vec<TopicChange>, &'static str> {
        let mut full = json!({"hypercube": {"name": "demo"}});
        for (key, value) in spec.as_object().unwrap() {
            full[key] = value.clone();
        }
        let spec = serde_json::from_value(full).unwrap();
        let reference = TopicReference {
            names: ObjectNames { name: "demo".into(), namespace: "home".into(), domain: "d".into() },
            cluster: Some(ClusterId(1)),
            topic: "quakes".parse().unwrap(),
            owner: owner.to_owned(),
        };
        plan(&spec, &reference, ClusterId(1), live.cloned().map(Into::into).as_ref())
            .map_err(|(reason, _)| reason)
    }

    /// Returns the Event reasons of the planned changes.
    fn changes(spec: Value, live: Option<&TopicDescription>) -> Result<Vec<&'static str>, &'static str> {
        let changes = plan_for("", spec, live)?;
        Ok(changes.iter().map(|change| describe(change, false).0).collect())
    }

    #[test]
    fn namespace_manages_only_its_own_topics() {
        let create = plan_for("shop", json!({}), None).unwrap();
        assert!(
            matches!(&create[..], [TopicChange::Create(_, create)] if create.owner == "shop"),
            "{create:?}"
        );
        let of =
            |owner: &str| TopicDescription { owner: owner.into(), ..live(1, RetentionPolicy::default(), 0) };
        for (owner, live, expected) in [
            ("shop", of("shop"), Ok(vec![])),
            ("shop", of("billing"), Err("TopicTaken")),
            ("shop", of(""), Err("TopicTaken")),
            ("", of("shop"), Ok(vec![])),
        ] {
            assert_eq!(
                plan_for(owner, json!({}), Some(&live)),
                expected,
                "{owner:?} and topic of {:?}",
                live.owner
            );
        }
    }

    #[test]
    fn each_difference_is_corrected() {
        let plain = live(1, RetentionPolicy::default(), 0);
        assert_eq!(changes(json!({}), None), Ok(vec!["Created"]));
        assert_eq!(changes(json!({"readReplicas": 2}), None), Ok(vec!["Created", "ReadReplicasSet"]));
        assert_eq!(changes(json!({}), Some(&plain)), Ok(vec![]));
        assert_eq!(changes(json!({"retention": {"ageSeconds": 5}}), Some(&plain)), Ok(vec!["Altered"]));
        assert_eq!(changes(json!({"partitions": 2}), Some(&plain)), Ok(vec!["PartitionsAdded"]));
        let large = plan_for("", json!({"maxMessageSize": "10Mi"}), Some(&plain)).unwrap();
        assert!(
            matches!(&large[..], [TopicChange::SetMessageBytes(_, bytes)] if bytes.get() == 10 << 20),
            "{large:?}"
        );
        let compacted = json!({"compaction": {"dirtyPercent": 10}, "partitioner": "crc32"});
        let [TopicChange::SetKeys(_, patch)] = &plan_for("", compacted, Some(&plain)).unwrap()[..] else {
            panic!("one change")
        };
        let given = [CLEANUP_POLICY, DIRTY_RATIO, LAG_MAX].map(|name| patch.settings[name].as_deref());
        assert_eq!(
            (given, patch.partitioner),
            ([Some("compact"), Some("0.1"), None], Some(Partitioner::Crc32))
        );
        assert_eq!(changes(json!({"maxMessageSize": "11Mi"}), Some(&plain)), Err("InvalidSpec"));
        let custom = live(1, RetentionPolicy { age_ms: Some(5000), bytes: Some(1 << 30) }, 1);
        let same = json!({"retention": {"ageSeconds": 5, "size": "1Gi"}, "readReplicas": 1});
        assert_eq!(changes(same, Some(&custom)), Ok(vec![]));
        assert_eq!(changes(json!({}), Some(&custom)), Ok(vec!["Altered", "ReadReplicasSet"]));
    }

    #[test]
    fn removed_fields_keep_their_settings_and_are_named() {
        let mut details: TopicDetails = live(1, RetentionPolicy::default(), 0).into();
        let spec = |fields: Value| {
            let mut spec = fields;
            spec["hypercube"] = json!({"name": "demo"});
            serde_json::from_value::<HypercubeTopicSpec>(spec).unwrap()
        };
        assert_eq!(kept_settings(&spec(json!({})), &details), None);
        details.partitioner = Some(Partitioner::Crc32);
        details.max_message_bytes = Some((4_u64 << 20).try_into().unwrap());
        details.compaction = Some(hcube_api::topics::TopicCompaction::new(CompactionMode::On, Vec::new()));
        let all = json!({"compaction": {}, "maxMessageSize": "4Mi", "partitioner": "crc32"});
        assert_eq!(kept_settings(&spec(all.clone()), &details), None);
        for removed in ["compaction", "maxMessageSize", "partitioner"] {
            let mut fields = all.clone();
            fields.as_object_mut().unwrap().remove(removed);
            let message = kept_settings(&spec(fields), &details).unwrap();
            assert!(message.contains(removed) && !message.contains(';'), "{message}");
        }
    }

    #[test]
    fn impossible_changes_are_errors() {
        let three = live(3, RetentionPolicy::default(), 0);
        assert_eq!(changes(json!({}), Some(&three)), Err("TooFewPartitions"));
        for size in ["0", "100m"] {
            let spec = json!({"retention": {"size": size}});
            assert_eq!(changes(spec.clone(), None), Err("InvalidSpec"), "{size}");
            assert_eq!(changes(spec, Some(&three)), Err("InvalidSpec"), "{size}");
        }
    }
}
