//! Objects below one prefix of a bucket or a directory. Every call blocks.
//!
//! Invariant: an object is there whole and durably, or not at all; none is written twice with different
//! content, so stores that lock their objects work.

mod clouds;
mod federation;
mod http;
mod quota;

use std::ops::Range;
use std::sync::Arc;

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
#[error("the store cannot be written")]
pub(crate) struct WriteFailed;

/// Where probes write; no namespace has this name.
const PROBES: &str = "_probes";

/// A place in a store.
#[derive(Clone, Debug)]
pub struct Store {
    runtime: Handle,
    objects: Arc<dyn ObjectStore>,
    prefix: Path,
    /// A quota, and the prefix whose objects count against it.
    quota: Option<(Arc<Quota>, Path)>,
}

impl Store {
    /// The root of these objects.
    pub fn new(runtime: &Handle, objects: Arc<dyn ObjectStore>) -> Self {
        Self {
            runtime: runtime.clone(),
            objects,
            prefix: Path::default(),
            quota: None,
        }
    }

    /// A directory.
    pub fn directory(runtime: &Handle, path: &std::path::Path) -> Result<Self> {
        let files = LocalFileSystem::new_with_prefix(path)?.with_fsync(true);
        Ok(Self::new(runtime, Arc::new(files)))
    }

    /// The root of a store. Its credentials are files in `folder`, named as in its Secret.
    pub fn open(runtime: &Handle, place: &StoreLocation, folder: &std::path::Path) -> Result<Self> {
        let (objects, prefix) = match place {
            StoreLocation::S3(s3) => (clouds::s3(s3, folder)?, &s3.prefix),
            StoreLocation::Gcs(gcs) => (clouds::gcs(gcs, folder)?, &gcs.prefix),
            StoreLocation::Azure(azure) => (clouds::azure(azure, folder)?, &azure.prefix),
            StoreLocation::Claim => return Self::directory(runtime, job::CLAIM.as_ref()),
        };
        Ok(Self::new(runtime, objects).below(prefix))
    }

    /// A place within this one.
    #[must_use]
    pub fn below(&self, path: &str) -> Self {
        Self {
            prefix: self.at(path),
            ..self.clone()
        }
    }

    /// Limits the size of a namespace's directory.
    #[must_use]
    pub fn with_quota(mut self, namespace: &str, quota: Option<Arc<Quota>>) -> Self {
        self.quota = quota.map(|quota| (quota, self.at(namespace)));
        self
    }

    fn at(&self, name: &str) -> Path {
        self.prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    /// Last parts of the names of all objects, at any depth, with their sizes in bytes; in order.
    pub fn list(&self) -> Result<Vec<(String, u64)>> {
        self.list_after("")
    }

    /// The same of those whose names sort after `name`.
    pub fn list_after(&self, name: &str) -> Result<Vec<(String, u64)>> {
        let objects = match name {
            "" => self.objects.list(Some(&self.prefix)),
            name => self
                .objects
                .list_with_offset(Some(&self.prefix), &self.at(name)),
        };
        // Not every store knows offsets.
        let after = self.at(name);
        let objects = objects.try_filter(|it| std::future::ready(it.location > after));
        let named = objects.map_ok(|it| (it.location.filename().unwrap_or("").to_owned(), it.size));
        let found: Result<Vec<_>, _> = self.runtime.block_on(named.try_collect());
        let mut found = found.context("the store cannot be listed")?;
        found.sort();
        Ok(found)
    }

    /// Names of the places directly within this one.
    pub fn places(&self) -> Result<Vec<String>> {
        let found = self.objects.list_with_delimiter(Some(&self.prefix));
        let found = self
            .runtime
            .block_on(found)
            .context("the store cannot be listed")?;
        let names = found.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Size of an object in bytes; `None` when the store says that there is none.
    pub fn size(&self, name: &str) -> Result<Option<u64>> {
        match self.runtime.block_on(self.objects.head(&self.at(name))) {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found.context("the store cannot be read")?.size)),
        }
    }

    /// An object, or some bytes of it.
    pub fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let path = self.at(name);
        let read = async {
            match range {
                Some(range) => self.objects.get_range(&path, range).await,
                None => self.objects.get(&path).await?.bytes().await,
            }
        };
        self.runtime
            .block_on(read)
            .context("the store cannot be read")
    }

    /// Reads an object; `None` if the store reports that it does not exist.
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
    pub fn write_within_quota(&self, name: &str, pieces: Vec<Bytes>) -> Result<()> {
        if let Some((quota, prefix)) = self.quota.clone() {
            let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
            let namespace = Self {
                prefix,
                ..self.clone()
            };
            quota.reserve(&namespace, bytes).context(WriteFailed)?;
        }
        self.write(name, pieces)
    }

    /// Writes an object.
    pub fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<()> {
        let path = self.at(name);
        let put = self.objects.put(&path, pieces.into_iter().collect());
        self.runtime.block_on(put).map(drop).context(WriteFailed)
    }

    /// Fails unless an object of this size can be written, read and listed, within half a minute.
    pub fn probe(&self, bytes: usize) -> Result<()> {
        let (store, (tell, told)) = (self.clone(), std::sync::mpsc::channel());
        std::thread::spawn(move || {
            // Of its own: a store that locks its objects takes none twice.
            let name = format!("{}", jiff::Timestamp::now().as_millisecond());
            let probes = store.below(PROBES);
            let tried = probes.write(&name, vec![vec![1; bytes].into()]);
            let tried = tried.and_then(|()| probes.read(&name, None));
            // As logs are listed.
            let tried = tried.and_then(|_| probes.list_after(&name[..8]));
            let tried = tried.and_then(|all| {
                all.into_iter()
                    .find(|it| it.0 == name)
                    .context("the store does not list what it has")
            });
            drop(tried.is_ok().then(|| probes.remove(&name)));
            tell.send(tried.map(drop))
        });
        let told = told.recv_timeout(std::time::Duration::from_secs(30));
        told.ok().context(
            "the store has not answered within 30 seconds: check its endpoint, and the way there",
        )?
    }

    /// Removes an object, if it is there.
    pub fn remove(&self, name: &str) -> Result<()> {
        match self.runtime.block_on(self.objects.delete(&self.at(name))) {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            done => done.context("the store does not remove"),
        }
    }
}

impl std::fmt::Display for Store {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.prefix.fmt(formatter)
    }
}
