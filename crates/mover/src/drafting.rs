//! Presents members' streams to `rustic_core` as files. That library skips unreadable files, so
//! this module records how each stream ended.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use serde_json::Value;

use crate::member::{Opener, Stream};

/// The source of one file of a backup.
pub enum Content {
    /// A stream from a member.
    Stream(Opener),
    /// The file with the same name in an earlier backup.
    Reused(Box<Node>),
}

/// A stream that was read completely, and whose verb succeeded.
#[derive(Clone, Debug)]
pub struct Part {
    /// The verb's output.
    pub output: Value,
    /// Length of the stream in bytes.
    pub bytes: u64,
}

/// Streams by file name, with their result once they have ended.
type Parts = BTreeMap<String, Option<Part>>;

/// The results of the streams of one upload. After one stream fails, the others are
/// no longer read.
#[derive(Clone)]
pub(crate) struct StreamResults(Arc<Mutex<Result<Parts>>>);

impl StreamResults {
    fn lock(&self) -> MutexGuard<'_, Result<Parts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the result of every stream, or the first failure.
    pub(crate) fn parts(self) -> Result<BTreeMap<String, Part>> {
        let parts = std::mem::replace(&mut *self.lock(), Ok(BTreeMap::new()))?;
        let parts: Option<_> = (parts.into_iter())
            .map(|(name, part)| Some((name, part?)))
            .collect();
        parts.context("the backup is incomplete: the member's data stream was not read to its end")
    }
}

struct TrackedStream {
    name: String,
    open: Option<Opener>,
    stream: Option<Box<dyn Stream>>,
    bytes: u64,
    results: StreamResults,
}

impl TrackedStream {
    /// Fills `into` completely unless the stream ends. Short reads are avoided because
    /// `rustic_core` permanently reduces its read size after one.
    fn fill(&mut self, into: &mut [u8]) -> Result<usize> {
        if let Some(open) = self.open.take() {
            self.stream = Some(open()?);
        }
        let mut filled = 0;
        while let Some(stream) = self.stream.as_mut().filter(|_| filled < into.len()) {
            let length = stream.read(&mut into[filled..])?;
            self.bytes += length as u64;
            filled += length;
            if length == 0 {
                let part = Part {
                    output: stream.output()?,
                    bytes: self.bytes,
                };
                self.stream = None;
                if let Ok(parts) = &mut *self.results.lock() {
                    parts.insert(self.name.clone(), Some(part));
                }
            }
        }
        Ok(filled)
    }
}

impl Read for TrackedStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.results.lock().is_err() {
            return Ok(0);
        }
        self.fill(into).or_else(|error| {
            let mut results = self.results.lock();
            if results.is_ok() {
                *results = Err(error.context("the backup is incomplete"));
            }
            Ok(0)
        })
    }
}

type Entry = ReadSourceEntry<Box<dyn Read + Send>>;

/// The files to back up, sorted by name.
pub(crate) struct Files(Mutex<Vec<Entry>>);

impl Files {
    /// Returns the source for `rustic_core`, and the handle that collects the streams' results.
    pub(crate) fn new(
        contents: BTreeMap<String, Content>,
        has_parent: bool,
    ) -> (Self, StreamResults) {
        let streams = (contents.iter()).filter(|it| matches!(it.1, Content::Stream(_)));
        let expected = streams.map(|(name, _)| (name.clone(), None)).collect();
        let results = StreamResults(Arc::new(Mutex::new(Ok(expected))));
        // The library reuses a file of the parent snapshot if its modification time is equal.
        // Without a parent the time is omitted, so that backups of the same data share their tree.
        let metadata = Metadata {
            mode: Some(0o600),
            mtime: has_parent.then(Timestamp::now),
            ..Metadata::default()
        };
        let entry = |(name, content): (String, Content)| {
            let path = PathBuf::from(&name);
            let (node, open) = match content {
                Content::Reused(node) => (*node, None),
                Content::Stream(open) => (
                    Node::new_node(name.as_ref(), NodeType::File, metadata.clone()),
                    Some(Box::new(TrackedStream {
                        name,
                        open: Some(open),
                        stream: None,
                        bytes: 0,
                        results: results.clone(),
                    }) as Box<dyn Read + Send>),
                ),
            };
            ReadSourceEntry { path, node, open }
        };
        let entries = contents.into_iter().map(entry).collect();
        (Self(Mutex::new(entries)), results)
    }
}

impl ReadSource for Files {
    type Open = Box<dyn Read + Send>;
    type Iter = std::vec::IntoIter<RusticResult<Entry>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.drain(..).map(Ok).collect::<Vec<_>>().into_iter()
    }
}

/// A stream of data that the mover holds in memory.
pub(crate) struct BufferedStream(io::Cursor<Vec<u8>>);

impl BufferedStream {
    /// Returns a stream of `value` as JSON.
    pub(crate) fn of_json(value: &impl serde::Serialize) -> Result<Box<dyn Stream>> {
        let bytes = serde_json::to_vec_pretty(value)?;
        Ok(Box::new(Self(io::Cursor::new(bytes))))
    }
}

impl Read for BufferedStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Stream for BufferedStream {
    fn output(&mut self) -> Result<Value> {
        Ok(Value::Null)
    }
}
