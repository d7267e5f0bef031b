//! Presents members' streams to `rustic_core` as files. That library skips unreadable files, so
//! this module records how each stream ended.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use ring::digest;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use serde_json::Value;

use crate::member::{Opener, Stream};

/// Error context with the index of the stream that caused a backup upload to fail.
#[derive(Debug, thiserror::Error)]
#[error("the backup is incomplete")]
pub(crate) struct StreamFailed(pub usize);

/// A backup data stream that was read completely from a member, and whose `backup` verb succeeded.
#[derive(Clone, Debug)]
pub struct Part {
    /// The verb's output.
    pub output: Value,
    /// Length of the stream in bytes.
    pub bytes: u64,
    /// SHA-256 of the stream, in hexadecimal.
    pub sha256: String,
}

/// The results of the streams of one backup upload. After one stream fails, the others are no
/// longer read.
#[derive(Clone)]
pub(crate) struct StreamResults(Arc<Mutex<Result<Vec<Option<Part>>>>>);

impl StreamResults {
    /// Returns a reader for each stream, and the handle that collects their results.
    pub(crate) fn of(streams: Vec<Opener>) -> (Vec<Box<dyn Read + Send>>, Self) {
        let ends = Self(Arc::new(Mutex::new(Ok(vec![None; streams.len()]))));
        let tap = |(number, open)| {
            Box::new(TrackedStream {
                number,
                open: Some(open),
                stream: None,
                sum: Checksum::default(),
                ends: ends.clone(),
            }) as Box<dyn Read + Send>
        };
        (streams.into_iter().enumerate().map(tap).collect(), ends)
    }

    fn lock(&self) -> MutexGuard<'_, Result<Vec<Option<Part>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the result of every stream, or the first failure.
    pub(crate) fn parts(self) -> Result<Vec<Part>> {
        let parts = std::mem::replace(&mut *self.lock(), Ok(vec![]))?;
        let parts: Option<_> = parts.into_iter().collect();
        parts.context("the backup is incomplete: the member's data stream was not read to its end")
    }
}

struct TrackedStream {
    number: usize,
    open: Option<Opener>,
    stream: Option<Box<dyn Stream>>,
    sum: Checksum,
    ends: StreamResults,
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
            self.sum.add(&into[filled..filled + length]);
            filled += length;
            if length == 0 {
                let part = Part {
                    output: stream.output()?,
                    bytes: self.sum.bytes,
                    sha256: self.sum.hex(),
                };
                self.stream = None;
                if let Ok(parts) = &mut *self.ends.lock() {
                    parts[self.number] = Some(part);
                }
            }
        }
        Ok(filled)
    }
}

impl Read for TrackedStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.ends.lock().is_err() {
            return Ok(0);
        }
        self.fill(into).or_else(|error| {
            let mut ends = self.ends.lock();
            if ends.is_ok() {
                *ends = Err(error.context(StreamFailed(self.number)));
            }
            Ok(0)
        })
    }
}

/// Named files to back up, sorted by name.
pub(crate) struct Files(pub Mutex<Vec<(String, Box<dyn Read + Send>)>>);

impl ReadSource for Files {
    type Open = Box<dyn Read + Send>;
    type Iter = std::vec::IntoIter<RusticResult<ReadSourceEntry<Self::Open>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = |(name, reader): (String, _)| {
            let metadata = Metadata {
                mode: Some(0o600),
                ..Metadata::default()
            };
            Ok(ReadSourceEntry {
                node: Node::new_node(name.as_ref(), NodeType::File, metadata),
                path: PathBuf::from(name),
                open: Some(reader),
            })
        };
        files.drain(..).map(entry).collect::<Vec<_>>().into_iter()
    }
}

pub(crate) struct Checksum {
    digest: digest::Context,
    bytes: u64,
}

impl Default for Checksum {
    fn default() -> Self {
        let digest = digest::Context::new(&digest::SHA256);
        Self { digest, bytes: 0 }
    }
}

impl Checksum {
    fn add(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    pub(crate) fn hex(&self) -> String {
        hex::encode(self.digest.clone().finish())
    }
}

pub(crate) struct ChecksumWriter<'a>(pub &'a mut dyn io::Write, pub Checksum);

impl io::Write for ChecksumWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes)?;
        self.1.add(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
