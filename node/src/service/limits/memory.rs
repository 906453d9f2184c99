//! Memory for request and response bodies: a budget for all connections of a port, with a share for each connection and tenant.
//!
//! When a budget is used up, new requests are rejected, unless memory can be freed by closing the connection of a slow client.
//! The transfer with the highest product of bytes and age is evicted first. A client therefore cannot hold memory by sending or
//! reading a byte now and then, and fast transfers are hardly ever evicted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hcube_api::{Code, Problem};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::service::access::connection::ConnectionState;
use crate::service::error::{RETRY_AFTER_MS, overloaded};

/// One connection uses at most 1/4 of a budget. A single body may be larger.
const CONNECTION_SHARE: usize = 4;
/// A transfer cannot be evicted before this time.
const EVICTABLE_AFTER: Duration = Duration::from_secs(2);

/// How long work waits for memory.
const WORK_WAIT: Duration = Duration::from_secs(1);

/// The budget. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    bytes_max: usize,
    /// The bytes that a connection uses of this budget.
    used_by: fn(&ConnectionState) -> &AtomicUsize,
    state: Arc<Mutex<BudgetState>>,
}

#[derive(Debug, Default)]
struct BudgetState {
    used_bytes: usize,
    by_tenant: BTreeMap<Arc<str>, usize>,
    next_id: u64,
    /// Reservations that wait for a client to send or to read.
    transfers: BTreeMap<u64, Transfer>,
}

#[derive(Debug)]
struct Transfer {
    bytes: usize,
    begun: Instant,
    tenant: Option<Arc<str>>,
    connection: Arc<ConnectionState>,
}

/// Memory that is in use until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    tenant: Option<Arc<str>>,
    budget: MemoryBudget,
    connection: Arc<ConnectionState>,
    bytes: usize,
    /// The key in [`BudgetState::transfers`].
    transfer: Option<u64>,
}

impl MemoryBudget {
    /// A budget for the bodies of requests.
    pub fn for_requests(bytes_max: usize) -> Self {
        Self { bytes_max, used_by: |connection| &connection.request_bytes, state: Arc::default() }
    }

    /// A budget for the bodies of responses.
    pub fn for_responses(bytes_max: usize) -> Self {
        Self { used_by: |connection| &connection.response_bytes, ..Self::for_requests(bytes_max) }
    }

    /// An empty reservation for a request or response of this connection.
    pub fn reserve(&self, connection: &Arc<ConnectionState>) -> Reservation {
        Reservation {
            tenant: connection.tenant(),
            budget: self.clone(),
            connection: Arc::clone(connection),
            bytes: 0,
            transfer: None,
        }
    }

    /// An empty reservation that counts for a tenant, but for none of its connections.
    pub fn reserve_for_tenant(&self, tenant: Option<&Arc<str>>) -> Reservation {
        let mut reservation = self.reserve(&Arc::default());
        reservation.tenant = tenant.cloned();
        reservation
    }

    /// The largest reservation that leaves room for small ones.
    pub fn single_bytes_max(&self) -> usize {
        self.bytes_max / 8 * 7
    }

    /// What a tenant may use with a reservation of this size: three quarters, or a little more than that reservation.
    fn tenant_share(&self, bytes: usize) -> usize {
        (self.bytes_max / 4 * 3).max(bytes.min(self.single_bytes_max()) + self.bytes_max / 16)
    }

