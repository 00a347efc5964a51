//! The folders and configuration files that `init` and `join` create on a machine.

use crate::cli::{self, Cli};
use crate::files;
use crate::pki::Names;
use crate::roles::cli::{Agent, AgentFolders, Command, Server, ServerRole};
use crate::roles::config_file;
use anyhow::{Context as _, bail, ensure};
use clap::{Args, CommandFactory as _, Parser as _, ValueEnum};
use std::path::{Path, PathBuf};

const SERVER_DATA: &str = "/var/lib/trireme-server";
const AGENT_DATA: &str = "/var/lib/trireme-agent";
const AGENT_RUN: &str = "/run/trireme-agent";

/// The folders of a machine. They are absolute, because units don't run in the user's folder.
#[derive(Debug, Clone, Args)]
pub struct Folders {
    /// Folder for keys, certificates and configuration
    #[arg(long, value_name = "FOLDER", default_value = "/etc/trireme", value_parser = absolute)]
    pub pki: PathBuf,
    /// Folder for the store
    #[arg(long, value_name = "FOLDER", default_value = SERVER_DATA, value_parser = absolute)]
    pub server_data: PathBuf,
    /// Folder for a node's persistent data: images, volumes, certificates
    #[arg(long, value_name = "FOLDER", default_value = AGENT_DATA, value_parser = absolute)]
    pub agent_data: PathBuf,
    /// Folder for sockets and the state of a node's runtime
    #[arg(long, value_name = "FOLDER", default_value = AGENT_RUN, value_parser = absolute)]
    pub agent_run: PathBuf,
}

fn absolute(path: &str) -> std::io::Result<PathBuf> {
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

    /// Name of its systemd unit.
    pub fn unit(self) -> String {
        format!("trireme-{}.service", self.role())
    }
}

impl Folders {
    pub fn config(&self, part: Part) -> PathBuf {
        config(&self.pki, part)
    }

    /// The administrator's kubeconfig.
    pub fn admin(&self) -> PathBuf {
        admin_conf(&self.pki)
    }

    pub fn agent(&self) -> AgentFolders {
        AgentFolders {
            data: self.agent_data.clone(),
            run: self.agent_run.clone(),
        }
    }

    /// The folders that the machine's configuration names.
    ///
    /// # Errors
    /// When a flag names another one.
    pub fn as_saved(&self, server: Option<&Server>, agent: Option<&Agent>) -> anyhow::Result<Self> {
        let choose = |flag: &str, given: &PathBuf, default: &str, saved: Option<&PathBuf>| {
            let saved = saved.unwrap_or(given);
            ensure!(
                given == saved || given == Path::new(default),
                "--{flag} is {}, but this machine uses {}",
                given.display(),
                saved.display()
            );
            Ok(saved.clone())
        };
        let (store, node) = (
            server.map(|server| &server.data),
            agent.map(|agent| &agent.folders),
        );
        Ok(Self {
            pki: self.pki.clone(),
            server_data: choose("server-data", &self.server_data, SERVER_DATA, store)?,
            agent_data: choose(
                "agent-data",
                &self.agent_data,
                AGENT_DATA,
                node.map(|node| &node.data),
            )?,
            agent_run: choose(
                "agent-run",
                &self.agent_run,
                AGENT_RUN,
                node.map(|node| &node.run),
            )?,
        })
    }

    /// The parts that were set up here, in the order in which they are started.
    pub fn parts(&self) -> Vec<Part> {
        let mut parts = vec![Part::Server, Part::Agent];
        parts.retain(|part| self.config(*part).exists());
        parts
    }

    /// # Errors
    /// When there is none, or it can't be used.
    pub fn server(&self) -> anyhow::Result<Server> {
        let file = self.config(Part::Server);
        ensure!(
            file.exists(),
            "this machine isn't a server of a cluster: {} doesn't exist",
            file.display()
        );
        server_of(&files::read(&file)?).with_context(|| format!("in {}", file.display()))
    }

    /// # Errors
    /// When there is none, or it can't be used.
    pub fn node(&self) -> anyhow::Result<Agent> {
        let file = self.config(Part::Agent);
        agent_of(&files::read(&file)?).with_context(|| format!("in {}", file.display()))
    }

    /// # Errors
    /// When the folder can't be written.
    pub fn write(&self, part: Part, options: &impl serde::Serialize) -> anyhow::Result<()> {
        write_config(&self.pki, part, options)
    }
}

/// The configuration file of a part, beside the keys.
pub fn config(pki: &Path, part: Part) -> PathBuf {
    pki.join(format!("{}.yaml", part.role()))
}

/// The administrator's kubeconfig, beside the keys.
pub fn admin_conf(pki: &Path) -> PathBuf {
    pki.join("admin.conf")
}

/// The file that exists while this server's member leaves because the store moves.
pub fn moving(pki: &Path) -> PathBuf {
    pki.join("store-moves")
}

/// # Errors
/// When the folder can't be written.
pub fn write_config(pki: &Path, part: Part, options: &impl serde::Serialize) -> anyhow::Result<()> {
    let text = format!(
        "# Configuration of `trireme {0}`: its flags, as `trireme {0} --help` lists them.\n{1}",
        part.role(),
        yaml::to_string(options)?
    );
    files::write(&config(pki, part), text.as_bytes(), files::SECRET)
}

/// What the certificates of a new server name: also the machine, as with kubeadm.
///
/// # Errors
/// When the range of Services has no address.
pub fn names(server: &Server) -> anyhow::Result<Names> {
    let mut names = server.names()?;
    if check_name(&server.name).is_ok() && !names.own.contains(&server.name) {
        names.own.push(server.name.clone());
    }
    Ok(names)
}

/// A server's flags from its configuration file.
///
/// # Errors
/// When it has a key that is no flag, or lacks one.
pub fn server_of(text: &str) -> anyhow::Result<Server> {
    match role_of("server", text)? {
        Command::Server(ServerRole::Run(server)) => Ok(*server),
        _ => bail!("this isn't a server's configuration"),
    }
}

/// An agent's flags from its configuration file.
///
/// # Errors
/// When it has a key that is no flag, or lacks one.
pub fn agent_of(text: &str) -> anyhow::Result<Agent> {
    match role_of("agent", text)? {
        Command::Agent(agent) => Ok(agent),
        _ => bail!("this isn't an agent's configuration"),
    }
}

fn role_of(role: &str, text: &str) -> anyhow::Result<Command> {
    let program = Cli::command();
    let command = program.find_subcommand(role).context("a role has a command")?;
    let flags = config_file::flags(command, text, |_| false)?;
    let words = ["trireme", role].map(str::to_owned).into_iter().chain(flags);
    match Cli::try_parse_from(words)?.command {
        cli::Command::Role(command) => Ok(command),
        _ => bail!("{role} isn't a role"),
    }
}

/// The machine's host name, which is the default name of its node.
///
/// # Errors
/// When it has none.
pub fn host_name() -> anyhow::Result<String> {
    let name = files::read(Path::new("/proc/sys/kernel/hostname"))?;
    let name = name.trim().to_lowercase();
    if name.is_empty() || name == "(none)" || name == "localhost" {
        bail!("this machine has no usable host name; choose a name with --name");
    }
    Ok(name)
}

/// Names of machines are names of nodes (RFC 1123).
///
/// # Errors
/// When it isn't one.
pub fn check_name(name: &str) -> anyhow::Result<()> {
    let good = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    if name.len() > 253 || !name.split('.').all(good) {
        bail!(
            "{name:?} isn't a valid node name: use a-z, 0-9, `-` and `.`, or choose another one with --name"
        );
    }
    Ok(())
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
