//! ID tokens of an OpenID Connect issuer.
//!
//! Follows `apiserver/plugin/pkg/authenticator/token/oidc` (Kubernetes 1.36).

use super::claims::Claims;
use super::configuration::Jwt;
use super::issuer_keys::{IssuerKeys, KeySet};
use crate::user::UserInfo;
use anyhow::Context as _;
use apiserver_core::tree;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsontree::Value;
use jwt::Algorithm;
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use trireme_tls::{ClientTls, Trust};

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Anybody can send a bad token, so at most one rejection is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The accepted signature algorithms. All are asymmetric, because a symmetric key that verifies
/// could also sign.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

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
        let discovery = match discovery {
            Some(address) => address.to_owned(),
            None => format!(
                "{}/.well-known/openid-configuration",
                issuer.trim_end_matches('/')
            ),
        };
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
            logged: parking_lot::Mutex::default(),
        })
    }

    /// Returns the token's user, or `None` if the token is invalid or from another issuer.
    pub(crate) async fn authenticate(&self, token: &str) -> Option<UserInfo> {
        // The claims are read without verification here, only to find the issuer.
        let body = token.split('.').nth(1)?;
        let claims: Value = jsontree::parse(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()?;
        if tree::text(&claims, &["iss"]) != self.issuer {
            return None;
        }
        let error = match self.verified(token).await {
            Ok(claims) => match self.claims.user(&claims, self.env.clock.now().as_second()) {
                Ok(user) => return Some(user),
                Err(why) => why.into(),
            },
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

    /// Verifies the token's signature with the issuer's keys and returns its claims.
    async fn verified(&self, token: &str) -> anyhow::Result<Value> {
        let header = jwt::decode_header(token)?;
        anyhow::ensure!(
            ALGORITHMS.contains(&header.alg),
            "unsupported signature algorithm {:?}",
            header.alg
        );
        let verify = |keys: &KeySet| keys.verify(token, header.kid.as_deref(), header.alg);
        let claims = self.keys.with(verify, self.fetch_keys()).await;
        claims.context("no key of the issuer has signed the token")
    }

    async fn fetch_keys(&self) -> anyhow::Result<KeySet> {
        let discovery = self.get(&self.discovery).await?;
        let discovery: Value = jsontree::parse(&discovery)?;
        let named = tree::text(&discovery, &["issuer"]);
        anyhow::ensure!(
            named == self.issuer,
            "the discovery document is for another issuer, {named:?}"
        );
        let keys = self.get(tree::text(&discovery, &["jwks_uri"])).await?;
        KeySet::parse(&keys)
    }

    async fn get(&self, url: &str) -> anyhow::Result<Vec<u8>> {
        let fetching = Box::pin(http_client::fetch(
            &*self.env.net,
            &self.tls,
            url,
            MAX_RESPONSE_BYTES,
        ));
        let fetched_body = tokio::time::timeout(FETCH_TIMEOUT, fetching).await;
        fetched_body
            .context("timed out waiting for a response")?
            .with_context(|| format!("failed to fetch {url}"))
    }
}
