//! Keeps the signing keys up to date.

use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::config::{Config, IssuerConfig};
use super::fetch::fetch;
use super::key_file;
use super::keyring::{KeyRing, KeysByIssuer, PublishedKeys};
use crate::peer::blocking_task::spawn_blocking;
use crate::peer::metrics::AuthMetrics;

/// The signing keys of all configured issuers.
#[derive(Debug)]
pub(super) struct KeyStore {
    config: Config,
    metrics: AuthMetrics,
    ring: RwLock<Arc<KeyRing>>,
    /// The content of the file.
    published: Mutex<KeysByIssuer>,
    /// Previous fetches, in the order of the configured issuers.
    attempts: Vec<Mutex<Attempts>>,
}

/// Previous fetches of the keys of an issuer.
#[derive(Debug, Default)]
struct Attempts {
    last: Option<Instant>,
    /// Failures since the last success.
    failures: u32,
}

impl KeyStore {
    /// Starts with the keys from the file.
    pub fn open(config: Config, metrics: AuthMetrics) -> Self {
        let mut published = key_file::load(&config.keys_file).unwrap_or_else(|error| {
            tracing::warn!(path = %config.keys_file.display(), %error, "cannot read the signing keys");
            KeysByIssuer::new()
        });
        published.retain(|label, _| config.issuers.iter().any(|issuer| issuer.label() == label));
        for (label, keys) in &published {
            metrics.keys_fetched(label, keys.fetched_at_ms);
        }
        let ring = RwLock::new(Arc::new(KeyRing::new(&config.issuers, &published)));
        let attempts = config.issuers.iter().map(|_| Mutex::default()).collect();
        Self { config, metrics, ring, published: Mutex::new(published), attempts }
    }

    /// The keys that are accepted now.
    pub fn ring(&self) -> Arc<KeyRing> {
        Arc::clone(&self.ring.read())
    }

    /// Numbers of the configured issuers.
    pub fn issuers(&self) -> std::ops::Range<usize> {
        0..self.config.issuers.len()
    }

    /// The issuer with this URL, or else the API server, whose name can change.
    pub fn issuer_named(&self, name: &str) -> Option<usize> {
        let issuers = &self.config.issuers;
        let named = issuers.iter().position(|issuer| issuer.label() == name);
        named.or_else(|| issuers.iter().position(IssuerConfig::is_api_server))
    }

    /// Fetches the keys of an issuer in regular intervals.
    pub async fn keep_fresh(&self, issuer: usize) {
        loop {
            self.refresh(issuer).await;
            let failures = self.attempts[issuer].lock().await.failures;
            let retry_interval = self.config.refresh_interval_min * (1 << failures.saturating_sub(1).min(10));
            let interval = if failures == 0 { Duration::MAX } else { retry_interval };
            tokio::time::sleep(interval.min(self.config.refresh_interval)).await;
        }
    }

    /// Fetches the keys of an issuer, unless that was tried a moment ago. Waits for a fetch in progress.
    pub async fn refresh(&self, issuer: usize) {
        let mut attempts = self.attempts[issuer].lock().await;
        if attempts.last.is_some_and(|last| last.elapsed() < self.config.refresh_interval_min) {
            return;
        }
        attempts.last = Some(Instant::now());
        let issuer = &self.config.issuers[issuer];
        let label = issuer.label();
        match fetch(&issuer.location).await {
            Ok(keys) => {
                if mem::take(&mut attempts.failures) > 0 {
                    tracing::info!(issuer = label, "signing keys are reachable again");
                }
                self.accept(label, keys).await;
            }
            Err(error) => {
                if attempts.failures == 0 {
                    tracing::warn!(issuer = label, %error, "cannot fetch signing keys; known ones are still accepted");
                }
                attempts.failures += 1;
                self.metrics.fetch_failed(label);
            }
        }
    }

    /// Whether the last fetch of an issuer has failed. Waits for fetches in progress.
    pub async fn has_failures(&self) -> bool {
        for attempts in &self.attempts {
            if attempts.lock().await.failures > 0 {
                return true;
            }
        }
        false
    }

    /// Replaces the keys of an issuer.
    async fn accept(&self, label: &str, mut new: PublishedKeys) {
        let mut published = self.published.lock().await;
        self.metrics.keys_fetched(label, new.fetched_at_ms);
        if let Some(old) = published.get(label) {
            new.succeed(old);
        }
        let old = published.insert(label.to_owned(), new.clone());
        let has_changed =
            |old: PublishedKeys| PublishedKeys { fetched_at_ms: new.fetched_at_ms, ..old } != new;
        if old.is_none_or(has_changed) {
            let ring = KeyRing::new(&self.config.issuers, &published);
            let keys = ring.key_count(&new.issuer);
            tracing::info!(issuer = label, name = new.issuer, keys, "accepting new signing keys");
            *self.ring.write() = Arc::new(ring);
        }
        if let Err(error) = save(self.config.keys_file.clone(), published.clone()).await {
            tracing::warn!(%error, "cannot save the signing keys; they must be fetched again after a restart");
        }
    }
}

async fn save(path: PathBuf, keys: KeysByIssuer) -> std::io::Result<()> {
    spawn_blocking(move || key_file::save(&path, &keys)).await?
}
