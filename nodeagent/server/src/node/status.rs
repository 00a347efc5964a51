//! The node's status: conditions, capacity, addresses, images.
//!
//! Follows kubelet `pkg/kubelet/nodestatus/setters.go`. The status is written when it has changed, and at
//! least every five minutes. It is also written when the stored status differs, as after the node controller
//! has set it to `Unknown`.

use super::pressure::Pressure;
use super::registration::{register, revision, was_recovered_since};
use super::transitions;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeFeatures,
    NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeStatus, NodeSystemInfo,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, Patch, PatchParams};
use kubeclient::{EventKind, Store, is_unreadable, status_patch};
use kuberules::network_conditions::{NAME_SERVERS_FAIL, POD_NETWORK_FAILS};
use kuberules::status::{NETWORK_PLUGIN_FAILS, reports_ready};
use nodeagent_core::admission::PressureCondition;
use nodeagent_server_host::host::network::cni;
use nodeagent_server_pods::pod::volumes_in_use;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::network_health::API_SERVICE_FAILS;
use nodeagent_server_runtime::runtime::{self, HandlerFeatures, RuntimeError, RuntimeHealth, external};
use nodeagent_server_runtime::trials::{TrialState, awake_for};
use serde_json::json;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) const KUBELET_VERSION: &str = "v1.36.0";
/// The longest time between two reports.
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// The interval between checks while the node isn't ready or its status hasn't been written.
const NOT_READY_INTERVAL: Duration = Duration::from_millis(250);
/// The node's declared features, which schedulers and API servers check, in alphabetical order. They say that
/// a container's exit can restart its whole pod, and that init containers and whole pods can be resized.
const FEATURES: [&str; 4] = [
    "ExtendWebSocketsToKubelet",
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];
const SHUTTING_DOWN: &str = "node is shutting down";
const MAX_ATTEMPTS: usize = 5;
const MAX_IMAGES: usize = 50;

/// The result of the last write.
enum Written {
    Nothing,
    /// The status as it was stored, which a webhook may have changed.
    Status {
        status: Box<NodeStatus>,
        revision: u64,
    },
    /// Somebody has deleted the Node. As with a kubelet, only the agent's next start registers it again.
    Deleted,
}

impl Written {
    /// Whether the cached Node lacks the agent's status. An older version only shows that the cache lags.
    fn is_lost(&self, cached: Option<&Node>) -> bool {
        match (self, cached) {
            (
                Self::Status {
                    status,
                    revision: written,
                },
                Some(node),
            ) => {
                revision(node.metadata.resource_version.as_deref()) > *written
                    && node.status.as_ref().is_none_or(|stored| differs(status, stored))
            }
            (Self::Status { .. } | Self::Deleted, None) => false,
            (Self::Nothing, _) | (Self::Deleted, Some(_)) => true,
        }
    }
}

