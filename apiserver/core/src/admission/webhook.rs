//! Admission webhooks: matches them against requests, builds their `AdmissionReview`s, and interprets the responses.
//!
//! The server makes the HTTP calls. Follows `admission/plugin/webhook` of `k8s.io/apiserver` 1.36.

use super::expressions::{CONDITIONS_BUDGET, Inputs, MatchConditions, env};
use super::review::{Matched, Review};
use super::selection::{Equivalents, Matcher, is_exempt};
use crate::status::{ApiError, Cause, Details, Reason};
use crate::{GroupVersionKind, tree};
use base64::Engine as _;
use serde_json::{Value, json};
use std::time::Duration;

const DEFAULT_TIMEOUT_SECONDS: u64 = 10;

/// One webhook of a mutating or validating webhook configuration.
#[derive(Debug, Clone)]
pub struct Webhook {
    /// The name of the webhook configuration that contains it.
    pub configuration: String,
    pub name: String,
    /// The `clientConfig`: a URL or Service, and the CA bundle.
    pub client: Value,
    pub timeout: Duration,
    /// Whether failed calls are ignored (`failurePolicy: Ignore`).
    pub ignore_failure: bool,
    /// Whether it is called again if the object changes after its call (`reinvocationPolicy: IfNeeded`).
    pub reinvoked: bool,
    /// Whether it may be called for dry-run requests.
    dry_run: bool,
    /// The first of its `admissionReviewVersions` that this server supports.
    version: Option<&'static str>,
    matcher: Matcher,
    conditions: MatchConditions,
}

impl Webhook {
    /// The webhooks of a `MutatingWebhookConfiguration` or `ValidatingWebhookConfiguration`, in their order.
    pub fn read_all(configuration: &Value) -> Vec<Self> {
        let hooks = tree::list(configuration, &["webhooks"]).iter();
        let env = env(false);
        hooks
            .map(|hook| Self {
                configuration: tree::name(configuration).to_owned(),
                name: tree::text(hook, &["name"]).to_owned(),
                client: hook.get("clientConfig").cloned().unwrap_or_default(),
                timeout: Duration::from_secs(
                    tree::int(hook, &["timeoutSeconds"])
                        .and_then(|seconds| u64::try_from(seconds).ok())
                        .unwrap_or(DEFAULT_TIMEOUT_SECONDS),
                ),
                ignore_failure: tree::text(hook, &["failurePolicy"]) == "Ignore",
                reinvoked: tree::text(hook, &["reinvocationPolicy"]) == "IfNeeded",
                dry_run: matches!(tree::text(hook, &["sideEffects"]), "None" | "NoneOnDryRun"),
                version: tree::list(hook, &["admissionReviewVersions"])
                    .iter()
                    .find_map(|version| match version.as_str()? {
                        "v1" => Some("v1"),
                        "v1beta1" => Some("v1beta1"),
                        _ => None,
                    }),
                matcher: Matcher::read(hook, "rules", false),
                conditions: MatchConditions::read(hook, &env),
            })
            .collect()
    }

    /// Whether its rules and selectors match the request.
    ///
    /// # Errors
    /// Returns 404 if a namespace selector needs the request's namespace and it doesn't exist.
    pub fn selects(
        &self,
        review: &Review<'_>,
        equivalents: Equivalents<'_>,
    ) -> Result<Option<Matched>, ApiError> {
        if is_exempt(review.kind) {
            return Ok(None);
        }
        self.matcher.matches(review, equivalents)
    }

    pub fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Evaluates the webhook's `matchConditions`.
    ///
    /// # Errors
    /// Returns 403 if a condition fails to evaluate and the failure policy isn't `Ignore`.
    pub fn applies(&self, review: &Review<'_>, inputs: &Inputs<'_>) -> Result<bool, ApiError> {
        self.conditions
            .evaluate(inputs.run(CONDITIONS_BUDGET))
            .map_err(|why| ApiError::forbidden(&review.resource.group_resource(), review.name, why))
    }

    /// Builds the `AdmissionReview` to send. The objects in `review` must already be in the matched version.
    ///
    /// # Errors
    /// Fails if the webhook doesn't support dry runs and this is one, or accepts no known `AdmissionReview` version.
    pub fn build_review(&self, review: &Review<'_>, matched: &Matched, uid: &str) -> Result<Value, Failure> {
        if review.dry_run && !self.dry_run {
            let why = format!("admission webhook {:?} does not support dry run", self.name);
            return Err(Failure::Rejected(ApiError::bad_request(why)));
        }
        let version = self.version.ok_or_else(|| {
            Failure::Call(
                "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)"
                    .to_owned(),
            )
        })?;
        let mut request = review.request(matched);
        request.insert("uid".to_owned(), uid.into());
        let object = |object: Option<&Value>| object.cloned().unwrap_or_default();
        request.insert("object".to_owned(), object(review.object));
        request.insert("oldObject".to_owned(), object(review.old));
        Ok(
            json!({"kind": "AdmissionReview", "apiVersion": format!("admission.k8s.io/{version}"), "request": request}),
        )
    }

