//! `trireme leave`: removes this machine from its cluster.
//!
//! 1. All checks that can reject the command run first ([`verdict`]), followed by the member's removal from
//!    the store. A rejection changes nothing.
//! 2. A marker file is written. From here on, the command doesn't depend on the cluster, and `init` and
//!    `join` refuse to run.
//! 3. The machine's server, agent and pods are stopped.
//!    Only then is the Node deleted, because a running agent would register it again.
//! 4. Trireme's own files are removed ([`removal`]), the configuration and the marker last. [`backups`] stay.

mod backups;
mod removal;
mod traces;
mod verdict;

use crate::cli::Leave;
use crate::ownership::{CLAIMS, NODE_PLACES, Ownership, Place, names};
use crate::survivors::Survivors;
use crate::unfinished::LEAVE_MARKER;
use crate::upgrade::release::previous_of;
use crate::{processes, records, rotation, servers, systemd};
use anyhow::{Context as _, ensure};
use apiserver_server::store_health::host;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kvstore_server::{holds_store, set_store_aside};
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_config::api;
use trireme_config::configuration::{API_PORT, api_servers};
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{self, KnownMember, Members};
use trireme_config::pki::Pki;
use trireme_config::store::StoreClient;
use trireme_host::output::explain;
use trireme_host::steps::Steps;
use trireme_host::{files, sudo};
use verdict::{Copies, Membership};

const WITHOUT_RUNTIME: &str = "the container runtime has to remove the pods; --force leaves without it";
/// How long to wait for another server to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for deleting the Node. The remaining servers may have to elect a leader first.
const NODE_DELETION_TIMEOUT: Duration = Duration::from_secs(20);

/// Leaves the cluster.
///
/// # Errors
/// Fails if a safety check rejects the command, or a step fails.
pub async fn leave(options: &Leave) -> anyhow::Result<()> {
    sudo::require_root()?;
    let pki = &options.directories.pki;
    let is_continued = pki.join(LEAVE_MARKER).exists();
    if options.directories.parts().is_empty() && !is_continued {
        if !pki.join("ca.crt").exists() && !pki.join(CLAIMS).exists() {
            println!(
                "this machine isn't part of a cluster: {} has no configuration",
                pki.display()
            );
            return Ok(());
        }
        ensure!(
            options.force,
            "{} has keys, but no configuration. If `init` or `join` was interrupted, run it again, or remove its leftover files \
             with --force",
            pki.display()
        );
    }
    let machine = Leaving::read(options, is_continued)?;
    let directories = &machine.directories;
    // With neither a configuration nor claims, nothing shows that the keys are ours.
    let ownership = if is_continued {
        Ownership::load(directories)?
    } else {
        Ownership::survey(directories, &[])?
    };
    let mut volumes = ownership.own(Place::Volumes)?;
    volumes.retain(|path| !names::is_deleted_volume(path));
    verdict::check_volumes(options, &volumes)?;
    if let Some(agent) = machine.agent.as_ref().filter(|_| !options.force) {
        agent.runtime.reach().await.context(WITHOUT_RUNTIME)?;
    }
    let steps = Steps::begin("leaving the cluster:");
    let mut tells = !options.force && !options.delete_cluster;
    if !is_continued {
        let checking = async { verdict::check_data(options, &machine.copies(options).await) };
        let departure = steps
            .step("looking for other copies of the data", checking)
            .await?;
        if let (Some(id), Some(server)) = (departure.member, &machine.server) {
            // Remove the member while it still runs, because the change may need its vote.
            let store = servers::store(&machine.env, server)?;
            steps.step("leaving the store", store.remove(id)).await.context(
                "the store needs a quorum without this server. `trireme server list` shows which \
                 servers are down, and `trireme remove --server` removes a lost one",
            )?;
        }
        tells = departure.tells_cluster;
        // Copy the keys before writing the marker, because a continued `leave` skips this step.
        if let Some(copy) = ownership.copy_unproven_keys(machine.env.clock.now())? {
            println!(
                "  warning: the cluster's CAs and signing key may be yours, so a copy stays in {}. They give full access to \
                 the cluster: delete the copy unless you need it",
                copy.display()
            );
        }
        if directories.parts().is_empty() {
            ownership.save()?;
        }
        files::write(&pki.join(LEAVE_MARKER), b"", files::PUBLIC)?;
    }
    steps
        .step("stopping everything that runs here", machine.stop(options))
        .await?;
    if options.force && !options.delete_cluster {
        machine.keep_last_copy().await?;
    }
    if machine.server.is_some() || directories.config(Part::Server).exists() {
        backups::keep(&ownership, pki, tells, machine.env.clock.now())?;
    }
    if tells {
        machine.tell_cluster(&steps).await;
    } else if !options.delete_cluster {
        println!(
            "  the cluster isn't told; unless this machine joins again, remove it there with `trireme remove --server` or `kubectl delete node`"
        );
    }
    if machine.agent.is_some() || machine.server.as_ref().is_some_and(|server| !server.store_only) {
        let node = machine.agent.as_ref().map(|agent| agent.name.as_str());
        let removing = async { Ok(nodeagent_server::remove_network(node, &directories.agent_run).await?) };
        steps.step("removing the pod network", removing).await?;
    }
    let removing = async { machine.remove_files(&ownership, options.keep_volumes) };
    let kept = steps
        .step("removing keys, data and configuration", removing)
        .await?;
    for path in kept {
        println!("  kept {}", path.display());
    }
    steps.finish("this machine has left its cluster");
    Ok(())
}

