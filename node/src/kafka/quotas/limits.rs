//! Enforces the client quotas of a user at this peer. `producer_byte_rate` is a part of [`BrokerClient::quota`].
//!
//! Each use is counted afterwards, and delays or refuses later requests.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_api::{Code, Problem};
use hcube_core::access::ClientQuotaKey;
use kacrab_protocol::generated::ApiKey;
use tokio::time::sleep;

use crate::service::broker::BrokerClient;
use crate::service::limits::PortLimits;

/// The reason of a refusal by `controller_mutation_rate`.
pub(in crate::kafka) const MUTATION_RATE: &str = "mutation-rate";
/// After this time, a quota may have changed. As in Kafka, `request_percentage` delays no request for longer.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Partitions are counted in thousandths, because their rate may be a fraction.
const PARTITION_PARTS: u32 = 1000;
/// Microseconds in one percent of a second.
const PERCENT_MICROS: f64 = 10_000.0;

/// The quotas of the sender of a request. Cheap to clone.
#[derive(Clone)]
pub(in crate::kafka) struct UserLimits(Option<(Arc<PortLimits>, BrokerClient)>);

impl UserLimits {
    pub fn new(limits: &Arc<PortLimits>, broker: &BrokerClient) -> Self {
        let may_have_quotas = broker.caller.is_user() && !broker.handle.meta().accounts.quotas.is_empty();
        Self(may_have_quotas.then(|| (Arc::clone(limits), broker.clone())))
    }

    /// Delays a request until earlier ones are paid. Returns the throttle time of its response.
    pub async fn admit(&self, request: ApiKey) -> Duration {
        let unpaid = |key| Some(self.take(key, 0).min(DELAY_MAX)).filter(|delay| !delay.is_zero());
        if let Some(delay) = unpaid(ClientQuotaKey::RequestTime) {
            sleep(delay).await;
        }
        match request {
            ApiKey::Fetch => {
                while let Some(delay) = unpaid(ClientQuotaKey::ConsumerBytes) {
                    sleep(delay).await;
                }
                Duration::ZERO
            }
            ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics => {
                self.take(ClientQuotaKey::Mutations, 0)
            }
            _ => Duration::ZERO,
        }
    }

    /// Counts the time in which `work` runs, without its waits.
    pub async fn timed<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut busy = Duration::ZERO;
        let output = poll_fn(|waker| {
            let began = self.0.is_some().then(Instant::now);
            let polled = work.as_mut().poll(waker);
            busy += began.map_or(Duration::ZERO, |began| began.elapsed());
            polled
        })
        .await;
        self.take(ClientQuotaKey::RequestTime, usize::try_from(busy.as_micros()).unwrap_or(usize::MAX));
        output
    }

    /// The bytes of one second. A larger response could delay the next one beyond its timeout.
    pub fn fetch_bytes_max(&self) -> usize {
        self.rate(ClientQuotaKey::ConsumerBytes).and_then(|rate| rate.try_into().ok()).unwrap_or(usize::MAX)
    }

    /// Returns how long the next fetch will wait.
    pub fn count_fetch(&self, bytes: usize) -> Duration {
        self.take(ClientQuotaKey::ConsumerBytes, bytes)
    }

    /// Refuses to create or delete partitions until earlier ones are paid. A delayed deletion could outlive its client.
    pub fn check_mutation(&self) -> Result<(), Problem> {
        let unpaid = self.take(ClientQuotaKey::Mutations, 0);
        if unpaid.is_zero() {
            return Ok(());
        }
        let detail = format!("the user has reached its controller_mutation_rate; try again in {unpaid:.1?}");
        Err(Problem::new(Code::TooManyRequests, detail).with("reason", MUTATION_RATE))
    }

    pub fn count_mutation(&self, partitions: u16) {
        self.take(ClientQuotaKey::Mutations, usize::from(partitions) * PARTITION_PARTS as usize);
    }

    /// In bytes, microseconds or [`PARTITION_PARTS`] per second.
    fn rate(&self, key: ClientQuotaKey) -> Option<u64> {
        let (_, broker) = self.0.as_ref()?;
        let unit = match key {
            ClientQuotaKey::RequestTime => PERCENT_MICROS,
            ClientQuotaKey::Mutations => PARTITION_PARTS.into(),
            ClientQuotaKey::ProducerBytes | ClientQuotaKey::ConsumerBytes => 1.0,
        };
        broker.caller.client_quota(&broker.handle.meta(), key, unit)
    }

    /// Returns the time until the user may take more.
    fn take(&self, key: ClientQuotaKey, amount: usize) -> Duration {
        let take = || {
            let (limits, broker) = self.0.as_ref()?;
            Some(limits.rates.take_client_quota(broker.caller.tenant()?, key, amount, self.rate(key)?))
        };
        take().unwrap_or_default()
    }
}
