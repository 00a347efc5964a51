//! The API objects that the rules of policies depend on.
//!
//! One watch carries the policies of the namespaces of the node's pods, because a watch for each namespace would cost
//! the servers nearly one for each pod. It also has one namespace that proves that the cluster has any policy, and a few
//! that the node no longer needs. The agent gets all policies at its start, while there is none, and with static pods,
//! which may have to start in any namespace without an API server.

use super::OwnPods;
use super::peers::Peers;
use super::sandboxes::have_same_pods;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use kube::core::ObjectMeta;
use kubeclient::{Change, Changes, Namespaces, NarrowInformer, is_unreadable};
use nodeagent_core::{LocalPod, NamedPeers, PolicyInput, trim_peer};
use nodeagent_server_runtime::context::Context;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Bounds the wait for static pods, so that an unreadable manifest directory doesn't block other pods.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many namespaces stay watched without need. Dropping them restarts the watch, so they are
/// dropped together.
const SPARE_NAMESPACES: usize = 8;

pub(super) struct Watches {
    pub policies: NarrowInformer<NetworkPolicy>,
    pub own: OwnPods,
    /// Whether policies or the node's own pods have changed since the writer has reset this.
    pub has_local_change: bool,
    policy_changes: Changes<NetworkPolicy>,
    held: watch::Receiver<Namespaces>,
    /// A watched namespace with a policy. It proves that the cluster has one, so that all pods'
    /// addresses are checked.
    witness: Option<String>,
    own_changes: Changes<Pod>,
    peers: Peers,
    /// The namespaces with sandboxes, as of the last snapshot.
    tenants: BTreeMap<String, Tenant>,
}

/// The sandboxes of one namespace.
#[derive(Default)]
struct Tenant {
    pods: Vec<LocalPod>,
    /// The policies that isolate any of them. `None` if the namespace's policies are unknown or have changed.
    isolating: Option<Vec<Arc<NetworkPolicy>>>,
    named: Arc<NamedPeers>,
}

impl Watches {
    pub fn new(policies: NarrowInformer<NetworkPolicy>, own: OwnPods) -> Self {
        Self {
            policy_changes: policies.store().subscribe().with_unseen_deletions(),
            held: policies.held(),
            has_local_change: true,
            witness: None,
            own_changes: own.bound.subscribe(),
            policies,
            own,
            peers: Peers::default(),
            tenants: BTreeMap::new(),
        }
    }

    /// Waits for the static pods to be loaded. Before that, running static pods would be treated
    /// as unknown pods.
    pub async fn manifests_read(&self) {
        let _unreadable = tokio::time::timeout(MANIFEST_TIMEOUT, self.own.statics.synced()).await;
    }

    /// Marks the changes of policies and own pods as seen.
    /// Returns whether the cluster may have a policy, or `None` until it is known which pods are isolated.
    pub fn begin_round(&mut self) -> Option<bool> {
        while let Some(change) = self.policy_changes.try_recv() {
            self.has_local_change = true;
            if let Some(tenant) = self.tenants.get_mut(namespace_of(&change.key)) {
                tenant.isolating = None;
            }
        }
        while let Some(change) = self.own_changes.try_recv() {
            self.has_local_change = self.has_local_change || calls_for_round(change, &self.tenants);
        }
        self.has_local_change |= self.held.borrow_and_update().has_changed();
        let is_synced = self.policies.store().is_synced();
        let has_policies = is_synced.then(|| !self.policies.is_cluster_empty())?;
        (!has_policies || self.own.bound.is_synced()).then_some(has_policies)
    }

