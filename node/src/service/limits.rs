//! Limits on the connections, requests and subscriptions of a port. Requests above a limit are rejected at once.

pub(crate) mod blocking;
pub(crate) mod memory;
pub(crate) mod rates;
pub(crate) mod response_memory;

use std::collections::HashMap;
use std::sync::Arc;

use hcube_api::{Code, Problem};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::memory::MemoryBudget;
use self::rates::TenantRates;
use super::Config;
use super::access::connection::ConnectionState;
use super::error::{RETRY_AFTER_MS, overloaded};

/// A subscription counts as this many additional partitions, for the data that it buffers while its client catches up.
const SUBSCRIPTION_COST: usize = 16;
/// Requests in flight that need no token.
const PUBLIC_REQUESTS_MAX: usize = 32;

/// The limits of one port, shared by all of its connections.
#[derive(Debug)]
pub(crate) struct PortLimits {
    pub connections: Arc<Semaphore>,
    /// Connections above the limit that get an `overloaded` response before they are closed.
    pub refusals: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// Requests without a token: metrics and the OpenAPI document.
    public_requests: Arc<Semaphore>,
    /// Partitions of all subscriptions.
    subscriptions: Arc<Semaphore>,
    /// Memory for the bodies of requests.
    pub request_memory: MemoryBudget,
    /// Memory for the bodies of responses.
    pub response_memory: MemoryBudget,
    /// Memory for the messages that subscriptions send.
    pub subscription_memory: MemoryBudget,
    connection_requests_max: usize,
    requests_max: usize,
    tenant_requests: TenantUsage,
    subscribed_partitions_max: usize,
    tenant_subscriptions: TenantUsage,
    pub rates: TenantRates,
}

/// A request in flight, until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    _port: OwnedSemaphorePermit,
    _tenant: Option<TenantPermit>,
}

/// A subscription, until it is dropped.
#[derive(Debug)]
pub(crate) struct SubscriptionPermit {
    _port: OwnedSemaphorePermit,
    _tenant: Option<TenantPermit>,
}

/// What each tenant uses of a resource. A tenant is a namespace, a static token, or an identity of another issuer.
#[derive(Debug, Clone, Default)]
struct TenantUsage(Arc<Mutex<HashMap<Arc<str>, usize>>>);

#[derive(Debug)]
struct TenantPermit {
    usage: TenantUsage,
    tenant: Arc<str>,
    cost: usize,
}

impl TenantUsage {
    /// Returns `None` if the tenant would use more than `limit`.
    fn admit(&self, tenant: &Arc<str>, cost: usize, limit: usize) -> Option<TenantPermit> {
        let mut usage = self.lock();
        let used = usage.get(tenant).copied().unwrap_or_default() + cost;
        if used > limit {
            return None;
        }
        usage.insert(Arc::clone(tenant), used);
        Some(TenantPermit { usage: self.clone(), tenant: Arc::clone(tenant), cost })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, usize>> {
        self.0.lock()
    }
}

impl Drop for TenantPermit {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        if let Some(used) = usage.get_mut(&self.tenant) {
            *used -= self.cost;
            if *used == 0 {
                usage.remove(&self.tenant);
            }
        }
    }
}

impl PortLimits {
    pub fn new(config: &Config) -> Self {
        let semaphore = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Self {
            connections: semaphore(config.connections_max),
            refusals: semaphore(64),
            requests: semaphore(config.requests_max),
            public_requests: semaphore(PUBLIC_REQUESTS_MAX),
            subscriptions: semaphore(config.subscribed_partitions_max),
            request_memory: MemoryBudget::for_requests(config.body_bytes_max),
            response_memory: MemoryBudget::for_responses(config.response_bytes_max),
            subscription_memory: MemoryBudget::for_responses(config.chunk_bytes_max),
            connection_requests_max: config.connection_requests_max,
            requests_max: config.requests_max,
            tenant_requests: TenantUsage::default(),
            tenant_subscriptions: TenantUsage::default(),
            subscribed_partitions_max: config.subscribed_partitions_max,
            rates: TenantRates::default(),
        }
    }

    /// Admits a request. A tenant gets at most half of the requests of the port, so that it cannot keep out the others.
    ///
    /// # Errors
    /// `overloaded`, `too-many-requests`.
    pub fn request(&self, tenant: Option<&Arc<str>>) -> Result<RequestPermit, Problem> {
        let limit = self.requests_max.div_ceil(2);
        let tenant = match tenant {
            Some(tenant) => Some(self.tenant_requests.admit(tenant, 1, limit).ok_or_else(|| {
                let detail =
                    format!("{tenant} has reached its limit of {limit} requests in flight at this peer");
                Problem::new(Code::TooManyRequests, detail).retry_after_ms(RETRY_AFTER_MS)
            })?),
            None => None,
        };
        let permit = Arc::clone(&self.requests).try_acquire_owned();
        permit.map(|port| RequestPermit { _port: port, _tenant: tenant }).map_err(|_| overloaded("requests"))
    }

