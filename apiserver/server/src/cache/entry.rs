//! One cached object: its bytes as clients get them, and the few fields that selectors read.

use super::json::{Form, Json, LARGE_BYTES};
use super::message::Message;
use super::messages::Slots;
use super::pool::{Labels, Pool};
use super::stored_bytes;
use crate::ledger::{Cost, Extent};
use crate::store::{Defect, read_object, read_version};
use apiserver_core::authorization::NodeGraph;
use apiserver_core::custom::Crd;
use apiserver_core::field_selector::FieldRule;
use apiserver_core::{defaults, tree};
use bytes::Bytes;
use jsontree::Value;
use kubeschema::protobuf::{Encoder, ProtobufError};
use kubeview::{Object, View};
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// The field by which objects and watchers are indexed.
pub(crate) const NODE_NAME: &str = "spec.nodeName";
/// A smaller object is decoded sooner than it is compared with its previous version.
const MIN_COMPARED_BYTES: usize = 2048;
/// The kinds whose trees aren't kept. The server looks up each of their many or large objects,
/// but only now and then.
const NUMEROUS: [&str; 3] = ["Pod", "Node", "Secret"];

/// What other nodes need to route to a Node.
const ROUTES: &[&[&str]] = &[
    &["kind"],
    &["apiVersion"],
    &["metadata", "name"],
    &["metadata", "uid"],
    &["metadata", "creationTimestamp"],
    &["metadata", "annotations", "trireme.io/wireguard-public-key"],
    &["metadata", "annotations", "trireme.io/vxlan-peers"],
    &["spec", "podCIDR"],
    &["spec", "podCIDRs"],
    &["status", "addresses"],
];

/// What other nodes need to know of a Pod that their NetworkPolicies select as a peer.
/// The last path only matters at its end.
const PEER: &[&[&str]] = &[
    &["kind"],
    &["apiVersion"],
    &["metadata", "name"],
    &["metadata", "namespace"],
    &["metadata", "uid"],
    &["metadata", "labels"],
    &["spec", "nodeName"],
    &["spec", "hostNetwork"],
    &["spec", "containers", "name"],
    &["spec", "containers", "ports"],
    &["spec", "initContainers", "name"],
    &["spec", "initContainers", "ports"],
    &["spec", "initContainers", "restartPolicy"],
    &["status", "podIP"],
    &["status", "podIPs"],
    &["status", "phase"],
];

/// Decodes the stored objects of one resource.
pub(crate) struct Decoding {
    /// The CRD of a custom resource. Its current schema is used to prune and default stored objects.
    pub crd: Option<Arc<Crd>>,
    /// If set, the cache holds only the objects for which this is true.
    pub only: Option<fn(&Value) -> bool>,
    rule: FieldRule,
    /// The selectable fields, other than `metadata.name` and `metadata.namespace`.
    field_names: Arc<[String]>,
    pool: Mutex<Pool>,
}

impl Decoding {
    pub(crate) fn new(rule: FieldRule, crd: Option<Arc<Crd>>) -> Self {
        let names = rule.fields().into_iter();
        let names = names.filter(|field| !field.starts_with("metadata."));
        Self {
            field_names: names.map(str::to_owned).collect(),
            crd,
            only: None,
            rule,
            pool: Mutex::default(),
        }
    }

    /// An unreadable value is never left out, because it might be wanted.
    pub(super) fn leaves_out(&self, stored: &[u8]) -> bool {
        self.only
            .is_some_and(|is_wanted| read_object(stored).is_ok_and(|object| !is_wanted(&object)))
    }

    /// Adds what a stored object lacks. Returns whether it changed.
    fn complete(&self, value: &mut Value, previous: &Value) -> bool {
        match &self.crd {
            Some(crd) => crd.complete(value),
            None => defaults::complete(value, previous),
        }
    }
}

/// The values of an object's selectable fields.
#[derive(Debug)]
pub(crate) struct Fields {
    names: Arc<[String]>,
    values: Box<[Box<str>]>,
}

