//! Lists the dependents of owners from the API server. A dependent that a watch hasn't delivered yet would
//! otherwise be collected once its orphaning owner is gone. Upstream trusts its watches here.
//!
//! Resources are named as in quotas: `deployments.apps`. All those of a group are `*.apps`.

use super::counts::{group_of, name_of};
use super::monitor::is_collected;
use super::plan::Item;
use crate::discovery::{Discovered, discover, list_metadata};
use controllers_runtime::object::MetaView;
use futures::stream::{self, StreamExt as _};
use kube::Client;
use kubeclient::error_message;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many resources are listed concurrently.
const CONCURRENT_LISTS: usize = 16;
/// These groups store no objects, and their servers are often down.
const METRICS_GROUPS: [&str; 3] = [
    "metrics.k8s.io",
    "custom.metrics.k8s.io",
    "external.metrics.k8s.io",
];

#[derive(Default)]
pub struct Survey {
    pub dependents: Vec<Item>,
    /// The resources that couldn't be listed.
    pub unlisted: BTreeSet<String>,
}

pub enum Scope<'a> {
    /// All resources in this namespace, or in the whole cluster if it is empty.
    Namespace(&'a str),
    /// These resources in the whole cluster.
    Resources(&'a BTreeSet<String>),
}

impl Survey {
    /// Finds the dependents of the owners with these uids. A resource that fails doesn't stop the others.
    ///
    /// # Errors
    /// Fails if discovery fails as a whole.
    pub async fn take(
        client: &Client,
        owners: &BTreeSet<String>,
        scope: Scope<'_>,
    ) -> Result<Self, kube::Error> {
        // The periodic discovery may not know a new CRD yet.
        let resources = discover(client).await?;
        let mut survey = Self::default();
        for group in resources.failed_groups() {
            if !METRICS_GROUPS.contains(&group) {
                survey.unlisted.insert(format!("*.{group}"));
            }
        }
        let mut wanted = resources.all;
        wanted.retain(is_collected);
        let namespace = match scope {
            Scope::Namespace(namespace) => {
                wanted.retain(|found| found.namespaced || namespace.is_empty());
                namespace
            }
            Scope::Resources(names) => {
                wanted.retain(|found| overlaps(names, &name_of(&found.resource)));
                ""
            }
        };
        let parts: Vec<Self> = stream::iter(wanted)
            .map(|found| Self::for_resource(client, owners, namespace, found))
            .buffered(CONCURRENT_LISTS)
            .collect()
            .await;
        for part in parts {
            survey.dependents.extend(part.dependents);
            survey.unlisted.extend(part.unlisted);
        }
        Ok(survey)
    }

    async fn for_resource(
        client: &Client,
        owners: &BTreeSet<String>,
        namespace: &str,
        found: Discovered,
    ) -> Self {
        let resource = Arc::new(found.resource.clone());
        let listed = list_metadata(client, &found, namespace, |object| {
            let is_dependent = object
                .metadata
                .owners()
                .iter()
                .any(|owner| owners.contains(&owner.uid));
            is_dependent.then(|| Item {
                resource: Arc::clone(&resource),
                meta: Arc::new(object).into(),
            })
        })
        .await;
        let mut survey = Self::default();
        match listed {
            Ok(dependents) => survey.dependents = dependents,
            Err(error) => {
                let name = name_of(&resource);
                let error = error_message(&error);
                tracing::debug!(
                    resource = name,
                    error,
                    "failed to list the dependents in a resource"
                );
                survey.unlisted.insert(name);
            }
        }
        survey
    }

    /// Whether dependents in the resources with this name may be missing.
    pub fn lacks(&self, name: &str) -> bool {
        overlaps(&self.unlisted, name)
    }
}

fn overlaps(names: &BTreeSet<String>, name: &str) -> bool {
    names.iter().any(|other| {
        let has_wildcard = name.starts_with('*') || other.starts_with('*');
        other == name || (has_wildcard && group_of(other) == group_of(name))
    })
}
