//! Tells the next agent which containers `trireme stop` has interrupted. Their exit codes don't say that.

use super::Worker;
use crate::pod::directory::INTERRUPTED_RECORD;
use disk::Checkpoint;
use nodeagent_core::RestartPolicy;
use std::collections::BTreeSet;

const REMEDY: &str = "delete the pod with this UID";

impl Worker {
    /// Call this before a plan, so that the record is written before the containers get their signal.
    pub(super) async fn record_interruptions(&mut self) {
        if !self.state.note_interruptions(&self.model, &self.observed) {
            return;
        }
        let record = self.interruptions();
        if let Err(error) = self
            .context
            .host
            .save_state(&record, &self.state.interrupted)
            .await
        {
            tracing::warn!(%error, "failed to record the interrupted containers; one that exits with 0 won't restart");
        }
    }

    /// Reads the record before the worker's first plan.
    pub(super) async fn recall_interruptions(&mut self) {
        let may_have_record =
            self.model.restart_policy == RestartPolicy::OnFailure && !self.observed.containers.is_empty();
        if self.state.start_time.is_some() || !may_have_record {
            return;
        }
        match self.context.host.load_state(&self.interruptions()).await {
            Ok(ids) => self.state.interrupted.extend(ids.into_iter().flatten()),
            Err(error) => tracing::warn!(%error, "failed to read which containers were interrupted"),
        }
    }

    fn interruptions(&self) -> Checkpoint<BTreeSet<String>> {
        Checkpoint::new(
            self.context.pod_dir(&self.model.uid).join(INTERRUPTED_RECORD),
            REMEDY,
        )
    }
}
