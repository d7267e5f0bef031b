//! Reads and checks backups. Intact blobs in a damaged restic pack file remain readable.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};
use rustic_core::repofile::{BlobType, Node};
use rustic_core::{DataId, FileType, Id, IndexedFullStatus, PackedId, RusticResult, TreeId};

use super::backend::path;
use super::{Contents, Repository, Snapshot};

type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// How thoroughly stored data is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Every object must exist.
    Presence,
    /// Every object is downloaded and compared with its checksum.
    Content,
}

/// Reads backups. Several streams can be read concurrently.
pub struct Reader<'a> {
    repository: &'a Repository,
    /// The restic indexes to search. The first excludes damaged pack files. If any are damaged, a
    /// second index includes them.
    indexes: Vec<Indexed>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(repository: &'a Repository) -> Result<Self> {
        let backend = &repository.backend;
        let mut reader = Self {
            indexes: vec![repository.index(rustic_core::Repository::to_indexed_checked)?],
            repository,
        };
        if !backend.damaged().is_empty() {
            let open = repository.reload()?;
            backend.is_salvaging.store(true, Ordering::SeqCst);
            let salvage = open.to_indexed_checked();
            backend.is_salvaging.store(false, Ordering::SeqCst);
            let salvage = reader.unless_damaged(salvage)?;
            reader.indexes.extend(salvage);
        }
        Ok(reader)
    }

    /// Lists the files of a backup.
    ///
    /// # Errors
    /// Fails if the store cannot be read or the list is damaged.
    pub fn contents(&'a self, snapshot: &'a Snapshot) -> Result<Contents<'a>> {
        let backup_name = &snapshot.record.name;
        let damaged = || format!("backup {backup_name} is damaged; restore another one");
        let files = self.files(snapshot.file.tree)?.with_context(damaged)?;
        Ok(Contents {
            reader: self,
            backup_name,
            files: files.into_iter().map(|it| (it.name.clone(), it)).collect(),
        })
    }

    /// Whether a blob is in a restic pack file that is not known to be damaged.
    pub(super) fn is_reusable(&self, blob: &impl PackedId) -> bool {
        self.indexes[0].get_index_entry(blob).is_ok()
    }

    pub(super) fn blob_length(&self, blob: &DataId) -> Option<u64> {
        let mut entries = self.indexes.iter().map(|it| it.get_index_entry(blob));
        Some(entries.find_map(Result::ok)?.data_length().into())
    }

    /// Describes why a backup cannot be restored; `None` if it can.
    ///
    /// # Errors
    /// Fails if the store cannot be read reliably.
    pub fn damage(&self, snapshot: &Snapshot, depth: Depth) -> Result<Option<String>> {
        let backend = &self.repository.backend;
        let describe = |pack: Option<Id>| {
            let cause = pack.map_or(
                format!(
                    "a restic pack file in {}/data is missing or damaged",
                    backend.store
                ),
                |pack| {
                    format!(
                        "{}/{} is damaged",
                        backend.store,
                        path(FileType::Pack, &pack)
                    )
                },
            );
            Some(format!(
                "backup {} cannot be restored: {cause}",
                snapshot.record.name
            ))
        };
        let Some(blobs) = self.blobs(snapshot.file.tree)? else {
            return Ok(describe(self.pack_of(&snapshot.file.tree)));
        };
        for blob in &blobs {
            let pack = self.pack_of(blob);
            let is_pack_intact = match (pack, depth) {
                (None, _) => false,
                (Some(pack), Depth::Presence) => !backend.is_known_damaged(FileType::Pack, &pack),
                (Some(pack), Depth::Content) => backend.is_intact(FileType::Pack, &pack)?,
            };
            if !is_pack_intact && self.blob(blob)?.is_none() {
                return Ok(describe(pack));
            }
        }
        Ok(None)
    }

    /// The restic pack files that hold a snapshot's data. Contains `None` if some data is in no
    /// pack.
    pub(super) fn packs(&self, tree: TreeId) -> Result<BTreeSet<Option<Id>>> {
        let mut packs = BTreeSet::from([self.pack_of(&tree)]);
        let Some(files) = self.files(tree)? else {
            packs.insert(None);
            return Ok(packs);
        };
        for file in files {
            packs.extend(file.content.iter().flatten().map(|blob| self.pack_of(blob)));
            // Only snapshots that were made with restic itself have directories.
            if let Some(directory) = file.subtree {
                packs.extend(self.packs(directory)?);
            }
        }
        Ok(packs)
    }

    fn pack_of(&self, blob: &impl PackedId) -> Option<Id> {
        self.indexes
            .iter()
            .find_map(|index| Some(*index.get_index_entry(blob).ok()?.pack))
    }

    /// Lists the files of a restic tree. Returns `None` only if the tree is proven to be lost,
    /// because callers then delete its data.
    pub(super) fn files(&self, tree: TreeId) -> Result<Option<Vec<Node>>> {
        let found = self.first_readable(|index| index.get_tree(&tree))?;
        if let (None, Some(pack)) = (&found, self.pack_of(&tree)) {
            ensure!(
                !self.repository.backend.is_intact(FileType::Pack, &pack)?,
                "a read of restic pack file {pack} returned wrong data; check the store and the \
                 network"
            );
        }
        Ok(found.map(|tree| tree.nodes))
    }

    fn blobs(&self, tree: TreeId) -> Result<Option<Vec<DataId>>> {
        let contents = |files: Vec<Node>| {
            files
                .into_iter()
                .filter_map(|it| it.content)
                .flatten()
                .collect()
        };
        Ok(self.files(tree)?.map(contents))
    }

    pub(super) fn blob(&self, id: &DataId) -> Result<Option<bytes::Bytes>> {
        self.first_readable(|index| index.cat_blob(BlobType::Data, &id.to_hex()))
    }

    fn first_readable<T>(&self, read: impl Fn(&Indexed) -> RusticResult<T>) -> Result<Option<T>> {
        let mut results = self
            .indexes
            .iter()
            .map(|index| self.unless_damaged(read(index)));
        results.find_map(Result::transpose).transpose()
    }

    /// Converts a read error caused by damaged data to `None`. Errors in accessing the backup store
    /// are still returned.
    fn unless_damaged<T>(&self, result: RusticResult<T>) -> Result<Option<T>> {
        self.repository
            .backend
            .take_failure()
            .map_or(Ok(result.ok()), Err)
    }
}
