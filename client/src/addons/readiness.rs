//! Decides whether an add-on works. If it doesn't, the API server's diagnosis says why.
//!
//! The probes in the manifests test each add-on's function, so ready pods mean a working add-on.

use super::manifest::{NAMESPACE, images_of};
use crate::{advice, diagnosis};
use diagnosis_core::Problem;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::{Resource, ResourceExt as _};
use kuberules::status::is_node_ready;

/// An add-on's objects in a cluster, and the nodes on which it may run.
#[derive(Default)]
pub struct Observed {
    pub deployments: Vec<Deployment>,
    pub daemon_sets: Vec<DaemonSet>,
    pub services: Vec<Service>,
    pub pods: Vec<Pod>,
    pub nodes: Vec<Node>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Working {
    /// The address of the add-on's load balancer. Empty if it has none.
    pub address: String,
    pub notes: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub text: String,
    /// The query for the diagnosis of the object that isn't ready.
    pub query: Option<String>,
}

impl Obstacle {
    pub fn plain(text: String) -> Self {
        Self { text, query: None }
    }

    fn new<K: Resource<DynamicType = ()>>(object: &K, state: &str) -> Self {
        let (group, resource, name) = (K::group(&()), K::plural(&()), object.name_any());
        Self {
            text: format!("{} `{name}` {state}", K::kind(&())),
            query: Some(format!(
                "group={group}&resource={resource}&namespace={NAMESPACE}&name={name}"
            )),
        }
    }

    /// Returns the text with the worst problem of the object's diagnosis.
    pub fn explain(self, problem: Option<&Problem>) -> String {
        let Some(problem) = problem else {
            let hint = format!("`kubectl -n {NAMESPACE} get pods,events` shows more");
            return format!("{}; {}", self.text, advice::text(&hint));
        };
        let mut problem = problem.clone();
        if problem.rule == "pull" {
            problem.remedy += " `--image-registry` or `--image` of `addons enable` names another source.";
        }
        let details = diagnosis::details(&problem, &[]).join("\n");
        format!("{}\n{}\n{details}", self.text, diagnosis::headline(&problem))
    }
}

impl Observed {
    /// The images that the workloads name in the cluster, each once.
    pub fn images(&self) -> Vec<String> {
        let deployments = self.deployments.iter();
        let deployments = deployments.filter_map(|deployment| Some(&deployment.spec.as_ref()?.template));
        let sets = self.daemon_sets.iter();
        let sets = sets.filter_map(|set| Some(&set.spec.as_ref()?.template));
        images_of(deployments.chain(sets))
    }

    pub fn verdict(&self) -> Result<Working, Obstacle> {
        let mut working = Working::default();
        for deployment in &self.deployments {
            if wanted_replicas(deployment) == 0 {
                return Err(Obstacle::new(deployment, "is scaled to 0"));
            }
            if !is_rolled_out(deployment) {
                return Err(Obstacle::new(deployment, "isn't rolled out"));
            }
        }
        let down = self.nodes_down();
        for set in &self.daemon_sets {
            if !runs_everywhere(set, down.len()) {
                return Err(Obstacle::new(set, "isn't ready on every node"));
            }
        }
        if !self.daemon_sets.is_empty() && !down.is_empty() {
            let note = format!(
                "it starts on these nodes when they are ready: {}",
                down.join(", ")
            );
            working.notes.push(note);
        }
        for service in self.services.iter().filter(|service| is_load_balancer(service)) {
            working.address =
                address(service).ok_or_else(|| Obstacle::new(service, "has no external address"))?;
        }
        Ok(working)
    }

    /// The pods whose nodes are able to start or end them.
    pub fn reachable_pods(&self) -> impl Iterator<Item = &Pod> {
        let down = self.nodes_down();
        self.pods.iter().filter(move |pod| {
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
            node.is_none_or(|node| !down.contains(node))
        })
    }

    fn nodes_down(&self) -> Vec<String> {
        let is_down = |node: &&Node| !is_node_ready(node);
        self.nodes.iter().filter(is_down).map(Node::name_any).collect()
    }
}

fn wanted_replicas(deployment: &Deployment) -> i32 {
    let spec = deployment.spec.as_ref();
    spec.and_then(|spec| spec.replicas).unwrap_or(1)
}

/// Follows `kubectl rollout status` (`polymorphichelpers/rollout_status.go`).
fn is_rolled_out(deployment: &Deployment) -> bool {
    let wanted = wanted_replicas(deployment);
    deployment.status.as_ref().is_some_and(|status| {
        status.observed_generation >= deployment.metadata.generation
            && [
                status.replicas,
                status.updated_replicas,
                status.available_replicas,
            ] == [Some(wanted); 3]
    })
}

/// Whether the current pod is available on all nodes but those that are down.
fn runs_everywhere(set: &DaemonSet, nodes_down: usize) -> bool {
    set.status.as_ref().is_some_and(|status| {
        let excused = i32::try_from(nodes_down).unwrap_or(i32::MAX);
        let needed = Some(status.desired_number_scheduled.saturating_sub(excused).max(1));
        status.observed_generation >= set.metadata.generation
            && status.updated_number_scheduled >= needed
            && status.number_available >= needed
    })
}

fn is_load_balancer(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer")
}

/// The load balancer's first address, as the host of a URL.
fn address(service: &Service) -> Option<String> {
    let balancer = service.status.as_ref()?.load_balancer.as_ref()?;
    let first = balancer.ingress.as_ref()?.first()?;
    match &first.ip {
        Some(ip) if ip.contains(':') => Some(format!("[{ip}]")),
        Some(ip) => Some(ip.clone()),
        None => first.hostname.clone(),
    }
}
