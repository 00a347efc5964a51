//! Selects the validation of pods, and of the kinds that create, scale and protect them.

use kubeview::View;
use kubeview::apps_v1::{ControllerRevision, DeploymentSpec};
use kubeview::core_v1::PodTemplate;
use serde_json::Value;

use super::super::{autoscaling, batch, check, disruption, pod, workload};
use super::{finalizers, immutable, immutable_in_spec};
use crate::field_error::{ErrorList, FieldPath};

pub(in super::super) fn create(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = match plural {
        "poddisruptionbudgets" => ErrorList::new(),
        _ => finalizers(object),
    };
    errors.extend(match (group, plural) {
        ("", "pods") => pod::create(object),
        ("batch", "jobs") => batch::job(object),
        ("batch", "cronjobs") => batch::cron_job_create(object),
        _ => common(group, plural, object),
    });
    errors.extend(pod::platform(group, plural, object, None));
    errors
}

/// Runs the validation that applies to both creates and updates.
fn common(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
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
        ("policy", "poddisruptionbudgets") => disruption::budget(object),
        ("autoscaling", "horizontalpodautoscalers") => autoscaling::autoscaler(object),
        _ => ErrorList::new(),
    }
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    let mut errors = match plural {
        "poddisruptionbudgets" => ErrorList::new(),
        _ => finalizers(new),
    };
    errors.extend(match (group, plural) {
        ("", "pods") => pod::update(new, old),
        ("apps", "deployments" | "replicasets" | "daemonsets") => {
            immutable_in_spec(new, old, &[DeploymentSpec::SELECTOR])
        }
        ("apps", "statefulsets") => workload::stateful_set_update(new, old),
        ("apps", "controllerrevisions") => immutable(new, old, &[ControllerRevision::DATA]),
        ("batch", "jobs") => batch::job_update(new, old),
        ("batch", "cronjobs") => batch::cron_job_update(new, old),
        _ => ErrorList::new(),
    });
    errors.extend(common(group, plural, new));
    errors.extend(pod::platform(group, plural, new, Some(old)));
    errors
}

pub(in super::super) fn subresource(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    match (group, plural, subresource) {
        ("", "pods", "status") => pod::status(new, old),
        ("", "pods", "ephemeralcontainers") => {
            let mut errors = pod::ephemeral_containers(new, old);
            errors.extend(pod::platform(group, plural, new, Some(old)));
            errors
        }
        ("", "pods", "resize") => pod::resize(new, old),
        ("", "replicationcontrollers", "status") | ("apps", _, "status") => workload::status(new, old),
        ("batch", "jobs", "status") => batch::job_status(new),
        ("policy", "poddisruptionbudgets", "status") => disruption::budget_status(new),
        _ => ErrorList::new(),
    }
}
