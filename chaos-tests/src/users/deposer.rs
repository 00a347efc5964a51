//! A user who deletes the Leases of the scheduler and the controllers, and at once gives them work.
//! The leaders learn of the deletion only at their next renewal, so nothing but fencing stops their writes.

use super::deployments::ask;
use super::{DesiredWorkload, User, unless};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams};

/// Deposes the leaders in turn until the faults are over.
pub(crate) async fn depose(user: User) {
    let leases: Api<Lease> = Api::namespaced(user.client.clone(), "kube-system");
    let deployments: Api<Deployment> = Api::default_namespaced(user.client.clone());
    let names = ["kube-scheduler", "kube-controller-manager"].iter().cycle();
    for (replicas, name) in (1..=5).cycle().zip(names) {
        user.think(800, 1600).await;
        if !user.run_state.working() {
            return;
        }
        user.retry("delete a lease", async || {
            unless(
                leases.delete(name, &DeleteParams::default()).await.map(drop),
                &[404],
            )
        })
        .await;
        let wanted = DesiredWorkload {
            replicas,
            image: "web:1".to_owned(),
        };
        ask(&user, &deployments, Some(&wanted)).await;
    }
}