    /// Parses the `AdmissionReview` that a webhook returned.
    ///
    /// # Errors
    /// Fails if it isn't a valid response to the review with this `uid`.
    pub fn verdict(&self, body: &Value, uid: &str, mutating: bool) -> Result<Verdict, Failure> {
        let wrong = |why: String| Failure::Call(format!("received invalid webhook response: {why}"));
        let response =
            tree::at(body, &["response"]).ok_or_else(|| wrong("webhook response was absent".to_owned()))?;
        let strict = self.version == Some("v1");
        let patch = tree::text(response, &["patch"]);
        let patch_type = tree::at(response, &["patchType"]).and_then(Value::as_str);
        if strict {
            let given = tree::text(response, &["uid"]);
            if given != uid {
                return Err(wrong(format!("expected response.uid={uid:?}, got {given:?}")));
            }
            let (version, kind) = (tree::text(body, &["apiVersion"]), tree::text(body, &["kind"]));
            if (version, kind) != ("admission.k8s.io/v1", "AdmissionReview") {
                let shown = GroupVersionKind::from_api_version(version, kind);
                return Err(wrong(format!(
                    "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {}, Kind={}",
                    shown.api_version(),
                    shown.kind
                )));
            }
            match (mutating, patch.is_empty(), patch_type) {
                (true, false, None) => {
                    return Err(wrong(
                        "webhook returned response.patch but not response.patchType".to_owned(),
                    ));
                }
                (true, true, Some(_)) => {
                    return Err(wrong(
                        "webhook returned response.patchType but not response.patch".to_owned(),
                    ));
                }
                (false, false, _) => {
                    return Err(wrong(
                        "validating webhook may not return response.patch".to_owned(),
                    ));
                }
                (false, _, Some(_)) => {
                    return Err(wrong(
                        "validating webhook may not return response.patchType".to_owned(),
                    ));
                }
                _ => {}
            }
        }
        let allowed = tree::flag(response, &["allowed"]);
        let patch = if patch.is_empty() || !mutating || !allowed {
            None
        } else if strict && patch_type != Some("JSONPatch") {
            let why = format!("unsupported patch type {:?}", patch_type.unwrap_or_default());
            return Err(Failure::Call(why));
        } else {
            let decoded = base64::engine::general_purpose::STANDARD.decode(patch);
            Some(decoded.map_err(|error| {
                Failure::Call(format!("received undecodable patch in webhook response: {error}"))
            })?)
        };
        let warnings = tree::list(response, &["warnings"])
            .iter()
            .filter_map(Value::as_str);
        let annotations = tree::strings(response, &["auditAnnotations"]);
        Ok(Verdict {
            rejection: (!allowed).then(|| self.denial_error(response.get("status").unwrap_or(&Value::Null))),
            patch: patch.filter(|patch| patch.as_slice() != b"[]"),
            warnings: warnings.map(str::to_owned).collect(),
            annotations: annotations
                .map(|(key, value)| (format!("{}/{key}", self.name), value.to_owned()))
                .collect(),
        })
    }

    /// Converts the status of a webhook's denial to the error for the client. Follows `webhook/errors/statuserror.go`.
    fn denial_error(&self, status: &Value) -> ApiError {
        let denied = format!("admission webhook {:?} denied the request", self.name);
        let (message, reason) = (tree::text(status, &["message"]), tree::text(status, &["reason"]));
        let message = match (message, reason) {
            ("", "") => format!("{denied} without explanation"),
            ("", reason) => format!("{denied}: {reason}"),
            (message, _) => format!("{denied}: {message}"),
        };
        let code = tree::int(status, &["code"]).and_then(|code| u16::try_from(code).ok());
        let code = code.filter(|code| (400..600).contains(code)).unwrap_or(400);
        let mut error = ApiError::new(code, Reason::from_text(reason), message);
        error.details = status.get("details").map(|details| Box::new(details_of(details)));
        error
    }
}

fn details_of(details: &Value) -> Details {
    let text = |field: &str| tree::text(details, &[field]).to_owned();
    let causes = tree::list(details, &["causes"]).iter().map(|cause| Cause {
        reason: tree::text(cause, &["reason"]).to_owned(),
        message: tree::text(cause, &["message"]).to_owned(),
        field: tree::text(cause, &["field"]).to_owned(),
    });
    Details {
        name: text("name"),
        group: text("group"),
        kind: text("kind"),
        uid: text("uid"),
        causes: causes.collect(),
        retry_after_seconds: tree::int(details, &["retryAfterSeconds"])
            .and_then(|seconds| u32::try_from(seconds).ok())
            .unwrap_or(0),
    }
}

/// The reason why a webhook call produced no decision.
#[derive(Debug, Clone, PartialEq)]
pub enum Failure {
    /// The call failed or the response was invalid. The failure policy applies.
    Call(String),
    /// The request is rejected regardless of the failure policy.
    Rejected(ApiError),
}

impl Failure {
    /// Returns the error for the client, for a failure that isn't ignored.
    pub fn into_error(self, webhook: &str) -> ApiError {
        match self {
            Self::Call(why) => ApiError::internal(format!("failed calling webhook {webhook:?}: {why}")),
            Self::Rejected(error) => error,
        }
    }
}

/// A webhook's decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Verdict {
    /// The error for the client if the webhook denied the request.
    pub rejection: Option<ApiError>,
    /// A JSON patch of the object that was sent.
    pub patch: Option<Vec<u8>>,
    pub warnings: Vec<String>,
    /// Audit annotations, with keys prefixed by the webhook's name.
    pub annotations: Vec<(String, String)>,
}

#[cfg(test)]
mod tests;
