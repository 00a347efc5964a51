//! Matches objects against a quota's `scopes` and `scopeSelector`. Source: `podMatchesScopeFunc` and
//! `pvcMatchesScopeFunc`.

use crate::qos::{QosClass, qos_class};
use crate::selector::expression_holds;
use k8s_openapi::api::core::v1::{Affinity, PersistentVolumeClaim, Pod, ResourceQuotaSpec};

/// The properties of an object that scopes select by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scopes {
    /// The object matches no quota scope.
    None,
    Pod {
        has_deadline: bool,
        is_best_effort: bool,
        priority_class: Option<String>,
        has_cross_namespace_affinity: bool,
    },
    /// The desired, current and target VolumeAttributesClass of a claim. Unset ones are omitted.
    Claim { attributes_classes: Vec<String> },
}

impl Scopes {
    pub(super) fn for_pod(pod: &Pod) -> Self {
        let spec = pod.spec.as_ref();
        let recorded = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
        let class = recorded.filter(|class| !class.is_empty());
        let priority_class = spec.and_then(|spec| spec.priority_class_name.clone());
        let affinity = spec.and_then(|spec| spec.affinity.as_ref());
        Self::Pod {
            has_deadline: has_deadline(spec.and_then(|spec| spec.active_deadline_seconds)),
            is_best_effort: class.unwrap_or_else(|| qos_class(pod).as_str()) == QosClass::BestEffort.as_str(),
            priority_class: priority_class.filter(|class| !class.is_empty()),
            has_cross_namespace_affinity: affinity.is_some_and(crosses_namespaces),
        }
    }

    pub(super) fn for_claim(claim: &PersistentVolumeClaim) -> Self {
        let spec = claim.spec.as_ref();
        let status = claim.status.as_ref();
        let change = status.and_then(|status| status.modify_volume_status.as_ref());
        let names = [
            spec.and_then(|spec| spec.volume_attributes_class_name.clone()),
            status.and_then(|status| status.current_volume_attributes_class_name.clone()),
            change.and_then(|change| change.target_volume_attributes_class_name.clone()),
        ];
        let attributes_classes = names
            .into_iter()
            .flatten()
            .filter(|name| !name.is_empty())
            .collect();
        Self::Claim { attributes_classes }
    }

    pub(super) fn match_quota(&self, quota: &ResourceQuotaSpec) -> bool {
        requirements(quota).all(|(scope, operator, values)| {
            let holds =
                |class: Option<&String>| expression_holds(operator, values, class.map(String::as_str));
            match self {
                Self::None => false,
                Self::Pod {
                    has_deadline,
                    is_best_effort,
                    priority_class,
                    has_cross_namespace_affinity,
                } => match scope {
                    "Terminating" => *has_deadline,
                    "NotTerminating" => !has_deadline,
                    "BestEffort" => *is_best_effort,
                    "NotBestEffort" => !is_best_effort,
                    "PriorityClass" => holds(priority_class.as_ref()),
                    "CrossNamespacePodAffinity" => *has_cross_namespace_affinity,
                    _ => false,
                },
                Self::Claim { .. } if scope != "VolumeAttributesClass" => false,
                Self::Claim { attributes_classes } if attributes_classes.is_empty() => holds(None),
                Self::Claim { attributes_classes } => attributes_classes.iter().map(Some).any(holds),
            }
        })
    }
}

/// Whether the quota has scopes. Only pods and PersistentVolumeClaims count towards such a quota.
pub fn is_scoped(quota: &ResourceQuotaSpec) -> bool {
    requirements(quota).next().is_some()
}

/// Whether a pod with this `activeDeadlineSeconds` is in the scope `Terminating`.
pub fn has_deadline(active_deadline_seconds: Option<i64>) -> bool {
    active_deadline_seconds.is_some_and(|seconds| seconds >= 0)
}

/// Returns the scope, operator and values of each requirement.
/// An entry of `scopes` has the operator `Exists`.
fn requirements(quota: &ResourceQuotaSpec) -> impl Iterator<Item = (&str, &str, &[String])> {
    let plain = quota.scopes.iter().flatten();
    let plain = plain.map(|scope| (scope.as_str(), "Exists", &[][..]));
    let selector = quota.scope_selector.iter();
    let expressions = selector.flat_map(|selector| selector.match_expressions.iter().flatten());
    plain.chain(expressions.map(|expression| {
        let values = expression.values.as_deref().unwrap_or_default();
        (
            expression.scope_name.as_str(),
            expression.operator.as_str(),
            values,
        )
    }))
}

fn crosses_namespaces(affinity: &Affinity) -> bool {
    let towards = affinity.pod_affinity.iter().map(|rules| {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        (
            required,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let away = affinity.pod_anti_affinity.iter().map(|rules| {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        (
            required,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    towards.chain(away).any(|(required, preferred)| {
        let preferred = preferred
            .iter()
            .flatten()
            .map(|weighted| &weighted.pod_affinity_term);
        let mut terms = required.iter().flatten().chain(preferred);
        terms.any(|term| {
            term.namespace_selector.is_some() || term.namespaces.iter().any(|all| !all.is_empty())
        })
    })
}
