//! Configures external authenticators from upstream's flags or from an `AuthenticationConfiguration`.
//!
//! An unknown field in the file is an error: a misspelt restriction must not be ignored.
//!
//! Follows `apis/apiserver/validation` of `k8s.io/apiserver` 1.36.

use super::{Oidc, TokenWebhook};
use anyhow::{Context as _, ensure};
use serde::Deserialize;
use std::collections::BTreeSet;
use support::Env;

const GROUP: &str = "apiserver.config.k8s.io/";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    jwt: Vec<Jwt>,
    anonymous: Option<AnonymousAccess>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AnonymousAccess {
    enabled: bool,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    path: String,
}

/// A JWT issuer and the rules for its tokens.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Jwt {
    pub issuer: Issuer,
    pub claim_validation_rules: Vec<ClaimRule>,
    pub claim_mappings: ClaimMappings,
    pub user_validation_rules: Vec<UserRule>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Issuer {
    pub url: String,
    #[serde(rename = "discoveryURL")]
    pub discovery_url: String,
    pub certificate_authority: String,
    pub audiences: Vec<String>,
    pub audience_match_policy: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ClaimRule {
    pub claim: String,
    pub required_value: String,
    pub expression: String,
    pub message: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ClaimMappings {
    pub username: Mapping,
    pub groups: Mapping,
    pub uid: Mapping,
    pub extra: Vec<ExtraMapping>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mapping {
    pub claim: String,
    pub prefix: Option<String>,
    pub expression: String,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ExtraMapping {
    pub key: String,
    pub value_expression: String,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserRule {
    pub expression: String,
    #[serde(default)]
    pub message: String,
}

/// Authenticators in addition to the cluster's own certificates, service accounts and bootstrap tokens.
#[derive(Default)]
pub(crate) struct Authenticators {
    pub issuers: Vec<Oidc>,
    pub webhook: Option<TokenWebhook>,
    pub proxy: Option<super::RequestHeaders>,
    pub anonymous: Anonymous,
    pub untimely_renewal: UntimelyRenewal,
}

/// Whether requests without credentials are accepted, as `system:anonymous`.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub enum Anonymous {
    #[default]
    Everywhere,
    /// Anonymous requests are accepted on these paths only.
    On(Vec<String>),
    Nowhere,
}

impl Anonymous {
    pub(crate) fn accepts(&self, path: &str) -> bool {
        match self {
            Self::Everywhere => true,
            Self::On(paths) => paths.iter().any(|known| known == path),
            Self::Nowhere => false,
        }
    }

    fn from_config(access: &AnonymousAccess) -> anyhow::Result<Self> {
        if !access.enabled {
            ensure!(
                access.conditions.is_empty(),
                "anonymous.conditions: enabled should be set to true when conditions are defined"
            );
            return Ok(Self::Nowhere);
        }
        if access.conditions.is_empty() {
            return Ok(Self::Everywhere);
        }
        let paths = access.conditions.iter().map(|condition| condition.path.clone());
        Ok(Self::On(paths.collect()))
    }
}

impl Authenticators {
    /// Adds the authenticators of an `AuthenticationConfiguration`.
    ///
    /// # Errors
    /// When the document is invalid. The error names the field.
    pub(crate) fn read(&mut self, text: &str, env: &Env) -> anyhow::Result<()> {
        let document: Document = yaml::from_slice_strict(text.as_bytes())?;
        let version = &document.api_version;
        let kind = &document.kind;
        ensure!(
            kind == "AuthenticationConfiguration" && version.starts_with(GROUP),
            "{version:?} {kind:?} isn't an AuthenticationConfiguration of apiserver.config.k8s.io"
        );
        if let Some(access) = &document.anonymous {
            self.anonymous = Anonymous::from_config(access)?;
        }
        let mut urls = BTreeSet::new();
        for (i, jwt) in document.jwt.iter().enumerate() {
            let url = &jwt.issuer.url;
            ensure!(urls.insert(url), "jwt[{i}].issuer.url: duplicate value {url:?}");
            let issuer = Oidc::read(jwt, env).with_context(|| format!("jwt[{i}]"))?;
            self.issuers.push(issuer);
        }
        Ok(())
    }
}

/// Which certificates of nodes may ask for a successor although they aren't valid.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum UntimelyRenewal {
    /// None, as upstream.
    #[default]
    Off,
    /// Those that aren't valid yet. Their holders gain nothing that they wouldn't get by waiting.
    Early,
    EarlyAndExpired,
}

#[cfg(test)]
mod tests {
    use super::{Anonymous, Authenticators};
    use support::Env;
    use trireme_tls::CertificateAuthority;

    #[test]
    fn issuers_and_anonymous_access_are_configured() {
        let authority = CertificateAuthority::generate("test", jiff::Timestamp::now()).expect("an authority");
        let jwt = |url: &str| {
            jsontree::json!({"issuer": {"url": url, "audiences": ["a"], "certificateAuthority": authority.cert_pem()},
                "claimMappings": {"username": {"claim": "sub", "prefix": ""}}})
        };
        let document = |jwt: &[jsontree::Value]| {
            jsontree::json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
                "jwt": jwt, "anonymous": {"enabled": true, "conditions": [{"path": "/livez"}]}})
            .to_string()
        };
        let mut read = Authenticators::default();
        let env = Env::production();
        read.read(&document(&[jwt("https://a"), jwt("https://b")]), &env)
            .expect("good");
        assert_eq!(read.issuers.len(), 2);
        assert_eq!(read.anonymous, Anonymous::On(vec!["/livez".to_owned()]));
        assert!(read.anonymous.accepts("/livez") && !read.anonymous.accepts("/api"));
        for (wrong, why) in [
            (document(&[jwt("https://a"), jwt("https://a")]), "duplicate value"),
            (document(&[jwt("http://a")]), "jwt[0]"),
            ("{kind: X}".to_owned(), "isn't an AuthenticationConfiguration"),
            (
                document(&[]).replace("enabled", "enable"),
                "unknown field `enable`",
            ),
        ] {
            let error = Authenticators::default().read(&wrong, &env).expect_err("refused");
            assert!(format!("{error:#}").contains(why), "{error:#}");
        }
    }
}
