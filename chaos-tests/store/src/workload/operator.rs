//! The operator of the store: transfers leadership and compacts, under load.

use crate::client::Client;
use crate::history::Request;
use crate::patience::patience;
use crate::stage::RunState;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{CompactionRequest, MoveLeaderRequest, StatusRequest};
use std::time::Duration;
use tokio::time::timeout;

/// The tasks of an operator.
#[derive(Debug, Clone, Copy)]
pub struct OperatorTasks {
    /// Transfers leadership from time to time.
    pub transfers: bool,
    /// Compacts from time to time.
    pub compactions: bool,
    /// Number of recorders. Only revisions that all of them have received may be compacted.
    pub recorders: usize,
}

const PAUSE: Duration = Duration::from_millis(900);
const CALL: Duration = Duration::from_millis(1_200);

/// Works until the faults are over.
pub async fn operator(mut client: Client, run_state: RunState, duties: OperatorTasks) {
    while run_state.working() {
        client.think(PAUSE).await;
        if duties.compactions && client.chance(40) {
            let recorded = u64::try_from(run_state.all_recorded(duties.recorders)).unwrap_or(0);
            let revision = recorded.saturating_sub(client.random.below(0..30));
            if revision > 1 {
                let compact = CompactionRequest {
                    revision: i64::try_from(revision).unwrap_or(1),
                    physical: client.chance(50),
                };
                client.ask(Request::Compact(compact)).await;
            }
        }
        if duties.transfers && client.chance(40) {
            transfer(&mut client, &run_state).await;
        }
    }
}

/// Asks the current member to transfer leadership to another one. Only the leader can do this.
async fn transfer(client: &mut Client, run_state: &RunState) {
    let mut ids = Vec::new();
    let mut leader = None;
    for _ in 0..4 {
        client.roam();
        let mut maintenance = MaintenanceClient::new(client.channel());
        if let Ok(Ok(status)) = timeout(patience(CALL, 3), maintenance.status(StatusRequest {})).await {
            let status = status.into_inner();
            let id = status.header.map_or(0, |header| header.member_id);
            ids.push(id);
            if status.leader == id {
                leader = Some(client.channel());
            }
        }
    }
    let Some(leader) = leader.filter(|_| !run_state.forbids_transfers()) else {
        return;
    };
    let target_id = ids[usize::try_from(client.random.below(0..ids.len() as u64)).unwrap_or(0)];
    let mut maintenance = MaintenanceClient::new(leader);
    // The transfer may fail for many reasons. It only matters that nothing breaks.
    let _ = timeout(
        patience(CALL, 3),
        maintenance.move_leader(MoveLeaderRequest { target_id }),
    )
    .await;
}
