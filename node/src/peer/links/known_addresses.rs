//! Exchanges the addresses of peers with linked peers, see [`hcube_broker::address_book`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_broker::address_book::{self, AddressBook, PeerAddress};
use hcube_core::ids::NodeId;
use parking_lot::{Mutex, MutexGuard};

use super::LocalMember;
use super::outbox::Outbox;
use super::wire::{self, MessageKind};

/// Interval at which new addresses are passed on.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the same addresses are sent again, because their age has changed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The address book of this node.
#[derive(Debug)]
pub(super) struct KnownAddresses {
    book: Mutex<AddressBook>,
    started: Instant,
}

impl Default for KnownAddresses {
    fn default() -> Self {
        Self { book: Mutex::default(), started: Instant::now() }
    }
}

impl KnownAddresses {
    pub fn of(&self, node: NodeId) -> Option<String> {
        self.lock().address(node).map(str::to_owned)
    }

    /// Notes addresses that a linked peer has sent.
    pub fn received(&self, addresses: Vec<PeerAddress>) {
        self.lock().received(self.now_ms(), addresses);
    }

    /// Notes the address of a linked peer as long as the link exists. If the peer supports it, sends it the addresses
    /// that the member list lacks.
    pub async fn exchange(
        &self,
        member: &LocalMember,
        node: NodeId,
        address: &str,
        outbox: &Outbox,
        is_supported: bool,
    ) -> std::convert::Infallible {
        let (mut sent, mut sent_at) = (Vec::new(), Instant::now());
        loop {
            let differences = {
                let (mut book, meta) = (self.lock(), Arc::clone(&member.meta.borrow()));
                book.linked(self.now_ms(), node, address);
                book.differences(self.now_ms(), &meta, node)
            };
            let list: Vec<(NodeId, String)> =
                differences.iter().map(|other| (other.node, other.address.clone())).collect();
            let is_due = !list.is_empty() && (sent != list || sent_at.elapsed() >= REPEAT_INTERVAL);
            if is_supported && is_due {
                let message = wire::message_of(MessageKind::Addresses, &address_book::encode(&differences));
                // If the queue is full, the next round tries again.
                if outbox.push(message) {
                    (sent, sent_at) = (list, Instant::now());
                }
            }
            tokio::time::sleep(super::until_next(CHECK_INTERVAL)).await;
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn lock(&self) -> MutexGuard<'_, AddressBook> {
        self.book.lock()
    }
}
