//! The actions that use an object store.

use hcube_api::admin::Bootstrap;
use hcube_api::archive::{ArchiveFailure, ArchiveReason, PutArchive, RestoreStage, StartRestore};
use hcube_core::ids::{ClusterId, Vertex};

use crate::archive::{self, ARCHIVE, RESTORE};
use crate::context::Context;
use crate::error::Error;
use crate::events::decisions::Decisions;
use crate::peers::{MemberChange, PeerEndpoint};
use crate::plan::{Notice, PlanAction, PlanInput, Severity};

/// The log of the first peer has all of them.
const WARNING_EVENTS_MAX: usize = 10;

/// An empty hypercube must not take the place of one whose archive is at this URL.
pub(super) async fn check_unused(
    context: &Context,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    cluster: ClusterId,
) -> Result<(), Error> {
    let Some((store, schedule)) = archive::settings(input.spec).map_err(Error::Object)? else {
        return Ok(());
    };
    send(context, peers, &MemberChange::CheckArchive(PutArchive::new(cluster, store, schedule.into()))).await
}

/// Waits for one peer, because a store may take seconds to fail.
pub(super) async fn send(
    context: &Context,
    peers: &[PeerEndpoint],
    change: &MemberChange,
) -> Result<(), Error> {
    let result = context.peers.change_members(peers.first().ok_or(Error::NoResponse)?, change).await;
    result.map_err(|error| {
        error.problem().and_then(ArchiveFailure::of).map_or(Error::Peer(error), Error::Archive)
    })
}

/// Succeeds when the hypercube exists.
pub(super) async fn restore(
    context: &Context,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    bootstrap: Bootstrap,
    decisions: &mut Decisions<'_>,
) -> Result<(), Error> {
    let selection =
        archive::selection(input.spec).map_err(Error::Object)?.expect("only planned with spec.restore");
    let send = |vertex: Vertex, request: StartRestore| {
        let host = input.names.host(vertex.0);
        let peer = peers.iter().find(|peer| peer.host == host);
        async move { Ok::<_, Error>(context.peers.restore(peer.ok_or(Error::NoResponse)?, &request).await?) }
    };
    let report = hcube_client::advance_restore(&StartRestore::new(bootstrap, selection), send).await?;
    for warning in report.warnings.into_iter().take(WARNING_EVENTS_MAX) {
        decisions.warning("RestoredWithDamage", warning).await;
    }
    match (report.stage, report.failure, report.restore_point_ms) {
        (RestoreStage::Finished, ..) => Ok(()),
        (_, Some(failure), _) => Err(Error::Archive(failure)),
        (_, _, None) => Err(Error::Restoring(match report.wait_ms {
            Some(ms) => format!(
                "watching for {} min more whether the old hypercube still writes; if it is gone, set restore.skipWait",
                ms.div_ceil(60_000)
            ),
            None => "choosing and checking the restore point".into(),
        })),
        (_, _, Some(ms)) => {
            // Each new message causes another reconcile.
            let percent = report.downloaded_bytes * 100 / report.total_bytes.max(1);
            let megabytes = report.total_bytes.div_ceil(1_000_000);
            Err(Error::Restoring(format!(
                "restoring the state of {}: {percent} % of {megabytes} MB",
                archive::time_text(ms)
            )))
        }
    }
}

/// `None` for errors that have nothing to do with the store.
pub(super) fn notice(input: PlanInput<'_>, action: &PlanAction, error: &Error) -> Option<Notice> {
    let failure = match error {
        Error::Restoring(message) => {
            return Some(Notice {
                severity: Severity::Waiting,
                reason: "Restoring",
                message: message.clone(),
            });
        }
        Error::Archive(failure) => failure,
        _ => return None,
    };
    let restore = input.spec.restore.as_ref().filter(|_| matches!(action, PlanAction::Restore { .. }));
    let source = restore.filter(|restore| restore.url.is_some()).map(|restore| &restore.access);
    let access = source.or(input.spec.archive.as_ref().map(|archive| &archive.access));
    let advice = match (failure.reason, action, access.and_then(|access| access.secret_name.as_ref())) {
        (ArchiveReason::InUse, PlanAction::Bootstrap { .. }, _) => {
            "; to restore it, add `restore: {}` to the spec".into()
        }
        (ArchiveReason::InUse, PlanAction::Restore { .. }, _) => {
            "; for a copy beside it, use restore.url instead of archive".into()
        }
        (ArchiveReason::Damaged, PlanAction::Restore { .. }, _)
            if restore.is_some_and(|restore| !restore.accept_data_loss) =>
        {
            "; choose another restore.at, or set restore.acceptDataLoss for all that is intact".into()
        }
        (ArchiveReason::StoreRefused, _, Some(name)) => {
            format!("; see {}", input.kubectl(&format!("describe secret {name}")))
        }
        _ => String::new(),
    };
    let message = format!("spec.{}: {}{advice}", restore.map_or(ARCHIVE, |_| RESTORE), failure.detail);
    Some(Notice { severity: Severity::Stalled, reason: archive::reason(failure.reason), message })
}
