//! Publishes changes of a member's role, its leader and the membership.
//!
//! openraft has two channels for these. The full metrics change with every write, and
//! [`crate::consensus::Consensus`] reads them. The server metrics also change with every message from the leader, so
//! only one task waits for them. openraft updates them first. A task that was woken by them could read the old state
//! from the full metrics, and would never be woken for the new one.

use super::types::{Raft, TypeConfig};
use kvstore_core::MemberId;
use openraft::alias::{StoredMembershipOf, VoteOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::{RaftMetrics, ServerState};
use std::sync::Arc;
use tokio::sync::watch;

/// A member's place in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    pub vote: VoteOf<TypeConfig>,
    pub state: ServerState,
    pub leader: Option<MemberId>,
    pub membership: Arc<StoredMembershipOf<TypeConfig>>,
    pub committed_membership: Arc<StoredMembershipOf<TypeConfig>>,
}

impl From<&RaftMetrics<TypeConfig>> for Role {
    fn from(metrics: &RaftMetrics<TypeConfig>) -> Self {
        Self {
            vote: metrics.vote,
            state: metrics.state,
            leader: metrics.current_leader,
            membership: Arc::clone(&metrics.membership_config),
            committed_membership: Arc::clone(&metrics.committed_membership_config),
        }
    }
}

impl From<&RaftServerMetrics<TypeConfig>> for Role {
    fn from(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        Self {
            vote: metrics.vote,
            state: metrics.state,
            leader: metrics.current_leader,
            membership: Arc::clone(&metrics.membership_config),
            committed_membership: Arc::clone(&metrics.committed_membership_config),
        }
    }
}

/// A subscription to a member's role. It ends when Raft stops.
pub type Roles = watch::Receiver<Role>;

/// Starts the task that publishes the role of `raft`.
pub fn watch_roles(raft: &Raft) -> Roles {
    let full = raft.metrics();
    let (sender, roles) = watch::channel(Role::from(&*full.borrow_watched()));
    support::spawn(publish(raft.server_metrics(), full, sender));
    roles
}

/// Publishes each role once the full metrics show it.
async fn publish(
    mut server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    mut full: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    roles: watch::Sender<Role>,
) {
    loop {
        let shown = Role::from(&*full.borrow_and_update());
        let is_current = Role::from(&*server.borrow_and_update()) == shown;
        if *roles.borrow() != shown {
            roles.send_replace(shown);
        }
        let changed = if is_current {
            server.changed().await
        } else {
            full.changed().await
        };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Role, TypeConfig, publish};
    use futures::FutureExt as _;
    use kvstore_core::MemberId;
    use openraft::async_runtime::WatchSender as _;
    use openraft::metrics::RaftServerMetrics;
    use openraft::type_config::TypeConfigExt as _;
    use openraft::{RaftMetrics, ServerState};
    use std::sync::Arc;
    use tokio::sync::watch;

    fn server_metrics(metrics: &RaftMetrics<TypeConfig>) -> RaftServerMetrics<TypeConfig> {
        RaftServerMetrics {
            id: metrics.id,
            vote: metrics.vote,
            state: metrics.state,
            current_leader: metrics.current_leader,
            last_leader_contact: metrics.last_leader_contact,
            membership_config: Arc::clone(&metrics.membership_config),
            committed_membership_config: Arc::clone(&metrics.committed_membership_config),
        }
    }

    #[test]
    fn a_change_is_published_once_and_only_when_the_full_metrics_show_it() {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(MemberId(1));
        let (server, server_receiver) = TypeConfig::watch_channel(server_metrics(&metrics));
        let (full, full_receiver) = TypeConfig::watch_channel(metrics.clone());
        let (sender, mut roles) = watch::channel(Role::from(&metrics));
        let mut publishing = Box::pin(publish(server_receiver, full_receiver, sender));
        let mut published = || {
            assert_eq!(publishing.as_mut().now_or_never(), None);
            let role = roles.borrow_and_update();
            role.has_changed().then_some(role.state)
        };

        metrics.last_log_index = Some(7);
        metrics.last_leader_contact = Some(TypeConfig::now().into());
        server.send(server_metrics(&metrics)).unwrap();
        full.send(metrics.clone()).unwrap();
        assert_eq!(published(), None, "a write from the leader is no change");

        metrics.state = ServerState::Leader;
        server.send(server_metrics(&metrics)).unwrap();
        assert_eq!(published(), None);
        full.send(metrics).unwrap();
        assert_eq!(published(), Some(ServerState::Leader));
        assert_eq!(published(), None);

        drop((server, full));
        assert_eq!(publishing.now_or_never(), Some(()));
        assert!(roles.has_changed().is_err());
    }
}
