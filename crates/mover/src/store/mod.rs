//! Blocking access to the objects under one prefix of a bucket or a directory.
//!
//! Invariants:
//! - Writes are atomic and durable.
//! - No object is written twice with different content, so stores with object lock work.

mod abandoned_uploads;
mod clouds;
mod federation;
mod http;
mod quota;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_api::backup_store::StoreLocation;
use backlot_api::job;
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Handle;

pub use clouds::credential;
pub use quota::Quota;
pub(crate) use quota::QuotaExhausted;

/// The store rejected a write, possibly because it is full.
#[derive(Debug, thiserror::Error)]
#[error("the backup store cannot be written")]
pub(crate) struct WriteFailed;

/// Path prefix of the test objects that check access to the store. It cannot collide with backups,
/// because it is not a valid namespace name.
const PROBES: &str = "_probes";

/// Timeout of one request, including its retries. A mover's pod has no deadline, so this is what
/// ends a job whose network file system hangs.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(30);

async fn with_timeout<T>(
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    result.map_err(|_| object_store::Error::Generic {
        store: "backup store",
        source: format!(
            "no response within {} minutes",
            REQUEST_TIMEOUT.as_secs() / 60
        )
        .into(),
    })?
}

/// A handle to one prefix of an object store.
#[derive(Clone, Debug)]
pub struct Store {
    runtime: Handle,
    objects: Arc<dyn ObjectStore>,
    /// The same store as `objects`, if it is a directory.
    files: Option<Arc<LocalFileSystem>>,
    prefix: Path,
    /// A quota, and the prefix whose objects count against it.
    quota: Option<(Arc<Quota>, Path)>,
}

impl Store {
    /// Creates a handle to the root of `objects`.
    pub fn new(runtime: &Handle, objects: Arc<dyn ObjectStore>) -> Self {
        Self {
            runtime: runtime.clone(),
            objects,
            files: None,
            prefix: Path::default(),
            quota: None,
        }
    }

    /// Opens a local directory as a store. Writes are synced to disk.
    ///
    /// # Errors
    /// Fails if the directory does not exist or is inaccessible.
    pub fn directory(runtime: &Handle, path: &std::path::Path) -> Result<Self> {
        let path = path.to_owned();
        let opened = runtime.spawn_blocking(|| LocalFileSystem::new_with_prefix(path));
        let files = runtime.block_on(with_timeout(async { opened.await? }))?;
        let files = Arc::new(files.with_fsync(true));
        Ok(Self {
            files: Some(Arc::clone(&files)),
            ..Self::new(runtime, files)
        })
    }

    /// Opens the root of a store. `folder` contains the keys of the store's Secret as files.
    ///
    /// # Errors
    /// Fails if the location is invalid, or a credential is missing or malformed.
    pub fn open(
        runtime: &Handle,
        location: &StoreLocation,
        folder: &std::path::Path,
    ) -> Result<Self> {
        let (objects, prefix) = match location {
            StoreLocation::S3(s3) => (clouds::s3(s3, folder)?, &s3.prefix),
            StoreLocation::Gcs(gcs) => (clouds::gcs(gcs, folder)?, &gcs.prefix),
            StoreLocation::Azure(azure) => (clouds::azure(azure, folder)?, &azure.prefix),
            StoreLocation::Claim => return Self::directory(runtime, job::CLAIM.as_ref()),
        };
        Ok(Self::new(runtime, objects).below(prefix))
    }

    /// Returns a handle to `path` under this prefix.
    #[must_use]
    pub fn below(&self, path: &str) -> Self {
        Self {
            prefix: self.path_of(path),
            ..self.clone()
        }
    }

    /// Returns this store with `quota` applied to the total size of the objects in `namespace`'s
    /// directory.
    #[must_use]
    pub fn with_quota(mut self, namespace: &str, quota: Option<Arc<Quota>>) -> Self {
        self.quota = quota.map(|quota| (quota, self.path_of(namespace)));
        self
    }

