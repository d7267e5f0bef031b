//! The verbs of a fake image with backup sets.

use std::io::{self, BufRead as _, BufReader, PipeReader, PipeWriter, Read, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_mover::member::{Exchange, Member as _, Stream, VerbFailed};
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use crate::fixture::FakeMember;

pub const FILE_BYTES: usize = 2_500_000;
/// Length of the ranges that a restore requests. It is unrelated to the sizes of files and blobs.
const RANGE_BYTES: usize = 1_700_001;

struct Call {
    member: FakeMember,
    params: Value,
    stdin: BufReader<PipeReader>,
    stdout: PipeWriter,
    is_cancelled: Arc<AtomicBool>,
}

struct Output(PipeReader, Option<JoinHandle<Result<Value>>>);

impl Read for Output {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Stream for Output {
    fn output(&mut self) -> Result<Value> {
        self.1.take().unwrap().join().unwrap()
    }
}

/// Runs a verb in a thread.
pub fn start(member: &FakeMember, verb: Verb, params: &Value) -> Result<Exchange> {
    let ((stdin, input), (output, stdout)) = (io::pipe()?, io::pipe()?);
    let is_cancelled = Arc::<AtomicBool>::default();
    let mut call = Call {
        member: member.clone(),
        params: params.clone(),
        stdin: BufReader::new(stdin),
        stdout,
        is_cancelled: Arc::clone(&is_cancelled),
    };
    let thread = thread::spawn(move || {
        let mut line = String::new();
        call.stdin.read_line(&mut line)?;
        let input = serde_json::from_str(&line)?;
        match verb {
            Verb::Backup => call.back_up(&input),
            _ => call.restore(&input),
        }
    });
    Ok(Exchange {
        input: Box::new(input),
        output: Box::new(Output(output, Some(thread))),
        cancel: Arc::new(move || is_cancelled.store(true, Ordering::SeqCst)),
    })
}

impl Call {
    /// Returns the elements of `all` that this member is responsible for.
    fn own<T>(&self, input: &Value, all: impl Iterator<Item = T>) -> Vec<T> {
        let members = input["members"].as_array().unwrap();
        let position = members.iter().position(|it| it == self.member.name());
        all.skip(position.unwrap()).step_by(members.len()).collect()
    }

    fn back_up(&mut self, input: &Value) -> Result<Value> {
        let part = self.params["part"].as_str().unwrap().to_owned();
        self.member.state().set_calls.push(part.clone());
        let data = self.member.state().data.clone();
        match part.as_str() {
            "begin" => write!(self.stdout, "{}", json!({"schema": 1}))?,
            "list" => {
                let previous = input["previous"]["files"].as_array();
                let file = |(number, chunk): (usize, &[u8])| {
                    let name = format!("{number:02}-{}", chunk.len());
                    let reuse = previous.is_some_and(|all| all.iter().any(|it| it["name"] == name));
                    json!({"name": name, "reuse": reuse, "attributes": {"number": number}})
                };
                let mut files = self.own(input, data.chunks(FILE_BYTES).enumerate().map(file));
                files.extend(self.member.state().extra_file.clone());
                write!(self.stdout, "{}", json!(files))?;
            }
            "file" => {
                let number = input["attributes"]["number"].as_u64().unwrap().try_into()?;
                let chunk = data.chunks(FILE_BYTES).nth(number).unwrap();
                let breaks = self.member.state().breaks;
                self.stdout
                    .write_all(&chunk[..breaks.map_or(chunk.len(), |it| it.0)])?;
                ensure!(breaks.is_none(), "the verb was killed");
                return Ok(json!({"length": chunk.len()}));
            }
            "commit" => {
                ensure!(!self.member.state().has_changed, "the schema has changed");
                let files = input["files"].as_array().unwrap();
                let length = |file: &Value| file["attributes"]["length"].as_u64().unwrap();
                assert!(files.iter().all(|file| file["bytes"] == length(file)));
                assert_eq!(files.iter().map(length).sum::<u64>(), data.len() as u64);
                self.stdout.write_all(b"tail")?;
                return Ok(json!({"position": format!("committed by {}", self.member.name())}));
            }
            _ => {}
        }
        Ok(json!({}))
    }

    fn restore(&mut self, input: &Value) -> Result<Value> {
        assert_eq!(input["plan"], json!({"schema": 1}));
        let mut state = self.member.state();
        if self.params["part"] == "end" && state.postponed_ends > 0 {
            state.postponed_ends -= 1;
            bail!(VerbFailed(serde_json::from_value(
                json!({"exit": "later"})
            )?));
        }
        let (waits, request) = (state.waits_for_cancellation, state.extra_request);
        drop(state);
        if self.params["part"] == "load" {
            while waits && !self.is_cancelled.load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(5));
            }
            writeln!(self.stdout, "{}", request.unwrap_or_default())?;
            self.member.state().received.clear();
            for file in self.own(input, input["files"].as_array().unwrap().iter()) {
                let content = self.read_backwards(file)?;
                self.member.state().received.push((file.clone(), content));
            }
        }
        let done = (self.params.clone(), vec![]);
        self.member.state().received.push(done);
        Ok(json!({}))
    }

    fn read_backwards(&mut self, file: &Value) -> Result<Vec<u8>> {
        let name = file["name"].as_str().context("no name")?;
        let mut content = vec![0; file["bytes"].as_u64().context("no size")?.try_into()?];
        for (number, range) in content.chunks_mut(RANGE_BYTES).enumerate().rev() {
            let offset = number * RANGE_BYTES;
            writeln!(self.stdout, "{name} {offset} {}", range.len())?;
            self.stdin.read_exact(range)?;
        }
        Ok(content)
    }
}
