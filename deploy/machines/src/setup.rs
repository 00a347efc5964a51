//! The last part of `init` and `join`: prepares the machine's server and agent, and waits until
//! they are ready.

use crate::cli::Machine;
use crate::foreground::Children;
use crate::node_access::{self, Refusal, has_expired};
use crate::systemd;
use anyhow::Context as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use kubeclient::Credentials;
use nodeagent_server::{CertificatePurpose, NO_POD_STARTS};
use serde_json::json;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_config::configuration::api_servers;
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{Part, admin_conf};
use trireme_config::members::{self, CLIENT_PORT, Members};
use trireme_config::pki::{Holder, Pki, read_trusted};
use trireme_config::{api, kubeconfig};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::steps::Steps;

/// The message for a node that has no certificate yet.
pub const NOT_ADMITTED: &str = "the cluster hasn't admitted this node: its token may have expired, or a server has its name; see `kubectl get csr`";

/// Readiness timeout. It allows for a first start on a slow, busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// A wait says what holds it up once the cause has lasted this long.
const PATIENCE: Duration = Duration::from_secs(10);
/// The controllers sign a node's serving certificate within a second.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);
pub use crate::dedication::CONTROL_PLANE;

/// The API server refuses the node's certificate for good.
#[derive(Debug, thiserror::Error)]
#[error("{}; {}", Refusal::Revoked, Refusal::Revoked.remedy())]
pub(crate) struct Revoked;

/// Waits for `ready`, and then supervises the `children` until a signal arrives.
/// If a signal interrupts the wait, the error calls the machine `what`.
pub(crate) async fn supervise_children(
    children: Option<Children>,
    what: &str,
    ready: impl Future<Output = anyhow::Result<()>>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let result = tokio::select! {
        biased;
        () = cancel.cancelled() => Err(anyhow::anyhow!("stopped before the {what} was ready")),
        result = ready => result,
    };
    if let Some(children) = children {
        if result.is_ok() {
            cancel.run_until_cancelled(children.ended()).await;
        }
        children.stop().await;
    }
    result
}

/// Writes the configuration of a server's agent, and issues its client certificate if it has none.
pub fn prepare_node_of_server(machine: &Machine, server: &Server, agent: &Agent) -> anyhow::Result<()> {
    certify_node_of_server(server, &agent.name, &machine.directories.agent_data)?;
    machine.directories.write(Part::Agent, agent)
}

/// Issues the client certificate of a server's agent if it has none, or one that has expired while the
/// machine was off. That agent has no token to request one with.
pub fn certify_node_of_server(server: &Server, name: &str, data: &Path) -> anyhow::Result<()> {
    let file = CertificatePurpose::Client.file(data);
    if !file.exists() || has_expired(&file) {
        let identity = Pki::new(&server.keys.pki).node_identity(name, Timestamp::now())?;
        file.parent().map_or(Ok(()), files::chosen_directory)?;
        let text = format!("{}{}", identity.cert_pem, identity.key_pem);
        files::write(&file, text.as_bytes(), files::SECRET)?;
    }
    Ok(())
}

/// Prints the cause of a wait when it has stayed the same for a while.
struct LastingCause<'a> {
    steps: Option<&'a Steps>,
    seen: Mutex<Option<(String, Instant)>>,
}

impl<'a> LastingCause<'a> {
    fn new(steps: Option<&'a Steps>) -> Self {
        Self {
            steps,
            seen: Mutex::default(),
        }
    }

    /// Notes the cause of a failed attempt, and returns it.
    fn note(&self, cause: String) -> String {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.take_if(|(known, _)| *known != cause);
        let (_, since) = seen.get_or_insert_with(|| (cause.clone(), Instant::now()));
        if let Some(steps) = self.steps.filter(|_| since.elapsed() >= PATIENCE) {
            steps.tell(&cause);
        }
        cause
    }
}

/// Writes the administrator's kubeconfig, with a context for this server and one for each endpoint.
pub fn write_kubeconfig(directory: &Path, server: &Server) -> anyhow::Result<()> {
    let pki = Pki::new(directory);
    let ca_pem = pki.ca_for_clients(Timestamp::now())?;
    let identity = pki.identity(Holder::Admin)?;
    let endpoints = server.all_endpoints().into_iter().map(|endpoint| {
        let address = match endpoint.parse::<std::net::IpAddr>() {
            Ok(ip) => std::net::SocketAddr::new(ip, 6443).to_string(),
            Err(_) => format!("{endpoint}:6443"),
        };
        (format!("trireme@{endpoint}"), address)
    });
    // This server's context comes last, so that it becomes the current context.
    let contexts: Vec<_> = endpoints
        .chain([("trireme".to_owned(), server.api_address())])
        .collect();
    let entries = contexts.iter().map(|(name, address)| kubeconfig::Entry {
        name,
        server: address,
        ca_pem: &ca_pem,
        identity: &identity,
    });
    kubeconfig::add_all(&admin_conf(directory), &entries.into_iter().collect::<Vec<_>>())
}

