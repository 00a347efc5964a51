//! Decides what becomes of each object, and in which order they are written.

use super::claims::{self, Successor, Volume};
use super::manifest::{
    built_in_kind, for_creation, for_update, has_ended, is_derived, is_own_record, is_terminating,
};
use super::revert::{Conflict, revert};
use crate::history::catalog::Resource;
use crate::history::difference::remove;
use crate::subject::{items, text};
use serde_json::Value;
use std::collections::BTreeMap;

/// What others need comes first. A quota refuses everything until its controller has counted, so
/// it comes last.
const FIRST_KINDS: [&str; 10] = [
    "Namespace",
    "LimitRange",
    "NetworkPolicy",
    "ServiceAccount",
    "Role",
    "RoleBinding",
    "Secret",
    "ConfigMap",
    "PersistentVolumeClaim",
    "Service",
];
const LAST_KIND: &str = "ResourceQuota";
/// Owners may form a cycle.
const MAX_GENERATIONS: usize = 16;

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What the cluster makes again by itself, counted by resource.
    pub derived: BTreeMap<String, usize>,
    /// Objects that stay as they are, each with the reason.
    pub kept: Vec<String>,
    /// What can't be brought back, each with the reason.
    pub lost: Vec<String>,
}

pub struct Step {
    pub resource: Resource,
    /// What is to be written.
    pub object: Value,
    pub earlier: Value,
    /// The object that is updated. `None` for a creation.
    pub present: Option<Value>,
    /// The changes that the update takes back.
    pub overwrites: Vec<String>,
    /// Whether its values must not be printed.
    pub is_confidential: bool,
}

/// The states of one object.
pub struct Case {
    pub resource: Resource,
    pub name: String,
    pub earlier: Option<Value>,
    pub present: Option<Value>,
    pub extent: Extent,
    /// Whether the user has named this very object.
    pub is_named: bool,
    pub changes: Vec<String>,
    pub is_confidential: bool,
}

/// How much of an existing object returns.
pub enum Extent {
    Nothing,
    /// The fields in which the earlier state differs from this one.
    Fields(Value),
    Whole,
}

pub fn label(resource: &Resource, name: &str) -> String {
    format!("{}/{name}", resource.kind.to_lowercase())
}

impl Step {
    pub fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    pub fn label(&self) -> String {
        label(&self.resource, self.name())
    }
}

impl Plan {
    pub fn is_complete(&self) -> bool {
        self.lost.is_empty()
    }

    pub fn add(&mut self, case: Case) {
        let label = label(&case.resource, &case.name);
        let is_left_out = |object: &Value| is_derived(object) && !case.is_named;
        let Some(earlier) = case.earlier else {
            if matches!(case.extent, Extent::Whole)
                && case.present.is_some_and(|object| !is_left_out(&object))
            {
                self.kept.push(format!("{label}: it was created later"));
            }
            return;
        };
        if is_left_out(&earlier) {
            if case.present.is_none() {
                *self.derived.entry(case.resource.plural).or_default() += 1;
            }
            return;
        }
        if is_terminating(&earlier) {
            return self.kept.push(format!("{label}: it was being deleted already"));
        }
        if is_own_record(&earlier) {
            let list = if case.is_named {
                &mut self.lost
            } else {
                &mut self.kept
            };
            return list.push(format!(
                "{label}: the servers maintain it; `trireme apply` changes the cluster's settings"
            ));
        }
        let successor =
            (case.present.as_ref()).and_then(|present| claims::successor(&label, &earlier, present));
        if let Some(Successor::Stranger(lost)) = successor {
            return self.lost.push(lost);
        }
        let object = match (&case.present, &case.extent) {
            (Some(present), _) if successor.is_some() => present.clone(),
            (Some(present), _) if is_terminating(present) => {
                return self.lost.push(format!(
                    "{label}: it is still being deleted; try again when it is gone"
                ));
            }
            (None, Extent::Fields(_)) => {
                return self
                    .lost
                    .push(format!("{label}: it has been deleted since; undo that first"));
            }
            (None, _) if has_ended(&earlier) && !case.is_named => {
                return self
                    .kept
                    .push(format!("{label}: it had ended, and would run again"));
            }
            (None, _) => for_creation(&earlier),
            (Some(present), Extent::Nothing) => {
                if without_uids(for_update(present)) != without_uids(for_update(&earlier)) {
                    let list = if case.is_named {
                        &mut self.lost
                    } else {
                        &mut self.kept
                    };
                    list.push(format!(
                        "{label}: it exists again, and differs; --to would overwrite it"
                    ));
                }
                return;
            }
            (Some(present), extent) => {
                let after = if let Extent::Fields(after) = extent {
                    after
                } else {
                    present
                };
                match revert(
                    "",
                    Some(&for_update(&earlier)),
                    Some(&for_update(after)),
                    Some(present),
                ) {
                    Ok(Some(object)) if without_uids(object.clone()) != without_uids(present.clone()) => {
                        object
                    }
                    Ok(_) => return,
                    Err(Conflict(path)) => {
                        return self.lost.push(format!(
                            "{label}: {path} has changed again since; --to would overwrite that"
                        ));
                    }
                }
            }
        };
        self.steps.push(Step {
            resource: case.resource,
            present: case.present,
            overwrites: case.changes,
            is_confidential: case.is_confidential,
            object,
            earlier,
        });
    }