/// Reports the node's status until dropped. `nodes` is the informer cache of the stored Nodes.
pub(crate) async fn report_status(context: Arc<Context>, nodes: Store<Node>) {
    // New pods wait for the Node, so none is admitted before the pressure is known.
    Pressure::measure(&context).await;
    context.own_node.cache.get_or_init(|| nodes.clone());
    context.rule_states.attempted().await;
    let mut last: Option<(NodeStatus, Instant)> = None;
    let mut written = Written::Nothing;
    let mut is_cordoned = false;
    let mut ending = false;
    let mut wait = Duration::ZERO;
    let mut changes = nodes.subscribe();
    // After `wait`, only a change of the Node causes a check before this time.
    let mut quiet_until: Option<Instant> = None;
    loop {
        let quiet = quiet_until.take();
        let pause = async {
            sleep(wait).await;
            if let Some(until) = quiet.filter(|until| *until > Instant::now()) {
                let _unchanged = timeout_at(until, changes.ready()).await;
            }
        };
        tokio::select! {
            () = pause => {}
            // Report a shutdown immediately.
            () = context.shutting_down.cancelled(), if !ending => ending = true,
            () = context.status_due.notified() => {}
        }
        // Check often until the node is ready, so that pods can be scheduled as early as possible.
        wait = context.config.status_interval.min(NOT_READY_INTERVAL);
        let due = last.as_ref().is_none_or(|(_, due)| Instant::now() >= *due);
        let old = last.as_ref().map(|(status, _)| status);
        let mut status = tokio::select! {
            biased;
            Some(status) = without_disk(&context, old) => status,
            status = compute(&context, old) => status,
        };
        let mut has_vanished = false;
        while let Some(change) = changes.try_recv() {
            has_vanished |= change.new.is_none();
        }
        let stored = nodes.get(&context.config.node_name);
        if let Some(node) = stored
            .as_deref()
            .filter(|_| context.config.network_plugin.is_none())
        {
            explain_missing_range(&mut status, node, &context.config.cluster_cidr);
        }
        note_zone(&context, stored.as_deref());
        announce(
            &context,
            transitions::for_cordon(&mut is_cordoned, stored.as_deref()),
        );
        let changed = last.as_ref().is_none_or(|(old, _)| differs(old, &status))
            || has_vanished
            || written.is_lost(stored.as_deref())
            || stored
                .as_deref()
                .is_some_and(|node| is_contradicted(node, &status) || has_new_resources(node, &status));
        let now_ready = reports_ready(&status);
        if now_ready && !(due || changed) {
            let recheck = Instant::now() + context.config.status_interval * context.config.recheck_slowdown;
            quiet_until = last.as_ref().map(|(_, due)| recheck.min(*due));
        }
        if !due && !changed {
            continue;
        }
        match write(&context, &status, stored, &written).await {
            Ok(Written::Nothing) => written = Written::Nothing,
            Ok(result) => {
                written = result;
                announce(&context, transitions::for_conditions(old, &status));
                let volumes = status.volumes_in_use.clone();
                context.volumes_reported.send_replace(volumes.unwrap_or_default());
                // Spread the reports of nodes that have started together.
                let early = context.env.random.jitter(MAX_REPORT_INTERVAL / 100, 19.0);
                last = Some((status, Instant::now() + MAX_REPORT_INTERVAL.saturating_sub(early)));
            }
            Err(error) => {
                tracing::warn!(error = &error as &dyn Error, "failed to update the node's status");
                if matches!(&error, kube::Error::Api(response) if response.code == 429) {
                    wait = context.env.random.jitter(context.config.status_interval, 1.0);
                }
            }
        }
    }
}

fn announce(context: &Context, reasons: impl IntoIterator<Item = &'static str>) {
    for reason in reasons {
        let text = format!("Node {} status is now: {reason}", context.config.node_name);
        context.node_event(EventKind::Normal, reason, text);
    }
}

/// Tells why a node without a pod CIDR isn't ready. The runtime only knows that its network isn't configured.
fn explain_missing_range(status: &mut NodeStatus, node: &Node, cluster_cidr: &str) {
    if node.spec.as_ref().is_some_and(|spec| spec.pod_cidr.is_some()) {
        return;
    }
    let conditions = status.conditions.iter_mut().flatten();
    for condition in conditions.filter(|c| c.type_ == "Ready" && c.status == "False") {
        condition.message.get_or_insert_default().push_str(&format!(
            "; the node has no pod CIDR yet: if all of {cluster_cidr} is assigned, delete a Node that is gone for \
             good, or create a cluster with a larger --pod-cidr"
        ));
    }
}

fn note_zone(context: &Context, node: Option<&Node>) {
    let labels = node.and_then(|node| node.metadata.labels.as_ref());
    let zone = labels.and_then(|labels| labels.get("topology.kubernetes.io/zone"));
    context.zone.send_if_modified(|known| {
        let is_new = known.as_ref() != zone;
        *known = zone.cloned();
        is_new
    });
}

