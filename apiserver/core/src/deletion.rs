//! Deletion of objects: grace periods, finalizers, propagation to dependents, preconditions.
//!
//! A pure function determines what a delete request does to an object. The server writes the result, guarded
//! by the object's revision. Follows `apiserver/pkg/registry/generic/registry/store.go` (`Delete`,
//! `deletionFinalizersForGarbageCollection`), `rest/delete.go` and `pod/strategy.go` (1.36).

use apiserver_objects_core::options::{DeleteOptions, PropagationPolicy};
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::strategy::{DefaultPropagation, DeleteStyle};
use apiserver_objects_core::tree;
use jsontree::Value;
use kuberules::status::is_terminal_phase;
use kubeview::core_v1::{Namespace, Pod};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

/// Keeps an object until the garbage collector has orphaned its dependents.
pub const ORPHAN_FINALIZER: &str = "orphan";
/// Keeps an object until the garbage collector has deleted its dependents.
pub const FOREGROUND_FINALIZER: &str = "foregroundDeletion";

/// Grace periods are capped at the longest duration that Go clients can represent, 292 years.
const MAX_GRACE_SECONDS: i64 = i64::MAX / 1_000_000_000;

/// The result of a deletion.
#[derive(Clone, Debug, PartialEq)]
pub enum DeletionOutcome {
    /// Remove the object now. The value is its final state, for the response.
    Remove(Value),
    /// Store this pod, whose grace period is zero, and remove it at once. A kubelet learns from the first
    /// write that it must kill the containers. Upstream also writes pods without containers twice, which
    /// would double the cost of every pod's removal.
    Force(Value),
    /// Store this object, which is marked for deletion. It is removed later.
    Update(Value),
    /// The object is already being deleted and nothing changes; respond with it as it is.
    AlreadyDeleting,
}

/// Determines the effect of a delete request on `object` at the time `now`.
///
/// # Errors
/// 409 when a precondition does not hold.
pub fn delete(
    object: &Value,
    resource: &Resource,
    options: &DeleteOptions,
    now: jiff::Timestamp,
) -> Result<DeletionOutcome, ApiError> {
    check_preconditions(object, resource, options)?;
    let style = resource.strategy.delete_style();
    let deleting = Object::new(object).metadata().deletion_timestamp().is_some();
    if deleting && has_contents(object, style) {
        // The namespace controller is already deleting the namespace's contents.
        return Ok(DeletionOutcome::AlreadyDeleting);
    }
    let mut new = object.clone();
    if !deleting {
        resource.strategy.prepare_for_deletion(&mut new, &rfc3339(now));
    }
    let is_crd = resource.kind == "CustomResourceDefinition" && !resource.custom;
    // The garbage collector ignores Events, and upstream ignores the policy in the first deletion of a CRD.
    let is_event = resource.kind == "Event" && !resource.custom;
    let propagates = !is_event && (deleting || !is_crd);
    let finalizers_changed = propagates && set_propagation_finalizers(&mut new, resource, options);
    let grace = match style {
        DeleteStyle::Pod => pod_grace(Pod::new(object), options),
        DeleteStyle::Immediate | DeleteStyle::Namespace => 0,
    };
    if deleting {
        let may_shorten = style == DeleteStyle::Pod && (options.grace_period_seconds.is_some() || grace == 0);
        let shortened = may_shorten && shorten(&mut new, now, grace);
        let remaining = Object::new(&new).metadata().deletion_grace_period_seconds();
        let waits = style == DeleteStyle::Pod && remaining > Some(0);
        return Ok(if !has_finalizers(&new) && !waits {
            removal(new, shortened)
        } else if shortened || finalizers_changed {
            DeletionOutcome::Update(new)
        } else {
            DeletionOutcome::AlreadyDeleting
        });
    }
    let is_free = !has_finalizers(&new) && !has_contents(&new, style) && grace == 0;
    // Of the objects that go at once, only pods get a deletion timestamp.
    if !is_free || style == DeleteStyle::Pod {
        mark(&mut new, now, grace);
    }
    if is_free {
        return Ok(removal(new, style == DeleteStyle::Pod));
    }
    if style == DeleteStyle::Namespace || is_crd {
        // Upstream marks these two kinds in their own storage, which sets no grace period.
        Object::edit(&mut new)
            .metadata()
            .remove(ObjectMeta::DELETION_GRACE_PERIOD_SECONDS);
    }
    if style == DeleteStyle::Namespace {
        Namespace::edit(&mut new).status().phase().set("Terminating");
    }
    Ok(DeletionOutcome::Update(new))
}

