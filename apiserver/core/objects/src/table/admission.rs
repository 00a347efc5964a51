//! Table printers for webhook configurations and admission policies.

use super::age::age;
use super::cell::{UNSET, cells, name, or};
use super::{AGE, NAME, Printer, column, integer};
use kubeview::View;
use kubeview::admissionregistration_v1::{
    MutatingAdmissionPolicy, ParamKind, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
    ValidatingWebhookConfiguration,
};
use kubeview::meta_v1::LabelSelector;

/// Prints both mutating and validating configurations.
pub const WEBHOOKS: Printer = Printer {
    columns: &[NAME, integer("Webhooks"), AGE],
    cells: |object, now| {
        let webhooks = ValidatingWebhookConfiguration::new(object).webhooks();
        cells![name(object), webhooks.len(), age(object, now)]
    },
};

pub const VALIDATING_POLICIES: Printer = Printer {
    columns: &[NAME, integer("Validations"), column("ParamKind"), AGE],
    cells: |object, now| {
        let spec = ValidatingAdmissionPolicy::new(object).spec();
        let kind = param_kind(spec.param_kind());
        cells![name(object), spec.validations().len(), kind, age(object, now)]
    },
};

pub const MUTATING_POLICIES: Printer = Printer {
    columns: &[NAME, integer("Mutations"), column("ParamKind"), AGE],
    cells: |object, now| {
        let spec = MutatingAdmissionPolicy::new(object).spec();
        let kind = param_kind(spec.param_kind());
        cells![name(object), spec.mutations().len(), kind, age(object, now)]
    },
};

/// Prints the bindings of both mutating and validating policies.
pub const POLICY_BINDINGS: Printer = Printer {
    columns: &[NAME, column("PolicyName"), column("ParamRef"), AGE],
    cells: |object, now| {
        let spec = ValidatingAdmissionPolicyBinding::new(object).spec();
        let reference = spec.param_ref();
        let parameter = match reference.name() {
            "" if reference.selector().is_set() => go_selector(reference.selector()),
            "" => UNSET.to_owned(),
            name => format!("{}/{name}", or(reference.namespace(), "*")),
        };
        cells![name(object), spec.policy_name(), parameter, age(object, now)]
    },
};

/// Formats a selector as its generated `String` method in Go does.
fn go_selector(selector: LabelSelector<'_>) -> String {
    let labels = selector.match_labels().iter();
    let labels = labels
        .map(|(key, value)| format!("{key}: {value},"))
        .collect::<Vec<_>>()
        .concat();
    let expressions = selector.match_expressions().iter().map(|expression| {
        let key = expression.key();
        let operator = expression.operator();
        let values = expression.values().into_iter().collect::<Vec<_>>().join(" ");
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},")
    });
    let expressions = expressions.into_iter().collect::<Vec<_>>().concat();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )
}

fn param_kind(parameter: ParamKind<'_>) -> String {
    match parameter.kind() {
        "" => UNSET.to_owned(),
        kind => format!("{}/{kind}", parameter.api_version()),
    }
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    use super::*;

    #[test]
    fn the_selector_of_a_binding_is_printed_as_in_go() {
        let selector = json!({"matchLabels": {"a": "b"},
            "matchExpressions": [{"key": "c", "operator": "In", "values": ["d", "e"]}]});
        assert_eq!(
            go_selector(LabelSelector::new(&selector)),
            "&LabelSelector{MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement{\
             LabelSelectorRequirement{Key:c,Operator:In,Values:[d e],},},}"
        );
    }
}
