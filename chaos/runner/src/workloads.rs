//! Finds the pods that a target names, and gives them their faults.

use crate::cluster::Inventory;
use crate::pod_faults::{self, Onset, Pressure, Ranges, Sandbox};
use crate::rollout;
use anyhow::Context as _;
use chaos_engine::{Choice, PodEffect, Pods};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use trireme_host::requests;

pub struct Workloads<'a> {
    inventory: &'a Inventory,
    client: kube::Client,
    /// The sandboxes that were ever found. Their indexes are the engine's ids.
    sandboxes: RefCell<Vec<Sandbox>>,
    /// The addresses of each of those.
    addresses: RefCell<BTreeMap<usize, Vec<IpAddr>>>,
    pressures: RefCell<BTreeMap<(usize, PodEffect), Pressure>>,
    /// The annotation of the active rollout. Pods of one workload share it, so that it restarts once.
    rollout: RefCell<Option<String>>,
    /// The API's last answer for each target.
    known: RefCell<BTreeMap<Pods, Vec<Pod>>>,
    ranges: RefCell<Ranges>,
    /// Why an active effect has hit nothing.
    missed: RefCell<BTreeMap<(usize, PodEffect), &'static str>>,
}

impl<'a> Workloads<'a> {
    pub fn new(inventory: &'a Inventory, client: kube::Client) -> Self {
        Self {
            inventory,
            client,
            sandboxes: RefCell::default(),
            addresses: RefCell::default(),
            pressures: RefCell::default(),
            rollout: RefCell::default(),
            known: RefCell::default(),
            ranges: RefCell::default(),
            missed: RefCell::default(),
        }
    }

    /// Returns the matching pods that run, sorted by name. While the API is away, its last answer is used.
    pub async fn find(&self, wanted: &Pods) -> anyhow::Result<Vec<chaos_engine::Pod>> {
        let pods = match self.fetch(wanted).await {
            Ok(pods) => pods,
            Err(error) => self.known.borrow().get(wanted).cloned().ok_or(error)?,
        };
        let mut found = Vec::new();
        for pod in &pods {
            if let Some((node, sandbox)) = sandbox_of(self.inventory, pod)? {
                let registered = self.register(node, sandbox);
                let addresses = pod
                    .status
                    .iter()
                    .flat_map(|status| status.pod_ips.iter().flatten());
                let addresses = addresses.filter_map(|address| address.ip.parse().ok());
                self.addresses
                    .borrow_mut()
                    .insert(registered.id, addresses.collect());
                found.push(registered);
            }
        }
        self.known.borrow_mut().insert(wanted.clone(), pods);
        Ok(found)
    }

