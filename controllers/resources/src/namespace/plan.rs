//! The plan for one terminating namespace.
//! Source: `pkg/controller/namespace/deletion/namespaced_resources_deleter.go`, `status_condition_utils.go`
//! (1.36).
//!
//! Invariants:
//! - Pods are deleted first; other resources only when no pod is left (`OrderedNamespaceDeletion`).
//! - The finalizer is removed only after a pass that listed every resource and found no objects, and that
//!   began after the grace period.

use controllers_runtime::action::{Action, Deletion, Plan, Target};
use controllers_runtime::object::{Key, MetaView, ResourceType};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const FINALIZER: &str = "kubernetes";
/// The requeue delay after deleting objects. Objects without a grace period are usually gone by then.
const DELETION_REQUEUE_DELAY: Duration = Duration::from_millis(100);
/// The requeue delay while waiting for pods to terminate or for other finalizers to be removed.
const FINALIZER_REQUEUE_DELAY: Duration = Duration::from_secs(1);
/// The requeue delay while waiting only for an aggregated API server. Each pass lists every other resource.
const AGGREGATED_REQUEUE_DELAY: Duration = Duration::from_secs(5);

/// One object left in the namespace.
#[derive(Clone, Debug)]
pub struct Item {
    pub name: String,
    pub uid: String,
    pub terminating: bool,
    pub finalizers: Vec<String>,
}

/// The remaining objects of one resource. `items` is never empty.
#[derive(Clone, Debug)]
pub struct Contents {
    pub resource: ResourceType,
    pub items: Vec<Item>,
    /// Whether the resource supports `deletecollection`.
    pub by_collection: bool,
}

pub struct Observed {
    pub namespace: Arc<Namespace>,
    pub contents: Vec<Contents>,
    /// What was left of the grace period when the listing began. Until its end, objects may still appear.
    pub grace_left: Duration,
    /// Group versions whose resources couldn't be determined.
    pub undiscovered: Vec<String>,
    pub failed: Option<String>,
    pub now: Timestamp,
}

/// Whether the namespace still has the `kubernetes` finalizer.
pub fn is_held(namespace: &Namespace) -> bool {
    let finalizers = namespace.spec.as_ref().and_then(|spec| spec.finalizers.as_ref());
    finalizers.is_some_and(|all| all.iter().any(|finalizer| finalizer == FINALIZER))
}

pub fn plan(observed: &Observed) -> Plan {
    let namespace = observed.namespace.as_ref();
    let mut plan = Plan::nothing();
    let (pods, others): (Vec<&Contents>, Vec<&Contents>) = observed
        .contents
        .iter()
        .partition(|contents| contents.resource.group.is_empty() && contents.resource.plural == "pods");
    // Pods go first, so that none keeps running without the NetworkPolicies that confine it.
    let doomed = if pods.is_empty() { others } else { pods };
    let deletions: Vec<Action> = doomed
        .iter()
        .flat_map(|contents| deletions(namespace.metadata.name(), contents))
        .collect();

    if observed.contents.is_empty() && observed.undiscovered.is_empty() {
        if !observed.grace_left.is_zero() {
            return Plan::wait(observed.grace_left);
        }
        let mut released = namespace.clone();
        if let Some(finalizers) = released.spec.as_mut().and_then(|spec| spec.finalizers.as_mut()) {
            finalizers.retain(|finalizer| finalizer != FINALIZER);
        }
        plan.push(Action::UpdateSubresource(
            controllers_runtime::action::Body::of(&released),
            "finalize",
        ));
        return plan;
    }
    let described = describe(observed);
    if described != *namespace {
        plan.push(Action::update_status(&described));
    }
    plan.schedule_requeue(if observed.contents.is_empty() {
        AGGREGATED_REQUEUE_DELAY
    } else if deletions.is_empty() {
        FINALIZER_REQUEUE_DELAY
    } else {
        DELETION_REQUEUE_DELAY
    });
    if !deletions.is_empty() {
        plan.push(Action::Batch(deletions));
    }
    plan
}

fn deletions(namespace: &str, contents: &Contents) -> Vec<Action> {
    let mut fresh = contents.items.iter().filter(|item| !item.terminating).peekable();
    if fresh.peek().is_none() {
        return Vec::new();
    }
    if contents.by_collection {
        return vec![Action::DeleteCollection {
            resource: contents.resource.clone(),
            namespace: namespace.to_owned(),
        }];
    }
    fresh
        .map(|item| {
            Action::Delete(Deletion::of(Target {
                resource: contents.resource.clone(),
                key: Key::new(namespace, &item.name),
                uid: item.uid.clone(),
            }))
        })
        .collect()
}

/// Returns the namespace with the phase `Terminating` and updated deletion conditions.
fn describe(observed: &Observed) -> Namespace {
    let mut namespace = observed.namespace.as_ref().clone();
    let status = namespace.status.get_or_insert_default();
    status.phase = Some("Terminating".into());
    let conditions = status.conditions.get_or_insert_default();
    for finding in findings(observed) {
        set(conditions, finding, observed.now);
    }
    namespace
}

