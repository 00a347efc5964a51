//! The history of a finished run, as a file that can be checked again.
//!
//! The file is a line with the release, followed by bincode.
//! Its layout follows our types, so only the release that wrote it reads it.

use crate::history::{Operation, WatchSession};
use crate::oracles::check_history;
use crate::outcome::verdict;
use crate::runner;
use anyhow::Context as _;
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use clap::Args;
use std::io::Write as _;
use std::path::{Path, PathBuf};

const HEADER: &str = concat!("trireme ", env!("CARGO_PKG_VERSION"), " chaos history\n");
/// The limit keeps a damaged length from exhausting the memory.
const ENCODING: Configuration<LittleEndian, Varint, Limit<{ 4 << 30 }>> =
    bincode::config::standard().with_limit();

/// All requests and watches of a run.
#[derive(Debug, Clone)]
pub struct Recording {
    pub operations: Vec<Operation>,
    pub sessions: Vec<WatchSession>,
}

impl Recording {
    /// Writes the history to `path`, and prints how to check it again or why that failed.
    pub fn save(&self, path: &Path) {
        match self.write(path) {
            Ok(()) => println!("check the history again with: --check {}", path.display()),
            Err(error) => eprintln!("failed to write {}: {error:#}", path.display()),
        }
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        let mut bytes = HEADER.as_bytes().to_vec();
        bincode::serde::encode_into_std_write((&self.operations, &self.sessions), &mut bytes, ENCODING)?;
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        Ok(std::fs::write(path, bytes)?)
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        // The names of members are `&'static str`, and borrow from the file's content.
        let bytes: &'static [u8] = std::fs::read(path)?.leak();
        let body = bytes.strip_prefix(HEADER.as_bytes());
        let body = body.context("not a history of this release")?;
        let ((operations, sessions), _) =
            bincode::serde::borrow_decode_from_slice(body, ENCODING).context("the file is damaged")?;
        Ok(Self { operations, sessions })
    }

    /// Prints a line for each operation, each watch and each of its responses.
    fn print(&self) -> std::io::Result<()> {
        let mut out = std::io::stdout().lock();
        for operation in &self.operations {
            writeln!(out, "{operation:?}")?;
        }
        for session in &self.sessions {
            let watch = format!(
                "watch of {} on {} from {:?}",
                session.client, session.member, session.opened
            );
            writeln!(out, "{watch}: {:?}, ended: {:?}", session.create, session.ended)?;
            for (at, response) in &session.responses {
                writeln!(out, "{watch} at {at:?}: {response:?}")?;
            }
        }
        Ok(())
    }
}

/// The arguments that check a saved history.
#[derive(Debug, Clone, Args)]
pub struct Recheck {
    /// Run nothing, and check the history that a failed run has saved
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// With `--check`, first print every request and every watch response on a line of its own
    #[arg(long, requires = "check")]
    print: bool,
}

impl Recheck {
    /// Checks the history and returns the exit code; `None` without `--check`.
    pub fn run(&self) -> Option<anyhow::Result<u8>> {
        self.check.as_deref().map(|path| self.run_on(path))
    }

    fn run_on(&self, path: &Path) -> anyhow::Result<u8> {
        let recording =
            Recording::read(path).with_context(|| format!("failed to read {}", path.display()))?;
        if self.print {
            recording.print()?;
        }
        let violation = check_history(&recording.operations, &recording.sessions).err();
        if let Some(violation) = &violation {
            println!("VIOLATION {violation}");
        }
        let operations = recording.operations.len();
        let watches = recording.sessions.len();
        println!(
            "{} {operations} operations, {watches} watches",
            verdict(violation.as_ref())
        );
        Ok(runner::exit_code(violation.map(|violation| violation.class)))
    }
}
