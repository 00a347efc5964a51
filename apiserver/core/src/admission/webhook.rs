//! Admission webhooks: matches them against requests, builds their `AdmissionReview`s, and
//! interprets the responses.
//!
//! The server makes the HTTP calls. Follows `admission/plugin/webhook` of `k8s.io/apiserver` 1.36.

use super::expressions::{CONDITIONS_BUDGET, Inputs, MatchConditions};
use super::review::{Matched, Review};
use super::selection::{Equivalents, Matcher, is_exempt_from_webhooks};
use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::admission_env::env;
use apiserver_objects_core::field_validation::parse_json;
use apiserver_objects_core::status::{ApiError, Cause, Details, Reason};
use base64::Engine as _;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::admission_v1::{AdmissionRequest, AdmissionResponse, AdmissionReview};
use kubeview::admissionregistration_v1::MutatingWebhookConfiguration;
use kubeview::meta_v1::{Status, StatusDetails};
use std::time::Duration;

const DEFAULT_TIMEOUT_SECONDS: u64 = 10;

/// One webhook of a mutating or validating webhook configuration.
#[derive(Debug, Clone)]
pub struct Webhook {
    /// The name of the webhook configuration that contains this webhook.
    pub configuration: String,
    pub name: String,
    /// The `clientConfig`: a URL or Service, and the CA bundle.
    pub client: Value,
    pub timeout: Duration,
    /// Whether failed calls are ignored (`failurePolicy: Ignore`).
    pub ignore_failure: bool,
    /// Whether the webhook is called again if the object changes after its call
    /// (`reinvocationPolicy: IfNeeded`).
    pub reinvoked: bool,
    /// Whether the webhook may be called for dry-run requests.
    dry_run: bool,
    /// The first of the webhook's `admissionReviewVersions` that this server supports.
    version: Option<&'static str>,
    matcher: Matcher,
    conditions: MatchConditions,
}

