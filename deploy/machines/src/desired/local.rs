//! What a server or an agent remembers of the desired state, and the trial of new settings.
//!
//! The way back is saved before the configuration changes.
//! So a start that fails, crashes or loses power can always return to the settings that worked.

use super::files::{digest, settings_of};
use super::settings::{Settings, Values};
use super::state::{Failure, Report};
use crate::regression::Baseline;
pub(crate) use crate::regression::TRIAL_TIMEOUT;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use disk::Checkpoint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use support::Random;
use trireme_config::flags::ConfigFile;
use trireme_config::identity::ClusterId;
use trireme_config::machine::{Part, config};
use trireme_config::saved::server_of;
use trireme_host::files;
use trireme_host::output::explain;

const ID: &str = "machine-id";
/// A trial has failed once this many starts have ended without a word.
/// A single one may have been a power cut.
const CRASHES: u32 = 2;

/// A revision that a machine has taken over.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub revision: u64,
    pub enforced: u64,
    pub settings: Settings,
}

/// A file that new settings change.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Replaced {
    /// The content to return to, in base64. `None` leaves the new file in place, where nothing names it.
    before: Option<String>,
    /// The digest of what the trial has written. Any other content is the user's.
    written: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub tried: Applied,
    pub machine: String,
    files: BTreeMap<PathBuf, Replaced>,
    unfinished_starts: u32,
}

/// It holds the former contents of files, so it doesn't implement `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Memory {
    pub applied: Option<Applied>,
    pub trial: Option<Trial>,
    pub failure: Option<Failure>,
    /// The fingerprint of the files with which the process last started.
    started_with: String,
    /// What a server's trial is compared with.
    pub baseline: Option<Baseline>,
    /// Whether a node must start pods to pass its trial, because it did before.
    pub was_ready: bool,
    /// An agent's values from before the last revision, for the case that the cluster undoes it.
    pub displaced: Values,
    /// The cluster that an agent has followed.
    pub cluster: Option<ClusterId>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "it belongs to the cluster {own}, and takes no orders from {other}; to move it, run `trireme leave` and join again"
)]
pub(crate) struct OtherCluster {
    own: ClusterId,
    other: ClusterId,
}

impl Memory {
    pub fn check_cluster(&self, other: ClusterId) -> Result<(), OtherCluster> {
        match self.cluster {
            Some(own) if own != other => Err(OtherCluster { own, other }),
            _ => Ok(()),
        }
    }
}

/// A file's change: what to write, if anything, and what to return to.
pub(crate) struct Edit {
    pub path: PathBuf,
    pub before: Option<Vec<u8>>,
    pub after: Option<Vec<u8>>,
}

/// The server or the agent of a machine that `init` or `join` has set up.
#[derive(Debug, Clone)]
pub struct Local {
    pki: PathBuf,
    part: Part,
}

impl Local {
    pub fn new(pki: &Path, part: Part) -> Self {
        let pki = pki.to_owned();
        Self { pki, part }
    }

    /// Returns `None` for a process that doesn't run from its configuration file in `pki`.
    /// Whoever starts it decides on its settings.
    pub fn for_process(pki: &Path, part: Part, file: &ConfigFile) -> Option<Self> {
        (file.config.as_deref() == Some(&config(pki, part))).then(|| Self::new(pki, part))
    }

    pub(crate) fn pki(&self) -> &Path {
        &self.pki
    }

    pub(crate) fn config(&self) -> PathBuf {
        config(&self.pki, self.part)
    }

    fn checkpoint(&self) -> Checkpoint<Memory> {
        let path = self.pki.join(format!("{}-revision.json", self.part.role()));
        Checkpoint::new(
            path,
            "the machine keeps its settings, and compares them with the cluster's",
        )
    }

    /// Without its memory, a machine takes each difference from the cluster's settings for an
    /// edit of its own.
    pub(crate) fn load(&self) -> anyhow::Result<Memory> {
        match self.checkpoint().load() {
            Err(error @ disk::CheckpointError::Damaged { .. }) => {
                tracing::warn!(%error, "failed to read the machine's revision");
                self.save(&Memory::default()).map(|()| Memory::default())
            }
            loaded => Ok(loaded?.unwrap_or_default()),
        }
    }

    pub(crate) fn save(&self, memory: &Memory) -> anyhow::Result<()> {
        Ok(self.checkpoint().save(memory)?)
    }

    /// Returns the part of a report that servers and agents have in common.
    pub(crate) fn report(&self, address: IpAddr, memory: &Memory) -> anyhow::Result<Report> {
        Ok(Report {
            id: machine_id(&self.pki)?,
            address: address.to_string(),
            release: trireme_host::version::get().to_owned(),
            revision: memory.applied.as_ref().map_or(0, |applied| applied.revision),
            failure: memory.failure.clone(),
            ..Report::default()
        })
    }

    /// Notes that a revision has been taken over.
    pub(crate) fn accept(&self, memory: &mut Memory, applied: Applied) -> anyhow::Result<()> {
        (memory.applied, memory.trial, memory.failure) = (Some(applied), None, None);
        memory.baseline = None;
        self.save(memory)
    }

