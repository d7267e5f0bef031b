//! A cluster's archived log, stored next to its repository.
//!
//! Segments are stored as `log/UID/segments/NAME=MILLISECONDS-BYTES`. A *mark*,
//! `log/UID/marks/SECONDS=NAME`, records that the segments up to `NAME` contain every write until
//! that time.
//!
//! When the cluster's history forks, the log continues in a new generation, `log/UID.N` (ADR 39).
//! Marks and `backups/NAME=SECONDS` contain the lineages by which a fork is detected.
//!
//! Each object is a 12-byte nonce followed by zstd data encrypted with ChaCha20-Poly1305 (RFC
//! 8439). The object's path below `log` is the associated data.
//!
//! Invariant: objects are never overwritten. If a segment has several objects, the latest is used.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_standard::backup::{MAX_SEGMENT_BYTES, is_segment_name};
use jiff::Timestamp;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::ClusterAccess;
use crate::repository::Record;
use crate::store::Store;

/// A cluster's archived log. A new generation of the log starts whenever the history diverges.
pub struct Log {
    store: Store,
    directory: String,
    pub(crate) generation: u32,
    key: LessSafeKey,
}

/// A recovery point: the archived log segments up to `segment` contain every write until `time`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The time up to which all writes are archived, in Unix seconds.
    pub time: i64,
    /// Name of the last log segment that is needed to restore to this recovery point.
    pub segment: String,
}

impl Mark {
    pub(crate) fn timestamp(&self) -> Timestamp {
        Timestamp::from_second(self.time).unwrap_or_default()
    }

    fn object(&self) -> String {
        format!("marks/{:012}={}", self.time, self.segment)
    }
}

/// Maps each log segment name to the path of its latest object.
pub type Segments = BTreeMap<String, String>;

