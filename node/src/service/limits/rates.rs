//! Limits on the requests and the published bytes per second of each tenant at this peer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hcube_api::{Code, Problem};
use hcube_core::access::ClientQuotaKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::service::broker::BrokerClient;

/// A tenant that has been idle may use at once what its rate allows in this time.
const BURST: Duration = Duration::from_secs(1);
/// A delayed connection checks the rate again after this time, because the quota may have changed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// What the tenants have used recently. Tenants without a rate are not counted.
#[derive(Debug, Default)]
pub(crate) struct TenantRates {
    requests: TokenBuckets,
    published_bytes: TokenBuckets,
    client_quotas: [TokenBuckets; ClientQuotaKey::VALUES.len()],
}

#[derive(Debug, Default)]
struct TokenBuckets(Mutex<HashMap<Arc<str>, TokenBucket>>);

/// A token bucket, stored as the time at which it will be full again.
#[derive(Debug)]
struct TokenBucket {
    full_at: Instant,
    per_second: u64,
}

impl TenantRates {
    /// Counts a request.
    ///
    /// # Errors
    /// `too-many-requests`. The request is not counted then.
    pub fn admit_request(&self, broker: &BrokerClient) -> Result<(), Problem> {
        let Some((tenant, quota)) = broker.quota() else { return Ok(()) };
        let Some(rate) = quota.requests_per_second else { return Ok(()) };
        self.requests.admit(tenant, 1, rate.into(), "requests")
    }

    /// Counts published bytes. The last publish may exceed the limit, so that large ones are possible too.
    ///
    /// # Errors
    /// `too-many-requests`. The bytes are not counted then.
    pub fn admit_publish(&self, broker: &BrokerClient, bytes: usize) -> Result<(), Problem> {
        let Some((tenant, quota)) = broker.quota() else { return Ok(()) };
        let Some(rate) = quota.publish_bytes_per_second else { return Ok(()) };
        self.published_bytes.admit(tenant, bytes, rate, "published bytes")
    }

    /// Counts the use of one of Kafka's quotas. Returns the time until the user may take more.
    pub fn take_client_quota(
        &self,
        user: &Arc<str>,
        key: ClientQuotaKey,
        amount: usize,
        rate: u64,
    ) -> Duration {
        self.client_quotas[key as usize].take(user, amount, rate)
    }

    /// Counts the batches that a publish stream has received. Returns the time until which the stream must not be read.
    pub fn delay_stream(&self, broker: &BrokerClient, batches: usize, bytes: usize) -> Option<Instant> {
        let (tenant, quota) = broker.quota()?;
        let for_requests =
            quota.requests_per_second.map(|rate| self.requests.take(tenant, batches, rate.into()));
        let for_bytes =
            quota.publish_bytes_per_second.map(|rate| self.published_bytes.take(tenant, bytes, rate));
        let delay = for_requests.max(for_bytes).filter(|delay| !delay.is_zero())?;
        Some(Instant::now() + delay.min(DELAY_MAX))
    }
}

/// Delays the publishes of one connection, for protocols whose clients expect delays and no refusals.
///
/// A publish waits until the previous one of its connection is paid, so the connections of a tenant take turns. The first one
/// waits for all earlier publishes of the tenant.
#[derive(Debug)]
pub(crate) struct Throttle<'r> {
    rates: &'r TenantRates,
    paid_at: Mutex<Option<Instant>>,
}

impl<'r> Throttle<'r> {
    pub fn new(rates: &'r TenantRates) -> Self {
        Self { rates, paid_at: Mutex::default() }
    }

    /// How long the next publish has to wait, with the current quota. `None` if it may begin.
    pub fn publish_delay(&self, broker: &BrokerClient) -> Option<Duration> {
        let unpaid = Some(self.take_bytes(broker, 0)).filter(|unpaid| !unpaid.is_zero())?;
        let now = Instant::now();
        let paid_at = *self.paid_at().get_or_insert(now + unpaid);
        (paid_at > now).then(|| (paid_at - now).min(unpaid).min(DELAY_MAX))
    }

    /// Counts a publish. Returns how long the next one will wait.
    pub fn count_publish(&self, broker: &BrokerClient, bytes: usize) -> Duration {
        let unpaid = self.take_bytes(broker, bytes);
        *self.paid_at() = (!unpaid.is_zero()).then(|| Instant::now() + unpaid);
        unpaid
    }

