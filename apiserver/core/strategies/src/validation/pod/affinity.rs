//! Validates node and pod affinity, tolerations and topology spread constraints (`validateAffinity`,
//! `ValidateTolerations`, `validateTopologySpreadConstraints`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{names, tree};
use jsontree::Value;
use kubeview::core_v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinity,
    PodAffinityTerm, PodSpec, Taint, Toleration, TopologySpreadConstraint as Constraint,
};
use kubeview::{Field, List, View};

use super::super::check;
use crate::validation::check::{items, supported, tree_of};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const NO_SELECTOR: &str = "must not be specified when labelSelector is not set";

pub(super) fn affinity(affinity: Affinity<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let node = affinity.node_affinity();
    let node_path = path.child("nodeAffinity");
    if let Some(selector) = node.required_during_scheduling_ignored_during_execution().raw() {
        errors.extend(node_selector(selector, &node_path.child(REQUIRED)));
    }
    let preferred = node.preferred_during_scheduling_ignored_during_execution();
    for (term, path) in items(preferred, &node_path.child(PREFERRED)) {
        errors.extend(weight(term.weight(), &path));
        // Invalid label values are allowed in preferred terms; they just never match.
        errors.extend(node_term(term.preference(), false, &path.child("preference")));
    }
    for kind in [Affinity::POD_AFFINITY, Affinity::POD_ANTI_AFFINITY] {
        let affinity = affinity.get_as::<PodAffinity>(kind);
        let path = path.child(kind);
        let required = affinity.required_during_scheduling_ignored_during_execution();
        errors.extend(check::each(required, &path.child(REQUIRED), pod_term));
        let preferred = affinity.preferred_during_scheduling_ignored_during_execution();
        for (term, path) in items(preferred, &path.child(PREFERRED)) {
            errors.extend(weight(term.weight(), &path));
            errors.extend(pod_term(term.pod_affinity_term(), &path.child("podAffinityTerm")));
        }
    }
    errors
}

fn weight(weight: i64, path: &FieldPath) -> Option<FieldError> {
    let why = "must be in the range 1-100";
    (!(1..=100).contains(&weight)).then(|| FieldError::invalid(&path.child("weight"), weight, why))
}

/// Validates a `NodeSelector`, as used by pods, volumes and devices.
pub(in super::super) fn node_selector(selector: &Value, path: &FieldPath) -> ErrorList {
    let path = path.child("nodeSelectorTerms");
    let terms = NodeSelector::new(selector).node_selector_terms();
    if terms.is_empty() {
        let why = "must have at least one node selector term";
        return vec![FieldError::required(&path, why)];
    }
    check::each(terms, &path, |term, path| node_term(term, true, path))
}

fn node_term(term: NodeSelectorTerm<'_>, check_values: bool, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (requirement, path) in items(term.match_expressions(), &path.child("matchExpressions")) {
        errors.extend(node_requirement(requirement, check_values, &path));
    }
    for (requirement, path) in items(term.match_fields(), &path.child("matchFields")) {
        match requirement.operator() {
            "In" | "NotIn" if requirement.values().len() != 1 => {
                let why = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                errors.push(FieldError::required(&path.child("values"), why));
            }
            "In" | "NotIn" => {}
            other => errors.push(unknown_operator(other, &path)),
        }
        if requirement.key() == "metadata.name" {
            for (name, path) in items(requirement.values(), &path.child("values")) {
                errors.extend(check::subdomain(name, &path));
            }
        } else {
            let why = "not a valid field selector key";
            errors.push(FieldError::invalid(&path.child("key"), requirement.key(), why));
        }
    }
    errors
}

fn unknown_operator(operator: &str, path: &FieldPath) -> FieldError {
    FieldError::invalid(&path.child("operator"), operator, "not a valid selector operator")
}

