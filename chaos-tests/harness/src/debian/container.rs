//! A running system container: the image's systemd in namespaces and cgroups of its own.
//!
//! Its root user keeps most capabilities, which containerd and runc need.
//! The container keeps a stock system from changing the host by accident. It is no security boundary.

use super::network::Network;
use crate::host::{Daemon, output};
use crate::switch::Namespace;
use crate::wait::until;
use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const BOOT: &str = include_str!("container.sh");
const CGROUPS: &str = "/sys/fs/cgroup";

/// Dropping it kills all its processes.
pub struct Container {
    /// The cgroups have its name.
    namespace: Namespace,
    cgroups: Vec<PathBuf>,
    init: Option<Daemon>,
}

impl Container {
    /// Boots `disk`, an ext4 image in the network's directory, with a link to the network's bridge.
    ///
    /// # Errors
    /// When its network or its cgroups can't be created.
    pub fn boot(network: &Network, name: &str, mac: &str, disk: &str) -> anyhow::Result<Self> {
        let id = format!("trireme-vm-{}-{name}", std::process::id());
        let mut container = Self {
            namespace: Namespace::create(&id)?,
            cgroups: Vec::new(),
            init: None,
        };
        network.switch.plug_in(name, &container.namespace, "ens1")?;
        container.namespace.ip(&format!("link set ens1 address {mac}"))?;
        let mut init = network.command("nsenter");
        init.arg(format!("--net=/run/netns/{id}"));
        init.args(["unshare", "--pid", "--mount", "--uts", "--ipc", "--kill-child"]);
        init.args(["sh", "-ec", BOOT, "sh", name, disk]);
        for (mount, parent) in hierarchies(&fs::read_to_string("/proc/self/cgroup")?) {
            // A host with cgroup v1 needn't have mounted all its hierarchies.
            if parent.exists() {
                let cgroup = parent.join(&id);
                fs::create_dir(&cgroup).with_context(|| format!("failed to create {}", cgroup.display()))?;
                init.arg(mount).arg(&cgroup);
                container.cgroups.push(cgroup);
            }
        }
        container.init = Some(network.spawn(&mut init, &format!("{name}.console"))?);
        Ok(container)
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        self.init = None;
        // The port must be free for the next boot, and the kernel removes a namespace only later.
        let unplugged = self.namespace.ip("link delete ens1");
        for cgroup in &self.cgroups {
            until("the container's processes have ended", || {
                output(Command::new("find").arg(cgroup).args(["-type", "d", "-delete"]))
            })?;
        }
        unplugged
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            eprintln!(
                "failed to remove the container {}: {error:#}",
                self.namespace.name()
            );
        }
    }
}

/// Returns the mount point of each hierarchy in `own`, the text of `/proc/self/cgroup`, with the parent for a
/// container's cgroup.
fn hierarchies(own: &str) -> Vec<(PathBuf, PathBuf)> {
    let root = Path::new(CGROUPS);
    if own.lines().all(|line| line.starts_with("0::")) {
        // In cgroup v2, only the root can have both processes and children with controllers.
        return vec![(root.to_owned(), root.to_owned())];
    }
    let hierarchy = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let mount = root.join(match controllers {
            "" => "unified",
            named => named.trim_start_matches("name="),
        });
        Some((mount.clone(), mount.join(path)))
    };
    own.lines().filter_map(hierarchy).collect()
}

#[cfg(test)]
mod tests {
    use super::{CGROUPS, hierarchies};
    use std::path::Path;

    #[test]
    fn a_container_gets_a_cgroup_in_each_hierarchy() {
        let pair = |mount, parent| (Path::new(CGROUPS).join(mount), Path::new(CGROUPS).join(parent));
        assert_eq!(hierarchies("0::/user.slice/session-1.scope\n"), [pair("", "")]);
        assert_eq!(
            hierarchies("3:name=systemd:/\n2:cpu,cpuacct:/job\n0::/\n"),
            [
                pair("systemd", "systemd"),
                pair("cpu,cpuacct", "cpu,cpuacct/job"),
                pair("unified", "unified"),
            ]
        );
    }
}
