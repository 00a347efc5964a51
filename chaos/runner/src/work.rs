//! Checks that a healthy cluster also does its work. A DaemonSet rolls out a new version, which
//! takes the controllers, the scheduler and each node's agent. Each node must then lead a
//! Service's requests to the new pods.

use super::probe::Probe;
use crate::cli::url::Url;
use crate::cluster::Cluster;
use anyhow::{Context as _, anyhow, ensure};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Service;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;
use trireme_host::output::explain;
use trireme_host::requests;

const NAME: &str = "canary";
/// The first pods of a node take longest, because their image may not be unpacked yet.
const FIRST_POD_TIMEOUT: Duration = Duration::from_secs(120);
const SERVICE_TIMEOUT: Duration = Duration::from_secs(15);

pub struct Work {
    sets: Api<DaemonSet>,
    /// The number of the last task that the API has accepted.
    given: Cell<Option<usize>>,
    /// `None` if no node port has worked before the first fault, as without a service proxy.
    probe: Option<Probe>,
}

impl Work {
    /// # Errors
    /// When the cluster doesn't do the first task.
    pub async fn prepare(cluster: &dyn Cluster, namespace: &str) -> anyhow::Result<Self> {
        let client = cluster.access()?.client;
        let mut work = Self {
            sets: Api::namespaced(client.clone(), namespace),
            given: Cell::new(None),
            probe: None,
        };
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
            "spec": {"type": "NodePort", "selector": {"app": NAME}, "ports": [{"port": 80}]}});
        let services: Api<Service> = Api::namespaced(client, namespace);
        requests::bounded(services.patch(NAME, &applying(), &Patch::Apply(service))).await?;
        let done = requests::wait_for(FIRST_POD_TIMEOUT, || async {
            Ok(work.check(0).await.map_err(|error| explain(&error)))
        });
        done.await.context("the cluster doesn't work before any fault")?;
        let url = format!("http://{NAME}.{namespace}.svc/").parse::<Url>()?;
        let probe = Probe::new(cluster, &url, Duration::MAX).await?;
        let everywhere =
            requests::wait_for(SERVICE_TIMEOUT, || async { Ok(probe.attempt_all().await) }).await;
        match everywhere {
            Ok(()) => work.probe = Some(probe),
            Err(error) => {
                let mut is_served = false;
                for _ in cluster.inventory().nodes() {
                    is_served |= probe.attempt().await.is_ok();
                }
                ensure!(
                    !is_served,
                    "the Services of a node don't work before any fault: {error}"
                );
                super::say("no node port works in this cluster, so its Services aren't checked");
            }
        }
        Ok(work)
    }

    /// Gives the cluster this task unless it has it, and checks that it is done.
    pub async fn check(&self, task: usize) -> anyhow::Result<()> {
        if self.given.get() != Some(task) {
            let version = Patch::Apply(daemon_set(task));
            let applied = requests::bounded(self.sets.patch(NAME, &applying(), &version)).await;
            applied.context("failed to change a DaemonSet")?;
            self.given.set(Some(task));
        }
        let set = requests::bounded(self.sets.get(NAME)).await?;
        let status = set.status.unwrap_or_default();
        ensure!(
            status.observed_generation == set.metadata.generation,
            "the controllers don't handle a changed DaemonSet"
        );
        let wanted = status.desired_number_scheduled;
        let done = status
            .updated_number_scheduled
            .unwrap_or(0)
            .min(status.number_ready);
        ensure!(
            done >= wanted,
            "only {done} of {wanted} nodes run the new pod of the test's own DaemonSet"
        );
        match &self.probe {
            Some(probe) => probe
                .attempt_all()
                .await
                .map_err(|error| anyhow!("a node doesn't serve a Service: {error}")),
            None => Ok(()),
        }
    }
}

fn applying() -> PatchParams {
    PatchParams::apply("trireme-chaos").force()
}

/// The pods meet the strictest Pod Security Standard, and request nothing.
fn daemon_set(task: usize) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": NAME}, "spec": {
        "selector": {"matchLabels": {"app": NAME}},
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": "100%"}},
        "revisionHistoryLimit": 1,
        "template": {
            "metadata": {"labels": {"app": NAME}, "annotations": {"task": task.to_string()}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "securityContext": {"runAsNonRoot": true, "runAsUser": 65_534, "seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [{"name": NAME, "image": "trireme/hello:1",
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}],
            },
        },
    }})
}
