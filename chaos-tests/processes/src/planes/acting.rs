//! Tracks the leaders of the scheduler and the controllers by reading their leases.

use super::Shared;
use chaos_engine::{Duty, Leaders};
use chaos_store::stage::{RunState, Stage};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::api::Api;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the leases are read.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const LEASES: [(&str, Duty); 2] = [
    ("kube-scheduler", Duty::Scheduler),
    ("kube-controller-manager", Duty::Controllers),
];

/// Reads the leases until the run ends. A lease that can't be read keeps its last known holder.
pub async fn look(client: Client, names: Vec<&'static str>, run_state: RunState, leaders: Shared<Leaders>) {
    let leases: Api<Lease> = Api::namespaced(client, "kube-system");
    while run_state.stage() < Stage::Done {
        for (name, duty) in LEASES {
            if let Ok(Ok(Some(lease))) = timeout(REQUEST_TIMEOUT, leases.get_opt(name)).await {
                let holder = lease
                    .spec
                    .and_then(|spec| spec.holder_identity)
                    .unwrap_or_default();
                // A candidate's identity consists of the host name and a unique suffix.
                let host = holder.rsplit_once('_').map_or("", |(host, _)| host);
                match names.iter().position(|name| *name == host) {
                    Some(place) => leaders.lock().insert(duty, place),
                    None => leaders.lock().remove(&duty),
                };
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
