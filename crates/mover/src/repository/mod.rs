//! Stores the backups of one Database in a restic repository.
//!
//! A restic snapshot contains the verb's stream or the files of a backup set, and the Database's
//! metadata. The snapshot's description is a serialized [`Record`].
//!
//! Invariant: a snapshot is written only after the verb has reported a complete stream, and every
//! pack that it uses, new or reused, was read back.

mod backend;
mod contents;
mod reader;
mod sizes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::backup::BackupResult;
use backlot_standard::segment_names::SegmentNames;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, ParentOptions,
    PruneOptions, RepairIndexOptions, RusticResult,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ClusterAccess;
use crate::drafting::{BufferedStream, Files};
pub use crate::drafting::{Content, Part};
use backend::Backend;
pub use contents::Contents;
pub use reader::{Depth, Reader};

type Open = rustic_core::Repository<OpenStatus>;

/// Name of the file that holds a backup that is a single stream.
pub const STREAM_FILE: &str = "data";
const METADATA_FILE: &str = "database.json";

/// A backup's metadata, stored as JSON in the description of its snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "a serialized format")]
pub struct Record {
    /// UID of the DatabaseBackup.
    pub id: String,
    /// Name of the DatabaseBackup.
    pub name: String,
    /// Whether the backup was scheduled rather than manual.
    pub is_scheduled: bool,
    /// Whether a scheduled backup was taken ahead of its schedule.
    #[serde(default)]
    pub is_extra: bool,
    /// Identity of the cluster.
    pub cluster_uid: String,
    /// Name of the engine.
    pub engine: String,
    /// Version of the engine.
    pub version: String,
    /// Name of the backup method in the image's manifest.
    pub method: String,
    /// Whether the backup is a set of files rather than a single stream.
    #[serde(default)]
    pub is_set: bool,
    /// UID of the namespace that owns the backup.
    #[serde(default)]
    pub namespace_uid: Option<String>,
    /// Whether the cluster was created by a restore, or resumed after one was abandoned.
    #[serde(default)]
    pub is_restored: bool,
    /// How the engine numbers its log segments.
    #[serde(default)]
    pub segment_names: Option<SegmentNames>,
    /// Number of the archived log to replay after this backup. It increases when the history
    /// diverges.
    #[serde(default)]
    pub log_generation: u32,
    /// The times, sizes and log position of the backup.
    pub taken: BackupResult,
}

impl Record {
    /// Whether the namespace with this UID owns the backup. `None` matches every owner.
    pub(crate) fn belongs_to(&self, namespace_uid: Option<&str>) -> bool {
        self.namespace_uid
            .as_deref()
            .zip(namespace_uid)
            .is_none_or(|(owner, uid)| owner == uid)
    }
}

/// A backup in a repository.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The backup's metadata.
    pub record: Record,
    file: SnapshotFile,
}

/// Backup data that has been uploaded but not yet committed as a restic snapshot.
pub struct Draft {
    /// The size and verb output of each uploaded stream, by file name.
    pub parts: BTreeMap<String, Part>,
    /// Size of the backup's data in bytes.
    pub bytes: u64,
    /// Bytes added to the repository.
    pub stored_bytes: u64,
    file: SnapshotFile,
}

/// An open repository.
pub struct Repository {
    backend: Arc<Backend>,
    credentials: Credentials,
    open: Open,
}

impl Repository {
    /// Opens a cluster's repository. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read or the password is wrong.
    pub fn open(access: &ClusterAccess) -> Result<Option<Self>> {
        let exists = Backend::new(&access.store)?.config()?.is_some();
        exists.then(|| Self::connect(access, false)).transpose()
    }

    /// Opens a cluster's repository, and creates it if necessary.
    ///
    /// # Errors
    /// Fails if the store is unavailable, the password is wrong, or snapshots exist without
    /// `config`.
    pub fn open_or_create(access: &ClusterAccess) -> Result<Self> {
        if let Some(repository) = Self::open(access)? {
            return Ok(repository);
        }
        let is_empty = access.store.below("snapshots").list()?.is_empty();
        ensure!(
            is_empty,
            "the restic repository {} has snapshots, but its file `config` is missing",
            access.store
        );
        // Delete keys left by a mover that died before writing `config`. They could prevent the new
        // key from being tried.
        let keys = access.store.below("keys");
        keys.list()?
            .iter()
            .try_for_each(|(name, _)| keys.remove(name))?;
        Self::connect(access, true)
    }

