//! The requests that client-go, kubectl, operators and GitOps tools send, to an API server without controllers.

mod objects;
mod streams;

use crate::bench::meter::Meter;
use crate::bench::objects::{create_namespace, node_name, pod};
use crate::bench::workers::{Events, Length, Rows, Worker, drive};
use crate::client::{APPLY, Client, JSON, MERGE, Media, PROTOBUF, Protocol, User};
use crate::plane::{PORT, Parts, Plane};
use crate::process::cpu_seconds;
use crate::programs::Setup;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::Args;
use http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use test_harness::nonblocking::until;

pub(super) use objects::deployment;

const NAMESPACE: &str = "bench";
const PODS: &str = "/api/v1/namespaces/bench/pods";
pub(super) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/bench/deployments";
const FLEETS: &str = "/apis/g0.example.com/v1/namespaces/bench/fleets";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(super) const METADATA: &str =
    "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
pub(super) const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const OPENAPI: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const CLIENTS: usize = 8;
const WATCHERS: usize = 20;
const CRDS_PER_GROUP: usize = 10;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// The pods to create and list.
    #[arg(long, default_value = "4000")]
    pods: NonZeroUsize,
    /// The objects that each load of writes changes.
    #[arg(long, default_value = "500")]
    writes: NonZeroUsize,
    /// The CRDs in discovery and OpenAPI.
    #[arg(long, default_value = "500")]
    crds: NonZeroUsize,
    /// The length of each load of reads.
    #[arg(long, default_value_t = 2)]
    seconds: u64,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    ensure!(options.writes <= options.pods, "--writes exceeds --pods");
    let plane = Plane::start(setup, Parts::Api, PORT, &[]).await?;
    let mut round = Round {
        connections: plane.account().await?.connections(CLIENTS, 1).await?,
        plane,
        timed: Length::Seconds(options.seconds),
        writes: options.writes.get(),
        rows: Rows::new(),
    };
    create_namespace(round.client(), NAMESPACE).await?;
    round.read_pods(options.pods.get()).await?;
    round.write_pods().await?;
    round.streams().await?;
    round.apply("deployment", DEPLOYMENTS, deployment).await?;
    round.custom_resources().await?;
    round.documents(options.crds.get()).await?;
    Ok(round.rows)
}

struct Request {
    method: Method,
    path: String,
    media: Media<'static>,
    body: Bytes,
}

fn read(path: impl Into<String>, accept: &'static str) -> Request {
    Request {
        method: Method::GET,
        path: path.into(),
        media: Media::accepting(accept),
        body: Bytes::new(),
    }
}

fn write(
    method: Method,
    path: String,
    [content_type, accept]: [&'static str; 2],
    body: impl Into<Bytes>,
) -> Request {
    Request {
        method,
        path,
        media: Media {
            content_type,
            ..Media::accepting(accept)
        },
        body: body.into(),
    }
}

fn name(number: usize) -> String {
    format!("o-{number:06}")
}

struct Sender {
    connection: Client,
    request: Arc<dyn Fn(usize) -> Request + Send + Sync>,
}

impl Worker for Sender {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        let Request {
            method,
            path,
            media,
            body,
        } = (self.request)(number);
        self.connection
            .exchange(method, &path, media, body)
            .await
            .map(drop)
    }
}

struct Streamer {
    connection: Client,
    pods: usize,
}

impl Worker for Streamer {
    async fn operate(&mut self, _: usize) -> anyhow::Result<()> {
        self.connection.stream_list(PODS, self.pods).await
    }
}

struct Round {
    plane: Plane,
    connections: Vec<Client>,
    timed: Length,
    writes: usize,
    rows: Rows,
}

impl Round {
    fn client(&self) -> &Client {
        &self.connections[0]
    }

    fn senders<F>(&self, clients: usize, request: F) -> Vec<Sender>
    where
        F: Fn(usize) -> Request + Send + Sync + 'static,
    {
        let request: Arc<dyn Fn(usize) -> Request + Send + Sync> = Arc::new(request);
        let sender = |connection: &Client| Sender {
            connection: connection.clone(),
            request: Arc::clone(&request),
        };
        self.connections[..clients].iter().map(sender).collect()
    }

    /// Waits until the servers use less than a fifth of a core, so that no load pays for the one before it.
    async fn settle(&self) -> anyhow::Result<()> {
        let used = || cpu_seconds(&self.plane.servers.pids());
        until("idle servers", async || {
            let before = used()?;
            tokio::time::sleep(Duration::from_millis(250)).await;
            ensure!(used()? - before < 0.05, "the servers are busy");
            Ok(())
        })
        .await
    }