    /// Settles the fate of the claims that had this volume.
    pub fn settle_volume(&mut self, name: &str, volume: &Volume) {
        self.steps.retain_mut(|step| {
            let lost = (step.volume() == Some(name))
                .then(|| step.settle_volume(volume))
                .flatten();
            let is_futile = lost.is_some() && step.only_binds();
            self.lost.extend(lost);
            !is_futile
        });
    }

    /// Puts owners before their dependents, which need their new UIDs.
    pub fn sort(&mut self) {
        let uid = |object: &Value| text(&object["uid"]).to_owned();
        let mut generations =
            BTreeMap::from_iter(self.steps.iter().map(|step| (uid(&step.earlier["metadata"]), 0)));
        for _ in 0..MAX_GENERATIONS {
            for metadata in self.steps.iter().map(|step| &step.earlier["metadata"]) {
                let owners =
                    items(&metadata["ownerReferences"]).filter_map(|owner| generations.get(&uid(owner)));
                let generation = owners.max().map_or(0, |latest| latest + 1);
                generations.insert(uid(metadata), generation);
            }
        }
        self.steps.sort_by_cached_key(|step| {
            let kind = built_in_kind(&step.earlier);
            let rank = FIRST_KINDS
                .iter()
                .position(|first| *first == kind)
                .unwrap_or(FIRST_KINDS.len());
            let generation = generations.get(&uid(&step.earlier["metadata"])).copied();
            (kind != "Namespace", kind == LAST_KIND, generation, rank)
        });
    }
}

/// An owner that was brought back has a new UID, which is no difference.
fn without_uids(mut object: Value) -> Value {
    if let Some(Value::Array(owners)) = object.pointer_mut("/metadata/ownerReferences") {
        owners.iter_mut().for_each(|owner| remove(owner, "", "uid"));
    }
    object
}

#[cfg(test)]
mod tests {
    use super::{Case, Extent, Plan, Resource, Step, Volume};
    use serde_json::{Value, json};

