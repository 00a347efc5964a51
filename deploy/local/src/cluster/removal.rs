//! `trireme node delete`: drains a node or a server, takes it out of the cluster and removes its state.

use super::Cluster;
use crate::machine;
use crate::profile::{Machine, Role};
use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use trireme_config::api;
use trireme_host::output::explain;
use trireme_host::{command, files};
use trireme_machines::overview::Overview;

/// How long the node's pods get to end. It covers the default grace period of 30 seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(35);

/// # Errors
/// When there is no such node, the cluster needs it, or the API server rejects a request.
pub async fn remove_node(profile_name: &str, name: &str, deletes_volumes: bool) -> anyhow::Result<()> {
    let (_guard, mut cluster) = Cluster::lock(profile_name)?;
    let node = cluster.profile.node(name)?.clone();
    if !deletes_volumes {
        ensure_no_volumes(&cluster.profile.agent_data(&node).join("volumes"), &node.name)?;
    }
    let client = cluster.client()?;
    // As on other machines, a server that works leaves on purpose, and a dead one is to be replaced.
    let shrinks = node.role == Role::Server && cluster.processes.find(&node.name).is_some();
    if node.role == Role::Server {
        cluster.remove_server(&client, &node).await?;
    } else {
        cluster.drain(&client, &node).await?;
    }
    cluster.halt_machine(&node).await?;
    // The API may be unavailable for a moment after a server has left.
    api::wait_for(super::START_TIMEOUT, || async {
        Ok(api::delete_node(&client, &node.name)
            .await
            .map_err(|error| explain(&error)))
    })
    .await?;
    cluster.forget_machine(&node)?;
    cluster.profile.nodes.retain(|other| *other != node);
    cluster.profile.servers.retain(|other| *other != node);
    cluster.profile.save()?;
    println!("node {} is removed", node.name);
    if shrinks {
        trireme_machines::topology::command::note_one_server_less(&|| cluster.access()).await?;
    }
    Ok(())
}

/// The directories tell, and not the API, which may have lost the PV of a retained volume.
fn ensure_no_volumes(directory: &Path, node: &str) -> anyhow::Result<()> {
    let entries = files::entries(directory)?;
    let mut names: Vec<_> = entries
        .iter()
        .filter_map(|entry| entry.file_name()?.to_str())
        .collect();
    names.retain(|name| name.starts_with("pvc-"));
    ensure!(
        names.is_empty(),
        "node {node} has persistent volumes, and no other node has their contents: {}. `kubectl get pv` shows their \
         claims. To delete them with the node, add --delete-volumes",
        names.join(", ")
    );
    Ok(())
}

impl Cluster {
    /// Cordons the node, deletes its pods and waits until they have ended.
    /// As in minikube, disruption budgets don't hold this up.
    async fn drain(&self, client: &kube::Client, node: &Machine) -> anyhow::Result<()> {
        let nodes = Api::<Node>::all(client.clone());
        let pods = Api::<Pod>::all(client.clone());
        let patching = PatchParams::default();
        let deleting = DeleteParams::default();
        let cordon = Patch::Merge(json!({"spec": {"unschedulable": true}}));
        match api::with_retries(|| nodes.patch(&node.name, &patching, &cordon)).await {
            Err(error) if api::is_status(&error, 404) => return Ok(()),
            cordoned => cordoned.with_context(|| format!("failed to cordon node {}", node.name))?,
        };
        let here = ListParams::default().fields(&format!("spec.nodeName={}", node.name));
        let listed = api::with_retries(|| pods.list(&here)).await?;
        for pod in listed.iter().filter(|pod| is_drained(pod)) {
            let namespace = pod.namespace().unwrap_or_default();
            let name = pod.name_any();
            let pods = Api::<Pod>::namespaced(client.clone(), &namespace);
            match api::with_retries(|| pods.delete(&name, &deleting)).await {
                Err(error) if !api::is_status(&error, 404) => {
                    eprintln!("failed to delete pod {namespace}/{name}: {}", explain(&error));
                }
                _ => println!("pod {namespace}/{name} is deleted"),
            }
        }
        let ended = api::wait_for(DRAIN_TIMEOUT, || async {
            // Only an agent that works can end pods.
            if self.processes.find(&node.name).is_none()
                || api::node_ready(client, &node.name).await?.is_err()
            {
                return Ok(Ok(()));
            }
            let listed = api::bounded(pods.list(&here)).await?;
            let left = listed.iter().find(|pod| is_drained(pod));
            Ok(left.map_or(Ok(()), |pod| Err(format!("pod {} hasn't ended", pod.name_any()))))
        });
        if let Err(error) = ended.await {
            eprintln!("{}; the node is stopped anyway", explain(&error));
        }
        Ok(())
    }

