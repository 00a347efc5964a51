//! Pods that are created as fast as the API server takes them, with the sizes of upstream's scheduler_perf.
//!
//! A latency lasts from the request that creates a pod until a watch shows its node.
//! A slow API server hides a fast scheduler: `created_per_second` then equals `per_second`.

use crate::bench::bound_pods;
use crate::bench::meter::Meter;
use crate::bench::objects::{self, NODES, ZONE};
use crate::bench::workers::{Events, Length, Rows, Worker, drive, since, stamp};
use crate::client::{Client, MERGE};
use crate::plane::{PORT, Parts, Plane};
use crate::programs::Setup;
use crate::statistics::figures;
use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::{Value, json};
use std::num::NonZeroUsize;
use std::time::Instant;

const CLIENTS: usize = 30;
const CLIENTS_PER_CONNECTION: usize = 8;
const NODE_CORES: u32 = 4;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// Nodes in three zones.
    #[arg(long, default_value = "5000")]
    nodes: NonZeroUsize,
    /// The pods to bind.
    #[arg(long, default_value = "10000")]
    pods: NonZeroUsize,
    /// What the pods ask for.
    #[arg(long, value_enum, default_value = "basic")]
    shape: Shape,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Shape {
    /// Only CPU and memory.
    Basic,
    /// A preferred zone.
    Affinity,
    /// A node without another pod.
    AntiAffinity,
    /// At most five more pods in one zone than in another.
    Spread,
    /// Half of the nodes have a taint, which half of the pods tolerate.
    Taints,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let pods = options.pods.get();
    let shape = options.shape;
    let room = options.nodes.get() * shape.pods_per_node() - 1;
    ensure!(pods <= room, "the nodes have room for {room} such pods");
    let plane = Plane::start(setup, Parts::ApiAndScheduler, PORT, &[]).await?;
    let client = plane.account().await?;
    let connections = client.connections(CLIENTS, CLIENTS_PER_CONNECTION).await?;
    let create = |kind: Kind, count| {
        let workers = connections.iter().map(move |connection| Creator {
            kind,
            shape,
            connection: connection.clone(),
        });
        drive(workers, Length::Operations(count))
    };
    objects::create_namespace(&connections[0], "bench").await?;
    create(Kind::Node, options.nodes.get()).await?;
    let mut bound = Events::default();
    let log = bound.log();
    bound.spawn(bound_pods::follow(client.connect().await?, move |pod| {
        let (_, created) = pod.name.rsplit_once('-').context("a pod's name has no stamp")?;
        log.record([since(created.parse()?)]);
        Ok(())
    }));
    // The first pod shows that the scheduler has started.
    create(Kind::Pod, 1).await?;
    bound.take(1).await?;

    let meter = Meter::start(&plane.servers)?;
    let started = Instant::now();
    create(Kind::Pod, pods).await?;
    let mut measured = figures([(
        "created_per_second",
        pods as f64 / started.elapsed().as_secs_f64(),
    )]);
    measured.extend(meter.stop(bound.take(pods).await?)?);
    Ok(vec![("bind".to_owned(), measured)])
}

#[derive(Clone, Copy)]
enum Kind {
    Node,
    Pod,
}

struct Creator {
    kind: Kind,
    shape: Shape,
    connection: Client,
}

impl Worker for Creator {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        match self.kind {
            Kind::Node => {
                self.connection
                    .ensure(NODES, &objects::node(number, NODE_CORES))
                    .await?;
                // Admission taints a new node as not ready, and no controller runs that would undo it.
                let patch = json!({"spec": {"taints": self.shape.taints(number)}});
                let path = format!("{NODES}/{}", objects::node_name(number));
                self.connection.patch(&path, MERGE, patch.to_string()).await
            }
            Kind::Pod => {
                let pod = self.shape.pod(number).to_string();
                self.connection
                    .post("/api/v1/namespaces/bench/pods", pod)
                    .await
                    .map(drop)
            }
        }
    }
}

impl Shape {
    fn pods_per_node(self) -> usize {
        match self {
            Self::AntiAffinity => 1,
            Self::Taints => 20,
            _ => 40,
        }
    }

    /// Returns the taints of a node, which are also the tolerations of the pod with that number.
    fn taints(self, number: usize) -> Option<Value> {
        (self == Self::Taints && number % 2 == 1).then(|| json!([{"key": "bench", "effect": "NoSchedule"}]))
    }

    fn pod(self, number: usize) -> Value {
        let labels = json!({"app": "bench"});
        let selector = json!({"matchLabels": labels});
        let mut spec = match self {
            Self::Basic => json!({}),
            Self::Affinity => {
                json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
                    {"weight": 1, "preference": {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone1"]}]}},
                ]}}})
            }
            Self::AntiAffinity => {
                json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                    {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"},
                ]}}})
            }
            Self::Spread => json!({"topologySpreadConstraints": [
                {"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector},
            ]}),
            Self::Taints => json!({"tolerations": self.taints(number)}),
        };
        let resources = json!({"cpu": "100m", "memory": "500Mi"});
        spec["containers"] = json!([{
            "name": "pause", "image": "registry.example.com/pause:3.10", "ports": [{"containerPort": 80}],
            "resources": {"requests": resources, "limits": resources},
        }]);
        json!({"metadata": {"name": format!("pod-{number}-{}", stamp()), "labels": labels}, "spec": spec})
    }
}