    fn object(kind: &str, name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "uid": name}})
    }

    fn with(mut object: Value, field: &str, value: Value) -> Value {
        object[field] = value;
        object
    }

    fn owned(mut object: Value, owner: &str, controller: bool) -> Value {
        object["metadata"]["ownerReferences"] = json!([{"uid": owner, "controller": controller}]);
        object
    }

    fn plan(cases: impl IntoIterator<Item = (Value, Option<Value>, Extent)>) -> Plan {
        let mut plan = Plan::default();
        for (earlier, present, extent) in cases {
            let kind = earlier["kind"].as_str().unwrap().to_owned();
            plan.add(Case {
                resource: Resource {
                    plural: kind.clone(),
                    kind,
                    ..Resource::default()
                },
                name: earlier["metadata"]["name"].as_str().unwrap().to_owned(),
                earlier: Some(earlier),
                is_named: false,
                changes: Vec::new(),
                is_confidential: false,
                present,
                extent,
            });
        }
        plan.sort();
        plan
    }

    #[test]
    fn a_namespace_returns_in_order_and_without_what_controllers_make() {
        let deleted = [
            object("ResourceQuota", "quota"),
            owned(object("ConfigMap", "of-web"), "web", false),
            object("Deployment", "web"),
            owned(object("ReplicaSet", "web-1"), "web", true),
            object("ConfigMap", "kube-root-ca.crt"),
            with(
                object("Pod", "migration"),
                "status",
                json!({"phase": "Succeeded"}),
            ),
            object("ConfigMap", "settings"),
            object("Namespace", "shop"),
        ];
        let plan = plan(deleted.map(|object| (object, None, Extent::Nothing)));
        assert_eq!(
            Vec::from_iter(plan.steps.iter().map(Step::name)),
            ["shop", "settings", "web", "of-web", "quota"]
        );
        assert_eq!(Vec::from_iter(plan.derived.keys()), ["ConfigMap", "ReplicaSet"]);
        assert_eq!(plan.kept, ["pod/migration: it had ended, and would run again"]);
    }

    #[test]
    fn a_newer_state_is_overwritten_only_on_the_way_to_a_time() {
        let map = |value: i64| with(object("ConfigMap", "a"), "data", json!({"v": value}));
        let kept = plan([(map(1), Some(map(3)), Extent::Nothing)]);
        assert_eq!((kept.steps.len(), kept.kept.len()), (0, 1));
        let conflict = plan([(map(1), Some(map(3)), Extent::Fields(map(2)))]);
        assert!(conflict.steps.is_empty() && !conflict.is_complete());
        assert_eq!(
            plan([(map(1), Some(map(3)), Extent::Whole)]).steps[0].object,
            map(1)
        );
    }

    #[test]
    fn a_claim_keeps_only_a_volume_that_was_retained_for_it() {
        let volume = |policy: &str, uid: &str| {
            Volume::Found(
                json!({"spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": uid}}}),
            )
        };
        for (volume, keeps) in [
            (volume("Retain", "data"), true),
            (volume("Retain", "other"), false),
            (volume("Delete", "data"), false),
            (Volume::Gone, false),
        ] {
            let claim = with(
                object("PersistentVolumeClaim", "data"),
                "spec",
                json!({"volumeName": "v"}),
            );
            let step = &mut plan([(claim, None, Extent::Nothing)]).steps[0];
            assert_eq!(step.settle_volume(&volume).is_none(), keeps);
            assert_eq!(step.volume().is_some(), keeps);
        }
    }

    #[test]
    fn a_claim_that_exists_again_is_back_only_with_its_volume() {
        let claim = |uid: &str, volume: &str, phase: &str| {
            let mut claim = with(
                object("PersistentVolumeClaim", "data"),
                "spec",
                json!({"volumeName": volume}),
            );
            claim["metadata"]["uid"] = json!(uid);
            with(claim, "status", json!({"phase": phase}))
        };
        let retained = || {
            Volume::Found(
                json!({"spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"uid": "1"}}}),
            )
        };
        for (present, volume, binds, is_complete) in [
            (claim("2", "empty", "Bound"), retained(), false, false),
            (claim("2", "", "Pending"), retained(), false, false),
            (claim("2", "v", "Bound"), retained(), false, true),
            (claim("2", "v", "Pending"), retained(), true, true),
            (claim("2", "v", "Pending"), Volume::Gone, false, false),
            (claim("2", "v", "Pending"), Volume::Unreadable, false, false),
        ] {
            for extent in [Extent::Nothing, Extent::Whole] {
                let mut plan = plan([(claim("1", "v", "Bound"), Some(present.clone()), extent)]);
                plan.settle_volume("v", &volume);
                assert!(plan.steps.iter().all(Step::only_binds));
                assert_eq!(
                    (!plan.steps.is_empty(), plan.is_complete()),
                    (binds, is_complete),
                    "{present}"
                );
            }
        }
    }

    #[test]
    fn the_records_of_the_servers_are_left_alone() {
        for (namespace, steps) in [("kube-system", 0), ("shop", 1)] {
            let mut map = object("ConfigMap", "trireme-nodes");
            map["metadata"]["namespace"] = json!(namespace);
            assert_eq!(plan([(map, None, Extent::Whole)]).steps.len(), steps);
        }
    }
}
