//! Reads from the peers of one zone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hcube_api::headers;
use hcube_core::ids::Vertex;
use reqwest::header::HeaderValue;
use tokio::time::Instant;

use super::Client;
use crate::endpoints::{Directory, EndpointUrl};
use crate::error::Error;
use crate::request::{ApiRequest, ApiResponse};

/// Time after a failure during which reads avoid a peer of their zone.
const AVOIDED_FOR: Duration = Duration::from_secs(30);

/// The zone of a client, and its choice among the peers there.
#[derive(Debug)]
pub(crate) struct ReadZone {
    name: HeaderValue,
    /// A random number, which spreads clients over the peers.
    choice: u16,
    /// When each peer failed last.
    failed: Mutex<BTreeMap<Vertex, Instant>>,
}

/// A peer in the zone of the client.
pub(crate) type ZonePeer = (Vertex, EndpointUrl);

impl ReadZone {
    /// The peer for the next read: `wanted`, if that is in this zone. `None` if no peer there works.
    pub(crate) fn peer(&self, directory: &Directory, wanted: Option<Vertex>) -> Option<ZonePeer> {
        let mut peers = directory.members_in(self.name.as_bytes());
        let failed = self.failed();
        peers.retain(|(vertex, _)| failed.get(vertex).is_none_or(|at| at.elapsed() >= AVOIDED_FOR));
        let wanted = peers.iter().position(|(vertex, _)| Some(*vertex) == wanted);
        let index = wanted.or(usize::from(self.choice).checked_rem(peers.len()))?;
        Some(peers.swap_remove(index))
    }

    pub(crate) fn avoid(&self, vertex: Vertex) {
        self.failed().insert(vertex, Instant::now());
    }

    /// Names the zone in a request.
    pub(crate) fn mark(&self, mut request: ApiRequest) -> ApiRequest {
        request.headers.insert(headers::ZONE, self.name.clone());
        request
    }

    fn failed(&self) -> MutexGuard<'_, BTreeMap<Vertex, Instant>> {
        self.failed.lock().expect("no panic while the failures are locked")
    }
}

impl Client {
    /// Returns a client whose pulls and [consumers](Client::consumer) use the peers in a zone, and the replicas there. It shares
    /// the connections of this client. While no peer of the zone works, it uses any other.
    ///
    /// A replica can be a moment behind the leader, so a pull may end before a message that was just acknowledged. Compacted topics
    /// and consumer groups are read at their leaders. Without [discovery](crate::ClientBuilder::discover_members), the client
    /// stays with its endpoints.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the name is empty or has control characters.
    pub fn in_zone(&self, zone: &str) -> Result<Self, Error> {
        let name = HeaderValue::from_str(zone).ok().filter(|name| !name.is_empty());
        let name =
            name.ok_or_else(|| Error::InvalidArgument(format!("{zone:?} is not the name of a zone")))?;
        let zone = ReadZone { name, choice: rand::random(), failed: Mutex::default() };
        Ok(Self { inner: Arc::clone(&self.inner), zone: Some(Arc::new(zone)) })
    }

    /// Sends a pull, with retries. The first attempt goes to a peer in the zone of this client.
    pub(crate) async fn read(&self, request: ApiRequest) -> Result<ApiResponse, Error> {
        let Some(zone) = self.zone.as_ref().filter(|_| !request.is_pinned) else {
            return self.execute(&request).await;
        };
        self.know_members().await;
        let request = zone.mark(request);
        let Some((vertex, endpoint)) = zone.peer(&self.inner.directory, request.prefer) else {
            return self.execute(&request).await;
        };
        let result = self.execute(&request.prefer(Some(vertex))).await;
        let has_failed = match &result {
            Ok(response) => response.endpoint != endpoint,
            Err(error) => error.is_peer_failure() || matches!(error, Error::RetriesExhausted { .. }),
        };
        if has_failed {
            zone.avoid(vertex);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::tests::directory;

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_failed_is_avoided_for_a_while() {
        let directory = directory();
        let zone =
            |name| ReadZone { name: HeaderValue::from_static(name), choice: 1, failed: Mutex::default() };
        assert_eq!(zone("south").peer(&directory, Some(Vertex(0))), None);
        let north = zone("north");
        let peer =
            |wanted: Option<u16>| north.peer(&directory, wanted.map(Vertex)).map(|(vertex, _)| vertex.0);
        assert_eq!([None, Some(0), Some(1)].map(peer), [Some(2), Some(0), Some(2)]);
        north.avoid(Vertex(2));
        assert_eq!(peer(Some(2)), Some(0));
        north.avoid(Vertex(0));
        assert_eq!(peer(None), None);
        tokio::time::advance(AVOIDED_FOR).await;
        assert_eq!(peer(None), Some(2));
    }
}
