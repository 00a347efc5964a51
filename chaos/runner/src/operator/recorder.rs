//! Fills the [`History`] by watching each resource as an administrator, whose requests get no faults.

use anyhow::{Context as _, bail};
use chaos_engine::operator::{History, Trace, is_chatter};
use futures::{AsyncBufReadExt as _, TryStreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trireme_host::output::explain;
use trireme_host::requests;

const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The test ends without a verdict if it can't watch a resource for this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// For each resource that isn't being watched at the moment, the reason.
type Gaps = Arc<Mutex<BTreeMap<String, String>>>;

pub struct Recorder {
    client: kube::Client,
    history: Arc<Mutex<History>>,
    gaps: Gaps,
    /// The groups and resources that requests have named. Each new one repeats the discovery.
    named: RefCell<BTreeSet<(String, String)>>,
    watched: RefCell<BTreeSet<String>>,
    watches: RefCell<JoinSet<()>>,
}

impl Recorder {
    pub fn new(client: kube::Client) -> Self {
        Self {
            client,
            history: Arc::default(),
            gaps: Gaps::default(),
            named: RefCell::default(),
            watched: RefCell::default(),
            watches: RefCell::default(),
        }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Waits until the history follows the built-in resources, and the API groups that a trace names.
    /// A cluster may have hundreds of other groups.
    pub async fn follow(&self, trace: &Trace) -> anyhow::Result<()> {
        let known = self.named.borrow().len();
        let requests = trace.entries.iter().map(|entry| &entry.request);
        let named = requests.map(|request| (request.group.clone(), request.resource.clone()));
        self.named.borrow_mut().extend(named.chain([Default::default()]));
        if self.named.borrow().len() > known {
            for root in ["/api", "/apis"] {
                self.discover(root)
                    .await
                    .context("failed to discover the cluster's resources")?;
            }
        }
        let is_whole = || {
            let gaps = self.gaps.lock();
            let first = gaps.first_key_value();
            first.map_or(Ok(()), |(resource, reason)| Err(format!("{resource}: {reason}")))
        };
        let whole = requests::wait_for(PATIENCE, || async { Ok(is_whole()) }).await;
        whole.context("failed to watch the cluster's objects")
    }

    async fn discover(&self, root: &str) -> anyhow::Result<()> {
        let request = http::Request::get(root)
            .header(http::header::ACCEPT, DISCOVERY)
            .body(Vec::new())?;
        let groups: Value = requests::with_retries(|| self.client.request(request.clone())).await?;
        for group in items(&groups["items"]) {
            let name = group["metadata"]["name"].as_str().unwrap_or_default();
            let is_built_in = !name.contains('.') || name.ends_with(".k8s.io");
            if !is_built_in && !self.named.borrow().iter().any(|(named, _)| named == name) {
                continue;
            }
            // The preferred version comes first.
            for version in items(&group["versions"]) {
                let parts = [root, name, version["version"].as_str().unwrap_or_default()];
                let base = parts
                    .into_iter()
                    .filter(|part| !part.is_empty())
                    .collect::<Vec<_>>()
                    .join("/");
                let resources = items(&version["resources"]).iter();
                for resource in
                    resources.filter(|resource| items(&resource["verbs"]).contains(&"watch".into()))
                {
                    let plural = resource["resource"].as_str().unwrap_or_default();
                    let resource = format!("{plural}.{name}").trim_end_matches('.').to_owned();
                    self.watch(resource, format!("{base}/{plural}"));
                }
            }
        }
        Ok(())
    }

    fn watch(&self, resource: String, path: String) {
        if is_chatter(&resource) || !self.watched.borrow_mut().insert(resource.clone()) {
            return;
        }
        self.gaps
            .lock()
            .insert(resource.clone(), "the list hasn't arrived".to_owned());
        let watch = Watch {
            client: self.client.clone(),
            history: Arc::clone(&self.history),
            gaps: Arc::clone(&self.gaps),
            resource,
            path,
        };
        self.watches.borrow_mut().spawn(watch.run());
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

struct Watch {
    client: kube::Client,
    history: Arc<Mutex<History>>,
    gaps: Gaps,
    resource: String,
    path: String,
}

impl Watch {
    async fn run(self) {
        loop {
            match self.follow().await {
                // Its CRD has been deleted.
                Err(error) if requests::is_status(&error, 404) => {
                    self.history.lock().list(&self.resource, Vec::new());
                    self.gaps.lock().remove(&self.resource);
                }
                ended => {
                    let reason =
                        ended.map_or_else(|error| explain(&error), |()| "the watch has ended".to_owned());
                    self.gaps.lock().insert(self.resource.clone(), reason);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Lists the resource, and takes its changes until the watch ends.
    async fn follow(&self) -> anyhow::Result<()> {
        let get = |path: &str| http::Request::get(path).body(Vec::new());
        let request = get(&self.path)?;
        let mut list: Value = requests::with_retries(|| self.client.request(request.clone())).await?;
        let revision = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let request = get(&format!("{}?watch=true&resourceVersion={revision}", self.path))?;
        let objects = list["items"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default();
        self.history
            .lock()
            .list(&self.resource, objects.into_iter().map(untyped).collect());
        let mut lines = requests::bounded(self.client.request_stream(request))
            .await?
            .lines();
        self.gaps.lock().remove(&self.resource);
        while let Some(line) = lines.try_next().await? {
            let mut event: Value = serde_json::from_str(&line)?;
            let object = untyped(event["object"].take());
            match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => self.history.lock().put(&self.resource, object),
                Some("DELETED") => self.history.lock().delete(&self.resource, &object),
                _ => bail!("the watch has failed: {}", object["message"]),
            }
        }
        Ok(())
    }
}

/// An event has the kind of its object, but the item of a list may not.
fn untyped(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| name != "kind" && name != "apiVersion");
    }
    object
}
