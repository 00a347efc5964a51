//! The workloads of the benchmark.

use super::Options;
use super::server::{Measured, Server, exchange};
use super::watches;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};
use std::time::Instant;

pub const PODS: &str = "/api/v1/namespaces/bench/pods";
pub const NODES: usize = 1_000;
const CLIENTS: usize = 50;
const PAGE: usize = 500;

pub struct Work {
    pub name: &'static str,
    /// Runs one round of the workload against a server.
    pub run: for<'a> fn(&'a Server, usize, &'a Options) -> BoxFuture<'a, Measured>,
}

pub const WORKS: &[Work] = &[
    Work {
        name: "create a pod of 3 KiB",
        run: |server, round, options| creates(server, round, options).boxed(),
    },
    Work {
        name: "get a pod",
        run: |server, _, options| gets(server, options.pods).boxed(),
    },
    Work {
        name: "patch the status of a pod",
        run: |server, round, options| patches(server, round, options.pods).boxed(),
    },
    Work {
        name: "list all pods",
        run: |server, _, _| lists(server, "").boxed(),
    },
    Work {
        name: "list all pods, resourceVersion=0",
        run: |server, _, _| lists(server, "?resourceVersion=0").boxed(),
    },
    Work {
        name: "list all pods in pages of 500",
        run: |server, _, _| pages(server).boxed(),
    },
    Work {
        name: "see a change: 1,000 watches by node, 100 changes/s",
        run: |server, round, options| watches::changes(server, round, options.pods).boxed(),
    },
];

/// Creates the namespace and its service account, because no controllers run.
pub async fn prepare(server: &Server) {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bench"}});
    server.ensure("/api/v1/namespaces", &namespace).await;
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
    server
        .ensure("/api/v1/namespaces/bench/serviceaccounts", &account)
        .await;
}

pub fn pod_path(number: usize) -> String {
    format!("{PODS}/pod-{number:06}")
}

/// Builds a pod that resembles those of a Deployment and is already bound to a node.
fn pod(number: usize) -> String {
    let variables: Vec<Value> = (0..24)
        .map(|variable| json!({"name": format!("SETTING_{variable}"), "value": format!("{number:08}-{variable:04}-{:x<40}", "")}))
        .collect();
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("pod-{number:06}"),
            "labels": {"app": format!("app-{}", number % 100), "pod-template-hash": "5d4f8c7b9"},
            "annotations": {"example.com/checksum": format!("{number:064}")}},
        "spec": {"nodeName": format!("node-{}", number % NODES), "automountServiceAccountToken": false,
            "containers": [{"name": "web", "image": "registry.example.com/shop/web:1.27.3", "env": variables,
                "ports": [{"containerPort": 8080, "name": "http"}],
                "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}, "periodSeconds": 5}}]}})
    .to_string()
}

/// Creates this round's share of the pods.
async fn creates(server: &Server, round: usize, options: &Options) -> Measured {
    let share = options.pods / options.rounds;
    let first = round * share;
    let create = |number| server.request(Method::POST, PODS, pod(first + number));
    server.load(CLIENTS, share, create).await
}

/// Maps a request number to a pod number, so that the pods are visited out of order.
fn scattered(number: usize, pods: usize) -> usize {
    number * 7_919 % pods
}

async fn gets(server: &Server, pods: usize) -> Measured {
    let get = |number| server.request(Method::GET, &pod_path(scattered(number, pods)), String::new());
    server.load(CLIENTS, 5_000, get).await
}

async fn patches(server: &Server, round: usize, pods: usize) -> Measured {
    let patch = |number| {
        let time = format!("2026-01-01T00:{round:02}:{:02}Z", number % 60);
        let status = json!({"status": {"phase": "Running", "podIP": format!("10.1.{}.{}", number / 250 % 250, number % 250),
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time}],
            "message": format!("round {round}, {number}")}});
        let path = format!("{}/status", pod_path(scattered(number, pods)));
        server.request(Method::PATCH, &path, status.to_string())
    };
    server.load(CLIENTS, 2_000, patch).await
}

async fn lists(server: &Server, query: &str) -> Measured {
    let list = |_| server.request(Method::GET, &format!("{PODS}{query}"), String::new());
    server.load(1, 5, list).await
}

/// Lists the pods page by page. Each latency sample covers all pages of one list.
async fn pages(server: &Server) -> Measured {
    let mut connection = server.connect().await;
    let mut latencies = Vec::new();
    let started = Instant::now();
    for _ in 0..5 {
        let began = Instant::now();
        let mut path = format!("{PODS}?limit={PAGE}");
        loop {
            let request = server.request(Method::GET, &path, String::new());
            let page = exchange(&mut connection, request).await;
            let Some(token) = next_page(&page) else { break };
            path = format!("{PODS}?limit={PAGE}&continue={token}");
        }
        latencies.push(began.elapsed());
    }
    Measured {
        latencies,
        elapsed: started.elapsed(),
        processor_ms: 0.0,
    }
}

/// Extracts the continue token from the metadata at either end of a page, without parsing the pods.
fn next_page(page: &[u8]) -> Option<String> {
    let ends = [
        &page[..page.len().min(1024)],
        &page[page.len().saturating_sub(1024)..],
    ];
    let found = ends.iter().find_map(|end| {
        let text = String::from_utf8_lossy(end).into_owned();
        let (_, rest) = text.split_once("\"continue\":\"")?;
        Some(rest.split('"').next()?.to_owned())
    });
    found.filter(|token| !token.is_empty())
}
