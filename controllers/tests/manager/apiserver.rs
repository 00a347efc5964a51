//! The controllers against our API server. Node agents are played by the test.

#![allow(clippy::unwrap_used)]

mod cluster;

use cluster::{Cluster, wait};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, Node, PersistentVolumeClaim, Pod, ResourceQuota, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

const NAMESPACE: &str = "shop";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployment_lives_from_creation_to_garbage() {
    let cluster = Cluster::start().await;
    let client = cluster.client.clone();
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let namespace = serde_json::from_value(json!({"metadata": {"name": NAMESPACE}})).unwrap();
    wait("the API server", || async {
        namespaces.create(&PostParams::default(), &namespace).await.ok()
    })
    .await;
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), NAMESPACE);
    wait("the default account", || async {
        accounts.get("default").await.ok()
    })
    .await;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    wait("the published root CA", || async {
        maps.get("kube-root-ca.crt").await.ok()
    })
    .await;

    let services: Api<Service> = Api::namespaced(client.clone(), NAMESPACE);
    let service = serde_json::from_value(json!({"metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}}))
    .unwrap();
    services.create(&PostParams::default(), &service).await.unwrap();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), NAMESPACE);
    let deployment = serde_json::from_value(json!({"metadata": {"name": "web"}, "spec": {
        "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "v1"}]}}}}))
    .unwrap();
    deployments
        .create(&PostParams::default(), &deployment)
        .await
        .unwrap();
    rolled_out(&client, 2, "1").await;
    wait("two ready endpoints", || async {
        (ready_endpoints(&client).await == 2).then_some(())
    })
    .await;

    merge(
        &deployments,
        json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "v2"}]}}}}),
    )
    .await;
    rolled_out(&client, 2, "2").await;
    let sets: Api<ReplicaSet> = Api::namespaced(client.clone(), NAMESPACE);
    let mut sizes: Vec<_> = sets
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
        .into_iter()
        .map(|set| set.spec.unwrap().replicas)
        .collect();
    sizes.sort();
    assert_eq!(sizes, [Some(0), Some(2)]);

    merge(&deployments, json!({"spec": {"replicas": 4}})).await;
    rolled_out(&client, 4, "2").await;

    deployments
        .delete("web", &DeleteParams::background())
        .await
        .unwrap();
    let pods: Api<Pod> = Api::namespaced(client.clone(), NAMESPACE);
    wait("the garbage to be collected", || async {
        let left = sets.list(&ListParams::default()).await.ok()?.items.len();
        finish_terminating(&pods).await;
        (left + pods.list(&ListParams::default()).await.ok()?.items.len() == 0).then_some(())
    })
    .await;

    namespaces
        .delete(NAMESPACE, &DeleteParams::default())
        .await
        .unwrap();
    wait("the namespace to be gone", || async {
        namespaces.get_opt(NAMESPACE).await.ok()?.is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_is_collected_while_another_resource_cannot_be_listed() {
    let cluster = Cluster::start().await;
    let code = async |path: &str| match cluster
        .client
        .request_text(http::Request::get(path).body(Vec::new()).unwrap())
        .await
    {
        Ok(_) => 200,
        Err(kube::Error::Api(status)) => status.code,
        Err(error) => panic!("{path}: {error}"),
    };
    wait("the API server", || async {
        (code("/readyz").await == 200).then_some(())
    })
    .await;
    cluster.put("/registry/example.test/wrecks/bad", "junk");
    // Once the collector knows the second resource, it knows the first.
    for (plural, kind) in [("wrecks", "Wreck"), ("boats", "Boat")] {
        let definition = json!({"metadata": {"name": format!("{plural}.example.test")},
            "spec": {"group": "example.test", "scope": "Cluster", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        cluster.create(path.to_owned(), definition).await.unwrap();
    }
    let boat = json!({"apiVersion": "example.test/v1", "kind": "Boat", "metadata": {"name": "b",
        "ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "gone"}]}});
    let boats = "/apis/example.test/v1/boats";
    wait("the resource", || async {
        cluster.create(boats.to_owned(), boat.clone()).await.ok()
    })
    .await;
    assert_eq!(code("/apis/example.test/v1/wrecks").await, 500);
    wait("the collection", || async {
        (code(&format!("{boats}/b")).await == 404).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_workloads_stop_at_their_quota_and_others_roll_out() {
    let cluster = Cluster::start().await;
    let client = &cluster.client;
    wait("the API server", || async {
        Api::<Namespace>::all(client.clone()).get("default").await.ok()
    })
    .await;
    let job = json!({"completionMode": "Indexed", "completions": 2_000_000_000, "parallelism": 100_000,
        "manualSelector": true, "successPolicy": {"rules": [{"succeededIndexes": "0-1999999999"}]}});
    let parallel = json!({"podManagementPolicy": "Parallel", "replicas": 10_000_000});
    for (namespace, group, kind, mut spec) in [
        ("a", "apps", "StatefulSet", parallel),
        ("b", "apps", "ReplicaSet", json!({"replicas": i32::MAX})),
        ("c", "batch", "Job", job),
        (NAMESPACE, "apps", "Deployment", json!({"replicas": 10})),
    ] {
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        cluster
            .create("/api/v1/namespaces".to_owned(), object)
            .await
            .unwrap();
        let quotas: Api<ResourceQuota> = Api::namespaced(client.clone(), namespace);
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "10"}}});
        quotas
            .create(&PostParams::default(), &serde_json::from_value(quota).unwrap())
            .await
            .unwrap();
        wait("the quota", || async { quotas.get("q").await.ok()?.status?.hard }).await;
        let restart = if kind == "Job" { "Never" } else { "Always" };
        spec["selector"] = json!({"matchLabels": {"app": "web"}});
        spec["template"] = json!({"metadata": {"labels": {"app": "web"}},
            "spec": {"restartPolicy": restart, "containers": [{"name": "c", "image": "v1"}]}});
        let object = json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": "web"}, "spec": spec});
        cluster
            .create(
                format!("/apis/{group}/v1/namespaces/{namespace}/{}s", kind.to_lowercase()),
                object,
            )
            .await
            .unwrap();
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
        wait(kind, || async {
            (pods.list(&ListParams::default()).await.ok()?.items.len() >= 10).then_some(())
        })
        .await;
    }
    rolled_out(client, 10, "1").await;
}

/// With `OrderedReady`, one plan writes only the claims of one ordinal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_retention_policy_reaches_the_claims_of_all_ordinals() {
    let cluster = Cluster::start().await;
    let sets: Api<StatefulSet> = Api::namespaced(cluster.client.clone(), "default");
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "default");
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(cluster.client.clone(), "default");
    let set = serde_json::from_value(json!({"metadata": {"name": "db"}, "spec": {
        "replicas": 6, "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "v1"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}]}}))
    .unwrap();
    wait("the API server", || async {
        sets.create(&PostParams::default(), &set).await.ok()
    })
    .await;
    wait("six available pods", || async {
        run(&pods).await;
        (sets.get("db").await.ok()?.status?.available_replicas == Some(6)).then_some(())
    })
    .await;

    for (policy, expected) in [("Delete", 6), ("Retain", 0)] {
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": policy}}});
        sets.patch("db", &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap();
        wait(&format!("the owners for {policy}"), || async {
            let all = claims.list(&ListParams::default()).await.ok()?.items;
            let owners = all
                .iter()
                .flat_map(|claim| claim.metadata.owner_references.iter().flatten());
            (owners.count() == expected).then_some(())
        })
        .await;
    }
}

/// Creates the node `n1` without labels.
async fn register_node(cluster: &Cluster) -> Api<Node> {
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
    wait("the node", || async {
        nodes.create(&PostParams::default(), &node).await.ok()
    })
    .await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoints_follow_the_zone_of_their_node() {
    let cluster = Cluster::start().await;
    let nodes = register_node(&cluster).await;
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "default");
    let pod = json!({"metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "v1"}]}});
    let pod = serde_json::from_value(pod).unwrap();
    wait("the pod", || async {
        pods.create(&PostParams::default(), &pod).await.ok()
    })
    .await;
    run(&pods).await;
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    cluster
        .create("/api/v1/namespaces/default/services".to_owned(), service)
        .await
        .unwrap();
    let slices: Api<EndpointSlice> = Api::namespaced(cluster.client.clone(), "default");
    let web_slices = ListParams::default().labels("kubernetes.io/service-name=web");
    for zone in ["a", "b"] {
        let patch = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}});
        nodes
            .patch("n1", &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap();
        wait(&format!("an endpoint in zone {zone}"), || async {
            let slice = slices.list(&web_slices).await.ok()?.items.pop()?;
            slice.endpoints?.pop()?.zone.filter(|found| found == zone)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_registers_again_lists_its_attached_volumes() {
    let cluster = Cluster::start().await;
    let nodes = register_node(&cluster).await;
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "csi": {"driver": "example.com", "volumeHandle": "7"}}});
    cluster
        .create("/api/v1/persistentvolumes".to_owned(), volume)
        .await
        .unwrap();
    let attachments: Api<VolumeAttachment> = Api::all(cluster.client.clone());
    let attachment = json!({"metadata": {"name": "by-hand"},
        "spec": {"attacher": "example.com", "nodeName": "n1", "source": {"persistentVolumeName": "disk"}}});
    attachments
        .create(
            &PostParams::default(),
            &serde_json::from_value(attachment).unwrap(),
        )
        .await
        .unwrap();
    let attached = Patch::Merge(json!({"status": {"attached": true}}));
    attachments
        .patch_status("by-hand", &PatchParams::default(), &attached)
        .await
        .unwrap();
    let listed = || async { nodes.get("n1").await.ok()?.status?.volumes_attached?.pop() };
    assert_eq!(
        wait("the volume", listed).await.name,
        "kubernetes.io/csi/example.com^7"
    );

    nodes.delete("n1", &DeleteParams::default()).await.unwrap();
    register_node(&cluster).await;
    wait("the volume on the new node", listed).await;
}

async fn merge(deployments: &Api<Deployment>, patch: serde_json::Value) {
    deployments
        .patch("web", &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .unwrap();
}

/// Simulates the node agents until the Deployment is complete.
async fn rolled_out(client: &Client, replicas: i32, revision: &str) {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), NAMESPACE);
    let pods: Api<Pod> = Api::namespaced(client.clone(), NAMESPACE);
    wait(
        &format!("revision {revision} with {replicas} replicas"),
        || async {
            run(&pods).await;
            finish_terminating(&pods).await;
            let deployment = deployments.get("web").await.ok()?;
            let status = deployment.status?;
            let current = status.observed_generation == deployment.metadata.generation;
            let counts = [
                status.replicas,
                status.updated_replicas,
                status.available_replicas,
            ];
            let number = deployment
                .metadata
                .annotations?
                .get("deployment.kubernetes.io/revision")
                .cloned();
            (current && counts == [Some(replicas); 3] && number.as_deref() == Some(revision)).then_some(())
        },
    )
    .await;
}

/// Brings every new pod up.
async fn run(pods: &Api<Pod>) {
    for (n, pod) in pods
        .list(&ListParams::default())
        .await
        .map(|list| list.items)
        .unwrap_or_default()
        .into_iter()
        .enumerate()
    {
        let running = pod
            .status
            .as_ref()
            .is_some_and(|status| status.phase.as_deref() == Some("Running"));
        if running || pod.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let status = json!({"status": {"phase": "Running", "podIP": format!("10.0.0.{}", n + 1),
            "podIPs": [{"ip": format!("10.0.0.{}", n + 1)}],
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let name = pod.metadata.name.unwrap();
        // The pod may be deleted at this very moment.
        let _ = pods
            .patch_status(&name, &PatchParams::default(), &Patch::Merge(status))
            .await;
    }
}

/// Confirms the end of pods that are being deleted, as a node agent does.
async fn finish_terminating(pods: &Api<Pod>) {
    for pod in pods
        .list(&ListParams::default())
        .await
        .map(|list| list.items)
        .unwrap_or_default()
    {
        if pod.metadata.deletion_timestamp.is_some() {
            let now = DeleteParams::default().grace_period(0);
            let _ = pods.delete(&pod.metadata.name.unwrap(), &now).await;
        }
    }
}

async fn ready_endpoints(client: &Client) -> usize {
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), NAMESPACE);
    let list = slices
        .list(&ListParams::default())
        .await
        .map(|list| list.items)
        .unwrap_or_default();
    let endpoints = list
        .into_iter()
        .flat_map(|slice| slice.endpoints.unwrap_or_default());
    endpoints
        .filter(|endpoint| {
            endpoint
                .conditions
                .as_ref()
                .is_some_and(|c| c.ready == Some(true))
        })
        .count()
}

/// Whatever happens to the pods of a Job, the API server accepts each status, and the namespace
/// can be deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_end_and_leave_no_finalizer_whatever_happens_to_their_pods() {
    let cluster = Cluster::start().await;
    let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
    let namespace = serde_json::from_value(json!({"metadata": {"name": NAMESPACE}})).unwrap();
    wait("the API server", || async {
        namespaces.create(&PostParams::default(), &namespace).await.ok()
    })
    .await;
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), NAMESPACE);
    let jobs: Api<Job> = Api::namespaced(cluster.client.clone(), NAMESPACE);
    let start = async |name: &str, mut spec: serde_json::Value| {
        (spec["completions"], spec["parallelism"]) = (json!(3), json!(3));
        spec["template"] =
            json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "v1"}]}});
        let job = serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap();
        jobs.create(&PostParams::default(), &job).await.unwrap();
        let own = ListParams::default().labels(&format!("job-name={name}"));
        let all = wait("three pods", || async {
            Some(pods.list(&own).await.ok()?.items).filter(|all| all.len() == 3)
        });
        all.await
            .into_iter()
            .map(|pod| pod.metadata.name.unwrap())
            .collect::<Vec<_>>()
    };
    let params = PatchParams::default();
    let end = async |pod: &str, phase: &str| {
        let patch = Patch::Merge(json!({"status": {"phase": phase}}));
        // The controller may have deleted the pod.
        pods.patch_status(pod, &params, &patch).await.ok();
    };
    for (name, spec, first, outcome) in [
        ("early", json!({"backoffLimit": 0}), "Failed", "Failed"),
        (
            "apart",
            json!({"completionMode": "Indexed", "backoffLimitPerIndex": 0}),
            "Failed",
            "Failed",
        ),
        (
            "good",
            json!({"completionMode": "Indexed"}),
            "Succeeded",
            "Complete",
        ),
    ] {
        let names = start(name, spec).await;
        for (pod, phase) in names.iter().zip([first, "Succeeded", "Succeeded"]) {
            end(pod, phase).await;
        }
        wait("the Job to finish", || async {
            let conditions = jobs.get(name).await.ok()?.status?.conditions?;
            conditions
                .into_iter()
                .find(|condition| condition.type_ == outcome)
        })
        .await;
    }
    let names = start("left", json!({})).await;
    let unlabelled = Patch::Merge(json!({"metadata": {"labels": null}}));
    pods.patch(&names[0], &params, &unlabelled).await.unwrap();
    jobs.delete("left", &DeleteParams::orphan()).await.unwrap();
    namespaces
        .delete(NAMESPACE, &DeleteParams::default())
        .await
        .unwrap();
    wait("the namespace to be gone", || async {
        namespaces.get_opt(NAMESPACE).await.ok()?.is_none().then_some(())
    })
    .await;
}