    /// Runs one request to the store, and fails after [`REQUEST_TIMEOUT`].
    fn wait<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        self.runtime.block_on(with_timeout(request))
    }

    fn path_of(&self, name: &str) -> Path {
        self.prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    /// Lists all objects recursively as base names and sizes in bytes, sorted by name.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn list(&self) -> Result<Vec<(String, u64)>> {
        self.list_after("")
    }

    /// Like [`Self::list`], but only for objects whose paths sort after `name`.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn list_after(&self, name: &str) -> Result<Vec<(String, u64)>> {
        // Outside the runtime's context, a directory would be listed by blocking calls, which no
        // timeout can interrupt.
        let context = self.runtime.enter();
        let objects = match name {
            "" => self.objects.list(Some(&self.prefix)),
            name => self
                .objects
                .list_with_offset(Some(&self.prefix), &self.path_of(name)),
        };
        drop(context);
        // Some stores ignore the offset.
        let after = self.path_of(name);
        let objects = objects.try_filter(|it| std::future::ready(it.location > after));
        let named = objects.map_ok(|it| (it.location.filename().unwrap_or("").to_owned(), it.size));
        let found: Result<Vec<_>, _> = self.wait(named.try_collect());
        let mut found = found.context("cannot list objects in the backup store")?;
        found.sort();
        Ok(found)
    }

    /// Lists the directories directly under this prefix.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn directories(&self) -> Result<Vec<String>> {
        let found = self.objects.list_with_delimiter(Some(&self.prefix));
        let found = self
            .wait(found)
            .context("cannot list objects in the backup store")?;
        let names = found.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Lists the namespaces that have a directory under this prefix, which must be the store's root.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn namespaces(&self) -> Result<Vec<String>> {
        let mut names = self.directories()?;
        // `lost+found` belongs to the file system and may be unreadable.
        names.retain(|name| name != "lost+found" && name != PROBES);
        Ok(names)
    }

    /// Returns the size of an object in bytes, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn size(&self, name: &str) -> Result<Option<u64>> {
        match self.wait(self.objects.head(&self.path_of(name))) {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found.context("the backup store cannot be read")?.size)),
        }
    }

    /// Reads an object, or a byte range of it.
    ///
    /// # Errors
    /// Fails if the object is missing or the store cannot be read.
    pub fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let path = self.path_of(name);
        let read = async {
            match range {
                Some(range) => self.objects.get_range(&path, range).await,
                None => self.objects.get(&path).await?.bytes().await,
            }
        };
        self.wait(read).context("the backup store cannot be read")
    }

    /// Reads an object; `None` if the store reports that it does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn read_if_exists(&self, name: &str) -> Result<Option<Bytes>> {
        match self.read(name, None) {
            Err(error)
                if matches!(
                    error.downcast_ref(),
                    Some(object_store::Error::NotFound { .. })
                ) =>
            {
                Ok(None)
            }
            content => content.map(Some),
        }
    }

    /// Writes an object unless it exceeds the quota.
    ///
    /// # Errors
    /// Fails if the quota is exhausted or the store cannot be written.
    pub fn write_within_quota(&self, name: &str, chunks: Vec<Bytes>) -> Result<()> {
        if let Some((quota, prefix)) = self.quota.clone() {
            let bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            let namespace = Self {
                prefix,
                ..self.clone()
            };
            quota.reserve(&namespace, bytes).context(WriteFailed)?;
        }
        self.write(name, chunks)
    }

    /// Writes an object.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub fn write(&self, name: &str, chunks: Vec<Bytes>) -> Result<()> {
        let path = self.path_of(name);
        let put = self.objects.put(&path, chunks.into_iter().collect());
        self.wait(put).map(drop).context(WriteFailed)
    }

    /// Checks the store by writing, reading and listing an object of size `bytes`.
    ///
    /// # Errors
    /// Fails if any step fails, or after 30 seconds.
    pub fn probe(&self, bytes: usize) -> Result<()> {
        let (store, (sender, reply)) = (self.clone(), std::sync::mpsc::channel());
        std::thread::spawn(move || {
            // Use a unique name, because a store with object lock rejects overwrites.
            let name = format!("{}", jiff::Timestamp::now().as_millisecond());
            let probes = store.below(PROBES);
            let result = probes.write(&name, vec![vec![1; bytes].into()]);
            let result = result.and_then(|()| probes.read(&name, None));
            // List with an offset, as the log archive does.
            let result = result.and_then(|_| probes.list_after(&name[..8]));
            let result = result.and_then(|all| {
                all.into_iter()
                    .find(|it| it.0 == name)
                    .context("the backup store's listing omits an object that was just written")
            });
            drop(result.is_ok().then(|| probes.remove(&name)));
            sender.send(result.map(drop))
        });
        let reply = reply.recv_timeout(Duration::from_secs(30));
        reply.ok().context(
            "the backup store did not respond within 30 seconds: check its endpoint and the \
             network",
        )?
    }

    /// Deletes the temporary files that killed movers have left under this prefix of a directory.
    /// Listings omit these files, so neither retention nor the quota covers them.
    ///
    /// # Errors
    /// Fails if the directory cannot be read, or a file cannot be deleted.
    pub(crate) fn remove_abandoned_uploads(&self) -> Result<()> {
        let Some(files) = &self.files else {
            return Ok(());
        };
        let folder = files.path_to_filesystem(&self.prefix)?;
        let removal = self
            .runtime
            .spawn_blocking(move || abandoned_uploads::remove(&folder));
        self.wait(async { Ok(removal.await?) })?
            .context("cannot delete incomplete uploads from the backup store")
    }

    /// Deletes an object if it exists.
    ///
    /// # Errors
    /// Fails if the store rejects the deletion.
    pub fn remove(&self, name: &str) -> Result<()> {
        match self.wait(self.objects.delete(&self.path_of(name))) {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => result.context("cannot delete from the backup store"),
        }
    }
}

impl std::fmt::Display for Store {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.prefix.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test(start_paused = true)]
    async fn a_request_that_hangs_fails() {
        let error = super::with_timeout::<()>(std::future::pending()).await;
        assert!(error.unwrap_err().to_string().contains("no response"));
    }
}
