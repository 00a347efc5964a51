//! Determines which children belong to an owner: adopts matching orphans and releases children that no longer
//! match. Source: `pkg/controller/controller_ref_manager.go` (1.36).

use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::ResourceExt as _;
use kuberules::selector;
use serde_json::json;
use std::sync::Arc;

/// The children that belong to the owner, and the writes that adopt or release others.
pub struct Claimed<C> {
    pub owned: Vec<Arc<C>>,
    /// The adoptions and releases. Adoptions are preceded by a live read of the owner.
    pub actions: Vec<Action>,
}

/// Divides `candidates` into children to keep, orphans to adopt and children to release. An orphan counts as
/// a child only once the cache shows its adoption. `matches` compares labels. An owner that is being deleted
/// neither adopts nor releases.
pub fn claim<O: Object, C: Object>(
    owner: &O,
    reference: &OwnerReference,
    candidates: impl IntoIterator<Item = Arc<C>>,
    matches: impl Fn(&ObjectMeta) -> bool,
) -> Claimed<C> {
    claim_with_finalizer(owner, reference, candidates, matches, None)
}

/// Like [`claim`]. The write that adopts a child also adds `finalizer`, and the write that
/// releases it removes that.
pub fn claim_with_finalizer<O: Object, C: Object>(
    owner: &O,
    reference: &OwnerReference,
    candidates: impl IntoIterator<Item = Arc<C>>,
    matches: impl Fn(&ObjectMeta) -> bool,
    finalizer: Option<&str>,
) -> Claimed<C> {
    let owner_meta: &ObjectMeta = owner.meta();
    let mut claimed = Claimed {
        owned: Vec::new(),
        actions: Vec::new(),
    };
    let mut adoptions = Vec::new();
    for child in candidates {
        let meta: &ObjectMeta = child.meta();
        match meta.controller() {
            Some(controller) if controller.uid != owner_meta.uid() => {}
            Some(_) if matches(meta) || owner_meta.is_terminating() => claimed.owned.push(child),
            Some(_) => claimed
                .actions
                .push(release(child.as_ref(), owner_meta.uid(), finalizer)),
            None => {
                let wanted = matches(meta) && !owner_meta.is_terminating() && !meta.is_terminating();
                if wanted {
                    adoptions.push(adopt(child.as_ref(), reference, finalizer));
                }
            }
        }
    }
    if !adoptions.is_empty() {
        claimed.actions.push(Action::verify(owner));
        claimed.actions.extend(adoptions);
    }
    claimed
}

/// Whether a workload's selector selects the object. An empty selector selects nothing.
pub fn selects(wanted: &LabelSelector, meta: &ObjectMeta) -> bool {
    !selector::is_empty(wanted) && selector::selects(wanted, meta.labels.as_ref())
}

fn adopt<C: Object>(child: &C, reference: &OwnerReference, finalizer: Option<&str>) -> Action {
    let mut owners = other_owners(child, &reference.uid);
    owners.push(reference);
    let mut metadata = json!({"ownerReferences": owners});
    if let Some(finalizer) = finalizer.filter(|finalizer| !child.meta().has_finalizer(finalizer)) {
        let all = child.finalizers().iter().map(String::as_str);
        metadata["finalizers"] = all.chain([finalizer]).collect();
    }
    Action::patch_seen(child, json!({"metadata": metadata}))
}

fn release<C: Object>(child: &C, owner_uid: &str, finalizer: Option<&str>) -> Action {
    let owners = Some(other_owners(child, owner_uid)).filter(|all| !all.is_empty());
    let mut metadata = json!({"ownerReferences": owners});
    if let Some(finalizer) = finalizer {
        let all = child.finalizers().iter().map(String::as_str);
        metadata["finalizers"] = all.filter(|other| *other != finalizer).collect();
    }
    Action::patch_seen(child, json!({"metadata": metadata}))
}

fn other_owners<'a, C: Object>(child: &'a C, uid: &str) -> Vec<&'a OwnerReference> {
    let owners = child.meta().owners().iter();
    owners.filter(|owner| owner.uid != uid).collect()
}
