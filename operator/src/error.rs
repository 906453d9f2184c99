//! Errors of a reconcile.

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", kube_message(.0))]
    Kube(#[from] kube::Error),
    #[error("request to a peer failed: {0}")]
    Peer(#[from] hcube_client::Error),
    /// No peer is reachable, or none responded in time.
    #[error("no peer has completed the change; it is repeated until a majority of the peers is available")]
    NoResponse,
    #[error("cannot create a certificate authority: {0}")]
    Tls(#[from] hcube_tls::Error),
    /// A restore takes more time. The text has its progress.
    #[error("{0}")]
    Restoring(String),
    #[error("{}", .0.detail)]
    Archive(hcube_api::archive::ArchiveFailure),
    /// An object has invalid content.
    #[error("{0}")]
    Object(String),
}

/// The text of `kube::Error` repeats the whole response, so only its message is used.
fn kube_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("Kubernetes rejected the request: {}", status.message),
        other => format!("Kubernetes request failed: {other}"),
    }
}

impl Error {
    /// Whether the object changed since it was read. A retry reads the new version.
    pub fn is_conflict(&self) -> bool {
        self.status() == Some(409)
    }

    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// Whether retries fail until a user changes something, such as a quota, a role or an object.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Object(_)) || self.is_rejection()
    }

    /// Whether Kubernetes rejected the request because of its content or a missing permission.
    pub fn is_rejection(&self) -> bool {
        matches!(self.status(), Some(403 | 422))
    }

    fn status(&self) -> Option<u16> {
        match self {
            Self::Kube(kube::Error::Api(status)) => Some(status.code),
            _ => None,
        }
    }
}
