//! The archive, and the restore from it. A problem of the store is `invalid-argument`; see `ArchiveFailure::of`.

use std::time::Duration;

use futures_util::future::try_join_all;
use hcube_api::admin::ClusterRef;
use hcube_api::archive::{
    ArchiveOverview, PutArchive, RequestedCheckpoint, RestoreReport, RestoreStage, StartRestore,
};
use hcube_api::paths;
use hcube_core::ids::{ClusterId, Vertex};
use reqwest::Method;

use super::Admin;
use crate::error::Error;
use crate::request::ApiRequest;

/// How much longer a response takes if the store does not respond.
const STORE_WAIT: Duration = Duration::from_secs(28);

impl Admin {
    /// Returns settings and restore points of the archive.
    ///
    /// # Errors
    /// `not-found` from older versions; see [`Error`].
    pub async fn archive(&self) -> Result<ArchiveOverview, Error> {
        self.client.archive().await
    }

    /// Enables the archive, or changes its settings.
    ///
    /// # Errors
    /// `invalid-argument` if a peer cannot use the store, or if it has the archive of another hypercube; see [`Error`].
    pub async fn enable_archive(&self, archive: &PutArchive) -> Result<ArchiveOverview, Error> {
        self.client
            .execute(&ApiRequest::new(Method::PUT, paths::ARCHIVE).json(archive).wait(STORE_WAIT))
            .await?
            .json()
    }

    /// Checks that a new hypercube could use a store. The peer need not be a member.
    ///
    /// # Errors
    /// See [`Self::enable_archive`].
    pub async fn check_archive(&self, archive: &PutArchive) -> Result<(), Error> {
        self.client
            .execute(&ApiRequest::new(Method::POST, paths::ARCHIVE_CHECK).json(archive).wait(STORE_WAIT))
            .await
            .map(drop)
    }

    /// Stops the archive. Its objects stay.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn disable_archive(&self, cluster: ClusterId) -> Result<ArchiveOverview, Error> {
        self.client.execute(&post(paths::ARCHIVE_DISABLE, cluster)).await?.json()
    }

    /// Requests a restore point, and does not wait for it.
    ///
    /// # Errors
    /// `invalid-argument` without an archive; see [`Error`].
    pub async fn request_checkpoint(&self, cluster: ClusterId) -> Result<RequestedCheckpoint, Error> {
        self.client.execute(&post(paths::ARCHIVE_CHECKPOINT, cluster)).await?.json()
    }

    /// Lets messages and restore points expire again, and continues a fenced archive.
    ///
    /// # Errors
    /// `invalid-argument` if another hypercube has taken the archive over; see [`Error`].
    pub async fn resume_archive(&self, cluster: ClusterId) -> Result<ArchiveOverview, Error> {
        self.client.execute(&post(paths::ARCHIVE_RESUME, cluster)).await?.json()
    }

    /// Starts the restore of this peer, or returns its progress. See [`advance_restore`].
    ///
    /// # Errors
    /// `wrong-cluster`, `already-bootstrapped`; see [`Error`]. Problems of the archive are in the report.
    pub async fn restore(&self, request: &StartRestore) -> Result<RestoreReport, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::RESTORE).json(request)).await?.json()
    }
}

fn post(path: &'static str, cluster_id: ClusterId) -> ApiRequest {
    ApiRequest::new(Method::POST, path).json(&ClusterRef { cluster_id }).wait(STORE_WAIT)
}

/// Takes the next step of a restore, and returns the progress of all founders together. Repeat it until that is finished.
///
/// `send` calls [`Admin::restore`] at a founder. The hypercube only begins to exist when all have their replicas.
///
/// # Errors
/// The first error of `send`.
pub async fn advance_restore<E, F: Future<Output = Result<RestoreReport, E>>>(
    request: &StartRestore,
    send: impl Fn(Vertex, StartRestore) -> F,
) -> Result<RestoreReport, E> {
    let mut total = send(Vertex(0), request.clone()).await?;
    if total.plan.is_none() || total.stage == RestoreStage::Finished {
        return Ok(total);
    }
    let mut planned = request.clone();
    planned.plan = total.plan;
    let mut others = Vec::new();
    for founder in &request.bootstrap.founders {
        others.extend((founder.vertex != Vertex(0)).then(|| send(founder.vertex, planned.clone())));
    }
    for report in try_join_all(others).await? {
        total.stage = total.stage.min(report.stage.max(RestoreStage::Downloading));
        total.downloaded_bytes += report.downloaded_bytes;
        total.total_bytes += report.total_bytes;
        total.failure = total.failure.or(report.failure);
    }
    if total.stage == RestoreStage::Downloaded {
        let mut last = request.clone();
        last.finish = true;
        total.stage = send(Vertex(0), last).await?.stage;
    }
    Ok(total)
}
