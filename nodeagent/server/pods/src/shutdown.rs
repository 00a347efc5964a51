//! Graceful node shutdown: stops pods with their preStop hooks and grace periods, critical ones last.
//!
//! If only the agent stops, pods keep running. The agent learns from systemd, or from `trireme stop`, that
//! the whole machine is shutting down. Its systemd unit delays the shutdown until all pods have ended, so no
//! inhibitor lock is needed. Pods with `restartPolicy: Always` resume after the reboot, unless the cluster
//! has replaced them by then. Other pods are terminated permanently and marked as disrupted. After
//! `trireme stop`, those with `OnFailure` resume too.

use crate::pod::{PodManager, PodView};
use nodeagent_core::{SHUT_DOWN, is_critical};
use nodeagent_server_runtime::context::Context;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Extra time for the runtime to stop containers, which get at least 2 s whatever their grace period is.
const STOP_MARGIN: Duration = Duration::from_secs(3);

/// Ends the pods if the machine shuts down and there is a grace period; otherwise leaves them alone.
pub async fn end_pods(context: &Context, pods: &Arc<PodManager>) {
    if context.config.shutdown_grace.is_zero() {
        return;
    }
    let Some(shutdown) = context.host.shutdown().await else {
        return;
    };
    tracing::info!("the machine is shutting down; stopping its pods");
    context.shutting_down.cancel();
    let config = &context.config;
    let for_critical = config.shutdown_grace_of_critical.min(config.shutdown_grace);
    let groups = [
        (false, config.shutdown_grace - for_critical),
        (true, for_critical),
    ];
    for (critical, grace) in groups {
        let group = || {
            let views = pods.views().into_iter();
            views.filter(move |view| is_critical(&view.model.pod) == critical)
        };
        let seconds = i64::try_from(grace.as_secs()).unwrap_or(i64::MAX);
        for view in group() {
            pods.stop_for_shutdown(&view.model.uid, shutdown, seconds).await;
        }
        let deadline = Instant::now() + grace + STOP_MARGIN;
        wait_while(deadline, || group().any(|view| is_running(&view))).await;
        // The API servers may be shutting down too.
        let soon = deadline.min(Instant::now() + STOP_MARGIN);
        wait_while(soon, || group().any(|view| is_unreported(&view))).await;
        // CSI drivers are usually critical pods, so they still run.
        wait_while(deadline, || group().any(|view| is_releasing(&view))).await;
    }
    wait_while(Instant::now() + STOP_MARGIN, || {
        pods.views().iter().any(is_unreported)
    })
    .await;
}

async fn wait_while(deadline: Instant, condition: impl Fn() -> bool) {
    while condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the pod still has volumes that another node may need.
fn is_releasing(view: &PodView) -> bool {
    let has_volumes = if view.model.api_phase_is_terminal() {
        !view.is_released
    } else {
        view.model.has_volume_claims() && !view.is_unmounted
    };
    has_volumes && !view.model.is_deleted()
}

/// Whether the shutdown has terminated the pod, and the API server doesn't have its final status yet.
fn is_unreported(view: &PodView) -> bool {
    let is_in_api = view.model.pod.metadata.resource_version.is_some();
    is_in_api && view.status.reason.as_deref() == Some(SHUT_DOWN) && !view.model.api_phase_is_terminal()
}

fn is_running(view: &PodView) -> bool {
    view.observed.containers.iter().any(|c| c.is_running())
}