    async fn fetch(&self, wanted: &Pods) -> anyhow::Result<Vec<Pod>> {
        if self.ranges.borrow().pods.is_empty() {
            let ranges = self.read_ranges().await?;
            self.ranges.replace(ranges);
        }
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &wanted.namespace);
        let mut found = match &wanted.choice {
            Choice::One(selector) | Choice::All(selector) => {
                requests::bounded(pods.list(&ListParams::default().labels(selector)))
                    .await?
                    .items
            }
            Choice::Holder(lease) => self.holder(&wanted.namespace, lease).await?,
        };
        found.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        Ok(found)
    }

    /// A holder's identity is its host name, which is the name of its pod.
    /// client-go's users append `_` and a UUID.
    async fn holder(&self, namespace: &str, lease: &str) -> anyhow::Result<Vec<Pod>> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), namespace);
        let holder = requests::bounded(leases.get_opt(lease))
            .await?
            .and_then(|lease| lease.spec?.holder_identity);
        let name = holder.as_deref().and_then(|holder| holder.split('_').next());
        let Some(name) = name.filter(|name| kuberules::names::is_dns1123_subdomain(name)) else {
            return Ok(Vec::new());
        };
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        let all = requests::bounded(Api::<Pod>::all(self.client.clone()).list(&named))
            .await?
            .items;
        let (beside, others): (Vec<Pod>, Vec<Pod>) = all
            .into_iter()
            .partition(|pod| pod.namespace().as_deref() == Some(namespace));
        // A pod of another namespace counts only if there is no doubt.
        Ok(if beside.is_empty() && others.len() == 1 {
            others
        } else {
            beside
        })
    }

    async fn read_ranges(&self) -> anyhow::Result<Ranges> {
        let nodes =
            requests::bounded(Api::<Node>::all(self.client.clone()).list(&ListParams::default())).await?;
        let services =
            requests::bounded(Api::<ServiceCIDR>::all(self.client.clone()).list(&ListParams::default()))
                .await?;
        Ok(Ranges {
            pods: nodes
                .into_iter()
                .filter(|node| self.inventory.nodes().any(|real| real.name == node.name_any()))
                .filter_map(|node| node.spec?.pod_cidrs)
                .flatten()
                .collect(),
            services: services
                .into_iter()
                .filter_map(|range| range.spec?.cidrs)
                .flatten()
                .collect(),
            peer: Vec::new(),
        })
    }

    fn register(&self, machine: usize, sandbox: Sandbox) -> chaos_engine::Pod {
        let mut sandboxes = self.sandboxes.borrow_mut();
        let name = sandbox.name.clone();
        let known = sandboxes.iter().position(|known| *known == sandbox);
        let id = known.unwrap_or(sandboxes.len());
        match sandboxes.get_mut(id) {
            // It may have further shims by now.
            Some(known) => *known = sandbox,
            None => sandboxes.push(sandbox),
        }
        chaos_engine::Pod { id, name, machine }
    }

    pub async fn begin(&self, pod: usize, effect: PodEffect, onset: Onset) -> anyhow::Result<()> {
        let sandbox = self.sandboxes.borrow()[pod].clone();
        let failed = || format!("failed to give pod {} its fault", sandbox.name);
        let missed = match effect {
            PodEffect::Delete => {
                let deleted = delete(&self.client, &sandbox, DeleteParams::default()).await;
                deleted.err().map(|_| "couldn't be deleted")
            }
            PodEffect::Rollout => {
                let now = || jiff::Timestamp::now().to_string();
                let stamp = self.rollout.borrow_mut().get_or_insert_with(now).clone();
                let restarted = rollout::restart(&self.client, &sandbox.name, &stamp).await;
                restarted.unwrap_or(Some("has a workload that couldn't be restarted"))
            }
            PodEffect::Cpu | PodEffect::Memory => {
                let pressure = Pressure::begin(&sandbox, effect).await.with_context(failed)?;
                pressure
                    .map(|pressure| self.pressures.borrow_mut().insert((pod, effect), pressure))
                    .err()
            }
            _ => {
                let mut ranges = self.ranges.borrow().clone();
                if let PodEffect::Apart(peer) = effect {
                    ranges.peer = self.addresses.borrow().get(&peer).cloned().unwrap_or_default();
                }
                pod_faults::begin(&self.inventory.run_directory, &sandbox, effect, &ranges, onset)
                    .with_context(failed)?
            }
        };
        self.missed
            .borrow_mut()
            .extend(missed.map(|reason| ((pod, effect), reason)));
        Ok(())
    }

    pub fn end(&self, pod: usize, effect: PodEffect) -> anyhow::Result<()> {
        self.missed.borrow_mut().remove(&(pod, effect));
        self.pressures.borrow_mut().remove(&(pod, effect));
        if effect == PodEffect::Rollout {
            self.rollout.take();
        }
        pod_faults::end(
            &self.inventory.run_directory,
            &self.sandboxes.borrow()[pod],
            effect,
        )
    }

    /// Ends the faults that only this process knows of.
    pub(crate) fn end_pressures(&self) {
        self.pressures.borrow_mut().clear();
    }

    /// Says why an effect couldn't begin, if so.
    pub fn why_missed(&self, pod: usize, effect: PodEffect) -> Option<&'static str> {
        self.missed.borrow().get(&(pod, effect)).copied()
    }

    pub fn idleness(&self, pod: usize, effect: PodEffect) -> Option<String> {
        let sandbox = &self.sandboxes.borrow()[pod];
        let untouched = match effect {
            PodEffect::Kill
            | PodEffect::Delete
            | PodEffect::Pause
            | PodEffect::Rollout
            | PodEffect::Cpu
            | PodEffect::Memory => None,
            PodEffect::Apart(_) => Some("got no packet from the other side"),
            PodEffect::Dns => Some("sent no DNS query"),
            PodEffect::Partition => Some("talked to no pod or Service"),
            PodEffect::Cut | PodEffect::Delay(_) | PodEffect::Loss(_) => Some("had no packet that was hit"),
        };
        let missed = self.why_missed(pod, effect);
        let reason = missed.or_else(|| untouched.filter(|_| pod_faults::has_met_nothing(sandbox, effect)))?;
        Some(format!("pod {} {reason}", sandbox.name))
    }
}

/// Returns the index of the pod's node and its sandbox there, if it runs.
pub fn sandbox_of(inventory: &Inventory, pod: &Pod) -> anyhow::Result<Option<(usize, Sandbox)>> {
    let name = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
    let Some(node) = inventory.hosts.iter().position(|node| Some(&node.name) == name) else {
        return Ok(None);
    };
    // The sandbox of a static pod has the UID that its mirror pod names.
    let uid = pod
        .annotations()
        .get("kubernetes.io/config.mirror")
        .or(pod.metadata.uid.as_ref());
    let sandbox = Sandbox::list(&inventory.hosts[node])?
        .into_iter()
        .find(|sandbox| Some(&sandbox.uid) == uid);
    Ok(sandbox.map(|sandbox| (node, sandbox)))
}

/// Deletes the pod of this sandbox, but no later one of the same name.
pub async fn delete(
    client: &kube::Client,
    sandbox: &Sandbox,
    parameters: DeleteParams,
) -> anyhow::Result<()> {
    let (namespace, name) = sandbox.name.split_once('/').context("the pod has no namespace")?;
    let parameters = parameters.preconditions(Preconditions {
        uid: Some(sandbox.uid.clone()),
        resource_version: None,
    });
    requests::bounded(Api::<Pod>::namespaced(client.clone(), namespace).delete(name, &parameters))
        .await
        .map(drop)
}
