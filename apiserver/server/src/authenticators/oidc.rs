//! ID tokens of an OpenID Connect issuer.
//!
//! Follows `apiserver/plugin/pkg/authenticator/token/oidc` (Kubernetes 1.36).

use super::claims::Claims;
use super::configuration::Jwt;
use super::issuer_keys::{IssuerKeys, KeySet, Signed};
use crate::user::UserInfo;
use anyhow::Context as _;
use apiserver_core::tree;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsontree::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use trireme_tls::{ClientTls, Trust};

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Anybody can send a bad token, so at most one rejection is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The settings of an OIDC issuer: which tokens are accepted, and how their claims map to a user.
#[derive(Debug, Clone)]
pub struct OidcConfig {
    /// The `https://` URL that the `iss` claim must equal.
    pub issuer: String,
    /// The client ID that the `aud` claim must contain.
    pub client_id: String,
    /// The CA bundle for the issuer's serving certificate.
    pub ca_pem: String,
    pub username_claim: String,
    /// The prefix of user names. As upstream, the default is the issuer URL followed by `#`.
    /// If user names come from the claim `email`, the default is no prefix.
    pub username_prefix: Option<String>,
    pub groups_claim: Option<String>,
    pub groups_prefix: String,
    /// Claims that a token must have, with their values.
    pub required_claims: Vec<(String, String)>,
}

/// Authenticates the tokens of one OIDC issuer.
pub(crate) struct Oidc {
    /// The expected `iss` claim.
    issuer: String,
    /// The URL of the discovery document.
    discovery: String,
    claims: Claims,
    tls: ClientTls,
    env: Env,
    keys: IssuerKeys,
    /// The keys of those that have signed distributed claims. Only endpoints in verified tokens name them.
    other_keys: parking_lot::Mutex<BTreeMap<String, Arc<IssuerKeys>>>,
    /// When a rejection was last logged.
    logged: parking_lot::Mutex<Option<Instant>>,
}

impl Oidc {
    pub(crate) fn new(config: &OidcConfig, env: &Env) -> anyhow::Result<Self> {
        anyhow::ensure!(!config.client_id.is_empty(), "an OIDC issuer needs a client id");
        Self::build(
            &config.issuer,
            None,
            &config.ca_pem,
            Claims::from_flags(config),
            env,
        )
    }

    /// Creates the authenticator for a `jwt` entry of an `AuthenticationConfiguration`.
    pub(super) fn read(jwt: &Jwt, env: &Env) -> anyhow::Result<Self> {
        let issuer = &jwt.issuer;
        let ca_pem = match issuer.certificate_authority.as_str() {
            "" => Trust::System.read()?.unwrap_or_default(),
            given => given.to_owned(),
        };
        let discovery = Some(issuer.discovery_url.as_str()).filter(|address| !address.is_empty());
        Self::build(&issuer.url, discovery, &ca_pem, Claims::read(jwt)?, env)
    }

    fn build(
        issuer: &str,
        discovery: Option<&str>,
        ca_pem: &str,
        claims: Claims,
        env: &Env,
    ) -> anyhow::Result<Self> {
        let discovery = discovery.map_or_else(|| discovery_of(issuer), str::to_owned);
        for address in [issuer, &discovery] {
            anyhow::ensure!(
                address.starts_with("https://"),
                "the OIDC issuer {address:?} must be an https:// address"
            );
        }
        let tls = ClientTls::with_alpn(ca_pem, None, &[b"http/1.1"])
            .context("invalid CA bundle for the OIDC issuer")?;
        Ok(Self {
            issuer: issuer.to_owned(),
            discovery,
            claims,
            tls,
            env: env.clone(),
            keys: IssuerKeys::default(),
            other_keys: parking_lot::Mutex::default(),
            logged: parking_lot::Mutex::default(),
        })
    }

