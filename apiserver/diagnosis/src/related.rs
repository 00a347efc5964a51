//! What else is examined when somebody asks about one object.

use crate::context::{Context, controller_of, is_deleted, metadata, selector, selects};
use crate::kind::{self, Kind};
use crate::references::{claims, needs, pod_selector, template};
use crate::report::Reference;
use crate::rules::unreachable_pods;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Node, PersistentVolumeClaim, Pod};
use kubeview::networking_v1::NetworkPolicy;
use kubeview::policy_v1::PodDisruptionBudget;

/// The kinds among which the children of a custom resource are sought.
const OWNED: [Kind<'_>; 8] = [
    kind::DEPLOYMENT,
    kind::STATEFUL_SET,
    kind::DAEMON_SET,
    kind::CRON_JOB,
    kind::JOB,
    kind::POD,
    kind::SERVICE,
    kind::CLAIM,
];

/// Returns what an object owns and depends on. For the subject of the question, it adds what acts
/// on its pods.
pub fn related(context: &Context<'_>, object: &Value, is_subject: bool) -> Vec<Reference> {
    let own = Reference::to(object);
    let namespace = own.namespace.as_str();
    let mut related: Vec<_> = needs(object).0.into_keys().collect();
    if let Some(selector) = pod_selector(object) {
        related.extend(
            context
                .source
                .select(kind::POD, namespace, &selector)
                .into_iter()
                .flatten(),
        );
    }
    let having = |kind: Kind<'_>, test: &dyn Fn(&Value) -> bool| {
        context
            .visible(kind, namespace)
            .filter(test)
            .map(|found| Reference::to(&found))
            .collect::<Vec<_>>()
    };
    let is_child = |child: &Value| {
        controller_of(child).is_some_and(|owner| owner.kind == own.kind && owner.name == own.name)
    };
    match own.kind() {
        kind::POD => related.extend(claims(object)),
        kind::CLAIM => {
            related.push(kind::VOLUME.named("", PersistentVolumeClaim::new(object).spec().volume_name()))
        }
        kind::NODE if is_subject && Node::new(object).spec().unschedulable() => {
            related.extend(having(kind::DISRUPTION_BUDGET, &|budget| {
                blocks_drain(context, budget, &own.name)
            }));
        }
        kind::CRON_JOB => related.extend(having(kind::JOB, &is_child)),
        custom if custom.group().contains('.') && !custom.group().ends_with(".k8s.io") => {
            related.extend(OWNED.into_iter().flat_map(|kind| having(kind, &is_child)));
        }
        _ => {}
    }
    let pod = match own.kind() {
        kind::POD => Some(Pod::new(object).metadata()),
        _ => template(object).map(|template| template.metadata()),
    };
    if let Some(pod) = pod.filter(|_| is_subject) {
        related.extend(having(kind::AUTOSCALER, &|scaler| {
            needs(scaler).0.contains_key(&own)
        }));
        // Other Services stay out, because they would bring in the problems of all their pods.
        related.extend(having(kind::SERVICE, &|service| {
            pod_selector(service).is_some_and(|pods| selects(&pods, pod))
                && unreachable_pods(context, service).is_some()
        }));
        related.extend(having(kind::NETWORK_POLICY, &|policy| {
            selects(&selector(NetworkPolicy::new(policy).spec().pod_selector()), pod)
        }));
    }
    if is_subject && own.kind() == kind::POD {
        related.push(kind::NODE.named("", Pod::new(object).spec().node_name()));
    }
    related.retain(|other| !other.name.is_empty());
    related
}

/// Whether a disruption budget allows no eviction, and selects a pod that is still to leave the node.
fn blocks_drain(context: &Context<'_>, budget: &Value, node: &str) -> bool {
    if PodDisruptionBudget::new(budget).status().disruptions_allowed() > 0 {
        return false;
    }
    let Some(selector) = pod_selector(budget) else {
        return false;
    };
    context
        .pods(metadata(budget).namespace(), &selector)
        .is_some_and(|mut pods| {
            pods.any(|pod| Pod::new(&pod).spec().node_name() == node && !is_deleted(&pod))
        })
}
