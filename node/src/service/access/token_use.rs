//! Which secrets of static tokens are in use, and which of those expire soon. Uses are in the metadata, so all peers know them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hcube_api::accounts::SecretStatus;
use hcube_api::admin::is_invitation;
use hcube_core::feature;
use hcube_metadata::Meta;
use hcube_metadata::access::AccountChange;
use tokio::time::{interval, sleep};

use super::caller::{Caller, since_1970_ms};
use crate::service::Service;
use crate::service::auth::TokenId;
use crate::service::broker::BrokerClient;
use crate::service::cluster::phase::closed;

const DAY_MS: u64 = 86_400_000;
/// Long enough for a monthly job.
const IN_USE_MS: u64 = 35 * DAY_MS;
const WARNING_MS: u64 = 14 * DAY_MS;
/// The warning must not end at the moment at which clients begin to fail.
const AFTER_EXPIRY_MS: u64 = 3 * DAY_MS;
/// How often open connections count as a use. A subscription sends its token only once.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The time between two reports at least.
const PAUSE: Duration = Duration::from_secs(1);

/// The secrets of all static tokens. `own` is in use now, which the metadata may not show yet.
pub(crate) fn secrets(meta: &Meta, own: Option<&TokenId>) -> Vec<SecretStatus> {
    let now_ms = since_1970_ms(SystemTime::now());
    let mut all = Vec::new();
    for (name, token) in &meta.access.tokens {
        for (index, secret) in meta.accounts.secrets(&meta.access, name).enumerate() {
            let mut status = SecretStatus::default();
            status.token = name.to_string();
            status.previous = index > 0;
            status.expires_at_ms = secret.expires_at_ms;
            status.last_used_ms = match own {
                Some(TokenId::Static(own)) if *own == secret.sha256 => Some(now_ms),
                _ => meta.accounts.last_used_ms.get(&secret.sha256).copied(),
            };
            let is_recent = |used_ms| now_ms.saturating_sub(used_ms) < IN_USE_MS;
            let grace_ms = if status.previous { 0 } else { AFTER_EXPIRY_MS };
            status.in_use = secret.is_valid(now_ms.saturating_sub(grace_ms))
                && !is_invitation(name, token)
                && status.last_used_ms.map_or(meta.feature_level < feature::ACCOUNTS, is_recent);
            status.expires_soon = status.in_use && !secret.is_valid(now_ms + WARNING_MS);
            all.push(status);
        }
    }
    all
}

/// Writes the uses at this peer to the metadata, until the server shuts down.
pub(crate) async fn report(service: Arc<Service>) {
    let Some(control) = &service.access_control else { return };
    let mut phases = service.phases.clone();
    let mut scans = interval(SCAN_INTERVAL);
    let reports = async {
        loop {
            let connected = tokio::select! {
                _ = scans.tick() => service.clients.callers(),
                () = control.has_unreported.notified() => Vec::new(),
            };
            let Ok(handle) = service.member() else { continue };
            let now = SystemTime::now();
            connected.iter().for_each(|caller| control.note_use(&handle.meta(), caller, now));
            let used = control.unreported.lock().clone();
            let change = AccountChange::NoteUse(used.iter().copied().collect(), since_1970_ms(now));
            let broker =
                BrokerClient::new(handle, service.config.timeout_ms, Arc::new(Caller::administrator()));
            // After a failure, the next scan repeats it.
            if !used.is_empty() && broker.request(Box::new(change)).await.is_ok() {
                sleep(PAUSE).await;
                control.unreported.lock().retain(|secret| !used.contains(secret));
            }
        }
    };
    tokio::select! {
        () = reports => {}
        () = closed(&mut phases) => {}
    }
}