impl Webhook {
    /// The webhooks of a `MutatingWebhookConfiguration` or `ValidatingWebhookConfiguration`, in their order.
    pub fn read_all(configuration: &Value) -> Vec<Self> {
        // A validating configuration has the same fields, except for `reinvocationPolicy`.
        let configuration = MutatingWebhookConfiguration::new(configuration);
        let env = env(false);
        let hooks = configuration.webhooks().iter().map(|hook| {
            let seconds = hook
                .timeout_seconds()
                .and_then(|seconds| u64::try_from(seconds).ok());
            let ignore_failure = hook.failure_policy() == Some("Ignore");
            let mut versions = hook.admission_review_versions().iter();
            Self {
                configuration: configuration.metadata().name().to_owned(),
                name: hook.name().to_owned(),
                client: hook.client_config().raw().cloned().unwrap_or_default(),
                timeout: Duration::from_secs(seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS)),
                ignore_failure,
                reinvoked: hook.reinvocation_policy() == Some("IfNeeded"),
                dry_run: matches!(hook.side_effects(), Some("None" | "NoneOnDryRun")),
                version: versions
                    .find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| *known == version)),
                matcher: Matcher::for_webhook(hook),
                conditions: MatchConditions::compile(hook.match_conditions(), ignore_failure, &env),
            }
        });
        hooks.collect()
    }

    /// Whether the webhook's rules and selectors match the request.
    ///
    /// # Errors
    /// Returns 404 if a namespace selector needs the request's namespace and it doesn't exist.
    pub fn selects(
        &self,
        review: &Review<'_>,
        equivalents: Equivalents<'_>,
    ) -> Result<Option<Matched>, ApiError> {
        if is_exempt_from_webhooks(review.resource) {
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
            .map_err(|why| review.forbidden(why))
    }

    /// Builds the `AdmissionReview` to send. The objects in `review` must already be in the matched version.
    ///
    /// # Errors
    /// Fails if the request is a dry run and the webhook doesn't support dry runs, or if the webhook accepts
    /// no known `AdmissionReview` version.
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
        let mut request = Value::Object(review.request(matched));
        let mut fields = AdmissionRequest::edit(&mut request);
        fields.uid().set(uid);
        fields.object().set(review.object.cloned());
        fields.old_object().set(review.old.cloned());
        let mut body =
            json!({"kind": "AdmissionReview", "apiVersion": format!("admission.k8s.io/{version}")});
        body["request"] = request;
        Ok(body)
    }

    /// Parses the `AdmissionReview` that a webhook returned.
    ///
    /// # Errors
    /// Fails if it isn't a valid response to the review with this `uid`.
    pub fn verdict(&self, body: &Value, uid: &str, mutating: bool) -> Result<Verdict, Failure> {
        let wrong = |why: &str| Failure::Call(format!("received invalid webhook response: {why}"));
        let body = AdmissionReview::new(body);
        let response = body
            .response()
            .present()
            .ok_or_else(|| wrong("webhook response was absent"))?;
        let strict = self.version == Some("v1");
        let patch = response.patch();
        // No schema has checked the response, so a value may have the wrong type.
        let patch_type = response
            .get(AdmissionResponse::PATCH_TYPE)
            .and_then(Value::as_str);
        if strict {
            let given = response.uid();
            if given != uid {
                return Err(wrong(&format!("expected response.uid={uid:?}, got {given:?}")));
            }
            let version = body.api_version();
            let kind = body.kind();
            if (version, kind) != ("admission.k8s.io/v1", "AdmissionReview") {
                let shown = GroupVersionKind::from_api_version(version, kind);
                return Err(wrong(&format!(
                    "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {}, Kind={}",
                    shown.api_version(),
                    shown.kind
                )));
            }
            match (mutating, patch.is_empty(), patch_type) {
                (true, false, None) => {
                    return Err(wrong(
                        "webhook returned response.patch but not response.patchType",
                    ));
                }
                (true, true, Some(_)) => {
                    return Err(wrong(
                        "webhook returned response.patchType but not response.patch",
                    ));
                }
                (false, false, _) => {
                    return Err(wrong("validating webhook may not return response.patch"));
                }
                (false, _, Some(_)) => {
                    return Err(wrong("validating webhook may not return response.patchType"));
                }
                _ => {}
            }
        }
        let allowed = response.allowed();
        let patch = if patch.is_empty() || !mutating || !allowed {
            None
        } else if strict && patch_type != Some("JSONPatch") {
            let why = format!("unsupported patch type {:?}", patch_type.unwrap_or_default());
            return Err(Failure::Call(why));
        } else {
            decode_patch(patch)?
        };
        let warnings = response.warnings().as_slice().iter().filter_map(Value::as_str);
        let annotations = response.audit_annotations().iter();
        Ok(Verdict {
            rejection: (!allowed).then(|| self.denial_error(response.status())),
            patch,
            warnings: warnings.map(str::to_owned).collect(),
            annotations: annotations
                .map(|(key, value)| (format!("{}/{key}", self.name), value.to_owned()))
                .collect(),
        })
    }

    /// Converts the status of a webhook's denial to the error for the client.
    /// Follows `webhook/errors/statuserror.go`.
    fn denial_error(&self, status: Status<'_>) -> ApiError {
        let denied = format!("admission webhook {:?} denied the request", self.name);
        let message = status.message();
        let reason = status.reason();
        let message = match (message, reason) {
            ("", "") => format!("{denied} without explanation"),
            ("", reason) => format!("{denied}: {reason}"),
            (message, _) => format!("{denied}: {message}"),
        };
        let code = u16::try_from(status.code()).ok();
        let code = code.filter(|code| (400..600).contains(code)).unwrap_or(400);
        let mut error = ApiError::new(code, Reason::from_text(reason), message);
        error.details = status
            .details()
            .present()
            .map(|details| Box::new(details_of(details)));
        error
    }
}

/// Decodes the JSON patch of a response. Returns `None` if it has no operations.
fn decode_patch(encoded: &str) -> Result<Option<Vec<u8>>, Failure> {
    let undecodable =
        |why: String| Failure::Call(format!("received undecodable patch in webhook response: {why}"));
    let patch = base64::engine::general_purpose::STANDARD.decode(encoded);
    let patch = patch.map_err(|error| undecodable(error.to_string()))?;
    let parsed = parse_json(&patch, None).map_err(|error| undecodable(error.to_string()))?;
    let is_empty = match &parsed.value {
        Value::Null => true,
        Value::Array(operations) if operations.iter().all(Value::is_object) => operations.is_empty(),
        _ => return Err(undecodable("it isn't a list of operations".to_owned())),
    };
    Ok((!is_empty).then_some(patch))
}

fn details_of(details: StatusDetails<'_>) -> Details {
    let causes = details.causes().iter().map(|cause| Cause {
        reason: cause.reason().to_owned(),
        message: cause.message().to_owned(),
        field: cause.field().to_owned(),
    });
    Details {
        name: details.name().to_owned(),
        group: details.group().to_owned(),
        kind: details.kind().to_owned(),
        uid: details.uid().to_owned(),
        causes: causes.collect(),
        retry_after_seconds: u32::try_from(details.retry_after_seconds()).unwrap_or(0),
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
pub(super) mod tests;