    /// Drains a server, and runs `trireme remove` for it on another one, as an administrator would.
    async fn remove_server(&self, client: &kube::Client, server: &Machine) -> anyhow::Result<()> {
        let profile = &self.profile;
        ensure!(
            profile.servers.first() != Some(server),
            "{0} is the first server, which has the keys that these commands use; `trireme node start -p {1} {0}` starts it, \
             and `trireme delete -p {1}` removes the whole cluster",
            server.name,
            profile.name
        );
        let address = |machine: &Machine| profile.address_of(machine).to_string();
        let (overview, _) = Overview::for_control_plane(&self.access()?).await;
        let is_here = |endpoint: &str| endpoint.starts_with(&format!("{}:", address(server)));
        let voters = overview.store.iter().filter(|member| !member.learner);
        let voters: Vec<_> = voters
            .map(|member| (is_here(&member.endpoint), member.healthy))
            .collect();
        // During a move of the store, the profile may name a member that the server doesn't have yet.
        let has_member = overview.store.iter().any(|member| is_here(&member.endpoint));
        if has_member && !keeps_quorum(&voters) {
            bail!(
                "removing {} would cost the store its quorum; first repair the members that `trireme status` shows as unhealthy",
                server.name
            );
        }
        let mut others = profile.servers.iter().filter(|other| *other != server);
        let other = others.find(|other| overview.is_well(&address(other)).is_ok());
        let other = other.context("no other server is healthy; `trireme status` shows why")?;
        self.drain(client, server).await?;
        // A member leaves the store while it still votes. A server without a member must have stopped before.
        let is_listed = has_member || {
            self.halt_machine(server).await?;
            let is_recorded =
                |api: &trireme_machines::overview::Part| is_here(&api.name) && api.machine.is_some();
            overview.servers.iter().any(is_recorded)
        };
        if is_listed {
            let mut words = machine::entrance(profile, other);
            let program = self.program.to_string_lossy();
            words.extend(["--", &program, "remove", "--server", "--force", &server.name].map(str::to_owned));
            command::run("nsenter", &words.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// Whether a drain deletes the pod. Pods of DaemonSets and static pods would come back at once.
fn is_drained(pod: &Pod) -> bool {
    let mut owners = pod.owner_references().iter();
    !owners.any(|owner| matches!(&*owner.kind, "DaemonSet" | "Node"))
}

/// Whether the store has a quorum both with and without the member that leaves.
/// Each voter is given by whether it leaves, and whether it is healthy.
fn keeps_quorum(voters: &[(bool, bool)]) -> bool {
    let has_majority = |voters: &[(bool, bool)]| {
        2 * voters.iter().filter(|(_, is_healthy)| *is_healthy).count() > voters.len()
    };
    let staying: Vec<_> = voters.iter().copied().filter(|(leaves, _)| !leaves).collect();
    has_majority(voters) && has_majority(&staying)
}

#[cfg(test)]
mod tests {
    use super::keeps_quorum;

    #[test]
    fn a_member_leaves_only_if_the_others_keep_a_quorum() {
        let up = (false, true);
        let down = (false, false);
        assert!(keeps_quorum(&[(true, true), up, up]));
        assert!(keeps_quorum(&[(true, false), up, up]));
        assert!(keeps_quorum(&[(true, true), up]));
        assert!(!keeps_quorum(&[(true, true), up, down]));
        assert!(!keeps_quorum(&[(true, false), up]));
        assert!(!keeps_quorum(&[(true, true)]));
        assert!(!keeps_quorum(&[]));
    }
}
