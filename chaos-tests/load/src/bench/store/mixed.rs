//! The load of API servers: guarded writes, gets, lists in pages at one revision, and watches
//! with previous values.

use super::Store;
use super::requests::{self, Kv, PAGE};
use crate::bench::meter::Meter;
use crate::bench::workers::{Events, Worker, drive, stamp};
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, TxnRequest, WatchCreateRequest};
use results::Figures;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const PODS: &str = "/registry/pods/";
/// Each has one watcher.
const NAMESPACES: usize = 10;
const POD_BYTES: usize = 1536;
const LEASE_BYTES: usize = 300;
/// A client with this many pods deletes its oldest instead of creating one.
const MAX_PODS: usize = 64;

pub(super) async fn measure(store: &Store<'_>) -> anyhow::Result<Figures> {
    let channels = store.channels.iter().cycle();
    let mut events = Events::default();
    for (namespace, channel) in channels.clone().take(NAMESPACES).enumerate() {
        let watch = WatchCreateRequest {
            prev_kv: true,
            ..requests::watch(&format!("{PODS}ns-{namespace}/"))
        };
        requests::open_watches(channel, vec![watch], &mut events).await?;
    }
    let pod_writes = Arc::new(AtomicUsize::new(0));
    let workers = channels
        .take(store.options.clients.get())
        .enumerate()
        .map(|(index, channel)| Controller {
            kv: requests::kv(channel),
            pods: Vec::new(),
            lease: Object::absent(&format!("/registry/leases/kube-node-lease/node-{index}")),
            pod_writes: pod_writes.clone(),
        });
    let meter = Meter::start(&store.servers)?;
    let latencies = drive(workers, store.length()).await?;
    events.take(pod_writes.load(Ordering::Relaxed)).await?;
    meter.stop(latencies)
}

struct Controller {
    kv: Kv,
    pods: Vec<Object>,
    lease: Object,
    pod_writes: Arc<AtomicUsize>,
}

struct Object {
    key: Bytes,
    mod_revision: i64,
}

impl Worker for Controller {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        if self.pods.is_empty() {
            return self.create_or_delete(number).await;
        }
        let any = rand::random_range(0..self.pods.len());
        // A stride instead of chance gives every run the same share of lists, which cost the most.
        match number * 383 % 1000 {
            0..150 => self.create_or_delete(number).await,
            150..450 => {
                self.pod_writes.fetch_add(1, Ordering::Relaxed);
                self.pods[any].put(&mut self.kv, POD_BYTES).await
            }
            450..950 => self.lease.put(&mut self.kv, LEASE_BYTES).await,
            950..998 => {
                let response = self.kv.range(requests::get(self.pods[any].key.clone())).await?;
                ensure!(response.get_ref().kvs.len() == 1, "a pod is missing");
                Ok(())
            }
            _ => self.list().await,
        }
    }
}

impl Controller {
    async fn create_or_delete(&mut self, number: usize) -> anyhow::Result<()> {
        self.pod_writes.fetch_add(1, Ordering::Relaxed);
        if self.pods.len() == MAX_PODS {
            let mut oldest = self.pods.remove(0);
            let delete = DeleteRangeRequest {
                key: oldest.key.clone(),
                ..DeleteRangeRequest::default()
            };
            return oldest
                .write(&mut self.kv, Request::RequestDeleteRange(delete))
                .await;
        }
        let mut pod = Object::absent(&format!("{PODS}ns-{}/pod-{number}", number % NAMESPACES));
        pod.put(&mut self.kv, POD_BYTES).await?;
        self.pods.push(pod);
        Ok(())
    }

    async fn list(&mut self) -> anyhow::Result<()> {
        let mut request = requests::first(PODS, PAGE);
        loop {
            let page = self.kv.range(request.clone()).await?.into_inner();
            if request.revision == 0 {
                request.revision = page.header.context("a response has no header")?.revision;
            }
            match page.kvs.last() {
                Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok(()),
            }
        }
    }
}

impl Object {
    /// Returns an object with a key that no earlier load has used.
    fn absent(name: &str) -> Self {
        Self {
            key: format!("{name}-{}", stamp()).into(),
            mod_revision: 0,
        }
    }

    async fn put(&mut self, kv: &mut Kv, value_bytes: usize) -> anyhow::Result<()> {
        let put = requests::put(self.key.clone(), value_bytes);
        self.write(kv, Request::RequestPut(put)).await
    }

    /// Writes on the condition that nobody else has.
    async fn write(&mut self, kv: &mut Kv, write: Request) -> anyhow::Result<()> {
        let unchanged = Compare {
            key: self.key.clone(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(self.mod_revision)),
            ..Compare::default()
        };
        let read = Request::RequestRange(requests::get(self.key.clone()));
        let request = TxnRequest {
            compare: vec![unchanged],
            success: vec![requests::operation(write)],
            failure: vec![requests::operation(read)],
        };
        let response = kv.txn(request).await?.into_inner();
        ensure!(response.succeeded, "{:?} has changed", self.key);
        self.mod_revision = response.header.context("a response has no header")?.revision;
        Ok(())
    }
}
