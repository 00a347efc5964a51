//! Keeps the templates of cached objects as JSON text.
//! Decoded, an empty item of a list takes hundreds of bytes.
//!
//! Invariants:
//! - A cached template is read through [`unpacked`], except for the fields of its [`Template::outline`].
//! - Every object is unpacked before it is written.

use crate::object::MetaView as _;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodSpec, PodTemplateSpec, ReplicationController};
use k8s_openapi::api::resource::v1::{ResourceClaimTemplate, ResourceClaimTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kubeclient::Decode;
use serde::Serialize;
use serde_json::json;
use std::any::Any;
use std::borrow::Cow;

/// The key under which an outline holds the text. It isn't a valid annotation key, so no pod
/// template can have it.
const PACKED: &str = "trireme: packed";

/// A part of an object from which other objects are made.
pub trait Template: Clone + Serialize + Decode {
    /// What the cache keeps: the template as `json`, and the fields that may be read directly.
    fn outline(&self, json: String) -> Self;
    /// The text, if this is an outline.
    fn json(&self) -> Option<&str>;
}

/// The complete template.
pub fn unpacked<T: Template>(template: &T) -> Cow<'_, T> {
    match template.json() {
        Some(json) => Cow::Owned(T::from_json(json).expect("`pack` encoded a value of this type")),
        None => Cow::Borrowed(template),
    }
}

/// Replaces the templates of an object with their outlines.
pub fn pack(object: &mut dyn Any) {
    convert(object, Direction::Pack);
}

/// Restores the templates of an object.
pub fn unpack(object: &mut dyn Any) {
    convert(object, Direction::Unpack);
}

#[derive(Clone, Copy)]
enum Direction {
    Pack,
    Unpack,
}

impl Direction {
    fn apply<'a, T: Template + 'a>(self, templates: impl IntoIterator<Item = &'a mut T>) {
        for template in templates {
            *template = match self {
                Self::Pack => template
                    .outline(serde_json::to_string(template).expect("API types have string keys only")),
                Self::Unpack => unpacked(template).into_owned(),
            };
        }
    }
}

fn convert(object: &mut dyn Any, direction: Direction) {
    if let Some(Deployment { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply([&mut spec.template]);
    } else if let Some(ReplicaSet { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply(&mut spec.template);
    } else if let Some(ReplicationController { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply(&mut spec.template);
    } else if let Some(DaemonSet { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply([&mut spec.template]);
    } else if let Some(StatefulSet { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply([&mut spec.template]);
        direction.apply(spec.volume_claim_templates.iter_mut().flatten());
    } else if let Some(Job { spec: Some(spec), .. }) = object.downcast_mut() {
        direction.apply([&mut spec.template]);
    } else if let Some(CronJob { spec, .. }) = object.downcast_mut() {
        direction.apply([&mut spec.job_template]);
    } else if let Some(ControllerRevision { data, .. }) = object.downcast_mut() {
        direction.apply(data);
    } else if let Some(ResourceClaimTemplate { spec, .. }) = object.downcast_mut() {
        direction.apply([spec]);
    }
}

fn holding(json: String) -> ObjectMeta {
    ObjectMeta {
        annotations: Some([(PACKED.to_owned(), json)].into()),
        ..ObjectMeta::default()
    }
}

impl Template for PodTemplateSpec {
    fn outline(&self, json: String) -> Self {
        Self {
            metadata: Some(ObjectMeta {
                labels: self.metadata.as_ref().and_then(|meta| meta.labels.clone()),
                ..holding(json)
            }),
            spec: self.spec.as_ref().map(|spec| PodSpec {
                node_name: spec.node_name.clone(),
                restart_policy: spec.restart_policy.clone(),
                tolerations: spec.tolerations.clone(),
                ..PodSpec::default()
            }),
        }
    }

    fn json(&self) -> Option<&str> {
        self.metadata.as_ref()?.annotation(PACKED)
    }
}

impl Template for JobTemplateSpec {
    fn outline(&self, json: String) -> Self {
        Self {
            metadata: Some(holding(json)),
            spec: None,
        }
    }

    fn json(&self) -> Option<&str> {
        self.metadata.as_ref()?.annotation(PACKED)
    }
}

impl Template for PersistentVolumeClaim {
    fn outline(&self, json: String) -> Self {
        Self {
            metadata: ObjectMeta {
                name: self.metadata.name.clone(),
                ..holding(json)
            },
            ..Self::default()
        }
    }

    fn json(&self) -> Option<&str> {
        self.metadata.annotation(PACKED)
    }
}

impl Template for ResourceClaimTemplateSpec {
    fn outline(&self, json: String) -> Self {
        Self {
            metadata: Some(holding(json)),
            ..Self::default()
        }
    }

    fn json(&self) -> Option<&str> {
        self.metadata.as_ref()?.annotation(PACKED)
    }
}

impl Template for RawExtension {
    fn outline(&self, json: String) -> Self {
        Self(json!({PACKED: json}))
    }

    fn json(&self) -> Option<&str> {
        self.0.get(PACKED)?.as_str()
    }
}

#[cfg(test)]
mod tests {
    use super::{ControllerRevision, CronJob, DaemonSet, Deployment, Job, PACKED, ReplicaSet};
    use super::{ReplicationController, ResourceClaimTemplate, StatefulSet};
    use crate::action::Action;
    use crate::object::Object;
    use crate::trimming::trim;
    use serde_json::{Value, json};

    fn values(value: &Value) -> usize {
        1 + match value {
            Value::Array(items) => items.iter().map(values).sum(),
            Value::Object(fields) => fields.values().map(values).sum(),
            _ => 0,
        }
    }

    fn check<K: Object>(object: &Value) {
        let mut object: K = serde_json::from_value(object.clone()).unwrap();
        let whole = json!(object);
        trim(&mut object);
        assert!(
            values(&whole) > 1000 && values(&json!(object)) < 30,
            "{}",
            K::kind(&())
        );
        std::assert_matches!(Action::create(&object), Action::Create(body) if *body.value == whole);
    }

    #[test]
    fn a_long_list_in_any_template_is_cached_as_text_and_written_unchanged() {
        let items = json!(vec![json!({}); 1000]);
        let volumes = json!([{"name": "v", "projected": {"sources": items}}]);
        let workload = json!({"spec": {"template": {"spec": {"volumes": volumes}}}});
        check::<Deployment>(&workload);
        check::<ReplicaSet>(&workload);
        check::<ReplicationController>(&workload);
        check::<DaemonSet>(&workload);
        check::<StatefulSet>(&workload);
        check::<Job>(&workload);
        check::<CronJob>(&json!({"spec": {"jobTemplate": workload}}));
        // Nothing validates these parts, so they may look like outlines.
        let other = json!({"metadata": {"managedFields": items, "annotations": {PACKED: "?"}}});
        check::<ControllerRevision>(&json!({"data": {PACKED: "?", "items": items}}));
        check::<StatefulSet>(&json!({"spec": {"volumeClaimTemplates": [other]}}));
        check::<ResourceClaimTemplate>(&json!({"spec": other}));
    }
}
