//! Restic's file layout in a store, with damaged objects hidden from the library.
//!
//! Restic names each file after its SHA-256, so damage can be proven without a key. Backlot adds
//! two directories that restic ignores: `spare/` has a second copy of the small files that cannot
//! be rebuilt, and `damaged/` has a marker for each quarantined pack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use ring::digest;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions,
    RusticError, RusticResult, WriteBackend,
};

use crate::store::Store;

const CONFIG: &str = "config";
const SPARE: &str = "spare";
const QUARANTINE: &str = "damaged";

pub(super) struct Backend {
    pub store: Store,
    /// While set, restic snapshot files are discarded, so that an upload does not become a backup
    /// before it is verified.
    pub is_drafting: AtomicBool,
    /// While set, listings include damaged restic pack files, so that their intact parts can be
    /// read.
    pub is_salvaging: AtomicBool,
    /// The first error from the backup store. It is kept here because the threads of `rustic_core`
    /// discard some errors.
    failure: Mutex<Option<anyhow::Error>>,
    /// Whether each file that was checked is intact, by path.
    checked: Mutex<BTreeMap<String, bool>>,
}

impl Backend {
    pub(super) fn new(store: &Store) -> Result<Arc<Self>> {
        let quarantined = list(&store.below(QUARANTINE))?.into_keys();
        let checked = quarantined.map(|id| (path(FileType::Pack, &id), false));
        Ok(Arc::new(Self {
            store: store.clone(),
            is_drafting: AtomicBool::new(false),
            is_salvaging: AtomicBool::new(false),
            failure: Mutex::default(),
            checked: Mutex::new(checked.collect()),
        }))
    }

    pub(super) fn closed(self: &Arc<Self>) -> Result<rustic_core::Repository<()>> {
        let backends = RepositoryBackends::new(self.clone(), None);
        let options = RepositoryOptions::default().no_cache(true);
        rustic_core::Repository::new(&options, &backends).map_err(|error| self.explain(&error))
    }

    /// Returns and clears the first backup store error since the last call.
    pub(super) fn take_failure(&self) -> Option<anyhow::Error> {
        lock(&self.failure).take()
    }

    /// Returns the backup store error that caused a `rustic_core` failure. If there is none,
    /// returns the first sentence of `error`.
    pub(super) fn explain(&self, error: &RusticError) -> anyhow::Error {
        self.take_failure().unwrap_or_else(|| {
            let error = error.display_log();
            tracing::warn!(error, "backup repository error");
            let first = error.split(['.', '\n']).next().unwrap_or_default();
            anyhow!("{}", first.trim_start_matches("Error: "))
        })
    }

    fn record_failure<T>(&self, result: Result<T>) -> RusticResult<T> {
        result.map_err(|error| {
            lock(&self.failure).get_or_insert(error);
            RusticError::new(ErrorKind::Backend, "a request to the backup store failed")
        })
    }

    /// Lists the files of one kind with their sizes, including damaged ones.
    pub(super) fn files(&self, kind: FileType) -> Result<BTreeMap<Id, u32>> {
        let mut files = list(&self.store.below(kind.dirname()))?;
        if has_spare(kind) {
            files.extend(list(&self.store.below(SPARE).below(kind.dirname()))?);
        }
        Ok(files)
    }

    /// Paths of the files that are known to be damaged.
    pub(super) fn damaged(&self) -> BTreeSet<String> {
        let checked = lock(&self.checked);
        checked
            .iter()
            .filter(|it| !it.1)
            .map(|it| it.0.clone())
            .collect()
    }

    pub(super) fn is_known_damaged(&self, kind: FileType, id: &Id) -> bool {
        lock(&self.checked).get(&path(kind, id)) == Some(&false)
    }

    /// Compares a file with its checksum. The result is cached.
    pub(super) fn is_intact(&self, kind: FileType, id: &Id) -> Result<bool> {
        let path = path(kind, id);
        if let Some(known) = lock(&self.checked).get(&path) {
            return Ok(*known);
        }
        let is_intact = self.intact_copy(kind, id)?.is_some();
        if !is_intact {
            tracing::warn!(path, "damaged object in the backup repository");
        }
        lock(&self.checked).insert(path, is_intact);
        Ok(is_intact)
    }

    fn intact_copy(&self, kind: FileType, id: &Id) -> Result<Option<Bytes>> {
        let path = path(kind, id);
        match read_intact(&self.store, &path, id)? {
            None if has_spare(kind) => read_intact(&self.store.below(SPARE), &path, id),
            content => Ok(content),
        }
    }

    /// Reads the repository's configuration. Prefers the copy in `spare/`, which can be verified
    /// because its name is its checksum.
    pub(super) fn config(&self) -> Result<Option<Bytes>> {
        let spares = self.store.below(SPARE).below(CONFIG);
        for id in list(&spares)?.keys() {
            if let Some(content) = read_intact(&spares, &id.to_hex(), id)? {
                return Ok(Some(content));
            }
        }
        let content = self.store.read_if_exists(CONFIG)?;
        ensure_repeatable(&self.store, CONFIG, content.as_ref())?;
        Ok(content)
    }

