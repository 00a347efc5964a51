//! Handles `init` or `join` on a machine that is already set up: applies changed flags, or rejects them.
//!
//! Nothing is changed until all flags have been checked. The configuration is written last, so running the
//! command again after an interruption finds the same changes.

use crate::cli::Machine;
use crate::doctor::{self, Subject};
use crate::given_flags::{Applied, GivenFlags};
use crate::{address, processes};
use anyhow::{Context as _, bail, ensure};
use std::net::IpAddr;
use support::Env;
use trireme_config::check;
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{CLIENT_PORT, Members};
use trireme_config::pki::Pki;
use trireme_config::saved::{agent_of, server_of};
use trireme_host::{files, ip, yaml_edit};

/// The server's or the agent's configuration before and after the flags are applied.
struct Changed<T> {
    before: T,
    after: T,
    applied: Applied,
}

/// Applies `given` to the machine's configuration.
/// Returns the server's former configuration, if it can return to that.
///
/// # Errors
/// Fails if a flag can't be applied, or the machine couldn't run with it.
pub async fn apply(env: &Env, machine: &Machine, given: &GivenFlags) -> anyhow::Result<Option<String>> {
    let directories = &machine.directories;
    if let Some(running) = processes::supervisor(&directories.pki) {
        bail!(
            "this machine is already being run by process {}; stop that first",
            running.identity.pid
        );
    }
    ensure!(
        !(machine.no_node && directories.config(Part::Agent).exists()),
        "--no-node: this machine has a node. `kubectl drain` keeps pods away from it, `trireme leave` removes it"
    );
    let server = changed(directories, Part::Server, given, server_of)?;
    let mut agent = changed(directories, Part::Agent, given, agent_of)?;
    let moved = server
        .as_ref()
        .filter(|server| server.before.address != server.after.address);
    let can_return = moved.is_none()
        && server
            .as_ref()
            .is_some_and(|server| !server.applied.changes.is_empty());
    let former = can_return
        .then(|| files::read(&directories.config(Part::Server)))
        .transpose()?;
    let mut server_text = server.as_ref().map(|server| server.applied.text.clone());
    if let Some(Changed {
        before,
        after,
        applied,
    }) = moved
    {
        refuse_copy(env, before).await?;
        server_text = Some(listening(&applied.text, before, after.address)?);
        let mut given = given.clone();
        given.insert("server", vec![after.api_address()].into());
        agent = changed(directories, Part::Agent, &given, agent_of)?;
    }
    check(directories, server.as_ref(), agent.as_ref()).await?;
    given.warn_of_unused(&directories.parts());

    let changes = server.iter().map(|server| (Part::Server, &server.applied));
    let changes = changes.chain(agent.iter().map(|agent| (Part::Agent, &agent.applied)));
    for (part, applied) in changes {
        applied
            .changes
            .iter()
            .for_each(|change| println!("  {}: {change}", part.role()));
    }
    if let Some(Changed {
        before,
        after,
        applied,
    }) = &agent
    {
        if before.runtime.register_with_taints != after.runtime.register_with_taints {
            println!("warning: --register-with-taints doesn't change a registered node; use `kubectl taint`");
        }
        if before.address != after.address {
            address::forget_serving_certificate(after)?;
        }
        if machine.address.is_some() {
            address::note_detected(&directories.pki, None)?;
        }
        if !applied.changes.is_empty() {
            files::write_theirs(&directories.config(Part::Agent), applied.text.as_bytes())?;
        }
    }
    if let (
        Some(Changed {
            before,
            after,
            applied,
        }),
        Some(text),
    ) = (&server, server_text)
    {
        if before.api.disable != after.api.disable {
            println!(
                "warning: --disable doesn't change a list that the cluster already has; use `trireme addons`"
            );
        }
        if moved.is_some() || before.shared_endpoints() != after.shared_endpoints() {
            address::certify(after, moved.map(|_| before.address))?;
        }
        if before.nat != after.nat {
            address::certify(after, before.nat.external_address.map(IpAddr::V4))?;
        }
        if !applied.changes.is_empty() {
            crate::named_files::make_output_directories(after)?;
            files::write_theirs(&directories.config(Part::Server), text.as_bytes())?;
        }
    }
    if let (Some(server), Some(Changed { after: agent, .. })) = (&server, &agent) {
        let data = &agent.directories.data;
        // If the certificate's directory is missing too, the agent's disk may not be mounted.
        if agent.token_file.is_none() && data.join("pki").is_dir() {
            crate::setup::certify_node_of_server(&server.after, &agent.name, data)?;
        }
    }
    Ok(former)
}

fn changed<T>(
    directories: &Directories,
    part: Part,
    given: &GivenFlags,
    parse: fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<Option<Changed<T>>> {
    let file = directories.config(part);
    if !file.exists() {
        return Ok(None);
    }
    let text = files::read(&file)?;
    let before = parse(&text).with_context(|| format!("in {}", file.display()))?;
    let applied = given.apply(part, &text)?;
    Ok(Some(Changed {
        before,
        after: parse(&applied.text)?,
        applied,
    }))
}

async fn check(
    directories: &Directories,
    server: Option<&Changed<Server>>,
    agent: Option<&Changed<Agent>>,
) -> anyhow::Result<()> {
    if let Some(Changed { before, after, .. }) = server {
        check::own_server(Some(before), after)?;
    }
    if let Some(Changed { before, after, .. }) = agent {
        check::own_agent(Some(before), after)?;
    }
    if let Some(Changed { before, after, .. }) = server
        && before.virtual_ip.virtual_ip != after.virtual_ip.virtual_ip
    {
        trireme_roles::virtual_ip::check(after.virtual_ip)?;
    }
    let server = server.map(|server| &server.after);
    let agent = agent.map(|agent| &agent.after);
    doctor::require_to_start(&Subject::for_machine(&directories.pki, server, agent)).await
}

/// Fails if the server's member still runs at its old address, so that a cloned machine can't take its place.
async fn refuse_copy(env: &Env, before: &Server) -> anyhow::Result<()> {
    if ip::is_local(before.address) || !before.external.urls.is_empty() {
        return Ok(());
    }
    let known = trireme_config::members::known(&before.keys.pki)?;
    let own = known
        .iter()
        .find(|member| before.runs(member))
        .and_then(|member| member.id);
    let store = Members::new(env, &Pki::new(&before.keys.pki), Vec::new())?;
    let there = store.status(&format!("{}:{CLIENT_PORT}", before.address)).await;
    let there = there.ok().and_then(|status| status.header);
    ensure!(
        there.is_none_or(|header| own.is_some_and(|own| own != header.member_id)),
        "this server's store member still runs at {}, on another machine; `trireme leave --force` cleans this copy",
        before.address
    );
    Ok(())
}

/// Returns the server's configuration text with `listen` entries changed from the old address to the new one.
fn listening(text: &str, before: &Server, address: IpAddr) -> anyhow::Result<String> {
    let listen = before.listen_at(address);
    yaml_edit::edit(text, &|_| false, |settings| {
        if listen != before.listen {
            settings.insert("listen".to_owned(), listen.into());
        }
        Ok(())
    })
}
