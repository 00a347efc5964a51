//! The kinds that select other objects by their labels.

use crate::object::Object;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ReplicationController, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kuberules::selector::{self, Labels, Selector};

pub trait Selecting: Object {
    /// The selector, or `None` if the object selects nothing.
    fn selector(&self) -> Option<Selector>;
}

/// The empty selector of a workload selects nothing.
fn for_workload(wanted: &LabelSelector) -> Option<Selector> {
    (!selector::is_empty(wanted)).then(|| Selector::from_label_selector(wanted))
}

fn for_labels(wanted: &Labels) -> Option<Selector> {
    (!wanted.is_empty()).then(|| Selector::from_labels(wanted))
}

impl Selecting for CronJob {
    fn selector(&self) -> Option<Selector> {
        None
    }
}

impl Selecting for DaemonSet {
    fn selector(&self) -> Option<Selector> {
        for_workload(&self.spec.as_ref()?.selector)
    }
}

impl Selecting for Deployment {
    fn selector(&self) -> Option<Selector> {
        for_workload(&self.spec.as_ref()?.selector)
    }
}

impl Selecting for ReplicaSet {
    fn selector(&self) -> Option<Selector> {
        for_workload(&self.spec.as_ref()?.selector)
    }
}

impl Selecting for StatefulSet {
    fn selector(&self) -> Option<Selector> {
        for_workload(&self.spec.as_ref()?.selector)
    }
}

impl Selecting for Job {
    fn selector(&self) -> Option<Selector> {
        for_workload(self.spec.as_ref()?.selector.as_ref()?)
    }
}

impl Selecting for PodDisruptionBudget {
    fn selector(&self) -> Option<Selector> {
        self.spec
            .as_ref()?
            .selector
            .as_ref()
            .map(Selector::from_label_selector)
    }
}

impl Selecting for ReplicationController {
    fn selector(&self) -> Option<Selector> {
        for_labels(self.spec.as_ref()?.selector.as_ref()?)
    }
}

impl Selecting for Service {
    fn selector(&self) -> Option<Selector> {
        for_labels(self.spec.as_ref()?.selector.as_ref()?)
    }
}