impl Fields {
    pub(crate) fn get(&self, field: &str) -> Option<&str> {
        let index = self.names.iter().position(|name| name == field)?;
        Some(&self.values[index])
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    /// The key below the resource's prefix: `namespace/name` or `name`.
    pub key: String,
    pub namespace: String,
    pub name: String,
    pub labels: Labels,
    pub fields: Fields,
    pub revision: i64,
    pub cost: Cost,
    /// Whether a diagnosis has found that later ones can skip this version.
    pub is_settled: AtomicBool,
    json: Json,
    keeps_tree: bool,
    /// Whether this is a Pod for which the node authorizer reads only the spec.
    grants_by_spec: bool,
    /// The decoded object. It is only set for objects that the server itself reads repeatedly.
    decoded: OnceLock<Arc<Value>>,
    /// A Node as [`ROUTES`] reduces it, or a Pod as [`PEER`] does.
    reduction: OnceLock<Option<Box<Json>>>,
    pub(super) messages: Slots,
}

impl Entry {
    /// What has the same text in `previous`, an entry of the same `decoding`, is neither checked nor
    /// completed again.
    pub(crate) fn decode(
        key: String,
        stored: &[u8],
        revision: i64,
        decoding: &Decoding,
        previous: Option<&Self>,
    ) -> Result<Self, Defect> {
        let sizes = MIN_COMPARED_BYTES..LARGE_BYTES;
        let previous = previous.filter(|entry| decoding.crd.is_none() && sizes.contains(&entry.size()));
        let old = previous.map_or(Value::Null, Self::value);
        let mut value = read_version(stored, &old)?;
        let mut completed = match decoding.crd {
            // Pruning edits every level, so a clone would be parsed whole and then copied whole.
            Some(_) => read_object(stored)?,
            None => value.clone(),
        };
        let is_complete = !decoding.complete(&mut completed, &old);
        let json = |value: &Value| Json::new(value, revision, &mut decoding.pool.lock());
        let json = match is_complete.then(|| json(&value)).flatten() {
            Some(json) => json,
            None => {
                value = read_object(&stored_bytes(&completed))?;
                json(&value).ok_or(Defect::Malformed)?
            }
        };
        let object = Object::new(&value);
        let names = Arc::clone(&decoding.field_names);
        let same_spec = previous.filter(|_| value["spec"].has_text_of(&old["spec"]));
        let values = names.iter().enumerate().map(|(index, name)| match same_spec {
            Some(previous) if name.starts_with("spec.") => previous.fields.values[index].clone(),
            _ => decoding.rule.value_of(name, &value).into_boxed_str(),
        });
        let values = values.collect();
        let extent = Extent::measure(&value);
        let (cost, keeps_tree) = match decoding.crd {
            // Its cost doesn't cover a large tree, which a policy would leave behind in its parameters.
            Some(_) => (Cost::for_custom_resource(&value), !extent.has_long_lists()),
            None => (extent.cost(object.kind()), !NUMEROUS.contains(&object.kind())),
        };
        Ok(Self {
            key,
            namespace: object.metadata().namespace().to_owned(),
            name: object.metadata().name().to_owned(),
            labels: decoding.pool.lock().labels(object.metadata().labels()),
            fields: Fields { names, values },
            revision,
            cost,
            json,
            keeps_tree,
            grants_by_spec: object.kind() == "Pod" && NodeGraph::reads_only_spec(&value),
            is_settled: AtomicBool::new(false),
            decoded: OnceLock::new(),
            reduction: OnceLock::new(),
            messages: Slots::default(),
        })
    }

    /// Whether two versions of a Pod certainly grant their node the same access.
    pub(crate) fn grants_the_same_as(&self, other: &Self) -> bool {
        self.grants_by_spec && other.grants_by_spec && self.json.has_spec_of(&other.json)
    }

    /// The node to which the object is bound, if selectors can ask for it.
    pub(crate) fn node(&self) -> Option<&str> {
        self.fields.get(NODE_NAME).filter(|node| !node.is_empty())
    }

    /// Returns the decoded object, and keeps it for later calls unless its kind is [`NUMEROUS`], or it is a
    /// custom resource with long lists.
    pub(crate) fn shared(&self) -> Arc<Value> {
        let decode = || Arc::new(self.value());
        if self.keeps_tree {
            Arc::clone(self.decoded.get_or_init(decode))
        } else {
            decode()
        }
    }

    /// Returns the object, whose parts are parsed when they are read.
    pub(crate) fn value(&self) -> Value {
        String::from_utf8(self.json.parts.concat()).map_or(Value::Null, |text| self.json.outline.parse(text))
    }

    /// The length of [`Self::json`].
    pub(crate) fn size(&self) -> usize {
        self.json.len()
    }

    /// The approximate memory of the JSON and the labels, for as long as an event holds the entry.
    pub(super) fn held_bytes(&self) -> usize {
        self.size() + self.labels.len() * 2 * size_of::<String>()
    }

    /// Returns the compact JSON with `metadata.resourceVersion`. It is a copy, unless the object is large.
    pub(crate) fn json(&self) -> Bytes {
        self.json_as(Form::default(), self.revision)
    }

    /// Returns the JSON in `form`, with `revision` as its resourceVersion.
    pub(crate) fn json_as(&self, form: Form, revision: i64) -> Bytes {
        self.source(form).joined(form, revision)
    }

    /// Returns [`Self::json_as`] as a protobuf message.
    pub(super) fn transcode(
        &self,
        form: Form,
        revision: i64,
        encoder: &Encoder,
    ) -> Result<Message, ProtobufError> {
        let (json, sets) = self.source(form).with_gaps(form, revision);
        Message::transcode(encoder, &json, sets)
    }

    /// Passes the pieces of [`Self::json_as`] to `push`, without copying them.
    pub(crate) fn write(&self, form: Form, revision: i64, mut push: impl FnMut(Bytes)) {
        self.source(form).write(form, revision, &mut push);
    }

    /// Whether two versions of an object agree in what other nodes need of it.
    pub(super) fn has_reduction_of(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|entry| entry.reduction().joined(Form::default(), 0));
        own == other
    }

    fn source(&self, form: Form) -> &Json {
        if form.is_reduced {
            self.reduction()
        } else {
            &self.json
        }
    }

    fn reduction(&self) -> &Json {
        let reduction = self.reduction.get_or_init(|| {
            let paths = match self.fields.get("status.phase") {
                _ if self.namespace.is_empty() => ROUTES,
                Some("Pending" | "Running") => &PEER[..PEER.len() - 1],
                _ => PEER,
            };
            let reduced = read_object(&stored_bytes(&tree::pick(&self.value(), paths))).ok()?;
            let json = Json::new(&reduced, self.revision, &mut Pool::default())?;
            Some(Box::new(json))
        });
        reduction.as_deref().unwrap_or(&self.json)
    }
}

#[cfg(test)]
mod tests;
