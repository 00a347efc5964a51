//! Keeps a pod's record for the next agent up to date, and reads that of the last one.

use super::Worker;
use crate::pod::directory::is_uid;
use crate::pod::handover::{self, Record};
use crate::pod::last_known::Copies;
use crate::pod::sources;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use std::sync::Arc;

/// What the pod's record is known to have.
#[derive(PartialEq)]
pub(super) enum Recorded {
    Unknown,
    Nothing,
    Running {
        version: Option<String>,
        status: Arc<PodStatus>,
        objects: Arc<Copies>,
    },
}

impl Worker {
    fn may_record(&self) -> bool {
        self.context.host.are_records_in_memory() && is_uid(&self.model.uid)
    }

    /// Takes over the earlier agent's copies and probe results, before the first plan.
    pub(super) async fn read_record(&mut self) {
        if self.recorded != Recorded::Unknown || !self.may_record() || self.observed.ready_sandbox().is_none()
        {
            return;
        }
        let Some(record) = handover::load(&self.context, &self.model.uid).await else {
            return;
        };
        self.shared.pulls.last_known.restore(record.objects);
        if !self.context.services.is_synced() {
            self.shared.earlier_services.get_or_init(|| record.services);
        }
        self.state.inherit_probes(record.pod, &self.observed);
    }

    /// This comes before the plan's actions, so that no agent restarts what this one has begun to end.
    pub(super) async fn write_record(&mut self, status: &Arc<PodStatus>) {
        if !self.may_record() {
            return;
        }
        let objects = self.shared.pulls.last_known.copies();
        let runs = status.phase.as_deref() == Some("Running") && !self.state.is_terminating(&self.model);
        let wanted = if runs {
            Recorded::Running {
                version: self.model.pod.metadata.resource_version.clone(),
                status: Arc::clone(status),
                objects: Arc::clone(&objects),
            }
        } else {
            Recorded::Nothing
        };
        let is_new_pod =
            self.recorded == Recorded::Unknown && self.observed.is_empty() && !self.state.removed;
        if std::mem::replace(&mut self.recorded, wanted) == self.recorded || is_new_pod {
            return;
        }
        if !runs {
            return handover::remove(&self.context, &self.model.uid).await;
        }
        let mut pod = Pod::clone(&self.model.allocated);
        pod.metadata.managed_fields = None;
        pod.status = Some(PodStatus::clone(status));
        let record = Record {
            pod,
            objects: Arc::unwrap_or_clone(objects),
            services: sources::for_services(&self.context, &self.model, &self.shared),
        };
        handover::save(&self.context, &self.model.uid, &record).await;
    }
}
