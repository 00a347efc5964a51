//! Creates the default StorageClass of a new cluster.
//! This happens only once, so that a user can change or delete it.
//!
//! Turning the part `default-storage-class` off deletes the class, unless a user has replaced it.
//! Its volumes stay.

use super::{DEFAULT_CLASS, directories, is_default};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, labels};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::built_in::{Disabled, NAMESPACE, Part};
use serde_json::json;
use std::sync::Arc;

const NAME: &str = kuberules::folder_volumes::DEFAULT_CLASS;
/// The annotation of [`NAMESPACE`] that records that the class was created.
const MADE: &str = "trireme.io/default-storage-class";

pub fn plan(namespace: &Namespace, classes: &[Arc<StorageClass>]) -> Plan {
    let is_off = Disabled::from_namespace(&namespace.metadata)
        .map(|disabled| disabled.contains(Part::DefaultStorageClass));
    match (is_off, namespace.metadata.annotation(MADE)) {
        (Ok(false), None) => create(namespace, classes),
        (Ok(true), Some(_)) => remove(namespace, classes),
        _ => Plan::nothing(),
    }
}

fn remove(namespace: &Namespace, classes: &[Arc<StorageClass>]) -> Plan {
    let own = classes.iter().find(|class| is_as_created(class));
    let mut actions: Vec<_> = own
        .map(|class| Action::delete_seen(class.as_ref()))
        .into_iter()
        .collect();
    actions.push(Action::patch_seen(
        namespace,
        json!({"metadata": {"annotations": {MADE: null}}}),
    ));
    actions.into()
}

/// Whether the class is ours, apart from being the default and allowing expansion.
/// Tools that apply a class leave a label or an annotation.
fn is_as_created(found: &StorageClass) -> bool {
    let meta = &found.metadata;
    let created = StorageClass {
        metadata: meta.clone(),
        allow_volume_expansion: found.allow_volume_expansion,
        ..class(true)
    };
    let mut marks = meta.annotations.iter().chain(&meta.labels).flatten();
    meta.name() == NAME && *found == created && marks.all(|(key, _)| key == DEFAULT_CLASS)
}

fn create(namespace: &Namespace, classes: &[Arc<StorageClass>]) -> Plan {
    let mut actions = Vec::new();
    if !classes.iter().any(|class| class.metadata.name() == NAME) {
        // An existing cluster may already have a default StorageClass.
        let default = !classes.iter().any(|class| is_default(class));
        actions.push(Action::create(&class(default)));
    }
    actions.push(Action::patch_seen(
        namespace,
        json!({"metadata": {"annotations": {MADE: NAME}}}),
    ));
    actions.into()
}

fn class(default: bool) -> StorageClass {
    StorageClass {
        metadata: ObjectMeta {
            name: Some(NAME.to_owned()),
            annotations: Some(labels([(DEFAULT_CLASS, if default { "true" } else { "false" })])),
            ..ObjectMeta::default()
        },
        provisioner: directories::PROVISIONER.to_owned(),
        reclaim_policy: Some("Delete".to_owned()),
        volume_binding_mode: Some("WaitForFirstConsumer".to_owned()),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    }
}

pub struct DefaultClassController {
    namespaces: Cache<Namespace>,
    classes: Cache<StorageClass>,
}

impl DefaultClassController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            namespaces: informers.cache(),
            classes: informers.cache(),
        }
    }
}

impl Controller for DefaultClassController {
    fn name(&self) -> &'static str {
        "default-storage-class-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.namespaces, |namespace| {
            namespace.metadata.name() == NAMESPACE
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let namespace = self.namespaces.get(key);
        namespace
            .map(|namespace| plan(&namespace, &self.classes.list()))
            .unwrap_or_default()
    }
}
