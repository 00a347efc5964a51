//! Keeps the entry of another cluster that has our entry's name. A copy of a server's `admin.conf` and the
//! default local cluster both use the name `trireme`.

use super::{Entry, Mapping, TYPED_KEYS, change};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::path::Path;
use trireme_host::yaml_edit;

const LISTS: [&str; 3] = ["clusters", "users", "contexts"];

/// Whether the cluster or the context `name` leads to another cluster. Ours may get another port or another
/// CA, but not both between two writes of its entry.
pub fn is_of_another(path: &Path, name: &str, server: &str, ca_pem: Option<&str>) -> bool {
    let Ok(config) = yaml_edit::load(path, &|key| TYPED_KEYS.contains(&key)) else {
        // Every change of such a file fails.
        return false;
    };
    let url = format!("https://{server}");
    let ca = ca_pem.map(|pem| STANDARD.encode(pem));
    let of_context = find(&config, "contexts", name).and_then(|entry| entry["context"]["cluster"].as_str());
    let names = [name].into_iter().chain(of_context);
    names
        .filter_map(|name| find(&config, "clusters", name))
        .any(|entry| {
            let cluster = &entry["cluster"];
            cluster["server"] != url
                && ca
                    .as_ref()
                    .is_none_or(|ca| cluster["certificate-authority-data"] != *ca)
        })
}

/// Renames another cluster's entry that `ours` would replace, and returns its new name.
///
/// # Errors
/// Fails if the file can't be written.
pub fn rename_conflicting(path: &Path, ours: &Entry<'_>) -> anyhow::Result<Option<String>> {
    let mut renamed = None;
    if is_of_another(path, ours.name, ours.server, Some(ours.ca_pem)) {
        change(path, |config| {
            renamed = (1..u32::MAX)
                .map(|number| format!("{}.replaced-{number}", ours.name))
                .find(|name| LISTS.iter().all(|list| find(config, list, name).is_none()));
            if let Some(name) = &renamed {
                rename(config, ours.name, name);
            }
            Ok(())
        })?;
    }
    Ok(renamed)
}

fn find<'a>(config: &'a Mapping, list: &str, name: &str) -> Option<&'a Value> {
    config
        .get(list)?
        .as_array()?
        .iter()
        .find(|entry| entry["name"] == *name)
}

fn rename(config: &mut Mapping, old: &str, new: &str) {
    let replace = |value: Option<&mut Value>| {
        if let Some(value) = value.filter(|value| value.as_str() == Some(old)) {
            *value = new.into();
        }
    };
    replace(config.get_mut("current-context"));
    for list in LISTS {
        for entry in config
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            for pointer in ["/name", "/context/cluster", "/context/user"] {
                replace(entry.pointer_mut(pointer));
            }
        }
    }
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
            assert!(matches!(access.credentials, Credentials::Token(token) if token == "secret"));
        }
    }
}
