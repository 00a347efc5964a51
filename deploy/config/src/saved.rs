//! Reads the configuration files that `init` and `join` have saved on a machine.

use crate::config_file;
use crate::flags::{Agent, Cli, Command, Server};
use crate::machine::{AGENT_DATA, AGENT_RUN, Directories, Part, SERVER_DATA, check_name, config};
use crate::pki::Names;
use anyhow::{Context as _, bail, ensure};
use clap::{CommandFactory as _, Parser as _};
use std::path::{Path, PathBuf};
use trireme_host::files;

impl Directories {
    /// Returns the directories from the machine's saved configuration.
    ///
    /// # Errors
    /// Fails if a flag names a different directory.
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
        let store = server.map(|server| &server.data);
        let node = agent.map(|agent| &agent.directories);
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

    /// Reads the saved server configuration.
    pub fn server(&self) -> anyhow::Result<Server> {
        let file = self.config(Part::Server);
        ensure!(
            file.exists(),
            "this machine isn't a server of a cluster: {} doesn't exist",
            file.display()
        );
        read_server(&self.pki)
    }

    /// Reads the saved agent configuration.
    pub fn node(&self) -> anyhow::Result<Agent> {
        read_agent(&self.pki)
    }
}

/// Reads the server's configuration in the directory `pki`.
pub fn read_server(pki: &Path) -> anyhow::Result<Server> {
    let file = config(pki, Part::Server);
    server_of(&files::read(&file)?).with_context(|| format!("in {}", file.display()))
}

/// Reads the agent's configuration in the directory `pki`.
pub fn read_agent(pki: &Path) -> anyhow::Result<Agent> {
    let file = config(pki, Part::Agent);
    agent_of(&files::read(&file)?).with_context(|| format!("in {}", file.display()))
}

/// Returns the names for a new server's certificates. As with kubeadm, they include the machine's name.
///
/// # Errors
/// Fails if the Service CIDR has no usable address.
pub fn names(server: &Server) -> anyhow::Result<Names> {
    let mut names = server.names()?;
    if check_name(&server.name).is_ok() && !names.own.contains(&server.name) {
        names.own.push(server.name.clone());
    }
    Ok(names)
}

/// Parses a server's configuration file.
///
/// # Errors
/// Fails if the file has an unknown key or an invalid value, or lacks a required key.
pub fn server_of(text: &str) -> anyhow::Result<Server> {
    match role_of(Part::Server, text)? {
        Command::Server(server) => Ok(*server),
        _ => bail!("this isn't a server's configuration"),
    }
}

/// Parses an agent's configuration file.
///
/// # Errors
/// Fails if the file has an unknown key or an invalid value, or lacks a required key.
pub fn agent_of(text: &str) -> anyhow::Result<Agent> {
    match role_of(Part::Agent, text)? {
        Command::Agent(agent) => Ok(agent),
        _ => bail!("this isn't an agent's configuration"),
    }
}

fn role_of(part: Part, text: &str) -> anyhow::Result<Command> {
    let flags = config_file::flags(&role(part), text, |_| false)?;
    let words = ["trireme", part.role()]
        .map(str::to_owned)
        .into_iter()
        .chain(flags);
    Ok(Cli::try_parse_from(words)?.command)
}

/// Returns the command whose flags are the keys of the part's configuration file.
pub fn role(part: Part) -> clap::Command {
    let role = Cli::command().find_subcommand(part.role()).cloned();
    role.expect("each part is a command")
}

/// Like [`read_server`], but returns `None` if the machine has no server.
pub fn saved_server(pki: &Path) -> anyhow::Result<Option<Server>> {
    let exists = config(pki, Part::Server).try_exists();
    let exists = exists.with_context(|| format!("failed to read {}", pki.display()))?;
    exists.then(|| read_server(pki)).transpose()
}
