//! Keeps container logs from filling the disk. `kubectl logs` reads the newest file, as upstream's does.

use super::manager::PodManager;
use futures::future::BoxFuture;
use nodeagent_core::ContainerState;
use nodeagent_server_runtime::context::Context;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const CHECK: Duration = Duration::from_secs(10);

/// Rotates logs until dropped.
pub fn rotate_logs(context: Arc<Context>, pods: Arc<PodManager>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (max_bytes, max_files) = (context.config.log_max_bytes, context.config.log_max_files);
        let mut ticks = interval(CHECK * context.config.recheck_slowdown);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for view in pods.views() {
                let containers = view.observed.containers.iter();
                for container in containers.filter(|c| c.state == ContainerState::Running) {
                    let path =
                        super::log_files::file(&context, &view.model, &container.name, container.attempt);
                    match context.host.rotate_file(&path, max_bytes, max_files).await {
                        Ok(false) => continue,
                        Ok(true) => {}
                        Err(error) => {
                            tracing::debug!(path = %path.display(), %error, "failed to rotate a container's log");
                            continue;
                        }
                    }
                    if let Err(error) = context.runtime.reopen_log(&container.id).await {
                        tracing::warn!(container = %container.name, %error, "failed to reopen a container's log after rotating it");
                    }
                }
            }
        }
    })
}
