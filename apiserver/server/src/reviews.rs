//! Serves the review APIs, such as `SubjectAccessReview` and `TokenReview`, whose objects are never stored.
//!
//! Follows pkg/registry/{authorization,authentication} (Kubernetes 1.36).

use crate::access::allowed;
use crate::authz::{AccessDecision, AccessRequest};
use crate::call::{Call, value_response};
use crate::http::Response;
use crate::state::State;
use crate::user::{UserInfo, owned};
use apiserver_core::authorization::RuleSet;
use apiserver_core::options::{WriteKind, WriteOptions};
use apiserver_core::{ApiError, Resource, metadata, validation};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::authentication_v1::TokenReview;
use kubeview::authorization_v1::{
    SelfSubjectRulesReview, SubjectAccessReview, SubjectAccessReviewSpec, SubjectAccessReviewStatus,
    SubjectRulesReviewStatus,
};

pub(crate) async fn handle(
    state: &State,
    resource: &Resource,
    call: &mut Call,
) -> Result<Response, ApiError> {
    if resource.aggregated {
        return crate::usage::handle(state, resource, call).await;
    }
    match (resource.gvr.resource.as_str(), call.info.verb.as_str()) {
        ("bindings", "create") => return crate::subresources::bind_by_body(state, call).await,
        ("componentstatuses", "get" | "list") => {
            return crate::component_statuses::handle(state, resource, call).await;
        }
        (_, "create") => {}
        (_, verb) => return Err(resource.unsupported(verb)),
    }
    let options = WriteOptions::from_query(call.query(), WriteKind::Create)?;
    let mut review = call.decode_object(&resource.gvk(), options.field_validation)?;
    let mut writer = crate::writer::Writer::from_call(call, &options);
    crate::ownership::request(&mut review, None, &Default::default(), resource, &writer);
    metadata::check_namespace(&mut review, resource, &call.info.namespace)?;
    Box::pin(crate::admission::admit_posted(
        state,
        resource,
        call,
        &mut writer,
        &mut review,
    ))
    .await?;
    let errors = validation::access_review(&resource.gvr.resource, &call.info.namespace, &review);
    if !errors.is_empty() {
        return Err(ApiError::invalid(
            &resource.gvr.group,
            &resource.kind,
            "",
            &errors,
        ));
    }
    // The three kinds of access reviews share these fields.
    let spec = SubjectAccessReview::new(&review).spec();
    let status = match resource.gvr.resource.as_str() {
        "selfsubjectaccessreviews" => review_access(state, spec, &call.user).await?,
        "subjectaccessreviews" | "localsubjectaccessreviews" => {
            review_access(state, spec, &subject(spec)).await?
        }
        "selfsubjectrulesreviews" => rules(state, &review, &call.user)?,
        "selfsubjectreviews" => json!({"userInfo": call.user.to_json()}),
        "tokenreviews" => token(state, &review).await?,
        _ => return Err(resource.unsupported(&call.info.verb)),
    };
    let mut edit = SubjectAccessReview::edit(&mut review);
    // Upstream answers these two with a new object.
    if matches!(
        resource.gvr.resource.as_str(),
        "selfsubjectreviews" | "selfsubjectrulesreviews"
    ) {
        edit.remove(SubjectAccessReview::METADATA);
    }
    if resource.gvr.resource == "selfsubjectrulesreviews" {
        edit.spec().set(json!({}));
    }
    if resource.gvr.resource == "selfsubjectreviews" {
        edit.metadata().creation_timestamp().set(call.now_text());
    }
    edit.status().set(status);
    edit.metadata().ensure();
    Ok(value_response(201, &review, call.accepted))
}

