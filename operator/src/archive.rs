//! Translates `spec.archive` and `spec.restore` for the peers. Each error begins with its field.

use hcube_api::archive::{ArchiveReason, ArchiveSchedule, CloudIdentity, RestoreSelection, StoreAddress};
use hcube_core::feature;
use hcube_crd::HypercubeSpec;
use hcube_crd::hypercube::StoreAccessSpec;
use k8s_openapi::jiff::Timestamp;

/// The names of the two fields, and of the directories at which their claims are mounted.
pub(crate) const ARCHIVE: &str = "archive";
pub(crate) const RESTORE: &str = "restore";

pub(crate) fn settings(spec: &HypercubeSpec) -> Result<Option<(StoreAddress, ArchiveSchedule)>, String> {
    let Some(archive) = &spec.archive else { return Ok(None) };
    let parse = |field: &str, text: &Option<String>| {
        let error = || format!("archive.{field} must be a number with s, m, h or d");
        text.as_deref().map(|text| duration_ms(text).ok_or_else(error)).transpose()
    };
    let mut schedule = ArchiveSchedule::default()
        .with(parse("interval", &archive.interval)?, parse("window", &archive.window)?);
    schedule.local_retention_ms = parse("localRetention", &archive.local_retention)?;
    schedule.check().map_err(|problem| {
        format!("archive.{}", problem.detail.replace("local-retention", "localRetention"))
    })?;
    if archive.local_retention.is_some() && spec.feature_level.is_some_and(|level| level < feature::TIERING) {
        return Err(format!("archive.localRetention requires featureLevel {} or higher", feature::TIERING));
    }
    Ok(Some((address(spec, ARCHIVE, &archive.url, &archive.access)?, schedule)))
}

pub(crate) fn selection(spec: &HypercubeSpec) -> Result<Option<RestoreSelection>, String> {
    let own = settings(spec)?;
    let Some(restore) = &spec.restore else { return Ok(None) };
    let mut selection = match (&restore.url, own) {
        (Some(url), Some((own, _))) if *url == own.url && restore.access.endpoint == own.endpoint => {
            return Err("restore.url is only read, so archive.url must differ; to continue that archive, remove restore.url".into());
        }
        (Some(url), _) => RestoreSelection::new(address(spec, RESTORE, url, &restore.access)?),
        (None, Some((store, schedule)))
            if restore.topics.is_empty() && restore.access == StoreAccessSpec::default() =>
        {
            let mut selection = RestoreSelection::new(store);
            selection.take_over = Some(schedule.into());
            selection
        }
        (None, _) => {
            return Err(
                "restore.url is required without archive, and for all fields of restore except at, skipWait and acceptDataLoss".into()
            );
        }
    };
    if restore.skip_wait && selection.take_over.is_none() {
        return Err("restore.skipWait has no effect with restore.url, which never waits; remove it".into());
    }
    selection.skip_wait = restore.skip_wait;
    selection.accept_data_loss = restore.accept_data_loss;
    if let Some(at) = &restore.at {
        let ms = at.parse::<Timestamp>().ok().and_then(|time| time.as_millisecond().try_into().ok());
        selection.at_ms =
            Some(ms.ok_or_else(|| {
                format!("restore.at must be a time such as 2026-12-17T08:00:00Z, not {at:?}")
            })?);
    }
    for topic in &restore.topics {
        selection.topics.push(topic.parse().map_err(|error| format!("restore.topics: {error}"))?);
    }
    Ok(Some(selection))
}

fn address(
    spec: &HypercubeSpec,
    field: &str,
    url: &str,
    access: &StoreAccessSpec,
) -> Result<StoreAddress, String> {
    if spec.feature_level.is_some_and(|level| level < feature::ARCHIVE) {
        return Err(format!("{field} requires featureLevel {} or higher", feature::ARCHIVE));
    }
    if url.starts_with("file:") || access.claim_name.is_some() {
        let is_on_claim = format!("{url}/").starts_with(&format!("file:///{field}/")) && !url.contains("..");
        if !is_on_claim || access.claim_name.is_none() {
            return Err(format!(
                "{field}.claimName and a URL that begins with file:///{field} require each other"
            ));
        }
    } else if access.secret_name.is_none() && access.identity.is_none() {
        return Err(format!("{field}.secretName or {field}.identity is required"));
    }
    let mut address = StoreAddress::new(url);
    address.endpoint.clone_from(&access.endpoint);
    address.region.clone_from(&access.region);
    address.identity = match access.identity.as_deref() {
        None => None,
        Some("WebIdentity") => Some(CloudIdentity::WebIdentity),
        Some("PodIdentity") => Some(CloudIdentity::PodIdentity),
        Some("InstanceMetadata") => Some(CloudIdentity::InstanceMetadata),
        Some(_) => {
            return Err(format!("{field}.identity must be WebIdentity, PodIdentity or InstanceMetadata"));
        }
    };
    Ok(address)
}

const UNITS: [(char, u64); 4] = [('d', 86_400_000), ('h', 3_600_000), ('m', 60_000), ('s', 1000)];

/// In the largest unit that divides it.
pub(crate) fn duration_text(ms: u64) -> String {
    let (unit, size) = UNITS.into_iter().find(|(_, size)| ms.is_multiple_of(*size)).unwrap_or(('s', 1000));
    format!("{}{unit}", ms / size)
}

fn duration_ms(text: &str) -> Option<u64> {
    UNITS.into_iter().find_map(|(unit, ms)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(ms))
}

/// With milliseconds, so that it selects the same restore point in `restore.at`.
pub(crate) fn time_text(ms: u64) -> String {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default().to_string()
}

/// The reason of a condition.
pub(crate) fn reason(reason: ArchiveReason) -> &'static str {
    match reason {
        ArchiveReason::StoreUnavailable => "StoreUnavailable",
        ArchiveReason::StoreRefused => "StoreRefused",
        ArchiveReason::InUse => "ArchiveInUse",
        ArchiveReason::Fenced => "ArchiveFenced",
        ArchiveReason::Damaged => "ArchiveDamaged",
        ArchiveReason::Incomplete => "CheckpointIncomplete",
        ArchiveReason::NoRestorePoint => "NoRestorePoint",
        _ => "ArchiveFailed",
    }
}