/// The leaving machine's saved configuration.
struct Leaving {
    env: Env,
    directories: Directories,
    server: Option<Server>,
    agent: Option<Agent>,
}

impl Leaving {
    fn read(options: &Leave, is_continued: bool) -> anyhow::Result<Self> {
        fn usable<T>(read: Option<anyhow::Result<T>>, may_lack: bool) -> anyhow::Result<Option<T>> {
            match read.transpose() {
                Err(error) if may_lack => {
                    println!("warning: going on without a configuration: {}", explain(&error));
                    Ok(None)
                }
                read => read.context(
                    "failed to read this machine's configuration; correct the file, or leave with --force",
                ),
            }
        }
        let given = &options.directories;
        let may_lack = options.force || is_continued;
        let has = |part| given.config(part).exists();
        let server = usable(has(Part::Server).then(|| given.server()), may_lack)?;
        let agent = usable(has(Part::Agent).then(|| given.node()), may_lack)?;
        Ok(Self {
            env: Env::production(),
            directories: given.as_saved(server.as_ref(), agent.as_ref())?,
            server,
            agent,
        })
    }

    /// Determines whether other machines have the cluster's data.
    /// With `--force`, the member list isn't requested.
    async fn copies(&self, options: &Leave) -> Copies {
        let has_store = holds_store(&self.directories.server_data);
        let Some(server) = &self.server else {
            // On a worker, a store in the server data directory belongs to this cluster only if `init` or
            // `join --server` was attempted here. Such an attempt leaves the store CA's key behind.
            let was_server = self.directories.pki.join("store-ca.key").exists();
            return Copies::unasked(has_store && was_server);
        };
        if !server.external.urls.is_empty() {
            return Copies::OfKeys {
                elsewhere: self.other_server_answers(server).await,
            };
        }
        let known = members::known(&server.keys.pki).unwrap_or_default();
        let endpoints = server.store_endpoints(&known);
        let Ok(store) = Members::new(&self.env, &Pki::new(&server.keys.pki), endpoints.clone()) else {
            return Copies::unasked(has_store);
        };
        let own = store.own(server, &known).await;
        let is_own = |endpoint: &str| own.is_at_its_address && host(endpoint) == server.address.to_string();
        let others = endpoints.iter().filter(|endpoint| !is_own(endpoint));
        let answers = join_all(others.map(|endpoint| store.status(endpoint)));
        let listing = async {
            if options.force {
                return Membership::Unasked;
            }
            match store.list().await {
                Ok(members) => match own.among(&members) {
                    None => Membership::Gone,
                    Some(own)
                        if members
                            .iter()
                            .any(|other| other.id != own.id && !other.is_learner) =>
                    {
                        Membership::OneOfSeveral(own.id)
                    }
                    Some(_) => Membership::Alone,
                },
                Err(error) => Membership::NoQuorum(explain(&error)),
            }
        };
        let (answers, membership) = tokio::join!(answers, listing);
        let elsewhere = answers.into_iter().flatten().any(|status| {
            !status.is_learner
                && status
                    .header
                    .is_some_and(|header| Some(header.member_id) != own.id)
        });
        Copies::OfData {
            here: has_store,
            elsewhere,
            knows_others: known.iter().any(|member| !server.runs(member)),
            membership,
        }
    }

    async fn other_server_answers(&self, server: &Server) -> bool {
        let listed = async { records::all(&StoreClient::new(&self.env, server)?).await };
        let machines = listed.await.unwrap_or_default();
        let others = machines.iter().filter(|other| other.name != server.name);
        let addresses = others.filter_map(|other| other.api.as_deref());
        let attempts = addresses.map(|address| timeout(CONNECT_TIMEOUT, self.env.net.connect(address)));
        join_all(attempts)
            .await
            .iter()
            .any(|attempt| matches!(attempt, Ok(Ok(_))))
    }

