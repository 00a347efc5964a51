//! Writes and removes the kubeconfig context of a local cluster.
//!
//! The file keeps its owner, mode, links, other entries and comments. A file in JSON or with anchors may lose
//! its layout, and renamed entries their comments. A server's own `admin.conf` is refused.

use crate::profile;
use std::path::Path;
use trireme_client::advice::Names;
use trireme_config::kubeconfig::{self, Destination, Source};
use trireme_config::machine::{self, Part};
use trireme_config::pki::{Holder, Pki};
use trireme_machines::cli::Cluster;

/// Makes a cluster of any driver the current context of the user's kubeconfig.
pub fn write(name: &str, server: &str, pki: &Pki) -> anyhow::Result<()> {
    let entry = kubeconfig::Entry {
        name: &profile::context(name),
        server,
        ca_pem: &pki.ca()?,
        identity: &pki.identity(Holder::Admin)?,
    };
    refuse_server_file(pki)?;
    for path in kubeconfig::paths()? {
        if let Some(renamed) = kubeconfig::rename_conflicting(&path, &entry)? {
            eprintln!(
                "the context `{}` in {} was another cluster's, and is now called `{renamed}`",
                entry.name,
                path.display()
            );
        }
        kubeconfig::add(&path, &entry)?;
    }
    Ok(())
}

/// Replaces the CA and the certificate of the cluster's context, without selecting it. Returns whether it has changed.
pub fn renew(name: &str, server: &str, pki: &Pki) -> anyhow::Result<bool> {
    let entry = kubeconfig::Entry {
        name: &profile::context(name),
        server,
        ca_pem: &pki.ca()?,
        identity: &pki.identity(Holder::Admin)?,
    };
    let mut is_renewed = false;
    for path in kubeconfig::paths()? {
        if kubeconfig::read_context(&path, entry.name).is_ok_and(|found| found.server == server) {
            let before = std::fs::read(&path)?;
            kubeconfig::replace(&path, &entry)?;
            is_renewed |= std::fs::read(&path)? != before;
        }
    }
    Ok(is_renewed)
}

/// Fails if the context of the cluster with these keys would go into a server's own kubeconfig.
pub fn refuse_server_file(pki: &Pki) -> anyhow::Result<()> {
    // A new cluster has no CA yet.
    let ca_pem = pki.ca().unwrap_or_default();
    for path in kubeconfig::paths()? {
        anyhow::ensure!(
            !is_of_a_server(&path, &ca_pem),
            "{} is the kubeconfig of this machine's server, and stays as it is; set KUBECONFIG to another file, \
             and repeat the command",
            path.display()
        );
    }
    Ok(())
}

/// Whether this is the `admin.conf` of another cluster's server. Commands such as `remove` use its
/// current context.
fn is_of_a_server(path: &Path, ca_pem: &str) -> bool {
    let file = path.canonicalize().unwrap_or_default();
    file.parent().is_some_and(|pki| {
        file == machine::admin_conf(pki)
            && machine::config(pki, Part::Server).exists()
            && !Pki::new(pki).ca().is_ok_and(|ca| ca == ca_pem)
    })
}

/// Tells whether a context leads to the local cluster with this name, whatever its driver.
pub type IsAt = fn(&str, &Destination) -> bool;

/// Removes the cluster's context. Root's and a user's cluster may have the same name, so one that leads
/// elsewhere stays.
pub fn remove(name: &str, server: &str, pki: &Pki, is_at: IsAt) -> anyhow::Result<()> {
    let context = profile::context(name);
    for path in kubeconfig::paths()? {
        if !is_of_another(&path, name, server, pki) && kubeconfig::remove(&path, &context)? {
            println!("  {}", without_current(&path, &context, is_at));
            // kubectl takes the first current context of all its files.
            if path == kubeconfig::path()?
                && let Ok(Some(next)) = Source::default().destination()
            {
                eprintln!(
                    "warning: kubectl now uses the context `{}`, which another file of KUBECONFIG selects",
                    next.context
                );
            }
        }
    }
    Ok(())
}

/// Says that a kubeconfig has lost its current context, and how to select another one. It suggests only a context
/// that `is_at` the local cluster of its name. None is selected, because the next command may be meant for the old one.
fn without_current(path: &Path, removed: &str, is_at: impl Fn(&str, &Destination) -> bool) -> String {
    let leads_to_local = |context: &String| {
        let source = Source {
            file: Some(path.to_owned()),
            context: Some(context.clone()),
        };
        let found = profile::name_in_context(context).zip(source.destination().ok().flatten());
        found.is_some_and(|(name, destination)| is_at(name, &destination))
    };
    let others = kubeconfig::contexts(path).unwrap_or_default();
    let advice = match others.iter().find(|context| leads_to_local(context)) {
        Some(other) => format!("; `kubectl config use-context {other}` selects another local cluster"),
        None if others.is_empty() => String::new(),
        None => "; `kubectl config get-contexts` lists the others".to_owned(),
    };
    format!(
        "removed the context `{removed}`, so {} has no current context{advice}",
        path.display()
    )
}

