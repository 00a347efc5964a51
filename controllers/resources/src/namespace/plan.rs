//! The plan for one terminating namespace.
//! Source: `pkg/controller/namespace/deletion/namespaced_resources_deleter.go`, `status_condition_utils.go`
//! (1.36).
//!
//! Invariants:
//! - Pods are deleted first; other resources only when no pod is left (`OrderedNamespaceDeletion`).
//! - Otherwise, a resource that can't be listed or deleted doesn't hold up the others.
//! - The finalizer is removed only after a pass that found no objects of any resource in the store, and that
//!   began after the grace period.

use controllers_runtime::action::{Action, Body, Deletion, Plan, Propagation, Target};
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
/// The requeue delay while waiting for a resource that fails. Each pass lists every other resource.
const FAILURE_REQUEUE_DELAY: Duration = Duration::from_secs(5);
/// How many objects of a resource one pass deletes if `deletecollection` is listed, but not served.
const MAX_FALLBACK_DELETIONS: usize = 100;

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

/// A resource whose list has failed.
pub struct Unlisted {
    pub resource: ResourceType,
    pub message: String,
}

pub struct Observed {
    pub namespace: Arc<Namespace>,
    pub contents: Vec<Contents>,
    pub unlisted: Vec<Unlisted>,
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
    let described = describe(observed);
    let status = (described != *namespace).then(|| Action::update_status(&described));
    if observed.contents.is_empty() && observed.unlisted.is_empty() && observed.undiscovered.is_empty() {
        return release(observed, status);
    }
    // Pods go first, so that none keeps running without the NetworkPolicies that confine it.
    let has_pods = observed
        .contents
        .iter()
        .any(|contents| is_pods(&contents.resource))
        || observed
            .unlisted
            .iter()
            .any(|unlisted| is_pods(&unlisted.resource));
    let deletions: Vec<Action> = observed
        .contents
        .iter()
        .filter(|contents| !has_pods || is_pods(&contents.resource))
        .flat_map(|contents| deletions(namespace.metadata.name(), contents))
        .collect();
    let mut plan = Plan::wait(if observed.contents.is_empty() || observed.failed.is_some() {
        FAILURE_REQUEUE_DELAY
    } else if deletions.is_empty() {
        FINALIZER_REQUEUE_DELAY
    } else {
        DELETION_REQUEUE_DELAY
    });
    plan.actions.sweep(status.into_iter().chain(deletions));
    plan
}

fn is_pods(resource: &ResourceType) -> bool {
    resource.group.is_empty() && resource.plural == "pods"
}

/// Removes the finalizer of an empty namespace.
fn release(observed: &Observed, status: Option<Action>) -> Plan {
    if !observed.grace_left.is_zero() {
        return Plan::wait(observed.grace_left);
    }
    let mut released = observed.namespace.as_ref().clone();
    let finalizers = released
        .spec
        .get_or_insert_default()
        .finalizers
        .get_or_insert_default();
    finalizers.retain(|finalizer| finalizer != FINALIZER);
    let stays = !finalizers.is_empty() || released.metadata.finalizers.iter().flatten().next().is_some();
    // A namespace that other finalizers keep must not go on reporting contents.
    if let Some(status) = status.filter(|_| stays && observed.failed.is_none()) {
        let mut plan = Plan::wait(DELETION_REQUEUE_DELAY);
        plan.push(status);
        return plan;
    }
    vec![Action::UpdateSubresource(Body::for_object(&released), "finalize")].into()
}

