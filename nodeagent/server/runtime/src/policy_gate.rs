//! Delays the start of each container until its pod's NetworkPolicy rules are in the kernel.
//!
//! Policies and pods arrive through separate watches, so the agent can see a pod before a policy that was
//! created earlier. It therefore lists the policies of the pod's namespace, and waits until the watch has
//! delivered them. For a namespace that is new to the node, the informer's own list is enough.

use crate::runtime::RuntimeError;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use kubeclient::NarrowInformer;
use nodeagent_core::{ObservedSandbox, PodModel, PodObservation};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// The capacity of the request queue of the task that writes the rules.
/// When it is full, further containers wait.
pub const BACKLOG: usize = 256;
/// How long static pods and restarting pods wait for an API server. They can start without one.
const API_TIMEOUT: Duration = Duration::from_secs(2);
/// The policy watch is restarted if it doesn't catch up within this time, plus twice the time of the list.
/// Without that allowance, an overloaded server would get more requests for each pod.
const WATCH_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Gate {
    client: Client,
    policies: NarrowInformer<NetworkPolicy>,
    requests: mpsc::Sender<Request>,
}

/// A request to the task that writes the rules, asking whether a container may start in a sandbox.
pub struct Request {
    pub sandbox: ObservedSandbox,
    /// Whether this is the sandbox's first container.
    pub is_first: bool,
    pub static_pod: Option<Arc<Pod>>,
    pub reply: oneshot::Sender<Result<(), RulesError>>,
}

/// Why a pod's NetworkPolicy rules couldn't be written. The same error is sent to all waiting containers.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RulesError {
    #[error(transparent)]
    Host(Arc<io::Error>),
    #[error("failed to list sandboxes: {0}")]
    Runtime(RuntimeError),
    #[error("its sandbox has no address")]
    NoAddress,
}

impl From<io::Error> for RulesError {
    fn from(error: io::Error) -> Self {
        Self::Host(Arc::new(error))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum NotIsolated {
    #[error("failed to list the pod's NetworkPolicies: {}", kubeclient::error_message(.0))]
    Policies(Box<kube::Error>),
    #[error("failed to write the pod's network rules: {0}")]
    Rules(RulesError),
    #[error("the pod's network rules are not written yet")]
    Pending,
}

impl Gate {
    /// Creates a `Gate` and the receiver of its requests.
    /// Each container starts only after its request has been answered.
    pub fn new(client: Client, env: &Env) -> (Self, mpsc::Receiver<Request>) {
        let (requests, receiver) = mpsc::channel(BACKLOG);
        let policies = NarrowInformer::new(Api::all(client.clone()), env);
        (
            Self {
                client,
                policies,
                requests,
            },
            receiver,
        )
    }

    pub fn policies(&self) -> &NarrowInformer<NetworkPolicy> {
        &self.policies
    }

    /// Waits until the pod's rules are written, so that a container may start in the pod's current sandbox.
    pub async fn pass(&self, model: &PodModel, observed: &PodObservation) -> Result<(), NotIsolated> {
        let sandbox = observed.ready_sandbox().ok_or(NotIsolated::Pending)?.clone();
        let is_first = !observed
            .containers
            .iter()
            .any(|container| container.sandbox_id == sandbox.id);
        // Only static pods have no resource version.
        let is_static = model.pod.metadata.resource_version.is_none();
        let caught_up = self.catch_up(&model.namespace);
        if observed.containers.is_empty() && !is_static {
            caught_up
                .await
                .map_err(|error| NotIsolated::Policies(Box::new(error)))?;
        } else if is_first {
            let _unreachable = timeout(API_TIMEOUT, caught_up).await;
        }
        let (reply, response) = oneshot::channel();
        let static_pod = is_static.then(|| Arc::clone(&model.pod));
        let request = Request {
            sandbox,
            is_first,
            static_pod,
            reply,
        };
        self.requests
            .send(request)
            .await
            .map_err(|_| NotIsolated::Pending)?;
        response
            .await
            .map_err(|_| NotIsolated::Pending)?
            .map_err(NotIsolated::Rules)
    }

    /// Waits until the informer cache has every change that was made to the namespace's policies
    /// before this call.
    async fn catch_up(&self, namespace: &str) -> kube::Result<()> {
        if timeout(WATCH_TIMEOUT, self.policies.add_fresh(namespace)).await == Ok(true) {
            return Ok(());
        }
        let api: Api<NetworkPolicy> = Api::namespaced(self.client.clone(), namespace);
        let store = self.policies.store();
        loop {
            self.policies.want_also(namespace);
            let began = Instant::now();
            let list = api.list_metadata(&ListParams::default()).await?;
            let listed = versions(list.items.iter());
            let listed_at = number(list.metadata.resource_version.as_deref());
            let is_current = || {
                let Some(cached) = self.policies.list_namespace(namespace) else {
                    return false;
                };
                let cached = versions(cached.iter().map(AsRef::as_ref));
                listed
                    .iter()
                    .all(|(name, version)| cached.get(name) >= Some(version))
                    && cached
                        .iter()
                        .all(|(name, version)| listed.contains_key(name) || *version > listed_at)
            };
            let caught_up = async {
                store.synced().await;
                let mut changes = store.subscribe();
                let mut held = self.policies.held();
                while !is_current() {
                    tokio::select! {
                        biased;
                        () = changes.ready() => {}
                        Ok(()) = held.changed() => {}
                    }
                    while changes.try_recv().is_some() {}
                }
            };
            if timeout(WATCH_TIMEOUT + began.elapsed() * 2, caught_up)
                .await
                .is_ok()
            {
                return Ok(());
            }
            self.policies.refreshed().await;
        }
    }
}

fn versions<'a, K: kube::Resource + 'a>(
    objects: impl Iterator<Item = &'a K>,
) -> BTreeMap<String, Option<u64>> {
    objects
        .map(|object| {
            (
                object.name_any(),
                number(object.meta().resource_version.as_deref()),
            )
        })
        .collect()
}

fn number(version: Option<&str>) -> Option<u64> {
    version?.parse().ok()
}
