//! Counts the parts of a response while they are collected. Once it is encoded, its bytes count instead.

use std::sync::{Arc, Weak};

use hcube_api::{Code, Problem};
use parking_lot::Mutex;

use super::memory::{MemoryBudget, Reservation};
use crate::service::error::RETRY_AFTER_MS;

/// The reason of a problem with a response that would never fit.
pub(crate) const RESPONSE_TOO_LARGE: &str = "response-too-large";
/// Memory of a partition or an offset in a response, without its texts.
pub(crate) const PARTITION_BYTES: usize = 128;
/// Memory of a topic, a group or a member, with an error message.
pub(crate) const ENTRY_BYTES: usize = 512;
/// Admission has made room for a response of this size.
const ADMITTED_BYTES: usize = 4 << 10;

/// Holds the memory until it is dropped.
#[derive(Debug)]
pub(crate) struct ResponseDraft(Arc<Mutex<DraftState>>);

/// Adds to a [`ResponseDraft`]. The default counts nothing: reads of messages have their own limits. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ResponseMemory(Weak<Mutex<DraftState>>);

#[derive(Debug)]
struct DraftState {
    reservation: Reservation,
    bytes: usize,
    bytes_max: usize,
    refusal: Option<Problem>,
}

impl ResponseDraft {
    pub fn new(budget: &MemoryBudget, tenant: Option<&Arc<str>>) -> Self {
        let state = DraftState {
            reservation: budget.reserve_for_tenant(tenant),
            bytes: 0,
            bytes_max: budget.single_bytes_max(),
            refusal: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub fn memory(&self) -> ResponseMemory {
        ResponseMemory(Arc::downgrade(&self.0))
    }
}

impl ResponseMemory {
    /// Counts a part of the response. After a refusal, all further parts are refused.
    ///
    /// # Errors
    /// `limit-reached` if the response would never fit, `too-many-requests` if it does not now.
    pub fn add(&self, bytes: usize) -> Result<(), Problem> {
        let Some(state) = self.0.upgrade() else { return Ok(()) };
        let mut state = state.lock();
        if state.refusal.is_none() {
            state.refusal = state.add(bytes).err();
        }
        state.refusal.clone().map_or(Ok(()), Err)
    }

    /// Saves the work for a part that would be refused.
    ///
    /// # Errors
    /// An earlier one of [`Self::add`].
    pub fn check(&self) -> Result<(), Problem> {
        self.add(0)
    }
}

impl DraftState {
    fn add(&mut self, bytes: usize) -> Result<(), Problem> {
        self.bytes += bytes;
        let counted = self.bytes.saturating_sub(ADMITTED_BYTES);
        if counted > self.bytes_max {
            let detail = format!(
                "the response needs more than {} bytes of memory; request less at once, or give the peers more memory",
                self.bytes_max
            );
            return Err(Problem::new(Code::LimitReached, detail).with("reason", RESPONSE_TOO_LARGE));
        }
        // Not `overloaded`, after which this peer would repeat the part.
        self.reservation.grow(counted).map_err(|problem| {
            Problem::new(Code::TooManyRequests, problem.detail).retry_after_ms(RETRY_AFTER_MS)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_refused_for_now_or_for_ever() {
        let budget = MemoryBudget::for_responses(1_000_000);
        let [first, second, third] = [(); 3].map(|()| ResponseDraft::new(&budget, None));
        let memory = first.memory();
        memory.add(600_000).unwrap();
        assert_eq!(second.memory().add(600_000).unwrap_err().code, Code::TooManyRequests);
        assert_eq!(memory.add(600_000).unwrap_err().code, Code::LimitReached);
        drop(first);
        assert!(second.memory().check().is_err());
        third.memory().add(600_000).unwrap();
    }
}
