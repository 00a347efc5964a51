//! The directories and configuration files that `init` and `join` create on a machine.

use anyhow::bail;
use clap::{Args, ValueEnum};
use kuberules::names::{SUBDOMAIN_MAX, is_dns1123_label};
use serde::Serialize;
use std::path::{Path, PathBuf};
use trireme_host::files;

pub(crate) const SERVER_DATA: &str = "/var/lib/trireme-server";
pub(crate) const AGENT_DATA: &str = "/var/lib/trireme-agent";
pub(crate) const AGENT_RUN: &str = "/run/trireme-agent";

/// The directories of a machine. They are absolute, because units don't run in the user's directory.
#[derive(Debug, Clone, Args)]
pub struct Directories {
    /// Directory for keys, certificates and configuration
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/trireme", value_parser = absolute)]
    pub pki: PathBuf,
    /// Directory for the store
    #[arg(long, value_name = "DIRECTORY", default_value = SERVER_DATA, value_parser = absolute)]
    pub server_data: PathBuf,
    /// Directory for a node's persistent data: images, volumes, certificates
    #[arg(long, value_name = "DIRECTORY", default_value = AGENT_DATA, value_parser = absolute)]
    pub agent_data: PathBuf,
    /// Directory for sockets and the state of a node's runtime
    #[arg(long, value_name = "DIRECTORY", default_value = AGENT_RUN, value_parser = absolute)]
    pub agent_run: PathBuf,
}

/// Makes a path absolute. The path is saved for a systemd unit, which runs in a different working directory.
pub(crate) fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

/// The parts of a machine; each is a process or systemd unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// API server, scheduler, controllers, and a member of the store; or the member alone.
    Server,
    Agent,
}

impl Part {
    pub fn role(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
        }
    }

    /// Returns the name of the systemd unit that runs this part (the server or the agent).
    pub fn unit(self) -> String {
        format!("trireme-{}.service", self.role())
    }
}

impl Directories {
    pub fn config(&self, part: Part) -> PathBuf {
        config(&self.pki, part)
    }

    /// Returns the path of the administrator's kubeconfig.
    pub fn admin(&self) -> PathBuf {
        admin_conf(&self.pki)
    }

    pub fn agent(&self) -> AgentDirectories {
        AgentDirectories {
            data: self.agent_data.clone(),
            run: self.agent_run.clone(),
        }
    }

    /// Returns which of the server and the agent are configured on this machine, in start order.
    pub fn parts(&self) -> Vec<Part> {
        let mut parts = vec![Part::Server, Part::Agent];
        parts.retain(|part| self.config(*part).exists());
        parts
    }

    /// Writes the server's or the agent's configuration file.
    pub fn write(&self, part: Part, options: &impl Serialize) -> anyhow::Result<()> {
        write_config(&self.pki, part, options)
    }
}

/// Returns the path of the server's or the agent's configuration file in the PKI directory.
pub fn config(pki: &Path, part: Part) -> PathBuf {
    pki.join(format!("{}.yaml", part.role()))
}

/// Returns the path of the administrator's kubeconfig in the PKI directory.
pub fn admin_conf(pki: &Path) -> PathBuf {
    pki.join("admin.conf")
}

/// Returns the path of a marker file. The file exists while this server's store member is being removed
/// because the store is migrating to dedicated machines.
pub fn moving(pki: &Path) -> PathBuf {
    pki.join("store-moves")
}

/// Writes the server's or the agent's configuration file to the PKI directory.
pub fn write_config(pki: &Path, part: Part, options: &impl Serialize) -> anyhow::Result<()> {
    let text = format!(
        "# Configuration of `trireme run {0}`: its flags, as `trireme run {0} --help` lists them.\n{1}",
        part.role(),
        yaml::to_string(options)?
    );
    files::write(&config(pki, part), text.as_bytes(), files::SECRET)
}

/// Returns the machine's host name, which is the default name of its node.
///
/// # Errors
/// Fails if the machine has no usable host name.
pub fn host_name() -> anyhow::Result<String> {
    let name = files::read(Path::new("/proc/sys/kernel/hostname"))?;
    let name = name.trim().to_lowercase();
    if name.is_empty() || name == "(none)" || name == "localhost" {
        bail!("this machine has no usable host name; choose a name with --name");
    }
    Ok(name)
}

/// Checks that a machine name is a valid node name (RFC 1123).
pub fn check_name(name: &str) -> anyhow::Result<()> {
    if name.len() > SUBDOMAIN_MAX || !name.split('.').all(is_dns1123_label) {
        bail!(
            "{name:?} isn't a valid node name: use a-z, 0-9, `-` and `.`, or choose another one with --name"
        );
    }
    Ok(())
}

/// The directories of an agent.
#[derive(Debug, Clone, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AgentDirectories {
    /// Directory for persistent data: images, volumes, certificates
    #[arg(long, value_name = "DIRECTORY", default_value = AGENT_DATA)]
    pub data: PathBuf,
    /// Directory for sockets and the state of the container runtime
    #[arg(long, value_name = "DIRECTORY", default_value = AGENT_RUN)]
    pub run: PathBuf,
}

#[cfg(test)]
mod tests {
    use super::check_name;

    #[test]
    fn names_that_no_node_can_have_are_refused() {
        for name in ["", "A", "a_b", "-a", "a-", "a..b"] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert!(check_name("m1.example.com").is_ok());
    }
}
