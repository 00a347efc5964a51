//! Each controller's desired final state, which every seed must reach.

use super::cluster::Cluster;
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use test_api::seeds;

/// Number of rounds between two changes by the user.
const ROUNDS: usize = 40;

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn workload(spec: Value) -> Value {
    json!({"metadata": {"name": "web", "namespace": "default"}, "spec": controllers_runtime::testing::merged(
        json!({"selector": {"matchLabels": {"app": "web"}}, "template": template("v1")}), spec)})
}

fn images(cluster: &Cluster) -> Vec<String> {
    let image = |pod: &Pod| pod.spec.as_ref()?.containers.first()?.image.clone();
    cluster
        .client
        .list::<Pod>()
        .iter()
        .filter_map(|pod| image(pod))
        .collect()
}

#[test]
fn a_replica_set_ends_with_as_many_pods_as_it_should() {
    let mut most = 0;
    for seed in seeds() {
        Cluster::run(seed, async |mut cluster| {
            cluster
                .api
                .create("replicasets", workload(json!({"replicas": 3})));
            cluster.run_with_faults(ROUNDS).await;
            for replicas in [5, 2] {
                cluster.api.change(
                    "replicasets",
                    "default",
                    "web",
                    json!({"spec": {"replicas": replicas}}),
                );
                cluster.run_with_faults(ROUNDS).await;
            }
            cluster.heal().await;
            assert_eq!(images(&cluster).len(), 2, "seed {seed}");
            let status = cluster.client.list::<ReplicaSet>()[0]
                .status
                .clone()
                .unwrap_or_default();
            assert_eq!(
                (status.replicas, status.ready_replicas),
                (2, Some(2)),
                "seed {seed}"
            );
            let pods = |revision| cluster.client.list_at::<Pod>(revision).len();
            most = (0..=cluster.api.revision()).map(pods).fold(most, usize::max);
        });
    }
    // If there were never more pods, no view was outdated enough to matter, and the test proves nothing.
    assert!(most > 5, "at most {most} pods");
}

#[test]
fn a_deployment_ends_with_one_set_of_each_template_and_pods_of_the_newest() {
    for seed in seeds() {
        Cluster::run(seed, async |mut cluster| {
            let limits =
                json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
            let spec = json!({"replicas": 3, "strategy": limits, "revisionHistoryLimit": 10});
            cluster.api.create("deployments", workload(spec));
            cluster.run_with_faults(ROUNDS).await;
            for image in ["v2", "v3"] {
                cluster.api.change(
                    "deployments",
                    "default",
                    "web",
                    json!({"spec": {"template": template(image)}}),
                );
                cluster.run_with_faults(ROUNDS).await;
            }
            cluster.heal().await;
            assert_eq!(images(&cluster), ["v3"; 3], "seed {seed}");
            let mut sets: BTreeMap<String, usize> = BTreeMap::new();
            for set in cluster.client.list::<ReplicaSet>() {
                let template = set.spec.as_ref().and_then(|spec| spec.template.clone());
                let spec = template.and_then(|template| template.spec).unwrap_or_default();
                *sets
                    .entry(spec.containers[0].image.clone().unwrap_or_default())
                    .or_default() += 1;
            }
            assert!(sets.values().all(|count| *count == 1), "seed {seed}: {sets:?}");
        });
    }
}

#[test]
fn a_stateful_set_ends_with_one_pod_an_ordinal_of_the_newest_template() {
    for seed in seeds() {
        Cluster::run(seed, async |mut cluster| {
            let policy = if seed % 2 == 0 { "OrderedReady" } else { "Parallel" };
            let spec = json!({"replicas": 3, "serviceName": "web", "podManagementPolicy": policy,
            "updateStrategy": {"type": "RollingUpdate"}});
            cluster.api.create("statefulsets", workload(spec));
            cluster.run_with_faults(ROUNDS).await;
            cluster.api.change(
                "statefulsets",
                "default",
                "web",
                json!({"spec": {"template": template("v2")}}),
            );
            cluster.run_with_faults(ROUNDS).await;
            cluster
                .api
                .change("statefulsets", "default", "web", json!({"spec": {"replicas": 2}}));
            cluster.run_with_faults(ROUNDS).await;
            cluster.heal().await;
            assert_eq!(images(&cluster), ["v2"; 2], "seed {seed}");
            let pods = cluster.client.list::<Pod>();
            let names: Vec<&str> = pods.iter().map(|pod| pod.metadata.name()).collect();
            assert_eq!(names, ["web-0", "web-1"], "seed {seed}");
            let revisions = cluster.client.list::<ControllerRevision>();
            let mut data: Vec<String> = revisions.iter().map(|r| format!("{:?}", r.data)).collect();
            data.sort();
            data.dedup();
            assert_eq!(
                data.len(),
                revisions.len(),
                "seed {seed}: a template has two revisions"
            );
        });
    }
}

