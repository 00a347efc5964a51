//! CEL admission policies, their bindings and their parameters.
//!
//! [`validating`] checks an object, and [`mutating`] changes it. Neither does I/O: parameters come from [`Params`],
//! which the server backs with its caches. Follows `admission/plugin/policy` of `k8s.io/apiserver` 1.36.

pub mod mutating;
pub mod type_checking;
pub mod validating;

use super::expressions::{BUDGET, Expression, Inputs, MatchConditions, env};
use super::review::{Matched, Review};
use super::selection::{Equivalents, Matcher, is_exempt};
use crate::label_selector::LabelSelector;
use crate::status::ApiError;
use crate::{GroupVersionKind, tree};
use apiserver_cel::{Authorizer, Env, Run};
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// The fields that validating and mutating admission policies share.
#[derive(Debug, Clone)]
pub struct Policy {
    pub name: String,
    /// The policy's `paramKind`, if it takes parameters.
    pub params: Option<GroupVersionKind>,
    ignore_failure: bool,
    matcher: Matcher,
    conditions: MatchConditions,
    variables: Vec<(String, Expression)>,
    pub bindings: Vec<Binding>,
}

/// A policy binding, which applies a policy to matching resources.
#[derive(Debug, Clone)]
pub struct Binding {
    pub name: String,
    matcher: Matcher,
    params: Option<ParamRef>,
    actions: Vec<String>,
}

/// The objects that a binding passes to its policy as parameters.
#[derive(Debug, Clone)]
pub struct ParamRef {
    pub name: String,
    /// If empty, the request's namespace is used.
    pub namespace: String,
    pub selector: Option<LabelSelector>,
    required: bool,
}

/// Looks up the parameter objects of a policy binding.
pub trait Params {
    /// # Errors
    /// Fails if the kind isn't served, or the reference isn't valid for that kind.
    fn find(
        &self,
        kind: &GroupVersionKind,
        reference: &ParamRef,
        namespace: &str,
    ) -> Result<Vec<Arc<Value>>, String>;
}

/// The dependencies that admission policies need besides the request.
pub struct PolicyContext<'a> {
    pub equivalents: Equivalents<'a>,
    pub params: &'a dyn Params,
    pub authorizer: &'a dyn Authorizer,
    /// Converts an object of the request to another API version.
    pub convert: &'a dyn Fn(&Value, &GroupVersionKind) -> Result<Value, String>,
}

impl std::fmt::Debug for PolicyContext<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PolicyContext")
    }
}

impl Policy {
    /// Parses a policy and picks its own bindings from `bindings`. Also returns the CEL environment with its variables.
    fn read(policy: &Value, bindings: &[Arc<Value>]) -> (Self, Env) {
        let spec = policy.get("spec").unwrap_or(&Value::Null);
        let params = tree::at(spec, &["paramKind"]).map(|kind| {
            GroupVersionKind::from_api_version(tree::text(kind, &["apiVersion"]), tree::text(kind, &["kind"]))
        });
        let mut env = env(params.is_some());
        let mut variables = Vec::new();
        for variable in tree::list(spec, &["variables"]) {
            let name = tree::text(variable, &["name"]);
            let expression = Expression::compile(&env, tree::text(variable, &["expression"]));
            let ty = expression
                .program
                .as_ref()
                .map_or(apiserver_cel::Type::Dyn, |program| program.ty().clone());
            env.computed(name, ty);
            variables.push((name.to_owned(), expression));
        }
        let name = tree::name(policy);
        let of_it = bindings
            .iter()
            .filter(|binding| tree::text(binding, &["spec", "policyName"]) == name);
        let constraints = spec.get("matchConstraints").unwrap_or(&Value::Null);
        let read = Self {
            name: name.to_owned(),
            params,
            ignore_failure: tree::text(spec, &["failurePolicy"]) == "Ignore",
            matcher: Matcher::read(constraints, "resourceRules", true),
            conditions: MatchConditions::read(spec, &env),
            variables,
            bindings: of_it.map(|binding| Binding::read(binding)).collect(),
        };
        (read, env)
    }