    async fn measure(&mut self, row: &str, workers: Vec<impl Worker>, length: Length) -> anyhow::Result<()> {
        self.settle().await?;
        let meter = Meter::start(&self.plane.servers)?;
        let latencies = drive(workers, length).await.with_context(|| row.to_owned())?;
        self.rows.push((row.to_owned(), meter.stop(latencies)?));
        Ok(())
    }

    /// One client repeats a large read.
    async fn repeat(
        &mut self,
        row: &str,
        request: impl Fn() -> Request + Send + Sync + 'static,
    ) -> anyhow::Result<()> {
        self.measure(row, self.senders(1, move |_| request()), self.timed)
            .await
    }

    /// All clients share one request for each object.
    async fn each(
        &mut self,
        row: &str,
        request: impl Fn(usize) -> Request + Send + Sync + 'static,
    ) -> anyhow::Result<()> {
        self.measure(
            row,
            self.senders(CLIENTS, request),
            Length::Operations(self.writes),
        )
        .await
    }

    async fn read_pods(&mut self, pods: usize) -> anyhow::Result<()> {
        let template = pod("NAME", NAMESPACE, "NODE").to_string();
        let create = move |number| {
            let body = template
                .replace("NAME", &name(number))
                .replace("NODE", &node_name(number % 100));
            write(Method::POST, PODS.to_owned(), [JSON, PROTOBUF], body)
        };
        // A list starts the watch cache on both sides.
        self.client().get(PODS).await?;
        self.measure("create", self.senders(CLIENTS, create), Length::Operations(pods))
            .await?;
        for (view, accept) in [
            ("metadata", METADATA),
            ("protobuf", PROTOBUF),
            ("table", TABLE),
            ("json", JSON),
        ] {
            let first = self.senders(1, move |_| read(PODS, accept));
            self.measure(&format!("list-{view}-cold"), first, Length::Operations(1))
                .await?;
            self.repeat(&format!("list-{view}"), move || read(PODS, accept))
                .await?;
        }
        self.repeat("list-gzip", || {
            let mut request = read(PODS, PROTOBUF);
            request.media.accepts_gzip = true;
            request
        })
        .await?;
        let on_node = format!("fieldSelector=spec.nodeName%3D{}", node_name(0));
        for (row, query) in [
            ("list-labels", "labelSelector=bench%3Dother"),
            ("list-node", &*on_node),
            ("list-page", "limit=500"),
        ] {
            let path = format!("{PODS}?{query}");
            self.repeat(row, move || read(&path, PROTOBUF)).await?;
        }
        let connection = self.client().clone();
        self.measure("list-streamed", vec![Streamer { connection, pods }], self.timed)
            .await?;
        let get = move |number| read(format!("{PODS}/{}", name(number % pods)), PROTOBUF);
        self.measure("get", self.senders(CLIENTS, get), self.timed).await
    }

    /// Reads the objects that the writes change.
    async fn current(&self, collection: &str, accept: &str) -> anyhow::Result<Vec<Bytes>> {
        let mut all = Vec::new();
        for number in 0..self.writes {
            let path = format!("{collection}/{}", name(number));
            all.push(
                self.client()
                    .exchange(Method::GET, &path, Media::accepting(accept), Bytes::new())
                    .await?,
            );
        }
        Ok(all)
    }

    async fn write_pods(&mut self) -> anyhow::Result<()> {
        let path = |number| format!("{PODS}/{}", name(number));
        let current = self.current(PODS, PROTOBUF).await?;
        // A label's value is replaced by one of the same length, which leaves the message valid.
        let changed = current.iter().map(|message| {
            let at = message.windows(10).position(|word| word == b"6b8c5d7f9c")?;
            Some(Bytes::from(
                [&message[..at], b"0123456789", &message[at + 10..]].concat(),
            ))
        });
        let changed: Vec<Bytes> = changed.collect::<Option<_>>().context("a pod lacks its label")?;
        self.each("update", move |number| {
            write(Method::PUT, path(number), [PROTOBUF; 2], changed[number].clone())
        })
        .await?;
        let page: Value = self.client().get_json(&format!("{PODS}?limit=1")).await?;
        let version = page["metadata"]["resourceVersion"]
            .as_str()
            .context("a list has no resourceVersion")?;
        let mut events = Events::default();
        for connection in self.client().connections(WATCHERS, 1).await? {
            let mut watch = connection
                .watch_as(&format!("{PODS}?watch=1&resourceVersion={version}"), PROTOBUF)
                .await?;
            let log = events.log();
            events.spawn(async move {
                loop {
                    let frames = watch.next_frames().await?.context("a watch has ended")?;
                    log.record(vec![Duration::ZERO; frames]);
                }
            });
        }
        let label = r#"{"metadata":{"labels":{"seen":"yes"}}}"#;
        let patchers = self.senders(CLIENTS, move |number| {
            write(Method::PATCH, path(number), [MERGE, PROTOBUF], label)
        });
        self.settle().await?;
        let meter = Meter::start(&self.plane.servers)?;
        let latencies = drive(patchers, Length::Operations(self.writes)).await?;
        events.take(self.writes * WATCHERS).await?;
        self.rows
            .push(("patch-watched".to_owned(), meter.stop(latencies)?));
        drop(events);
        self.each("delete", move |number| {
            write(Method::DELETE, path(number), [JSON, PROTOBUF], "")
        })
        .await
    }

