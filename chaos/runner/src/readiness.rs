//! Compares the readiness of Deployments, StatefulSets and DaemonSets with that before the run.

use crate::namespaces;
use chaos_engine::{Backends, Journal, Source};
use chaos_oracles::fields::{items, number, text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use trireme_host::output::explain;
use trireme_host::requests;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Each kind with its resource.
pub const KINDS: [(&str, &str); 3] = [
    ("Deployment", "deployments"),
    ("StatefulSet", "statefulsets"),
    ("DaemonSet", "daemonsets"),
];
/// The annotation of the pod template by which the fault `rollout` restarts a workload.
pub const ROLLOUT: &str = "trireme.io/chaos-rollout";
const MAX_NAMED: usize = 5;

/// The workloads by their UID.
type Workloads = BTreeMap<String, Workload>;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Workload {
    name: String,
    desired: i64,
    ready: i64,
    /// How many pods the last update has yet to replace.
    outdated: i64,
    /// The value of [`ROLLOUT`].
    rollout: String,
    /// How long one pod may take to be replaced, by its spec.
    start_time: Duration,
}

pub struct Readiness {
    client: kube::Client,
    before: Workloads,
}

impl Readiness {
    pub async fn read(client: kube::Client) -> anyhow::Result<Self> {
        let before = list(&client).await?;
        Ok(Self { client, before })
    }

    /// Reads the workloads again and keeps the lower numbers, because a crashing pod is ready at times.
    pub async fn confirm(&mut self) -> anyhow::Result<()> {
        for (uid, now) in list(&self.client).await? {
            if let Some(before) = self.before.get_mut(&uid) {
                before.ready = before.ready.min(now.ready);
            }
        }
        Ok(())
    }

    /// Returns a future that records the comparisons until it is dropped.
    pub fn watch(self, journal: Journal) -> impl Future<Output = ()> {
        let series = journal.add_series("workloads", Source::Workloads);
        async move {
            loop {
                let from = journal.now();
                match list(&self.client).await {
                    Ok(now) => {
                        let lacks = shortfalls(&self.before, &now);
                        let longest = lacks.iter().map(|lack| lack.start_time).max();
                        journal.note_missing_pods(lacks.iter().map(|lack| lack.pods).sum(), longest);
                        if !lacks.is_empty() {
                            let names = lacks.iter().map(|lack| Backends::Workload(lack.workload.clone()));
                            journal.set_backends(series, names);
                        }
                        let named: Vec<_> = lacks.iter().take(MAX_NAMED).map(|lack| &*lack.message).collect();
                        journal.note(series, from, (!named.is_empty()).then(|| named.join("; ")));
                    }
                    Err(error) => journal.note_inconclusive(series, from, explain(&error)),
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

struct Shortfall {
    workload: String,
    message: String,
    /// How many pods have yet to become ready, or to be replaced.
    pods: u64,
    start_time: Duration,
}

/// A workload that is new or gone has none, and one that was scaled down needs only its new size.
fn shortfalls(before: &Workloads, now: &Workloads) -> Vec<Shortfall> {
    let shortfall = |(uid, now): (&String, &Workload)| {
        let before = before.get(uid)?;
        let wanted = before.ready.min(now.desired);
        let is_rolled = now.rollout != before.rollout && before.ready >= before.desired;
        let name = &now.name;
        let message = if now.ready < wanted {
            format!("{name} has {} ready pods instead of {wanted}", now.ready)
        } else if is_rolled && now.outdated > 0 {
            format!("the rollout of {name} has {} pods left to replace", now.outdated)
        } else {
            return None;
        };
        let outdated = if is_rolled { now.outdated.max(0) } else { 0 };
        Some(Shortfall {
            workload: name.clone(),
            message,
            start_time: now.start_time,
            pods: ((wanted - now.ready).max(0) + outdated).unsigned_abs(),
        })
    };
    now.iter().filter_map(shortfall).collect()
}

async fn list(client: &kube::Client) -> anyhow::Result<Workloads> {
    let mut workloads = Workloads::new();
    for (kind, resource) in KINDS {
        let listed = requests::get(client, &format!("/apis/apps/v1/{resource}")).await?;
        let listed: Value = serde_json::from_str(&listed)?;
        for object in items(&listed, "/items") {
            let is_deleted = !object["metadata"]["deletionTimestamp"].is_null();
            if !is_deleted && !namespaces::is_own(text(object, "/metadata/namespace")) {
                workloads.insert(
                    text(object, "/metadata/uid").to_owned(),
                    Workload::new(kind, object),
                );
            }
        }
    }
    Ok(workloads)
}

impl Workload {
    fn new(kind: &str, object: &Value) -> Self {
        let status = |field: &str| number(object, &format!("/status/{field}"));
        let (desired, ready, present, updated) = match kind {
            "DaemonSet" => (
                status("desiredNumberScheduled"),
                status("numberReady"),
                status("currentNumberScheduled"),
                status("updatedNumberScheduled"),
            ),
            _ => (
                number(object, "/spec/replicas"),
                status("readyReplicas"),
                status("replicas"),
                status("updatedReplicas"),
            ),
        };
        let held_back = number(object, "/spec/updateStrategy/rollingUpdate/partition");
        let template = &object["spec"]["template"];
        Self {
            name: format!(
                "{kind} {}/{}",
                text(object, "/metadata/namespace"),
                text(object, "/metadata/name")
            ),
            desired,
            ready,
            outdated: present.max(desired) - updated - held_back,
            rollout: template["metadata"]["annotations"][ROLLOUT]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            start_time: start_time(template, number(object, "/spec/minReadySeconds")),
        }
    }
}

/// Adds up the waits that a pod declares. A grace period counts as far as it exceeds the default of 30 s.
fn start_time(template: &Value, min_ready_seconds: i64) -> Duration {
    let probing_time = |container: &Value| {
        let startup = |field: &str| number(container, &format!("/startupProbe/{field}"));
        let probing = startup("initialDelaySeconds") + startup("periodSeconds") * startup("failureThreshold");
        probing.max(number(container, "/readinessProbe/initialDelaySeconds"))
    };
    let containers = items(template, "/spec/containers").iter().map(probing_time).max();
    let sidecars = items(template, "/spec/initContainers").iter().map(probing_time);
    let grace = (number(template, "/spec/terminationGracePeriodSeconds") - 30).max(0);
    let seconds = sidecars
        .chain(containers)
        .chain([grace, min_ready_seconds])
        .fold(0, i64::saturating_add);
    Duration::from_secs(seconds.clamp(0, 3600).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::{ROLLOUT, Workload, Workloads, shortfalls};
    use serde_json::json;

    fn web(uid: &str, [desired, ready, updated]: [i64; 3], rollout: &str) -> Workloads {
        let probe = json!({"periodSeconds": 10, "failureThreshold": 30});
        let object = json!({"metadata": {"namespace": "a", "name": "web"},
            "spec": {"replicas": desired, "template": {"metadata": {"annotations": {ROLLOUT: rollout}},
                "spec": {"containers": [{"startupProbe": probe}]}}},
            "status": {"replicas": desired, "readyReplicas": ready, "updatedReplicas": updated}});
        [(uid.to_owned(), Workload::new("Deployment", &object))].into()
    }

    #[test]
    fn only_pods_that_were_ready_and_are_still_wanted_are_missed() {
        for (before, now, pods) in [
            ([3, 3, 3], web("1", [3, 1, 3], ""), Some(2)),
            ([3, 1, 3], web("1", [3, 1, 3], ""), None),
            ([3, 3, 3], web("1", [1, 1, 1], ""), None),
            ([3, 3, 3], web("1", [9, 3, 9], ""), None),
            ([3, 3, 3], web("2", [3, 0, 3], ""), None),
            ([3, 3, 3], Workloads::new(), None),
            ([3, 3, 3], web("1", [3, 3, 1], ""), None),
            ([3, 3, 3], web("1", [3, 3, 1], "now"), Some(2)),
        ] {
            let found = shortfalls(&web("1", before, ""), &now);
            assert_eq!(
                found.first().map(|lack| (lack.pods, lack.start_time.as_secs())),
                pods.map(|pods| (pods, 300)),
                "{now:?}"
            );
        }
    }
}
