//! Background tasks of a member: publishing its attributes, checking its health and transferring leadership.

use crate::background_read;
use crate::config::MemberConfig;
use crate::consensus::{Consensus, done};
use crate::member_error::MemberError;
use crate::raft::Raft;
use crate::read_barrier::ReadBarrier;
use crate::store::Store;
use kvstore_core::{Command, MemberId, member_attributes};
use kvstore_storage::StorageError;
use openraft::async_runtime::WatchReceiver as _;
use proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often a member checks for a failed disk or a stopped Raft.
/// It polls, because Raft's metrics change with every write and would wake it each time.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);
/// How long a leader that is stopping waits for another one to take over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a member checks whether it has become a voter.
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Publishes this member's name and client addresses, if the cluster doesn't know them.
pub async fn publish(
    config: MemberConfig,
    id: MemberId,
    consensus: Consensus,
    store: Arc<Store>,
    cancel: CancellationToken,
) -> Result<(), MemberError> {
    let known = member_attributes(&*store.view()).map_err(StorageError::from)?;
    if known.contains(&(id, attributes(&config))) {
        return Ok(());
    }
    let command = publication(id, &config);
    // Once published, the member appears as started in the member list, and operators rely on that.
    // So first wait until the member is a voter. A learner publishes without waiting.
    while !consensus.is_voter(id) && !consensus.is_learner(id) {
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = tokio::time::sleep(VOTER_POLL_INTERVAL) => {}
        }
    }
    loop {
        let proposed = tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            proposed = consensus.propose(&command) => proposed,
        };
        match proposed.and_then(done) {
            Ok(_) => return Ok(()),
            Err(status) => {
                tracing::debug!(%status, "failed to publish this member's name and client URLs; retrying")
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The command that stores the name and the client addresses of member `id`.
pub fn publication(id: MemberId, config: &MemberConfig) -> Command {
    Command {
        cluster_member_attr_set: Some(ClusterMemberAttrSetRequest {
            member_id: id.0,
            member_attributes: Some(attributes(config)),
        }),
        ..Command::default()
    }
}

fn attributes(config: &MemberConfig) -> Attributes {
    Attributes {
        name: config.name.clone(),
        client_urls: config.client_advertise.clone(),
    }
}

/// Waits until this member has applied everything that the leader has committed.
pub async fn wait_until_caught_up(barrier: ReadBarrier) {
    while barrier.wait().await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Verifies the tables that the start hasn't read, and returns an error if one is damaged.
pub async fn scrub(store: Arc<Store>, cancel: CancellationToken) -> Result<(), MemberError> {
    let engine = Arc::clone(store.engine());
    let mut read = background_read::paced(engine.sync_style(), move |on_slice| engine.scrub(on_slice));
    let outcome = cancel.run_until_cancelled(read.result()).await;
    Ok(outcome.flatten().unwrap_or(Ok(()))?)
}

/// Returns an error when the disk fails or Raft stops by itself.
pub async fn watch_health(
    raft: Raft,
    store: Arc<Store>,
    cancel: CancellationToken,
) -> Result<(), MemberError> {
    let metrics = raft.metrics();
    loop {
        if let Some(failure) = store.engine().failure() {
            return Err(failure.into());
        }
        let state = metrics.borrow_watched().running_state.clone();
        if let Err(fatal) = state {
            return Err(MemberError::Raft(fatal.into()));
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = tokio::time::sleep(HEALTH_INTERVAL) => {}
        }
    }
}

/// Transfers leadership before a leader stops, so that the others needn't wait for an election.
pub async fn transfer_leadership(consensus: &Consensus) {
    let view = consensus.view();
    let Some(next) = consensus.next_leader().filter(|_| view.is_leader) else {
        return;
    };
    if let Err(status) = consensus.transfer_leader(next, HANDOVER_TIMEOUT).await {
        tracing::warn!(%status, "failed to transfer leadership before stopping");
    }
}
