//! CEL admission policies, their bindings and their parameters.
//!
//! [`validating`] checks an object, and [`mutating`] changes it. Neither does I/O: parameters come from
//! [`Params`], which the server backs with its caches. Follows `admission/plugin/policy` of
//! `k8s.io/apiserver` 1.36.

pub mod mutating;
pub mod type_checking;
pub mod validating;

use super::expressions::{BUDGET, Expression, ExpressionError, Inputs, MatchConditions};
use super::review::{Matched, Review};
use super::selection::{Equivalents, Matcher, is_exempt_from_policies};
use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::admission_env::env;
use apiserver_objects_core::label_selector::LabelSelector;
use apiserver_objects_core::status::ApiError;
use jsontree::Value;
use kubecel::{Authorizer, Env, EvalError, Run};
use kubeview::View;
use kubeview::admissionregistration_v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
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
    ) -> Result<Vec<Arc<Value>>, ParamsError>;
}

/// Why the parameters of a binding can't be looked up.
#[derive(Debug, thiserror::Error)]
pub enum ParamsError {
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    ClusterScopedKind,
    #[error("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")]
    ClusterScopedRequest,
    #[error("failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'")]
    UnknownKind { api_version: String, kind: String },
    #[error("paramKind kind `{kind}` not yet synced to use for admission")]
    NotSynced { kind: String },
    #[error(transparent)]
    Conversion(ApiError),
}

/// The dependencies that admission policies need besides the request.
pub struct PolicyContext<'a> {
    pub equivalents: Equivalents<'a>,
    pub params: &'a dyn Params,
    pub authorizer: &'a dyn Authorizer,
    /// Converts an object of the request to another API version.
    pub convert: &'a dyn Fn(&Value, &GroupVersionKind) -> Result<Value, ApiError>,
}

/// An error in evaluating a policy. The policy's `failurePolicy` decides the outcome.
/// The messages are upstream's.
#[derive(Debug, thiserror::Error)]
enum PolicyError {
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Params(ParamsError),
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    NoParams,
    #[error("failed to convert object version: {0}")]
    Conversion(ApiError),
    #[error(transparent)]
    NotJson(EvalError),
    #[error("JSON Patch: {0}")]
    Patch(ApiError),
    #[error("error applying patch: {0}")]
    Merge(Box<dyn std::error::Error>),
    #[error(
        "valueExpression '{text}' resulted in unsupported return type: {ty}. Return type must be either string or null."
    )]
    AnnotationType { text: String, ty: String },
}

impl Policy {
    /// Parses a policy and selects the `bindings` that refer to it. Also returns a CEL
    /// environment that declares the policy's variables. This works for mutating policies too,
    /// because they have the same fields.
    fn read(policy: ValidatingAdmissionPolicy<'_>, bindings: &[Arc<Value>]) -> (Self, Env) {
        let spec = policy.spec();
        let params = param_kind(policy);
        let mut env = env(params.is_some());
        let mut variables = Vec::new();
        for variable in spec.variables() {
            let name = variable.name();
            let expression = Expression::compile(&env, variable.expression());
            let ty = expression
                .program
                .as_ref()
                .map_or(kubecel::Type::Dyn, |program| program.ty().clone());
            env.computed(name, ty);
            variables.push((name.to_owned(), expression));
        }
        let name = policy.metadata().name();
        let bindings = bindings
            .iter()
            .map(|binding| ValidatingAdmissionPolicyBinding::new(binding))
            .filter(|binding| binding.spec().policy_name() == name);
        let ignore_failure = spec.failure_policy() == Some("Ignore");
        let read = Self {
            name: name.to_owned(),
            params,
            ignore_failure,
            matcher: Matcher::for_policy(spec.match_constraints()),
            conditions: MatchConditions::compile(spec.match_conditions(), ignore_failure, &env),
            variables,
            bindings: bindings.map(Binding::read).collect(),
        };
        (read, env)
    }

    /// Prepares a CEL evaluation with `inputs` and the policy's variables.
    ///
    /// # Errors
    /// Fails if one of the variables doesn't compile.
    fn run<'a>(&'a self, inputs: &Inputs<'a>) -> Result<Run<'a>, ExpressionError> {
        let mut run = inputs.run(BUDGET);
        for (name, expression) in &self.variables {
            let program = expression.program.as_ref().map_err(Clone::clone)?;
            run.compute(name, program);
        }
        Ok(run)
    }

    /// Whether the policy's own rules match the request. Unlike webhooks, policies never see reviews such as
    /// a TokenReview (`pkg/kubeapiserver/admission/exclusion`).
    fn selects(&self, review: &Review<'_>, context: &PolicyContext<'_>) -> Result<Option<Matched>, ApiError> {
        let group = review.resource.gvr.group.as_str();
        let is_review =
            matches!(group, "authentication.k8s.io" | "authorization.k8s.io") && !review.resource.custom;
        if self.bindings.is_empty() || is_exempt_from_policies(review.resource) || is_review {
            return Ok(None);
        }
        self.matcher.matches(review, context.equivalents)
    }

    /// Returns a binding's parameter objects, or a single `None` if the policy is evaluated
    /// without parameters.
    fn params_of(
        &self,
        binding: &Binding,
        review: &Review<'_>,
        context: &PolicyContext<'_>,
    ) -> Result<Vec<Option<Arc<Value>>>, PolicyError> {
        let (Some(kind), Some(reference)) = (&self.params, &binding.params) else {
            return Ok(vec![None]);
        };
        let found = context
            .params
            .find(kind, reference, review.namespace)
            .map_err(PolicyError::Params)?;
        if found.is_empty() && reference.required {
            return Err(PolicyError::NoParams);
        }
        Ok(found.into_iter().map(Some).collect())
    }
}

fn param_kind(policy: ValidatingAdmissionPolicy<'_>) -> Option<GroupVersionKind> {
    let kind = policy.spec().param_kind().present()?;
    Some(GroupVersionKind::from_api_version(
        kind.api_version(),
        kind.kind(),
    ))
}

impl Binding {
    /// Parses a binding. The binding of a mutating policy has the same fields, except for
    /// `validationActions`.
    fn read(binding: ValidatingAdmissionPolicyBinding<'_>) -> Self {
        let spec = binding.spec();
        Self {
            name: binding.metadata().name().to_owned(),
            matcher: Matcher::for_policy(spec.match_resources()),
            params: spec.param_ref().present().map(|reference| ParamRef {
                name: reference.name().to_owned(),
                namespace: reference.namespace().to_owned(),
                selector: reference
                    .selector()
                    .present()
                    .map(|selector| LabelSelector::from_object(selector.raw())),
                required: reference.parameter_not_found_action() != Some("Allow"),
            }),
            actions: spec.validation_actions().iter().map(str::to_owned).collect(),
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
    fn new(review: &Review<'a>, matched: &Matched, context: &PolicyContext<'_>) -> Result<Self, PolicyError> {
        let converted = |object: Option<&'a Value>| {
            let converted = object.map(|object| {
                if matched.kind == *review.kind {
                    Ok(Cow::Borrowed(object))
                } else {
                    (context.convert)(object, &matched.kind).map(Cow::Owned)
                }
            });
            converted.transpose().map_err(PolicyError::Conversion)
        };
        Ok(Self {
            object: converted(review.object)?,
            old: converted(review.old)?,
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
