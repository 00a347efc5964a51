//! Users who each exercise one feature of Kubernetes, in a namespace of their own.
//!
//! A tenant works in rounds. In each, it asks for something and waits until it has got it. The last round
//! must end after the faults, which is the tenant's liveness condition. Its invariants are in the file of the
//! same name in `invariants`.

mod applications;
mod cron_jobs;
mod daemon_sets;
mod definitions;
mod drains;
mod jobs;
mod namespaces;
mod requests;
mod services;
mod volumes;
pub(crate) mod webhook_server;
mod webhooks;

pub(crate) use applications::{LEDGER, SHOP};
pub(crate) use drains::MIN_AVAILABLE;
pub(crate) use requests::{SeenSlices, Tenant};

use clap::ValueEnum;
use serde_json::{Value, json};
use std::fmt;

/// What a tenant uses. Its name is also that of the tenant's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum TenantKind {
    Jobs,
    CronJobs,
    DaemonSets,
    Services,
    Volumes,
    Definitions,
    Webhooks,
    Drains,
    Namespaces,
    Applications,
}

impl TenantKind {
    pub(crate) fn needs_webhook_server(self) -> bool {
        matches!(self, Self::Webhooks | Self::Namespaces)
    }

    /// Works until the round in which the faults end is complete.
    pub(crate) async fn run(self, tenant: Tenant) {
        let namespace = json!({"metadata": {"name": self.to_string()}});
        tenant.create("/api/v1/namespaces", &namespace).await;
        match self {
            Self::Applications => applications::run(&tenant).await,
            Self::Jobs => jobs::run(&tenant).await,
            Self::CronJobs => cron_jobs::run(&tenant).await,
            Self::DaemonSets => daemon_sets::run(&tenant).await,
            Self::Services => services::run(&tenant).await,
            Self::Volumes => volumes::run(&tenant).await,
            Self::Definitions => definitions::run(&tenant).await,
            Self::Webhooks => webhooks::run(&tenant).await,
            Self::Drains => drains::run(&tenant).await,
            Self::Namespaces => namespaces::run(&tenant).await,
        }
        tenant.user.desired.stop_waiting(&tenant.user.name);
    }
}

impl fmt::Display for TenantKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// A pod or its template. It requests no resources, so that it fits on every node.
fn pod(app: &str, image: &str) -> Value {
    json!({
        "metadata": {"labels": {"app": app}},
        "spec": {"automountServiceAccountToken": false, "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": image}]},
    })
}

/// The template of a pod that exits with `code` after `seconds`.
fn exiting_pod(app: &str, code: u64, seconds: u64) -> Value {
    let mut pod = pod(app, &format!("fake/exit-{code}-after-{seconds}:1"));
    pod["spec"]["restartPolicy"] = "Never".into();
    pod
}

fn replica_set(name: &str, replicas: usize) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pod(name, "web:1")}})
}