async fn review_access(
    state: &State,
    spec: SubjectAccessReviewSpec<'_>,
    user: &UserInfo,
) -> Result<Value, ApiError> {
    let access = match spec.resource_attributes().present() {
        Some(attributes) => {
            let fields = attributes.field_selector().requirements();
            let field_equals = fields
                .iter()
                .filter(|field| field.operator() == "In" && field.values().len() == 1)
                .filter_map(|field| Some((field.key().to_owned(), field.values().first()?.to_owned())))
                .collect();
            AccessRequest {
                verb: attributes.verb().to_owned(),
                path: String::new(),
                group: attributes.group().to_owned(),
                version: attributes.version().to_owned(),
                resource: attributes.resource().to_owned(),
                subresource: attributes.subresource().to_owned(),
                namespace: attributes.namespace().to_owned(),
                name: attributes.name().to_owned(),
                field_equals,
                field_selector: fields.as_slice().to_vec(),
                label_selector: attributes.label_selector().requirements().as_slice().to_vec(),
            }
        }
        None => AccessRequest {
            verb: spec.non_resource_attributes().verb().to_owned(),
            path: spec.non_resource_attributes().path().to_owned(),
            ..AccessRequest::default()
        },
    };
    let AccessDecision {
        allowed,
        denied,
        reason,
        error,
    } = allowed(state, user, &access).await?;
    let mut status = json!({"allowed": allowed});
    let mut edit = SubjectAccessReviewStatus::edit(&mut status);
    if denied {
        edit.denied().set(true);
    }
    if !reason.is_empty() {
        edit.reason().set(reason);
    }
    let mut errors: Vec<_> = Some(error)
        .filter(|error| !error.is_empty())
        .into_iter()
        .collect();
    errors.extend(validation::ignored_selectors(spec.resource_attributes()));
    if !errors.is_empty() {
        edit.evaluation_error().set(errors.join("; "));
    }
    Ok(status)
}

/// Returns the user in the `spec` of a `SubjectAccessReview`.
fn subject(spec: SubjectAccessReviewSpec<'_>) -> UserInfo {
    let extra = spec.extra().iter();
    UserInfo {
        username: spec.user().to_owned(),
        uid: spec.uid().to_owned(),
        groups: owned(spec.groups()),
        extra: extra
            .map(|(key, values)| (key.to_owned(), owned(values)))
            .collect(),
        ..UserInfo::default()
    }
}

fn rules(state: &State, review: &Value, user: &UserInfo) -> Result<Value, ApiError> {
    let namespace = SelfSubjectRulesReview::new(review).spec().namespace();
    if namespace.is_empty() {
        return Err(ApiError::bad_request("no namespace on request"));
    }
    let rules = state
        .authorizers
        .rules_for(&state.authorizer, user.subject(), namespace);
    let mut set = RuleSet::from_rules(&rules);
    if user.in_group("system:masters") {
        set.resource_rules
            .insert(0, json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
        set.non_resource_rules
            .insert(0, json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
    }
    let mut status = json!({"resourceRules": set.resource_rules, "nonResourceRules": set.non_resource_rules,
        "incomplete": false});
    if state.authorizers.has_webhook() {
        let mut status = SubjectRulesReviewStatus::edit(&mut status);
        status.incomplete().set(true);
        let why = "webhook authorizer does not support user rule resolution";
        status.evaluation_error().set(why);
    }
    Ok(status)
}

async fn token(state: &State, review: &Value) -> Result<Value, ApiError> {
    let spec = TokenReview::new(review).spec();
    let mut audiences = owned(spec.audiences());
    if audiences.is_empty() {
        audiences.extend_from_slice(state.tokens.audiences());
    }
    let token = spec.token();
    if token.is_empty() {
        return Err(ApiError::bad_request(
            "token is required for TokenReview in authentication",
        ));
    }
    match crate::authn::authenticate_token(state, token, &audiences, None).await? {
        Some((mut user, common)) => {
            user.groups.push("system:authenticated".to_owned());
            Ok(json!({"authenticated": true, "user": user.to_json(), "audiences": common}))
        }
        None => Ok(json!({"user": {}, "error": "invalid bearer token"})),
    }
}
