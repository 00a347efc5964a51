//! ControllerRevisions: previous templates of a StatefulSet or DaemonSet, for rollouts and rollbacks. Source:
//! `pkg/controller/history/controller_history.go` (1.36).

use crate::adoption;
use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, Object};
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_template::{name_with_hash, template_hash};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kuberules::hash::fnv1a;
use kuberules::template::canonical;
use serde_json::{Value, json};
use std::sync::Arc;

/// The label with which pods refer to their revision.
pub const REVISION_HASH: &str = "controller-revision-hash";

/// The label with the hash of a StatefulSet's revision.
const STATEFUL_SET_HASH: &str = "controller.kubernetes.io/hash";

/// The annotation with the hash of a template that differs from the revision's only by newer defaults.
const DEFAULTED_TEMPLATE: &str = "trireme.io/defaulted-template";

/// The revisions of one owner.
pub struct History {
    /// All existing revisions, oldest first.
    pub all: Vec<Arc<ControllerRevision>>,
    /// The revision of the current template.
    pub update: ControllerRevision,
    /// The write that creates or renumbers the `update` revision, if one is needed.
    pub action: Option<Action>,
    /// The write of the annotation for a template that has gained a default. No pod waits for it.
    pub annotation: Option<Action>,
    /// The owner's `status.collisionCount`, which grows with each name that was taken.
    pub collisions: Option<i32>,
}

/// The writes that adopt the orphaned revisions that `selector` matches. They must precede [`history`].
pub fn adopt<O: Object>(
    owner: &O,
    reference: &OwnerReference,
    selector: &LabelSelector,
    revisions: &[Arc<ControllerRevision>],
) -> Vec<Action> {
    let orphans = revisions
        .iter()
        .filter(|revision| revision.metadata.controller().is_none());
    adoption::claim(owner, reference, orphans.cloned(), |meta| {
        adoption::selects(selector, meta)
    })
    .actions
}

/// Whether a revision holds this template, which is in its [`canonical`] form.
pub fn holds(revision: &ControllerRevision, template: &Value) -> bool {
    let defaulted = revision.metadata.annotation(DEFAULTED_TEMPLATE);
    template_of(revision).is_some_and(|held| canonical(&held) == *template)
        || defaulted.is_some_and(|hash| hash == fingerprint(template))
}

fn fingerprint(template: &Value) -> String {
    fnv1a(template.to_string().as_bytes()).to_string()
}

/// Finds the revision of `template` among those that `owner` controls, or creates it.
///
/// `settled` names the revision that was found for the owner's current generation. It stays the current one
/// even if `template` has since gained a default, so that neither an upgrade nor an import replaces pods.
/// An annotation remembers that for later generations.
pub fn history(
    owner: &ObjectMeta,
    reference: &OwnerReference,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
    settled: Option<&str>,
    revisions: &[Arc<ControllerRevision>],
) -> History {
    let mut all: Vec<Arc<ControllerRevision>> = revisions
        .iter()
        .filter(|revision| revision.metadata.is_controlled_by(owner.uid()))
        .cloned()
        .collect();
    all.sort_by_key(|revision| {
        (
            revision.revision,
            revision.metadata.created_at(),
            revision.metadata.name().to_owned(),
        )
    });
    let newest = all.last().map_or(0, |last| last.revision);
    let next = newest.saturating_add(1);
    let wanted = canonical(template);
    let found = all
        .iter()
        .find(|revision| Some(revision.metadata.name()) == settled)
        .or_else(|| all.iter().rev().find(|revision| holds(revision, &wanted)));
    if let Some(found) = found {
        let mut update = found.as_ref().clone();
        let mut action = None;
        let mut annotation = None;
        if update.revision != newest {
            // An old template is current again, so its revision becomes the newest.
            update.revision = next;
            action = Some(Action::update(&update));
        } else if settled.is_some() && !holds(&update, &wanted) {
            let annotations = json!({DEFAULTED_TEMPLATE: fingerprint(&wanted)});
            annotation = Some(Action::patch_seen(
                &update,
                json!({"metadata": {"annotations": annotations}}),
            ));
        }
        return History {
            all,
            update,
            action,
            annotation,
            collisions,
        };
    }
    let mut count = collisions.unwrap_or(0);
    let (update, action) = loop {
        let hash = template_hash(template, Some(count));
        let name = name_with_hash(owner.name(), &hash);
        match revisions.iter().find(|revision| revision.metadata.name() == name) {
            None => {
                let update = make(owner, reference, template, &hash, next);
                let action = Action::create(&update);
                break (update, Some(action));
            }
            // The garbage collector is about to orphan or delete it. Another name would replace adopted pods.
            Some(taken) if is_of_namesake(taken, reference) && holds(taken, &wanted) => {
                break (taken.as_ref().clone(), None);
            }
            Some(_) => count = count.wrapping_add(1),
        }
    };
    let collisions = (count > collisions.unwrap_or(0)).then_some(count).or(collisions);
    History {
        all,
        update,
        action,
        annotation: None,
        collisions,
    }
}

