//! Reads the store's history from each of its members.

use super::history::{History, INITIAL};
use crate::cluster::{Channel, Cluster, Connector};
use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use chaos_engine::Journal;
use futures::StreamExt as _;
use parking_lot::Mutex;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use trireme_host::output::explain;
use trireme_host::requests;

/// The test writes all the time, so a watch that is silent for this long is opened again.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const PAGE: i64 = 500;
/// As a key and as the end of its range, this stands for all keys.
const EVERYTHING: Bytes = Bytes::from_static(&[0]);

pub struct Recorder {
    members: Connector<Channel>,
    endpoints: Vec<String>,
    history: Arc<Mutex<History>>,
    watches: JoinSet<()>,
}

impl Recorder {
    pub async fn start(cluster: &dyn Cluster, history: History, journal: &Journal) -> anyhow::Result<Self> {
        let hosts = &cluster.inventory().hosts;
        let machines: Vec<_> = hosts.iter().filter(|host| host.store.is_some()).collect();
        let mut recorder = Self {
            members: cluster.store()?,
            endpoints: hosts.iter().filter_map(|host| host.store.clone()).collect(),
            history: Arc::new(Mutex::new(history)),
            watches: JoinSet::new(),
        };
        let revision = recorder.revision().await?;
        recorder.history.lock().begin_at(revision);
        for prefix in INITIAL {
            recorder.load(prefix, revision).await?;
        }
        for (machine, endpoint) in machines.iter().zip(recorder.endpoints.clone()) {
            let members = Arc::clone(&recorder.members);
            let history = Arc::clone(&recorder.history);
            let journal = journal.clone();
            let name = machine.name.clone();
            recorder.watches.spawn(async move {
                let mut next = revision + 1;
                loop {
                    let _member_is_away =
                        follow(&members, &name, &endpoint, &mut next, &history, &journal).await;
                    sleep(RETRY_DELAY).await;
                }
            });
        }
        Ok(recorder)
    }

    /// Waits until the history has all that the store has now, and returns it.
    pub async fn finish(&mut self, time_limit: Duration) -> anyhow::Result<History> {
        let last = requests::wait_for(time_limit, || async {
            Ok(self.revision().await.map_err(|error| explain(&error)))
        });
        let last = last.await.context("failed to read the store")?;
        let has_all = || {
            (self.history.lock().last >= last)
                .then_some(())
                .ok_or_else(|| format!("no member has sent revision {last}"))
        };
        requests::wait_for(time_limit, || async { Ok(has_all()) }).await?;
        self.watches.shutdown().await;
        let history = std::mem::take(&mut *self.history.lock());
        match &history.unreadable {
            Some(key) => bail!("{key} is encrypted or damaged"),
            None => Ok(history),
        }
    }

    async fn revision(&self) -> anyhow::Result<i64> {
        let response = self
            .range(RangeRequest {
                key: EVERYTHING,
                ..RangeRequest::default()
            })
            .await?;
        Ok(response.header.context("the response has no header")?.revision)
    }

    /// Reads the objects whose keys begin with `prefix`, which ends with a slash.
    async fn load(&self, prefix: &str, revision: i64) -> anyhow::Result<()> {
        let mut request = RangeRequest {
            key: prefix.to_owned().into(),
            range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
            limit: PAGE,
            revision,
            ..RangeRequest::default()
        };
        loop {
            let page = self.range(request.clone()).await?;
            page.kvs
                .iter()
                .for_each(|stored| self.history.lock().load(stored));
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok(()),
            }
        }
    }

    async fn range(&self, request: RangeRequest) -> anyhow::Result<RangeResponse> {
        let mut failure = anyhow!("the store has no member");
        for endpoint in &self.endpoints {
            let mut client = KvClient::new((self.members)(endpoint)).max_decoding_message_size(usize::MAX);
            match timeout(WATCH_IDLE_TIMEOUT, client.range(request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => failure = anyhow!("{endpoint}: {}", status.message()),
                Err(_) => failure = anyhow!("{endpoint} doesn't answer"),
            }
        }
        Err(failure)
    }
}

/// Watches one member from the revision `next` on, until that fails.
async fn follow(
    members: &Connector<Channel>,
    name: &str,
    endpoint: &str,
    next: &mut i64,
    history: &Mutex<History>,
    journal: &Journal,
) -> anyhow::Result<()> {
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: EVERYTHING,
            range_end: EVERYTHING,
            start_revision: *next,
            ..WatchCreateRequest::default()
        })),
    };
    let mut client = WatchClient::new(members(endpoint)).max_decoding_message_size(usize::MAX);
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let mut responses = timeout(WATCH_IDLE_TIMEOUT, client.watch(requests))
        .await??
        .into_inner();
    while let Some(response) = timeout(WATCH_IDLE_TIMEOUT, responses.message()).await?? {
        let mut history = history.lock();
        if response.canceled {
            // The member has compacted what it had missed. Others have sent that.
            *next = history.last + 1;
            break;
        }
        let revision =
            |event: &proto::mvccpb::Event| event.kv.as_ref().map_or(0, |stored| stored.mod_revision);
        for events in response
            .events
            .chunk_by(|this, that| revision(this) == revision(that))
        {
            *next = revision(&events[0]) + 1;
            let observed = history.add(name, *next - 1, journal.now(), events);
            observed.into_iter().for_each(|what| journal.observe(what));
        }
    }
    Ok(())
}
