//! The four operations on the objects below one URL.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use hcube_archive::{CHECKPOINTS, SHARDS, StoreAnswer, StoreOperation};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt as _, PutMode};

use crate::error::Error;

/// A directory shows no progress, so its requests get this time, and more for their bytes.
const TIMEOUT: Duration = Duration::from_secs(15);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// No object of an archive is this large. A foreign one must not fill the memory.
const READ_BYTES_MAX: u64 = 128 << 20;
/// How often the page of a listing is requested again. The archive would begin again with the first one.
const PAGE_RETRIES: u32 = 10;
const PAGE_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct OpenBucket {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    directory: Option<PathBuf>,
}

impl OpenBucket {
    pub fn in_cloud(store: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self { store, prefix, directory: None }
    }

    pub fn in_directory(directory: PathBuf) -> Result<Self, Error> {
        check_directory(&directory, directory.metadata())?;
        let store = Arc::new(LocalFileSystem::new_with_prefix(&directory)?.with_fsync(true));
        Ok(Self { store, prefix: Path::default(), directory: Some(directory) })
    }

    pub async fn execute(&self, operation: StoreOperation) -> Result<StoreAnswer, Error> {
        let is_of_shard = matches!(&operation, StoreOperation::Create { key, .. } if key.starts_with(SHARDS));
        self.check_present(is_of_shard).await?;
        let result = match operation {
            StoreOperation::Create { key, bytes } => {
                let path = self.path(&key);
                self.in_time(
                    bytes.len() as u64,
                    self.store.put_opts(&path, bytes.into(), PutMode::Create.into()),
                )
                .await
                .map(|_| StoreAnswer::Done)
                .map_err(without_bucket)
            }
            StoreOperation::Get { key, range } => {
                self.get(&self.path(&key), range).await.map(StoreAnswer::Bytes)
            }
            StoreOperation::List { prefix, after } => {
                self.list(&prefix, after.as_deref()).await.map(StoreAnswer::Keys).map_err(without_bucket)
            }
            StoreOperation::Delete { key } => {
                match self.in_time(0, self.store.delete(&self.path(&key))).await {
                    Ok(()) | Err(Error::NotFound) => Ok(StoreAnswer::Done),
                    Err(error) => Err(error),
                }
            }
        };
        self.check_present(is_of_shard).await?;
        result
    }

    /// A directory on a volume that is not mounted must not look like an archive whose objects are gone, nor take new records.
    async fn check_present(&self, needs_chain: bool) -> Result<(), Error> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let metadata = async |path| self.in_time(0, async { Ok(tokio::fs::metadata(path).await) }).await;
        check_directory(directory, metadata(directory.clone()).await?)?;
        if needs_chain && metadata(directory.join(CHECKPOINTS)).await?.is_err() {
            return Err(Error::Unavailable(format!(
                "{} has no checkpoints; check the volume",
                directory.display()
            )));
        }
        Ok(())
    }

    /// The client of a cloud has its own timeouts.
    async fn in_time<T>(
        &self,
        bytes: u64,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Error> {
        if self.directory.is_none() {
            return Ok(request.await?);
        }
        let timeout = TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        Ok(tokio::time::timeout(timeout, request).await.map_err(|_| Error::late(timeout))??)
    }

    /// Keys also come from stored objects. `Path` escapes `..`, so they cannot leave the prefix.
    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }

    /// Returns what the object has of the range.
    async fn get(&self, path: &Path, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(Bytes::new());
        }
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let found =
            match (self.in_time(0, async { Ok(self.store.get_opts(path, options).await) }).await?, range) {
                // Each store has another error for a range that begins after the end.
                (Err(error @ object_store::Error::Generic { .. }), Some(range)) => {
                    let is_short = self
                        .in_time(0, self.store.head(path))
                        .await
                        .is_ok_and(|object| object.size <= range.start);
                    return if is_short { Ok(Bytes::new()) } else { Err(error.into()) };
                }
                (found, _) => found?,
            };
        let bytes = found.range.end - found.range.start;
        if bytes > READ_BYTES_MAX {
            return Err(Error::Refused(format!(
                "{path} has {bytes} bytes, and is no part of an archive; remove it"
            )));
        }
        self.in_time(bytes, found.bytes()).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, Error> {
        let mut keys: Vec<String> = Vec::new();
        let mut retries = 0;
        loop {
            let count = keys.len();
            let after = keys.last().map(String::as_str).or(after).map(str::to_owned);
            let result = self.list_into(&mut keys, prefix, after.as_deref()).await;
            retries = if keys.len() > count { 0 } else { retries + 1 };
            let can_continue = self.directory.is_none() && !keys.is_empty() && keys.is_sorted();
            if !matches!(result, Err(Error::Unavailable(_))) || !can_continue || retries == PAGE_RETRIES {
                return result.map(|()| keys);
            }
            tokio::time::sleep(PAGE_PAUSE).await;
        }
    }

    async fn list_into(
        &self,
        keys: &mut Vec<String>,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<(), Error> {
        let mut objects = match after {
            Some(after) => self.store.list_with_offset(Some(&self.path(prefix)), &self.path(after)),
            None => self.store.list(Some(&self.path(prefix))),
        };
        while let Some(object) = self.in_time(0, objects.try_next()).await? {
            let key =
                object.location.prefix_match(&self.prefix).map(|parts| String::from(parts.collect::<Path>()));
            // Some servers ignore the offset, or include it.
            keys.extend(key.filter(|key| key.starts_with(prefix) && Some(key.as_str()) > after));
        }
        Ok(())
    }
}

fn without_bucket(error: Error) -> Error {
    if error == Error::NotFound {
        Error::refused("the bucket does not exist; check the URL and the endpoint")
    } else {
        error
    }
}

fn check_directory(
    path: &std::path::Path,
    metadata: std::io::Result<std::fs::Metadata>,
) -> Result<(), Error> {
    let cause = match metadata {
        Ok(metadata) if metadata.is_dir() => return Ok(()),
        Ok(_) => "it is no directory".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Error::Refused(format!("cannot open {}: {cause}; check the URL and the volume", path.display())))
}