/// Whether the revision's controller has the kind and name of this owner.
fn is_of_namesake(revision: &ControllerRevision, owner: &OwnerReference) -> bool {
    let controller = revision.metadata.controller();
    controller.is_some_and(|other| other.kind == owner.kind && other.name == owner.name)
}

fn make(
    owner: &ObjectMeta,
    reference: &OwnerReference,
    template: &PodTemplateSpec,
    hash: &str,
    revision: i64,
) -> ControllerRevision {
    // Store the template as the strategic merge patch that `kubectl rollout undo` sends.
    let mut patch = json!({"spec": {"template": template}});
    patch["spec"]["template"]["$patch"] = json!("replace");
    let mut labels = template
        .metadata
        .as_ref()
        .and_then(|meta| meta.labels.clone())
        .unwrap_or_default();
    let label = if reference.kind == "StatefulSet" {
        STATEFUL_SET_HASH
    } else {
        REVISION_HASH
    };
    labels.insert(label.to_owned(), hash.to_owned());
    ControllerRevision {
        metadata: ObjectMeta {
            name: Some(name_with_hash(owner.name(), hash)),
            namespace: owner.namespace.clone(),
            labels: Some(labels),
            annotations: owner.annotations.clone(),
            owner_references: Some(vec![reference.clone()]),
            ..ObjectMeta::default()
        },
        data: Some(RawExtension(patch)),
        revision,
    }
}

/// The value of [`REVISION_HASH`] on the pods of a DaemonSet with this revision.
pub fn hash_of(revision: &ControllerRevision) -> &str {
    revision.metadata.label(REVISION_HASH).unwrap_or_default()
}

/// The template in a revision.
pub fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let mut data = unpacked(revision.data.as_ref()?).into_owned();
    let mut template = data.0.pointer_mut("/spec/template")?.take();
    template.as_object_mut()?.remove("$patch");
    kubeclient::from_value(&template).ok()
}

/// Deletes the oldest revisions beyond `limit` that aren't in use.
pub fn truncate(history: &History, limit: i32, in_use: impl Fn(&ControllerRevision) -> bool) -> Vec<Action> {
    let unused: Vec<_> = history
        .all
        .iter()
        .filter(|revision| revision.metadata.name() != history.update.metadata.name() && !in_use(revision))
        .collect();
    let surplus = unused
        .len()
        .saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX));
    unused
        .into_iter()
        .take(surplus)
        .map(|revision| Action::delete(revision.as_ref()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{hash_of, history};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;

    #[test]
    fn a_template_that_gains_an_empty_selector_gets_a_revision_of_its_own() {
        let owner: ObjectMeta = from_value(json!({"name": "db", "uid": "u"})).unwrap();
        let reference: OwnerReference = from_value(json!({"uid": "u", "controller": true})).unwrap();
        let of = |selector: Value, revisions: &[_]| {
            let terms = json!([{"topologyKey": "zone", "namespaceSelector": selector}]);
            let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
            let template = from_value(json!({"spec": {"affinity": {"podAntiAffinity": rules}}})).unwrap();
            history(&owner, &reference, &template, None, None, revisions)
        };
        let first = Arc::new(of(Value::Null, &[]).update);
        let second = Arc::new(of(json!({}), std::slice::from_ref(&first)).update);
        assert_ne!(hash_of(&first), hash_of(&second));
        assert_eq!(second.revision, 2);
        let settled = of(json!({}), &[first, Arc::clone(&second)]);
        assert!(settled.action.is_none() && settled.update == *second);
    }

    #[test]
    fn a_revision_is_written_with_the_escapes_of_go() {
        let template =
            from_value(json!({"spec": {"containers": [{"name": "c", "args": ["a & <b>"]}]}})).unwrap();
        let made = history(
            &ObjectMeta::default(),
            &OwnerReference::default(),
            &template,
            None,
            None,
            &[],
        );
        let text = String::from_utf8(controllers_runtime::action::Body::for_object(&made.update).to_bytes())
            .unwrap();
        assert!(text.contains(r#"["a \u0026 \u003cb\u003e"]"#), "{text}");
    }
}
