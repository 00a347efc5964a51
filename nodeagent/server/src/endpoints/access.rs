//! Authenticates and authorizes requests. API servers are recognized by their client certificate.
//! For all other clients, the agent asks the API server.
//!
//! A bearer token is checked with a `TokenReview`, and the request with a `SubjectAccessReview` on
//! `nodes/NAME/…`, as in kubelet `pkg/kubelet/server/auth.go`. Results are cached, so access keeps working
//! during a short outage of the API server.

use super::response::{self, Response};
use super::revocations::Revocations;
use http::{Method, Request, StatusCode, header};
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::{Api, PostParams};
use nodeagent_server_runtime::context::Context;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;
use trireme_tls::PeerIdentity;

/// How long review results are cached. The values are the kubelet's.
const TOKEN_TTL: Duration = Duration::from_secs(120);
const ALLOW_TTL: Duration = Duration::from_secs(300);
const DENY_TTL: Duration = Duration::from_secs(30);
/// The capacity of a cache. When it is full, expired entries are dropped, or all entries if none has expired.
const MAX_ENTRIES: usize = 1024;

/// A cache whose entries expire.
#[derive(Default)]
struct TtlCache<K, V>(Mutex<BTreeMap<K, (V, Instant)>>);

impl<K: Ord, V: Clone> TtlCache<K, V> {
    fn get(&self, key: &K) -> Option<V> {
        let entries = self.0.lock();
        let (response, until) = entries.get(key)?;
        (*until > Instant::now()).then(|| response.clone())
    }

    fn insert(&self, key: K, response: V, ttl: Duration) {
        let now = Instant::now();
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            entries.retain(|_, (_, until)| *until > now);
        }
        if entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        entries.insert(key, (response, now + ttl));
    }
}

/// The key of an authorization decision: user name, groups, verb and subresource.
type AccessKey = (String, Vec<String>, &'static str, &'static str);

#[derive(Default)]
pub(super) struct Access {
    /// The result for each token, by the token's digest. `None` if the token is invalid.
    tokens: TtlCache<Vec<u8>, Option<UserInfo>>,
    decisions: TtlCache<AccessKey, bool>,
    revocations: Revocations,
}

impl Access {
    /// Authenticates and authorizes a request. `Err` holds the response that rejects it.
    pub async fn check<B>(
        &self,
        context: &Context,
        request: &Request<B>,
        identity: Option<&PeerIdentity>,
    ) -> Result<(), Response> {
        let config = &context.config;
        if config.ca_pem.is_none() {
            // Only simulations run without a CA, and they have no identities.
            return Ok(());
        }
        if let Some(identity) = identity {
            // The API servers' certificate can't be revoked.
            if config.allowed_names.contains(&identity.common_name) {
                return Ok(());
            }
            if self.revocations.revokes(&context.client, identity).await {
                return Err(unauthorized());
            }
            let mut groups = identity.organizations.iter();
            if groups.any(|group| config.allowed_groups.contains(group)) {
                return Ok(());
            }
        }
        let user = match (identity, bearer(request)) {
            (Some(identity), _) => UserInfo {
                username: Some(identity.common_name.clone()),
                groups: Some(identity.organizations.to_vec()),
                ..UserInfo::default()
            },
            (None, Some(token)) => self
                .authenticated_user(context, token)
                .await?
                .ok_or_else(unauthorized)?,
            (None, None) => return Err(unauthorized()),
        };
        let verb = verb(request.method());
        for subresource in subresources(request.uri().path()) {
            if self.is_allowed(context, &user, verb, subresource).await? {
                return Ok(());
            }
        }
        let name = user.username.unwrap_or_default();
        let text = format!(
            "Forbidden (user={name}, verb={verb}, resource=nodes, subresource(s)={:?})",
            subresources(request.uri().path())
        );
        Err(response::text(StatusCode::FORBIDDEN, text))
    }

