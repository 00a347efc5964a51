//! Tells Trireme's files from those of others. A flag may name any directory, so no directory is
//! ours as a whole.
//!
//! A path is ours if it has one of our [`names`], and wasn't there before this machine was set up. A
//! [`Claim`] records which were. On a machine that was set up without one, the names and the form of
//! the keys decide.

pub mod names;

use anyhow::{Context as _, bail};
use disk::Checkpoint;
use jiff::Timestamp;
use kvstore_server::{holds_store, is_store_entry};
use nodeagent_server::CertificatePurpose;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use trireme_config::machine::{Directories, Part};
use trireme_config::pki::Pki;
use trireme_host::files;

/// The file with the claims, in the PKI directory.
pub const CLAIMS: &str = "foreign-files.json";
/// The places of a node, apart from its volumes. Those with mounts come before the sources of these mounts.
pub const NODE_PLACES: [Place; 4] = [Place::Kubelet, Place::Runtime, Place::Agent, Place::Logs];

/// A directory in which Trireme creates files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    Keys,
    Server,
    Agent,
    Volumes,
    Runtime,
    Kubelet,
    Logs,
}

/// What had one of our names when Trireme began to use a directory.
#[derive(Debug, Serialize, Deserialize)]
struct Claim {
    place: Place,
    /// For [`Place::Keys`] it isn't compared, because the claims themselves are in that directory.
    directory: PathBuf,
    /// Relative to the directory.
    foreign: Vec<PathBuf>,
}

/// The directories of a machine, and their claims.
pub struct Ownership {
    directories: Directories,
    claims: Vec<Claim>,
}

impl Ownership {
    pub fn load(directories: &Directories) -> anyhow::Result<Self> {
        Ok(Self {
            directories: directories.clone(),
            claims: file(&directories.pki).load()?.unwrap_or_default(),
        })
    }

    /// Notes what is in the directories before `parts` are set up. Nothing is written until [`Self::save`].
    ///
    /// # Errors
    /// Fails if the agent would overwrite or delete somebody else's files.
    pub fn survey(directories: &Directories, parts: &[Part]) -> anyhow::Result<Self> {
        let mut ownership = Self::load(directories)?;
        let present = directories.parts();
        let is_new = |part| parts.contains(&part) && !present.contains(&part);
        if present.is_empty() {
            ownership.claim(Place::Keys)?;
        }
        // A store or a node of Trireme is taken over, with all its files.
        let has_our_store = holds_store(&directories.server_data)
            && (directories.server_data.join("raft").is_dir()
                || directories.pki.join("store-ca.key").exists());
        if is_new(Part::Server) && !has_our_store {
            ownership.claim(Place::Server)?;
        }
        if is_new(Part::Agent) && !CertificatePurpose::Client.file(&directories.agent_data).exists() {
            refuse_collisions(&directories.agent_data)?;
            NODE_PLACES
                .into_iter()
                .try_for_each(|place| ownership.claim(place))?;
        }
        Ok(ownership)
    }

    /// Saves the claims. Call this before anything else is written.
    pub fn save(&self) -> anyhow::Result<()> {
        files::chosen_directory(&self.directories.pki)?;
        Ok(file(&self.directories.pki).save(&self.claims)?)
    }

    /// Frees the names of foreign files that have been moved away, and saves the claims.
    pub fn forget_moved(&mut self) -> anyhow::Result<()> {
        for claim in &mut self.claims {
            claim
                .foreign
                .retain(|path| claim.directory.join(path).symlink_metadata().is_ok());
        }
        self.save()
    }

    pub fn directory(&self, place: Place) -> PathBuf {
        let directories = &self.directories;
        match place {
            Place::Keys => directories.pki.clone(),
            Place::Server => directories.server_data.clone(),
            Place::Agent => directories.agent_data.clone(),
            Place::Volumes => directories.agent_data.join("volumes"),
            Place::Runtime => directories.agent_run.clone(),
            Place::Kubelet => "/var/lib/kubelet".into(),
            Place::Logs => "/var/log".into(),
        }
    }