struct Finding {
    kind: &'static str,
    problem: Option<(&'static str, String)>,
    fine: (&'static str, &'static str),
}

fn findings(observed: &Observed) -> [Finding; 5] {
    let mut remaining: Vec<String> = observed
        .contents
        .iter()
        .map(|contents| {
            let ResourceType { plural, group, .. } = &contents.resource;
            format!("{plural}.{group} has {} resource instances", contents.items.len())
        })
        .collect();
    remaining.sort();
    let mut finalizers: BTreeMap<&str, usize> = BTreeMap::new();
    for item in observed.contents.iter().flat_map(|contents| &contents.items) {
        for finalizer in &item.finalizers {
            *finalizers.entry(finalizer).or_default() += 1;
        }
    }
    let finalizers: Vec<String> = finalizers
        .into_iter()
        .map(|(finalizer, count)| format!("{finalizer} in {count} resource instances"))
        .collect();
    let stale = observed.undiscovered.iter();
    let stale: Vec<String> = stale
        .map(|version| format!("{version}: stale GroupVersion discovery: {version}"))
        .collect();
    let some = |reason, lead: &str, parts: &[String]| {
        (!parts.is_empty()).then(|| (reason, format!("{lead}: {}", parts.join(", "))))
    };
    [
        Finding {
            kind: "NamespaceDeletionDiscoveryFailure",
            problem: some(
                "DiscoveryFailed",
                &format!(
                    "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs",
                    stale.len()
                ),
                &stale,
            ),
            fine: ("ResourcesDiscovered", "All resources successfully discovered"),
        },
        Finding {
            kind: "NamespaceDeletionGroupVersionParsingFailure",
            problem: None,
            fine: ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
        },
        Finding {
            kind: "NamespaceDeletionContentFailure",
            problem: observed
                .failed
                .clone()
                .map(|message| ("ContentDeletionFailed", message)),
            fine: (
                "ContentDeleted",
                "All content successfully deleted, may be waiting on finalization",
            ),
        },
        Finding {
            kind: "NamespaceContentRemaining",
            problem: some("SomeResourcesRemain", "Some resources are remaining", &remaining),
            fine: ("ContentRemoved", "All content successfully removed"),
        },
        Finding {
            kind: "NamespaceFinalizersRemaining",
            problem: some(
                "SomeFinalizersRemain",
                "Some content in the namespace has finalizers remaining",
                &finalizers,
            ),
            fine: (
                "ContentHasNoFinalizers",
                "All content-preserving finalizers finished",
            ),
        },
    ]
}

fn set(conditions: &mut Vec<NamespaceCondition>, finding: Finding, now: Timestamp) {
    let (status, (reason, message)) = match finding.problem {
        Some(problem) => ("True", problem),
        None => ("False", (finding.fine.0, finding.fine.1.to_owned())),
    };
    let found = conditions
        .iter()
        .position(|condition| condition.type_ == finding.kind);
    let before = found.map(|at| conditions.remove(at));
    let at = before
        .filter(|before| before.status == status)
        .and_then(|before| before.last_transition_time)
        .unwrap_or(Time(now));
    let condition = NamespaceCondition {
        type_: finding.kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(at),
    };
    conditions.insert(found.unwrap_or(conditions.len()), condition);
}

#[cfg(test)]
mod tests {
    use super::{Contents, Item, Observed, plan};
    use controllers_runtime::object::ResourceType;
    use controllers_runtime::testing::{ago, now, object, story};
    use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod};
    use serde_json::json;
    use std::time::Duration;

    fn observed(contents: Vec<Contents>) -> Observed {
        let namespace = object::<Namespace>(json!({
            "metadata": {"name": "shop", "uid": "u", "resourceVersion": "3", "deletionTimestamp": ago(5)},
            "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}}));
        Observed {
            namespace,
            contents,
            grace_left: Duration::ZERO,
            undiscovered: Vec::new(),
            failed: None,
            now: now(),
        }
    }

    fn some(resource: ResourceType, terminating: bool, by_collection: bool) -> Contents {
        let item = Item {
            name: "x".into(),
            uid: "ux".into(),
            terminating,
            finalizers: Vec::new(),
        };
        Contents {
            resource,
            items: vec![item],
            by_collection,
        }
    }

    #[test]
    fn pods_go_first_then_the_rest_then_the_finalizer() {
        let pods = ResourceType::of::<Pod>();
        let maps = ResourceType::of::<ConfigMap>();
        let both = plan(&observed(vec![
            some(maps.clone(), false, true),
            some(pods.clone(), false, true),
        ]));
        assert_eq!(story(&both), ["status Namespace shop", "delete all Pod shop"]);
        let waiting = plan(&observed(vec![
            some(maps.clone(), false, true),
            some(pods, true, true),
        ]));
        assert_eq!(story(&waiting), ["status Namespace shop"]);
        assert!(waiting.requeue_after.is_some());
        let rest = plan(&observed(vec![some(maps, false, false)]));
        assert_eq!(story(&rest), ["status Namespace shop", "delete ConfigMap shop/x"]);
        let empty = plan(&observed(Vec::new()));
        assert_eq!(story(&empty), ["finalize Namespace shop"]);
    }

    #[test]
    fn an_empty_namespace_waits_for_creations_in_progress() {
        let mut early = observed(Vec::new());
        early.grace_left = Duration::from_secs(3);
        assert_eq!(plan(&early), super::Plan::wait(early.grace_left));
    }

    #[test]
    fn a_group_that_cannot_be_looked_into_keeps_the_namespace() {
        let mut blind = observed(Vec::new());
        blind.undiscovered = vec!["metrics.k8s.io/v1beta1".into()];
        assert_eq!(story(&plan(&blind)), ["status Namespace shop"]);
        let conditions = super::describe(&blind).status.unwrap().conditions.unwrap();
        assert_eq!(
            conditions[0].message.as_deref().unwrap(),
            "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of server APIs: \
             metrics.k8s.io/v1beta1: stale GroupVersion discovery: metrics.k8s.io/v1beta1"
        );
    }
}