/// Writes the node's status, and retries on conflicts.
/// Conditions and resources that others have set are kept.
async fn write(
    context: &Context,
    status: &NodeStatus,
    cached: Option<Arc<Node>>,
    before: &Written,
) -> kube::Result<Written> {
    let mut cached = cached.filter(|node| !is_unreadable(&node.metadata));
    let mut attempts = 0;
    loop {
        attempts += 1;
        match try_write(context, status, cached.take(), before).await {
            // Controllers also write to Nodes, so read the object again and retry.
            Err(kube::Error::Api(response))
                if (response.is_conflict() || response.is_not_found()) && attempts < MAX_ATTEMPTS => {}
            result => return result,
        }
    }
}

async fn try_write(
    context: &Context,
    status: &NodeStatus,
    mut node: Option<Arc<Node>>,
    before: &Written,
) -> kube::Result<Written> {
    let nodes: Api<Node> = Api::all(context.client.clone());
    if node.is_none() {
        node = nodes.get_opt(&context.config.node_name).await?.map(Arc::new);
    }
    let Some(node) = node else {
        return handle_absence(context, before).await;
    };
    let old = node.status.clone().unwrap_or_default();
    let mut next = status.clone();
    // The cloud controller manager owns the addresses once the node has any.
    if context.config.has_cloud_provider && old.addresses.as_ref().is_some_and(|all| !all.is_empty()) {
        next.addresses.clone_from(&old.addresses);
    }
    let reboot = transitions::reboot(&old, status);
    let patch = status_patch(&node.metadata, json!(node.status), json!(merged(next, old)));
    let stored = nodes
        .patch_status(
            &context.config.node_name,
            &PatchParams::default(),
            &Patch::Merge(patch),
        )
        .await?;
    if let Some(id) = reboot {
        let text = format!(
            "Node {} has been rebooted, boot id: {id}",
            context.config.node_name
        );
        context.node_event(EventKind::Warning, "Rebooted", text);
    }
    Ok(Written::Status {
        status: Box::new(stored.status.unwrap_or_default()),
        revision: revision(stored.metadata.resource_version.as_deref()),
    })
}

/// Registers the node again if a recovery of the store has lost it, but not if somebody has deleted it.
async fn handle_absence(context: &Context, before: &Written) -> kube::Result<Written> {
    if let Written::Status { revision, .. } = before
        && was_recovered_since(context, *revision).await?
    {
        register(context).await;
        return Ok(Written::Nothing);
    }
    tracing::warn!("the Node was deleted; restart the agent to register it again");
    Ok(Written::Deleted)
}

/// Merges the agent's status with the parts of the stored status that others own.
fn merged(mut next: NodeStatus, old: NodeStatus) -> NodeStatus {
    let extended = foreign_resources(&old, &next);
    next.capacity.get_or_insert_default().extend(extended.clone());
    next.allocatable.get_or_insert_default().extend(extended);
    let conditions = next.conditions.get_or_insert_default();
    for condition in conditions.iter_mut() {
        let same = old
            .conditions
            .iter()
            .flatten()
            .find(|c| c.type_ == condition.type_ && c.status == condition.status);
        if let Some(same) = same {
            condition
                .last_transition_time
                .clone_from(&same.last_transition_time);
        }
    }
    let foreign = old.conditions.into_iter().flatten();
    let foreign: Vec<_> = foreign.filter(|c| !OWNED.contains(&c.type_.as_str())).collect();
    conditions.extend(foreign);
    next.volumes_attached = old.volumes_attached;
    next
}

/// Returns the extended resources that others advertise in the node's capacity, such as `example.com/dongle`.
/// They are fully allocatable. Resources in `own` are excluded, because they come from device plugins.
fn foreign_resources(status: &NodeStatus, own: &NodeStatus) -> BTreeMap<String, Quantity> {
    let capacity = status.capacity.iter().flatten();
    capacity
        .filter(|(name, _)| is_foreign(name, own))
        .map(|(name, amount)| (name.clone(), amount.clone()))
        .collect()
}