    fn connect(access: &ClusterAccess, is_new: bool) -> Result<Self> {
        let backend = Backend::new(&access.store)?;
        let password = Credentials::password(&access.password);
        let closed = backend.closed()?;
        let open = if is_new {
            // Use a fixed pack size. Packs are held in memory, and by default grow with the
            // repository.
            let mut config = ConfigOptions::default();
            config.set_datapack_size = Some("16MiB".parse().map_err(anyhow::Error::msg)?);
            config.set_datapack_growfactor = Some(0);
            config.set_compression = Some(1);
            // The search for a chunk boundary skips this many bytes, and is slower than compression.
            config.set_chunk_min_size = Some("1MiB".parse().map_err(anyhow::Error::msg)?);
            closed.init(&password, &KeyOptions::default(), &config)
        } else {
            closed.open(&password)
        };
        let open = open
            .map_err(|error| backend.explain(&error))
            .with_context(|| {
                format!(
                    "the repository {} cannot be opened with the store's password; check the \
                     password in the BackupStore's Secret",
                    access.store
                )
            })?;
        Ok(Self {
            credentials: Credentials::Masterkey(open.key()),
            backend,
            open,
        })
    }

    /// Opens the repository with the current store credentials, without the slow key derivation.
    pub(crate) fn reopen(&self, access: &ClusterAccess) -> Result<Self> {
        let backend = Backend::new(&access.store)?;
        let open = backend.closed()?.open(&self.credentials);
        Ok(Self {
            open: open.map_err(|error| backend.explain(&error))?,
            credentials: self.credentials.clone(),
            backend,
        })
    }

    /// Loads the restic index with `load`, which drops entries for missing pack files and adds pack
    /// files that are not indexed yet.
    fn index<T>(&self, load: impl Fn(Open) -> RusticResult<T>) -> Result<T> {
        self.explained(load(self.reload()?)).or_else(|_| {
            // The library does not report which header was unreadable.
            self.check_all_packs()?;
            self.explained(load(self.reload()?))
        })
    }

    fn check_all_packs(&self) -> Result<()> {
        let packs = self.backend.files(FileType::Pack)?;
        packs
            .keys()
            .try_for_each(|pack| self.backend.is_intact(FileType::Pack, pack).map(drop))
    }

    fn explained<T>(&self, result: RusticResult<T>) -> Result<T> {
        result.map_err(|error| self.backend.explain(&error))
    }

    /// Opens a new handle that sees the current state of the store.
    fn reload(&self) -> Result<Open> {
        self.explained(self.backend.closed()?.open(&self.credentials))
    }