fn node_requirement(requirement: NodeSelectorRequirement, check_values: bool, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let values = requirement.values();
    let values_path = path.child("values");
    match requirement.operator() {
        "In" | "NotIn" if values.is_empty() => {
            let why = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.push(FieldError::required(&values_path, why));
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(FieldError::forbidden(&values_path, why));
        }
        "Gt" | "Lt" if values.len() != 1 => {
            let why = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            errors.push(FieldError::required(&values_path, why));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => errors.push(unknown_operator(other, path)),
    }
    errors.extend(check::qualified_name(requirement.key(), &path.child("key")));
    if check_values {
        for (value, path) in items(values, &values_path) {
            errors.extend(check::invalid(&path, value, names::label_value(value)));
        }
    }
    errors
}

fn pod_term(term: PodAffinityTerm<'_>, path: &FieldPath) -> ErrorList {
    use PodAffinityTerm as Term;
    let mut errors = ErrorList::new();
    for field in [Term::LABEL_SELECTOR, Term::NAMESPACE_SELECTOR] {
        errors.extend(check::selector(term, field, path));
    }
    for namespace in term.namespaces() {
        errors.extend(check::label(namespace, &path.child("namespace")));
    }
    errors.extend(label_keys(term, path));
    let path = path.child("topologyKey");
    if term.topology_key().is_empty() {
        errors.push(FieldError::required(&path, "can not be empty"));
    }
    errors.extend(check::qualified_name(term.topology_key(), &path));
    errors
}

/// Validates the tolerations at `path`.
pub(in super::super) fn tolerations<'a>(list: List<'a, Toleration<'a>>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (toleration, path) in items(list, path) {
        let operator = toleration.operator();
        let operator_path = path.child("operator");
        let key = toleration.key();
        let value = toleration.value();
        let effect = toleration.effect();
        if !key.is_empty() {
            errors.extend(check::qualified_name(key, &path.child("key")));
        } else if operator != "Exists" {
            let why =
                "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.push(FieldError::invalid(&operator_path, operator, why));
        }
        if toleration.toleration_seconds().is_some() && effect != "NoExecute" {
            let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(FieldError::invalid(&path.child("effect"), effect, why));
        }
        match operator {
            "" | "Equal" => {
                let reasons = names::label_value(value);
                if !reasons.is_empty() {
                    errors.push(FieldError::invalid(&operator_path, value, reasons.join(";")));
                }
            }
            "Exists" if !value.is_empty() => {
                let why = "value must be empty when `operator` is 'Exists'";
                errors.push(FieldError::invalid(&operator_path, value, why));
            }
            _ => errors.extend(supported(operator, &operator_path, &["Equal", "Exists"])),
        }
        if !effect.is_empty() {
            errors.extend(taint_effect(tree_of(toleration), &path));
        }
    }
    errors
}

/// Validates the effect of a taint or toleration.
pub(in super::super) fn taint_effect(holder: &Value, path: &FieldPath) -> Option<FieldError> {
    let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    check::one_of(Taint::new(holder), Taint::EFFECT, path, &effects)
}

pub(super) fn spread<'a>(spec: PodSpec<'a>, path: &FieldPath) -> ErrorList {
    const POSITIVE: &str = "must be greater than zero";
    let mut errors = ErrorList::new();
    let constraints = spec.topology_spread_constraints();
    let kind = |constraint: Constraint<'a>| (constraint.topology_key(), constraint.when_unsatisfiable());
    let last: BTreeMap<_, usize> = constraints.iter().map(kind).zip(0..).collect();
    for (i, (constraint, path)) in items(constraints, path).enumerate() {
        let skew = constraint.max_skew();
        if skew <= 0 {
            errors.push(FieldError::invalid(&path.child("maxSkew"), skew, POSITIVE));
        }
        let (key, action) = kind(constraint);
        if key.is_empty() {
            let path = path.child("topologyKey");
            errors.push(FieldError::required(&path, "can not be empty"));
        }
        let actions = ["DoNotSchedule", "ScheduleAnyway"];
        errors.extend(supported(action, &path.child("whenUnsatisfiable"), &actions));
        if last.get(&(key, action)) != Some(&i) {
            let path = path.child("{topologyKey, whenUnsatisfiable}");
            errors.push(FieldError::duplicate(&path, format!("{{{key}, {action}}}")));
        }
        if let Some(domains) = constraint.min_domains() {
            let path = path.child("minDomains");
            if domains <= 0 {
                errors.push(FieldError::invalid(&path, domains, POSITIVE));
            }
            if action != "DoNotSchedule" {
                let why = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.push(FieldError::invalid(&path, domains, why));
            }
        }
        for field in [Constraint::NODE_AFFINITY_POLICY, Constraint::NODE_TAINTS_POLICY] {
            let policies = ["Honor", "Ignore"];
            errors.extend(check::optional_one_of(constraint, field, &path, &policies));
        }
        errors.extend(label_keys(constraint.cast(), &path));
        errors.extend(check::selector(constraint, Constraint::LABEL_SELECTOR, &path));
    }
    errors
}