/// Fails if the context with the cluster's name leads to another cluster.
pub fn ensure_own(name: &str, server: &str, pki: &Pki) -> anyhow::Result<()> {
    anyhow::ensure!(
        !is_of_another(&kubeconfig::path()?, name, server, pki),
        taken(name)
    );
    Ok(())
}

/// Whether a context leads to the cluster with this address and these keys.
pub fn leads_to(destination: &Destination, server: &str, pki: &Pki) -> bool {
    destination.server == server && destination.trusts(&pki.ca().unwrap_or_default())
}

/// Whether an address is in the network of root's local clusters.
pub fn is_local(server: &str) -> bool {
    server.starts_with("10.200.")
}

/// Whether root has a cluster with this name, even a damaged one.
/// A user knows root's clusters only by their kubeconfig entries.
pub fn is_of_root(name: &str) -> bool {
    let entry = || kubeconfig::read_context(&kubeconfig::path()?, &profile::context(name));
    if profile::is_hidden(name) {
        entry().is_ok_and(|entry| is_local(&entry.server))
    } else {
        profile::check_name(name).is_ok() && !matches!(profile::Profile::load(name), Ok(None))
    }
}

/// Returns the names of the clusters whose contexts in this kubeconfig lead into root's network.
pub fn clusters_of_root(path: &Path) -> anyhow::Result<Vec<String>> {
    let contexts = kubeconfig::contexts(path)?;
    let local_contexts = contexts
        .iter()
        .filter(|context| kubeconfig::read_context(path, context).is_ok_and(|entry| is_local(&entry.server)));
    let names = local_contexts.filter_map(|context| profile::name_in_context(context));
    Ok(names
        .filter(|name| profile::check_name(name).is_ok())
        .map(str::to_owned)
        .collect::<Vec<_>>())
}

pub fn taken(name: &str) -> String {
    format!(
        "the context `{}` of your kubeconfig belongs to another cluster; `trireme profile update-context -p {name}` replaces it",
        profile::context(name)
    )
}

fn is_of_another(path: &Path, name: &str, server: &str, pki: &Pki) -> bool {
    kubeconfig::is_of_another(path, &profile::context(name), server, pki.ca().ok().as_deref())
}

/// Returns the flags with which this program and kubectl reach a cluster.
pub fn names(cluster: &Cluster) -> Names {
    Names {
        trireme: cluster.flags(),
        kubectl: match cluster {
            Cluster::Local(name) => Source::from_context(&profile::context(name)).flags(),
            Cluster::Any(source) => source.flags(),
        },
        is_local: matches!(cluster, Cluster::Local(_)),
    }
}

#[cfg(test)]
mod tests {
    use super::{clusters_of_root, is_local, is_of_a_server, kubeconfig, without_current};

    const CONFIG: &str = "\
current-context: trireme-ha
users: [{name: u, user: {token: t}}]
clusters:
- {name: first, cluster: {server: 'https://10.200.0.1:6443', certificate-authority-data: Y2E=}}
- {name: trireme-ha, cluster: {server: 'https://10.200.1.1:6443', certificate-authority-data: Y2E=}}
- {name: prod, cluster: {server: 'https://prod.invalid', certificate-authority-data: Y2E=}}
contexts:
- {name: trireme-prod, context: {cluster: prod, user: u}}
- {name: trireme, context: {cluster: first, user: u}}
- {name: trireme.replaced-1, context: {cluster: first, user: u}}
- {name: trireme-ha, context: {cluster: trireme-ha, user: u}}
";

    #[test]
    fn a_user_knows_the_clusters_of_root_by_their_contexts() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        assert!(clusters_of_root(&path).unwrap().is_empty());
        std::fs::write(&path, CONFIG).unwrap();
        assert_eq!(clusters_of_root(&path).unwrap(), ["trireme", "ha"]);
        std::fs::write(&path, "contexts: [").unwrap();
        assert!(clusters_of_root(&path).is_err());
    }

    #[test]
    fn a_deletion_selects_no_context_and_suggests_only_a_local_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(&path, CONFIG).unwrap();
        let advice = || {
            without_current(&path, "trireme-ha", |_, destination| {
                is_local(&destination.server)
            })
        };
        assert!(kubeconfig::remove(&path, "trireme-ha").unwrap());
        assert!(kubeconfig::read(&path).is_err());
        assert!(advice().contains("use-context trireme`"), "{}", advice());
        assert!(!kubeconfig::remove(&path, "trireme").unwrap());
        assert!(advice().contains("get-contexts"), "{}", advice());
    }

    #[test]
    fn the_kubeconfig_of_a_server_is_recognised_also_through_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| directory.path().join(name);
        std::fs::write(file("admin.conf"), "").unwrap();
        assert!(!is_of_a_server(&file("admin.conf"), "ca"), "a copy");
        std::fs::write(file("server.yaml"), "").unwrap();
        std::os::unix::fs::symlink(file("admin.conf"), file("config")).unwrap();
        assert!(is_of_a_server(&file("admin.conf"), "ca"));
        assert!(is_of_a_server(&file("config"), "ca"));
        assert!(!is_of_a_server(&file("missing"), "ca"));
    }
}
