//! Writes through the API during a run, and checks afterwards that every acknowledged write is there.
//!
//! Each write adds a key to a ConfigMap, and no key is written twice.
//! So a later write can't hide the loss of an earlier one.

use super::namespaces;
use crate::cluster::{Access, Cluster};
use anyhow::bail;
use chaos_engine::{Durability, Journal, LostWrite, SeriesId, Source};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trireme_host::output::explain;
use trireme_host::requests;

/// The label that marks the namespaces of chaos runs.
pub const LABEL: &str = "trireme.io/chaos-test";
/// The pause of each writer between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const KEYS_PER_MAP: u64 = 100;
const MAPS_PER_PAGE: u32 = 200;

/// The name of a ConfigMap, and a key in it.
type Key = (String, String);

/// The state that all writers share. Cheap to clone.
#[derive(Clone)]
pub struct Writes {
    access: Arc<Access>,
    namespace: String,
    /// The address that each writer uses. The first is the cluster's API endpoint.
    /// If there are several servers, their addresses follow.
    addresses: Vec<String>,
    /// The acknowledged writes, each with the time of its response.
    acknowledged: Arc<Mutex<BTreeMap<Key, Duration>>>,
}

impl Writes {
    /// Creates a namespace, and deletes those that earlier runs have left.
    pub async fn prepare(cluster: &dyn Cluster) -> anyhow::Result<Self> {
        let access = cluster.access()?;
        namespaces::delete_all(&access.client, LABEL).await?;
        let namespace = namespaces::create(&access.client, LABEL).await?;
        let hosts = &cluster.inventory().hosts;
        let servers: Vec<_> = hosts.iter().filter_map(|host| host.api.clone()).collect();
        let servers = servers.iter().filter(|_| servers.len() > 1).cloned();
        Ok(Self {
            namespace,
            addresses: [access.server.clone()].into_iter().chain(servers).collect(),
            access: Arc::new(access),
            acknowledged: Arc::default(),
        })
    }

    /// Starts the writers. Writes to the cluster's API endpoint are also evaluated separately, because
    /// `kubectl` uses only that address.
    pub fn start(&self, journal: &Journal, observers: &mut JoinSet<()>) {
        let all = journal.add_series("writes", Source::Writes);
        for writer in 0..self.addresses.len() {
            let mut series = vec![all];
            if writer == 0 && self.addresses.len() > 1 {
                series.push(journal.add_series("writes at the API's address", Source::Writes));
            }
            observers.spawn(self.clone().write(writer, journal.clone(), series));
        }
    }

    async fn write(self, writer: usize, journal: Journal, series: Vec<SeriesId>) {
        let mut connection = None;
        for number in 0..u64::MAX {
            let key = (
                format!("writer-{writer}-{}", number / KEYS_PER_MAP),
                number.to_string(),
            );
            let from = journal.now();
            let written = async {
                let maps = connection
                    .take()
                    .map_or_else(|| self.maps(&self.addresses[writer]), Ok)?;
                requests::bounded(put(&maps, &key.0, &key.1)).await?;
                // Reuse the connection only after a success.
                // After a failure, reconnect, as a new `kubectl` process would.
                connection = Some(maps);
                anyhow::Ok(())
            };
            let error = written.await.err().map(|error| explain(&error));
            if error.is_none() {
                let mut acknowledged = self.acknowledged.lock();
                acknowledged.insert(key, journal.now());
            }
            for series in &series {
                journal.note(*series, from, error.clone());
            }
            sleep(WRITE_INTERVAL).await;
        }
    }

    /// Checks that every acknowledged write can be read at the API endpoint, and from each server if
    /// `everywhere` is set.
    pub async fn verify(&self, everywhere: bool, time_limit: Duration) -> Durability {
        let acknowledged = self.acknowledged.lock().clone();
        let mut lost = Vec::new();
        for address in self
            .addresses
            .iter()
            .take(if everywhere { usize::MAX } else { 1 })
        {
            let read = || async { Ok(self.read(address).await.map_err(|error| explain(&error))) };
            lost = match requests::wait_for(time_limit, read).await {
                Ok(stored) => missing(&acknowledged, &stored),
                Err(error) => return Durability::Unchecked(format!("failed to read at {address}: {error}")),
            };
            if !lost.is_empty() {
                break;
            }
        }
        Durability::Checked {
            acknowledged: acknowledged.len(),
            lost,
        }
    }

    /// Deletes the namespace. If writes were lost or not checked, keeps it for inspection and
    /// returns an error.
    pub async fn clean_up(&self, durability: &Durability) -> anyhow::Result<()> {
        let namespace = &self.namespace;
        if !matches!(durability, Durability::Checked { lost, .. } if lost.is_empty()) {
            bail!("the test namespace {namespace} is kept for inspection; the next run deletes it");
        }
        namespaces::delete(&self.access.client_of(&self.addresses[0])?, namespace).await
    }

    async fn read(&self, address: &str) -> anyhow::Result<BTreeSet<Key>> {
        let maps = self.maps(address)?;
        let mut stored = BTreeSet::new();
        let mut page = ListParams::default().limit(MAPS_PER_PAGE);
        loop {
            let list = requests::bounded(maps.list(&page)).await?;
            for map in &list.items {
                let intact = map.data.iter().flatten().filter(|(key, value)| key == value);
                stored.extend(intact.map(|(key, _)| (map.name_any(), key.clone())));
            }
            page.continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
            if page.continue_token.is_none() {
                return Ok(stored);
            }
        }
    }

    fn maps(&self, address: &str) -> anyhow::Result<Api<ConfigMap>> {
        Ok(Api::namespaced(self.access.client_of(address)?, &self.namespace))
    }
}

async fn put(maps: &Api<ConfigMap>, name: &str, key: &str) -> kube::Result<ConfigMap> {
    let patch = Patch::Merge(json!({"data": {key: key}}));
    match maps.patch(name, &PatchParams::default(), &patch).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let map = ConfigMap {
                metadata: ObjectMeta {
                    name: Some(name.to_owned()),
                    ..ObjectMeta::default()
                },
                data: Some([(key.to_owned(), key.to_owned())].into()),
                ..ConfigMap::default()
            };
            maps.create(&PostParams::default(), &map).await
        }
        patched => patched,
    }
}

fn missing(acknowledged: &BTreeMap<Key, Duration>, stored: &BTreeSet<Key>) -> Vec<LostWrite> {
    let lost = acknowledged.iter().filter(|(key, _)| !stored.contains(*key));
    lost.map(|((map, key), at)| LostWrite {
        name: format!("key {key} of ConfigMap {map}"),
        acknowledged_at: *at,
    })
    .collect()
}