    async fn authenticated_user(&self, context: &Context, token: &str) -> Result<Option<UserInfo>, Response> {
        let key = Sha256::digest(token.as_bytes()).to_vec();
        if let Some(cached) = self.tokens.get(&key) {
            return Ok(cached);
        }
        let review = TokenReview {
            spec: TokenReviewSpec {
                token: token.to_owned(),
                audiences: None,
            },
            ..TokenReview::default()
        };
        let reviews: Api<TokenReview> = Api::all(context.client.clone());
        let response = reviews.create(&PostParams::default(), &review).await;
        let status = response
            .map_err(|error| review_failed(&error))?
            .status
            .unwrap_or_default();
        let authenticated_user = status.user.filter(|_| status.authenticated == Some(true));
        self.tokens.insert(key, authenticated_user.clone(), TOKEN_TTL);
        Ok(authenticated_user)
    }

    async fn is_allowed(
        &self,
        context: &Context,
        user: &UserInfo,
        verb: &'static str,
        subresource: &'static str,
    ) -> Result<bool, Response> {
        let groups = user.groups.clone().unwrap_or_default();
        let key = (
            user.username.clone().unwrap_or_default(),
            groups,
            verb,
            subresource,
        );
        if let Some(cached) = self.decisions.get(&key) {
            return Ok(cached);
        }
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: user.username.clone(),
                groups: user.groups.clone(),
                uid: user.uid.clone(),
                extra: user.extra.clone(),
                resource_attributes: Some(ResourceAttributes {
                    verb: Some(verb.to_owned()),
                    version: Some("v1".to_owned()),
                    resource: Some("nodes".to_owned()),
                    subresource: Some(subresource.to_owned()),
                    name: Some(context.config.node_name.clone()),
                    ..ResourceAttributes::default()
                }),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let reviews: Api<SubjectAccessReview> = Api::all(context.client.clone());
        let response = reviews.create(&PostParams::default(), &review).await;
        let status = response.map_err(|error| review_failed(&error))?.status;
        let allowed = status.is_some_and(|status| status.allowed);
        self.decisions
            .insert(key, allowed, if allowed { ALLOW_TTL } else { DENY_TTL });
        Ok(allowed)
    }
}

fn unauthorized() -> Response {
    response::text(StatusCode::UNAUTHORIZED, "Unauthorized")
}

fn review_failed(error: &kube::Error) -> Response {
    log_limit::warn!(
        error = error as &dyn Error,
        "failed to authenticate or authorize the request with the API server"
    );
    let text = "failed to authenticate or authorize the request with the API server";
    response::text(StatusCode::INTERNAL_SERVER_ERROR, text)
}

fn bearer<B>(request: &Request<B>) -> Option<&str> {
    let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.trim().split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

fn verb(method: &Method) -> &'static str {
    match method.as_str() {
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" => "delete",
        _ => "get",
    }
}

/// Returns the node subresources for a path. Permission for any one of them is enough.
fn subresources(path: &str) -> &'static [&'static str] {
    let first = path.trim_matches('/').split('/').next().unwrap_or_default();
    match first {
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        "healthz" | "livez" | "readyz" => &["healthz", "proxy"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    }
}

#[cfg(test)]
mod tests {
    use super::{bearer, subresources, verb};
    use http::{Method, Request};

    #[test]
    fn a_request_is_authorized_as_a_verb_on_a_part_of_the_node() {
        assert_eq!(subresources("/metrics/resource"), ["metrics"]);
        assert_eq!(subresources("/stats/summary"), ["stats"]);
        assert_eq!(subresources("/pods/"), ["pods", "proxy"]);
        for path in [
            "/exec/ns/p/c",
            "/containerLogs/ns/p/c",
            "/volumes/v",
            "/",
            "/metricsx",
        ] {
            assert_eq!(subresources(path), ["proxy"], "{path}");
        }
        assert_eq!((verb(&Method::GET), verb(&Method::POST)), ("get", "create"));
        assert_eq!(verb(&Method::DELETE), "delete");
    }

    #[test]
    fn only_bearer_tokens_count() {
        let token = |value: &str| {
            let request = Request::builder().header("Authorization", value).body(());
            bearer(&request.expect("a request")).map(str::to_owned)
        };
        assert_eq!(token("Bearer abc").as_deref(), Some("abc"));
        assert_eq!(token("bearer  abc ").as_deref(), Some("abc"));
        assert_eq!(token("Basic abc"), None);
        assert_eq!(token("Bearer "), None);
    }
}
