//! `trireme keys rotate`: takes a cluster through the steps of a rotation and reports what it waits for.
//!
//! Each machine replaces its own files. This command updates what is kept in the store: the front-proxy CA,
//! the CAs that aggregated API servers trust, and service account tokens in Secrets.

use super::authorities::{Keys, Sealed, Step};
use super::node::{AUTHORITIES, BUNDLE, SPREAD, TRUSTS, fingerprint};
use super::state::{Record, StateStore};
use super::{front_proxy, secrets};
use crate::access::Access;
use crate::cli::operations::Rotate;
use crate::overview::Overview;
use crate::permissions::{CLUSTER, Data, Publisher, SYSTEM};
use crate::turn::{Purpose, Turn, health};
use crate::{records, servers, tokens};
use anyhow::{Context as _, ensure};
use apiserver_server::store_health::host;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Secret};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use trireme_config::api::with_retries;
use trireme_config::encryption;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, admin_conf, config};
use trireme_config::saved::server_of;
use trireme_config::simulated_nodes::is_simulated;
use trireme_host::runtime::single_threaded;
use trireme_host::steps::{Steps, until};
use trireme_host::{files, sudo};

/// How long a rotation waits for nodes that have just been started, before it refuses to begin.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a slow or unreachable machine. After that, the command fails; running it again
/// resumes the rotation. Every request is retried, because servers restart during the rotation.
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);
/// A restarted API server that still isn't in the list of servers this long after its turn began is
/// considered gone.
const RESTART_TIMEOUT: Duration = Duration::from_secs(90);

/// The ConfigMap that tells aggregated API servers which CAs to trust.
const AUTHENTICATION: &str = "extension-apiserver-authentication";
const ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
/// The average number of agents that restart per second during a rotation.
const AGENTS: usize = 50;

/// Whether a rotation is in progress. No machine can join during one.
pub async fn is_under_way(env: &Env, server: &Server) -> anyhow::Result<bool> {
    Ok(StateStore::new(env, server)?.record().await?.is_some())
}

/// Replaces the cluster's CAs and keys, or continues an interrupted rotation.
///
/// # Errors
/// Fails if a step fails. Running the command again resumes at that step.
pub fn rotate(options: &Rotate) -> anyhow::Result<()> {
    sudo::require_root()?;
    let file = config(&options.pki, Part::Server);
    let text = files::read(&file)
        .context("run this command on a server that was set up by `trireme init` or `trireme join`")?;
    let server = server_of(&text).with_context(|| format!("in {}", file.display()))?;
    ensure!(
        !server.store_only,
        "this machine runs only a store member: run the command on a server"
    );
    single_threaded()?.block_on(async {
        let env = Env::production();
        let state = StateStore::new(&env, &server)?;
        let steps = Steps::begin("replacing the cluster's certificate authorities and keys:");
        let found = state.record().await?;
        let is_resumed = found.is_some();
        let record = match found {
            Some(record) => {
                println!("  continuing where the last attempt stopped");
                record
            }
            None => {
                let record = begin(&env, &state, &options.pki).await?;
                state.write(&record).await?;
                record
            }
        };
        let rotation = Rotation {
            keys: record.keys.keys(&record.id, &options.pki)?,
            pki: options.pki.clone(),
            record: Mutex::new(record),
            env,
            server,
            state,
            is_resumed,
        };
        rotation.run(&steps, options.token_grace).await?;
        steps.finish("all certificates come from the new authorities, and the old ones are refused");
        println!(
            "\nReplace copies of the administrator's kubeconfig: the new one is {} on a server\n\
             Join tokens were revoked: `trireme token create` on a server makes new ones\n\
             Older backups contain the old keys: save a new one",
            admin_conf(&options.pki).display()
        );
        Ok(())
    })
}

async fn begin(env: &Env, state: &StateStore, pki: &std::path::Path) -> anyhow::Result<Record> {
    let nodes = all_nodes(pki).await?;
    refuse_kubelets(&nodes)?;
    ensure!(
        !nodes.iter().any(|node| is_simulated(&node.metadata)),
        "simulated nodes can't follow a change of the CA; remove them first"
    );
    until(RETURN_TIMEOUT, async || refuse_silent(&all_nodes(pki).await?)).await?;
    let front_proxy = front_proxy::read(env, state.store(), pki).await?;
    let id = env.random.characters(b"abcdefghijklmnopqrstuvwxyz0123456789", 12);
    let keys = Keys::make(pki, front_proxy, &env.random, env.clock.now())?;
    Ok(Record {
        keys: Sealed::new(&keys, &id, pki, &env.random)?,
        id,
        step: Step::Trust,
        target: None,
    })
}