    /// Rewrites missing or damaged copies of the repository's configuration, key and snapshot
    /// files, each of which is stored twice.
    pub(super) fn synchronize_spares(&self) -> Result<()> {
        let config = self
            .config()?
            .context("the file `config` is missing from the backup repository")?;
        let spare = format!("{SPARE}/{CONFIG}/{}", checksum(&config));
        let mut copies = vec![(spare, config.clone()), (CONFIG.to_owned(), config)];
        for kind in [FileType::Key, FileType::Snapshot] {
            for id in self.files(kind)?.keys() {
                if let Some(content) = self.intact_copy(kind, id)? {
                    copies.push((format!("{SPARE}/{}", path(kind, id)), content.clone()));
                    copies.push((path(kind, id), content));
                }
            }
        }
        // A store with object lock refuses to replace a file, but still accepts the new ones.
        let mut result = Ok(());
        for (path, content) in copies {
            if self.store.read_if_exists(&path)?.as_ref() != Some(&content) {
                result = result.and(self.store.write(&path, vec![content]));
            }
        }
        result
    }

    /// Records the restic pack files that were found damaged, so that no later backup deduplicates
    /// against them.
    pub(super) fn quarantine(&self) -> Result<()> {
        let markers = self.store.below(QUARANTINE);
        for id in self.files(FileType::Pack)?.keys() {
            if self.is_known_damaged(FileType::Pack, id) && markers.size(&id.to_hex())?.is_none() {
                markers.write(&id.to_hex(), vec!["checksum mismatch\n".into()])?;
            }
        }
        Ok(())
    }

    /// Deletes a repository file, together with its second copy or the marker that flags it as
    /// damaged.
    pub(super) fn delete(&self, kind: FileType, id: &Id) -> Result<()> {
        if has_spare(kind) {
            self.store.below(SPARE).remove(&path(kind, id))?;
        }
        self.store.remove(&path(kind, id))?;
        if self.is_known_damaged(kind, id) {
            self.store.below(QUARANTINE).remove(&id.to_hex())?;
        }
        Ok(())
    }

    fn usable_files(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            let size = self
                .config()?
                .map(|it| u32::try_from(it.len()))
                .transpose()?;
            return Ok(Vec::from_iter(size.map(|size| (Id::default(), size))));
        }
        let mut usable = vec![];
        for (id, size) in self.files(kind)? {
            // Packs are too large to check for every listing.
            let is_usable = if kind == FileType::Pack {
                self.is_salvaging.load(Ordering::SeqCst) || !self.is_known_damaged(kind, &id)
            } else {
                self.is_intact(kind, &id)?
            };
            usable.extend(is_usable.then_some((id, size)));
        }
        Ok(usable)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn has_spare(kind: FileType) -> bool {
    matches!(kind, FileType::Key | FileType::Snapshot)
}

pub(super) fn checksum(content: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, content))
}

fn list(directory: &Store) -> Result<BTreeMap<Id, u32>> {
    let parse = |(name, size): (String, u64)| Some((name.parse().ok()?, size.try_into().ok()?));
    Ok(directory.list()?.into_iter().filter_map(parse).collect())
}

/// Returns `None` if the object is missing or does not have the checksum `id`.
fn read_intact(store: &Store, path: &str, id: &Id) -> Result<Option<Bytes>> {
    let content = store.read_if_exists(path)?;
    if content
        .as_ref()
        .is_none_or(|it| checksum(it) == id.to_hex().as_str())
    {
        return Ok(content);
    }
    ensure_repeatable(store, path, content.as_ref()).map(|()| None)
}

/// Reads an object again and fails if the content differs, so that a transfer error is not mistaken
/// for corruption.
fn ensure_repeatable(store: &Store, path: &str, content: Option<&Bytes>) -> Result<()> {
    ensure!(
        store.read_if_exists(path)?.as_ref() == content,
        "two reads of {store}/{path} returned different data; check the store and the network"
    );
    Ok(())
}

pub(super) fn path(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => CONFIG.to_owned(),
        FileType::Pack => format!("data/{}/{}", &hex[..2], hex.as_str()),
        _ => format!("{}/{}", kind.dirname(), hex.as_str()),
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.store.to_string()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        self.record_failure(self.usable_files(kind))
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let content = match kind {
            FileType::Config => self.config(),
            _ => self.intact_copy(kind, id),
        };
        let lost = || {
            format!(
                "backup repository object {}/{} is damaged or missing",
                self.store,
                path(kind, id)
            )
        };
        self.record_failure(content.and_then(|content| content.with_context(lost)))
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let path = path(kind, id);
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        // Reading past the end of a truncated pack is not a failure of the store.
        if self.is_known_damaged(kind, id)
            && (range.is_empty() || self.record_failure(self.store.size(&path))? < Some(range.end))
        {
            return Err(RusticError::new(
                ErrorKind::Backend,
                "a restic pack file in the backup repository is truncated",
            ));
        }
        self.record_failure(self.store.read(&path, Some(range)))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        let (path, content) = (path(kind, id), content.into_vec());
        let is_drafting = self.is_drafting.load(Ordering::SeqCst);
        self.record_failure(match kind {
            FileType::Snapshot if is_drafting => Ok(()),
            // Repacking is exempt, because it frees space.
            FileType::Pack if is_drafting => self.store.write_within_quota(&path, content),
            _ => self.store.write(&path, content),
        })
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.record_failure(self.delete(kind, id))
    }
}
