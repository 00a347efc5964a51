//! Decides whether an add-on works, and names the obstacle if it doesn't.
//!
//! The probes in the manifests test each add-on's function, so ready pods mean a working add-on.

use super::manifest::{WORKLOAD_LABEL, images_of};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{ContainerStatus, Event, Node, PersistentVolumeClaim, Pod, Service};
use kube::{Resource, ResourceExt as _};
use kuberules::status::{is_node_ready, is_pod_ready, pod_condition};

const PULL_FAILURES: [&str; 3] = ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"];

/// An add-on's objects in a cluster, and the nodes on which it may run.
#[derive(Default)]
pub struct Observed {
    pub deployments: Vec<Deployment>,
    pub daemon_sets: Vec<DaemonSet>,
    pub services: Vec<Service>,
    pub claims: Vec<PersistentVolumeClaim>,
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
    /// The UID of an object whose events say more.
    pub events_of: Option<String>,
}

impl Obstacle {
    pub fn plain(text: String) -> Self {
        Self {
            text,
            events_of: None,
        }
    }

    fn of(object: &impl Resource, text: String) -> Self {
        Self {
            text,
            events_of: object.meta().uid.clone(),
        }
    }

    /// The text with the message of the newest event. Warnings take precedence.
    pub fn with_events(self, events: &[Event]) -> String {
        let newest = events.iter().max_by_key(|event| {
            let time = event.last_timestamp.as_ref().map(|time| time.0);
            let time = time.or(event.event_time.as_ref().map(|time| time.0));
            (event.type_.as_deref() == Some("Warning"), time)
        });
        match newest.and_then(|event| event.message.as_deref()) {
            Some(message) => format!("{}: {}", self.text, message.trim()),
            None => self.text,
        }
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
            if !is_rolled_out(deployment) {
                return Err(self.obstacle(deployment, deployment_obstacle(deployment)));
            }
        }
        let down = self.nodes_down();
        for set in &self.daemon_sets {
            if !runs_everywhere(set, down.len()) {
                let text = format!("DaemonSet `{}` isn't ready on every node", set.name_any());
                return Err(self.obstacle(set, Obstacle::of(set, text)));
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
            let text = format!("Service `{}` has no external address", service.name_any());
            working.address = address(service).ok_or_else(|| Obstacle::of(service, text))?;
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

    /// The obstacle of one of the workload's pods, or `otherwise`.
    fn obstacle(&self, workload: &impl Resource, otherwise: Obstacle) -> Obstacle {
        self.reachable_pods()
            .filter(|pod| pod.labels().get(WORKLOAD_LABEL) == workload.meta().name.as_ref())
            .filter(|pod| pod.metadata.deletion_timestamp.is_none())
            .find_map(|pod| self.pod_obstacle(pod))
            .unwrap_or(otherwise)
    }

    fn pod_obstacle(&self, pod: &Pod) -> Option<Obstacle> {
        let name = pod.name_any();
        let status = pod.status.as_ref()?;
        if is_pod_ready(pod) {
            return None;
        }
        if pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
            let mut text = format!("pod `{name}` has no node");
            if let Some(why) =
                pod_condition(pod, "PodScheduled").and_then(|scheduled| scheduled.message.as_ref())
            {
                text = format!("{text} ({why})");
            }
            return Some(match self.claims.iter().find(|claim| is_pending(claim)) {
                Some(claim) => Obstacle::of(
                    claim,
                    format!("{text}, and its claim `{}` is pending", claim.name_any()),
                ),
                None => Obstacle::plain(text),
            });
        }
        let mut containers = status.container_statuses.iter().flatten();
        Some(
            match containers.find_map(|container| container_failure(&name, container)) {
                Some(text) => Obstacle::plain(text),
                None => Obstacle::of(pod, format!("pod `{name}` isn't ready")),
            },
        )
    }
}

fn container_failure(pod: &str, container: &ContainerStatus) -> Option<String> {
    let name = &container.name;
    let state = container.state.as_ref()?;
    if state.running.is_some() {
        return None;
    }
    if let Some(waiting) = &state.waiting
        && let Some(reason) = waiting.reason.as_deref()
        && PULL_FAILURES.contains(&reason)
    {
        return Some(format!(
            "pod `{pod}` can't pull `{}` ({}); load it with `trireme image load`, or name another source with \
             `trireme addons enable --image-registry` or `--image`",
            container.image,
            waiting.message.as_deref().unwrap_or(reason)
        ));
    }
    let earlier = container.last_state.as_ref();
    let ended = (state.terminated.as_ref()).or(earlier.and_then(|state| state.terminated.as_ref()))?;
    Some(format!(
        "container `{name}` of pod `{pod}` ended with code {} ({}); `kubectl -n kube-system logs {pod} -c {name}` \
         shows its output",
        ended.exit_code,
        (ended.message.as_deref().or(ended.reason.as_deref())).unwrap_or("no reason given")
    ))
}

fn wanted_replicas(deployment: &Deployment) -> i32 {
    let spec = deployment.spec.as_ref();
    spec.and_then(|spec| spec.replicas).unwrap_or(1)
}

/// Follows `kubectl rollout status` (`polymorphichelpers/rollout_status.go`), but needs at least one pod.
fn is_rolled_out(deployment: &Deployment) -> bool {
    let wanted = wanted_replicas(deployment);
    deployment.status.as_ref().is_some_and(|status| {
        wanted > 0
            && status.observed_generation >= deployment.metadata.generation
            && [
                status.replicas,
                status.updated_replicas,
                status.available_replicas,
            ] == [Some(wanted); 3]
    })
}

fn deployment_obstacle(deployment: &Deployment) -> Obstacle {
    let statuses = deployment.status.iter();
    let mut conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
    let failure = conditions.find(|condition| condition.type_ == "ReplicaFailure");
    let why = match failure.and_then(|failure| failure.message.as_ref()) {
        Some(message) => format!("can't create its pod: {message}"),
        None if wanted_replicas(deployment) == 0 => "is scaled to 0".to_owned(),
        None => "isn't rolled out".to_owned(),
    };
    Obstacle::plain(format!("Deployment `{}` {why}", deployment.name_any()))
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

fn is_pending(claim: &PersistentVolumeClaim) -> bool {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    phase.is_none_or(|phase| phase == "Pending")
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
