//! ConfigMaps, Secrets and other objects to which pods refer.
//!
//! The Node authorizer only lets an agent read the objects of its own pods, one by one.
//! ConfigMaps and Secrets can also be watched by name, and the others can't.

mod by_name;

use crate::connections::Connections;
use by_name::{ByName, Pinned};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret, ServiceAccount,
};
use kube::Client;
use kube::api::{Api, PostParams};
use nodeagent_core::{PodModel, volume_references};
use std::sync::Arc;
use support::Env;

pub struct Objects {
    client: Client,
    config_maps: ByName<ConfigMap>,
    secrets: ByName<Secret>,
}

/// Keeps the ConfigMaps and Secrets of one pod's volumes up to date, until dropped.
#[derive(Default)]
pub struct Pins {
    config_maps: Vec<Arc<Pinned<ConfigMap>>>,
    secrets: Vec<Arc<Pinned<Secret>>>,
}

impl Objects {
    pub fn new(connections: &Arc<Connections>, env: &Env) -> Self {
        Self {
            client: connections.client(),
            config_maps: ByName::new(Arc::clone(connections), env),
            secrets: ByName::new(Arc::clone(connections), env),
        }
    }

    /// Pins the objects of the pod's volumes. Those of variables and image pulls are only read when a
    /// container starts.
    pub fn pin(&self, model: &PodModel) -> Pins {
        let mut pins = Pins::default();
        let namespace = model.namespace.as_str();
        for named in model.volumes().map(volume_references) {
            let maps = named.config_maps.into_iter();
            let secrets = named.secrets.into_iter();
            pins.config_maps
                .extend(maps.filter_map(|name| self.config_maps.pin(namespace, name)));
            pins.secrets
                .extend(secrets.filter_map(|name| self.secrets.pin(namespace, name)));
        }
        pins
    }

    /// Returns a ConfigMap, or `None` if it doesn't exist.
    pub async fn config_map(&self, namespace: &str, name: &str) -> kube::Result<Option<Arc<ConfigMap>>> {
        self.config_maps.get(namespace, name).await
    }

    pub async fn secret(&self, namespace: &str, name: &str) -> kube::Result<Option<Arc<Secret>>> {
        self.secrets.get(namespace, name).await
    }

    /// Fetches a PVC and, if it is bound, its PersistentVolume.
    pub async fn claim(
        &self,
        namespace: &str,
        name: &str,
    ) -> kube::Result<Option<(PersistentVolumeClaim, Option<PersistentVolume>)>> {
        if !may_exist(name) {
            return Ok(None);
        }
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let Some(claim) = claims.get_opt(name).await? else {
            return Ok(None);
        };
        let bound = claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
        let volume = match claim.spec.as_ref().and_then(|s| s.volume_name.clone()) {
            Some(volume) if bound && may_exist(&volume) => {
                let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
                volumes.get_opt(&volume).await?
            }
            _ => None,
        };
        Ok(Some((claim, volume)))
    }

    pub async fn token(
        &self,
        namespace: &str,
        account: &str,
        request: &TokenRequest,
    ) -> kube::Result<TokenRequest> {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        accounts
            .create_subresource("token", account, &PostParams::default(), request)
            .await
    }
}

/// Whether an object can have this name. The references in a pod aren't validated, and go into
/// URLs as they are.
fn may_exist(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reference_never_changes_the_url_of_its_request() {
        assert!(super::may_exist("kube-root-ca.crt"));
        for name in ["", "..", "a/b", "x?watch=1", "a%2fb", "a,b=c"] {
            assert!(!super::may_exist(name), "{name}");
        }
    }
}