fn is_foreign(resource: &str, own: &NodeStatus) -> bool {
    let mut own = own.capacity.iter();
    resource.contains('/') && !own.any(|own| own.contains_key(resource))
}

/// Whether another client has changed an extended resource in the node's capacity, and
/// `allocatable` doesn't match yet.
fn has_new_resources(node: &Node, own: &NodeStatus) -> bool {
    node.status.as_ref().is_some_and(|status| {
        let allocatable = status.allocatable.iter().flatten();
        let extended = allocatable.filter(|(name, _)| is_foreign(name, own));
        !extended.eq(&foreign_resources(status, own))
    })
}

/// Whether one of our conditions has another status in the stored Node.
fn is_contradicted(node: &Node, status: &NodeStatus) -> bool {
    let stored = node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let own = |kind: &str| status.conditions.iter().flatten().find(|c| c.type_ == kind);
    stored
        .filter(|c| OWNED.contains(&c.type_.as_str()))
        .any(|c| own(&c.type_).is_some_and(|own| own.status != c.status))
}

/// Whether two statuses differ in more than their heartbeat times.
fn differs(old: &NodeStatus, new: &NodeStatus) -> bool {
    fn conditions(status: &NodeStatus) -> impl Iterator<Item = [Option<&String>; 4]> {
        let own = status.conditions.iter().flatten();
        own.filter(|c| OWNED.contains(&c.type_.as_str())).map(|c| {
            [
                Some(&c.type_),
                Some(&c.status),
                c.reason.as_ref(),
                c.message.as_ref(),
            ]
        })
    }
    !conditions(old).eq(conditions(new))
        || old.addresses != new.addresses
        || old.capacity != new.capacity
        || old.allocatable != new.allocatable
        || old.node_info != new.node_info
        || old.images != new.images
        || old.volumes_in_use != new.volumes_in_use
        || old.runtime_handlers != new.runtime_handlers
}

const OWNED: [&str; 7] = [
    "MemoryPressure",
    "DiskPressure",
    "PIDPressure",
    "Ready",
    POD_NETWORK_FAILS,
    NAME_SERVERS_FAIL,
    API_SERVICE_FAILS,
];

/// Waits until the disk is slow, and then returns the last status with that fact.
/// A new status would wait for the disk.
async fn without_disk(context: &Context, old: Option<&NodeStatus>) -> Option<NodeStatus> {
    let old = old?;
    context.trials.wait_for(|state| state.is_disk_slow).await;
    let problem = context.trials.state().problem();
    let problem = problem
        .as_deref()
        .or(context.shutting_down.is_cancelled().then_some(SHUTTING_DOWN));
    let now = Time(context.now());
    let mut status = old.clone();
    for own in status.conditions.iter_mut().flatten() {
        if own.type_ == OWNED[1] {
            let message = "the disk of the node's pods or images doesn't complete a write";
            *own = condition(OWNED[1], true, "KubeletHasStalledDisk", message, &now);
        } else if own.type_ == OWNED[3] && problem.is_some() {
            *own = ready_condition(problem, &now);
        }
    }
    Some(status)
}

/// Bounds a call that a working runtime serves from its memory.
async fn promptly<T>(
    context: &Context,
    call: impl Future<Output = runtime::Result<T>>,
) -> runtime::Result<T> {
    let limit = context.config.stall_limit / 2;
    let silence = || format!("it hasn't responded within {} s", limit.as_secs());
    tokio::select! {
        biased;
        result = call => result,
        () = awake_for(limit) => Err(RuntimeError::Unavailable(silence())),
    }
}

