//! Adds and removes one context, cluster and user in the user's kubeconfig.
//!
//! - Everything else is preserved: other entries, comments, and fields that the user added to our
//!   entry, such as a namespace.
//! - Like kubectl, this writes the first file in `$KUBECONFIG`, or else `~/.kube/config`.
//!   Under `sudo`, the invoking user's file is changed too.

mod conflict;
mod plugin;
mod selection;

pub use conflict::{is_of_another, rename_conflicting};
pub use selection::{Destination, Selection, Source};

use anyhow::{Context as _, bail};
use kubeclient::Credentials;
use kubeconfig::{Kubeconfig, Pem};
use kubeconfig_edit::is_typed;
use std::path::{Path, PathBuf};
use trireme_host::{files, sudo, yaml_edit};
use trireme_tls::Identity;

const IN_HOME: &str = ".kube/config";

/// The address of a cluster and the user's credentials.
pub struct Entry<'a> {
    /// Name of the context, the cluster and the user.
    pub name: &'a str,
    /// The API server's address, as `host:port`.
    pub server: &'a str,
    pub ca_pem: &'a str,
    pub identity: &'a Identity,
}

/// The cluster and credentials of a kubeconfig's current context.
pub struct Access {
    /// The API server's address, as `host:port`.
    pub server: String,
    pub ca_pem: String,
    pub credentials: Credentials,
}

/// Reads the current context of a kubeconfig: the server, its CA, and a client certificate or token.
///
/// # Errors
/// Fails if the file can't be read, or the context lacks one of these.
pub fn read(path: &Path) -> anyhow::Result<Access> {
    read_any(path, None)
}

/// Like [`read`], but reads the named context.
pub fn read_context(path: &Path, context: &str) -> anyhow::Result<Access> {
    read_any(path, Some(context))
}

/// Returns the names of a kubeconfig's contexts. A missing file has none.
pub fn contexts(path: &Path) -> anyhow::Result<Vec<String>> {
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Ok(Vec::new());
    }
    let config = parse(path)?;
    Ok(config.context_names().map(str::to_owned).collect::<Vec<_>>())
}

fn parse(path: &Path) -> anyhow::Result<Kubeconfig> {
    let text = files::read(path)?;
    Kubeconfig::parse(text.as_bytes()).with_context(|| format!("{} is not a kubeconfig", path.display()))
}

fn read_any(path: &Path, context: Option<&str>) -> anyhow::Result<Access> {
    let mut config = parse(path)?;
    if let Some(context) = context {
        context.clone_into(&mut config.current_context);
    }
    access(config, path.parent().unwrap_or(Path::new(".")), Plugins::Refused)
        .with_context(|| format!("in {}", path.display()))
}

/// Returns `host:port` of an HTTPS URL.
fn address(url: &str) -> Option<String> {
    let server = url.strip_prefix("https://")?.trim_end_matches('/');
    let has_port = server
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    Some(format!("{server}{}", if has_port { "" } else { ":443" }))
}

/// Whether a user's `exec` is run. Only commands do that, because nothing renews the credentials.
#[derive(Clone, Copy)]
enum Plugins {
    Run,
    Refused,
}

fn access(config: Kubeconfig, directory: &Path, plugins: Plugins) -> anyhow::Result<Access> {
    let text = |pem| match pem {
        Some(Pem::Text(text)) => Ok(Some(text)),
        Some(Pem::File(file)) => files::read(&file).map(Some),
        None => Ok(None),
    };
    let (cluster, user) = config.into_current()?;
    let url = &cluster.server;
    if url.is_empty() {
        bail!("the cluster has no server URL in the kubeconfig");
    }
    let server = address(url).with_context(|| format!("the server URL {url} isn't https"))?;
    let without_ca = if cluster.insecure_skip_tls_verify {
        "trireme always verifies servers: replace insecure-skip-tls-verify by certificate-authority, with a copy of \
         /etc/trireme/ca.crt"
    } else {
        "the cluster has no certificate authority"
    };
    let ca_pem = text(cluster.ca(directory)?)?.context(without_ca)?;
    let credentials = match (text(user.certificate(directory)?)?, text(user.key(directory)?)?) {
        (Some(cert_pem), Some(key_pem)) => Credentials::Certificate(Identity { cert_pem, key_pem }),
        _ if !user.token.is_empty() => Credentials::Token(user.token),
        _ if !user.token_file.is_empty() => {
            Credentials::Token(files::read(&directory.join(&user.token_file))?.trim().to_owned())
        }
        _ => match (&user.exec, plugins) {
            (Some(exec), Plugins::Run) => plugin::credentials(exec, url, &ca_pem)?,
            (Some(_), Plugins::Refused) => {
                bail!("the user needs a certificate or a token; `exec` isn't supported here")
            }
            (None, _) => bail!("the user has neither a certificate nor a token"),
        },
    };
    Ok(Access {
        server,
        ca_pem,
        credentials,
    })
}