/// Waits until this machine's API server is ready. Returns an administrator's client for it.
pub async fn wait_for_server(env: &Env, steps: &Steps, server: &Server) -> anyhow::Result<kube::Client> {
    let cause = LastingCause::new(Some(steps));
    let ready = api::wait_for(READY_TIMEOUT, || async {
        // The server may renew the certificate in the meantime, and its two files one after the other.
        let attempt = async {
            let client = api::for_server(env, server)?;
            api::ready(&client).await.map(|()| client)
        };
        Ok(attempt.await.map_err(|error| cause.note(explain(&error))))
    });
    steps.step("waiting for the API server to be ready", ready).await
}

/// Waits until this machine's store member is a voter. Updates its peer URL if the store has an old one.
pub async fn wait_for_member(env: &Env, steps: &Steps, server: &Server) -> anyhow::Result<()> {
    let pki = Pki::new(&server.keys.pki);
    let peer_url = server.peer_url();
    let known = members::known(&server.keys.pki)?;
    let itself = Members::new(env, &pki, vec![format!("{}:{CLIENT_PORT}", server.address)])?;
    let all = server.store_members(env)?;
    let saved = known.iter().find(|member| server.runs(member));
    // The list from the time of joining has this member without a name, so it isn't found at another address.
    let has_moved = saved.map_or(!known.is_empty(), |member| !member.peer_urls.contains(&peer_url));
    let attempt = async || {
        // The server may give up its member meanwhile, because the store moves.
        let saved = trireme_config::saved::saved_server(&server.keys.pki)?;
        if saved.is_some_and(|saved| !saved.external.urls.is_empty()) {
            return Ok(());
        }
        // After an address change, ask the other members too.
        // They can't reach this machine's member at its new address yet, so that member has no quorum.
        let store = if has_moved { &all } else { &itself };
        let members = store.list().await?;
        let own = store.own(server, &known).await;
        let own = own
            .among(&members)
            .context("this machine isn't a member of the store yet")?;
        if !own.peer_ur_ls.contains(&peer_url) {
            store.update(own.id, &peer_url).await?;
        }
        let is_voter =
            !own.name.is_empty() && !own.is_learner && own.client_ur_ls.contains(&server.client_url());
        anyhow::ensure!(is_voter, "this machine isn't a voting member of the store yet");
        if has_moved {
            itself.list().await?;
        }
        anyhow::Ok(())
    };
    let cause = LastingCause::new(Some(steps));
    let waiting = api::wait_for(READY_TIMEOUT, || async {
        Ok(attempt().await.map_err(|error| cause.note(explain(&error))))
    });
    steps
        .step("waiting for the store member to become a voter", waiting)
        .await
}

/// Waits until the machine's node is ready, and prints that as a step. `since` is when its agent was started.
pub async fn wait_for_node(env: &Env, steps: &Steps, agent: &Agent, since: Timestamp) -> anyhow::Result<()> {
    let what = format!("waiting for node {} to be ready", agent.name);
    let ready = async {
        node_is_ready(env, agent, since, Some(steps)).await?;
        wait_for_serving_certificate(&agent.directories.data, &agent.ca).await;
        Ok(())
    };
    steps.step(&what, ready).await
}

/// Prints a node's message at once if the node has tried a pod in vain.
/// The wait goes on, because the cause may pass or be repaired.
pub fn tell_if_no_pod_starts(steps: &Steps, message: &str) {
    if message.starts_with(NO_POD_STARTS) {
        steps.tell(message);
    }
}

/// Waits briefly until an agent has its serving certificate. A node can be ready before that, but
/// logs, exec and `image load` fail until then. A timeout is no error, because the CSR may need
/// an administrator's approval.
pub async fn wait_for_serving_certificate(data: &Path, ca_file: &Path) {
    let stored = api::wait_for(CERTIFICATE_TIMEOUT, || async {
        let ca_pem = read_trusted(ca_file)?;
        Ok(match CertificatePurpose::Serving.stored(data, &ca_pem) {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err("see `kubectl get csr`".to_owned()),
            // The agent replaces a damaged certificate.
            Err(error) => Err(error.to_string()),
        })
    });
    if let Err(error) = stored.await {
        tracing::warn!(%error, "failed to wait for the node's serving certificate");
    }
}

/// Waits until the agent's node is ready and its systemd unit has started. Uses the node's own credentials.
pub async fn node_is_ready(
    env: &Env,
    agent: &Agent,
    since: Timestamp,
    steps: Option<&Steps>,
) -> anyhow::Result<()> {
    node_reports(env, agent, since, steps).await?;
    // The agent notifies systemd only after it has seen its own status report.
    let is_starting = || {
        agent
            .ca
            .parent()
            .is_some_and(|pki| systemd::is_starting(pki, Part::Agent))
    };
    api::wait_for(READY_TIMEOUT, || async {
        Ok(if is_starting() {
            Err("its unit is still starting".to_owned())
        } else {
            Ok(())
        })
    })
    .await
}

