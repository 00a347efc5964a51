//! What an agent leaves to the next one about each running pod, in case that one finds no API server.
//!
//! The records have Secrets, so they are written only to a tmpfs. No boot finds one.

use super::directory::is_uid;
use super::last_known::Copies;
use disk::Checkpoint;
use k8s_openapi::api::core::v1::Pod;
use nodeagent_server_runtime::context::Context;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

/// The run directory is small, and the runtime needs it too.
const MAX_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// It has the granted resources, and the agent's own status.
    pub pod: Pod,
    pub objects: Copies,
    /// The variables for Services.
    pub services: BTreeMap<String, String>,
}

fn directory(context: &Context) -> PathBuf {
    context.config.records_dir()
}

fn file(context: &Context, uid: &str) -> Checkpoint<Record> {
    Checkpoint::new(
        directory(context).join(uid),
        "the agent rebuilds it when an API server responds",
    )
}

/// Returns the UIDs of the pods that have a record.
pub(super) async fn list(context: &Context) -> Vec<String> {
    let mut names = context
        .host
        .list_directory(&directory(context))
        .await
        .unwrap_or_default();
    names.retain(|name| is_uid(name));
    names
}

pub(super) async fn load(context: &Context, uid: &str) -> Option<Record> {
    let loaded = context.host.load_state(&file(context, uid)).await;
    loaded
        .inspect_err(|error| tracing::warn!(%error, "failed to load the record of a running pod"))
        .ok()?
}

/// After a failure, the pod has no record, because an outdated one would mislead the next agent.
pub(super) async fn save(context: &Context, uid: &str, record: &Record) {
    let file = file(context, uid);
    let written = match file.encode(record) {
        Ok(bytes) if bytes.len() > MAX_BYTES => Err(io::ErrorKind::FileTooLarge.into()),
        Ok(bytes) => context.host.replace_file(file.path(), &bytes).await,
        Err(error) => Err(error.into()),
    };
    if let Err(error) = written {
        log_limit::warn!(%error, "failed to save the record of a running pod");
        remove(context, uid).await;
    }
}

pub(super) async fn remove(context: &Context, uid: &str) {
    if let Err(error) = context.host.remove_tree(file(context, uid).path()).await {
        log_limit::warn!(%error, "failed to remove the record of a running pod");
    }
}