fn removal(last: Value, has_new_grace: bool) -> DeletionOutcome {
    if has_new_grace && may_run(Pod::new(&last)) {
        DeletionOutcome::Force(last)
    } else {
        DeletionOutcome::Remove(last)
    }
}

fn may_run(pod: Pod<'_>) -> bool {
    !pod.spec().node_name().is_empty() && !is_terminal_phase(pod.status().phase())
}

fn has_finalizers(object: &Value) -> bool {
    !Object::new(object).metadata().finalizers().is_empty()
}

/// Whether the object is a namespace that the namespace controller hasn't emptied yet.
fn has_contents(object: &Value, style: DeleteStyle) -> bool {
    style == DeleteStyle::Namespace && !Namespace::new(object).spec().finalizers().is_empty()
}

/// Reduces the grace period of a terminating object to `grace`. Returns false if `grace` isn't shorter.
fn shorten(object: &mut Value, now: jiff::Timestamp, grace: i64) -> bool {
    let mut object = Object::edit(object);
    let mut metadata = object.metadata();
    let current = metadata.view().deletion_grace_period_seconds().unwrap_or(0);
    if grace >= current {
        return false;
    }
    if let Some(Ok(deadline)) = metadata
        .view()
        .deletion_timestamp()
        .map(str::parse::<jiff::Timestamp>)
    {
        let began = deadline.as_second() - current.min(MAX_GRACE_SECONDS);
        let ends = (began + grace.min(MAX_GRACE_SECONDS)).max(now.as_second());
        if let Ok(ends) = jiff::Timestamp::from_second(ends) {
            metadata.deletion_timestamp().set(rfc3339(ends));
        }
    }
    metadata.deletion_grace_period_seconds().set(grace);
    true
}

fn mark(object: &mut Value, now: jiff::Timestamp, grace: i64) {
    let ends = jiff::Timestamp::from_second(now.as_second() + grace.min(MAX_GRACE_SECONDS)).unwrap_or(now);
    let mut object = Object::edit(object);
    let mut metadata = object.metadata();
    metadata.deletion_timestamp().set(rfc3339(ends));
    metadata.deletion_grace_period_seconds().set(grace);
    // Upstream increments the generation on deletion, for resources that have one.
    let generation = metadata.view().generation();
    if generation > 0 {
        metadata.generation().set(generation.saturating_add(1));
    }
}

/// Formats a time as Kubernetes does: RFC 3339 in UTC, with whole seconds.
pub fn rfc3339(time: jiff::Timestamp) -> String {
    let whole = jiff::Timestamp::from_second(time.as_second()).unwrap_or(time);
    whole.to_string()
}

/// Returns the grace period of the request, or else the pod's own.
/// It is zero for unscheduled and finished pods.
fn pod_grace(pod: Pod<'_>, options: &DeleteOptions) -> i64 {
    if !may_run(pod) {
        return 0;
    }
    let own = pod.spec().termination_grace_period_seconds();
    let grace = options.grace_period_seconds.or(own).unwrap_or(30);
    if grace < 0 { 1 } else { grace }
}

fn set_propagation_finalizers(object: &mut Value, resource: &Resource, options: &DeleteOptions) -> bool {
    let before = Object::new(object).metadata().finalizers();
    let has = |name| before.contains(name);
    let orphan = match (options.orphan_dependents, options.propagation_policy) {
        (Some(orphan), _) => orphan,
        (None, Some(policy)) => policy == PropagationPolicy::Orphan,
        (None, None) => {
            has(ORPHAN_FINALIZER)
                || (!has(FOREGROUND_FINALIZER)
                    && resource.strategy.default_propagation() == DefaultPropagation::Orphan)
        }
    };
    let foreground = match (options.orphan_dependents, options.propagation_policy) {
        (Some(_), _) => false,
        (None, Some(policy)) => policy == PropagationPolicy::Foreground,
        (None, None) => has(FOREGROUND_FINALIZER),
    };
    let mut after = before.to_vec();
    after.retain(|name| ![ORPHAN_FINALIZER, FOREGROUND_FINALIZER].contains(name));
    after.extend(orphan.then_some(ORPHAN_FINALIZER));
    after.extend(foreground.then_some(FOREGROUND_FINALIZER));
    if before.len() == after.len() && before.iter().all(|name| after.contains(&name)) {
        return false;
    }
    let after = (!after.is_empty()).then(|| after.into_iter().map(str::to_owned).collect::<Vec<_>>());
    match after {
        Some(after) => Object::edit(object).metadata().finalizers().set(after),
        None => drop(Object::edit(object).metadata().remove(ObjectMeta::FINALIZERS)),
    }
    true
}

