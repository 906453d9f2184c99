//! The administration of the archive.

use hcube_api::admin::ClusterRef;
use hcube_api::archive::{PutArchive, RequestedCheckpoint};
use hcube_api::{Problem, json};
use hcube_archive::jobs;
use hcube_core::feature;
use hcube_metadata::archive::{ArchiveSettings, ArchiveState};
use hcube_objects::{ObjectStores, failure_of, location_of, run_job, settings_of};
use hcube_protocol::archive::ArchiveCommand;
use http::StatusCode;

use super::members::AdminService;
use crate::http::body::Response;
use crate::http::response;
use crate::peer::config::Config;
use crate::service::archive::overview;
use crate::service::error::{RequestKind, needs_level};

/// Longer than the archive tries a command.
const TIMEOUT_MS: u32 = 30_000;
/// How long a response waits until this peer has applied the change.
const APPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

pub(super) fn check_level(level: u32) -> Result<(), Problem> {
    if level >= feature::ARCHIVE {
        return Ok(());
    }
    Err(Problem::invalid(format!(
        "an archive needs feature level {}, not {level}; update all peers, and do not hold the level",
        feature::ARCHIVE
    )))
}

fn check_tiering_level(request: &PutArchive, level: u32) -> Result<(), Problem> {
    if level < feature::TIERING && request.schedule.local_retention_or(None).is_some() {
        return Err(needs_level("a local retention", feature::TIERING));
    }
    Ok(())
}

/// `POST /v1/archive/check`
pub(super) async fn check(config: &Config, body: &[u8]) -> Result<Response, Problem> {
    let request: PutArchive = json::from_slice(body)?;
    check_level(config.feature_level)?;
    check_tiering_level(&request, config.feature_level)?;
    let (stores, settings) = prepare(config, &request, None).await?;
    let buffers = config.archive;
    let job = move || jobs::check_unused(buffers, settings.location, request.cluster_id, rand::random());
    run_job(&stores, job, |_| {}).await.map_err(failure_of)?;
    Ok(response::json(StatusCode::OK, &request))
}

async fn prepare(
    config: &Config,
    request: &PutArchive,
    current: Option<&ArchiveState>,
) -> Result<(ObjectStores, ArchiveSettings), Problem> {
    request.schedule.check()?;
    let location = location_of(&request.store);
    let stores = ObjectStores::new(config.archive_credentials.clone());
    // An empty directory must not take the place of one with the only copy.
    let has_only_copy = current.is_some_and(|archive| archive.tiering.is_some());
    let current = current.and_then(|archive| archive.settings.as_ref());
    let reached =
        if has_only_copy { stores.contact(&location).await } else { stores.prepare(&location).await };
    reached.map_err(|problem| match current.filter(|own| has_only_copy && own.location != location) {
        Some(_) => failure_of(problem.cause.with(format!("{}; the present archive has the only copy of old messages, so turn the local retention off first", problem.detail))),
        None => failure_of(problem),
    })?;
    let settings = settings_of(&stores, location, request.schedule, current).await.map_err(failure_of)?;
    Ok((stores, settings))
}

impl AdminService<'_> {
    /// `GET /v1/archive`
    pub fn describe_archive(&self) -> Response {
        response::json(StatusCode::OK, &overview(&self.broker))
    }

    /// `PUT /v1/archive`
    pub async fn enable_archive(&self, config: &Config, body: &[u8]) -> Result<Response, Problem> {
        let request: PutArchive = json::from_slice(body)?;
        self.check_cluster(request.cluster_id)?;
        check_level(self.broker.handle.meta().feature_level)?;
        check_tiering_level(&request, self.broker.handle.meta().feature_level)?;
        let (_, settings) = prepare(config, &request, Some(&self.broker.handle.meta().archive)).await?;
        self.command(ArchiveCommand::Enable(settings.clone().into())).await?;
        let local_ms =
            request.schedule.local_retention_or(self.broker.handle.meta().archive.local_retention_ms());
        if request.schedule.local_retention_ms.is_some()
            && self.broker.handle.meta().feature_level >= feature::TIERING
        {
            self.command(ArchiveCommand::LocalRetention(local_ms)).await?;
        }
        Ok(self
            .when_applied(|archive| {
                archive.settings.as_ref() == Some(&settings) && archive.local_retention_ms() == local_ms
            })
            .await)
    }

    /// `POST /v1/archive/disable`
    pub async fn disable_archive(&self, body: &[u8]) -> Result<Response, Problem> {
        self.check_reference(body)?;
        self.command(ArchiveCommand::Disable).await?;
        Ok(self.when_applied(|archive| archive.settings.is_none()).await)
    }

    /// `POST /v1/archive/resume`
    pub async fn resume_archive(&self, body: &[u8]) -> Result<Response, Problem> {
        self.check_reference(body)?;
        self.command(ArchiveCommand::Resume).await?;
        Ok(self
            .when_applied(|archive| {
                !(archive.is_floor_paused || archive.is_retention_paused || archive.is_fenced())
            })
            .await)
    }

    /// `POST /v1/archive/checkpoint`
    pub async fn request_checkpoint(&self, body: &[u8]) -> Result<Response, Problem> {
        self.check_reference(body)?;
        let mut requested = RequestedCheckpoint::default();
        requested.checkpoint = self.command(ArchiveCommand::Checkpoint).await?;
        Ok(response::json(StatusCode::OK, &requested))
    }

    fn check_reference(&self, body: &[u8]) -> Result<(), Problem> {
        let ClusterRef { cluster_id } = json::from_slice(body)?;
        self.check_cluster(cluster_id)?;
        check_level(self.broker.handle.meta().feature_level)
    }

    async fn command(&self, command: ArchiveCommand) -> Result<u64, Problem> {
        Ok(self
            .broker
            .request_with(command, RequestKind::Other, TIMEOUT_MS)
            .await?
            .answer
            .map_err(failure_of)?)
    }

    async fn when_applied(&self, is_applied: impl Fn(&ArchiveState) -> bool) -> Response {
        let applied = self.broker.handle.wait_for_meta(|meta| is_applied(&meta.archive));
        let _lagging = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
        self.describe_archive()
    }
}