    /// Lists the backups, oldest first. Snapshots that Backlot did not create are omitted.
    ///
    /// # Errors
    /// Fails if the snapshots cannot be read.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let read = |file: SnapshotFile| {
            let mut record: Record = serde_json::from_str(file.description.as_ref()?).ok()?;
            file.id.to_hex()[..8].clone_into(&mut record.taken.snapshot);
            Some(Snapshot { record, file })
        };
        let files = self.explained(self.open.get_all_snapshots())?;
        let mut all: Vec<_> = files.into_iter().filter_map(read).collect();
        all.sort_by_key(|snapshot| snapshot.record.taken.completion_time.0);
        Ok(all)
    }

    /// Uploads `contents` and the metadata `about`, without writing a snapshot. `parent` is the
    /// backup from which files are reused.
    ///
    /// # Errors
    /// Fails if a stream or its verb fails, the store is unavailable, or the quota is exhausted.
    pub fn draft(
        &self,
        mut contents: BTreeMap<String, Content>,
        about: &Value,
        parent: Option<&Snapshot>,
    ) -> Result<Draft> {
        let indexed = self.index(Open::to_indexed_ids_checked)?;
        let about = BufferedStream::of_json(about);
        contents.insert(METADATA_FILE.into(), Content::Stream(Box::new(|| about)));
        let file_count = contents.len() as u64;
        let reused_size = |content: &Content| match content {
            Content::Reused(file) => file.meta.size,
            Content::Stream(_) => 0,
        };
        let reused_bytes: u64 = contents.values().map(reused_size).sum();
        let (source, results) = Files::new(contents, parent.is_some());
        let parents = Vec::from_iter(parent.map(|it| it.file.id.to_hex().to_string()));
        let reuse = ParentOptions::default().force(parents.is_empty());
        let options = BackupOptions::default().parent_opts(reuse.parents(parents));
        // `rustic_core` would write a snapshot even if a stream failed.
        self.backend.is_drafting.store(true, Ordering::SeqCst);
        let paths = [STREAM_FILE.into()];
        let file = indexed.archive(&options, &source, SnapshotFile::default(), &paths);
        self.backend.is_drafting.store(false, Ordering::SeqCst);
        let file = self.explained(file)?;
        self.backend.take_failure().map_or(Ok(()), Err)?;
        let parts = results.parts()?;
        let read_bytes: u64 = parts.values().map(|part| part.bytes).sum();
        let summary = file.summary.as_ref();
        let summary = summary.context(
            "the new restic snapshot has no size summary, so the upload cannot be verified",
        )?;
        ensure!(
            (summary.total_files_processed, summary.total_bytes_processed)
                == (file_count, read_bytes + reused_bytes),
            "the backup was not uploaded completely"
        );
        let bytes = read_bytes - parts[METADATA_FILE].bytes;
        Ok(Draft {
            parts,
            bytes,
            stored_bytes: summary.data_added_packed,
            file,
        })
    }

    /// Commits uploaded data as a backup if all its restic packs are intact. Damaged packs are
    /// quarantined, so that the next attempt uploads their data again.
    ///
    /// # Errors
    /// Fails if a pack is damaged or missing, or the store is unavailable.
    pub fn commit(&self, draft: Draft, record: &Record) -> Result<()> {
        let mut file = draft.file;
        file.tree = sizes::record(self, file.tree)?;
        let mut is_intact = true;
        for pack in self.reader()?.packs(file.tree)? {
            is_intact &=
                pack.map_or(Ok(false), |it| self.backend.is_intact(FileType::Pack, &it))?;
        }
        if !is_intact {
            // Otherwise the next draft could reuse another damaged pack.
            self.check_all_packs()?;
        }
        self.backend.quarantine()?;
        if !is_intact {
            bail!(
                "restic pack files in {}/data were damaged or missing when read back; check the \
                 store",
                self.backend.store
            );
        }
        file.description = Some(serde_json::to_string(record)?);
        file.hostname.clone_from(&record.taken.member);
        file.tags.add(record.name.clone());
        self.explained(self.open.save_snapshots(vec![file]))
    }

    /// Returns a reader for the backups, which holds the index in memory.
    ///
    /// # Errors
    /// Fails if the index cannot be loaded.
    pub fn reader(&self) -> Result<Reader<'_>> {
        Reader::new(self)
    }

    /// Paths of the objects that were found damaged.
    pub(crate) fn damaged_objects(&self) -> BTreeSet<String> {
        self.backend.damaged()
    }

    /// Rewrites the repository's damaged metadata. Backlot can read backups without this repair,
    /// but pruning and the restic CLI need it.
    pub(crate) fn repair(&self) -> Result<()> {
        self.backend.synchronize_spares()?;
        self.explained(
            self.open
                .repair_index(&RepairIndexOptions::default(), false),
        )?;
        self.backend.take_failure().map_or(Ok(()), Err)?;
        for index in self.backend.files(FileType::Index)?.keys() {
            if self.backend.is_known_damaged(FileType::Index, index) {
                self.backend.delete(FileType::Index, index)?;
            }
        }
        Ok(())
    }

    /// Deletes the restic snapshots of these backups. Their data remains until the repository is
    /// pruned.
    pub(crate) fn forget(&self, snapshots: &[&Snapshot]) -> Result<()> {
        let ids: Vec<_> = snapshots.iter().map(|snapshot| snapshot.file.id).collect();
        self.explained(self.open.delete_snapshots(&ids))
    }

    /// Deletes unused data after a day, so that a running restore can finish.
    pub(crate) fn prune(&self) -> Result<()> {
        self.prune_with(PruneOptions::default())
    }

    /// Deletes unused data immediately. Deleting whole restic pack files first makes room for
    /// repacking the partly used ones.
    pub(crate) fn prune_now(&self) -> Result<()> {
        self.delete_unused_packs()?;
        self.repair()?;
        self.prune_with(PruneOptions::default().instant_delete(true))
    }

    fn prune_with(&self, options: PruneOptions) -> Result<()> {
        let is_incomplete = self.used_packs()?.contains(&None);
        let packs = self.backend.files(FileType::Pack)?;
        let has_damage = packs
            .keys()
            .any(|it| self.backend.is_known_damaged(FileType::Pack, it));
        if has_damage || is_incomplete {
            // The library refuses to prune while any backup is incomplete, and cannot see
            // quarantined packs.
            self.delete_unused_packs()?;
            return self.repair();
        }
        // Repacking authenticates each blob, so it cannot copy damage into a new pack.
        let options = options.no_resize(true);
        let plan = self.explained(self.open.prune_plan(&options))?;
        self.explained(self.open.prune(&options, plan))
    }

    /// Immediately deletes the restic pack files that no snapshot uses. Writes nothing, so it works
    /// on a full store.
    pub(crate) fn delete_unused_packs(&self) -> Result<()> {
        let mut unused = self.backend.files(FileType::Pack)?;
        let used = self.used_packs()?;
        unused.retain(|pack, _| !used.contains(&Some(*pack)));
        unused
            .keys()
            .try_for_each(|pack| self.backend.delete(FileType::Pack, pack))
    }

    fn used_packs(&self) -> Result<BTreeSet<Option<Id>>> {
        let snapshots = self.explained(self.open.get_all_snapshots())?;
        let reader = self.reader()?;
        let mut used = BTreeSet::new();
        for snapshot in snapshots {
            used.extend(reader.packs(snapshot.tree)?);
        }
        Ok(used)
    }
}
