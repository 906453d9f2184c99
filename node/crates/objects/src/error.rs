//! Errors of a store. Their texts reach logs and statuses, so they have no credentials and no bodies of responses.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("the object does not exist")]
    NotFound,
    /// Also after a conflict with a concurrent request.
    #[error("the object exists already")]
    AlreadyExists,
    /// A retry only helps after a change of the address, the credentials or the store.
    #[error("{0}")]
    Refused(String),
    /// The request may have been executed.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(crate) fn late(timeout: std::time::Duration) -> Self {
        Self::Unavailable(format!("timed out after {} s waiting for the store", timeout.as_secs()))
    }

    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self::Refused(text.into())
    }
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        use std::io::ErrorKind::{InvalidData, NotADirectory, PermissionDenied, ReadOnlyFilesystem};

        // The outer errors quote URLs, which can have a signature.
        let mut cause: &dyn std::error::Error = &error;
        while let Some(inner) = cause.source() {
            cause = inner;
        }
        while let Some(inner) = cause
            .downcast_ref::<std::io::Error>()
            .and_then(|outer| outer.get_ref()?.downcast_ref::<std::io::Error>())
        {
            cause = inner;
        }
        let kind = cause.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        match (&error, cause.downcast_ref::<Self>()) {
            (_, Some(own)) => own.clone(),
            (object_store::Error::NotFound { .. }, _) => Self::NotFound,
            (object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }, _) => {
                Self::AlreadyExists
            }
            // Azure deletes in batches, whose statuses are only in this text.
            _ if cause.to_string().ends_with("(code: 403)") => {
                Self::refused("the store responds with 403; check the credentials and their rights")
            }
            _ if matches!(kind, Some(NotADirectory | PermissionDenied | ReadOnlyFilesystem)) => {
                Self::Refused(format!("cannot use the store: {cause}"))
            }
            // The errors of TLS have this kind.
            _ if kind == Some(InvalidData) => Self::Refused(format!(
                "cannot use the store: {cause}; check that the endpoint has TLS, and add its certificate authority as ca.crt"
            )),
            _ => Self::Unavailable(format!("cannot use the store: {cause}")),
        }
    }
}

impl From<Error> for hcube_archive::StoreError {
    fn from(error: Error) -> Self {
        match error {
            Error::NotFound => Self::NotFound,
            Error::AlreadyExists => Self::AlreadyExists,
            Error::Refused(text) => Self::Refused(text),
            Error::Unavailable(text) => Self::Failed(text),
        }
    }
}
