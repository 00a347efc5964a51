//! Waits for changes of a member's role, its leader or the membership.
//!
//! openraft has two channels for these. The server metrics change rarely, so they are cheap to
//! wait for. The full metrics change with every write, and [`super::Consensus`] reads them.
//! openraft updates the server metrics first. A task that waited only for those could read the
//! old state, and would never be woken for the new one.

use crate::raft::TypeConfig;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use std::sync::Arc;

type Role = RaftServerMetrics<TypeConfig>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Raft has stopped")]
pub struct Stopped;

/// A subscription to changes of the role, the leader and the membership.
pub struct RoleChanges {
    server: WatchReceiverOf<TypeConfig, Role>,
    full: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    /// The state at the subscription, or at the last change that was reported.
    reported: Role,
}

impl RoleChanges {
    pub(super) fn new(
        server: WatchReceiverOf<TypeConfig, Role>,
        full: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    ) -> Self {
        let reported = role_in(&full.borrow_watched());
        Self {
            server,
            full,
            reported,
        }
    }

    /// Waits for a change, and returns once [`super::Consensus`] shows it. This method is cancel safe.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn changed(&mut self) -> Result<(), Stopped> {
        loop {
            let shown = role_in(&self.full.borrow_and_update());
            if shown != self.reported {
                self.reported = shown;
                return Ok(());
            }
            let is_current = *self.server.borrow_and_update() == shown;
            if is_current {
                self.server.changed().await.map_err(|_| Stopped)?;
            } else {
                self.full.changed().await.map_err(|_| Stopped)?;
            }
        }
    }
}

fn role_in(metrics: &RaftMetrics<TypeConfig>) -> Role {
    Role {
        id: metrics.id,
        vote: metrics.vote,
        state: metrics.state,
        current_leader: metrics.current_leader,
        membership_config: Arc::clone(&metrics.membership_config),
        committed_membership_config: Arc::clone(&metrics.committed_membership_config),
    }
}

#[cfg(test)]
mod tests {
    use super::{RoleChanges, Stopped, role_in};
    use crate::raft::TypeConfig;
    use futures::FutureExt as _;
    use kvstore_core::MemberId;
    use openraft::async_runtime::WatchSender as _;
    use openraft::type_config::TypeConfigExt as _;
    use openraft::{RaftMetrics, ServerState};

    #[test]
    fn a_change_is_reported_once_and_only_when_the_full_metrics_show_it() {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(MemberId(1));
        let (server, server_receiver) = TypeConfig::watch_channel(role_in(&metrics));
        let (full, full_receiver) = TypeConfig::watch_channel(metrics.clone());
        let mut changes = RoleChanges::new(server_receiver, full_receiver);

        metrics.last_log_index = Some(7);
        full.send(metrics.clone()).unwrap();
        assert_eq!(changes.changed().now_or_never(), None, "a write is no change");

        metrics.state = ServerState::Leader;
        server.send(role_in(&metrics)).unwrap();
        assert_eq!(changes.changed().now_or_never(), None);
        {
            let mut waiting = std::pin::pin!(changes.changed());
            assert_eq!(waiting.as_mut().now_or_never(), None);
            full.send(metrics).unwrap();
            assert_eq!(waiting.now_or_never(), Some(Ok(())));
        }
        assert_eq!(changes.changed().now_or_never(), None);

        drop((server, full));
        assert_eq!(changes.changed().now_or_never(), Some(Err(Stopped)));
    }
}