    /// Narrows the policies to the namespaces of the node's pods, of its sandboxes and of the witness.
    /// Without a witness, only a watch of all namespaces can tell whether the cluster has a policy.
    pub fn choose_namespaces(&mut self, context: &Context, local: &[LocalPod]) {
        // A static pod of any namespace may have to start while no API server responds.
        if context.config.static_pods.is_some() || !self.own.bound.is_synced() {
            return;
        }
        let store = self.policies.store();
        self.witness.take_if(|name| store.list_namespace(name).is_empty());
        if self.witness.is_none() && !store.is_empty() {
            // Choose at random, so that fewer nodes depend on the same namespace.
            let all = store.list();
            let chosen = all.get(context.env.random.u64() as usize % all.len().max(1));
            self.witness = chosen.and_then(|policy| policy.metadata.namespace.clone());
        }
        let Some(witness) = self.witness.as_deref() else {
            return self.policies.want(Namespaces::All);
        };
        let bound = self.own.bound.list();
        let mut names = BTreeSet::from([witness]);
        names.extend(local.iter().map(|pod| pod.namespace.as_str()));
        names.extend(bound.iter().filter_map(|pod| pod.metadata.namespace.as_deref()));
        let wanted = with_spare(&names, &self.held.borrow());
        self.policies.want(wanted);
    }

    /// Returns the objects for the rules of the `local` pods, and whether their peers are complete.
    /// Adapts the watches to those pods.
    pub fn snapshot(
        &mut self,
        context: &Context,
        has_policies: bool,
        local: Vec<LocalPod>,
    ) -> (PolicyInput, bool) {
        let mut by_namespace: BTreeMap<&str, Vec<LocalPod>> = BTreeMap::new();
        for pod in &local {
            by_namespace.entry(&pod.namespace).or_default().push(pod.clone());
        }
        self.tenants
            .retain(|name, _| by_namespace.contains_key(name.as_str()));
        let mut policies = Vec::new();
        for (name, pods) in by_namespace {
            let tenant = self.tenants.entry(name.to_owned()).or_default();
            let is_same = have_same_pods(&tenant.pods, &pods) && self.held.borrow().contains(name);
            if let Some(isolating) = tenant.isolating.as_ref().filter(|_| is_same) {
                policies.extend_from_slice(isolating);
            } else {
                let known = self.policies.list_namespace(name);
                let is_known = known.is_some();
                let all = closed_if_unknown(name, known).into_iter();
                let isolating = all.filter(|policy| pods.iter().any(|pod| pod.is_isolated_by(policy)));
                let isolating: Vec<_> = isolating.map(closed_if_unreadable).collect();
                policies.extend_from_slice(&isolating);
                tenant.named = Arc::new(NamedPeers::new(&isolating, &pods));
                tenant.isolating = is_known.then_some(isolating);
            }
            tenant.pods = pods;
        }
        let mut input = PolicyInput {
            policies,
            is_enforced: has_policies,
            local,
            ..PolicyInput::default()
        };
        let named: Vec<_> = self
            .tenants
            .values()
            .map(|tenant| Arc::clone(&tenant.named))
            .collect();
        let is_complete = self.peers.fill(context, named, &mut input);
        (input, is_complete)
    }

    /// Waits until something changes that the rules may depend on. This method is cancel safe.
    pub async fn changed(&mut self) {
        // Most changes of own pods are ignored, and must not restart the wait for all peers.
        let mut peers = std::pin::pin!(self.peers.changed());
        loop {
            let change = tokio::select! {
                biased;
                () = self.policy_changes.ready() => break,
                Ok(()) = self.held.changed() => break,
                () = &mut peers => return,
                change = self.own_changes.recv() => change,
            };
            if !self.policies.store().is_empty() && calls_for_round(change, &self.tenants) {
                break;
            }
        }
        self.has_local_change = true;
    }
}

fn calls_for_round(change: Change<Pod>, tenants: &BTreeMap<String, Tenant>) -> bool {
    let [old, new] = [change.old, change.new].map(|pod| pod.as_deref().map(trim_peer));
    let tenant = tenants.get(namespace_of(&change.key));
    let local = tenant.map(|tenant| tenant.pods.as_slice()).unwrap_or_default();
    may_change_rules(old, new, local)
}

fn namespace_of(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}

/// Whether a change of one of the node's pods calls for a round.
/// The pods are trimmed, and `local` has the known sandboxes of their namespace.
fn may_change_rules(old: Option<Pod>, new: Option<Pod>, local: &[LocalPod]) -> bool {
    let name = new
        .as_ref()
        .or(old.as_ref())
        .and_then(|pod| pod.metadata.name.clone());
    let mut own = local
        .iter()
        .filter(|local| local.pod.as_ref().is_none_or(|pod| pod.metadata.name == name));
    let (Some(mut old), Some(new)) = (old, new) else {
        // A pod has rules only while it has a sandbox, and its first container asks for them.
        return own.next().is_some();
    };
    // The first address in the status is no news if the runtime has reported it.
    if let (Some(before), Some(now)) = (&mut old.status, &new.status)
        && before.pod_ip.is_none()
        && let Some(address) = now.pod_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok())
        && own.any(|local| local.pod.is_some() && local.addresses.contains(&address))
    {
        before.pod_ip.clone_from(&now.pod_ip);
        before.pod_ips.clone_from(&now.pod_ips);
    }
    old != new
}