/// Fails if a node sends no heartbeats. The rotation would stop at it, with the join tokens revoked.
fn refuse_silent(nodes: &[Node]) -> anyhow::Result<()> {
    let is_silent = |node: &&Node| {
        let mut conditions = node.status.iter().flat_map(|status| &status.conditions).flatten();
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
    };
    match nodes.iter().find(is_silent).map(Node::name_any) {
        Some(name) => anyhow::bail!(
            "node {name} is unreachable, so nothing was changed; start it, or remove it if it is lost"
        ),
        None => Ok(()),
    }
}

/// Fails if a node has no agent of ours. A kubelet doesn't follow a change of the CA, so the
/// rotation would never finish.
fn refuse_kubelets(nodes: &[Node]) -> anyhow::Result<()> {
    let has_agent = |node: &&Node| {
        node.annotations()
            .keys()
            .any(|key| key.starts_with("trireme.io/"))
    };
    match nodes.iter().find(|node| !has_agent(node)) {
        Some(node) => anyhow::bail!(
            "node {} has no Trireme agent, so it can't follow a change of the CA",
            node.name_any()
        ),
        None => Ok(()),
    }
}

/// Opens a new client for each use, because the administrator's certificate changes during the rotation.
fn access(pki: &std::path::Path) -> anyhow::Result<Access> {
    Access::by_kubeconfig(&admin_conf(pki))
}

struct Rotation {
    env: Env,
    pki: PathBuf,
    server: Server,
    state: StateStore,
    record: Mutex<Record>,
    keys: Keys,
    is_resumed: bool,
}

impl Rotation {
    async fn run(&self, steps: &Steps, grace: Duration) -> anyhow::Result<()> {
        let Record {
            step: first, target, ..
        } = self.record.lock().await.clone();
        // The last attempt may have waited for a machine that was removed since.
        if let Some(address) = &target
            && !until(STEP_TIMEOUT, || self.machines())
                .await?
                .contains_key(address)
        {
            until(STEP_TIMEOUT, async || self.turn(address).release().await).await?;
        }
        for step in Step::ALL.into_iter().filter(|step| *step >= first) {
            let (machine, nodes) = match step {
                Step::Trust => ("trusts the new authorities", "nodes trust the new authorities"),
                Step::Use => ("uses the new keys", "nodes get new certificates"),
                Step::Forget => ("forgets the old keys", "nodes forget the old authorities"),
            };
            {
                let mut record = self.record.lock().await;
                (record.step, record.target) = (step, None);
                self.state.write(&record).await?;
            }
            if step == Step::Trust {
                let revoking = until(STEP_TIMEOUT, || self.revoke_tokens());
                steps.step("revoking join tokens", revoking).await?;
                // Idle nodes poll rarely. This lets them notice the rotation while the servers restart.
                // After an interruption, they may have the new CAs already, and must keep them.
                if !self.is_resumed {
                    until(STEP_TIMEOUT, || self.publish(self.keys.api.before(), true)).await?;
                }
            }
            until(STEP_TIMEOUT, || self.tell_aggregated(step)).await?;
            for (address, has_api) in until(STEP_TIMEOUT, || self.machines()).await? {
                let began = Instant::now();
                let turn = self.turn(&address);
                let advancing =
                    turn.keep_alive(until(STEP_TIMEOUT, || self.advance(&address, has_api, began)));
                steps.step(&format!("{address} {machine}"), advancing).await?;
            }
            let following = async {
                let bundle = self.keys.api.after(step).public;
                until(STEP_TIMEOUT, || self.publish(&bundle, true)).await?;
                until(STEP_TIMEOUT, || self.nodes_follow(step)).await
            };
            steps.step(nodes, following).await?;
            if step == Step::Use {
                let renewing = until(STEP_TIMEOUT, || self.renew_tokens());
                steps
                    .step("replacing service account tokens in Secrets", renewing)
                    .await?;
                if self.keys.replace_encryption() {
                    self.encrypt_anew(steps).await?;
                }
                let waiting = async {
                    sleep(grace).await;
                    Ok(())
                };
                let what = format!("giving pods {} s to read their new tokens", grace.as_secs());
                steps.step(&what, waiting).await?;
            }
        }
        let bundle = self.keys.api.after(Step::Forget).public;
        until(STEP_TIMEOUT, || self.publish(&bundle, false)).await?;
        self.state.clear().await
    }