    /// Prepares a CEL evaluation with `inputs` and the policy's variables.
    ///
    /// # Errors
    /// Fails if one of the variables doesn't compile.
    fn run<'a>(&'a self, inputs: &Inputs<'a>) -> Result<Run<'a>, String> {
        let mut run = inputs.run(BUDGET);
        for (name, expression) in &self.variables {
            let program = expression.program.as_ref().map_err(String::clone)?;
            run.compute(name, program);
        }
        Ok(run)
    }

    /// Whether the policy's own rules match the request.
    fn selects(&self, review: &Review<'_>, context: &PolicyContext<'_>) -> Result<Option<Matched>, ApiError> {
        if is_exempt(review.kind) {
            return Ok(None);
        }
        self.matcher.matches(review, context.equivalents)
    }

    /// Returns a binding's parameter objects, or a single `None` if the policy is evaluated without parameters.
    fn params_of(
        &self,
        binding: &Binding,
        review: &Review<'_>,
        context: &PolicyContext<'_>,
    ) -> Result<Vec<Option<Arc<Value>>>, String> {
        let (Some(kind), Some(reference)) = (&self.params, &binding.params) else {
            return Ok(vec![None]);
        };
        let found = context.params.find(kind, reference, review.namespace)?;
        if found.is_empty() && reference.required {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }
        Ok(found.into_iter().map(Some).collect())
    }
}

impl Binding {
    fn read(binding: &Value) -> Self {
        let spec = binding.get("spec").unwrap_or(&Value::Null);
        let resources = spec.get("matchResources").unwrap_or(&Value::Null);
        let actions = tree::list(spec, &["validationActions"])
            .iter()
            .filter_map(Value::as_str);
        Self {
            name: tree::name(binding).to_owned(),
            matcher: Matcher::read(resources, "resourceRules", true),
            params: tree::at(spec, &["paramRef"]).map(|reference| ParamRef {
                name: tree::text(reference, &["name"]).to_owned(),
                namespace: tree::text(reference, &["namespace"]).to_owned(),
                selector: tree::at(reference, &["selector"])
                    .map(|selector| LabelSelector::from_object(Some(selector))),
                required: tree::text(reference, &["parameterNotFoundAction"]) != "Allow",
            }),
            actions: actions.map(str::to_owned).collect(),
        }
    }
}

/// The objects of a request, converted to the API version that a policy matched.
struct VersionedObjects<'a> {
    object: Option<Cow<'a, Value>>,
    old: Option<Cow<'a, Value>>,
    request: Value,
}

impl<'a> VersionedObjects<'a> {
    /// # Errors
    /// Fails if an object can't be converted.
    fn new(review: &Review<'a>, matched: &Matched, context: &PolicyContext<'_>) -> Result<Self, String> {
        let shown = |object: Option<&'a Value>| {
            let shown = object.map(|object| {
                if matched.kind == *review.kind {
                    Ok(Cow::Borrowed(object))
                } else {
                    (context.convert)(object, &matched.kind).map(Cow::Owned)
                }
            });
            shown.transpose()
        };
        let (object, old) = (shown(review.object), shown(review.old));
        let failed = |why: String| format!("failed to convert object version: {why}");
        Ok(Self {
            object: object.map_err(failed)?,
            old: old.map_err(failed)?,
            request: Value::Object(review.request(matched)),
        })
    }

    fn inputs<'v>(
        &'v self,
        review: &Review<'v>,
        matched: &Matched,
        params: Option<&'v Value>,
        authorizer: &'v dyn Authorizer,
    ) -> Inputs<'v> {
        Inputs {
            object: self.object.as_deref(),
            old: self.old.as_deref(),
            params,
            ..Inputs::new(review, matched, &self.request, authorizer)
        }
    }
}

#[cfg(test)]
mod tests;
