//! The messages between a client and its attendant in the container.
//!
//! A message is a line of JSON. The content of a file follows its [`Entry`].

use crate::record::{self, SHARED_IMAGES, SLOTS_LOCK, STATE_INSIDE};
use anyhow::{Context as _, anyhow, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, BufRead, Read as _, Write};
use std::net::SocketAddrV4;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// More than the arguments and the environment of a process need.
const MAX_BYTES: u64 = 32 << 20;

/// Each request but `Signal` gets one reply, which may be an error.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// The reply is the directory that stands for the client's root.
    Greet,
    Directory(PathBuf),
    File(Entry),
    /// The reply is the job's `Needs`, or `None` if the parser rejects its command line or prints help.
    Ask(Job),
    /// Saves the job for the helper's `run`.
    Prepare(Job),
    Signal(i32),
    /// Says that the engine's process has ended. The reply is the job's exit code, or `None` if it has none.
    /// After a code, each file that the job has written is a further reply, and `None` is the last.
    Collect,
    /// Relays a port of the container's 127.0.0.1, until the attendant ends.
    Listen(u16, SocketAddrV4),
    /// The reply is [`Contents`].
    Describe,
}

/// A run of `trireme`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    pub arguments: Vec<OsString>,
    pub environment: Vec<(OsString, OsString)>,
    pub directory: PathBuf,
}

/// A file, with its absolute path on the client.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    pub path: PathBuf,
    pub mode: u32,
    pub bytes: u64,
}

/// What is in a sandbox.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    pub is_running: bool,
    pub has_files: bool,
}

impl Contents {
    /// Examines the sandbox whose files are below `root`.
    ///
    /// # Errors
    /// When a directory can't be read.
    pub fn read(root: &Path) -> anyhow::Result<Self> {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let own = device(&root.join("proc/self/ns/net")).context("failed to find the network namespace")?;
        let namespaces = record::entries(&root.join("run/netns"))?;
        let state = record::entries(&root.join(STATE_INSIDE.trim_start_matches('/')))?;
        Ok(Self {
            // All namespaces are on one device. Another file is left over.
            is_running: namespaces.iter().any(|file| device(file) == Some(own)),
            has_files: state
                .iter()
                .any(|entry| !entry.ends_with(SLOTS_LOCK) && !entry.ends_with(SHARED_IMAGES)),
        })
    }
}

pub fn send(output: &mut impl Write, message: &impl Serialize) -> anyhow::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line)?;
    Ok(output.flush()?)
}

pub fn receive<T: DeserializeOwned>(input: &mut impl BufRead) -> anyhow::Result<T> {
    let mut line = Vec::new();
    input.take(MAX_BYTES).read_until(b'\n', &mut line)?;
    ensure!(!line.is_empty(), "the connection to the container has ended");
    serde_json::from_slice(&line).context("failed to read a message; the image may be of another release")
}

pub fn reply<T: Serialize>(output: &mut impl Write, outcome: anyhow::Result<T>) -> anyhow::Result<()> {
    send(output, &outcome.map_err(|error| format!("{error:#}")))
}

pub fn receive_reply<T: DeserializeOwned>(input: &mut impl BufRead) -> anyhow::Result<T> {
    receive::<Result<T, String>>(input)?.map_err(|error| anyhow!(error))
}

/// Copies the content of an entry.
pub fn copy(entry: &Entry, input: &mut impl io::Read, output: &mut impl Write) -> anyhow::Result<()> {
    let copied = io::copy(&mut input.take(entry.bytes), output)?;
    ensure!(copied == entry.bytes, "the file ends early");
    Ok(output.flush()?)
}