    /// Lists Trireme's own files and trees in a place, apart from the store.
    pub fn own(&self, place: Place) -> anyhow::Result<Vec<PathBuf>> {
        let directory = self.directory(place);
        let foreign = match self.claim_of(place) {
            Some(claim) => claim.foreign.iter().map(|path| directory.join(path)).collect(),
            None if place == Place::Keys => Pki::new(&directory).foreign_files(),
            None => Vec::new(),
        };
        let mut paths = names::find(place, &directory)?;
        paths.retain(|path| !foreign.contains(path) && !is_of_store(path));
        Ok(paths)
    }

    /// Whether the files with the store's names are ours. They could be another program's RocksDB.
    pub fn owns_store(&self) -> bool {
        let is_foreign =
            |path: &PathBuf| is_of_store(path) && self.directories.server_data.join(path).is_file();
        self.claim_of(Place::Server)
            .is_none_or(|claim| !claim.foreign.iter().any(is_foreign))
    }

    /// Copies the CAs and the signing key to a new directory, unless a claim shows whose they
    /// are. Keys that a user has made with `trireme keys` look like those of `init`. Returns the
    /// directory, if anything was copied.
    pub fn copy_unproven_keys(&self, now: Timestamp) -> anyhow::Result<Option<PathBuf>> {
        if self.claim_of(Place::Keys).is_some() {
            return Ok(None);
        }
        let pki = &self.directories.pki;
        let own = self.own(Place::Keys)?;
        let aside = pki.join(now.strftime("replaced-%Y%m%dT%H%M%S%.3fZ").to_string());
        for pair in [
            ["ca.key", "ca.crt"],
            ["store-ca.key", "store-ca.crt"],
            ["sa.key", "sa.pub"],
        ] {
            for name in pair.into_iter().take_while(|name| own.contains(&pki.join(name))) {
                files::private_directory(&aside)?;
                let path = pki.join(name);
                let content =
                    std::fs::read(&path).with_context(|| format!("failed to read {}", path.display()))?;
                files::write(&aside.join(name), &content, files::SECRET)?;
            }
        }
        Ok(aside.exists().then_some(aside))
    }

    /// Writes a file to the PKI directory. A foreign file with other content is set aside first.
    pub fn put_key(&mut self, name: &str, text: &str, mode: u32) -> anyhow::Result<()> {
        let path = self.directories.pki.join(name);
        if path.symlink_metadata().is_ok() && !self.own(Place::Keys)?.contains(&path) {
            if files::read(&path).is_ok_and(|present| present == text) {
                return Ok(());
            }
            files::set_aside(&path)?;
            self.forget_moved()?;
        }
        files::write(&path, text.as_bytes(), mode)
    }

    fn claim_of(&self, place: Place) -> Option<&Claim> {
        let is_here = |claim: &Claim| place == Place::Keys || claim.directory == self.directory(place);
        self.claims
            .iter()
            .find(|claim| claim.place == place && is_here(claim))
    }

    /// The first claim counts, because a repeated command finds the files of the interrupted one.
    fn claim(&mut self, place: Place) -> anyhow::Result<()> {
        if self.claim_of(place).is_none() {
            let directory = self.directory(place);
            let found = names::find(place, &directory)?;
            let foreign = found.iter().filter_map(|path| path.strip_prefix(&directory).ok());
            // Nobody else writes the list of members, and it would block the next `init`.
            let foreign = foreign.filter(|path| !path.ends_with(trireme_config::pki::MEMBERS));
            let foreign = foreign.map(Path::to_owned).collect();
            self.claims.push(Claim {
                place,
                directory,
                foreign,
            });
        }
        Ok(())
    }
}

fn is_of_store(path: &Path) -> bool {
    path.file_name().is_some_and(is_store_entry)
}

/// The agent deletes what belongs to no pod from `pods`.
fn refuse_collisions(data: &Path) -> anyhow::Result<()> {
    let pod_directories = names::matching(data, r"pods/UID|lost\+found")?;
    let mut foreign = files::entries(&data.join("pods"))?;
    foreign.retain(|path| !pod_directories.contains(path));
    if let Some(path) = foreign.first() {
        bail!(
            "{} isn't Trireme's, and the agent would replace it; choose another directory with --agent-data",
            path.display()
        );
    }
    Ok(())
}

fn file(pki: &Path) -> Checkpoint<Vec<Claim>> {
    let remedy = "it lists your files that `trireme leave` must keep, such as a CA; copy those elsewhere, and remove it";
    Checkpoint::new(pki.join(CLAIMS), remedy)
}