    /// Reserves memory for work that does not depend on a client's speed. Waits for a moment until other work is done. Large work
    /// gets most of the budget.
    ///
    /// # Errors
    /// Those of [`Reservation::grow`].
    pub async fn reserve_for_work(
        &self,
        tenant: Option<&Arc<str>>,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        let end = Instant::now() + WORK_WAIT;
        loop {
            let mut reservation = self.reserve_for_tenant(tenant);
            match reservation.grow_for_messages(bytes) {
                Ok(()) => return Ok(reservation),
                Err(problem) if Instant::now() >= end => return Err(problem),
                Err(_) => sleep(WORK_WAIT / 50).await,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock()
    }
}

impl BudgetState {
    fn release(&mut self, tenant: Option<&Arc<str>>, bytes: usize) {
        self.used_bytes -= bytes;
        if let Some(tenant) = tenant
            && let Some(used) = self.by_tenant.get_mut(tenant)
        {
            *used -= bytes;
            if *used == 0 {
                self.by_tenant.remove(tenant);
            }
        }
    }

    /// Frees memory by closing the connections of the transfers with the highest products of bytes and age. With a tenant, only its own.
    ///
    /// Returns false, and closes nothing, if that would not free enough, or if `requester` itself has the highest product.
    fn evict(&mut self, mut bytes: usize, requester: Option<u64>, tenant: Option<&Arc<str>>) -> bool {
        let now = Instant::now();
        let mut old: Vec<(u128, u64, usize)> = Vec::new();
        for (id, transfer) in &self.transfers {
            let age = now.saturating_duration_since(transfer.begun);
            if transfer.bytes > 0
                && age >= EVICTABLE_AFTER
                && (tenant.is_none() || tenant == transfer.tenant.as_ref())
            {
                old.push((transfer.bytes as u128 * age.as_millis(), *id, transfer.bytes));
            }
        }
        old.sort_unstable();
        if old.last().is_some_and(|(_, worst, _)| Some(*worst) == requester) {
            return false;
        }
        old.retain(|(_, id, _)| Some(*id) != requester);
        if old.iter().map(|(_, _, bytes)| bytes).sum::<usize>() < bytes {
            return false;
        }
        while bytes > 0 {
            let Some(transfer) = old.pop().and_then(|(_, id, _)| self.transfers.remove(&id)) else { break };
            // The memory itself is freed when the connection's task ends, within moments.
            self.release(transfer.tenant.as_ref(), transfer.bytes);
            bytes = bytes.saturating_sub(transfer.bytes);
            transfer.connection.evict();
        }
        true
    }
}

impl Reservation {
    /// An empty reservation of the same budget and tenant.
    pub fn sibling(&self) -> Self {
        self.budget.reserve_for_tenant(self.tenant.as_ref())
    }

    /// Grows the reservation to this size. It never shrinks.
    ///
    /// # Errors
    /// `too-many-requests` when the share of the connection or tenant is used up, `overloaded` when the whole budget is.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        let Some(more) = bytes.checked_sub(self.bytes).filter(|more| *more > 0) else { return Ok(()) };
        let share = self.budget.bytes_max / CONNECTION_SHARE;
        let in_use = self.used_by_connection().load(Ordering::Relaxed);
        if in_use > self.bytes && in_use + more > share {
            let detail = format!("this connection has reached its limit of {share} bytes in flight");
            return Err(Problem::new(Code::TooManyRequests, detail).retry_after_ms(RETRY_AFTER_MS));
        }
        {
            let mut state = self.budget.lock();
            if let Some(tenant) = &self.tenant {
                let share = self.budget.tenant_share(bytes);
                let missing = (state.by_tenant.get(tenant).unwrap_or(&0) + more).saturating_sub(share);
                if missing > 0 && !state.evict(missing, self.transfer, Some(tenant)) {
                    let detail =
                        format!("{tenant} has reached its limit of {share} bytes in flight at this peer");
                    return Err(Problem::new(Code::TooManyRequests, detail).retry_after_ms(RETRY_AFTER_MS));
                }
            }
            let missing = (state.used_bytes + more).saturating_sub(self.budget.bytes_max);
            if missing > 0 && !state.evict(missing, self.transfer, None) {
                return Err(overloaded("bytes"));
            }
        }
        self.grow_unchecked(bytes);
        Ok(())
    }

    /// Like [`Self::grow`], for messages that have to reach their client. If they need more than the budget, they get most of it.
    ///
    /// # Errors
    /// Those of [`Self::grow`].
    pub fn grow_for_messages(&mut self, bytes: usize) -> Result<(), Problem> {
        self.grow(bytes.min(self.budget.single_bytes_max()))
    }

    /// Grows the reservation by this size.
    ///
    /// # Errors
    /// Those of [`Self::grow`].
    pub fn grow_by(&mut self, bytes: usize) -> Result<(), Problem> {
        self.grow(self.bytes + bytes)
    }

    /// Grows the reservation to this size without a check of the limits. This is for the response to a change that is made.
    pub fn grow_unchecked(&mut self, bytes: usize) {
        let more = bytes.saturating_sub(self.bytes);
        let mut state = self.budget.lock();
        if let Some(id) = self.transfer {
            // The transfer was evicted, and its connection is being closed.
            let Some(transfer) = state.transfers.get_mut(&id) else { return };
            transfer.bytes += more;
        }
        state.used_bytes += more;
        if let Some(tenant) = &self.tenant {
            *state.by_tenant.entry(Arc::clone(tenant)).or_default() += more;
        }
        self.used_by_connection().fetch_add(more, Ordering::Relaxed);
        self.bytes += more;
    }

    /// Makes the reservation evictable, because from now on its duration depends on the client.
    pub fn waiting_for_client(mut self) -> Self {
        let mut state = self.budget.lock();
        let id = state.next_id;
        state.next_id += 1;
        let connection = Arc::clone(&self.connection);
        let tenant = self.tenant.clone();
        state.transfers.insert(id, Transfer { tenant, bytes: self.bytes, begun: Instant::now(), connection });
        drop(state);
        self.transfer = Some(id);
        self
    }

    /// Makes the reservation permanent again after the client has sent its whole body.
    pub fn received(mut self) -> Self {
        let evicted = |id| self.budget.lock().transfers.remove(&id).is_none();
        if self.transfer.is_some_and(evicted) {
            self.used_by_connection().fetch_sub(self.bytes, Ordering::Relaxed);
            self.bytes = 0;
        }
        self.transfer = None;
        self
    }

    fn used_by_connection(&self) -> &AtomicUsize {
        (self.budget.used_by)(&self.connection)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used_by_connection().fetch_sub(self.bytes, Ordering::Relaxed);
        let mut state = self.budget.lock();
        // An eviction has already released the bytes.
        if self.transfer.is_none_or(|id| state.transfers.remove(&id).is_some()) {
            state.release(self.tenant.as_ref(), self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    const MAX: usize = 1000;

    fn connection() -> Arc<ConnectionState> {
        Arc::default()
    }

    fn is_aborted(connection: &ConnectionState) -> bool {
        connection.aborted().now_or_never().is_some()
    }

    #[tokio::test]
    async fn dropped_reservations_release_their_memory() {
        let (budget, client) = (MemoryBudget::for_requests(MAX), connection());
        let mut one = budget.reserve(&client);
        one.grow(600).unwrap();
        one.grow(100).unwrap();
        let mut other = budget.reserve(&connection());
        assert_eq!(other.grow(401).unwrap_err().code, Code::Overloaded);
        other.grow(400).unwrap();
        drop(one);
        other.grow(MAX).unwrap();
        assert_eq!(client.request_bytes.load(Ordering::Relaxed), 0);
        drop(other.waiting_for_client().received());
        assert_eq!(budget.lock().used_bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_leaves_room_for_others_and_evicts_only_itself() {
        let budget = MemoryBudget::for_responses(MAX);
        let reserve = |tenant: &str, bytes| {
            let mut one = budget.reserve_for_tenant(Some(&tenant.into()));
            one.grow(bytes).map(|()| one.waiting_for_client())
        };
        let other = reserve("billing", 200).unwrap();
        let own = [(); 5].map(|()| reserve("shop", 150).unwrap());
        assert_eq!(reserve("shop", 1).unwrap_err().code, Code::TooManyRequests);
        advance(EVICTABLE_AFTER).await;
        reserve("shop", 1).unwrap();
        assert!(!is_aborted(&other.connection));
        drop((own, other));
        reserve("shop", budget.single_bytes_max()).unwrap();
        assert!(budget.lock().by_tenant.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn work_waits_for_other_work() {
        let budget = MemoryBudget::for_requests(MAX);
        let large = budget.reserve_for_work(None, 5 * MAX).await.unwrap();
        assert_eq!(budget.reserve_for_work(None, MAX / 2).await.unwrap_err().code, Code::Overloaded);
        let waiting = tokio::spawn(async move { budget.reserve_for_work(None, MAX / 2).await.map(drop) });
        advance(WORK_WAIT / 2).await;
        drop(large);
        waiting.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_connection_may_have_one_large_body_or_several_small_ones() {
        let (budget, client) = (MemoryBudget::for_requests(MAX), connection());
        let mut large = budget.reserve(&client);
        large.grow(MAX / 2).unwrap();
        assert_eq!(budget.reserve(&client).grow(1).unwrap_err().code, Code::TooManyRequests);
        budget.reserve(&connection()).grow(1).unwrap();
        drop(large);
        let mut several: Vec<_> = (0..5).map(|_| budget.reserve(&client)).collect();
        let admitted = several.iter_mut().filter_map(|one| one.grow(MAX / 20).ok()).count();
        assert_eq!(admitted, 5);
        assert!(several[0].grow(MAX / 10).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_transfer_with_most_bytes_and_age_is_evicted() {
        let budget = MemoryBudget::for_requests(MAX);
        let clients: [_; 4] = std::array::from_fn(|_| connection());
        let reserve = |at: usize, bytes| {
            let mut one = budget.reserve(&clients[at]);
            one.grow(bytes).unwrap();
            one
        };
        // Not evictable: it does not wait for its client.
        let working = reserve(0, 400);
        let small = reserve(1, 100).waiting_for_client();
        let large = reserve(2, 400).waiting_for_client();
        let mut new = budget.reserve(&clients[3]);
        assert_eq!(new.grow(300).unwrap_err().code, Code::Overloaded, "the transfers are too young");
        advance(EVICTABLE_AFTER).await;
        assert_eq!(new.grow(601).unwrap_err().code, Code::Overloaded, "an eviction would not free enough");
        new.grow(300).unwrap();
        assert_eq!(clients.each_ref().map(|one| is_aborted(one)), [false, false, true, false]);
        drop((working, small, large, new));
        assert_eq!(budget.lock().used_bytes, 0);
        assert!(clients.iter().all(|one| one.request_bytes.load(Ordering::Relaxed) == 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_largest_transfer_cannot_evict_others() {
        let budget = MemoryBudget::for_requests(MAX);
        let (slow, other) = (connection(), connection());
        let mut slow = budget.reserve(&slow).waiting_for_client();
        slow.grow(900).unwrap();
        let mut small = budget.reserve(&other).waiting_for_client();
        small.grow(100).unwrap();
        advance(EVICTABLE_AFTER).await;
        assert!(slow.grow(901).is_err());
        assert!(!is_aborted(&other));
        // The response to a change that is made is always sent.
        small.grow_unchecked(200);
        assert_eq!(budget.lock().used_bytes, 1100);
    }
}
