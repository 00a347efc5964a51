//! The machine's CNI directories, which the agent shares with other runtimes and with the
//! installers of plugins.
//!
//! - The built-in network doesn't move into a directory that has another network. One would hide the other.
//! - After a boot, the network's configuration is hidden until the routes to other pods are there.
//!   A pod's packets would otherwise take the default route, unencrypted.
//! - The directories are never removed, because a containerd that watches them would stop.

use super::cni::{self, CNI_FILE, HIDDEN_FILE};
use crate::config::{NetworkPlugin, NodeAgentConfig};
use crate::programs::launcher::{launcher_in, write_launcher};
use crate::programs::{Need, PROGRAMS, Program};
use rustix::fs::{Access, access};
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug, thiserror::Error)]
enum SharingError {
    #[error("{} describes another network; move it away and restart the agent", .0.display())]
    Taken(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Prepares the directories for the agent's containerd.
/// If the built-in network can't share them, it gets private ones.
pub fn prepare(config: &mut NodeAgentConfig) -> io::Result<()> {
    if let Some(plugin) = &config.network_plugin {
        // The node may have had the built-in network before.
        cni::remove_configuration(&plugin.conf_dir, &config.node_name)?;
        write_launchers(&plugin.bin_dir)?;
    } else if let Some(shared) = &config.containerd.shared_cni
        && let Err(error) = share(shared, config)
    {
        tracing::warn!(%error, "failed to use the machine's CNI directories, so no plugin can be chained");
        config.containerd.shared_cni = None;
    }
    fs::create_dir_all(config.cni_conf_dir())
}

/// Removes the node's configuration and the launchers.
pub fn clear(shared: &NetworkPlugin, node_name: &str) -> io::Result<()> {
    cni::remove_configuration(&shared.conf_dir, node_name)?;
    let files = plugins().map(|plugin| shared.bin_dir.join(plugin.name));
    files
        .filter(|file| launcher_in(file).is_some())
        .try_for_each(|file| disk::remove_file(&file))
}

fn share(shared: &NetworkPlugin, config: &NodeAgentConfig) -> Result<(), SharingError> {
    let [own, hidden] = [CNI_FILE, HIDDEN_FILE].map(|name| shared.conf_dir.join(name));
    fs::create_dir_all(&shared.conf_dir)?;
    match disk::read(&own)?.map(|content| cni::name_in(&content)) {
        Some(Some(name)) if name != cni::network_name(&config.node_name) => {
            return Err(SharingError::Taken(own));
        }
        Some(Some(_)) if !cni::leases_dir(config).exists() => disk::rename(&own, &hidden)?,
        // Whoever has come later, such as Multus, knows of this network.
        Some(_) => {}
        None if hidden.exists() => {}
        None => {
            for entry in fs::read_dir(&shared.conf_dir)? {
                let path = entry?.path();
                if cni::is_configuration(&path.to_string_lossy()) {
                    return Err(SharingError::Taken(path));
                }
            }
        }
    }
    access(&shared.conf_dir, Access::WRITE_OK).map_err(io::Error::from)?;
    write_launchers(&shared.bin_dir)?;
    // This fails on a mount with `noexec`.
    Ok(access(shared.bin_dir.join("ptp"), Access::EXEC_OK).map_err(io::Error::from)?)
}

pub(super) fn write_launchers(bin_dir: &Path) -> io::Result<()> {
    fs::create_dir_all(bin_dir)?;
    for plugin in plugins() {
        if let Some(installed) = plugin.find() {
            write_launcher(&bin_dir.join(plugin.name), &installed)?;
        }
    }
    Ok(())
}

fn plugins() -> impl Iterator<Item = &'static Program> {
    PROGRAMS.iter().filter(|program| program.need == Need::Plugin)
}

#[cfg(test)]
mod tests {
    use super::{CNI_FILE, NetworkPlugin, NodeAgentConfig, Path, clear, fs, prepare, write_launcher};

    fn both(dir: &Path) -> NetworkPlugin {
        NetworkPlugin {
            conf_dir: dir.to_owned(),
            bin_dir: dir.to_owned(),
        }
    }

    #[test]
    fn a_directory_with_another_network_is_left_alone() {
        for (files, is_shared) in [
            (&[("notes", "")][..], true),
            (&[("10-flannel.conflist", "cbr0")], false),
            (&[("87-podman.conflist", "podman")], false),
            (&[(CNI_FILE, "trireme-b")], false),
            (&[(CNI_FILE, "trireme-a"), ("00-multus.conf", "multus")], true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            write_launcher(&dir.join("ptp"), "/bin/true".as_ref()).unwrap();
            for (file, name) in files {
                fs::write(dir.join(file), format!(r#"{{"name": "{name}"}}"#)).unwrap();
            }
            let mut config = NodeAgentConfig::new("a", [10, 0, 0, 1].into(), dir.into(), dir.into());
            config.containerd.shared_cni = Some(both(dir));
            for _start in 0..2 {
                prepare(&mut config).unwrap();
            }
            assert!(!is_shared || !dir.join(CNI_FILE).exists(), "hidden after a boot");
            assert_eq!(config.cni_conf_dir() == dir, is_shared, "{files:?}");
            clear(&both(dir), "a").unwrap();
            assert!(!dir.join(super::HIDDEN_FILE).exists());
            for (file, name) in files {
                assert_eq!(dir.join(file).exists(), *name != "trireme-a", "{file}");
            }
        }
    }

    #[test]
    fn the_built_in_network_makes_way_for_a_plugin() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        fs::write(dir.join(CNI_FILE), r#"{"name": "trireme-a"}"#).unwrap();
        let mut config = NodeAgentConfig::new("a", [10, 0, 0, 1].into(), dir.into(), dir.into());
        config.network_plugin = Some(both(dir));
        prepare(&mut config).unwrap();
        assert!(!dir.join(CNI_FILE).exists());
    }

    #[test]
    fn only_launchers_are_replaced_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let ours = dir.path().join("bridge");
        let theirs = dir.path().join("portmap");
        fs::write(&theirs, "theirs").unwrap();
        for (path, installed) in [(&ours, "/old"), (&ours, "/new"), (&theirs, "/new")] {
            write_launcher(path, installed.as_ref()).unwrap();
        }
        assert!(fs::read(&ours).unwrap().starts_with(b"#!/new\n"));
        clear(&both(dir.path()), "a").unwrap();
        assert!(!ours.exists() && fs::read(theirs).unwrap() == b"theirs");
    }
}