fn deletions(namespace: &str, contents: &Contents) -> Vec<Action> {
    let mut fresh = contents.items.iter().filter(|item| !item.terminating).peekable();
    if fresh.peek().is_none() {
        return Vec::new();
    }
    let each = fresh.map(|item| {
        let target = Target {
            resource: contents.resource.clone(),
            key: Key::new(namespace, &item.name),
            uid: item.uid.clone(),
        };
        Action::Delete(Deletion {
            propagation: Some(Propagation::Background),
            ..Deletion::new(target)
        })
    });
    if !contents.by_collection {
        return each.collect();
    }
    vec![Action::DeleteCollection {
        resource: contents.resource.clone(),
        namespace: namespace.to_owned(),
        fallback: each.take(MAX_FALLBACK_DELETIONS).collect(),
    }]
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
    let unlisted = observed.unlisted.iter().map(|unlisted| unlisted.message.clone());
    let rejected = observed.failed.clone().filter(|_| !observed.contents.is_empty());
    let mut failures: Vec<String> = unlisted.chain(rejected).collect();
    failures.sort();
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
            problem: some(
                "ContentDeletionFailed",
                &format!(
                    "Failed to delete all resource types, {} remaining",
                    failures.len()
                ),
                &failures,
            ),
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
    use super::{Contents, Item, Observed, Unlisted, plan};
    use controllers_runtime::object::ResourceType;
    use controllers_runtime::testing::{ago, now, object, story};
    use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, Secret};
    use serde_json::json;
    use std::time::Duration;

    fn observed(contents: Vec<Contents>) -> Observed {
        let namespace = object::<Namespace>(json!({
            "metadata": {"name": "shop", "uid": "u", "resourceVersion": "3", "deletionTimestamp": ago(5)},
            "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}}));
        Observed {
            namespace,
            contents,
            unlisted: Vec::new(),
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
        let pods = ResourceType::for_kind::<Pod>();
        let maps = ResourceType::for_kind::<ConfigMap>();
        let both = plan(&observed(vec![
            some(maps.clone(), false, true),
            some(pods.clone(), false, true),
        ]));
        assert_eq!(story(&both), ["status Namespace shop; delete all Pod shop"]);
        let waiting = plan(&observed(vec![
            some(maps.clone(), false, true),
            some(pods, true, true),
        ]));
        assert_eq!(story(&waiting), ["status Namespace shop"]);
        assert!(waiting.requeue_after.is_some());
        let rest = plan(&observed(vec![some(maps, false, false)]));
        assert_eq!(story(&rest), ["status Namespace shop; delete ConfigMap shop/x"]);
        let empty = plan(&observed(Vec::new()));
        assert_eq!(story(&empty), ["finalize Namespace shop"]);
    }

    #[test]
    fn a_resource_that_cannot_be_listed_keeps_the_namespace_but_not_its_other_contents() {
        let without = |resource, contents| Observed {
            unlisted: vec![Unlisted {
                resource,
                message: "no webhook".into(),
            }],
            ..observed(contents)
        };
        let maps = || vec![some(ResourceType::for_kind::<ConfigMap>(), false, true)];
        let rest = plan(&without(ResourceType::for_kind::<Secret>(), maps()));
        assert_eq!(story(&rest), ["status Namespace shop; delete all ConfigMap shop"]);
        let pods_may_run = plan(&without(ResourceType::for_kind::<Pod>(), maps()));
        assert_eq!(story(&pods_may_run), ["status Namespace shop"]);
        let last = without(ResourceType::for_kind::<Secret>(), Vec::new());
        assert_eq!(story(&plan(&last)), ["status Namespace shop"]);
        let conditions = super::describe(&last).status.unwrap().conditions.unwrap();
        assert_eq!(
            conditions[2].message.as_deref(),
            Some("Failed to delete all resource types, 1 remaining: no webhook")
        );
    }

    #[test]
    fn a_namespace_that_others_keep_first_reports_that_it_is_empty() {
        let mut kept = observed(Vec::new());
        let meta = &mut std::sync::Arc::make_mut(&mut kept.namespace).metadata;
        meta.finalizers = Some(vec!["example.com/hold".into()]);
        assert_eq!(story(&plan(&kept)), ["status Namespace shop"]);
        kept.namespace = super::describe(&kept).into();
        assert_eq!(story(&plan(&kept)), ["finalize Namespace shop"]);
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
