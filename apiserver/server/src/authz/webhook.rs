//! Authorizes requests by sending a `SubjectAccessReview` to a webhook.
//!
//! Follows `apiserver/plugin/pkg/authorizer/webhook` (Kubernetes 1.36).

use super::{AccessRequest, WebhookDecision};
use crate::user::UserInfo;
use crate::webhook::{ResponseCache, ReviewError, ReviewServer};
use anyhow::ensure;
use apiserver_core::authorization::Decision;
use jsontree::{Value, json};
use kubecel::{Env as Expressions, EvalError, Program, Run, Type, Value as CelValue};
use kubeview::View;
use kubeview::authorization_v1::{SubjectAccessReview, SubjectAccessReviewSpec};
use std::path::PathBuf;
use std::time::Duration;
use support::Env;

/// The settings of an authorization webhook: upstream's `--authorization-webhook-*` flags, or an entry of an
/// `AuthorizationConfiguration`.
#[derive(Debug, Clone)]
pub struct AuthorizationWebhookConfig {
    pub name: String,
    /// The kubeconfig file with the webhook's address and credentials.
    pub config_file: PathBuf,
    /// The API version of the `SubjectAccessReview`: `v1` or `v1beta1`.
    pub version: String,
    /// How long a response that allows the request is cached.
    pub authorized_ttl: Duration,
    /// How long any other response is cached.
    pub unauthorized_ttl: Duration,
    pub timeout: Duration,
    /// Whether a failed call denies the request. Otherwise the next authorizer decides.
    pub denies_on_failure: bool,
    /// CEL expressions over `request`, the `spec` of the review. The webhook is called only if all are true.
    pub match_conditions: Vec<String>,
}

/// Why the webhook made no decision.
#[derive(Debug, thiserror::Error)]
enum AccessReviewError {
    #[error("matchConditions: {0}")]
    Condition(EvalError),
    #[error(transparent)]
    Call(#[from] ReviewError),
    #[error("the webhook's response has no status")]
    NoStatus,
    #[error("webhook subject access review returned both allow and deny response")]
    AllowedAndDenied,
}

pub(crate) struct WebhookAuthorizer {
    config: AuthorizationWebhookConfig,
    server: ReviewServer,
    conditions: Vec<Program>,
    cache: ResponseCache<Decision>,
}

impl WebhookAuthorizer {
    pub(super) fn new(config: &AuthorizationWebhookConfig, env: &Env) -> anyhow::Result<Self> {
        let version = &config.version;
        ensure!(
            matches!(version.as_str(), "v1" | "v1beta1"),
            "there is no SubjectAccessReview of authorization.k8s.io/{version}: use v1 or v1beta1"
        );
        let expressions = Expressions::new().variable("request", Type::Dyn);
        let conditions = config.match_conditions.iter().map(|text| {
            let program = expressions.compile(text);
            program.map_err(|error| anyhow::anyhow!("matchConditions: {error}"))
        });
        Ok(Self {
            config: config.clone(),
            server: ReviewServer::read(&config.config_file, env)?,
            conditions: conditions.collect::<anyhow::Result<_>>()?,
            cache: ResponseCache::default(),
        })
    }

    pub(crate) async fn authorize(&self, user: &UserInfo, access: &AccessRequest) -> WebhookDecision {
        let mut spec = spec(user, access);
        match self.matches_conditions(&spec) {
            Ok(true) => {}
            Ok(false) => {
                return WebhookDecision {
                    decision: Decision::NoOpinion(String::new()),
                    error: String::new(),
                };
            }
            Err(error) => return self.failed(error),
        }
        if self.config.version == "v1beta1"
            && let Some(groups) =
                SubjectAccessReviewSpec::edit(&mut spec).remove(SubjectAccessReviewSpec::GROUPS)
        {
            spec["group"] = groups;
        }
        let review = json!({"kind": "SubjectAccessReview", "metadata": {}, "spec": spec,
            "apiVersion": format!("authorization.k8s.io/{}", self.config.version)});
        let call = async {
            let response = self.server.post(&review, self.config.timeout).await?;
            let decision = decision(&response)?;
            let ttl = if decision.allowed() {
                self.config.authorized_ttl
            } else {
                self.config.unauthorized_ttl
            };
            Ok::<_, AccessReviewError>((decision, ttl))
        };
        match self.cache.get_or_call(&review, call).await {
            Ok(decision) => WebhookDecision {
                decision,
                error: String::new(),
            },
            Err(error) => self.failed(error),
        }
    }