/// Returns the kubeconfig path that kubectl would use in this process's environment.
///
/// # Errors
/// Fails if neither `KUBECONFIG` nor `HOME` is set.
pub fn path() -> anyhow::Result<PathBuf> {
    let home = || Some(Path::new(&std::env::var_os("HOME")?).join(IN_HOME));
    named()
        .or_else(home)
        .context("neither KUBECONFIG nor HOME is set")
}

/// Returns the kubeconfig files to change. Under `sudo`, the invoking user's file comes first.
pub fn paths() -> anyhow::Result<Vec<PathBuf>> {
    let user_home = named().is_none().then(sudo::home).flatten();
    let mut paths: Vec<_> = user_home.map(|home| home.join(IN_HOME)).into_iter().collect();
    paths.push(path()?);
    paths.dedup();
    Ok(paths)
}

fn named() -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("KUBECONFIG")?).find(|path| !path.as_os_str().is_empty())
}

/// Adds or replaces the entry and makes it the current context.
///
/// # Errors
/// Fails if the existing file isn't a kubeconfig, or can't be written.
pub fn add(path: &Path, entry: &Entry<'_>) -> anyhow::Result<()> {
    add_all(path, std::slice::from_ref(entry))
}

/// Like [`add`], with one write, so that no reader finds another current context than the last entry.
pub fn add_all(path: &Path, entries: &[Entry<'_>]) -> anyhow::Result<()> {
    yaml_edit::change(path, &is_typed, |config| {
        for entry in entries {
            stored(entry).write(config)?;
            kubeconfig_edit::select(config, entry.name);
        }
        Ok(())
    })
}

/// Like [`add`], but the current context stays.
pub fn replace(path: &Path, entry: &Entry<'_>) -> anyhow::Result<()> {
    yaml_edit::change(path, &is_typed, |config| stored(entry).write(config))
}

fn stored(entry: &Entry<'_>) -> kubeconfig_edit::Entry {
    // The fabric8 client takes every key in PKCS#8 for RSA.
    let key = &entry.identity.key_pem;
    kubeconfig_edit::Entry {
        name: entry.name.to_owned(),
        url: format!("https://{}", entry.server),
        ca_pem: entry.ca_pem.to_owned(),
        cert_pem: entry.identity.cert_pem.clone(),
        key_pem: trireme_tls::to_sec1(key).unwrap_or_else(|| key.clone()),
    }
}

/// Removes the entry. If it was the current context, `current-context` is cleared, as minikube and kind do.
/// Returns whether it was.
pub fn remove(path: &Path, name: &str) -> anyhow::Result<bool> {
    if !path.exists() {
        return Ok(false);
    }
    let mut was_current = false;
    yaml_edit::change(path, &is_typed, |config| {
        was_current = kubeconfig_edit::remove(config, name);
        Ok(())
    })?;
    Ok(was_current)
}

#[cfg(test)]
mod tests {
    use super::{Entry, Source, add, remove};
    use serde_json::Value;
    use trireme_tls::Identity;

    const THEIRS: &str = "apiVersion: v1\nkind: Config\nclusters:\n- name: prod\n  cluster: {server: https://prod}\n\
                          users: []\ncontexts: null\ncurrent-context: prod\npreferences: {colors: true}\n";

    fn load(path: &std::path::Path) -> Value {
        yaml::from_slice(&std::fs::read(path).expect("a file")).expect("yaml")
    }

    fn add_ours(path: &std::path::Path) {
        let identity = Identity {
            cert_pem: "cert".to_owned(),
            key_pem: "key".to_owned(),
        };
        let entry = Entry {
            name: "trireme",
            server: "10.200.0.1:6443",
            ca_pem: "ca",
            identity: &identity,
        };
        add(path, &entry).expect("added");
    }

    #[test]
    fn other_entries_survive_adding_and_removing_ours() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("config");
        std::fs::write(&path, THEIRS).expect("written");
        add_ours(&path);
        add_ours(&path);
        let access = super::read(&path).expect("readable");
        assert_eq!(
            (access.server.as_str(), access.ca_pem.as_str()),
            ("10.200.0.1:6443", "ca")
        );
        let config = load(&path);
        assert_eq!(config["current-context"], "trireme");
        assert_eq!(config["clusters"].as_array().expect("a list").len(), 2);
        assert_eq!(
            config["clusters"][1]["cluster"]["server"],
            "https://10.200.0.1:6443"
        );
        assert_eq!(config["preferences"]["colors"], true);

        assert!(Source::from_file(&path).destination().is_ok());
        remove(&path, "trireme").expect("removed");
        assert!(Source::from_file(&path).destination().is_err());
        let config = load(&path);
        assert_eq!(config["clusters"].as_array().expect("a list").len(), 1);
        assert_eq!(config["current-context"], "");
    }

    #[test]
    fn comments_and_a_namespace_in_our_context_stay() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("config");
        let theirs = "# Mine\nkind: Config\nclusters:\n  # Careful\n  - name: prod  # Frankfurt\n    cluster: {server: 'https://p'}\n\n\
                      users:\n- name: prod\n  user: {exec: {command: login}}\ncontexts:\n- name: prod\n  context: {cluster: prod}\n\
                      current-context: \"\"\nmy-key: [1]\n";
        let ours = "- name: trireme\n  context: {namespace: shop}\ncurrent-context";
        std::fs::write(&path, theirs.replace("current-context", ours)).expect("written");
        add_ours(&path);
        assert_eq!(load(&path)["contexts"][1]["context"]["namespace"], "shop");
        assert_eq!(super::read(&path).expect("readable").server, "10.200.0.1:6443");
        remove(&path, "trireme").expect("removed");
        assert_eq!(std::fs::read_to_string(&path).expect("a file"), theirs);
    }

    #[test]
    fn a_file_that_is_not_a_kubeconfig_is_not_changed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("config");
        std::fs::write(&path, "just text").expect("written");
        assert!(remove(&path, "trireme").is_err());
        assert_eq!(std::fs::read_to_string(&path).expect("a file"), "just text");
    }

    #[test]
    fn a_handwritten_file_means_the_same_after_a_change() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("config");
        let text = "\u{feff}current-context: no
contexts: [{name: no, context: {cluster: c, user: u}}]
users: [{name: u, user: {token: 0123}}]
clusters:
- {name: trireme, cluster: &shared {certificate-authority-data: Y2E=, disable-compression: yes}}
- {name: c, cluster: {<<: *shared, server: 'https://c'}}
---
";
        let check = || {
            assert!(Source::from_file(&path).destination().is_ok());
            let access = super::read(&path).expect("readable");
            assert_eq!((access.server.as_str(), access.ca_pem.as_str()), ("c:443", "ca"));
            std::assert_matches!(access.credentials, super::Credentials::Token(token) if token == "0123");
        };
        for bytes in [
            Vec::from(text),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            std::fs::write(&path, bytes).expect("written");
            check();
            remove(&path, "trireme").expect("removed");
            check();
            assert_eq!(load(&path)["clusters"][0]["cluster"]["disable-compression"], true);
        }
        std::fs::write(&path, format!("{text}users: []\n")).expect("written");
        assert!(
            remove(&path, "trireme").is_err(),
            "the second document would be lost"
        );
    }
}