#[test]
fn a_daemon_set_ends_with_one_pod_on_every_node() {
    for seed in seeds() {
        Cluster::run(seed, async |mut cluster| {
            for node in ["n1", "n2", "n3"] {
                cluster
                    .api
                    .create("nodes", json!({"metadata": {"name": node}, "spec": {}}));
            }
            let strategy =
                json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}});
            cluster
                .api
                .create("daemonsets", workload(json!({"updateStrategy": strategy})));
            cluster.run_with_faults(ROUNDS).await;
            cluster.api.change(
                "daemonsets",
                "default",
                "web",
                json!({"spec": {"template": template("v2")}}),
            );
            cluster.run_with_faults(ROUNDS).await;
            cluster.heal().await;
            assert_eq!(images(&cluster), ["v2"; 3], "seed {seed}");
            let pods = cluster.client.list::<Pod>();
            let mut nodes: Vec<&str> = pods.iter().map(|pod| pod_state::node(pod)).collect();
            nodes.sort_unstable();
            assert_eq!(nodes, ["n1", "n2", "n3"], "seed {seed}");
        });
    }
}

/// New leaders begin with current views here, as the runner guarantees. Otherwise, a Job counts a
/// pod twice if a new leader sees the Job after, and the pod before, the removal of the pod's
/// finalizer (`tests/manager/staleness/workloads.rs` has this as a known bug). All other tests
/// here succeed without the guarantee.
#[test]
fn a_job_counts_every_success_once() {
    for seed in seeds() {
        Cluster::run(seed, async |mut cluster| {
            cluster.use_fresh_leaders();
            let indexed = seed % 2 == 0;
            let mode = if indexed { "Indexed" } else { "NonIndexed" };
            let spec = json!({"completions": 4, "parallelism": 2, "backoffLimit": 6, "completionMode": mode});
            let mut job = workload(spec);
            job["spec"]["template"]["spec"]["restartPolicy"] = json!("Never");
            cluster.api.create("jobs", job);
            cluster.run_with_faults(2 * ROUNDS).await;
            cluster.heal().await;
            let status = cluster.client.list::<Job>()[0].status.clone().unwrap_or_default();
            let complete = status
                .conditions
                .iter()
                .flatten()
                .any(|c| c.type_ == "Complete" && c.status == "True");
            assert!(complete, "seed {seed}: {status:?}");
            let pods = cluster.client.list::<Pod>();
            let tracked = pods
                .iter()
                .any(|pod| pod.metadata.has_finalizer("batch.kubernetes.io/job-tracking"));
            assert!(!tracked, "seed {seed}: a pod can never go");
            // A surplus successful pod may have been deleted in the meantime.
            let mut succeeded = BTreeSet::new();
            for revision in 0..=cluster.api.revision() {
                let pods = cluster.client.list_at::<Pod>(revision).into_iter();
                let ended = pods.filter(|pod| pod_state::phase(pod) == "Succeeded");
                succeeded.extend(ended.map(|pod| pod.metadata.uid().to_owned()));
            }
            let succeeded = succeeded.len();
            let counted = usize::try_from(status.succeeded.unwrap_or(0)).expect("no debts");
            assert!(
                counted >= 4 && counted <= succeeded,
                "seed {seed}: {counted} of {succeeded} counted"
            );
            if indexed {
                assert_eq!(status.completed_indexes.as_deref(), Some("0-3"), "seed {seed}");
            }
        });
    }
}
