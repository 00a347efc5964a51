//! The owners that were deleted with `orphan` while a resource couldn't be listed.
//!
//! Such an owner may have dependents that still refer to it. Waiting for the resource would stop unrelated
//! deletions, and ignoring it would let those dependents be collected later, as upstream does. So a ConfigMap
//! keeps the owner's uid with the names of those resources, until they can be listed and have no such dependent.

use super::survey::Survey;
use controllers_runtime::action::{Action, Plan, Target};
use controllers_runtime::object::{MetaView, ResourceType, labels};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "trireme-orphaned-owners";
/// About 4,000 owners fit. Further orphaning deletions wait.
const MAX_BYTES: usize = 256 << 10;
/// How often the resources are listed again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The ConfigMap, if it exists.
#[derive(Default)]
pub struct OrphanedOwners(pub Option<ConfigMap>);

pub fn is_their_map(resource: &ResourceType, meta: &ObjectMeta) -> bool {
    meta.name() == NAME && meta.namespace() == NAMESPACE && *resource == ResourceType::for_kind::<ConfigMap>()
}

impl OrphanedOwners {
    /// Reads them from the API server. A cache might not have an owner yet that is already gone.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn read(client: &Client) -> Result<Self, kube::Error> {
        let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
        Ok(Self(maps.get_opt(NAME).await?))
    }

    pub fn contains(&self, uid: &str) -> bool {
        self.entries().any(|(owner, _)| owner == uid)
    }

    pub fn uids(&self) -> BTreeSet<String> {
        self.entries().map(|(uid, _)| uid.clone()).collect()
    }

    /// The resources that couldn't be listed for any of the owners.
    pub fn resources(&self) -> BTreeSet<String> {
        let names = self.entries().flat_map(|(_, names)| names.split(','));
        names.map(str::to_owned).collect()
    }

    /// The write that adds an owner, or `None` if there is no room.
    pub fn add(&self, uid: &str, unlisted: &BTreeSet<String>) -> Option<Action> {
        let names = unlisted.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let Some(map) = &self.0 else {
            return Some(Action::create(&ConfigMap {
                metadata: ObjectMeta {
                    name: Some(NAME.into()),
                    namespace: Some(NAMESPACE.into()),
                    ..ObjectMeta::default()
                },
                data: Some(labels([(uid, names.as_str())])),
                ..ConfigMap::default()
            }));
        };
        let size: usize = self.entries().map(|(uid, names)| uid.len() + names.len()).sum();
        // The patch has no resourceVersion, so that additions don't conflict with each other.
        (size < MAX_BYTES || self.contains(uid)).then(|| Action::Patch {
            target: Target::for_object(map),
            patch: json!({"metadata": {"uid": map.metadata.uid()}, "data": {uid: names}}),
            subresource: None,
        })
    }

    /// Removes the owners that are known to have no dependents, and the ConfigMap with the last of them.
    pub fn prune(&self, survey: &Survey) -> Plan {
        let Some(map) = &self.0 else {
            return Plan::nothing();
        };
        let references = survey.dependents.iter().flat_map(|item| item.meta.owners());
        let named: BTreeSet<&str> = references.map(|owner| owner.uid.as_str()).collect();
        let mut pruned = map.clone();
        let data = pruned.data.get_or_insert_default();
        data.retain(|uid, names| {
            named.contains(uid.as_str()) || names.split(',').any(|name| survey.lacks(name))
        });
        if data.is_empty() {
            return vec![Action::delete_seen(map)].into();
        }
        let mut plan = Plan::wait(RECHECK_INTERVAL);
        if pruned != *map {
            plan.push(Action::update(&pruned));
        }
        plan
    }

    fn entries(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().flat_map(|map| map.data.iter().flatten())
    }
}
