//! The actions that a plan can contain. Plans are data: the runner executes them, and tests compare them.
//!
//! Invariants:
//! - Every write of an existing object carries the resourceVersion or uid that the plan saw. So an outdated
//!   plan fails with a conflict and is recomputed, instead of doing harm.
//! - Actions are executed in order, and the first failure ends the plan. [`Action::Batch`] is the exception:
//!   its members are independent and run concurrently in growing batches. A failed batch ends the plan.
//! - No plan exceeds the limits of [`Actions`].

mod bounded;

pub use bounded::Actions;

use crate::object::{Key, MetaView, Object, ResourceType};
use crate::trimming::Whole;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt as _;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// The result of one reconciliation: the actions for a key, and when to requeue it if nothing changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub actions: Actions,
    pub requeue_after: Option<Duration>,
    /// The owner of the pods, claims and Jobs that the plan creates or deletes.
    /// An event is recorded on this owner for each such write.
    pub owner: Option<ObjectReference>,
}

impl Plan {
    pub fn nothing() -> Self {
        Self::default()
    }

    /// A plan without actions that requeues the key after `delay`.
    pub fn wait(delay: Duration) -> Self {
        Self {
            requeue_after: Some(delay),
            ..Self::default()
        }
    }

    pub fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Records events about pods, claims and Jobs on `owner`.
    pub fn with_event_owner<K: Object>(mut self, owner: &K) -> Self {
        self.owner = Some(reference(owner));
        self
    }

    /// Requeues the key after `delay` at the latest.
    /// If this is called several times, the shortest delay wins.
    pub fn schedule_requeue(&mut self, delay: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(delay, |earlier| earlier.min(delay)));
    }
}

/// Converts the signed time until a deadline to a `Duration`.
/// Returns `None` if the deadline has been reached.
pub fn time_left(left: jiff::SignedDuration) -> Option<Duration> {
    Duration::try_from(left).ok().filter(|left| !left.is_zero())
}

impl From<Vec<Action>> for Plan {
    fn from(actions: Vec<Action>) -> Self {
        actions.into_iter().collect::<Actions>().into()
    }
}

impl From<Actions> for Plan {
    fn from(actions: Actions) -> Self {
        Self {
            actions,
            ..Self::default()
        }
    }
}

/// Identifies a single object.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    pub resource: ResourceType,
    pub key: Key,
    pub uid: String,
}

impl Target {
    pub fn for_object<K: Object>(object: &K) -> Self {
        Self {
            resource: ResourceType::for_kind::<K>(),
            key: Key::from_meta(object.meta()),
            uid: object.meta().uid().to_owned(),
        }
    }
}

/// A whole object to be written.
#[derive(Clone, Debug, PartialEq)]
pub struct Body {
    pub resource: ResourceType,
    pub key: Key,
    /// The creations of a batch share it.
    pub value: Arc<Value>,
}

impl Body {
    /// The body that replaces a stored object.
    pub fn for_object<K: Whole>(object: &K) -> Self {
        Self::for_creation(object)
    }

    fn for_creation<K: Object>(object: &K) -> Self {
        let mut whole = object.clone();
        crate::packing::unpack(&mut whole);
        let mut value = whole.to_value();
        let resource = ResourceType::for_kind::<K>();
        value["apiVersion"] = Value::String(resource.api_version());
        value["kind"] = Value::String(resource.kind.clone());
        Self {
            resource,
            key: Key::from_meta(object.meta()),
            value: Arc::new(value),
        }
    }

