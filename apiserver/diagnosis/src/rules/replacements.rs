//! Whether another program does the work of a built-in part that is off, and that pods can't do without.
//!
//! - DNS is replaced by a Service in `kube-system` with port 53 and a ready endpoint. The result is unknown
//!   with one in another namespace, or with a DaemonSet in the nodes' network that has port 53.
//! - The service proxy is replaced by a ready pod of kube-proxy. The result is unknown with a DaemonSet in
//!   the nodes' network that is privileged or has `NET_ADMIN`, as Cilium is.

use super::service::serves;
use crate::context::{Context, holds, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::references::template;
use crate::report::{Reference, Severity};
use jsontree::Value;
use kuberules::built_in::{NAMESPACE, Part};
use kuberules::selector::Selector;
use kubeview::View;
use kubeview::apps_v1::DaemonSet;
use kubeview::core_v1::{Container, PodSpec, Service};

/// The parts that need a replacement while they are off.
pub const ESSENTIAL_PARTS: [Part; 2] = [Part::ServiceProxy, Part::Dns];
const DNS_PORT: i64 = 53;

enum Replacement {
    Ready,
    /// Only this object's own configuration would tell.
    Possible(Reference),
    Missing,
}

/// The findings are about the Namespace that has the list of disabled parts.
pub(super) fn examine(context: &Context<'_>, namespace: &Value) -> Vec<Finding> {
    let is_off = |part: &Part| metadata(namespace).name() == NAMESPACE && context.runs(*part) == Some(false);
    ESSENTIAL_PARTS
        .into_iter()
        .filter(is_off)
        .filter_map(|part| judge(context, part))
        .collect()
}

fn judge(context: &Context<'_>, part: Part) -> Option<Finding> {
    let (replacement, sought, effect) = match part {
        Part::Dns => (
            dns_server(context)?,
            "No Service with port 53 has a ready endpoint",
            "Pods resolve no names",
        ),
        _ => (
            service_proxy(context)?,
            "No pod of kube-proxy is ready",
            "Services can't be reached",
        ),
    };
    let (severity, cause) = match replacement {
        Replacement::Ready => return None,
        Replacement::Possible(other) => (
            Severity::Unknown,
            format!("It is unknown whether the {other} replaces it."),
        ),
        Replacement::Missing => (
            Severity::Failing,
            format!("Nothing in the cluster replaces it. {effect}, unless a program outside does."),
        ),
    };
    let remedy = format!(
        "Start a replacement, or run `trireme addons enable {part}`. If you know that one works, run \
         `kubectl annotate namespace {NAMESPACE} trireme.io/ignore-problems={part}-off`."
    );
    let cause = format!("The built-in part {part} is off. {cause}");
    let mut finding = Finding::failing(&format!("{part}-off"), &cause, &remedy);
    finding.problem.severity = severity;
    Some(finding.evidence(sought).for_cluster().explains_nothing())
}

fn dns_server(context: &Context<'_>) -> Option<Replacement> {
    // The usual place comes first, because a large cluster has too many Services to read.
    for namespace in [NAMESPACE, ""] {
        for service in context.read(context.all(kind::SERVICE, namespace)?) {
            let has_port = Service::new(&service)
                .spec()
                .ports()
                .iter()
                .any(|port| port.port() == DNS_PORT);
            if has_port && serves(context, &Reference::to(&service))? {
                return Some(match namespace {
                    NAMESPACE => Replacement::Ready,
                    _ => Replacement::Possible(Reference::to(&service)),
                });
            }
        }
    }
    on_nodes(context, |container| {
        container
            .ports()
            .iter()
            .any(|port| port.container_port() == DNS_PORT)
    })
}

fn service_proxy(context: &Context<'_>) -> Option<Replacement> {
    // These are the labels of a DaemonSet's pods, and of static ones.
    for label in ["k8s-app", "component"] {
        let selector = Selector::from_labels([(label, "kube-proxy")]);
        if context
            .pods(NAMESPACE, &selector)?
            .any(|pod| holds(&pod, "Ready"))
        {
            return Some(Replacement::Ready);
        }
    }
    on_nodes(context, |container| {
        let rights = container.security_context();
        rights.privileged() == Some(true) || rights.capabilities().add().contains("NET_ADMIN")
    })
}

/// Looks for a DaemonSet that has ready pods with such a container in the nodes' own network.
fn on_nodes(context: &Context<'_>, is_able: fn(Container<'_>) -> bool) -> Option<Replacement> {
    let fits = |pod: PodSpec<'_>| pod.host_network() && pod.all_containers().any(is_able);
    let found = context.read(context.all(kind::DAEMON_SET, "")?).find(|set| {
        DaemonSet::new(set).status().number_ready() > 0 && template(set).is_some_and(|pod| fits(pod.spec()))
    });
    Some(found.map_or(Replacement::Missing, |set| {
        Replacement::Possible(Reference::to(&set))
    }))
}