/// Adds what the trials have found to the node's `other` problem.
fn with_trials(other: Option<String>, trials: &TrialState) -> Option<String> {
    let untried =
        || (!trials.sandbox.has_passed()).then(|| "the node hasn't started its trial sandbox yet".to_owned());
    match (trials.problem(), other) {
        (Some(tried), Some(other)) => Some(format!("{tried}; {other}")),
        (tried, other) => tried.or(other).or_else(untried),
    }
}

pub(super) async fn compute(context: &Context, old: Option<&NodeStatus>) -> NodeStatus {
    let pressure = Pressure::measure(context).await;
    let problem = machine_problem(context).await;
    let health = promptly(context, context.runtime.health()).await;
    let problem = match &health {
        Ok(_) if context.shutting_down.is_cancelled() => Some(SHUTTING_DOWN.to_owned()),
        Ok(health) if health.network_ready => problem.or_else(|| context.rule_states.problem()),
        Ok(health) => Some(health.message.clone()),
        Err(error) => Some(error.to_string()),
    };
    // With a third-party plugin, the trial needs no pod network.
    let is_prepared = problem.is_none() || (health.is_ok() && context.config.network_plugin.is_some());
    context.trials.update(|state| state.is_prepared = is_prepared);
    let problem = with_trials(problem, &context.trials.state());
    let images = match health {
        Ok(_) => images(context).await,
        Err(_) => Vec::new(),
    };
    let facts = &context.host_facts;
    let now = Time(context.now());
    let runtime_version = match (&health, old.and_then(|old| old.node_info.as_ref())) {
        (Ok(health), _) => format!("{}://{}", health.name, health.version),
        (Err(_), Some(old)) => old.container_runtime_version.clone(),
        (Err(_), None) => String::new(),
    };
    let address = |type_: &str, address: String| NodeAddress {
        type_: type_.to_owned(),
        address,
    };
    let port = context.config.listen.rsplit(':').next();
    let mut capacity = context.capacity();
    let mut allocatable = context.allocatable();
    for (resource, (all, healthy)) in context.device_plugins.amounts() {
        capacity.insert(resource.clone(), Quantity(all.to_string()));
        allocatable.insert(resource, Quantity(healthy.to_string()));
    }
    let mut conditions = conditions(&pressure, problem.as_deref(), &now);
    if problem.is_none() && network_plugin_fails(context).await {
        let message = "new pods get no sandbox in the pod network";
        conditions[3] = condition(OWNED[3], true, NETWORK_PLUGIN_FAILS, message, &now);
    }
    // Scripts take the last condition for `Ready`, as it is with a kubelet.
    let conditions = [context.network_health.conditions(&now), conditions].concat();
    let volumes = match context.config.simulated {
        // A simulated node has no CSI volumes, and the search for them would take most of its CPU time.
        Some(_) => Vec::new(),
        None => volumes_in_use(context).await,
    };
    let external = context.config.external_ip;
    let mut addresses = vec![address("InternalIP", context.config.node_ip.to_string())];
    addresses.extend(external.map(|ip| address("ExternalIP", ip.to_string())));
    addresses.push(address("Hostname", context.config.node_name.clone()));
    NodeStatus {
        addresses: Some(addresses),
        capacity: Some(capacity),
        declared_features: Some(FEATURES.map(str::to_owned).to_vec()),
        allocatable: Some(allocatable),
        conditions: Some(conditions),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint {
                port: port.and_then(|p| p.parse().ok()).unwrap_or(10250),
            }),
        }),
        images: Some(images),
        volumes_in_use: Some(volumes).filter(|volumes| !volumes.is_empty()),
        node_info: Some(NodeSystemInfo {
            architecture: facts.architecture.clone(),
            boot_id: facts.boot_id.clone(),
            container_runtime_version: runtime_version,
            kernel_version: facts.kernel_version.clone(),
            kube_proxy_version: String::new(),
            kubelet_version: KUBELET_VERSION.to_owned(),
            machine_id: facts.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: facts.os_image.clone(),
            system_uuid: facts.machine_id.clone(),
            ..NodeSystemInfo::default()
        }),
        runtime_handlers: health.as_ref().ok().map(runtime_handlers),
        features: Some(NodeFeatures {
            supplemental_groups_policy: Some(health.is_ok_and(|health| health.strict_groups)),
        }),
        ..NodeStatus::default()
    }
}