impl Log {
    /// Opens the archived log to which the database cluster `uid` currently appends.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn of(access: &ClusterAccess, uid: &str) -> Result<Self> {
        let number = |name: &String| name.strip_prefix(uid)?.strip_prefix('.')?.parse().ok();
        let directories = access.store.below("log").directories()?;
        Self::open(
            access,
            uid,
            directories.iter().filter_map(number).max().unwrap_or(0),
        )
    }

    /// Opens the archived log that can be replayed on top of `backup`.
    pub(crate) fn after(access: &ClusterAccess, backup: &Record) -> Result<Self> {
        Self::open(access, &backup.cluster_uid, backup.log_generation)
    }

    /// Starts and returns a separate log archive, because the database's history has diverged from
    /// the current one, for example in a forced recovery.
    pub(crate) fn start_next(&self, access: &ClusterAccess) -> Result<Self> {
        let next = Self::open(access, &access.uid, self.generation.saturating_add(1))?;
        next.write("start", &[])?;
        tracing::warn!(log = %next.store, "the database's history has forked, for example in a forced recovery; log archiving \
             needs a new backup");
        Ok(next)
    }

    pub(crate) fn open(access: &ClusterAccess, uid: &str, generation: u32) -> Result<Self> {
        let directory = match generation {
            0 => uid.to_owned(),
            _ => format!("{uid}.{generation}"),
        };
        let password = hmac::Key::new(hmac::HMAC_SHA256, access.password.as_bytes());
        let key = hmac::sign(&password, format!("log/{uid}").as_bytes());
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref())
            .map_err(|_| anyhow!("cannot derive the log encryption key"))?;
        Ok(Self {
            store: access.store.below("log").below(&directory),
            directory,
            generation,
            key: LessSafeKey::new(key),
        })
    }

    /// Lists the log segments whose names sort at or after `from`.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn segments(&self, from: &str) -> Result<Segments> {
        let objects = self.store.below("segments").list_after(from)?;
        let named = objects.into_iter().filter_map(|(object, _)| {
            let name = object.split_once('=').filter(|it| is_segment_name(it.0))?.0;
            (name >= from).then(|| (name.to_owned(), format!("segments/{object}")))
        });
        Ok(named.collect())
    }

    /// Stores a log segment.
    ///
    /// # Errors
    /// Fails if the quota is exhausted, or the object cannot be written and read back.
    pub fn add(&self, name: &str, content: &[u8], now: Timestamp) -> Result<()> {
        self.write(
            &format!(
                "segments/{name}={:015}-{}",
                now.as_millisecond(),
                sparse_size(content)
            ),
            content,
        )
    }

    /// Stores a conflicting copy of a log segment for manual inspection. Restores ignore it.
    ///
    /// # Errors
    /// Fails if the quota is exhausted, or the object cannot be written and read back.
    pub fn add_spare(&self, name: &str, content: &[u8], now: Timestamp) -> Result<()> {
        self.write(
            &format!("spares/{name}={:015}", now.as_millisecond()),
            content,
        )
    }

    /// Lists the recovery points at or after `from` (Unix seconds), oldest first.
    ///
    /// # Errors
    /// Fails if the store cannot be listed.
    pub fn marks(&self, from: i64) -> Result<Vec<Mark>> {
        let objects = self
            .store
            .below("marks")
            .list_after(&format!("{from:012}"))?;
        let read = |(object, _): (String, u64)| {
            let (time, segment) = object.split_once('=').filter(|it| is_segment_name(it.1))?;
            let (time, segment) = (time.parse().ok()?, segment.to_owned());
            Some(Mark { time, segment })
        };
        Ok(objects.into_iter().filter_map(read).collect())
    }

    /// Stores a recovery point. `lineage` is a position in the database's history; a later leader
    /// that lacks it has diverged from the archive.
    ///
    /// # Errors
    /// Fails if the quota is exhausted, or the object cannot be written and read back.
    pub fn mark(&self, mark: &Mark, lineage: Option<&str>) -> Result<()> {
        self.write(&mark.object(), lineage.unwrap_or_default().as_bytes())
    }

    /// Stores a backup's position in the engine's history (`lineage`), to detect divergence later.
    /// `first` is the first log segment that the backup needs.
    pub(crate) fn add_backup(&self, first: &str, lineage: &str, finished: Timestamp) -> Result<()> {
        let object = format!("backups/{first}={:012}", finished.as_second());
        self.write(&object, lineage.as_bytes())
    }

    pub(crate) fn lineage_of_mark(&self, mark: &Mark) -> Result<Option<String>> {
        self.lineage(&mark.object())
    }

    /// Returns the positions in the database's history of two backups: the most recent one, and the
    /// one with the highest log segment. The two differ only if the history has diverged.
    pub(crate) fn lineages_of_backups(&self) -> Result<Vec<String>> {
        let objects = self.store.below("backups").list()?;
        let latest = objects.iter().max_by_key(|it| it.0.rsplit('=').next());
        let mut lineages = vec![];
        let chosen: BTreeSet<_> = latest.into_iter().chain(objects.last()).collect();
        for (object, _) in chosen {
            lineages.extend(self.lineage(&format!("backups/{object}"))?);
        }
        Ok(lineages)
    }

    /// Reads the history position stored in `object`. A damaged object is treated as having none,
    /// so that it does not block archiving.
    fn lineage(&self, object: &str) -> Result<Option<String>> {
        let text = self
            .try_read(object)?
            .and_then(|it| String::from_utf8(it).ok());
        Ok(text.filter(|it| is_segment_name(it)))
    }

    /// Whether the stored recovery point is undamaged and was written with this log's key.
    ///
    /// # Errors
    /// Fails if the object is missing or the store cannot be read.
    pub fn is_authentic(&self, mark: &Mark) -> Result<bool> {
        self.is_intact(&mark.object())
    }

    /// Whether an object can be decrypted. A second read rules out an error in one transfer.
    ///
    /// # Errors
    /// Fails if the object is missing or the store cannot be read.
    pub fn is_intact(&self, object: &str) -> Result<bool> {
        Ok(self.try_read(object)?.is_some() || self.try_read(object)?.is_some())
    }

    /// Deletes a recovery point from the archive.
    ///
    /// # Errors
    /// Fails if the store rejects the deletion.
    pub fn unmark(&self, mark: &Mark) -> Result<()> {
        self.store.remove(&mark.object())
    }

    /// Deletes the log segments before `first`, and the recovery points that refer to them.
    ///
    /// # Errors
    /// Fails if the store cannot be listed or rejects a deletion.
    pub fn cut(&self, first: &str) -> Result<()> {
        let marks = self.marks(0)?;
        let mut old = marks.iter().filter(|mark| *mark.segment < *first);
        old.try_for_each(|mark| self.unmark(mark))?;
        for folder in ["segments", "spares", "backups"].map(|name| self.store.below(name)) {
            for (object, _) in folder.list()? {
                if object.split_once('=').is_some_and(|(name, _)| name < first) {
                    folder.remove(&object)?;
                }
            }
        }
        Ok(())
    }

    /// Deletes all segments and recovery points of this log.
    pub(crate) fn clear(&self) -> Result<()> {
        // `~` sorts after every valid name.
        self.cut("~")
    }

    /// Reads and decrypts an object.
    ///
    /// # Errors
    /// Fails if the object cannot be read, is damaged or was encrypted with a different password.
    pub fn read(&self, object: &str) -> Result<Vec<u8>> {
        let store = &self.store;
        self.try_read(object)?.with_context(|| {
            format!(
                "log archive object {store}/{object} is damaged, or was encrypted with a \
                different password"
            )
        })
    }

    /// Reads and decrypts an object. Returns `None` if its content is not authentic.
    ///
    /// # Errors
    /// Fails if the object is missing or the store cannot be read.
    pub fn try_read(&self, object: &str) -> Result<Option<Vec<u8>>> {
        let mut bytes = Vec::from(self.store.read(object, None)?);
        let mut open = || {
            let (nonce, sealed) = bytes.split_at_mut_checked(NONCE_LEN)?;
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let compressed = self
                .key
                .open_in_place(nonce, self.associated_data(object), sealed)
                .ok()?;
            zstd::bulk::decompress(compressed, MAX_SEGMENT_BYTES).ok()
        };
        Ok(open())
    }

    fn write(&self, object: &str, content: &[u8]) -> Result<()> {
        let mut nonce = [0; NONCE_LEN];
        let mut sealed = zstd::bulk::compress(content, 1)?;
        let nonce_result = SystemRandom::new().fill(&mut nonce);
        let unique = Nonce::assume_unique_for_key(nonce);
        nonce_result
            .and_then(|()| {
                self.key
                    .seal_in_place_append_tag(unique, self.associated_data(object), &mut sealed)
            })
            .map_err(|_| anyhow!("log archive object {object} cannot be encrypted"))?;
        self.store
            .write_within_quota(object, vec![nonce.to_vec().into(), sealed.into()])?;
        let read = self.read(object).and_then(|read| {
            ensure!(
                read == content,
                "log archive object {object} had different content when read back; check the \
                 backup store"
            );
            Ok(())
        });
        if read.is_err() {
            // Otherwise the unverified object would count as archived.
            let _ = self.store.remove(object);
        }
        read
    }

    fn associated_data(&self, object: &str) -> Aad<String> {
        Aad::from(format!("{}/{object}", self.directory))
    }
}

/// Returns the size of a log segment without its blocks of zeros, which make up most of a segment
/// that was closed early.
fn sparse_size(content: &[u8]) -> usize {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    let blocks = content.chunks(ZEROS.len());
    blocks
        .filter(|block| **block != ZEROS)
        .map(<[u8]>::len)
        .sum()
}

/// Returns the time at which a log segment was stored, in Unix seconds, from its object name.
pub(crate) fn stored_at(object: &str) -> Option<i64> {
    let milliseconds: i64 = object.split_once('=')?.1.split_once('-')?.0.parse().ok()?;
    Some(milliseconds / 1000)
}

/// Returns the disk space needed to restore these archived log segments. The sizes are parsed from
/// the object names.
pub(crate) fn restored_bytes<'a>(objects: impl Iterator<Item = &'a String>) -> u64 {
    let sizes = objects.filter_map(|it| it.split_once('=')?.1.split_once('-')?.1.parse().ok());
    sizes.fold(0, u64::saturating_add)
}
