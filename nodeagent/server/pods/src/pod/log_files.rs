//! Keeps log files where log collectors expect them: in `pods/NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log`, with
//! a link for each container in `containers`. Follows kubelet `kuberuntime/legacy.go`.

use crate::migrations;
use nodeagent_core::{ObservedContainer, PodModel};
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::PathBuf;

/// The longest name of a file, without `.log`.
const MAX_LINK_BYTES: usize = 251;

/// Removes all logs of a deleted pod.
pub(super) async fn remove_all(context: &Context, model: &PodModel) -> io::Result<()> {
    let dir = context.log_dir(model);
    if let Some(name) = dir.file_name() {
        migrations::remove_logs(context, name).await?;
    }
    context.host.remove_tree(&dir).await
}

pub(super) fn file(context: &Context, model: &PodModel, name: &str, attempt: u32) -> PathBuf {
    context.log_dir(model).join(name).join(format!("{attempt}.log"))
}

fn link(context: &Context, model: &PodModel, name: &str, id: &str) -> PathBuf {
    let link = format!("{}_{}_{name}-{id}", model.name, model.namespace);
    let link = format!("{}.log", &link[..link.floor_char_boundary(MAX_LINK_BYTES)]);
    context.config.logs_dir.join("containers").join(link)
}

/// Creates the link in `containers` to a new container's log.
pub(super) async fn create_link(context: &Context, model: &PodModel, name: &str, attempt: u32, id: &str) {
    let file = file(context, model, name, attempt);
    let link = link(context, model, name, id);
    if let Err(error) = context.host.link(&file, &link).await {
        tracing::debug!(link = %link.display(), %error, "failed to create the link to a container's log");
    }
}

/// Removes the log files of a container that is gone from the runtime.
pub async fn remove(context: &Context, model: &PodModel, container: &ObservedContainer) {
    let newest = file(context, model, &container.name, container.attempt);
    let older = context.host.rotated_logs(&newest).await.unwrap_or_default();
    let link = link(context, model, &container.name, &container.id);
    for path in [link, newest].into_iter().chain(older) {
        if let Err(error) = context.host.remove_tree(&path).await {
            tracing::debug!(path = %path.display(), %error, "failed to remove a log file");
        }
    }
}
