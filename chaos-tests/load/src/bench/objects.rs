//! The Kubernetes objects that the loads create.

use crate::client::Client;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::LazyLock;

pub const NODES: &str = "/api/v1/nodes";
pub const ZONE: &str = "topology.kubernetes.io/zone";
const ZONES: usize = 3;
const POD_BYTES: usize = 3072;

/// Returns a pod of an ordinary Deployment, with two containers and 3 KiB of JSON.
pub fn pod(name: &str, namespace: &str, node: &str) -> Value {
    let env =
        |n: usize| json!({"name": format!("SETTING_{n}"), "value": format!("a-value-of-usual-length-{n}")});
    let probe = |path: &str| json!({"httpGet": {"path": path, "port": 8080}, "periodSeconds": 10, "timeoutSeconds": 2});
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": namespace,
            "labels": {
                "app.kubernetes.io/name": "shop", "app.kubernetes.io/instance": namespace,
                "app.kubernetes.io/version": "1.27.3", "pod-template-hash": "6b8c5d7f9c", "bench": "pod",
            },
            "annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": "9090", "example.com/notes": ""},
        },
        "spec": {
            "nodeName": node,
            "terminationGracePeriodSeconds": 30,
            "securityContext": {"runAsNonRoot": true, "runAsUser": 1000, "fsGroup": 1000},
            "containers": [{
                "name": "web", "image": "registry.example.com/shop/web:1.27.3", "imagePullPolicy": "IfNotPresent",
                "args": ["--listen=:8080", "--metrics=:9090", "--log-level=info"],
                "ports": [{"name": "http", "containerPort": 8080}, {"name": "metrics", "containerPort": 9090}],
                "env": (0..10).map(env).collect::<Vec<_>>(),
                "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
                "livenessProbe": probe("/healthz"), "readinessProbe": probe("/ready"),
                "volumeMounts": [{"name": "config", "mountPath": "/etc/shop"}, {"name": "tmp", "mountPath": "/tmp"}],
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }, {
                "name": "proxy", "image": "registry.example.com/mesh/proxy:2.4.1",
                "ports": [{"name": "mesh", "containerPort": 15001}],
                "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
                "readinessProbe": probe("/proxy-ready"),
            }],
            "volumes": [{"name": "config", "configMap": {"name": "shop"}}, {"name": "tmp", "emptyDir": {}}],
            "tolerations": [{"key": "spot", "operator": "Exists", "effect": "NoSchedule"}],
        },
    });
    let missing = POD_BYTES.saturating_sub(pod.to_string().len());
    pod["metadata"]["annotations"]["example.com/notes"] = "n".repeat(missing).into();
    pod
}

/// Returns the patch with which an agent reports that the pod with this number runs.
pub fn running(number: usize, message: &str) -> String {
    static TEMPLATE: LazyLock<String> = LazyLock::new(|| {
        let time = "2026-01-01T00:00:00Z";
        let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"]
            .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": time}));
        let status = json!({
            "phase": "Running", "message": "MESSAGE", "podIP": "ADDRESS", "podIPs": [{"ip": "ADDRESS"}],
            "hostIP": "192.0.2.3", "startTime": time, "conditions": conditions,
        });
        json!({"status": status}).to_string()
    });
    let address = Ipv4Addr::from(0x0a80_0001 + number as u32);
    TEMPLATE
        .replace("ADDRESS", &address.to_string())
        .replace(r#""MESSAGE""#, &json!(message).to_string())
}

/// Returns a ready node with 32 GiB and room for 110 pods, as in upstream's scheduler_perf.
pub fn node(number: usize, cores: u32) -> Value {
    let name = node_name(number);
    let now = format!("{:.0}", jiff::Timestamp::now());
    let resources = json!({"cpu": cores.to_string(), "memory": "32Gi", "pods": "110"});
    json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: format!("zone{}", number % ZONES)}},
        "status": {
            "capacity": resources, "allocatable": resources,
            "conditions": [{
                "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "ready",
                "lastHeartbeatTime": now, "lastTransitionTime": now,
            }],
        },
    })
}

pub fn node_name(number: usize) -> String {
    format!("bench-node-{number:05}")
}

/// Creates a namespace with the service account that admission asks for, so that no controller needs to run.
pub async fn create_namespace(connection: &Client, name: &str) -> anyhow::Result<()> {
    let named = |name: &str| json!({"metadata": {"name": name}});
    connection.ensure("/api/v1/namespaces", &named(name)).await?;
    let accounts = format!("/api/v1/namespaces/{name}/serviceaccounts");
    connection.ensure(&accounts, &named("default")).await
}