async fn network_plugin_fails(context: &Context) -> bool {
    let node = &context.own_node;
    let pods_fail = node.sandbox_failures.lock().are_lasting(node.started.elapsed());
    pods_fail && cni::has_third_party(&context.config, context.host.as_ref()).await
}

/// The features of the runtime's handlers, which RuntimeClasses name.
fn runtime_handlers(health: &RuntimeHealth) -> Vec<NodeRuntimeHandler> {
    let handlers = health.handlers.iter();
    let handler = |(name, features): (&String, &HandlerFeatures)| NodeRuntimeHandler {
        name: Some(name.clone()),
        features: Some(NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(features.recursive_read_only_mounts),
            user_namespaces: Some(features.user_namespaces),
        }),
    };
    handlers.map(handler).collect()
}

/// Returns a problem of the machine, apart from the runtime, that prevents it from running pods.
/// `None` if there is none.
async fn machine_problem(context: &Context) -> Option<String> {
    let address = context.config.node_ip;
    if !context.config.has_cloud_provider && !context.host.has_address(address).await {
        return Some(format!(
            "the node's address {address} isn't on this machine; restore it, or give the agent another --address"
        ));
    }
    external::network_problem(&context.config, context.host.as_ref()).await
}

/// Returns the conditions that the agent owns. The node is ready unless there is a `problem`.
fn conditions(pressure: &Pressure, problem: Option<&str>, now: &Time) -> Vec<NodeCondition> {
    let [memory, disk, pids] = PressureCondition::ALL;
    let pressure = |type_: &str, one: PressureCondition, [bad, good]: [(&str, &str); 2]| {
        let under = pressure.conditions.contains(&one);
        let (reason, what) = if under { bad } else { good };
        let cause = pressure
            .cause(one)
            .map(|cause| format!(": {cause}"))
            .unwrap_or_default();
        condition(type_, under, reason, &format!("kubelet has {what}{cause}"), now)
    };
    let memory_texts = [
        ("KubeletHasInsufficientMemory", "insufficient memory available"),
        ("KubeletHasSufficientMemory", "sufficient memory available"),
    ];
    let disk_texts = [
        ("KubeletHasDiskPressure", "disk pressure"),
        ("KubeletHasNoDiskPressure", "no disk pressure"),
    ];
    let pid_texts = [
        ("KubeletHasInsufficientPID", "insufficient PID available"),
        ("KubeletHasSufficientPID", "sufficient PID available"),
    ];
    vec![
        pressure(OWNED[0], memory, memory_texts),
        pressure(OWNED[1], disk, disk_texts),
        pressure(OWNED[2], pids, pid_texts),
        ready_condition(problem, now),
    ]
}

fn ready_condition(problem: Option<&str>, now: &Time) -> NodeCondition {
    match problem {
        None => condition(
            OWNED[3],
            true,
            "KubeletReady",
            "kubelet is posting ready status",
            now,
        ),
        Some(problem) => condition(OWNED[3], false, "KubeletNotReady", problem, now),
    }
}

