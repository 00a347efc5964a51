//! Root CA publisher: maintains the ConfigMap `kube-root-ca.crt` in every namespace.
//! Source: `pkg/controller/certificates/rootcacertpublisher/publisher.go` (1.36).

use crate::serviceaccount::is_active;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, labels};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

const NAME: &str = "kube-root-ca.crt";
const DESCRIPTION_KEY: &str = "kubernetes.io/description";
const DESCRIPTION: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal \
    endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across \
    distributions of Kubernetes clusters.";

pub fn plan(namespace: &Namespace, map: Option<&ConfigMap>, root_ca_pem: &str) -> Plan {
    if !is_active(namespace) {
        return Plan::nothing();
    }
    let data = labels([("ca.crt", root_ca_pem)]);
    let description = map.and_then(|map| map.metadata.annotation(DESCRIPTION_KEY));
    let is_described = description.is_some_and(|text| !text.is_empty());
    match map {
        Some(map) if is_described && map.data.as_ref() == Some(&data) => Plan::nothing(),
        Some(map) => {
            let mut corrected = map.clone();
            corrected.data = Some(data);
            let annotations = corrected.metadata.annotations.get_or_insert_default();
            annotations.insert(DESCRIPTION_KEY.into(), DESCRIPTION.into());
            vec![Action::update(&corrected)].into()
        }
        None => {
            let map = ConfigMap {
                metadata: ObjectMeta {
                    name: Some(NAME.into()),
                    namespace: namespace.metadata.name.clone(),
                    annotations: Some(labels([(DESCRIPTION_KEY, DESCRIPTION)])),
                    ..ObjectMeta::default()
                },
                data: Some(data),
                ..ConfigMap::default()
            };
            vec![Action::create(&map)].into()
        }
    }
}

pub struct RootCaPublisher {
    namespaces: Cache<Namespace>,
    /// Caches only the `kube-root-ca.crt` ConfigMaps, because others may be many and large.
    maps: Cache<ConfigMap>,
    root_ca_pem: String,
}

impl RootCaPublisher {
    pub fn new(informers: &Informers, root_ca_pem: &str) -> Self {
        Self {
            namespaces: informers.cache(),
            maps: informers.selected(&format!("metadata.name={NAME}")),
            root_ca_pem: root_ca_pem.to_owned(),
        }
    }
}

impl Controller for RootCaPublisher {
    fn name(&self) -> &'static str {
        "root-ca-certificate-publisher-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.namespaces);
        watches.related(&self.maps, |map| [Key::cluster(map.metadata.namespace())]);
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(namespace) = self.namespaces.get(key) else {
            return Plan::nothing();
        };
        plan(
            &namespace,
            self.maps.get(&Key::new(&key.name, NAME)).as_deref(),
            &self.root_ca_pem,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::plan;
    use controllers_runtime::testing::{ago, object, story};
    use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
    use serde_json::json;

    #[test]
    fn the_map_is_created_corrected_and_left_alone() {
        let namespace = object::<Namespace>(json!({"metadata": {"name": "shop"}}));
        assert_eq!(
            story(&plan(&namespace, None, "PEM")),
            ["create ConfigMap shop/kube-root-ca.crt"]
        );
        let map = |ca: &str, description: &str| {
            object::<ConfigMap>(
                json!({"data": {"ca.crt": ca}, "metadata": {"name": "kube-root-ca.crt",
                "namespace": "shop", "annotations": {"kubernetes.io/description": description}}}),
            )
        };
        for wrong in [map("old", "ours"), map("PEM", "")] {
            assert_eq!(
                story(&plan(&namespace, Some(&wrong), "PEM")),
                ["update ConfigMap shop/kube-root-ca.crt"]
            );
        }
        assert!(story(&plan(&namespace, Some(&map("PEM", "ours")), "PEM")).is_empty());
        let leaving = object::<Namespace>(json!({"metadata": {"name": "shop", "deletionTimestamp": ago(1)}}));
        assert!(story(&plan(&leaving, None, "PEM")).is_empty());
    }
}
