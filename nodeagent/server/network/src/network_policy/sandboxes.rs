//! Tracks the addresses and ports of this node's sandboxes, as the container runtime reports them.

use super::OwnPods;
use crate::nftables::RulesetSink;
use k8s_openapi::api::core::v1::Pod;
use nodeagent_core::{ContainerState, LocalPod, ObservedSandbox, trim_peer};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::policy_gate::{Request, RulesError};
use nodeagent_server_runtime::runtime;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Bounds the time for which a hung runtime can delay policy changes.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sandboxes {
    by_id: BTreeMap<String, Sandbox>,
    were_listed: bool,
}

struct Sandbox {
    pod_uid: String,
    observed: ObservedSandbox,
    local: LocalPod,
    /// The version of the pod that `local` has.
    trimmed_from: Weak<Pod>,
    /// Why the sandbox's port in the built-in network couldn't be determined.
    port_error: Option<RulesError>,
    is_admitted: bool,
}

impl Sandboxes {
    pub fn were_listed(&self) -> bool {
        self.were_listed
    }

    /// Returns the sandboxes that have addresses. Ready and newer sandboxes come first, so that they take
    /// precedence if two sandboxes have the same address.
    pub fn pods(&self) -> Vec<LocalPod> {
        let mut all: Vec<_> = self
            .by_id
            .values()
            .filter(|sandbox| !sandbox.local.addresses.is_empty())
            .collect();
        all.sort_by_key(|sandbox| Reverse((sandbox.observed.ready, sandbox.observed.created_at)));
        all.into_iter().map(|sandbox| sandbox.local.clone()).collect()
    }

    /// Updates the sandboxes from the runtime. A pod that is deleted from the API keeps its last labels for
    /// as long as it runs.
    pub async fn refresh(
        &mut self,
        context: &Context,
        sink: &dyn RulesetSink,
        own: &OwnPods,
    ) -> Result<(), RulesError> {
        let listed = tokio::time::timeout(TIMEOUT, self.list(context, sink)).await;
        let pods = [own.statics.list(), own.bound.list()].concat();
        let pods: BTreeMap<_, _> = pods
            .iter()
            .filter_map(|pod| Some((pod.metadata.uid.as_deref()?, pod)))
            .collect();
        for sandbox in self.by_id.values_mut() {
            if let Some(pod) = pods.get(sandbox.pod_uid.as_str())
                && !std::ptr::eq(sandbox.trimmed_from.as_ptr(), Arc::as_ptr(pod))
            {
                sandbox.trimmed_from = Arc::downgrade(pod);
                // Rules don't read a local pod's status.
                // Keep an equal pod, because results are reused by its identity.
                let trimmed = Pod {
                    status: None,
                    ..trim_peer(pod)
                };
                if sandbox.local.pod.as_deref() != Some(&trimmed) {
                    sandbox.local.pod = Some(Arc::new(trimmed));
                }
            }
        }
        let listed = listed.unwrap_or(Err(runtime::RuntimeError::TimedOut));
        listed.map_err(RulesError::Runtime)
    }

    /// Checks that the rules that were just written cover the request's sandbox.
    pub async fn admit(&mut self, request: &Request, sink: &dyn RulesetSink) -> Result<(), RulesError> {
        let sandbox = self.by_id.get_mut(&request.sandbox.id);
        let sandbox = sandbox.filter(|sandbox| !sandbox.local.addresses.is_empty());
        let sandbox = sandbox.ok_or(RulesError::NoAddress)?;
        if !request.is_first || sandbox.is_admitted {
            return Ok(());
        }
        if let Some(error) = &sandbox.port_error {
            return Err(error.clone());
        }
        // Delete the conntrack entries of the address's previous owner, whose connections would otherwise
        // bypass the policies as established ones.
        for address in &sandbox.local.addresses {
            if let Err(error) = sink.end_flows_of(*address).await {
                tracing::warn!(%error, %address, "failed to delete the conntrack entries of a reused pod address");
            }
        }
        sandbox.is_admitted = true;
        Ok(())
    }

    async fn list(&mut self, context: &Context, sink: &dyn RulesetSink) -> runtime::Result<()> {
        let mut live = BTreeSet::new();
        for (uid, summary) in context.list_pods().await? {
            // Containers keep their network when the sandbox's own process dies.
            let mut states = summary.containers.values();
            let lingers = states.any(|state| *state != ContainerState::Exited)
                && !summary.sandboxes.values().any(|ready| *ready);
            for (id, ready) in summary.sandboxes {
                if !ready && !lingers {
                    continue;
                }
                live.insert(id.clone());
                if let Some(known) = self.by_id.get_mut(&id)
                    && known.port_error.is_none()
                    && (known.observed.ready || !ready)
                {
                    known.observed.ready = ready;
                    continue;
                }
                let observed = context.runtime.observe(&uid).await?.sandboxes;
                let Some(observed) = observed.into_iter().find(|sandbox| sandbox.id == id) else {
                    continue;
                };
                let addresses = addresses(&observed);
                let port = if addresses.is_empty() {
                    Ok(None)
                } else {
                    sink.pod_port(&id).await.map_err(RulesError::from)
                };
                let sandbox = Sandbox {
                    pod_uid: uid.clone(),
                    observed,
                    port_error: port
                        .clone()
                        .err()
                        .filter(|_| context.config.network_plugin.is_none()),
                    local: LocalPod {
                        namespace: summary.namespace.clone(),
                        pod: None,
                        addresses,
                        port: port.unwrap_or_default(),
                    },
                    trimmed_from: Weak::new(),
                    is_admitted: false,
                };
                if let Some(error) = &sandbox.port_error
                    && !self.by_id.contains_key(&id)
                {
                    tracing::warn!(%error,
                        pod = summary.name,
                        "failed to find a pod's port, which NetworkPolicies need"
                    );
                }
                self.by_id.insert(id, sandbox);
            }
        }
        self.by_id.retain(|id, _| live.contains(id));
        self.were_listed = true;
        Ok(())
    }
}

/// Whether two lists of sandboxes share their Pod objects, so that the same policies select them.
pub(super) fn have_same_pods(one: &[LocalPod], other: &[LocalPod]) -> bool {
    let identity = |local: &LocalPod| local.pod.as_ref().map(Arc::as_ptr);
    one.iter().map(identity).eq(other.iter().map(identity))
}

pub(super) fn addresses(sandbox: &ObservedSandbox) -> Vec<IpAddr> {
    sandbox.ips.iter().filter_map(|ip| ip.parse().ok()).collect()
}
