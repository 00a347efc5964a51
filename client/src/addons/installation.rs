//! Writes, observes and deletes the objects of one add-on in a cluster.
//!
//! An object belongs to the add-on if the manifest names it and it has the add-on's label.
//! No other is written, except for the Service of the built-in DNS, which an add-on may take over.

use super::catalog::Addon;
use super::cluster_dns::ClusterDns;
use super::images::Images;
use super::manifest::{ADDON_LABEL, CLAIM, DEFAULT_CLASS, INGRESS_CLASS, Manifest, NAMESPACE, Object};
use super::readiness::{Observed, Obstacle, Working};
use crate::diagnosis;
use anyhow::{Context as _, bail};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::IngressClass;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions};
use kube::{Resource, ResourceExt as _};
use kuberules::built_in::DNS_MARK;
use nodeagent_server::SIMULATED_LABEL;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::time::Duration;
use tokio::time::Instant;
use trireme_host::output::explain;
use trireme_host::requests as api;

const FIELD_MANAGER: &str = "trireme-addons";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a wait tells what it waits for, if that has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

pub struct Installation {
    pub addon: &'static Addon,
    client: kube::Client,
    manifest: Manifest,
}

impl Installation {
    pub fn new(client: &kube::Client, addon: &'static Addon) -> anyhow::Result<Self> {
        Ok(Self {
            addon,
            client: client.clone(),
            manifest: Manifest::new(addon)?,
        })
    }

    /// The add-on's public images.
    pub fn images(&self) -> Vec<String> {
        self.manifest.images()
    }

    /// Creates or updates all objects by server-side apply. Writes nothing if one of their names is taken.
    pub async fn apply(&self, images: &Images) -> anyhow::Result<()> {
        let name = self.addon.name;
        let mut manifest = self.manifest.clone();
        manifest.replace_images(images);
        if let Some(other) = self.other_default_class().await? {
            println!("IngressClass `{other}` stays the default");
            manifest.give_up_default_class();
        }
        if manifest.objects.iter().any(Object::is_dns_service) {
            let dns = ClusterDns::find(&self.client, &self.observe().await?.nodes).await;
            manifest.set_cluster_dns(&dns.context("failed to find the cluster's DNS address and domain")?);
        }
        let mut writes = Vec::new();
        for object in &manifest.objects {
            match self.find(object).await? {
                Some(found) if found.metadata.deletion_timestamp.is_some() => {
                    bail!("{object} is being deleted; enable `{name}` when it is gone")
                }
                // A claim is used as it is, because users may choose its class and size.
                Some(_) if object.is(CLAIM) => {}
                Some(found) if object.is_dns_service() && is_built_in_dns(&found) => writes.push(object),
                Some(found) if !self.owns(&found) => {
                    bail!("{object} exists and isn't part of add-on `{name}`; remove it first")
                }
                _ => writes.push(object),
            }
        }
        let parameters = PatchParams::apply(FIELD_MANAGER).force().validation_strict();
        for object in writes {
            let objects = self.api(object);
            let patch = Patch::Apply(object.whole()?);
            api::with_retries(|| objects.patch(object.name(), &parameters, &patch))
                .await
                .with_context(|| format!("failed to apply {object}"))?;
        }
        println!("add-on `{name}` is installed");
        Ok(())
    }