/// Validates the label keys of an affinity term or a spread constraint
/// (`ValidateMatchLabelKeysAndMismatchLabelKeys`).
fn label_keys(term: PodAffinityTerm<'_>, path: &FieldPath) -> ErrorList {
    use PodAffinityTerm as Term;
    let mut errors = ErrorList::new();
    let selector = term.label_selector();
    for field in [Term::MATCH_LABEL_KEYS, Term::MISMATCH_LABEL_KEYS] {
        let keys = term.get_as::<List<&str>>(field);
        let path = path.child(field);
        if keys.is_empty() || selector.is_set() {
            errors.extend(check::each(keys, &path, check::qualified_name));
        } else {
            errors.push(FieldError::forbidden(&path, NO_SELECTOR));
        }
    }
    if term.match_label_keys().is_empty() {
        return errors;
    }
    // On create, the server added each key to the selector once, so a second occurrence comes from the user.
    let mut selected: BTreeSet<&str> = selector.match_labels().keys().collect();
    let expressions = selector.match_expressions().iter().map(|item| item.key());
    let repeated: BTreeSet<&str> = expressions.filter(|key| !selected.insert(key)).collect();
    let mismatched: BTreeSet<&str> = term.mismatch_label_keys().iter().collect();
    let last: BTreeMap<&str, usize> = term.match_label_keys().iter().zip(0..).collect();
    for (i, key) in term.match_label_keys().iter().enumerate() {
        if repeated.contains(key) && last.get(key) == Some(&i) {
            // As in upstream, this path lacks `matchLabelKeys`.
            let why = "exists in both matchLabelKeys and labelSelector";
            errors.push(FieldError::invalid(&path.index(i), key, why));
        }
        if mismatched.contains(key) {
            let why = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.push(FieldError::invalid(
                &path.child("matchLabelKeys").index(i),
                key,
                why,
            ));
        }
    }
    errors
}

/// Checks that an update of a gated pod only adds requirements to its required node affinity
/// (`validateNodeAffinityMutation`).
pub(super) fn narrowed<'a>(new: NodeAffinity<'a>, old: NodeAffinity<'a>, path: &FieldPath) -> ErrorList {
    let [now, before] = [new, old]
        .map(NodeAffinity::required_during_scheduling_ignored_during_execution)
        .map(NodeSelector::node_selector_terms);
    let path = path.child(REQUIRED).child("nodeSelectorTerms");
    if !before.is_empty() && before.len() != now.len() {
        let why = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return vec![FieldError::invalid(&path, now.as_slice(), why)];
    }
    let mut errors = ErrorList::new();
    for ((now, path), before) in items(now, &path).zip(before) {
        let kept = |field: Field<NodeSelectorTerm<'a>>| {
            let [now, before] = [now, before].map(|term| term.get_as::<List<&Value>>(field).as_slice());
            now.starts_with(before)
        };
        // An empty term matches no node, so adding requirements to it would widen the selection.
        let widened = tree::is_empty(tree_of(before)) && !tree::is_empty(tree_of(now));
        if widened || !kept(NodeSelectorTerm::MATCH_EXPRESSIONS) || !kept(NodeSelectorTerm::MATCH_FIELDS) {
            let why = "only additions are allowed (no mutations or deletions)";
            errors.push(FieldError::invalid(&path, now.raw().cloned(), why));
        }
    }
    errors
}