    async fn streams(&mut self) -> anyhow::Result<()> {
        let mut node = Events::default();
        node.spawn(streams::start_node(&self.plane, self.client(), NAMESPACE).await?);
        let address = self.client().address.to_string();
        let mut client = Client::new(
            &address,
            Protocol::Http1,
            &self.plane.path("pki"),
            User::Token(""),
        )?;
        client.authorization.clone_from(&self.client().authorization);
        for (name, bytes) in streams::PODS {
            let pod = format!("{PODS}/{name}");
            let log = format!("{pod}/log?container=web");
            ensure!(
                self.client().get(&log).await?.len() == bytes,
                "the log is incomplete"
            );
            self.repeat(&format!("logs-{name}"), move || read(&log, JSON))
                .await?;
            let client = client.clone();
            let executor = streams::Executor { client, pod, bytes };
            self.measure(&format!("exec-{name}"), vec![executor], self.timed)
                .await?;
        }
        Ok(())
    }

    async fn apply(
        &mut self,
        kind: &str,
        collection: &'static str,
        object: fn(&str, u32) -> Value,
    ) -> anyhow::Result<()> {
        self.client().get(collection).await?;
        for (change, version) in [("new", 1), ("unchanged", 1), ("one-field", 2)] {
            let template = object("NAME", version).to_string();
            self.each(&format!("{kind}-apply-{change}"), move |number| {
                let path = format!("{collection}/{}?fieldManager=git", name(number));
                write(
                    Method::PATCH,
                    path,
                    [APPLY, JSON],
                    template.replace("\"NAME\"", &format!("\"{}\"", name(number))),
                )
            })
            .await?;
        }
        Ok(())
    }

    async fn custom_resources(&mut self) -> anyhow::Result<()> {
        self.client().ensure(CRDS, &objects::definition(0, 0)).await?;
        until("the CRD", async || self.client().get(FLEETS).await).await?;
        self.apply("custom", FLEETS, objects::fleet).await?;
        let status = |number| format!("{FLEETS}/{}/status", name(number));
        let mut updated = Vec::new();
        for text in self.current(FLEETS, JSON).await? {
            let mut object: Value = serde_json::from_slice(&text)?;
            object["status"] = json!({"ready": 1});
            updated.push(Bytes::from(object.to_string()));
        }
        self.each("custom-update-status", move |number| {
            write(Method::PUT, status(number), [JSON; 2], updated[number].clone())
        })
        .await?;
        self.each("custom-patch-status", move |number| {
            write(
                Method::PATCH,
                status(number),
                [MERGE, JSON],
                r#"{"status":{"ready":2}}"#,
            )
        })
        .await?;
        for (view, accept) in [("json", JSON), ("metadata", METADATA), ("table", TABLE)] {
            self.repeat(&format!("custom-list-{view}"), move || read(FLEETS, accept))
                .await?;
        }
        Ok(())
    }

    async fn documents(&mut self, crds: usize) -> anyhow::Result<()> {
        for number in 1..crds {
            let definition = objects::definition(number / CRDS_PER_GROUP, number % CRDS_PER_GROUP);
            self.client().ensure(CRDS, &definition).await?;
        }
        for (row, path, accept) in [
            ("discovery", "/apis", DISCOVERY),
            ("openapi-v2", "/openapi/v2", OPENAPI),
            ("openapi-v3-index", "/openapi/v3", JSON),
            ("openapi-v3", "/openapi/v3/apis/g0.example.com/v1", JSON),
        ] {
            // Both sides build a document at its first request.
            self.settle().await?;
            drive(
                self.senders(1, move |_| read(path, accept)),
                Length::Operations(1),
            )
            .await?;
            self.repeat(row, move || read(path, accept)).await?;
        }
        Ok(())
    }
}
