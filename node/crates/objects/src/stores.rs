//! Opens the store of each request, with the current credentials.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hcube_archive::{StoreAnswer, StoreOperation, StoreRequest, StoreResult};
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::bucket::OpenBucket;
use crate::cloud::CloudSetup;
use crate::convert::address_of;
use crate::credentials::{AUTHORITIES, StoreCredentials};
use crate::error::Error;
use crate::place::{self, StorePlace};
use crate::transport::{self, StoreTransport};

/// The files are read again after this time.
const CREDENTIALS_AGE_MAX: Duration = Duration::from_secs(1);
/// A user waits for the first request.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(8);
const CONTACTS_MAX: u32 = 15;
const CONTACT_PAUSE: Duration = Duration::from_millis(400);

/// Access to stores with one set of credentials. Cheap to clone.
#[derive(Clone)]
pub struct ObjectStores {
    credentials: Option<PathBuf>,
    last: Arc<Mutex<LastUsed>>,
}

/// The store of the last request, and when its credentials were read.
type LastUsed = Option<(Arc<Opened>, Instant)>;

struct Opened {
    location: ArchiveLocation,
    credentials: StoreCredentials,
    bucket: OpenBucket,
}

impl ObjectStores {
    /// `credentials` is a directory with a file for each value. It need not exist yet.
    pub fn new(credentials: Option<PathBuf>) -> Self {
        Self { credentials, last: Arc::default() }
    }

    /// Makes one attempt, with a timeout. Returns the ID of the request with its result.
    pub fn execute(&self, request: StoreRequest) -> BoxFuture<'static, (u64, StoreResult)> {
        let stores = self.clone();
        let StoreRequest { id, location, operation } = request;
        let attempt = async move { stores.attempt(&location, operation).await };
        // The archive waits for each result, so a panic of the library must have one too.
        let result = std::panic::AssertUnwindSafe(attempt).catch_unwind();
        result.map(move |result| (id, result.unwrap_or_else(|_| Err(panicked())).map_err(Into::into))).boxed()
    }

    /// Reports a wrong location or wrong credentials within seconds. Call it before the location is stored or logged.
    ///
    /// # Errors
    /// [`ArchiveCause::Refused`] or [`ArchiveCause::Unavailable`].
    pub async fn contact(&self, location: &ArchiveLocation) -> Result<(), ArchiveProblem> {
        let mut last = Error::late(CONTACT_TIMEOUT);
        let attempts = async {
            for _ in 0..CONTACTS_MAX {
                match self
                    .attempt(location, StoreOperation::List { prefix: "contact/".into(), after: None })
                    .await
                {
                    Err(error @ Error::Unavailable(_)) => last = error,
                    result => return Some(result.map(drop)),
                }
                tokio::time::sleep(CONTACT_PAUSE).await;
            }
            None
        };
        timeout(CONTACT_TIMEOUT, attempts).await.ok().flatten().unwrap_or(Err(last)).map_err(problem)
    }

    /// Like [`Self::contact`], and creates a directory that does not exist.
    ///
    /// # Errors
    /// See there.
    pub async fn prepare(&self, location: &ArchiveLocation) -> Result<(), ArchiveProblem> {
        if let Ok(StorePlace::Directory(path)) = place::parse(&address_of(location)) {
            let create = move || {
                let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
                created.map_err(|error| Error::Refused(format!("cannot create {}: {error}", path.display())))
            };
            blocking(create).await.map_err(problem)?;
        }
        self.contact(location).await
    }

    async fn attempt(
        &self,
        location: &ArchiveLocation,
        operation: StoreOperation,
    ) -> Result<StoreAnswer, Error> {
        let opened = self.current(location).await?;
        opened.bucket.execute(operation).await.map_err(|error| opened.credentials.hide(error))
    }

    async fn current(&self, location: &ArchiveLocation) -> Result<Arc<Opened>, Error> {
        let mut last = self.last.lock().await;
        let known = match last.clone().filter(|(opened, _)| opened.location == *location) {
            Some((opened, read_at)) if read_at.elapsed() < CREDENTIALS_AGE_MAX => return Ok(opened),
            known => known.map(|(opened, _)| opened),
        };
        let location = location.clone();
        let dir = self.credentials.clone();
        let opened = blocking(move || open(location, dir.as_deref(), known)).await?;
        *last = Some((Arc::clone(&opened), Instant::now()));
        Ok(opened)
    }
}

/// Keeps `known`, with its connections and tokens, if the credentials are the same.
fn open(
    location: ArchiveLocation,
    dir: Option<&Path>,
    known: Option<Arc<Opened>>,
) -> Result<Arc<Opened>, Error> {
    let address = address_of(&location);
    let place = place::parse(&address)?;
    let credentials = StoreCredentials::read(dir.filter(|_| matches!(place, StorePlace::Cloud { .. })))?;
    if let Some(known) = known.filter(|known| known.credentials == credentials) {
        return Ok(known);
    }
    let bucket = match place {
        StorePlace::Directory(path) => OpenBucket::in_directory(path)?,
        StorePlace::Cloud { provider, bucket, prefix } => {
            let setup = CloudSetup {
                address: &address,
                bucket: &bucket,
                credentials: &credentials,
                environment: &|name| std::env::var(name).ok(),
                transport: StoreTransport(transport::client(
                    place::endpoint_for(&address, &bucket).as_deref(),
                    credentials.get(AUTHORITIES),
                )?),
            };
            OpenBucket::in_cloud(setup.build(provider)?, prefix)
        }
    };
    Ok(Arc::new(Opened { location, credentials, bucket }))
}

/// A file system in the network can hang.
async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let ended = timeout(CONTACT_TIMEOUT, tokio::task::spawn_blocking(run)).await;
    ended.map_err(|_| Error::late(CONTACT_TIMEOUT))?.map_err(|_| panicked())?
}

fn panicked() -> Error {
    Error::Unavailable("the client of the store has failed; see the log".into())
}

fn problem(error: Error) -> ArchiveProblem {
    match error {
        Error::Refused(text) => ArchiveCause::Refused.with(text),
        other => ArchiveCause::Unavailable.with(format!("{other}; check the endpoint and the network")),
    }
}
