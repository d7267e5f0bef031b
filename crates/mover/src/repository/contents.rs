//! Reads files of a backup, or byte ranges of them.
//!
//! Invariant: every blob is compared with its SHA-256 before any of its bytes is passed on.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use pariter::IteratorExt as _;
use rustic_core::DataId;
use rustic_core::repofile::Node;

use super::Reader;
use super::backend::checksum;

/// Number of blobs that one read downloads at the same time. It hides the store's latency.
const CONCURRENT_BLOBS: usize = 4;

/// The files of one backup.
pub struct Contents<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) backup_name: &'a str,
    pub(super) files: BTreeMap<String, Node>,
}

/// Reads ranges of files. It is fastest if consecutive ranges are close to each other.
pub(crate) struct Cursor<'a> {
    contents: &'a Contents<'a>,
    /// The file of the last read, and the range that each of its blobs covers.
    layout: (String, Vec<(DataId, Range<u64>)>),
    last_blob: Option<(DataId, Bytes)>,
}

impl Contents<'_> {
    /// Writes a range of a file, or all of it, to `into`.
    ///
    /// # Errors
    /// Fails on an IO error, if the data is damaged, or if the range does not exist.
    pub fn read(&self, name: &str, range: Option<Range<u64>>, into: &mut dyn Write) -> Result<()> {
        self.cursor().read(name, range, into)
    }

    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor {
            contents: self,
            layout: Default::default(),
            last_blob: None,
        }
    }

    /// Returns a file, unless some of its data is known to be missing or damaged.
    pub(crate) fn intact_file(&self, name: &str) -> Option<&Node> {
        let file = self.files.get(name)?;
        let mut blobs = file.content.iter().flatten();
        blobs.all(|it| self.reader.is_reusable(it)).then_some(file)
    }

    fn damaged(&self) -> String {
        format!(
            "backup {} is damaged; restore another one",
            self.backup_name
        )
    }

    fn layout(&self, name: &str) -> Result<Vec<(DataId, Range<u64>)>> {
        let missing = || format!("backup {} has no file {name}", self.backup_name);
        let file = self.files.get(name).with_context(missing)?;
        let mut end = 0;
        let place = |id: &DataId| {
            let start = end;
            end += self
                .reader
                .blob_length(id)
                .with_context(|| self.damaged())?;
            Ok((*id, start..end))
        };
        file.content.iter().flatten().map(place).collect()
    }

    fn download(&self, id: &DataId) -> Result<Bytes> {
        let blob = self.reader.blob(id)?;
        let intact = blob.filter(|blob| checksum(blob) == id.to_hex().as_str());
        intact.with_context(|| self.damaged())
    }
}

impl Cursor<'_> {
    /// See [`Contents::read`].
    pub(crate) fn read(
        &mut self,
        name: &str,
        range: Option<Range<u64>>,
        into: &mut dyn Write,
    ) -> Result<()> {
        let contents = self.contents;
        if self.layout.0 != name {
            self.layout = (name.to_owned(), contents.layout(name)?);
        }
        let blobs = &self.layout.1;
        let length = blobs.last().map_or(0, |it| it.1.end);
        let range = range.unwrap_or(0..length);
        ensure!(
            range.end <= length,
            "the file {name} of backup {} has {length} bytes, but {} were requested",
            contents.backup_name,
            range.end
        );
        let blobs = &blobs[blobs.partition_point(|it| it.1.end <= range.start)..];
        let blobs = &blobs[..blobs.partition_point(|it| it.1.start < range.end)];

        let cached = self.last_blob.clone();
        let fetch = |(id, covered): &(DataId, Range<u64>)| {
            let blob = match &cached {
                Some((cached_id, blob)) if cached_id == id => blob.clone(),
                _ => contents.download(id)?,
            };
            Ok((*id, blob, covered.start))
        };
        let write = |fetched: Result<(DataId, Bytes, u64)>| {
            let (id, blob, start) = fetched?;
            let from = usize::try_from(range.start.saturating_sub(start))?;
            let to = usize::try_from(range.end - start)?.min(blob.len());
            into.write_all(&blob[from..to])?;
            self.last_blob = Some((id, blob));
            Ok(())
        };
        if blobs.len() < 2 {
            return blobs.iter().map(fetch).try_for_each(write);
        }
        std::thread::scope(|scope| {
            (blobs.iter())
                .parallel_map_scoped_custom(scope, |it| it.threads(CONCURRENT_BLOBS), fetch)
                .try_for_each(write)
        })
    }
}