    /// The object as JSON. A ControllerRevision gets Go's escapes: kube-apiserver keeps the bytes
    /// of its `data`, and rejects every later patch as a change of that immutable field unless Go
    /// encodes it to the same bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self.resource.kind.as_str() {
            "ControllerRevision" => kubeschema::json::to_go_string(&*self.value).into_bytes(),
            _ => serde_json::to_vec(&*self.value).expect("a JSON value has string keys only"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    Background,
    Foreground,
    Orphan,
}

/// The propagation policy, grace period and preconditions of a deletion.
#[derive(Clone, Debug, PartialEq)]
pub struct Deletion {
    pub target: Target,
    pub propagation: Option<Propagation>,
    pub grace_seconds: Option<u32>,
    /// If set, the deletion succeeds only if the object still has this resourceVersion.
    pub resource_version: Option<String>,
}

impl Deletion {
    /// Deletes any version of the target, with the resource's default propagation policy and grace period.
    pub fn new(target: Target) -> Self {
        Self {
            target,
            propagation: None,
            grace_seconds: None,
            resource_version: None,
        }
    }
}

/// An event to record about an object.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub regarding: ObjectReference,
    pub warning: bool,
    pub reason: Cow<'static, str>,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Reads the object from the server, not from the cache. The plan continues only if the object still has
    /// this uid and isn't being deleted. This check precedes adoptions, like upstream's
    /// `RecheckDeletionTimestamp`.
    Verify(Target),
    /// Reads the object from the server. The plan continues only if the object still has this
    /// resourceVersion. This check precedes a request that can't have a precondition of its own.
    VerifyVersion(Target, String),
    Create(Body),
    /// Replaces the object at the resourceVersion that it carries.
    Update(Body),
    UpdateStatus(Body),
    /// Replaces the object through a subresource other than `status` (`finalize`, `approval`).
    UpdateSubresource(Body, &'static str),
    /// A merge patch. It contains the object's uid, and also its resourceVersion if concurrent
    /// changes must conflict.
    Patch {
        target: Target,
        patch: Value,
        subresource: Option<&'static str>,
    },
    Delete(Deletion),
    /// Sends a DELETE request to an API path that isn't an object, such as a volume's directory on a node.
    DeletePath(String),
    /// Deletes all objects of a resource in a namespace.
    DeleteCollection {
        resource: ResourceType,
        namespace: String,
        /// Runs as a sweep if the server doesn't have this request for the resource.
        fallback: Vec<Action>,
    },
    Record(Event),
    /// Independent actions that run in slow-start batches of 1, 2, 4, ...
    Batch(Vec<Action>),
    /// A batch for unrelated objects. If the API server rejects one action, the others still run, and the key
    /// is requeued at its usual interval.
    Sweep(Vec<Action>),
}

/// A reference to this version of `object`.
pub fn reference<K: Object>(object: &K) -> ObjectReference {
    let meta: &ObjectMeta = object.meta();
    ObjectReference {
        api_version: Some(K::api_version(&()).into_owned()),
        kind: Some(K::kind(&()).into_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        field_path: None,
    }
}

fn with_version<K: Object>(object: &K, mut patch: Value) -> Value {
    patch["metadata"]["resourceVersion"] = json!(object.meta().resource_version());
    patch
}

impl Action {
    pub fn create<K: Object>(object: &K) -> Self {
        Self::Create(Body::for_creation(object))
    }

    pub fn update<K: Whole>(object: &K) -> Self {
        Self::Update(Body::for_object(object))
    }

    pub fn update_status<K: Whole>(object: &K) -> Self {
        Self::UpdateStatus(Body::for_object(object))
    }

    /// Patches the fields that differ between `before`, the status of this version of `object`, and `after`.
    pub fn change_status<K: Object, S: serde::Serialize>(object: &K, before: Option<&S>, after: &S) -> Self {
        let patch = kubeclient::status_patch(object.meta(), json!(before), json!(after));
        Self::patch(object, patch, Some("status"))
    }

    pub fn verify<K: Object>(object: &K) -> Self {
        Self::Verify(Target::for_object(object))
    }

    /// Ends the plan if the object has changed since it was seen.
    pub fn verify_seen<K: Object>(object: &K) -> Self {
        Self::VerifyVersion(
            Target::for_object(object),
            object.meta().resource_version().to_owned(),
        )
    }

    /// A merge patch that only succeeds on the version of `object` the plan saw.
    pub fn patch_seen<K: Object>(object: &K, patch: Value) -> Self {
        Self::patch(object, with_version(object, patch), None)
    }

    /// A merge patch of the object's status without a resourceVersion precondition. Use it after an earlier
    /// write to the object in the same plan.
    pub fn patch_status_after<K: Object>(object: &K, patch: Value) -> Self {
        Self::patch(object, patch, Some("status"))
    }

    pub fn patch_status_seen<K: Object>(object: &K, patch: Value) -> Self {
        Self::patch(object, with_version(object, patch), Some("status"))
    }

    fn patch<K: Object>(object: &K, mut patch: Value, subresource: Option<&'static str>) -> Self {
        patch["metadata"]["uid"] = json!(object.meta().uid());
        Self::Patch {
            target: Target::for_object(object),
            patch,
            subresource,
        }
    }

    pub fn add_finalizer<K: Object>(object: &K, finalizer: &str) -> Self {
        let mut finalizers = object.finalizers().to_vec();
        finalizers.push(finalizer.to_owned());
        Self::patch_seen(object, json!({"metadata": {"finalizers": finalizers}}))
    }

    pub fn remove_finalizer<K: Object>(object: &K, finalizer: &str) -> Self {
        let mut finalizers = object.finalizers().to_vec();
        finalizers.retain(|other| other != finalizer);
        Self::patch_seen(object, json!({"metadata": {"finalizers": finalizers}}))
    }

    /// Replaces the object's owner references. An empty list removes the field.
    pub fn set_owners<K: Object>(object: &K, owners: &[&OwnerReference]) -> Self {
        let owners = Some(owners).filter(|all| !all.is_empty());
        Self::patch_seen(object, json!({"metadata": {"ownerReferences": owners}}))
    }

    /// Deletes exactly this object (by uid) with the resource's default propagation policy and grace period.
    pub fn delete<K: Object>(object: &K) -> Self {
        Self::Delete(Deletion::new(Target::for_object(object)))
    }

    /// Deletes the object only if it hasn't changed since it was seen.
    pub fn delete_seen<K: Object>(object: &K) -> Self {
        Self::Delete(Deletion {
            resource_version: Some(object.meta().resource_version().to_owned()),
            ..Deletion::new(Target::for_object(object))
        })
    }

    /// Like [`Action::delete_seen`], with a propagation policy for the dependents.
    pub fn delete_seen_with<K: Object>(object: &K, propagation: Propagation) -> Self {
        Self::Delete(Deletion {
            target: Target::for_object(object),
            propagation: Some(propagation),
            grace_seconds: None,
            resource_version: Some(object.meta().resource_version().to_owned()),
        })
    }

    pub fn record<K: Object>(
        object: &K,
        warning: bool,
        reason: impl Into<Cow<'static, str>>,
        message: String,
    ) -> Self {
        Self::Record(Event {
            regarding: reference(object),
            warning,
            reason: reason.into(),
            message,
        })
    }

    /// The number of pods that the action creates.
    pub(crate) fn new_pods(&self) -> usize {
        match self {
            Self::Create(body) => usize::from(body.resource.kind == "Pod"),
            Self::Batch(members) | Self::Sweep(members) => members.iter().map(Self::new_pods).sum(),
            _ => 0,
        }
    }

    /// Describes the action in one line, for logs and tests.
    pub fn summary(&self) -> String {
        let named =
            |verb: &str, resource: &ResourceType, key: &Key| format!("{verb} {} {key}", resource.kind);
        match self {
            Self::Verify(target) | Self::VerifyVersion(target, _) => {
                named("verify", &target.resource, &target.key)
            }
            Self::Create(body) => {
                let mut key = body.key.clone();
                if key.name.is_empty() {
                    key.name = body.value["metadata"]["generateName"]
                        .as_str()
                        .map(|prefix| format!("{prefix}*"))
                        .unwrap_or_default();
                }
                named("create", &body.resource, &key)
            }
            Self::Update(body) => named("update", &body.resource, &body.key),
            Self::UpdateStatus(body) => named("status", &body.resource, &body.key),
            Self::UpdateSubresource(body, subresource) => named(subresource, &body.resource, &body.key),
            Self::Patch { target, .. } => named("patch", &target.resource, &target.key),
            Self::Delete(deletion) => named("delete", &deletion.target.resource, &deletion.target.key),
            Self::DeletePath(path) => format!("delete {path}"),
            Self::DeleteCollection {
                resource, namespace, ..
            } => named("delete all", resource, &Key::cluster(namespace)),
            Self::Record(event) => format!("event {}: {}", event.reason, event.message),
            Self::Batch(members) | Self::Sweep(members) => {
                members.iter().map(Self::summary).collect::<Vec<_>>().join("; ")
            }
        }
    }
}