    /// Saves the way back, and changes the files. The process must then restart.
    pub(crate) fn begin_trial(
        &self,
        memory: &mut Memory,
        tried: Applied,
        machine: &str,
        edits: &[Edit],
    ) -> anyhow::Result<()> {
        let replaced = |edit: &Edit| Replaced {
            before: edit.before.as_ref().map(|bytes| STANDARD.encode(bytes)),
            written: edit.after.as_deref().map(digest),
        };
        memory.trial = Some(Trial {
            tried,
            machine: machine.to_owned(),
            files: edits
                .iter()
                .map(|edit| (edit.path.clone(), replaced(edit)))
                .collect(),
            unfinished_starts: 0,
        });
        self.save(memory)?;
        let written = edits.iter().try_for_each(Edit::write);
        if let Err(error) = &written {
            self.roll_back(&explain(error))?;
        }
        written
    }

    /// Ends a trial as a failure, and puts the former files back. Returns false if there is no trial.
    pub fn roll_back(&self, reason: &str) -> anyhow::Result<bool> {
        let mut memory = self.load()?;
        let Some(trial) = memory.trial.take() else {
            return Ok(false);
        };
        let revision = trial.tried.revision;
        tracing::error!(
            revision,
            reason,
            "failed to run with the cluster's new settings; going back"
        );
        for (path, replaced) in &trial.files {
            let Some(before) = &replaced.before else { continue };
            let before = STANDARD.decode(before)?;
            let present = files::read_if_present(path).or_else(|_| files::set_aside(path).map(|()| None))?;
            if present.as_ref() == Some(&before) {
                continue;
            }
            if let Some(theirs) = present.filter(|present| Some(digest(present)) != replaced.written) {
                files::write(&files::with_suffix(path, ".rejected"), &theirs, files::SECRET)?;
            }
            files::write_theirs(path, &before)?;
        }
        memory.baseline = None;
        memory.failure = Some(Failure {
            revision,
            machine: trial.machine,
            reason: reason.to_owned(),
        });
        self.save(&memory).map(|()| true)
    }

    /// Notes that the process starts. Returns true if it has gone back instead, and must restart.
    pub fn note_start(&self) -> anyhow::Result<bool> {
        let mut memory = self.load()?;
        let fingerprint = self.fingerprint()?;
        match &mut memory.trial {
            Some(trial) if trial.unfinished_starts >= CRASHES => {
                return self.roll_back(&format!("the process has ended {CRASHES} times"));
            }
            // A power cut may have come between the way back and the change.
            Some(trial) if !trial.is_written() => memory.trial = None,
            Some(trial) => trial.unfinished_starts += 1,
            None if memory.started_with == fingerprint => return Ok(false),
            None => {}
        }
        memory.started_with = fingerprint;
        self.save(&memory).map(|()| false)
    }

    /// Notes that the process has stopped as it was told to, which says nothing about a trial.
    pub fn note_stop(&self) -> anyhow::Result<()> {
        let mut memory = self.load()?;
        let Some(trial) = &mut memory.trial else {
            return Ok(());
        };
        trial.unfinished_starts = 0;
        self.save(&memory)
    }

    /// Whether the configuration has yet to prove that it works.
    pub fn is_on_trial(&self) -> bool {
        matches!(self.checkpoint().load(), Ok(Some(Memory { trial: Some(_), .. })))
    }

    /// Whether the process last started with the configuration and the files that are there now.
    pub fn is_unchanged(&self) -> bool {
        let started_with = self.checkpoint().load().ok().flatten();
        started_with.is_some_and(|memory| self.fingerprint().is_ok_and(|now| now == memory.started_with))
    }

    fn fingerprint(&self) -> anyhow::Result<String> {
        let mut text = files::read(&self.config())?;
        if self.part == Part::Server {
            let server = server_of(&text)?;
            text.extend(settings_of(&server)?.0.files.into_values());
            let store = &server.external;
            for file in [&store.store_ca, &store.store_cert, &store.store_key]
                .into_iter()
                .flatten()
            {
                text += &files::read(file).unwrap_or_default();
            }
        }
        text += &files::read(&crate::proxy::file(&self.pki)).unwrap_or_default();
        Ok(digest(text.as_bytes()))
    }
}

impl Trial {
    /// Whether the configuration may have been changed.
    /// It hasn't if each file is known to lack its new content.
    fn is_written(&self) -> bool {
        let mut written = self
            .files
            .iter()
            .filter(|(_, file)| file.written.is_some())
            .peekable();
        let is_new = |(path, file): (&PathBuf, &Replaced)| {
            !files::read_if_present(path).is_ok_and(|present| present.as_deref().map(digest) != file.written)
        };
        written.peek().is_none() || written.any(is_new)
    }
}

impl Edit {
    pub fn write(&self) -> anyhow::Result<()> {
        match &self.after {
            None => Ok(()),
            Some(content) if self.path.exists() => files::write_theirs(&self.path, content),
            Some(content) => {
                crate::named_files::make_parent(&self.path)?;
                files::write(&self.path, content, files::SECRET)
            }
        }
    }
}

/// Returns the machine's id, and chooses one if it has none.
/// `/etc/machine-id` wouldn't do, because machines from one image often share it.
pub fn machine_id(pki: &Path) -> anyhow::Result<String> {
    // The server and the agent may both be choosing.
    let lock = std::fs::File::open(pki).and_then(|directory| directory.lock().map(|()| directory));
    let _lock = lock.with_context(|| format!("failed to lock {}", pki.display()))?;
    let file = pki.join(ID);
    if !file.try_exists()? {
        let id = Random::from_os().characters(b"0123456789abcdef", 32);
        files::write(&file, format!("{id}\n").as_bytes(), files::PUBLIC)?;
    }
    Ok(files::read(&file)?.trim().to_owned())
}