    async fn stop(&self, options: &Leave) -> anyhow::Result<()> {
        let pki = &self.directories.pki;
        for part in [Part::Agent, Part::Server] {
            // Only the unit knows the program's path, so the backup of an upgrade goes first.
            let previous = systemd::program(pki, part).map(|program| previous_of(&program));
            // On a read-only file system, even the removal of a missing file fails.
            if let Some(previous) = previous.filter(|previous| previous.exists()) {
                files::remove(&previous)?;
            }
            if systemd::is_installed(pki, part) {
                systemd::remove(part)?;
            }
        }
        // Stop the agent before its pods, because it would start them again.
        processes::stop(pki).await?;
        nodeagent_server::stop_daemons(&self.directories.agent_data).await?;
        if let Some(agent) = &self.agent {
            match traces::release_runtime(agent).await {
                Err(error) if options.force => {
                    println!("warning: the runtime keeps its pods: {}", explain(&error))
                }
                released => released.context(WITHOUT_RUNTIME)?,
            }
        }
        traces::end_pods(&self.directories, self.agent.as_ref()).await
    }

    /// Sets the stopped member's files aside if they have writes that the other members lack.
    async fn keep_last_copy(&self) -> anyhow::Result<()> {
        let Some(server) = self.server.as_ref().filter(|server| holds_store(&server.data)) else {
            return Ok(());
        };
        // A store that can't be read is no copy, and a damaged machine must be able to leave.
        let survivors = Survivors::survey(&self.env, server).await;
        if survivors.is_ok_and(|survivors| survivors.is_ahead_of_all()) {
            let aside = set_store_aside(&server.data, None)?;
            println!(
                "  warning: this member has writes that the others lack, so its store stays in {}",
                aside.display()
            );
        }
        Ok(())
    }

    /// Deletes the Node and the server's record. Failures are only printed, so that the machine
    /// is still cleaned up.
    async fn tell_cluster(&self, steps: &Steps) {
        if let Some(agent) = &self.agent {
            let is_removed = match &self.server {
                Some(server) => {
                    let removed = steps
                        .step("removing the node", self.delete_node(server, agent))
                        .await;
                    removed
                        .inspect_err(|error| println!("  {}", explain(error)))
                        .is_ok()
                }
                // A node isn't authorized to delete itself.
                None => false,
            };
            // A machine that never got a certificate has no Node object, so a Node with the same name is
            // another machine's.
            let is_admitted = !matches!(crate::setup::as_node(&self.env, agent), Ok(None));
            if !is_removed && is_admitted {
                println!(
                    "  an administrator may remove its entry: kubectl delete node {}",
                    agent.name
                );
            }
        }
        if let Some(server) = &self.server {
            crate::topology::note_departure(&self.env, server).await;
        }
    }

    /// Deletes the Node through the other API servers, because the local one has stopped.
    async fn delete_node(&self, server: &Server, agent: &Agent) -> anyhow::Result<()> {
        let known = members::known(&server.keys.pki)?;
        let beside_members = known.iter().filter(|member| !member.is_dedicated());
        let beside_members = beside_members.filter_map(KnownMember::endpoint);
        let mut others = api_servers(agent);
        others.extend(beside_members.map(|endpoint| format!("{}:{API_PORT}", host(&endpoint))));
        others.retain(|other| *other != server.api_address());
        ensure!(!others.is_empty(), "no other server is known");
        let client = api::as_admin(&self.env, &others, &Pki::new(&server.keys.pki))?;
        let forget = async || {
            let nodes = kube::Api::<Node>::all(client.clone());
            let node = api::bounded(nodes.get_opt(&agent.name)).await?;
            // Compare addresses, because a replacement machine may have taken over the name.
            let address = node.as_ref().and_then(api::internal_address);
            if address.is_none_or(|address| address == agent.address.to_string()) {
                api::delete_node(&client, &agent.name).await?;
            }
            anyhow::Ok(())
        };
        api::wait_for(NODE_DELETION_TIMEOUT, || async {
            Ok(forget().await.map_err(|error| explain(&error)))
        })
        .await
    }

    /// Returns what is kept.
    fn remove_files(&self, ownership: &Ownership, keep_volumes: bool) -> anyhow::Result<Vec<PathBuf>> {
        let directories = &self.directories;
        let pki = &self.directories.pki;
        let mut places = Vec::new();
        if self.agent.is_some() || directories.config(Part::Agent).exists() {
            places.extend(NODE_PLACES);
            places.extend((!keep_volumes).then_some(Place::Volumes));
        }
        // Delete the store before the keys. After an interruption, the keys are what shows that the store
        // must be deleted.
        if directories.config(Part::Server).exists() || pki.join("store-ca.key").exists() {
            places.push(Place::Server);
        }
        places.push(Place::Keys);
        rotation::machine::discard(pki)?;
        places
            .iter()
            .try_for_each(|place| removal::clear(ownership, *place))?;
        // The claims outlast the marker, because a continued `leave` needs them.
        for file in [
            directories.config(Part::Agent),
            directories.config(Part::Server),
            pki.join(LEAVE_MARKER),
            pki.join(CLAIMS),
        ] {
            files::remove(&file)?;
        }
        if places.contains(&Place::Agent) {
            removal::remove_if_empty(&directories.agent_data);
        }
        removal::remove_if_empty(pki);
        removal::kept(ownership, &places)
    }
}
