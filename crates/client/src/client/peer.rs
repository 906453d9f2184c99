//! Requests about one peer. To select the peer, use [`Client::only`].

use hcube_api::paths;
use hcube_api::peer::{PeerConnections, PeerSettings};

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

impl Client {
    /// Returns the connections of HTTP and Kafka clients to a peer. Without administrative rights, these are the connections of
    /// this client's namespace or token.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn peer_connections(&self) -> Result<PeerConnections, Error> {
        self.execute(&ApiRequest::get(paths::PEER_CONNECTIONS)).await?.json()
    }

    /// Returns the settings with which a peer runs.
    ///
    /// # Errors
    /// `forbidden` without administrative rights, `not-found` from peers of earlier versions; see [`Error`].
    pub async fn peer_settings(&self) -> Result<PeerSettings, Error> {
        self.execute(&ApiRequest::get(paths::PEER_SETTINGS)).await?.json()
    }
}