    /// Whether all match conditions are true. A false condition takes precedence over an error in
    /// another one.
    fn matches_conditions(&self, spec: &Value) -> Result<bool, AccessReviewError> {
        let mut run = Run::new();
        run.set("request", CelValue::json(spec));
        let mut failed = None;
        for condition in &self.conditions {
            match run.test(condition) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => failed = failed.or(Some(AccessReviewError::Condition(error))),
            }
        }
        failed.map_or(Ok(true), Err)
    }

    fn failed(&self, error: AccessReviewError) -> WebhookDecision {
        log_limit::warn!(authorizer = %self.config.name, %error, "failed to evaluate an authorization webhook; applying its failure policy");
        let decision = if self.config.denies_on_failure {
            Decision::Deny
        } else {
            Decision::NoOpinion
        };
        WebhookDecision {
            decision: decision(String::new()),
            error: format!("failed to call the authorizer {:?}", self.config.name),
        }
    }
}

/// Builds the `spec` of the `SubjectAccessReview`.
fn spec(user: &UserInfo, access: &AccessRequest) -> Value {
    let mut spec = json!({"user": user.username, "groups": user.groups});
    if !user.uid.is_empty() {
        spec["uid"] = json!(user.uid);
    }
    if !user.extra.is_empty() {
        spec["extra"] = json!(user.extra);
    }
    if !access.path.is_empty() {
        spec["nonResourceAttributes"] = json!({"path": access.path, "verb": access.verb});
        return spec;
    }
    let mut attributes = json!({});
    for (field, text) in [
        ("namespace", &access.namespace),
        ("verb", &access.verb),
        ("group", &access.group),
        ("version", &access.version),
        ("resource", &access.resource),
        ("subresource", &access.subresource),
        ("name", &access.name),
    ] {
        if !text.is_empty() {
            attributes[field] = json!(text);
        }
    }
    for (field, requirements) in [
        ("fieldSelector", &access.field_selector),
        ("labelSelector", &access.label_selector),
    ] {
        if !requirements.is_empty() {
            attributes[field] = json!({"requirements": requirements});
        }
    }
    spec["resourceAttributes"] = attributes;
    spec
}

fn decision(response: &Value) -> Result<Decision, AccessReviewError> {
    let status = SubjectAccessReview::new(response).status().present();
    let status = status.ok_or(AccessReviewError::NoStatus)?;
    let reason = status.reason().to_owned();
    match (status.allowed(), status.denied()) {
        (true, true) => Err(AccessReviewError::AllowedAndDenied),
        (true, false) => Ok(Decision::Allow(reason)),
        (false, true) => Ok(Decision::Deny(reason)),
        (false, false) => Ok(Decision::NoOpinion(reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessRequest, UserInfo, decision, spec};
    use apiserver_core::RequestInfo;
    use apiserver_core::authorization::Decision;
    use jsontree::json;

    #[test]
    fn a_request_becomes_a_review_with_its_selectors() {
        let ann = UserInfo {
            username: "ann".to_owned(),
            groups: vec!["people".to_owned()],
            ..UserInfo::default()
        };
        let query = "fieldSelector=spec.nodeName%3Dn1&labelSelector=a%20in%20(b),!c";
        let info = RequestInfo::read("GET", "/api/v1/namespaces/n/pods", query).expect("a request");
        assert_eq!(
            spec(&ann, &AccessRequest::from_request(&info, query)),
            json!({"user": "ann", "groups": ["people"], "resourceAttributes": {"namespace": "n", "verb": "list", "version": "v1",
                "resource": "pods",
                "fieldSelector": {"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["n1"]}]},
                "labelSelector": {"requirements": [{"key": "a", "operator": "In", "values": ["b"]},
                    {"key": "c", "operator": "DoesNotExist"}]}}})
        );
        let info = RequestInfo::read("GET", "/version", "").expect("a request");
        assert_eq!(
            spec(&ann, &AccessRequest::from_request(&info, ""))["nonResourceAttributes"],
            json!({"path": "/version", "verb": "get"})
        );
    }

    #[test]
    fn an_answer_allows_denies_or_has_no_opinion() {
        let told = |status| decision(&json!({"status": status})).map_err(|error| error.to_string());
        assert_eq!(
            told(json!({"allowed": true, "reason": "r"})),
            Ok(Decision::Allow("r".to_owned()))
        );
        assert_eq!(
            told(json!({"allowed": false, "denied": true})),
            Ok(Decision::Deny(String::new()))
        );
        assert_eq!(
            told(json!({"allowed": false})),
            Ok(Decision::NoOpinion(String::new()))
        );
        assert!(told(json!({"allowed": true, "denied": true})).is_err());
        assert!(decision(&json!({})).is_err());
    }
}