    /// Whether all objects exist, apart from policies.
    /// An upgrade doesn't change an installed add-on, which may therefore lack some of those.
    pub async fn is_complete(&self) -> anyhow::Result<bool> {
        for object in self.manifest.objects.iter().filter(|object| !object.is_policy()) {
            let found = self.find(object).await?;
            if !found.is_some_and(|found| object.is(CLAIM) || self.owns(&found)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether one of the add-on's workloads exists.
    pub async fn is_installed(&self) -> anyhow::Result<bool> {
        let observed = self.observe().await?;
        Ok(!observed.deployments.is_empty() || !observed.daemon_sets.is_empty())
    }

    /// The state and the images for `trireme addons list`. A disabled add-on has its public images.
    pub async fn state(&self) -> anyhow::Result<(&'static str, Vec<String>)> {
        let observed = self.observe().await?;
        if observed.deployments.is_empty() && observed.daemon_sets.is_empty() {
            return Ok(("disabled", self.images()));
        }
        let state = if self.verdict(&observed).is_ok() {
            "enabled"
        } else {
            "not ready"
        };
        Ok((state, observed.images()))
    }

    /// Waits until the add-on works. An API server that fails for a moment doesn't end the wait.
    ///
    /// # Errors
    /// When the time is up. The error names the obstacle.
    pub async fn wait(&self, time_limit: Duration) -> anyhow::Result<Working> {
        let start = Instant::now();
        let mut next_report = REPORT_INTERVAL;
        let mut reported = String::new();
        loop {
            let obstacle = match self.observe().await.map(|observed| self.verdict(&observed)) {
                Ok(Ok(working)) => return Ok(working),
                Ok(Err(obstacle)) => obstacle,
                Err(error) => Obstacle::plain(explain(&error)),
            };
            if start.elapsed() >= time_limit {
                let why = self.describe(obstacle).await;
                bail!("timed out after {} s: {why}", time_limit.as_secs());
            }
            if start.elapsed() >= next_report {
                next_report += REPORT_INTERVAL;
                let why = self.describe(obstacle).await;
                if why != reported {
                    println!("waiting for `{}`: {why}", self.addon.name);
                    reported = why;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes the add-on's objects and waits until they are gone. Returns a note on each object that stays.
    pub async fn remove(&self, delete_data: bool, time_limit: Duration) -> anyhow::Result<Vec<String>> {
        let mut doomed = Vec::new();
        let mut notes = Vec::new();
        for object in self.manifest.objects.iter().rev() {
            match self.find(object).await? {
                None => {}
                Some(found) if !self.owns(&found) => {
                    notes.push(format!("{object} stays, because the add-on didn't create it"));
                }
                Some(_) if object.is(CLAIM) && !delete_data => notes.push(format!(
                    "its data stays in {object} of namespace {NAMESPACE}; `enable` uses it again, and \
                     `disable --delete-data` deletes it"
                )),
                Some(found) => doomed.push((object, found.metadata.uid)),
            }
        }
        // The pods end first, so that their NetworkPolicies protect them to the end.
        let (workloads, others): (Vec<_>, Vec<_>) = doomed
            .into_iter()
            .partition(|(object, _)| object.template.is_some());
        self.delete(&workloads, time_limit).await?;
        api::wait_for(time_limit, || async {
            let observed = self.observe().await?;
            let left = observed.reachable_pods().next().map(Pod::name_any);
            Ok(left.map_or(Ok(()), |pod| Err(format!("pod `{pod}` hasn't ended"))))
        })
        .await?;
        self.delete(&others, time_limit).await?;
        Ok(notes)
    }

    /// Deletes the objects with these UIDs, and waits for their finalizers.
    async fn delete(
        &self,
        objects: &[(&Object, Option<String>)],
        time_limit: Duration,
    ) -> anyhow::Result<()> {
        for (object, uid) in objects {
            let parameters = DeleteParams::background().preconditions(Preconditions {
                uid: uid.clone(),
                resource_version: None,
            });
            let kind_api = self.api(object);
            match api::with_retries(|| kind_api.delete(object.name(), &parameters)).await {
                Err(error) if !api::is_status(&error, 404) => {
                    return Err(error.context(format!("failed to delete {object}")));
                }
                _ => {}
            }
        }
        for (object, uid) in objects {
            api::wait_for(time_limit, || async {
                Ok(match self.find(object).await? {
                    Some(found) if found.metadata.uid == *uid => {
                        Err(format!("{object} waits for {}", found.finalizers().join(", ")))
                    }
                    _ => Ok(()),
                })
            })
            .await?;
        }
        Ok(())
    }

    fn verdict(&self, observed: &Observed) -> Result<Working, Obstacle> {
        let objects = self.manifest.objects.iter();
        let workloads = objects.filter(|object| object.template.is_some()).count();
        if observed.deployments.len() + observed.daemon_sets.len() < workloads {
            let text = "a Deployment or DaemonSet of the add-on has been deleted";
            return Err(Obstacle::plain(text.to_owned()));
        }
        observed.verdict()
    }

    async fn observe(&self) -> anyhow::Result<Observed> {
        let pods = self.namespaced::<Pod>();
        let nodes = Api::<Node>::all(self.client.clone());
        let own = ListParams::default().labels(&format!("{ADDON_LABEL}={}", self.addon.name));
        let real = ListParams::default().labels(&format!("kubernetes.io/os=linux,!{SIMULATED_LABEL}"));
        Ok(Observed {
            deployments: self.existing().await?,
            daemon_sets: self.existing().await?,
            services: self.existing().await?,
            pods: api::bounded(pods.list(&own)).await?.items,
            nodes: api::bounded(nodes.list(&real)).await?.items,
        })
    }

    /// The manifest's objects of one kind, as they are in the cluster.
    async fn existing<K>(&self) -> anyhow::Result<Vec<K>>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let kind_api = self.namespaced::<K>();
        let mut existing = Vec::new();
        for object in &self.manifest.objects {
            if object.is(&K::kind(&())) {
                let found = api::bounded(kind_api.get_opt(object.name())).await?;
                existing.extend(found.filter(|found| self.owns(found)));
            }
        }
        Ok(existing)
    }

    /// Adds the diagnosis to an obstacle, if the API server gives one.
    async fn describe(&self, obstacle: Obstacle) -> String {
        let Some(query) = &obstacle.query else {
            return obstacle.text;
        };
        let report = diagnosis::fetch(&self.client, query).await;
        obstacle.explain(report.unwrap_or_default().problems.first())
    }

    /// The name of a default IngressClass that would compete with this add-on's.
    async fn other_default_class(&self) -> anyhow::Result<Option<String>> {
        if !self
            .manifest
            .objects
            .iter()
            .any(|object| object.is(INGRESS_CLASS))
        {
            return Ok(None);
        }
        let classes = Api::<IngressClass>::all(self.client.clone());
        let all = ListParams::default();
        let classes = api::with_retries(|| classes.list(&all)).await;
        let classes = classes.context("failed to list the IngressClasses")?.items;
        let other = classes.iter().find(|class| {
            !self.owns(*class)
                && class
                    .annotations()
                    .get(DEFAULT_CLASS)
                    .is_some_and(|value| value == "true")
        });
        Ok(other.map(IngressClass::name_any))
    }

    async fn find(&self, object: &Object) -> anyhow::Result<Option<DynamicObject>> {
        let kind_api = self.api(object);
        let found = api::with_retries(|| kind_api.get_opt(object.name())).await;
        found.with_context(|| format!("failed to read {object}"))
    }

    fn owns(&self, found: &impl Resource) -> bool {
        found
            .labels()
            .get(ADDON_LABEL)
            .is_some_and(|name| name == self.addon.name)
    }

    fn api(&self, object: &Object) -> Api<DynamicObject> {
        match object.namespace() {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &object.resource),
            None => Api::all_with(self.client.clone(), &object.resource),
        }
    }

    fn namespaced<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }
}

fn is_built_in_dns(service: &DynamicObject) -> bool {
    let (label, value) = DNS_MARK;
    service.labels().get(label).is_some_and(|found| found == value)
}