fn condition(type_: &str, status: bool, reason: &str, message: &str, now: &Time) -> NodeCondition {
    NodeCondition {
        type_: type_.to_owned(),
        status: if status { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: Some(now.clone()),
        last_transition_time: Some(now.clone()),
    }
}

/// The largest images, for the scheduler's image locality.
async fn images(context: &Context) -> Vec<ContainerImage> {
    let mut images = promptly(context, context.runtime.list_images())
        .await
        .unwrap_or_default();
    images.sort_by(|a, b| b.size_bytes.cmp(&a.size_bytes).then_with(|| a.id.cmp(&b.id)));
    images.truncate(MAX_IMAGES);
    images
        .into_iter()
        .map(|image| ContainerImage {
            names: Some(image.digests.into_iter().chain(image.tags).collect()),
            size_bytes: i64::try_from(image.size_bytes).ok(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{explain_missing_range, has_new_resources, merged};
    use k8s_openapi::api::core::v1::{Node, NodeStatus};
    use serde_json::json;

    fn status(value: serde_json::Value) -> NodeStatus {
        serde_json::from_value(value).expect("a status")
    }

    #[test]
    fn a_node_that_waits_for_a_pod_range_says_so() {
        let is_told = |ready: &str, spec: serde_json::Value| {
            let mut status = status(json!({"conditions": [{"type": "Ready", "status": ready}]}));
            let node = serde_json::from_value(json!({"spec": spec})).expect("a node");
            explain_missing_range(&mut status, &node, "10.244.0.0/16");
            json!(status)
                .to_string()
                .contains("no pod CIDR yet: if all of 10.244.0.0/16")
        };
        assert!(is_told("False", json!({})));
        assert!(!is_told("True", json!({})));
        assert!(!is_told("False", json!({"podCIDR": "10.244.1.0/24"})));
    }

    #[test]
    fn resources_that_others_advertise_stay_and_are_for_pods() {
        let stored = status(json!({
            "capacity": {"cpu": "1", "example.com/dongle": "5"},
            "allocatable": {"cpu": "1", "example.com/dongle": "4", "example.com/gone": "1"}}));
        let node = |status| Node {
            status: Some(status),
            ..Node::default()
        };
        let own = status(json!({"capacity": {"cpu": "2"}, "allocatable": {"cpu": "1500m"}}));
        assert!(has_new_resources(&node(stored.clone()), &own));
        let next = merged(own.clone(), stored);
        let expected = status(json!({
            "capacity": {"cpu": "2", "example.com/dongle": "5"},
            "allocatable": {"cpu": "1500m", "example.com/dongle": "5"}}));
        assert_eq!(next.capacity, expected.capacity);
        assert_eq!(next.allocatable, expected.allocatable);
        assert!(!has_new_resources(&node(next), &own));
    }

    #[test]
    fn what_a_device_plugin_offers_is_no_others_to_say() {
        let gpus = |all: &str, healthy: &str| {
            status(json!({"capacity": {"example.com/gpu": all}, "allocatable": {"example.com/gpu": healthy}}))
        };
        let stored = gpus("8", "8");
        let own = gpus("8", "7");
        let next = merged(own.clone(), stored);
        assert_eq!(
            (&next.capacity, &next.allocatable),
            (&own.capacity, &own.allocatable)
        );
        let node = Node {
            status: Some(next),
            ..Node::default()
        };
        assert!(!has_new_resources(&node, &own));
    }

    #[test]
    fn conditions_and_attached_volumes_of_others_stay() {
        let condition = |kind: &str, status: &str, at: &str| json!({"type": kind, "status": status, "lastTransitionTime": at});
        let then = "2026-01-01T00:00:00Z";
        let now = "2026-01-02T00:00:00Z";
        let stored = status(json!({
            "conditions": [condition("Ready", "True", then), condition("MemoryPressure", "True", then),
                condition("NetworkUnavailable", "False", then), condition("NameServersFail", "True", then)],
            "volumesAttached": [{"name": "v", "devicePath": ""}]}));
        let own = status(json!({
            "conditions": [condition("Ready", "True", now), condition("MemoryPressure", "False", now)]}));
        let next = merged(own, stored.clone());
        let expected = status(json!({
            "conditions": [condition("Ready", "True", then), condition("MemoryPressure", "False", now),
                condition("NetworkUnavailable", "False", then)]}));
        assert_eq!(next.conditions, expected.conditions);
        assert_eq!(next.volumes_attached, stored.volumes_attached);
    }
}
