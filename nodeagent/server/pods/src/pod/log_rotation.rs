//! Keeps container logs from filling the disk. `kubectl logs` reads the newest file, as upstream's does.

use super::manager::PodManager;
use futures::future::BoxFuture;
use nodeagent_core::ContainerState;
use nodeagent_server_runtime::context::Context;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Rotates logs until dropped.
pub fn rotate_logs(context: Arc<Context>, pods: Arc<PodManager>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut ticks = interval(CHECK_INTERVAL * context.config.recheck_slowdown);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut ids = Vec::new();
            let mut paths = Vec::new();
            for view in pods.views() {
                let containers = view.observed.containers.iter();
                for container in containers.filter(|c| c.state == ContainerState::Running) {
                    paths.push(super::log_files::file(
                        &context,
                        &view.model,
                        &container.name,
                        container.attempt,
                    ));
                    ids.push(container.id.clone());
                }
            }
            let sizes = context.host.sizes(&paths).await;
            for ((id, path), size) in ids.iter().zip(&paths).zip(sizes) {
                if size.is_ok_and(|size| size < context.config.log_max_bytes) {
                    continue;
                }
                if let Err(error) = rotate(&context, id, path).await {
                    log_limit::warn!(path = %path.display(), %error, "failed to rotate a container's log");
                }
            }
        }
    })
}

async fn rotate(context: &Context, id: &str, log: &Path) -> anyhow::Result<()> {
    let host = &context.host;
    let config = &context.config;
    let rotated = match host
        .rotate_log(log, config.log_max_bytes, config.log_max_files)
        .await
    {
        Ok(None) => return Ok(()),
        // The log was deleted, or an earlier agent has ended in the middle of a rotation.
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        rotated => rotated?,
    };
    let reopened = context.runtime.reopen_log(id).await;
    // A container that has just ended gets no new file.
    if let (Err(_), Some(rotated)) = (&reopened, rotated) {
        host.restore_log(&rotated, log).await?;
    }
    Ok(reopened?)
}