    fn turn<'a>(&'a self, address: &'a str) -> Turn<'a> {
        Turn::among_servers(&self.env, &self.server, Purpose::Rotation(address))
    }

    /// Returns the addresses of servers and store members, and whether each runs an API server.
    async fn machines(&self) -> anyhow::Result<BTreeMap<String, bool>> {
        let mut machines = BTreeMap::new();
        if self.server.external.is_ours() {
            for member in servers::store(&self.env, &self.server)?.list().await? {
                machines.insert(servers::address(&member).to_owned(), false);
            }
        }
        for server in access(&self.pki)?.api_servers().await? {
            machines.insert(host(&server).to_owned(), true);
        }
        // Use the machine records to include servers that are down.
        // If skipped, those servers would come back with keys that nobody trusts.
        for machine in records::all(self.state.store()).await? {
            if machine.api.is_some() && (!machine.member || machines.contains_key(&machine.address)) {
                machines.insert(machine.address, true);
            }
        }
        Ok(machines)
    }

    /// Succeeds once the machine has finished the current rotation step and is ready again. Otherwise tells
    /// the machine to perform the step, if the cluster can tolerate its restart, and returns the reason to
    /// keep waiting as an error. `began` is when the wait for this machine started.
    async fn advance(&self, address: &str, has_api: bool, began: Instant) -> anyhow::Result<()> {
        let mut record = self.record.lock().await;
        let mut turn = self.turn(address);
        if !self.machines().await?.contains_key(address) {
            // The machine was removed, unless it only restarts before it has written its record. A skipped
            // server would come back with keys that nobody trusts, so it gets the time to show up.
            ensure!(
                began.elapsed() >= RESTART_TIMEOUT,
                "the server isn't ready again yet"
            );
            return turn.release().await;
        }
        let done = self.state.done().await?;
        if done
            .get(address)
            .is_some_and(|done| done.id == record.id && done.step == record.step)
        {
            let (overview, _) = Overview::for_control_plane(&access(&self.pki)?).await;
            let is_listed = overview
                .servers
                .iter()
                .any(|server| host(&server.name) == address);
            ensure!(is_listed || !has_api, "the server isn't ready again yet");
            overview.is_well(address)?;
            return turn.release().await;
        }
        if record.target.as_deref() != Some(address) {
            turn.acquire(health::can_spare(&self.env, &self.server, address))
                .await?;
            // After a failed write, the next attempt must write again.
            let next = Record {
                target: Some(address.to_owned()),
                ..record.clone()
            };
            self.state.write(&next).await?;
            *record = next;
        }
        anyhow::bail!("the machine hasn't restarted; if it is lost, `trireme remove` removes it")
    }

    /// Revokes all join tokens, because a token for servers gives access to an encrypted copy of
    /// the old keys.
    async fn revoke_tokens(&self) -> anyhow::Result<()> {
        let client = access(&self.pki)?.client;
        for token in tokens::list(&client).await? {
            tokens::delete(&client, &token.id).await?;
        }
        Ok(())
    }

    /// Publishes the CAs that aggregated API servers should trust.
    async fn tell_aggregated(&self, step: Step) -> anyhow::Result<()> {
        let client = access(&self.pki)?.client;
        let maps: Api<ConfigMap> = Api::namespaced(client, SYSTEM);
        let data = json!({"client-ca-file": self.keys.api.after(step).public});
        if let Some(pair) = &self.keys.front_proxy {
            front_proxy::write(&self.env, self.state.store(), &self.pki, pair.after(step)).await?;
        }
        merge(&maps, AUTHENTICATION, &json!({"data": data})).await
    }

    async fn nodes_follow(&self, step: Step) -> anyhow::Result<()> {
        let nodes = all_nodes(&self.pki).await?;
        let wanted = fingerprint(&self.keys.api.after(step).public);
        let lacks = |node: &&Node| node.annotations().get(TRUSTS) != Some(&wanted);
        let late: Vec<&Node> = nodes.iter().filter(lacks).collect();
        let name = late.first().and_then(|node| node.metadata.name.as_deref());
        ensure!(
            late.is_empty(),
            "{} of {} nodes haven't confirmed the current CAs yet, such as {}; `trireme remove` removes a lost node",
            late.len(),
            nodes.len(),
            name.unwrap_or_default()
        );
        Ok(())
    }