    /// Returns the token's user, or `None` if the token is invalid or from another issuer.
    pub(crate) async fn authenticate(&self, token: &str) -> Option<UserInfo> {
        if issuer_of(token)? != self.issuer {
            return None;
        }
        let error = match self.user(token).await {
            Ok(user) => return Some(user),
            Err(error) => error,
        };
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::info!(issuer = self.issuer, error = ?format!("{error:#}"), "rejected an OIDC token");
        }
        None
    }

    /// Checks that the issuer serves its keys.
    pub(crate) async fn probe(&self, timeout: Duration) -> anyhow::Result<()> {
        let fetching = async { tokio::time::timeout(timeout, self.fetch_keys()).await? };
        let fetched = fetching.await.map(drop);
        fetched.with_context(|| format!("failed to fetch the keys of the OIDC issuer {}", self.issuer))
    }

    async fn user(&self, token: &str) -> anyhow::Result<UserInfo> {
        let now = self.env.clock.now().as_second();
        let mut claims = verified(token, &self.keys, self.fetch_keys()).await?;
        self.claims.check_validity(&claims, now)?;
        if let Some(name) = self.claims.groups_claim()
            && claims.get(name).is_none()
            && let Some(source) = claims["_claim_names"].get(name).and_then(Value::as_str)
        {
            let source = claims["_claim_sources"].get(source);
            let source = source.context("the token doesn't describe the source of its groups")?;
            // As upstream, an aggregated claim, which has no endpoint, gives no groups.
            if !tree::text(source, &["endpoint"]).is_empty() {
                let groups = self.distributed(source, name, now).await;
                claims[name] = groups.context("failed to fetch the distributed claim with the groups")?;
            }
        }
        Ok(self.claims.user(&claims, now)?)
    }

    /// Fetches a claim that the issuer has left to another endpoint (OpenID Connect Core, section 5.6.2).
    async fn distributed(&self, source: &Value, name: &str, now: i64) -> anyhow::Result<Value> {
        let bearer = source.get("access_token").and_then(Value::as_str);
        let token = String::from_utf8(self.get(tree::text(source, &["endpoint"]), bearer).await?)?;
        let token = token.trim();
        let issuer = issuer_of(token).context("the response isn't a JWT")?;
        let claims = if issuer == self.issuer {
            verified(token, &self.keys, self.fetch_keys()).await?
        } else {
            let keys = Arc::clone(self.other_keys.lock().entry(issuer.clone()).or_default());
            verified(token, &keys, self.keys_of(&issuer, &discovery_of(&issuer))).await?
        };
        self.claims.check_validity(&claims, now)?;
        claims.get(name).cloned().context("the response lacks the claim")
    }

    async fn fetch_keys(&self) -> anyhow::Result<KeySet> {
        self.keys_of(&self.issuer, &self.discovery).await
    }

    async fn keys_of(&self, issuer: &str, discovery: &str) -> anyhow::Result<KeySet> {
        let discovery = self.get(discovery, None).await?;
        let discovery: Value = jsontree::parse(&discovery)?;
        let named = tree::text(&discovery, &["issuer"]);
        anyhow::ensure!(
            named == issuer,
            "the discovery document is for another issuer, {named:?}"
        );
        let keys = self.get(tree::text(&discovery, &["jwks_uri"]), None).await?;
        KeySet::parse(&keys)
    }

    async fn get(&self, url: &str, bearer: Option<&str>) -> anyhow::Result<Vec<u8>> {
        let fetching = Box::pin(http_client::fetch(
            &*self.env.net,
            &self.tls,
            url,
            bearer,
            MAX_RESPONSE_BYTES,
        ));
        let fetched_body = tokio::time::timeout(FETCH_TIMEOUT, fetching).await;
        fetched_body
            .context("timed out waiting for a response")?
            .with_context(|| format!("failed to fetch {url}"))
    }
}

fn discovery_of(issuer: &str) -> String {
    format!(
        "{}/.well-known/openid-configuration",
        issuer.trim_end_matches('/')
    )
}

/// Reads the claim `iss` without verification, to choose the keys.
fn issuer_of(token: &str) -> Option<String> {
    let body = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = jsontree::parse(&body).ok()?;
    Some(claims.get("iss")?.as_str()?.to_owned())
}

/// Verifies the token's signature and returns its claims.
async fn verified(
    token: &str,
    keys: &IssuerKeys,
    fetch: impl Future<Output = anyhow::Result<KeySet>>,
) -> anyhow::Result<Value> {
    let signed = Signed::parse(token)?;
    let claims = keys.with(|keys| keys.verify(&signed), fetch).await;
    claims.context("no key of the issuer has signed the token")
}
