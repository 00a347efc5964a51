//! `trireme leave`: removes this machine from its cluster.
//!
//! First the node is removed, then the store's member, then all files. If a step fails, the same command continues there.
//! With `--force`, the cluster isn't asked or told.

use super::cli::Leave;
use super::machine::{Folders, Part};
use super::members;
use super::processes::{self, STOP};
use super::servers;
use super::systemd;
use super::upkeep::records;
use crate::api;
use crate::files;
use crate::local::leftovers;
use crate::local::preflight;
use crate::local::process::{self, Identity};
use crate::steps::Steps;
use anyhow::{Context as _, bail, ensure};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;

/// Containers get this long to end.
const CONTAINERS: Duration = Duration::from_secs(30);
/// The folder of a node's persistent volumes, in its data folder.
const VOLUMES: &str = "volumes";
const ONLY_COPY: &str =
    "this machine has the only copy of the cluster's data; use --delete-cluster to delete it";
const FORCE: &str = "`trireme leave --force` leaves without the cluster and deletes this machine's copy of its data; if the other \
     servers are lost for good, use `trireme server reset-quorum` instead";

/// Leaves the cluster.
///
/// # Errors
/// What failed.
pub async fn leave(options: &Leave) -> anyhow::Result<()> {
    preflight::root()?;
    let (env, folders) = (Env::production(), &options.folders);
    let parts = folders.parts();
    if parts.is_empty() {
        bail!(
            "this machine isn't part of a cluster: {} has no configuration",
            folders.pki.display()
        );
    }
    let steps = Steps::begin("leaving the cluster:");
    let node = parts.contains(&Part::Agent).then(|| folders.node()).transpose()?;
    let node = node.map(|agent| agent.name);
    if options.force {
        check_forced(options, &parts)?;
        println!(
            "  the cluster isn't told; if it still lists this machine, use `trireme server remove` or `kubectl delete node`"
        );
    } else {
        tell_cluster(&env, &steps, options, node.as_deref()).await?;
    }
    steps
        .step(
            "stopping everything that runs here",
            end(folders, &parts, node.as_deref()),
        )
        .await?;
    if !options.force && parts.contains(&Part::Server) {
        records::withdraw(&env, &folders.server()?).await;
    }
    let volumes = folders.agent_data.join(VOLUMES);
    let kept = options.keep_volumes.then_some(volumes.as_path());
    let removing = async {
        for folder in [
            &folders.agent_run,
            &folders.agent_data,
            &folders.server_data,
            &folders.pki,
        ] {
            empty(folder, kept)?;
        }
        anyhow::Ok(())
    };
    steps
        .step("removing keys, data and configuration", removing)
        .await?;
    steps.finish("this machine has left its cluster");
    Ok(())
}

/// Without the cluster, only the saved list says whether other machines have its data.
fn check_forced(options: &Leave, parts: &[Part]) -> anyhow::Result<()> {
    if options.delete_cluster || !parts.contains(&Part::Server) {
        return Ok(());
    }
    let server = options.folders.server()?;
    let (own, known) = (server.peer_url(), members::known(&server.keys.pki)?);
    let is_alone = known.iter().all(|member| member.peer_urls.contains(&own));
    ensure!(!(is_alone && server.external.urls.is_empty()), ONLY_COPY);
    Ok(())
}

/// Removes the machine's node and its member from the cluster.
async fn tell_cluster(env: &Env, steps: &Steps, options: &Leave, node: Option<&str>) -> anyhow::Result<()> {
    let folders = &options.folders;
    if let Some(node) = node {
        let admin = folders.admin();
        if admin.exists() {
            let client = super::client_of(env, &admin)?;
            let forgetting = async { api::forget_node(&client, node).await.context(FORCE) };
            steps.step("removing the node", forgetting).await?;
        } else {
            println!("  an administrator may remove its entry: kubectl delete node {node}");
        }
    }
    if !folders.config(Part::Server).exists() {
        return Ok(());
    }
    let server = folders.server()?;
    if !server.external.is_ours() {
        return Ok(());
    }
    let leaving = async {
        let store = servers::store(env, &server)?;
        let members = store
            .list()
            .await
            .context(format!("the store has no quorum; {FORCE}"))?;
        let own = server.peer_url();
        let own = members.iter().find(|member| member.peer_ur_ls.contains(&own));
        match own {
            None => Ok(()),
            Some(_) if members.len() == 1 && !options.delete_cluster => bail!(ONLY_COPY),
            Some(_) if members.len() == 1 => Ok(()),
            Some(own) => store.remove(own.id).await,
        }
    };
    steps.step("leaving the store", leaving).await
}

async fn end(folders: &Folders, parts: &[Part], node: Option<&str>) -> anyhow::Result<()> {
    if systemd::is_running() {
        for part in parts.iter().rev() {
            systemd::remove(*part)?;
        }
    }
    processes::stop(&folders.pki).await?;
    let Some(node) = node else { return Ok(()) };
    let group = format!("trireme-{node}");
    process::end(&members_of_cgroup(&group), CONTAINERS).await?;
    // Only the containers' shims are left.
    process::end(&with_argument(&folders.agent_run.join("containerd.sock")), STOP).await?;
    leftovers::remove_cgroups(&group);
    Ok(())
}

/// Removes what is in a folder, and the folder unless something is mounted or `kept` there.
fn empty(folder: &Path, kept: Option<&Path>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if Some(path.as_path()) == kept {
            continue;
        }
        leftovers::unmount_below(&path)?;
        if entry.file_type()?.is_dir() {
            files::remove_folder(&path)?;
        } else {
            std::fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
    }
    let _mounted = std::fs::remove_dir(folder);
    Ok(())
}

/// Processes in this machine's network namespace that were started from this path.
fn with_argument(path: &Path) -> Vec<Identity> {
    let network = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let own = network("self");
    let path = path.as_os_str().as_encoded_bytes();
    let is_ours = |pid: &i32| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.split(|byte| *byte == 0).any(|word| word == path) && network(&pid.to_string()) == own
    };
    processes::pids()
        .filter(is_ours)
        .filter_map(Identity::of)
        .collect()
}

/// Every process in a top-level control group and those below it: the pods of a node.
fn members_of_cgroup(name: &str) -> Vec<Identity> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = std::fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mut folders: Vec<PathBuf> = hierarchies
        .chain([root.to_owned()])
        .map(|path| path.join(name))
        .collect();
    let mut found = BTreeSet::new();
    while let Some(folder) = folders.pop() {
        let members = std::fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
        found.extend(members.lines().filter_map(|pid| Identity::of(pid.parse().ok()?)));
        let below = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        folders.extend(
            below
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(|entry| entry.path()),
        );
    }
    found.into_iter().collect()
}