/// Checks the UID and the resource version that a deletion asks for.
///
/// # Errors
/// 409 when one of them differs.
pub fn check_preconditions(
    object: &Value,
    resource: &Resource,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let uid = &options.precondition_uid;
    let version = &options.precondition_resource_version;
    for (what, wanted, found) in [
        ("UID", uid, tree::uid(object)),
        ("ResourceVersion", version, tree::resource_version(object)),
    ] {
        if let Some(wanted) = wanted.as_ref().filter(|wanted| *wanted != found) {
            let why = format!(
                "Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {found}"
            );
            return Err(ApiError::conflict(
                &resource.group_resource(),
                tree::name(object),
                why,
            ));
        }
    }
    Ok(())
}

/// Whether a terminating object has no finalizers or grace period left after an update, and must
/// be removed now.
pub fn is_released(object: &Value, resource: &Resource) -> bool {
    let metadata = Object::new(object).metadata();
    if metadata.deletion_timestamp().is_none() || has_finalizers(object) {
        return false;
    }
    match resource.strategy.delete_style() {
        style @ DeleteStyle::Namespace => !has_contents(object, style),
        _ => metadata.deletion_grace_period_seconds().unwrap_or(0) == 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::test_resource;
    use jsontree::json;

    fn now() -> jiff::Timestamp {
        "2026-01-01T00:00:00Z".parse().unwrap()
    }

    fn outcome(object: &Value, resource: &str, options: DeleteOptions) -> DeletionOutcome {
        delete(object, &test_resource(resource), &options, now()).unwrap()
    }

    #[test]
    fn a_plain_object_is_removed_at_once_and_a_finalizer_holds_it() {
        let object = json!({"metadata": {"name": "a"}});
        assert_eq!(
            outcome(&object, "configmaps", DeleteOptions::default()),
            DeletionOutcome::Remove(object.clone())
        );
        let has_finalizers = json!({"metadata": {"name": "a", "finalizers": ["x/y"], "generation": 2}});
        let DeletionOutcome::Update(new) = outcome(&has_finalizers, "configmaps", DeleteOptions::default())
        else {
            panic!()
        };
        assert_eq!(new["metadata"]["deletionTimestamp"], "2026-01-01T00:00:00Z");
        assert_eq!(new["metadata"]["deletionGracePeriodSeconds"], 0);
        assert_eq!(new["metadata"]["generation"], 3);
        assert_eq!(
            outcome(&new, "configmaps", DeleteOptions::default()),
            DeletionOutcome::AlreadyDeleting
        );
        let mut released = new;
        released["metadata"]["finalizers"] = json!([]);
        assert!(is_released(&released, &test_resource("configmaps")));
    }

    #[test]
    fn propagation_policies_become_finalizers() {
        let object = json!({"metadata": {"name": "a"}});
        for (policy, finalizer) in [
            (PropagationPolicy::Foreground, "foregroundDeletion"),
            (PropagationPolicy::Orphan, "orphan"),
        ] {
            let options = DeleteOptions {
                propagation_policy: Some(policy),
                ..DeleteOptions::default()
            };
            let DeletionOutcome::Update(new) = outcome(&object, "deployments", options) else {
                panic!()
            };
            assert_eq!(new["metadata"]["finalizers"], json!([finalizer]));
        }
        let background = DeleteOptions {
            propagation_policy: Some(PropagationPolicy::Background),
            ..DeleteOptions::default()
        };
        let orphaned = json!({"metadata": {"name": "a", "finalizers": ["orphan"]}});
        std::assert_matches!(
            outcome(&orphaned, "deployments", background),
            DeletionOutcome::Remove(_)
        );
    }

    #[test]
    fn events_get_no_finalizers_for_the_garbage_collector() {
        let event = json!({"metadata": {"name": "a"}});
        let options = DeleteOptions {
            propagation_policy: Some(PropagationPolicy::Foreground),
            ..DeleteOptions::default()
        };
        assert_eq!(outcome(&event, "events", options), DeletionOutcome::Remove(event));
    }

    #[test]
    fn a_running_pod_gets_its_grace_period_and_it_only_shrinks() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "terminationGracePeriodSeconds": 20}});
        let DeletionOutcome::Update(going) = outcome(&pod, "pods", DeleteOptions::default()) else {
            panic!()
        };
        assert_eq!(going["metadata"]["deletionTimestamp"], "2026-01-01T00:00:20Z");
        assert_eq!(going["metadata"]["deletionGracePeriodSeconds"], 20);
        assert!(!is_released(&going, &test_resource("pods")));
        let grace = |seconds| DeleteOptions {
            grace_period_seconds: Some(seconds),
            ..DeleteOptions::default()
        };
        assert_eq!(
            outcome(&going, "pods", DeleteOptions::default()),
            DeletionOutcome::AlreadyDeleting
        );
        assert_eq!(
            outcome(&going, "pods", grace(60)),
            DeletionOutcome::AlreadyDeleting
        );
        let DeletionOutcome::Update(sooner) = outcome(&going, "pods", grace(5)) else {
            panic!()
        };
        assert_eq!(sooner["metadata"]["deletionTimestamp"], "2026-01-01T00:00:05Z");
        for mut pod in [going, pod] {
            let DeletionOutcome::Force(marked) = outcome(&pod, "pods", grace(0)) else {
                panic!()
            };
            assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
            pod["status"] = json!({"phase": "Failed"});
            for last in [marked, pod] {
                std::assert_matches!(outcome(&last, "pods", grace(0)), DeletionOutcome::Remove(_));
            }
        }
        let unscheduled = json!({"metadata": {"name": "p"}, "spec": {}});
        std::assert_matches!(
            outcome(&unscheduled, "pods", DeleteOptions::default()),
            DeletionOutcome::Remove(_)
        );
    }

    #[test]
    fn a_namespace_waits_for_its_content() {
        let namespace = json!({"metadata": {"name": "a"}, "spec": {"finalizers": ["kubernetes"]}});
        let DeletionOutcome::Update(new) = outcome(&namespace, "namespaces", DeleteOptions::default()) else {
            panic!()
        };
        assert_eq!(new["status"]["phase"], "Terminating");
        assert_eq!(
            outcome(&new, "namespaces", DeleteOptions::default()),
            DeletionOutcome::AlreadyDeleting
        );
        let mut done = new;
        done["spec"]["finalizers"] = json!([]);
        assert!(is_released(&done, &test_resource("namespaces")));
    }

    #[test]
    fn preconditions_guard_a_deletion() {
        let object = json!({"metadata": {"name": "a", "uid": "1"}});
        let options = DeleteOptions {
            precondition_uid: Some("2".to_owned()),
            ..DeleteOptions::default()
        };
        let error = delete(&object, &test_resource("pods"), &options, now()).unwrap_err();
        assert_eq!(
            error.message,
            "Operation cannot be fulfilled on pods \"a\": Precondition failed: UID in precondition: 2, UID in \
             object meta: 1"
        );
    }

    #[test]
    fn the_longest_grace_period_ends_in_the_future_and_can_be_shortened() {
        let mut pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n"}});
        for (grace, ends) in [
            (i64::MAX, "2318-"),
            (999_999_999_999, "2318-"),
            (30, "2026-01-01T00:00:30Z"),
        ] {
            let options = DeleteOptions {
                grace_period_seconds: Some(grace),
                ..DeleteOptions::default()
            };
            let DeletionOutcome::Update(new) = outcome(&pod, "pods", options) else {
                panic!("{grace} changed nothing")
            };
            assert!(
                tree::text(&new, &["metadata", "deletionTimestamp"]).starts_with(ends),
                "{new}"
            );
            pod = new;
        }
    }
}
