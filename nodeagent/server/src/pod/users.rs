//! Assigns a separate range of user and group IDs to each pod with `hostUsers: false`.
//!
//! A pod's range is recorded in its directory and disappears with it. Containers that start later, even after the agent
//! has restarted, get the same range.

use crate::context::Context;
use nodeagent_core::UserRange;
use std::io;

/// The file in a pod's directory that holds the first ID of its range.
const RECORD: &str = "users";

/// Returns the pod's range of user IDs, and assigns a free one if it has none yet.
pub(super) async fn assign(context: &Context, uid: &str) -> io::Result<UserRange> {
    let _one_at_a_time = context.user_ranges.lock().await;
    if let Some(range) = range_of(context, uid).await {
        return Ok(range);
    }
    let mut taken = Vec::new();
    for pod in context.host.list_directory(&context.config.pods_dir()).await? {
        taken.extend(range_of(context, &pod).await);
    }
    let range =
        UserRange::free(&taken).ok_or_else(|| io::Error::other("all ranges of user IDs are in use"))?;
    let path = context.pod_dir(uid).join(RECORD);
    let text = range.first.to_string();
    context.host.write_file(&path, text.as_bytes(), 0o600).await?;
    Ok(range)
}

/// Returns the pod's range of user IDs. `None` if it uses the host's user namespace.
pub(super) async fn range_of(context: &Context, uid: &str) -> Option<UserRange> {
    let path = context.pod_dir(uid).join(RECORD);
    let text = context.host.read_file(&path).await.ok()?;
    let first = String::from_utf8_lossy(&text).trim().parse().ok()?;
    Some(UserRange { first })
}