/// Waits until the agent's node is ready. A condition from before `since` is ignored, because an earlier
/// agent process wrote it.
pub async fn node_reports(
    env: &Env,
    agent: &Agent,
    since: Timestamp,
    steps: Option<&Steps>,
) -> anyhow::Result<()> {
    let cause = LastingCause::new(steps);
    api::wait_for(READY_TIMEOUT, || async {
        // The agent may replace its certificate at any time, so each attempt reads it again.
        let client = match as_node(env, agent) {
            Ok(Some(client)) => client,
            Ok(None) => return Ok(Err(cause.note(NOT_ADMITTED.to_owned()))),
            // With a token, the agent replaces a damaged certificate.
            Err(error) if agent.token_file.as_ref().is_some_and(|file| file.exists()) => {
                return Ok(Err(cause.note(explain(&error))));
            }
            Err(error) => return Err(error),
        };
        let condition = match api::ready_condition(&client, &agent.name).await {
            Ok(condition) => condition,
            Err(error) => return Ok(Err(cause.note(explain_failure(&client, &error).await?))),
        };
        let ready = condition.and_then(|condition| {
            if !api::is_reported(&condition, since, env.clock.now()) {
                return Err(api::NotReady::Outdated);
            }
            if let Some((steps, message)) = steps.zip(condition.message.as_ref()) {
                tell_if_no_pod_starts(steps, message);
            }
            // With an external CNI plugin, accept any status report, ready or not: the node only becomes
            // ready once the user has installed the plugin.
            if agent.network.cni.is_built_in() {
                api::is_true(condition)
            } else {
                Ok(())
            }
        });
        Ok(ready.map_err(|reason| reason.to_string()))
    })
    .await
}

/// Explains why a node's request has failed, with the remedy if its certificate is the cause.
async fn explain_failure(client: &kube::Client, error: &anyhow::Error) -> Result<String, Revoked> {
    if !api::is_status(error, 401) {
        return Ok(explain(error));
    }
    match node_access::refusal(client).await {
        Ok(Some(Refusal::Revoked)) => Err(Revoked),
        Ok(Some(refusal)) => Ok(format!("{refusal}; {}", refusal.remedy())),
        Ok(None) => Ok("the node's certificate isn't valid, and its request for a new one is open; see `kubectl get csr`".to_owned()),
        Err(error) => Ok(explain(&error)),
    }
}

/// Returns a client with this node's credentials, or `None` while the node has no certificate.
pub fn as_node(env: &Env, agent: &Agent) -> anyhow::Result<Option<kube::Client>> {
    as_node_at(env, agent, &api_servers(agent))
}

/// Like [`as_node`], for some of the servers.
pub(crate) fn as_node_at(
    env: &Env,
    agent: &Agent,
    servers: &[String],
) -> anyhow::Result<Option<kube::Client>> {
    let ca_pem = read_trusted(&agent.ca)?;
    let Some(identity) = CertificatePurpose::Client.stored(&agent.directories.data, &ca_pem)? else {
        return Ok(None);
    };
    api::client(env, servers, &ca_pem, Credentials::Certificate(identity)).map(Some)
}

/// Adds the control plane label, which agents aren't allowed to set, and before it the taint of a dedicated server.
pub async fn mark_server(client: &kube::Client, node: &str, is_dedicated: bool) -> anyhow::Result<()> {
    crate::dedication::apply(client, node, is_dedicated).await?;
    let nodes: Api<Node> = Api::all(client.clone());
    if api::with_retries(|| nodes.get(node))
        .await?
        .labels()
        .contains_key(CONTROL_PLANE)
    {
        return Ok(());
    }
    let patch = json!({"metadata": {"labels": {CONTROL_PLANE: ""}}});
    api::with_retries(|| async {
        nodes
            .patch(node, &PatchParams::default(), &Patch::Merge(&patch))
            .await
    })
    .await
    .map(drop)
}

#[cfg(test)]
mod tests {
    use super::{CERTIFICATE_TIMEOUT, CertificatePurpose, Pki, Timestamp, wait_for_serving_certificate};
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_serving_certificate_ends_with_an_intact_one_or_with_the_timeout() {
        let data = tempfile::tempdir().unwrap();
        let pki = Pki::new(data.path());
        let now = Timestamp::now();
        pki.ensure(&[], &support::Random::from_os(), now).unwrap();
        let ca_file = data.path().join("ca.crt");
        let within = |limit| timeout(limit, wait_for_serving_certificate(data.path(), &ca_file));
        assert!(within(CERTIFICATE_TIMEOUT / 2).await.is_err());
        assert!(within(CERTIFICATE_TIMEOUT * 2).await.is_ok());
        let file = CertificatePurpose::Serving.file(data.path());
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "damaged").unwrap();
        assert!(within(CERTIFICATE_TIMEOUT / 2).await.is_err());
        let address = "192.0.2.1".parse().unwrap();
        let identity = pki.node_serving_identity("w1", address, now).unwrap();
        std::fs::write(&file, format!("{}{}", identity.cert_pem, identity.key_pem)).unwrap();
        assert!(within(CERTIFICATE_TIMEOUT / 2).await.is_ok());
    }
}
