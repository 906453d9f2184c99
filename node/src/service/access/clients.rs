//! The clients that are connected to the client port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hcube_api::peer::ConnectedClient;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::caller::Caller;
use super::connection::ConnectionState;

/// All open connections, in the order of their beginning.
#[derive(Debug, Default)]
pub(crate) struct ClientRegistry(Mutex<BTreeMap<u64, OpenConnection>>);

#[derive(Debug, Clone)]
struct OpenConnection {
    address: SocketAddr,
    protocol: &'static str,
    since: Instant,
    state: Arc<ConnectionState>,
}

/// Lists a connection until it is dropped.
pub(crate) struct ListedConnection<'r> {
    registry: &'r ClientRegistry,
    id: u64,
}

impl ClientRegistry {
    pub fn add(
        &self,
        address: SocketAddr,
        protocol: &'static str,
        state: &Arc<ConnectionState>,
    ) -> ListedConnection<'_> {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let mut open = self.lock();
        let id = open.last_key_value().map_or(0, |(last, _)| last + 1);
        open.insert(
            id,
            OpenConnection { address, protocol, since: Instant::now(), state: Arc::clone(state) },
        );
        ListedConnection { registry: self, id }
    }

    /// The last sender of each connection.
    pub fn callers(&self) -> Vec<Arc<Caller>> {
        self.lock().values().filter_map(|open| open.state.usage().caller).collect()
    }

    /// The connections with the scope of `only`, or all. The request came over the connection `own`.
    pub fn list(&self, only: Option<&Caller>, own: &Arc<ConnectionState>) -> Vec<ConnectedClient> {
        // New connections do not wait while the list is built.
        let open: Vec<OpenConnection> = self.lock().values().cloned().collect();
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let describe = |OpenConnection { address, protocol, since, state }| {
            let usage = state.usage();
            if only.is_some_and(|viewer| {
                !usage.caller.as_ref().is_some_and(|caller| viewer.has_scope_of(caller))
            }) {
                return None;
            }
            let mut client = ConnectedClient::default();
            client.address = address.to_string();
            client.protocol = protocol.to_owned();
            client.identity = usage.caller.map(|caller| caller.name());
            client.client_id = state.client_id.get();
            client.software = state.software.get();
            client.age_ms = milliseconds(since.elapsed());
            client.idle_ms = milliseconds(state.unused());
            client.requests = usage.requests;
            client.last_operation = usage.last_operation.map(str::to_owned);
            client.own = Arc::ptr_eq(&state, own);
            Some(client)
        };
        open.into_iter().filter_map(describe).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, OpenConnection>> {
        self.0.lock()
    }
}

impl Drop for ListedConnection<'_> {
    fn drop(&mut self) {
        self.registry.lock().remove(&self.id);
    }
}
