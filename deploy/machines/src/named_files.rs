//! The files that a server's settings refer to, such as an audit policy or a webhook's kubeconfig.
//! They are copied with the settings into backups and to joining servers.
//!
//! - Every `trireme server` flag with a `FILE` value is included, so a new flag needs no change here.
//! - Files are restored to their original paths, because they may refer to each other.
//!   An existing file is never replaced.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::CommandFactory as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trireme_config::flags::{Cli, ExternalStore, Server, names_file};
use trireme_config::settings::Setting;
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
const LARGEST_BYTES: u64 = 384 << 10;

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
    /// Reads the files that the settings of `server` refer to.
    /// `root` is the root directory of its machine, which isn't `/` in a local cluster.
    pub fn of(server: &Server, root: &Path) -> anyhow::Result<Self> {
        let mut named = Self::default();
        for (setting, path) in settings(server)? {
            if !is_output(&setting) {
                named.add(&setting, &path, root);
            }
        }
        Ok(named)
    }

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
    pub fn missing(&self, server: &Server) -> anyhow::Result<Vec<Missing>> {
        let mut needed = settings(server)?;
        needed.retain(|(setting, path)| !is_output(setting) && !self.0.contains_key(path));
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
        Ok(missing.collect())
    }

    /// Writes the files that this machine lacks, and creates the directories for the server's output files.
    /// Returns a notice for each file that already exists with different content.
    pub fn put_back(&self, server: &Server) -> anyhow::Result<Vec<String>> {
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
        make_output_directories(server).map(|()| remarks)
    }
}

fn is_output(key: &str) -> bool {
    Setting::named(key).is_some_and(Setting::is_output)
}

/// Creates the directories for the server's output files.
pub fn make_output_directories(server: &Server) -> anyhow::Result<()> {
    for (setting, path) in settings(server)? {
        if is_output(&setting) {
            make_parent(&path)?;
        }
    }
    Ok(())
}

/// Returns the settings of `server` that name a file. The external store's TLS files are excluded, because
/// they are copied together with the keys that all servers share.
fn settings(server: &Server) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let values = serde_json::to_value(Server {
        external: ExternalStore::default(),
        ..server.clone()
    })?;
    let program = Cli::command();
    let command = program
        .find_subcommand("server")
        .context("internal error: no subcommand has the name of this role")?;
    let flags = command.get_arguments();
    let flags = flags.filter(|flag| names_file(flag));
    let mut settings = Vec::new();
    for name in flags.filter_map(|flag| flag.get_long()) {
        let paths = match &values[name] {
            Value::Array(paths) => &paths[..],
            path => std::slice::from_ref(path),
        };
        let paths = paths.iter().filter_map(Value::as_str);
        settings.extend(paths.map(|path| (name.to_owned(), PathBuf::from(path))));
    }
    Ok(settings)
}

/// Reads a file below `root`. Returns `None` if it is unreadable or too large, or if the path is relative and
/// so depends on the server's working directory.
fn read(path: &Path, root: &Path) -> Option<Vec<u8>> {
    // A machine in a local cluster has only some directories of its own, and shares the rest with the host.
    let own = root.join(path.strip_prefix("/").ok()?);
    let found = if own.exists() { own.as_path() } else { path };
    let is_small = |file: std::fs::Metadata| file.is_file() && file.len() <= LARGEST_BYTES;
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

#[cfg(test)]
mod tests {
    use super::{Missing, NamedFiles};
    use std::fs::{read_to_string, write};
    use std::path::Path;
    use trireme_config::saved::server_of;

    #[test]
    fn files_return_with_those_that_they_name() {
        let top = tempfile::tempdir().expect("a directory");
        let directory = top.path().join("etc");
        std::fs::create_dir(&directory).expect("made");
        let at = |name: &str| directory.join(name);
        let authorizers = format!("authorizers: [{{kubeConfigFile: {}}}]", at("webhook").display());
        let contents = [
            ("policy", "rules: []"),
            ("authorizers", &authorizers),
            ("webhook", "users: [{user: {client-key: key, tokenFile: gone}}]"),
            ("key", "secret"),
        ];
        for (name, content) in contents {
            write(at(name), content).expect("written");
        }
        let text = "pki: /p\naddress: 10.0.0.1\naudit-policy-file: @/policy\naudit-log-path: @/logs/audit\n\
                    authorization-config: @/authorizers";
        let server = server_of(&text.replace('@', &directory.to_string_lossy())).expect("a server");
        let named = NamedFiles::of(&server, Path::new("/")).expect("read");
        assert_eq!(named.left_out().collect::<Vec<_>>(), [at("gone")]);

        disk::remove_tree(&directory).expect("removed");
        assert_eq!(NamedFiles::default().missing(&server).expect("listed").len(), 2);
        let gone = Missing {
            setting: "authorization-config".to_owned(),
            path: at("gone"),
        };
        assert_eq!(named.missing(&server).expect("listed"), [gone]);
        assert!(named.put_back(&server).expect("written").is_empty());
        for (name, content) in contents {
            assert_eq!(read_to_string(at(name)).expect(name), content);
        }
        assert!(at("logs").is_dir() && !at("logs/audit").exists());

        write(at("policy"), "mine").expect("written");
        let remarks = named.put_back(&server).expect("written");
        assert!(remarks.len() == 1 && remarks[0].contains("policy"), "{remarks:?}");
        assert_eq!(read_to_string(at("policy")).expect("kept"), "mine");
    }
}
