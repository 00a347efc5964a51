//! Assigns a separate range of user and group IDs to each pod with `hostUsers: false`.
//!
//! A pod's range is recorded in its directory and disappears with it.
//! Containers that start later, even after the agent has restarted, get the same range.
//!
//! If a record is missing or damaged, the kernel tells the range of the pod's sandbox.
//! Without a running sandbox, a pod uses no range, and may get any.

use super::directory::USERS_RECORD;
use disk::{Checkpoint, CheckpointError};
use nodeagent_core::{PodModel, UserRange};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::{PodSummary, RuntimeError};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

const REMEDY: &str = "delete the pod with this UID, unless the agent rebuilds the file";

#[derive(Debug, thiserror::Error)]
pub(super) enum UsersError {
    #[error("all ranges of user IDs are in use")]
    Exhausted,
    #[error("{0} is missing, and the pod's sandbox has no process; delete the pod")]
    Missing(PathBuf),
    #[error(transparent)]
    Record(#[from] CheckpointError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) fn are_wanted(model: &PodModel) -> bool {
    model.pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false)
}

/// Returns the range for a new sandbox of the pod, and assigns a free one if it has none yet.
pub(super) async fn assign(context: &Context, uid: &str) -> Result<UserRange, UsersError> {
    let _one_at_a_time = context.user_ranges.lock().await;
    let running = context.list_pods().await?;
    let mut pods: BTreeSet<String> = running.keys().cloned().collect();
    pods.extend(context.host.list_directory(&context.config.pods_dir()).await?);
    pods.remove(uid);
    let mut taken = Vec::new();
    for pod in pods {
        match range_of(context, &pod, running.get(&pod)).await {
            // Pods with the host's users have no record, and under CRI-O no process of their own.
            Err(UsersError::Missing(_)) => {}
            range => taken.extend(range?),
        }
    }
    let own = range_of(context, uid, None)
        .await?
        .filter(|own| !taken.contains(own));
    let range = own
        .or_else(|| UserRange::free(&taken))
        .ok_or(UsersError::Exhausted)?;
    // Record the range before the lock is released, or the next pod could get the same one.
    context.host.sync_state(&record(context, uid), &range).await?;
    Ok(range)
}

/// Returns the range for a new container of the pod.
/// `None` if its sandbox has the host's users, which only the kernel can tell of a sandbox without a record.
pub(super) async fn for_sandbox(
    context: &Context,
    model: &PodModel,
) -> Result<Option<UserRange>, UsersError> {
    if !are_wanted(model) {
        return Ok(None);
    }
    let running = context.list_pods().await?;
    let pod = running.get(&model.uid).filter(|pod| ready_sandbox(pod).is_some());
    let range = range_of(context, &model.uid, pod).await?;
    let file = record(context, &model.uid);
    match &range {
        Some(range) => context.host.sync_state(&file, range).await?,
        None if pod.is_none() => return Err(UsersError::Missing(file.path().to_owned())),
        None => {}
    }
    Ok(range)
}

/// Returns the range that a pod has reserved or uses.
async fn range_of(
    context: &Context,
    uid: &str,
    running: Option<&PodSummary>,
) -> Result<Option<UserRange>, UsersError> {
    let file = record(context, uid);
    let problem = match context.host.load_state(&file).await {
        Ok(Some(range)) => return Ok(Some(range)),
        Ok(None) => UsersError::Missing(file.path().to_owned()),
        Err(error) => error.into(),
    };
    let Some(sandbox) = running.and_then(ready_sandbox) else {
        return Ok(None);
    };
    Ok(UserRange::in_map(
        &uid_map(context, sandbox).await?.ok_or(problem)?,
    ))
}

fn ready_sandbox(pod: &PodSummary) -> Option<&str> {
    pod.sandboxes
        .iter()
        .find_map(|(id, is_ready)| is_ready.then_some(id.as_str()))
}

/// Returns `None` if the sandbox has no process.
async fn uid_map(context: &Context, sandbox: &str) -> Result<Option<String>, UsersError> {
    let path = match context.runtime.sandbox_pid(sandbox).await {
        Err(RuntimeError::NotFound(_)) => return Ok(None),
        pid => format!("/proc/{}/uid_map", pid?),
    };
    match context.host.read_file(Path::new(&path)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        map => Ok(Some(String::from_utf8_lossy(&map?).into_owned())),
    }
}

fn record(context: &Context, uid: &str) -> Checkpoint<UserRange> {
    Checkpoint::new(context.pod_dir(uid).join(USERS_RECORD), REMEDY)
}
