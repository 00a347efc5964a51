//! Keeps the entry of another cluster that has our entry's name. A copy of a server's `admin.conf` and the
//! default local cluster both use the name `trireme`.

use super::Entry;
use kubeconfig_edit::is_typed;
use std::path::Path;
use trireme_host::yaml_edit;

/// Whether the cluster or the context `name` leads to another cluster.
pub fn is_of_another(path: &Path, name: &str, server: &str, ca_pem: Option<&str>) -> bool {
    // If the file can't be loaded, every change of it fails.
    yaml_edit::load(path, &is_typed).is_ok_and(|config| {
        kubeconfig_edit::is_of_another(&config, name, &format!("https://{server}"), ca_pem)
    })
}

/// Renames another cluster's entry that `ours` would replace, and returns its new name.
///
/// # Errors
/// Fails if the file can't be written.
pub fn rename_conflicting(path: &Path, ours: &Entry<'_>) -> anyhow::Result<Option<String>> {
    let mut renamed = None;
    if is_of_another(path, ours.name, ours.server, Some(ours.ca_pem)) {
        yaml_edit::change(path, &is_typed, |config| {
            renamed = kubeconfig_edit::set_aside(config, ours.name);
            Ok(())
        })?;
    }
    Ok(renamed)
}

#[cfg(test)]
mod tests {
    use super::rename_conflicting;
    use crate::kubeconfig::{Entry, add, read_context};
    use kubeclient::Credentials;
    use trireme_tls::Identity;

    const THEIRS: &str = "\
clusters:
- {name: trireme, cluster: {server: 'https://prod:6443', certificate-authority-data: cHJvZA==}}
users:
- {name: trireme, user: {token: secret}}
contexts:
- {name: trireme, context: {cluster: trireme, user: trireme}}
- {name: shop, context: {cluster: trireme, user: trireme, namespace: shop}}
";

    #[test]
    fn only_the_entry_of_another_cluster_is_renamed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(&path, THEIRS).unwrap();
        let identity = Identity {
            cert_pem: "cert".to_owned(),
            key_pem: "key".to_owned(),
        };
        for (server, ca_pem, expected) in [
            ("127.0.0.1:1", "a", Some("trireme.replaced-1")),
            ("127.0.0.1:2", "a", None),
            ("127.0.0.1:2", "b", None),
            ("127.0.0.1:3", "c", Some("trireme.replaced-2")),
        ] {
            let ours = Entry {
                name: "trireme",
                server,
                ca_pem,
                identity: &identity,
            };
            assert_eq!(rename_conflicting(&path, &ours).unwrap().as_deref(), expected);
            add(&path, &ours).unwrap();
        }
        for context in ["trireme.replaced-1", "shop"] {
            let access = read_context(&path, context).unwrap();
            assert_eq!(access.server, "prod:6443");
            std::assert_matches!(access.credentials, Credentials::Token(token) if token == "secret");
        }
    }
}
