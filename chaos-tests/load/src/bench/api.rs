//! Requests for pods to an API server. No controllers run, because they would delete pods whose
//! nodes don't exist.

use crate::bench::meter::Meter;
use crate::bench::objects;
use crate::bench::workers::{Events, Length, Rows, Worker, drive, since, stamp};
use crate::client::{Client, STRATEGIC};
use crate::plane::{PORT, Parts, Plane};
use crate::programs::Setup;
use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::num::NonZeroUsize;
use std::sync::LazyLock;

const NAMESPACES: usize = 20;
const CLIENTS_PER_CONNECTION: usize = 5;
/// kube-apiserver allows 100 streams on a connection.
const WATCHES_PER_CONNECTION: usize = 50;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// The loads after the creation of the pods, in this order.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Load::value_variants().to_vec())]
    loads: Vec<Load>,
    /// The length of each of them.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The clients that create, get and patch.
    #[arg(long, default_value = "50")]
    clients: NonZeroUsize,
    /// The pods to create.
    #[arg(long, default_value = "6000")]
    pods: NonZeroUsize,
    /// The nodes that they are bound to.
    #[arg(long, default_value = "500")]
    nodes: NonZeroUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Load {
    #[value(skip)]
    Create,
    /// Get random pods.
    Get,
    /// One client lists all pods.
    List,
    /// The same with resourceVersion=0.
    ListCached,
    /// The same in pages of 500.
    ListPaged,
    /// Patch the status of pods, as agents do.
    Patch,
    /// One client patches, and every node watches its pods. An operation is a delivered event.
    Watch,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let plane = Plane::start(setup, Parts::Api, PORT, &[]).await?;
    let client = plane.account().await?;
    let connections = client
        .connections(options.clients.get(), CLIENTS_PER_CONNECTION)
        .await?;
    for number in 0..NAMESPACES {
        objects::create_namespace(&connections[0], &namespace(number)).await?;
    }
    let pods = options.pods.get();
    let nodes = options.nodes.get();
    let timed = Length::Seconds(options.seconds);
    let mut rows = Rows::new();
    for &load in [Load::Create].iter().chain(&options.loads) {
        let (row, clients, length) = match load {
            Load::Create => ("create", connections.len(), Length::Operations(pods)),
            Load::Get => ("get", connections.len(), timed),
            Load::List => ("list", 1, timed),
            Load::ListCached => ("list-cached", 1, timed),
            Load::ListPaged => ("list-paged", 1, timed),
            Load::Patch => ("patch", connections.len(), timed),
            Load::Watch => ("watch", 1, timed),
        };
        let workers = connections[..clients].iter().map(|connection| Requester {
            load,
            connection: connection.clone(),
            pods,
            nodes,
        });
        let mut events = Events::default();
        if load == Load::Watch {
            watch_nodes(&client, nodes, &mut events).await?;
        }
        let meter = Meter::start(&plane.servers)?;
        let mut latencies = drive(workers, length).await?;
        if load == Load::Watch {
            latencies = events.take(latencies.len()).await?;
        }
        rows.push((row.to_owned(), meter.stop(latencies)?));
    }
    Ok(rows)
}

struct Requester {
    load: Load,
    connection: Client,
    pods: usize,
    nodes: usize,
}

impl Worker for Requester {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        let any = rand::random_range(0..self.pods);
        let path = format!("{}/{}", collection(any), name(any));
        match self.load {
            Load::Create => {
                let pod = pod(number, number % self.nodes);
                self.connection.post(&collection(number), pod).await.map(drop)
            }
            Load::Get => self.connection.get(&path).await.map(drop),
            Load::List => self.list("").await,
            Load::ListCached => self.list("resourceVersion=0").await,
            Load::ListPaged => self.list("limit=500").await,
            Load::Patch | Load::Watch => {
                let status = objects::running(any, &stamp().to_string());
                self.connection
                    .patch(&format!("{path}/status"), STRATEGIC, status)
                    .await
            }
        }
    }
}

impl Requester {
    async fn list(&self, query: &str) -> anyhow::Result<()> {
        let mut page = List::get(&self.connection, query).await?;
        let mut found = page.items.len();
        while !page.metadata.next.is_empty() {
            page = List::get(
                &self.connection,
                &format!("{query}&continue={}", page.metadata.next),
            )
            .await?;
            found += page.items.len();
        }
        let may_lag = self.load == Load::ListCached;
        ensure!(
            found == self.pods || may_lag,
            "a list has {found} of {} pods",
            self.pods
        );
        Ok(())
    }
}

#[derive(Deserialize)]
struct List {
    metadata: ListMeta,
    items: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMeta {
    resource_version: String,
    #[serde(rename = "continue", default)]
    next: String,
}

impl List {
    async fn get(connection: &Client, query: &str) -> anyhow::Result<Self> {
        connection.get_json(&format!("/api/v1/pods?{query}")).await
    }
}

#[derive(Deserialize)]
struct Event {
    object: Pod,
}

#[derive(Deserialize)]
struct Pod {
    status: Status,
}

#[derive(Deserialize)]
struct Status {
    /// The stamp of the patch.
    message: String,
}

async fn watch_nodes(client: &Client, nodes: usize, events: &mut Events) -> anyhow::Result<()> {
    let connections = client.connections(nodes, WATCHES_PER_CONNECTION).await?;
    let version = List::get(&connections[0], "limit=1")
        .await?
        .metadata
        .resource_version;
    for (number, connection) in connections.iter().enumerate() {
        let node = objects::node_name(number);
        let path =
            format!("/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3D{node}&resourceVersion={version}");
        let mut watch = connection.watch(&path).await?;
        let log = events.log();
        events.spawn(async move {
            loop {
                for event in watch.next::<Event>().await?.context("a watch has ended")? {
                    log.record([since(event.object.status.message.parse()?)]);
                }
            }
        });
    }
    Ok(())
}

/// Returns the JSON of a pod. Building its tree for each request would take a tenth of a small machine.
fn pod(number: usize, node: usize) -> String {
    static FIRST: LazyLock<String> =
        LazyLock::new(|| objects::pod(&name(0), &namespace(0), &objects::node_name(0)).to_string());
    FIRST
        .replace(&name(0), &name(number))
        .replace(&namespace(0), &namespace(number))
        .replace(&objects::node_name(0), &objects::node_name(node))
}

fn name(pod: usize) -> String {
    format!("pod-{pod:06}")
}

fn namespace(pod: usize) -> String {
    format!("bench-{:03}", pod % NAMESPACES)
}

fn collection(pod: usize) -> String {
    format!("/api/v1/namespaces/{}/pods", namespace(pod))
}

#[cfg(test)]
mod tests {
    use super::{objects, pod};

    #[test]
    fn a_pod_from_the_template_has_its_own_names() {
        let built = objects::pod("pod-001234", "bench-014", "bench-node-00234");
        assert_eq!(pod(1234, 234), built.to_string());
    }
}
