//! Maintenance of the membership by the leader: it completes unfinished changes and promotes
//! members that are ready.

use super::changes::Changes;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the leader checks members that are catching up.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// How often the leader records which members don't respond, if the health interval is enabled.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Reconciles the membership until `cancel` is cancelled.
/// Every member updates its addresses of the others, and the leader completes unfinished membership changes.
pub async fn reconcile(changes: Changes, cancel: CancellationToken) {
    let mut role = changes.consensus().role_changes();
    loop {
        changes.consensus().learn_addresses();
        changes.observe();
        let settled = tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            settled = changes.settle() => settled,
        };
        let more = settled.unwrap_or_else(|status| {
            tracing::debug!(%status, "failed to reconcile the membership");
            true
        });
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            changed = role.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(TICK_INTERVAL), if more => {}
            () = tokio::time::sleep(CHECK_INTERVAL), if changes.observes() => {}
        }
    }
}
