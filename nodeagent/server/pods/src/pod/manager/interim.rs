//! Looks after the running pods while a restarted agent reaches no API server.
//!
//! Interim workers probe and restart containers by the earlier agent's records, and write no status.
//! They end when the pods are listed, and the agent then begins as after any other start.

use super::{Command, PodManager, Standing};
use crate::pod::handover;
use nodeagent_core::{PodModel, may_resume};
use std::sync::Arc;
use tokio::task::JoinSet;

/// For how many of the manager's rounds the API is awaited first.
const PATIENCE: u32 = 3;

#[derive(Default)]
pub(super) struct Interim {
    rounds: u32,
    uids: Vec<String>,
    workers: JoinSet<String>,
}

impl PodManager {
    /// Counts a round without the list of pods, and starts the interim workers when it is time.
    pub(super) async fn begin_interim(&self, interim: &mut Interim) {
        interim.rounds = interim.rounds.saturating_add(1);
        if interim.rounds != PATIENCE + 1 || self.context.shutting_down.is_cancelled() {
            return;
        }
        for uid in handover::list(&self.context).await {
            let record = handover::load(&self.context, &uid).await;
            let Some(record) = record.filter(|_| !self.is_known(&uid)) else {
                continue;
            };
            let Ok(observed) = self.context.runtime.observe(&uid).await else {
                interim.rounds = 0;
                return;
            };
            let pod = Arc::new(record.pod);
            if may_resume(&PodModel::new(Arc::clone(&pod)), &observed) {
                tracing::info!(
                    pod = pod.metadata.name,
                    "looking after a pod without an API server"
                );
                interim
                    .workers
                    .spawn(self.add_worker(pod, Standing::Staying, Some(Command::Interim)));
                interim.uids.push(uid);
            }
        }
    }

    pub(super) async fn end_interim(&self, interim: &mut Interim) {
        if interim.uids.is_empty() {
            return;
        }
        let _paused = self.context.pause_starts().await;
        interim.workers.shutdown().await;
        for uid in interim.uids.drain(..) {
            self.forget(&uid);
        }
    }
}
