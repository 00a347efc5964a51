//! Finds the workload of a pod and its desired replica count.
//! Source: `getExpectedScale` and its finders (1.36).

use crate::discovery::group_of_version;
use crate::garbage_collector::Monitor;
use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::path_segment::{InvalidName, valid_name};
use controllers_runtime::runner::{Cache, Informers};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v1 as autoscaling;
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubeclient::error_message;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The desired replica count of the workload with this uid.
#[derive(Clone, Debug)]
pub struct Scale {
    pub uid: String,
    pub replicas: i32,
}

#[derive(Debug, thiserror::Error)]
pub enum ScaleError {
    #[error("found no controllers for pod \"{0}\"")]
    NoController(String),
    #[error("no matches for kind \"{kind}\" in version \"{version}\"")]
    UnknownKind { kind: String, version: String },
    #[error("{0} does not implement the scale subresource")]
    NotScalable(String),
    #[error("{}", error_message(.0))]
    Request(#[from] kube::Error),
    #[error(transparent)]
    InvalidName(#[from] InvalidName),
}

pub struct Workloads {
    pub replica_sets: Cache<ReplicaSet>,
    pub deployments: Cache<Deployment>,
    pub stateful_sets: Cache<StatefulSet>,
    pub replication_controllers: Cache<ReplicationController>,
    /// Provides discovery data, to map other kinds to their resources.
    monitor: Arc<Monitor>,
}

impl Workloads {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        Self {
            replica_sets: informers.cache(),
            deployments: informers.cache(),
            stateful_sets: informers.cache(),
            replication_controllers: informers.cache(),
            monitor: Arc::clone(monitor),
        }
    }

    /// The scale of each controller of these pods.
    ///
    /// # Errors
    /// Fails if a controller is gone, has no scale or can't be read.
    pub async fn scales(&self, pods: &[Arc<Pod>], client: &kube::Client) -> Result<Vec<Scale>, ScaleError> {
        let mut seen = BTreeSet::new();
        let mut scales = Vec::new();
        for pod in pods {
            let meta = &pod.metadata;
            if let Some(owner) = meta.controller()
                && seen.insert(&owner.uid)
            {
                let scale = self.scale(meta.namespace(), owner, client).await?;
                scales.push(scale.ok_or_else(|| ScaleError::NoController(meta.name().to_owned()))?);
            }
        }
        Ok(scales)
    }

    /// The scale of `owner`, or of the Deployment that controls it. `None` if that is gone.
    async fn scale(
        &self,
        namespace: &str,
        owner: &OwnerReference,
        client: &kube::Client,
    ) -> Result<Option<Scale>, ScaleError> {
        let group = group_of_version(&owner.api_version);
        let known = match (group, owner.kind.as_str()) {
            ("apps" | "extensions", "ReplicaSet") => {
                cached(&self.replica_sets, namespace, owner).map(|set| {
                    let parent = set
                        .metadata
                        .controller()
                        .filter(|parent| parent.kind == "Deployment");
                    match parent.and_then(|parent| cached(&self.deployments, namespace, parent)) {
                        Some(parent) => scale(
                            parent.as_ref(),
                            parent.spec.as_ref().and_then(|spec| spec.replicas),
                        ),
                        None => scale(set.as_ref(), set.spec.as_ref().and_then(|spec| spec.replicas)),
                    }
                })
            }
            ("apps", "StatefulSet") => cached(&self.stateful_sets, namespace, owner)
                .map(|set| scale(set.as_ref(), set.spec.as_ref().and_then(|spec| spec.replicas))),
            ("", "ReplicationController") => cached(&self.replication_controllers, namespace, owner)
                .map(|set| scale(set.as_ref(), set.spec.as_ref().and_then(|spec| spec.replicas))),
            _ => None,
        };
        if known.is_some() {
            return Ok(known);
        }
        // The kind has no cache, or its cache lags behind that of the pods.
        self.read_subresource(namespace, group, owner, client).await
    }

    async fn read_subresource(
        &self,
        namespace: &str,
        group: &str,
        owner: &OwnerReference,
        client: &kube::Client,
    ) -> Result<Option<Scale>, ScaleError> {
        let found = self
            .monitor
            .resource_of(group, &owner.kind)
            .await?
            .ok_or_else(|| ScaleError::UnknownKind {
                kind: owner.kind.clone(),
                version: owner.api_version.clone(),
            })?;
        if !found.has_scale {
            let name = format!("{}.{group}", found.resource.plural);
            return Err(ScaleError::NotScalable(name.trim_end_matches('.').to_owned()));
        }
        let name = valid_name(&owner.name)?;
        let request = found.resource.requests(namespace).get_subresource("scale", name);
        match client
            .request::<autoscaling::Scale>(request.map_err(kube::Error::BuildRequest)?)
            .await
        {
            Ok(read) => Ok((read.metadata.uid() == owner.uid).then(|| Scale {
                uid: owner.uid.clone(),
                replicas: read.spec.and_then(|spec| spec.replicas).unwrap_or(0),
            })),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn cached<K: Object>(cache: &Cache<K>, namespace: &str, owner: &OwnerReference) -> Option<Arc<K>> {
    let object = cache.get(&Key::new(namespace, &owner.name));
    object.filter(|object| object.meta().uid() == owner.uid)
}

fn scale<K: Object>(workload: &K, replicas: Option<i32>) -> Scale {
    Scale {
        uid: workload.meta().uid().to_owned(),
        replicas: replicas.unwrap_or(1),
    }
}