/// Returns `held` if it has the `needed` namespaces and few others.
fn with_spare(needed: &BTreeSet<&str>, held: &Namespaces) -> Namespaces {
    match held {
        Namespaces::Only(names)
            if needed.iter().all(|name| names.contains(*name))
                && names.len() <= needed.len() + SPARE_NAMESPACES =>
        {
            held.clone()
        }
        _ => Namespaces::Only(needed.iter().map(|name| (*name).to_owned()).collect()),
    }
}

/// Returns the policies of a namespace, or one that denies all traffic while they are unknown.
fn closed_if_unknown(namespace: &str, known: Option<Vec<Arc<NetworkPolicy>>>) -> Vec<Arc<NetworkPolicy>> {
    known.unwrap_or_else(|| {
        let metadata = ObjectMeta {
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        };
        vec![closed(&NetworkPolicy { metadata, spec: None })]
    })
}

/// Replaces a policy that couldn't be fully decoded with one that denies all traffic.
/// A rule with missing peers or ports would allow everything.
fn closed_if_unreadable(policy: Arc<NetworkPolicy>) -> Arc<NetworkPolicy> {
    if !is_unreadable(&policy.metadata) {
        return policy;
    }
    closed(&policy)
}

/// Returns a policy that selects the same pods, and denies all their traffic.
fn closed(policy: &NetworkPolicy) -> Arc<NetworkPolicy> {
    Arc::new(NetworkPolicy {
        metadata: policy.metadata.clone(),
        spec: Some(NetworkPolicySpec {
            pod_selector: policy.spec.as_ref().and_then(|spec| spec.pod_selector.clone()),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ..NetworkPolicySpec::default()
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::{Arc, BTreeSet, LocalPod, Namespaces, Pod, SPARE_NAMESPACES, may_change_rules, with_spare};
    use serde_json::{Value, json};

    #[test]
    fn neither_a_pod_without_a_sandbox_nor_a_known_address_causes_a_round() {
        let pod = |app: &str, status: Value| -> Option<Pod> {
            let pod = json!({"metadata": {"name": "p", "labels": {"app": app}}, "status": status});
            Some(serde_json::from_value(pod).expect("a pod"))
        };
        let bound = pod("a", json!({}));
        let local = [LocalPod {
            namespace: String::new(),
            pod: bound.clone().map(Arc::new),
            addresses: vec![[10_u8, 0, 0, 1].into()],
            port: None,
        }];
        assert!(!may_change_rules(None, bound.clone(), &[]));
        assert!(!may_change_rules(bound.clone(), None, &[]));
        assert!(may_change_rules(None, bound.clone(), &local));
        for (new, matters) in [
            (pod("a", json!({"podIP": "10.0.0.1"})), false),
            (pod("a", json!({"podIP": "10.0.0.2"})), true),
            (pod("b", json!({"podIP": "10.0.0.1"})), true),
            (pod("a", json!({"podIP": "10.0.0.1", "phase": "Failed"})), true),
            (None, true),
        ] {
            assert_eq!(may_change_rules(bound.clone(), new, &local), matters);
        }
    }

    #[test]
    fn unneeded_namespaces_are_dropped_together() {
        let names = |count: usize| {
            (0..count)
                .map(|number| number.to_string())
                .collect::<BTreeSet<_>>()
        };
        let most = 2 + SPARE_NAMESPACES;
        for (held, wanted) in [(1, 2), (most, most), (most + 1, 2)] {
            let held = Namespaces::Only(names(held));
            assert_eq!(
                with_spare(&BTreeSet::from(["0", "1"]), &held),
                Namespaces::Only(names(wanted))
            );
        }
    }
}
