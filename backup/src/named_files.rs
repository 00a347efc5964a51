//! Copies of the files that a server's settings name. They return to their original paths.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trireme_host::files;

/// Keys in a kubeconfig or an AuthorizationConfiguration that refer to further files.
const NAMING: [&str; 5] = [
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
    "kubeConfigFile",
];
/// Larger files aren't copied, because joining servers get these files in a Secret, which is
/// limited to 1 MiB.
const MAX_FILE_BYTES: u64 = 384 << 10;

/// Files by their paths. They may hold credentials, so this doesn't implement `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct NamedFiles(BTreeMap<PathBuf, NamedFile>);

#[derive(Clone, Serialize, Deserialize)]
struct NamedFile {
    /// The settings that need this file.
    settings: BTreeSet<String>,
    /// The base64-encoded content, or `None` if the file couldn't be copied.
    content: Option<String>,
}

/// A server setting that names a file which wasn't copied into [`NamedFiles`] and doesn't exist
/// on this machine.
#[derive(Debug, PartialEq, Eq)]
pub struct Missing {
    pub setting: String,
    pub path: PathBuf,
}

impl NamedFiles {
    /// Adds a file and, recursively, the files that it refers to.
    pub fn add(&mut self, setting: &str, path: &Path, root: &Path) {
        let content = read(path, root);
        let file = self.0.entry(path.to_owned()).or_insert_with(|| NamedFile {
            settings: BTreeSet::new(),
            content: content.as_ref().map(|bytes| STANDARD.encode(bytes)),
        });
        if !file.settings.insert(setting.to_owned()) {
            return;
        }
        let document = content.and_then(|bytes| yaml::from_slice::<Value>(&bytes).ok());
        for further in document.iter().flat_map(named_in) {
            self.add(setting, &path.parent().unwrap_or(path).join(further), root);
        }
    }

    /// Returns the files that could be copied.
    pub fn contents(&self) -> impl Iterator<Item = (&Path, Vec<u8>)> {
        let files = self.0.iter();
        files.filter_map(|(path, file)| Some((path.as_path(), STANDARD.decode(file.content.as_ref()?).ok()?)))
    }

    /// Returns the paths of the files that couldn't be copied.
    pub fn left_out(&self) -> impl Iterator<Item = &Path> {
        let left_out = self.0.iter().filter(|(_, file)| file.content.is_none());
        left_out.map(|(path, _)| path.as_path())
    }

    /// Returns the settings whose files would be missing on this machine even after [`NamedFiles::put_back`].
    /// `needed` has each setting that reads a file, with its path.
    pub fn missing(&self, mut needed: Vec<(String, PathBuf)>) -> Vec<Missing> {
        needed.retain(|(_, path)| !self.0.contains_key(path));
        for (path, file) in self.0.iter().filter(|(_, file)| file.content.is_none()) {
            needed.extend(
                file.settings
                    .iter()
                    .map(|setting| (setting.clone(), path.clone())),
            );
        }
        needed.retain(|(_, path)| !(path.is_absolute() && path.is_file()));
        let missing = needed
            .into_iter()
            .map(|(setting, path)| Missing { setting, path });
        missing.collect()
    }

    /// Writes the files that this machine lacks.
    /// Returns a notice for each file that already exists with different content.
    pub fn put_back(&self) -> anyhow::Result<Vec<String>> {
        let mut remarks = Vec::new();
        for (path, file) in &self.0 {
            let Some(content) = &file.content else { continue };
            let content = STANDARD.decode(content);
            let content = content.with_context(|| format!("the copy of {} is damaged", path.display()))?;
            if !path.exists() && !path.is_symlink() {
                make_parent(path)?;
                files::write(path, &content, files::SECRET)?;
            } else if std::fs::read(path).ok() != Some(content) {
                remarks.push(format!(
                    "{} exists on this machine with other content, which is kept",
                    path.display()
                ));
            }
        }
        Ok(remarks)
    }
}

/// Reads a file below `root`. Returns `None` if it is unreadable or too large, or if the path is relative and
/// so depends on the server's working directory.
fn read(path: &Path, root: &Path) -> Option<Vec<u8>> {
    // A machine in a local cluster has only some directories of its own, and shares the rest with the host.
    let own = root.join(path.strip_prefix("/").ok()?);
    let found = if own.exists() { own.as_path() } else { path };
    let is_small = |file: std::fs::Metadata| file.is_file() && file.len() <= MAX_FILE_BYTES;
    found
        .metadata()
        .is_ok_and(is_small)
        .then(|| std::fs::read(found).ok())?
}

fn named_in(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(named_in).collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(key, field)| match field.as_str() {
                Some(path) if NAMING.contains(&key.as_str()) && !path.is_empty() => vec![path],
                // In an AdmissionConfiguration. Elsewhere, `path` isn't a file.
                Some(path) if key == "path" && value["name"] == "PodSecurity" && !path.is_empty() => {
                    vec![path]
                }
                _ => named_in(field),
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Creates a missing parent directory as private. An existing one keeps its mode, because it may
/// have other uses.
pub fn make_parent(path: &Path) -> anyhow::Result<()> {
    match path.parent() {
        Some(parent) if path.is_absolute() && !parent.exists() => files::private_directory(parent),
        _ => Ok(()),
    }
}
