//! Type-checks a policy's expressions against the kinds that it matches.
//! The warnings go into the policy's status.
//!
//! A policy also works without type checking, because the types of values are checked at run time. Follows
//! `admission/plugin/policy/validating/typechecking.go` of `k8s.io/apiserver` 1.36.

use crate::registry::Registry;
use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::admission_env::typed_env;
use jsontree::{Value, json};
use kubecel::{Decl, Env, Type};
use kubeschema::{Scalar, Schema, Shape};
use kubeview::View;
use kubeview::admissionregistration_v1::{MatchResources, ValidatingAdmissionPolicy, Validation};
use std::collections::BTreeMap;

/// The maximum number of kinds that are checked.
const MAX_KINDS: usize = 10;
/// Fields nested deeper than this in a schema get the type `dyn`.
const MAX_DEPTH: u32 = 24;

/// The `expressionWarnings` of a `ValidatingAdmissionPolicy`.
pub fn warnings(policy: &Value, registry: &Registry) -> Vec<Value> {
    let policy = ValidatingAdmissionPolicy::new(policy);
    let spec = policy.spec();
    let param_kind = super::param_kind(policy);
    let params = param_kind.as_ref().and_then(|kind| decl_of(kind, registry));
    let environments: Vec<(GroupVersionKind, Env)> = kinds(spec.match_constraints(), registry)
        .into_iter()
        .filter_map(|kind| {
            let object = decl_of(&kind, registry)?;
            let mut env = typed_env(&object, params.clone(), param_kind.is_some());
            for variable in spec.variables() {
                let compiled = env.compile(variable.expression());
                let ty = compiled.map_or(Type::Dyn, |program| program.ty().clone());
                env.computed(variable.name(), ty);
            }
            Some((kind, env))
        })
        .collect();
    let mut warnings = Vec::new();
    for (i, validation) in spec.validations().iter().enumerate() {
        for field in [Validation::EXPRESSION, Validation::MESSAGE_EXPRESSION] {
            let text: &str = validation.get_as(field);
            if text.is_empty() {
                continue;
            }
            let found: Vec<String> = environments
                .iter()
                .filter_map(|(kind, env)| {
                    let error = env.compile(text).err()?;
                    let version = kind.api_version();
                    Some(format!(
                        "{version}, Kind={}: compilation failed: {error}\n",
                        kind.kind
                    ))
                })
                .collect();
            if !found.is_empty() {
                let path = format!("spec.validations[{i}].{field}");
                warnings.push(json!({"fieldRef": path, "warning": found.join("\n")}));
            }
        }
    }
    warnings
}

/// Returns the kinds that the policy's rules name. Wildcards are skipped, because they imply no type.
fn kinds(constraints: MatchResources<'_>, registry: &Registry) -> Vec<GroupVersionKind> {
    let mut found = Vec::new();
    for rule in constraints.resource_rules() {
        let lists @ [groups, versions, resources] =
            [rule.api_groups(), rule.api_versions(), rule.resources()];
        if lists.iter().any(|list| list.contains("*")) {
            continue;
        }
        for group in groups {
            for version in versions {
                for resource in resources {
                    let known = registry.lookup(group, version, resource);
                    found.extend(known.map(|resource| resource.gvk()));
                }
            }
        }
    }
    found.sort_by_key(|kind| (kind.group.clone(), kind.version.clone(), kind.kind.clone()));
    found.dedup();
    found.truncate(MAX_KINDS);
    found
}

fn decl_of(kind: &GroupVersionKind, registry: &Registry) -> Option<Decl> {
    let schema = registry.by_kind(kind)?.schema()?;
    Some(decl(schema, &mut Vec::new(), 0))
}

/// Converts a schema to a CEL declaration. `within` lists the enclosing object types.
/// A recursive type is declared with its fields only once; nested occurrences refer to it by name.
fn decl(schema: Schema<'_>, within: &mut Vec<String>, depth: u32) -> Decl {
    if depth > MAX_DEPTH {
        return Type::Dyn.into();
    }
    match schema.shape() {
        Shape::Scalar(scalar) => match scalar {
            Scalar::String => Type::String,
            Scalar::Int32 | Scalar::Int64 => Type::Int,
            Scalar::Bool => Type::Bool,
            Scalar::Double => Type::Double,
            Scalar::Bytes => Type::Bytes,
            Scalar::Time | Scalar::MicroTime => Type::Timestamp,
            // These types may be a number or a string.
            Scalar::Quantity | Scalar::IntOrString | Scalar::Duration => Type::Dyn,
        }
        .into(),
        Shape::Any(_) => Type::Dyn.into(),
        Shape::List { item, .. } => Decl::list(decl(item, within, depth + 1), u64::MAX),
        Shape::Map { value, .. } => Decl::map(decl(value, within, depth + 1), u64::MAX),
        Shape::Object(object) => {
            let name = object.def.name.to_string();
            if within.contains(&name) {
                return Decl::object(&name, BTreeMap::new());
            }
            within.push(name.clone());
            let fields: BTreeMap<String, Decl> = object
                .fields()
                .map(|(field, schema)| (field.json.to_string(), decl(schema, within, depth + 1)))
                .collect();
            within.pop();
            Decl::object(&name, fields)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::warnings;
    use crate::registry::Registry;
    use jsontree::json;

    #[test]
    fn expressions_are_held_against_the_kinds_of_the_rules() {
        let policy = |expression: &str| {
            let rule = json!({"operations": ["*"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]});
            json!({"spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]}})
        };
        let registry = Registry::built_in();
        for right in [
            "object.spec.replicas > 1",
            "object.spec.template.spec.containers.all(c, c.image.startsWith('x') && c.resources.limits['cpu'] != '1')",
            "object.metadata.creationTimestamp.getFullYear() > 2000",
        ] {
            assert_eq!(warnings(&policy(right), &registry), Vec::<jsontree::Value>::new());
        }
        let found = warnings(&policy("object.spec.replica > 1"), &registry);
        assert_eq!(found[0]["fieldRef"], "spec.validations[0].expression");
        let text = found[0]["warning"].as_str().expect("a text");
        assert!(
            text.starts_with("apps/v1, Kind=Deployment: ") && text.contains("undefined field 'replica'"),
            "{text}"
        );
        // The schema of a CRD is recursive.
        let rule = json!({"operations": ["*"], "apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"],
            "resources": ["customresourcedefinitions"]});
        let spec = json!({"spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [
            {"expression": "object.spec.versions.all(v, v.schema.openAPIV3Schema.properties.all(p, p != ''))"}]}});
        assert_eq!(warnings(&spec, &registry), Vec::<jsontree::Value>::new());
    }
}