    /// How long the next request of the tenant will wait.
    pub fn request_delay(&self, broker: &BrokerClient) -> Duration {
        let Some((tenant, quota)) = broker.quota() else { return Duration::ZERO };
        quota
            .requests_per_second
            .map_or(Duration::ZERO, |rate| self.rates.requests.take(tenant, 0, rate.into()))
    }

    fn take_bytes(&self, broker: &BrokerClient, bytes: usize) -> Duration {
        let Some((tenant, quota)) = broker.quota() else { return Duration::ZERO };
        let take = |rate| self.rates.published_bytes.take(tenant, bytes, rate);
        quota.publish_bytes_per_second.map_or(Duration::ZERO, take)
    }

    fn paid_at(&self) -> parking_lot::MutexGuard<'_, Option<Instant>> {
        self.paid_at.lock()
    }
}

impl TokenBuckets {
    fn admit(&self, tenant: &Arc<str>, amount: usize, rate: u64, unit: &str) -> Result<(), Problem> {
        let delay = self.take(tenant, 0, rate);
        if delay.is_zero() {
            self.take(tenant, amount, rate);
            return Ok(());
        }
        let detail = format!("{tenant} has reached its limit of {rate} {unit} per second at this peer");
        let retry_after_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX).max(1);
        Err(Problem::new(Code::TooManyRequests, detail).retry_after_ms(retry_after_ms))
    }

    /// Takes tokens, even if there are too few. Returns the time until the tenant may take more.
    fn take(&self, tenant: &Arc<str>, amount: usize, rate: u64) -> Duration {
        let now = Instant::now();
        let mut buckets = self.0.lock();
        if !buckets.contains_key(tenant) {
            buckets.retain(|_, bucket| bucket.full_at > now);
        }
        let bucket = buckets.entry(Arc::clone(tenant));
        bucket.or_insert(TokenBucket { full_at: now, per_second: rate }).take(amount, rate.max(1), now)
    }
}

impl TokenBucket {
    fn take(&mut self, amount: usize, per_second: u64, now: Instant) -> Duration {
        // The rate may have changed since, so the missing tokens count and not the time. In billionths of a token.
        let missing = self.full_at.saturating_duration_since(now).as_nanos() * u128::from(self.per_second)
            + amount as u128 * 1_000_000_000;
        let nanos = missing.div_ceil(per_second.into());
        let until_full = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        *self = Self { full_at: now + until_full, per_second };
        until_full.saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(buckets: &TokenBuckets, tenant: &str, amount: usize, rate: u64) -> Result<(), u64> {
        let admitted = buckets.admit(&tenant.into(), amount, rate, "bytes");
        admitted.map_err(|problem| problem.retry_after_ms.unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_gets_its_rate_and_a_burst() {
        let buckets = TokenBuckets::default();
        let admitted = (0..1000).take_while(|_| admit(&buckets, "shop", 1, 10).is_ok()).count();
        assert_eq!(admitted, 11, "a burst of one second, and one that exceeds it");
        assert_eq!(admit(&buckets, "shop", 1, 10), Err(100));
        admit(&buckets, "billing", 1, 10).expect("others have a bucket of their own");
        let mut admitted = 0;
        for _ in 0..500 {
            tokio::time::advance(Duration::from_millis(10)).await;
            admitted += usize::from(admit(&buckets, "shop", 1, 10).is_ok());
        }
        assert_eq!(admitted, 50);
        tokio::time::advance(Duration::from_secs(60)).await;
        admit(&buckets, "other", 1, 10).unwrap();
        assert_eq!(buckets.0.lock().len(), 1, "full buckets are removed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_publish_is_paid_later() {
        let buckets = TokenBuckets::default();
        admit(&buckets, "shop", 4_000, 1_000).unwrap();
        assert_eq!(admit(&buckets, "shop", 1, 1_000), Err(3_000));
        assert_eq!(admit(&buckets, "shop", 1, 2_000), Err(1_000), "a new rate applies at once");
        tokio::time::advance(Duration::from_secs(1)).await;
        admit(&buckets, "shop", 1, 2_000).unwrap();
    }
}
