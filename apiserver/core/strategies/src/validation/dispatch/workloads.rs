//! Selects the validation of pods, and of the kinds that create, scale and protect them.
//!
//! A rule either looks at one object, or compares it with the old one. An update may keep the violations of
//! the first sort that the stored object has. This stands for upstream's validation options, such as
//! `AllowIndivisibleHugePagesValues`, and keeps stored objects usable that break a newer rule.

use apiserver_objects_core::field_error::{ErrorList, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::apps_v1::{ControllerRevision, DeploymentSpec};
use kubeview::core_v1::{Pod, PodTemplate};

use super::super::{autoscaling, batch, check, disruption, pod, workload};
use super::{finalizers, immutable, immutable_in_spec, with_current_defaults};

pub(in super::super) fn create(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = contents(group, plural, object);
    match plural {
        "pods" => errors.extend(pod::create(object)),
        "cronjobs" => errors.extend(batch::cron_job_name(object)),
        _ => {}
    }
    errors
}

/// Runs the rules that look at one object, except those for its status.
fn contents(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = match plural {
        "poddisruptionbudgets" => ErrorList::new(),
        _ => finalizers(object),
    };
    errors.extend(match (group, plural) {
        ("", "pods") => pod::any(Pod::new(object)),
        ("", "podtemplates") => {
            let template = check::tree_of(PodTemplate::new(object).template());
            pod::template(template, &FieldPath::new("template"))
        }
        ("", "replicationcontrollers") => workload::replication_controller(object),
        ("apps", "deployments") => workload::deployment(object),
        ("apps", "replicasets") => workload::replica_set(object),
        ("apps", "daemonsets") => workload::daemon_set(object),
        ("apps", "statefulsets") => workload::stateful_set(object),
        ("apps", "controllerrevisions") => workload::controller_revision(object),
        ("batch", "jobs") => batch::job(object),
        ("batch", "cronjobs") => batch::cron_job(object),
        ("policy", "poddisruptionbudgets") => disruption::budget(object),
        ("autoscaling", "horizontalpodautoscalers") => autoscaling::autoscaler(object),
        _ => ErrorList::new(),
    });
    errors
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    // An unchanged spec has the violations that it had, and may keep them.
    if plural == "pods" && new["spec"] == old["spec"] {
        let metadata = |object: &Value| [finalizers(object), pod::metadata(Pod::new(object))].concat();
        let mut errors = check::ratchet(new, old, metadata);
        errors.extend(pod::fixed_annotations(Pod::new(new), Pod::new(old)));
        return errors;
    }
    let mut errors = check::ratchet(new, old, |object| contents(group, plural, object));
    let changes = match plural {
        "pods" => with_current_defaults(group, plural, old, |old| pod::update(new, old)),
        "deployments" | "replicasets" | "daemonsets" => {
            immutable_in_spec(new, old, &[DeploymentSpec::SELECTOR])
        }
        "statefulsets" => {
            // As in upstream, a change of the immutable parts is reported only as such.
            let fixed = ["spec.volumeClaimTemplates", "spec.serviceName"];
            errors.retain(|error| !fixed.iter().any(|field| error.field.as_str().starts_with(field)));
            with_current_defaults(group, plural, old, |old| workload::stateful_set_update(new, old))
        }
        "controllerrevisions" => {
            errors.retain(|error| error.field.as_str() != "data");
            immutable(new, old, &[ControllerRevision::DATA])
        }
        "jobs" => {
            errors.retain(|error| !batch::is_waived(error, old));
            with_current_defaults(group, plural, old, |old| batch::job_update(new, old))
        }
        _ => ErrorList::new(),
    };
    errors.extend(changes);
    errors
}

pub(in super::super) fn subresource(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    let mut errors = match (plural, subresource) {
        // Upstream doesn't check the finalizer names here.
        ("cronjobs" | "poddisruptionbudgets", _) | (_, "binding") => ErrorList::new(),
        _ => check::ratchet(new, old, finalizers),
    };
    errors.extend(subresource_fields(group, plural, subresource, new, old));
    errors
}

/// Validates the fields that a subresource writes.
fn subresource_fields(group: &str, plural: &str, subresource: &str, new: &Value, old: &Value) -> ErrorList {
    let pod_spec = || check::ratchet(new, old, |object| pod::any(Pod::new(object)));
    let (mut errors, changes) = match (group, plural, subresource) {
        ("", "pods", "status") => (
            check::ratchet(new, old, pod::status_contents),
            pod::status(new, old),
        ),
        ("", "pods", "ephemeralcontainers") => (pod_spec(), pod::ephemeral_containers(new, old)),
        ("", "pods", "resize") => (
            pod_spec(),
            with_current_defaults(group, plural, old, |old| pod::resize(new, old)),
        ),
        ("", "replicationcontrollers", "status") | ("apps", _, "status") => {
            return workload::status(plural, new, old);
        }
        ("batch", "jobs", "status") => return batch::job_status(new, old),
        ("policy", "poddisruptionbudgets", "status") => {
            return check::ratchet(new, old, disruption::budget_status);
        }
        ("autoscaling", _, "status") => return autoscaling::status(new),
        _ => return ErrorList::new(),
    };
    errors.extend(changes);
    errors
}