    /// Admits a request that needs no token.
    ///
    /// # Errors
    /// `overloaded`.
    pub fn public_request(&self) -> Result<RequestPermit, Problem> {
        let permit = Arc::clone(&self.public_requests).try_acquire_owned();
        permit.map(|port| RequestPermit { _port: port, _tenant: None }).map_err(|_| overloaded("requests"))
    }

    /// Admits a subscription. It gets at most half of the remaining partitions, so that large subscriptions are rejected
    /// long before small ones. A tenant gets at most half of all.
    ///
    /// # Errors
    /// `overloaded`, `too-many-requests`.
    pub fn subscription(
        &self,
        partitions: usize,
        tenant: Option<&Arc<str>>,
    ) -> Result<SubscriptionPermit, Problem> {
        let share = self.subscriptions.available_permits().div_ceil(2);
        let cost = partitions + SUBSCRIPTION_COST;
        let tenant_limit = self.subscribed_partitions_max.div_ceil(2);
        let tenant_permit = match tenant {
            Some(tenant) => {
                let permit = self.tenant_subscriptions.admit(tenant, cost, tenant_limit);
                Some(permit.ok_or_else(|| {
                    let detail = format!("{tenant} has reached its limit of subscriptions at this peer");
                    Problem::new(Code::TooManyRequests, detail).retry_after_ms(RETRY_AFTER_MS)
                })?)
            }
            None => None,
        };
        let cost = u32::try_from(cost).ok().filter(|_| cost <= share);
        let permit = cost.and_then(|cost| Arc::clone(&self.subscriptions).try_acquire_many_owned(cost).ok());
        let permit = permit.ok_or_else(|| overloaded("subscriptions"))?;
        Ok(SubscriptionPermit { _port: permit, _tenant: tenant_permit })
    }

    /// Counts a request against the limit of its connection.
    ///
    /// # Errors
    /// `too-many-requests`.
    pub fn connection_request(
        &self,
        connection: &Arc<ConnectionState>,
    ) -> Result<ConnectionRequest, Problem> {
        let limit = self.connection_requests_max;
        if connection.begin_request(limit) {
            return Ok(ConnectionRequest(Arc::clone(connection)));
        }
        // An evicted connection is closed before its client gets this.
        let detail = format!("this connection has reached its limit of {limit} requests in flight");
        Err(Problem::new(Code::TooManyRequests, detail).retry_after_ms(RETRY_AFTER_MS))
    }
}

/// Counts as a request in flight of its connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionRequest(Arc<ConnectionState>);

impl Drop for ConnectionRequest {
    fn drop(&mut self) {
        self.0.end_request();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> PortLimits {
        PortLimits::new(&Config { requests_max: 1, connection_requests_max: 2, ..Config::default() })
    }

    #[test]
    fn a_finished_request_frees_its_permit() {
        let limits = limits();
        let first = limits.request(None).unwrap();
        let refused = limits.request(None).unwrap_err();
        assert_eq!((refused.code, refused.retry_after_ms), (Code::Overloaded, Some(RETRY_AFTER_MS)));
        drop(first);
        assert!(limits.request(None).is_ok());
    }

    #[test]
    fn a_tenant_gets_half_of_the_requests() {
        let limits = PortLimits::new(&Config { requests_max: 4, ..Config::default() });
        let (shop, billing): (Arc<str>, Arc<str>) = ("shop".into(), "billing".into());
        let admit = |tenant| limits.request(Some(tenant));
        let taken = [admit(&shop).unwrap(), admit(&shop).unwrap()];
        assert_eq!(admit(&shop).unwrap_err().code, Code::TooManyRequests);
        let other = admit(&billing).unwrap();
        drop((taken, other));
        assert!(admit(&shop).is_ok() && limits.tenant_requests.lock().is_empty());
    }

    #[test]
    fn large_subscriptions_leave_room_for_small_ones() {
        let limits = PortLimits::new(&Config { subscribed_partitions_max: 4_000, ..Config::default() });
        let large: Vec<_> = (0..10).filter_map(|_| limits.subscription(1_000, None).ok()).collect();
        assert_eq!(large.len(), 2);
        let small: Vec<_> = (0..100).map(|_| limits.subscription(1, None).unwrap()).collect();
        drop((large, small));
        assert!(limits.subscription(1_900, None).is_ok());
    }

    #[test]
    fn requests_of_one_connection_are_limited() {
        let limits = limits();
        let connection = Arc::<ConnectionState>::default();
        let taken = [
            limits.connection_request(&connection).unwrap(),
            limits.connection_request(&connection).unwrap(),
        ];
        assert_eq!(limits.connection_request(&connection).unwrap_err().code, Code::TooManyRequests);
        drop(taken);
        assert!(limits.connection_request(&connection).is_ok());
        assert!(connection.idle().is_some());
    }
}
