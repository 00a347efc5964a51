//! Creates the default roles and bindings, and restores what was removed from them.
//!
//! Added rules and subjects are kept, and missing ones are restored. An object annotated
//! `rbac.authorization.kubernetes.io/autoupdate: "false"` is left alone.
//! Follows pkg/registry/rbac/reconciliation (Kubernetes 1.36).

use super::components::{KUBELET_BOOTSTRAP, approvals};
use super::ensure::{create_all, stored};
use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::authorization::{EscalationCheck, rules_of};
use apiserver_core::{ApiError, tree};
use jsontree::Value;
use kubeview::meta_v1::ObjectMeta;
use kubeview::rbac_v1::{ClusterRole, RoleBinding};
use kubeview::{Object, View};
use std::collections::BTreeMap;

const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const PUBLIC_INFO: &str = "system:public-info-viewer";
const DISCOVERY: &str = "system:discovery";

pub(super) async fn reconcile(state: &State, resource: &str, desired: Vec<Value>) -> Result<(), ApiError> {
    let resource = state.built_in("rbac.authorization.k8s.io", resource)?;
    let entries = stored(state, &resource).await?;
    let present: BTreeMap<(&str, &str), _> = entries
        .iter()
        .map(|entry| ((entry.namespace.as_str(), entry.name.as_str()), entry))
        .collect();
    let mut missing = Vec::new();
    for object in desired {
        let Some(entry) = present.get(&(tree::namespace(&object), tree::name(&object))) else {
            let is_public_info = resource.kind == "ClusterRoleBinding" && tree::name(&object) == PUBLIC_INFO;
            missing.push(match present.get(&("", DISCOVERY)).filter(|_| is_public_info) {
                Some(discovery) => inherited(&object, &discovery.value()),
                None => object,
            });
            continue;
        };
        if completed(&entry.value(), &object).is_none() {
            continue;
        }
        let namespace = tree::namespace(&object);
        let name = tree::name(&object);
        let change = |current: &Value| Ok(completed(current, &object).unwrap_or_else(|| current.clone()));
        let mut writer = Writer::loopback(state.now());
        change_existing(state, &resource, &mut writer, namespace, name, change).await?;
    }
    create_all(state, &resource, missing).await
}

/// Turns on the automatic approval of nodes in a new cluster.
/// Call this before the default bindings are created.
pub(super) async fn allow_nodes_once(state: &State) -> Result<(), ApiError> {
    let resource = state.built_in("rbac.authorization.k8s.io", "clusterrolebindings")?;
    let entries = stored(state, &resource).await?;
    if entries
        .iter()
        .any(|entry| entry.name.as_str() == KUBELET_BOOTSTRAP)
    {
        return Ok(());
    }
    create_all(state, &resource, approvals()).await
}

/// Returns a default binding with the subjects, labels and annotations of the one from which it was split.
/// So it doesn't let anonymous users in again, where an administrator has locked them out of that one.
fn inherited(desired: &Value, source: &Value) -> Value {
    let mut binding = desired.clone();
    *RoleBinding::edit(&mut binding).list_mut(RoleBinding::SUBJECTS) =
        RoleBinding::new(source).subjects().as_slice().to_vec();
    for field in [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS] {
        let entries: kubeview::Map<'_, &str> = Object::new(source).metadata().get_as(field);
        for (key, value) in entries.iter() {
            Object::edit(&mut binding)
                .metadata()
                .map_mut(field)
                .insert(key.to_owned(), value.into());
        }
    }
    completed(&binding, desired).unwrap_or(binding)
}

/// Returns `present` with the missing parts of the default object added, or `None` if nothing is missing.
fn completed(present: &Value, desired: &Value) -> Option<Value> {
    if tree::annotation(present, AUTOUPDATE) == Some("false") {
        return None;
    }
    let mut new = present.clone();
    for field in [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS] {
        let [held, wanted]: [kubeview::Map<'_, &str>; 2] =
            [present, desired].map(|object| Object::new(object).metadata().get_as(field));
        for (key, value) in wanted.iter() {
            if held.get(key).unwrap_or("") != value {
                Object::edit(&mut new)
                    .metadata()
                    .map_mut(field)
                    .insert(key.to_owned(), value.into());
            }
        }
    }
    let held = rules_of(present);
    let check = EscalationCheck::new(&held);
    for (shown, rule) in ClusterRole::new(desired)
        .rules()
        .as_slice()
        .iter()
        .zip(rules_of(desired))
    {
        if check.confirm(&[rule]).is_err() {
            ClusterRole::edit(&mut new)
                .list_mut(ClusterRole::RULES)
                .push(shown.clone());
        }
    }
    for subject in RoleBinding::new(desired).subjects().as_slice() {
        if !RoleBinding::new(present).subjects().as_slice().contains(subject) {
            RoleBinding::edit(&mut new)
                .list_mut(RoleBinding::SUBJECTS)
                .push(subject.clone());
        }
    }
    (new != *present).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::completed;
    use jsontree::json;

    #[test]
    fn what_was_taken_away_comes_back_and_what_was_added_stays() {
        let rule = |verb: &str| json!({"verbs": [verb], "apiGroups": [""], "resources": ["pods"]});
        let desired = json!({"metadata": {"name": "r"}, "rules": [rule("get"), rule("list")]});
        let present = json!({"metadata": {"name": "r"}, "rules": [rule("get"), rule("watch")]});
        let new = completed(&present, &desired).expect("a change");
        assert_eq!(new["rules"], json!([rule("get"), rule("watch"), rule("list")]));
        assert_eq!(completed(&new, &desired), None);
        let mut alone = present;
        alone["metadata"]["annotations"] = json!({"rbac.authorization.kubernetes.io/autoupdate": "false"});
        assert_eq!(completed(&alone, &desired), None);
    }
}
