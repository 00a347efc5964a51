//! Copies of the files that a server's settings name. They return to their original paths.
//!
//! A relative path or a very large file is left out, with a warning.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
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
/// The admission plugins whose configuration can be in a file of its own.
const PLUGINS: [&str; 4] = [
    "PodSecurity",
    "ResourceQuota",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionWebhook",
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
    /// Whether it is a configuration that couldn't be parsed, so that the files that it names are unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unparsable: bool,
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
        // Other settings name keys, certificates and lists of tokens.
        self.add_file(setting, path, root, setting.contains("config"));
    }

    fn add_file(&mut self, setting: &str, path: &Path, root: &Path, is_config: bool) {
        let content = read(path, root);
        let file = self.0.entry(path.to_owned()).or_insert_with(|| NamedFile {
            settings: BTreeSet::new(),
            content: content.as_ref().map(|bytes| STANDARD.encode(bytes)),
            is_unparsable: false,
        });
        if !file.settings.insert(setting.to_owned()) {
            return;
        }
        let Some(content) = content else { return };
        let document = yaml::from_slice::<Value>(&content).unwrap_or_default();
        file.is_unparsable |= is_config && !document.is_object();
        for (key, further) in named_in(&document) {
            let further = path.parent().unwrap_or(path).join(further);
            self.add_file(setting, &further, root, key == "kubeConfigFile");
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

    /// Says what a backup with these files lacks.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let reason = "it was unreadable or too large, or its path is relative";
        let left_out = self
            .left_out()
            .map(move |path| format!("{} isn't in the backup: {reason}", path.display()));
        left_out.chain(self.unparsable())
    }

    fn unparsable(&self) -> impl Iterator<Item = String> {
        let files = self.0.iter().filter(|(_, file)| file.is_unparsable);
        files.map(|(path, _)| {
            format!(
                "failed to parse {}, so no file that it names was copied",
                path.display()
            )
        })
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
    /// Returns a notice for each file that exists and differs or can't be read, and for each unparsable copy.
    pub fn put_back(&self) -> anyhow::Result<Vec<String>> {
        let mut remarks: Vec<_> = self.unparsable().collect();
        for (path, file) in &self.0 {
            let Some(content) = &file.content else { continue };
            let content = STANDARD.decode(content);
            let content = content.with_context(|| format!("the copy of {} is damaged", path.display()))?;
            let shown = path.display();
            match std::fs::read(path) {
                Ok(present) if present == content => {}
                Ok(_) => remarks.push(format!(
                    "{shown} exists on this machine with other content, which is kept"
                )),
                Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
                    make_parent(path)?;
                    files::write(path, &content, files::SECRET)?;
                }
                Err(error) if path.symlink_metadata().is_ok() => remarks.push(format!(
                    "failed to read {shown} on this machine, which is kept: {error}"
                )),
                Err(error) => return Err(error).context(format!("failed to look for {shown}")),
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
    let found = if own.try_exists().ok()? {
        own.as_path()
    } else {
        path
    };
    let is_small = |file: std::fs::Metadata| file.is_file() && file.len() <= MAX_FILE_BYTES;
    found
        .metadata()
        .is_ok_and(is_small)
        .then(|| std::fs::read(found).ok())?
}

/// Returns the paths in a document, each after its key.
fn named_in(value: &Value) -> Vec<(&str, &str)> {
    match value {
        Value::Array(items) => items.iter().flat_map(named_in).collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(key, field)| match field.as_str() {
                Some(path) if NAMING.contains(&key.as_str()) && !path.is_empty() => {
                    vec![(key.as_str(), path)]
                }
                // In an AdmissionConfiguration. Elsewhere, `path` isn't a file.
                Some(path)
                    if key == "path"
                        && PLUGINS.iter().any(|name| value["name"] == *name)
                        && !path.is_empty() =>
                {
                    vec![(key.as_str(), path)]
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
    let failure = || format!("failed to look for the directory of {}", path.display());
    match path.parent().filter(|_| path.is_absolute()) {
        Some(parent) if !parent.try_exists().with_context(failure)? => files::private_directory(parent),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{NamedFiles, Path};
    use std::fs;

    #[test]
    fn a_backup_records_an_unparsable_configuration_but_no_key() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name| directory.path().join(name);
        fs::write(at("top"), "{kubeConfigFile: webhook, client-key: key}").unwrap();
        fs::write(at("webhook"), "users: [{").unwrap();
        fs::write(at("key"), "[{").unwrap();
        let mut named = NamedFiles::default();
        named.add("authorization-config", &at("top"), Path::new("/"));
        named.add("token-auth-file", &at("key"), Path::new("/"));
        let saved: NamedFiles = serde_json::from_value(serde_json::json!(named)).unwrap();
        let warnings: Vec<_> = saved.warnings().collect();
        assert!(
            matches!(&warnings[..], [one] if one.contains("webhook")),
            "{warnings:?}"
        );
        assert_eq!(saved.put_back().unwrap(), warnings);
    }

    #[test]
    fn an_unreadable_file_is_neither_absent_nor_different() {
        let directory = tempfile::tempdir().unwrap();
        let [file, root] = ["file", "root"].map(|name| directory.path().join(name));
        fs::write(&file, "the host's").unwrap();
        std::os::unix::fs::symlink(&root, &root).unwrap();
        let mut named = NamedFiles::default();
        named.add("token-auth-file", &file, &root);
        assert_eq!(named.left_out().count(), 1);

        let mut named = NamedFiles::default();
        named.add("token-auth-file", &file, Path::new("/"));
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        assert!(named.put_back().unwrap()[0].starts_with("failed to read"));
    }
}
