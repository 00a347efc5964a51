//! Ready pods that refuse a Service's connections, or have lost their network.
//! Their nodes report that (`nodeagent/core/src/port_check.rs`).

use super::service::{SAMPLE, number};
use crate::context::{Context, holds, is_deleted, metadata};
use crate::finding::Finding;
use crate::references::pod_selector;
use crate::report::Reference;
use crate::words::list;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Pod, Service};
use std::net::SocketAddr;

/// A node repeats its warning after 30 s, and from the 20th on after 5 minutes.
/// These limits allow for lost and late ones.
const QUICK_WARNINGS: i64 = 18;
const QUICK_EXPIRY: i64 = 50;
const SLOW_EXPIRY: i64 = 360;

/// What one pod refuses of one Service.
struct Refusal {
    pod: Reference,
    targets: Vec<SocketAddr>,
    /// Whether these are all ports, in all address families.
    is_total: bool,
    /// The node's words about the pod's listeners.
    listeners: String,
}

pub(super) fn examine(context: &Context<'_>, service: &Value) -> Option<Finding> {
    if Service::new(service).spec().cluster_ip() == "None" {
        return None;
    }
    let selector = pod_selector(service)?;
    let pods = context
        .pods(metadata(service).namespace(), &selector)?
        .take(4 * SAMPLE);
    let ready = pods.filter(|pod| holds(pod, "Ready") && !is_deleted(pod));
    let sample: Vec<_> = ready
        .take(SAMPLE)
        .map(|pod| refusal(context, service, &pod))
        .collect();
    let refusals: Vec<_> = sample.iter().flatten().collect();
    let first = refusals.first()?;
    let target = first.targets.first()?;
    let port = target.port();
    let is_everywhere = refusals.len() == sample.len();
    let bound: Vec<_> = addresses(&first.listeners)
        .filter(|one| one.port() == port)
        .collect();
    let (why, remedy) = if bound.is_empty() {
        let remedy = if is_everywhere {
            "Set targetPort and containerPort to the port on which the program listens, or make it listen on this \
                 one. If the program starts slowly, give it a readiness probe."
        } else {
            "Narrow the selector if it isn't meant for these pods. Otherwise, make them listen on this port, \
                  and give them a readiness probe."
        };
        ("nothing listens there", remedy)
    } else if bound.iter().all(|one| one.ip().is_loopback()) {
        (
            "the program listens only on the loopback address",
            "Make the program listen on 0.0.0.0 or ::, not on localhost.",
        )
    } else if target.is_ipv6() && bound.iter().all(SocketAddr::is_ipv4) {
        (
            "the program doesn't listen on IPv6",
            "Make the program listen on ::, or take IPv6 out of the Service's ipFamilies.",
        )
    } else {
        (
            "the program listens on another address",
            "Make the program listen on 0.0.0.0 or ::.",
        )
    };
    let who = if is_everywhere {
        "Its pods"
    } else {
        "Some of its pods"
    };
    let cause = format!("{who} refuse connections to its targetPort {port}: {why}.");
    let evidence = refusals.iter().take(3).map(|one| {
        format!(
            "Pod {} refuses {}; {}",
            one.pod.name,
            list(&one.targets),
            one.listeners
        )
    });
    let finding = if is_everywhere && refusals.iter().all(|one| one.is_total) {
        Finding::failing("port", &cause, remedy)
    } else {
        // Charts often list a port that is only served on demand.
        Finding::warning("port", &cause, remedy).explains_nothing()
    };
    Some(finding.all_evidence(evidence).see(Some(first.pod.clone())))
}

pub(super) fn lost_network(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    if !holds(pod, "Ready") {
        return None;
    }
    let warning = current_warning(context, pod, "NetworkLost")?;
    let own = metadata(pod);
    let cause = format!(
        "The pod {} has lost its network, although it counts as ready.",
        own.name()
    );
    let remedy =
        "Delete the pod. Only a new pod gets a new network; a restart of its containers doesn't help.";
    let command = format!("kubectl delete pod -n {} {}", own.namespace(), own.name());
    Some(
        Finding::failing("network-lost", &cause, remedy)
            .evidence(&warning)
            .command(&command),
    )
}

fn refusal(context: &Context<'_>, service: &Value, pod: &Value) -> Option<Refusal> {
    let warning = current_warning(context, pod, "NotListening")?;
    let (refused, listeners) = warning.split_once("; ")?;
    let refused: Vec<_> = addresses(refused).collect();
    let spec = Service::new(service).spec();
    let families = spec.ip_families();
    let has_family = |one: &SocketAddr| {
        families.is_empty() || families.contains(if one.is_ipv6() { "IPv6" } else { "IPv4" })
    };
    let mut targets = Vec::new();
    let mut is_total = true;
    for port in spec.ports().iter().take(4 * SAMPLE) {
        let target = port
            .target_port()
            .filter(|_| port.protocol() == "TCP")
            .and_then(|target| number(target, pod));
        let closed = refused
            .iter()
            .filter(|one| has_family(one) && target == Some(one.port().into()));
        is_total &= closed.clone().count() >= families.iter().count().max(1);
        targets.extend(closed.copied());
    }
    targets.dedup();
    (!targets.is_empty()).then(|| Refusal {
        pod: Reference::to(pod),
        targets,
        is_total,
        listeners: listeners.to_owned(),
    })
}

/// Returns the node's last warning, unless the next one is overdue or a container has started since.
fn current_warning(context: &Context<'_>, pod: &Value, reason: &str) -> Option<String> {
    let event = context
        .events(pod)
        .into_iter()
        .find(|event| event.reason == reason)?;
    let expiry = if event.count < QUICK_WARNINGS {
        QUICK_EXPIRY
    } else {
        SLOW_EXPIRY
    };
    let status = Pod::new(pod).status();
    let containers = status
        .init_container_statuses()
        .iter()
        .chain(status.container_statuses());
    let runs = containers.filter_map(|one| context.since(one.state().running().started_at()));
    (event.age <= runs.fold(expiry, i64::min)).then_some(event.message)
}

fn addresses(text: &str) -> impl Iterator<Item = SocketAddr> {
    text.split([' ', ','])
        .take(256)
        .filter_map(|word| word.parse().ok())
}
