//! `trireme upgrade` on a machine made by `init` or `join`.
//!
//! The program is replaced on disk and each part is stopped gracefully; systemd, or the command in the foreground, starts it
//! again with the new program. Servers and store members take turns through a record in the store, and each one waits until
//! the others can do without it. Nodes need no turns, because their pods keep running.

use super::can_spare;
use crate::api;
use crate::files;
use crate::founding::cli::Target;
use crate::founding::machine::{Part, admin_conf, config, host_name, server_of};
use crate::founding::members::{self, CLIENT_PORT, Members};
use crate::founding::node_is_ready;
use crate::local::process::Identity;
use crate::operations::access::Access;
use crate::operations::overview::{self, Overview};
use crate::pki::Pki;
use crate::roles::cli::Server;
use crate::steps::{Steps, Waiting};
use crate::store::Notes;
use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;

/// How long a restarted part may take to become ready.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long to wait for a healthy cluster, or for the upgrades of other machines.
const TURN: Duration = Duration::from_secs(1800);
/// Key of the record about the machine that is being upgraded.
const TURNS: &str = "/registry/trireme/upgrade";
/// A turn that lasts longer was interrupted.
const TURN_SECONDS: i64 = 900;
/// Port of an agent's endpoints.
const AGENT_PORT: u16 = 10250;

/// The machine that is being upgraded, and the end of its turn in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Turn {
    holder: String,
    until: i64,
}

/// A running part of this machine.
struct Running {
    part: Part,
    identity: Identity,
    program: PathBuf,
}

/// Installs `program` on this machine and restarts everything with it.
///
/// # Errors
/// When nothing runs here, or a part doesn't get ready.
pub async fn upgrade(pki: &Path, program: &Path) -> anyhow::Result<()> {
    let (env, name) = (Env::production(), host_name()?);
    let parts: Vec<Running> = [Part::Server, Part::Agent]
        .into_iter()
        .filter_map(|part| running(part, pki))
        .collect();
    if parts.is_empty() {
        bail!("nothing that uses {} is running on this machine", pki.display());
    }
    let steps = Steps::begin(&format!("upgrading {name}:"));
    for part in &parts {
        let restarting = |what| steps.step(what, restart(&env, part, pki));
        match part.part {
            Part::Agent => {
                install(program, &part.program)?;
                restarting("upgrading its agent").await?;
            }
            Part::Server => {
                let server = server_of(&files::read(&config(pki, Part::Server))?)?;
                let notes = Notes::new(&env, &server)?;
                let waiting = until(TURN, async || take_turn(&notes, &name).await);
                steps.step("waiting for this machine's turn", waiting).await?;
                let waiting = until(TURN, async || {
                    let overview = overview(&env, &server).await?;
                    can_spare(&overview, &server.address.to_string()).map_err(anyhow::Error::msg)
                });
                steps
                    .step("waiting until the other servers can do without this one", waiting)
                    .await?;
                install(program, &part.program)?;
                let done = restarting("upgrading its server").await;
                // If this fails, the turn expires.
                let _ends = notes.remove(TURNS, false).await;
                done?;
            }
        }
    }
    steps.finish("this machine runs the new release");
    Ok(())
}

/// The state of the cluster, as far as this machine may see it: a store member sees only the other members.
async fn overview(env: &Env, server: &Server) -> anyhow::Result<Overview> {
    let pki = &server.keys.pki;
    if !server.store_only {
        let target = Target {
            profile: None,
            kubeconfig: Some(admin_conf(pki)),
            pki: pki.clone(),
        };
        let overview = Overview::of(&Access::open(&target)?, &[]).await;
        ensure!(!overview.servers.is_empty(), "no API server answers");
        return Ok(overview);
    }
    let known = members::known(pki)?;
    let members = Members::new(env, &Pki::new(pki), server.store_endpoints(&known))?;
    Ok(Overview {
        store: overview::store(&members, known).await,
        ..Overview::default()
    })
}

/// Stops the part and waits until its next process is ready.
async fn restart(env: &Env, part: &Running, pki: &Path) -> anyhow::Result<()> {
    part.identity.signal(Signal::TERM);
    until(PATIENCE, async || match running(part.part, pki) {
        Some(new) if new.identity != part.identity => Ok(()),
        _ => bail!("it wasn't started again; is `trireme init` or `trireme join` still running?"),
    })
    .await?;
    until(PATIENCE, async || is_ready(env, part.part, pki).await).await
}

async fn is_ready(env: &Env, part: Part, pki: &Path) -> anyhow::Result<()> {
    let text = files::read(&config(pki, part))?;
    if part == Part::Agent {
        let agent = crate::founding::machine::agent_of(&text)?;
        // Served once the agent has found its pods again.
        let address = std::net::SocketAddr::new(agent.address, AGENT_PORT).to_string();
        env.net
            .connect(&address)
            .await
            .context("the agent doesn't serve yet")?;
        return node_is_ready(env, &agent).await;
    }
    let (server, keys) = (server_of(&text)?, Pki::new(pki));
    if server.store_only {
        let endpoint = format!("{}:{CLIENT_PORT}", server.address);
        let status = Members::new(env, &keys, vec![endpoint.clone()])?
            .status(&endpoint)
            .await?;
        ensure!(status.leader != 0, "it has no leader");
        return Ok(());
    }
    api::ready(&api::of_server(env, &server)?).await
}

/// Replaces the file by renaming, so that running processes keep the old one.
fn install(program: &Path, installed: &Path) -> anyhow::Result<()> {
    if program == installed {
        return Ok(());
    }
    let mut fresh = installed.as_os_str().to_owned();
    fresh.push(".new");
    std::fs::copy(program, &fresh)
        .and_then(|_| std::fs::rename(&fresh, installed))
        .with_context(|| format!("installing {}", installed.display()))
}

/// The process that `init` or `join` started for a part with this folder of keys. If machines are namespaces, processes of
/// other machines are visible too, with other folders.
fn running(part: Part, pki: &Path) -> Option<Running> {
    let config = config(pki, part);
    let config = config.to_string_lossy();
    let here = std::fs::read_link("/proc/self/ns/mnt").ok()?;
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.find_map(|pid| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        let words: Vec<&str> = line.trim_end_matches('\0').split('\0').collect();
        let ours = words.get(1..) == Some(&[part.role(), "--config", &*config][..]);
        if !ours || std::fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()? != here {
            return None;
        }
        Some(Running {
            part,
            identity: Identity::of(pid)?,
            program: PathBuf::from(words[0]),
        })
    })
}

/// Records that this machine is being upgraded; fails while another one is.
async fn take_turn(notes: &Notes, name: &str) -> anyhow::Result<()> {
    let now = Timestamp::now().as_second();
    let present = notes.read::<Turn>(TURNS).await?;
    if let Some(note) = &present {
        let turn = &note.content;
        ensure!(
            turn.holder == name || turn.until < now,
            "{} is being upgraded",
            turn.holder
        );
    }
    let turn = Turn {
        holder: name.to_owned(),
        until: now + TURN_SECONDS,
    };
    let revision = present.map_or(0, |note| note.revision);
    ensure!(
        notes.replace(TURNS, revision, &turn).await?,
        "another machine took its turn first"
    );
    Ok(())
}

/// Repeats `attempt` until it succeeds, and reports what it waits for.
async fn until(
    patience: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut waiting = Waiting::new(patience);
    while let Err(reason) = attempt().await {
        waiting.because(&format!("{reason:#}")).await?;
    }
    Ok(())
}