    /// Publishes the CAs that nodes should trust, and whether the rotation is still in progress.
    async fn publish(&self, bundle: &str, waits: bool) -> anyhow::Result<()> {
        let publisher = Publisher::new(&self.env, &self.server)?;
        let cluster = publisher.cluster(self.state.store()).await?;
        let mut data = Data::from([
            (BUNDLE.to_owned(), bundle.to_owned()),
            (CLUSTER.to_owned(), cluster.to_string()),
        ]);
        if waits {
            let count = all_nodes(&self.pki).await?.len();
            data.insert(SPREAD.to_owned(), (count / AGENTS).to_string());
        }
        publisher.write(AUTHORITIES, &data).await?;
        publisher.show_to_nodes(AUTHORITIES).await
    }

    /// Re-encrypts the stored Secrets. All API servers must already encrypt with the new key.
    async fn encrypt_anew(&self, steps: &Steps) -> anyhow::Result<()> {
        let providers = self.server.protection.encryption_provider_config.as_deref();
        let codec = encryption::codec(&self.pki, providers, &self.env.random)?;
        let encrypting = until(STEP_TIMEOUT, || secrets::encrypt_anew(self.state.store(), &codec));
        let unreadable = steps
            .step("encrypting stored Secrets with the new key", encrypting)
            .await?;
        if !unreadable.is_empty() {
            println!(
                "  no key decrypts these, which stay as they are: {}",
                unreadable.join(", ")
            );
        }
        Ok(())
    }

    /// Removes tokens signed with the old key from Secrets, so that the API servers issue new ones.
    async fn renew_tokens(&self) -> anyhow::Result<()> {
        let secrets: Api<Secret> = Api::all(access(&self.pki)?.client);
        let tokens = ListParams::default().fields(&format!("type={ACCOUNT_TOKEN}"));
        let signer = self.keys.account_key_id()?;
        for secret in with_retries(|| secrets.list(&tokens)).await?.items {
            let (Some(namespace), Some(name)) = (secret.metadata.namespace, secret.metadata.name) else {
                continue;
            };
            let token = secret.data.and_then(|mut data| data.remove("token"));
            if token.is_some_and(|token| signer_of(&token.0).as_deref() != Some(&*signer)) {
                let own: Api<Secret> = Api::namespaced(access(&self.pki)?.client, &namespace);
                merge(&own, &name, &json!({"data": {"token": null}})).await?;
            }
        }
        Ok(())
    }
}

async fn merge<K>(api: &Api<K>, name: &str, patch: &Value) -> anyhow::Result<()>
where
    K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let patched = with_retries(|| async {
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    })
    .await;
    patched
        .map(drop)
        .with_context(|| format!("failed to change {name}"))
}

/// Returns the `kid` from a JWT's header.
fn signer_of(token: &[u8]) -> Option<String> {
    let header = token.split(|byte| *byte == b'.').next()?;
    let header: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
    header["kid"].as_str().map(str::to_owned)
}

async fn all_nodes(pki: &std::path::Path) -> anyhow::Result<Vec<Node>> {
    let nodes: Api<Node> = Api::all(access(pki)?.client);
    let all = ListParams::default();
    Ok(with_retries(|| nodes.list(&all)).await?.items)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_node_without_heartbeats_keeps_a_rotation_from_beginning() {
        for (status, is_refused) in [("True", false), ("False", false), ("Unknown", true)] {
            let node = serde_json::json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
            let nodes = [serde_json::from_value(node).expect("a node")];
            assert_eq!(super::refuse_silent(&nodes).is_err(), is_refused, "{status}");
        }
    }

    #[test]
    fn a_rotation_is_refused_while_a_kubelet_is_a_member() {
        let node = |name: &str, annotation: &str| -> super::Node {
            let node = serde_json::json!({"metadata": {"name": name, "annotations": {annotation: "x"}}});
            serde_json::from_value(node).expect("a node")
        };
        let nodes = [
            node("ours", "trireme.io/volumes-folder"),
            node("stock", "volumes.kubernetes.io/controller-managed-attach-detach"),
        ];
        super::refuse_kubelets(&nodes[..1]).expect("only agents");
        let refusal = super::refuse_kubelets(&nodes).expect_err("a kubelet").to_string();
        assert!(
            refusal.starts_with("node stock has no Trireme agent"),
            "{refusal}"
        );
    }
}
