//! Validates the claims of a JWT and maps them to a user.
//!
//! Follows `apis/apiserver/validation` and `plugin/pkg/authenticator/token/oidc` of `k8s.io/apiserver` 1.36.

use super::OidcConfig;
use super::configuration::{Jwt, Mapping};
use crate::user::UserInfo;
use anyhow::{Context as _, bail, ensure};
use apiserver_core::tree;
use jsontree::{Value, json};
use kubecel::{Env, EvalError, Program, Run, Type, Value as CelValue};
use std::collections::BTreeMap;

/// The clock skew in seconds that is tolerated for the `nbf` claim.
const LEEWAY: i64 = 60;

/// Why the claims of a token are rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClaimsError {
    #[error("the token has no exp claim")]
    NoExpiry,
    #[error("claim {0:?} isn't a time")]
    NotATime(&'static str),
    #[error("the token has expired")]
    Expired,
    #[error("the token isn't valid yet")]
    NotYetValid,
    #[error("the token's username claim is missing or empty")]
    NoUsername,
    #[error("email not verified")]
    UnverifiedEmail,
    #[error("the token is for other audiences: {0:?}")]
    Audiences(Vec<String>),
    #[error("claim {claim:?} isn't {value:?}")]
    Required { claim: String, value: String },
    #[error("expression {text:?}: {error}")]
    Evaluation { text: String, error: EvalError },
    #[error("expression {text:?} isn't true")]
    NotTrue { text: String },
    /// A rule that has its own message isn't true.
    #[error("{message}")]
    Rule { message: String },
}

/// A compiled CEL expression, with its source for error messages.
struct Expression {
    text: String,
    program: Program,
}

impl Expression {
    fn compile(env: &Env, text: &str, field_path: &str) -> anyhow::Result<Self> {
        let program = env
            .compile(text)
            .map_err(|error| anyhow::anyhow!("{field_path}: {error}"))?;
        Ok(Self {
            text: text.to_owned(),
            program,
        })
    }

    /// Evaluates the expression over one variable.
    fn value(&self, variable: &str, input: &Value) -> Result<Value, ClaimsError> {
        let mut run = Run::new();
        run.set(variable, CelValue::json(input));
        let made = run.evaluate(&self.program).and_then(|value| value.to_json());
        made.map_err(|error| ClaimsError::Evaluation {
            text: self.text.clone(),
            error,
        })
    }
}

/// The claim or expression from which an attribute of the user is taken.
enum Source {
    Claim { name: String, prefix: String },
    Expression(Expression),
}

impl Source {
    /// Compiles a claim mapping. Returns `None` if the mapping is empty.
    fn read(env: &Env, mapping: &Mapping, field_path: &str) -> anyhow::Result<Option<Self>> {
        Ok(match (mapping.claim.as_str(), mapping.expression.as_str()) {
            ("", "") => None,
            (claim, "") => Some(Self::Claim {
                name: claim.to_owned(),
                prefix: mapping.prefix.clone().unwrap_or_default(),
            }),
            ("", text) => {
                ensure!(
                    mapping.prefix.is_none(),
                    "{field_path}.prefix: must not be set when expression is set"
                );
                let expression = Expression::compile(env, text, &format!("{field_path}.expression"))?;
                Some(Self::Expression(expression))
            }
            _ => bail!("{field_path}: claim and expression can't both be set"),
        })
    }

    /// Evaluates the mapping. Returns `None` if the token lacks the claim.
    fn value(&self, claims: &Value) -> Result<Option<Value>, ClaimsError> {
        match self {
            Self::Claim { name, .. } => Ok(claims.get(name).cloned()),
            Self::Expression(expression) => expression.value("claims", claims).map(Some),
        }
    }

    fn prefixed(&self, text: &str) -> String {
        match self {
            Self::Claim { prefix, .. } => format!("{prefix}{text}"),
            Self::Expression(_) => text.to_owned(),
        }
    }

    fn texts(&self, claims: &Value) -> Result<Vec<String>, ClaimsError> {
        let value = self.value(claims)?.unwrap_or_default();
        Ok(listed(&value)
            .iter()
            .filter(|text| !text.is_empty())
            .map(|text| self.prefixed(text))
            .collect())
    }
}

/// An expression that must be true.
struct Rule {
    expression: Expression,
    /// The error message if the expression is false. May be empty.
    message: String,
}

impl Rule {
    fn check(&self, variable: &str, input: &Value) -> Result<(), ClaimsError> {
        if self.expression.value(variable, input)? == Value::Bool(true) {
            return Ok(());
        }
        Err(match self.message.as_str() {
            "" => ClaimsError::NotTrue {
                text: self.expression.text.clone(),
            },
            message => ClaimsError::Rule {
                message: message.to_owned(),
            },
        })
    }
}

/// The claim validation rules and claim mappings of one issuer.
pub(crate) struct Claims {
    audiences: Vec<String>,
    required: Vec<(String, String)>,
    rules: Vec<Rule>,
    username: Source,
    groups: Option<Source>,
    uid: Option<Source>,
    extra: Vec<(String, Expression)>,
    user_rules: Vec<Rule>,
}

impl Claims {
    /// Builds the rules from the `--oidc-*` flags.
    pub(crate) fn from_flags(config: &OidcConfig) -> Self {
        let by_mail = config.username_claim == "email";
        let prefix = match &config.username_prefix {
            Some(prefix) => prefix.clone(),
            None if by_mail => String::new(),
            None => format!("{}#", config.issuer),
        };
        let claim = |name: &str, prefix: &str| Source::Claim {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        };
        Self {
            audiences: vec![config.client_id.clone()],
            required: config.required_claims.clone(),
            rules: Vec::new(),
            username: claim(&config.username_claim, &prefix),
            groups: config
                .groups_claim
                .as_deref()
                .map(|name| claim(name, &config.groups_prefix)),
            uid: None,
            extra: Vec::new(),
            user_rules: Vec::new(),
        }
    }

    /// Builds the rules from a `jwt` entry of an `AuthenticationConfiguration`.
    pub(super) fn read(jwt: &Jwt) -> anyhow::Result<Self> {
        let issuer = &jwt.issuer;
        let mappings = &jwt.claim_mappings;
        ensure!(!issuer.audiences.is_empty(), "issuer.audiences: Required value");
        ensure!(
            issuer.audience_match_policy == "MatchAny"
                || (issuer.audience_match_policy.is_empty() && issuer.audiences.len() == 1),
            "issuer.audienceMatchPolicy: must be MatchAny for multiple audiences"
        );
        for (field, mapping) in [("username", &mappings.username), ("groups", &mappings.groups)] {
            ensure!(
                mapping.claim.is_empty() || mapping.prefix.is_some(),
                "claimMappings.{field}.prefix: Required value when claim is set; it can be \"\""
            );
        }
        ensure!(
            mappings.uid.prefix.is_none(),
            "claimMappings.uid.prefix: unknown field"
        );
        let env = Env::new().variable("claims", Type::Dyn);
        let source = |field: &str, mapping| Source::read(&env, mapping, &format!("claimMappings.{field}"));
        let username = source("username", &mappings.username)?
            .context("claimMappings.username: claim or expression is required")?;
        let mut extra = Vec::new();
        for (i, mapping) in mappings.extra.iter().enumerate() {
            let field_path = format!("claimMappings.extra[{i}]");
            let key = &mapping.key;
            ensure!(
                key.contains('/') && *key == key.to_lowercase(),
                "{field_path}.key: {key:?} must be a lower-case path with a domain, such as example.com/role"
            );
            let field_path = format!("{field_path}.valueExpression");
            let expression = Expression::compile(&env, &mapping.value_expression, &field_path)?;
            extra.push((key.clone(), expression));
        }
        let mut required = Vec::new();
        let mut rules = Vec::new();
        for (i, rule) in jwt.claim_validation_rules.iter().enumerate() {
            let field_path = format!("claimValidationRules[{i}]");
            match (rule.claim.as_str(), rule.expression.as_str()) {
                ("", "") => bail!("{field_path}: claim or expression is required"),
                (claim, "") => required.push((claim.to_owned(), rule.required_value.clone())),
                ("", text) => rules.push(Rule {
                    expression: Expression::compile(&env, text, &format!("{field_path}.expression"))?,
                    message: rule.message.clone(),
                }),
                _ => bail!("{field_path}: claim and expression can't both be set"),
            }
        }
        let env = Env::new().variable("user", Type::Dyn);
        let user_rules = jwt.user_validation_rules.iter().enumerate().map(|(i, rule)| {
            let field_path = format!("userValidationRules[{i}].expression");
            Ok(Rule {
                expression: Expression::compile(&env, &rule.expression, &field_path)?,
                message: rule.message.clone(),
            })
        });
        let claims = Self {
            audiences: issuer.audiences.clone(),
            required,
            rules,
            username,
            groups: source("groups", &mappings.groups)?,
            uid: source("uid", &mappings.uid)?,
            extra,
            user_rules: user_rules.collect::<anyhow::Result<_>>()?,
        };
        claims.check_mail()?;
        Ok(claims)
    }

    /// Checks that `claims.email_verified` is used if the user name comes from `claims.email`.
    fn check_mail(&self) -> anyhow::Result<()> {
        let Source::Expression(username) = &self.username else {
            return Ok(());
        };
        let rules = self.rules.iter().map(|rule| &rule.expression);
        let extra = self.extra.iter().map(|(_, expression)| expression);
        let mut all = rules.chain(extra).chain([username]);
        ensure!(
            !reads(&username.text, "claims.email")
                || all.any(|expression| reads(&expression.text, "claims.email_verified")),
            "claimMappings.username.expression: claims.email_verified must be used in this expression, in \
             claimMappings.extra or in claimValidationRules when claims.email is used"
        );
        Ok(())
    }

    /// The claim that holds the groups, unless an expression computes them.
    pub(super) fn groups_claim(&self) -> Option<&str> {
        match self.groups.as_ref()? {
            Source::Claim { name, .. } => Some(name),
            Source::Expression(_) => None,
        }
    }

    /// Checks the token's lifetime and audience. `now` is in Unix seconds.
    pub(super) fn check_validity(&self, claims: &Value, now: i64) -> Result<(), ClaimsError> {
        let expires = time(claims, "exp")?.ok_or(ClaimsError::NoExpiry)?;
        if now >= expires {
            return Err(ClaimsError::Expired);
        }
        if time(claims, "nbf")?.is_some_and(|begins| begins > now + LEEWAY) {
            return Err(ClaimsError::NotYetValid);
        }
        let audiences = listed(&claims["aud"]);
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            return Err(ClaimsError::Audiences(audiences));
        }
        Ok(())
    }

    /// Validates the claims and returns their user, or the reason for rejecting them.
    /// `now` is in Unix seconds.
    pub(crate) fn user(&self, claims: &Value, now: i64) -> Result<UserInfo, ClaimsError> {
        self.check_validity(claims, now)?;
        for (claim, value) in &self.required {
            if tree::text(claims, &[claim]) != value {
                return Err(ClaimsError::Required {
                    claim: claim.clone(),
                    value: value.clone(),
                });
            }
        }
        for rule in &self.rules {
            rule.check("claims", claims)?;
        }
        let user = UserInfo {
            username: self.name(claims)?,
            groups: match &self.groups {
                Some(source) => source.texts(claims)?,
                None => Vec::new(),
            },
            uid: match &self.uid {
                Some(source) => source.texts(claims)?.join(""),
                None => String::new(),
            },
            extra: self.extra(claims)?,
            ..UserInfo::default()
        };
        let user_json =
            json!({"username": user.username, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        for rule in &self.user_rules {
            rule.check("user", &user_json)?;
        }
        Ok(user)
    }

    fn name(&self, claims: &Value) -> Result<String, ClaimsError> {
        let found = self.username.value(claims)?;
        let name = found.as_ref().and_then(Value::as_str).unwrap_or_default();
        if name.is_empty() {
            return Err(ClaimsError::NoUsername);
        }
        if let Source::Claim { name: claim, .. } = &self.username
            && claim == "email"
            && claims
                .get("email_verified")
                .is_some_and(|verified| verified != &Value::Bool(true))
        {
            return Err(ClaimsError::UnverifiedEmail);
        }
        Ok(self.username.prefixed(name))
    }

    fn extra(&self, claims: &Value) -> Result<BTreeMap<String, Vec<String>>, ClaimsError> {
        let mut extra = BTreeMap::new();
        for (key, expression) in &self.extra {
            let mut values = listed(&expression.value("claims", claims)?);
            values.retain(|value| !value.is_empty());
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        Ok(extra)
    }
}

/// Whether the expression contains `name`, other than as the prefix of a longer identifier.
fn reads(expression: &str, name: &str) -> bool {
    let mut found = expression.match_indices(name);
    found.any(|(at, _)| {
        let next = expression[at + name.len()..].chars().next();
        !next.is_some_and(|next| next == '_' || next.is_alphanumeric())
    })
}

/// Returns the strings of a claim that is a string or a list of strings.
fn listed(value: &Value) -> Vec<String> {
    match value {
        Value::String(one) => vec![one.clone()],
        Value::Array(many) => many
            .iter()
            .filter_map(|one| one.as_str().map(str::to_owned))
            .collect(),
        _ => Vec::new(),
    }
}

/// Reads a time in Unix seconds. As upstream, it may have a fraction, and may be quoted.
fn time(claims: &Value, name: &'static str) -> Result<Option<i64>, ClaimsError> {
    let Some(value) = claims.get(name).filter(|value| !value.is_null()) else {
        return Ok(None);
    };
    let seconds = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    let seconds = seconds.filter(|seconds| seconds.is_finite());
    Ok(Some(seconds.ok_or(ClaimsError::NotATime(name))? as i64))
}

#[cfg(test)]
mod tests {
    use super::{Claims, ClaimsError, OidcConfig, reads};
    use jsontree::{Value, json};

    fn config() -> OidcConfig {
        OidcConfig {
            issuer: "https://issuer".to_owned(),
            client_id: "trireme".to_owned(),
            ca_pem: String::new(),
            username_claim: "sub".to_owned(),
            username_prefix: None,
            groups_claim: Some("groups".to_owned()),
            groups_prefix: "oidc:".to_owned(),
            required_claims: vec![("hd".to_owned(), "example.com".to_owned())],
        }
    }

    #[test]
    fn claims_become_a_user_with_prefixes() {
        let claims = json!({"sub": "ann", "aud": ["x", "trireme"], "exp": 100, "groups": ["a", "b"], "hd": "example.com",
            "email": "ann@example.com", "email_verified": false});
        let rules = Claims::from_flags(&config());
        let user = rules.user(&claims, 99).expect("a user");
        assert_eq!(user.username, "https://issuer#ann");
        assert_eq!(user.groups, ["oidc:a", "oidc:b"]);
        let by_mail = Claims::from_flags(&OidcConfig {
            username_claim: "email".to_owned(),
            ..config()
        });
        assert_eq!(by_mail.user(&claims, 99), Err(ClaimsError::UnverifiedEmail));
        for expiry in [json!(100), json!(100.0), json!(100.5), json!("100")] {
            let mut claims = claims.clone();
            claims["exp"] = expiry;
            assert!(rules.user(&claims, 99).is_ok());
            assert_eq!(rules.user(&claims, 100), Err(ClaimsError::Expired));
        }
        for (claim, value) in [
            ("aud", json!("x")),
            ("hd", json!("other")),
            ("sub", json!("")),
            ("nbf", json!(999)),
            ("nbf", json!(999.5)),
            ("nbf", json!("999")),
            ("nbf", json!("soon")),
            ("exp", json!("inf")),
        ] {
            let mut claims = claims.clone();
            claims[claim] = value;
            assert!(rules.user(&claims, 99).is_err(), "{claim}");
        }
    }

    fn read(jwt: Value) -> anyhow::Result<Claims> {
        Claims::read(&jsontree::from_value(jwt)?)
    }

    fn jwt() -> Value {
        json!({"issuer": {"url": "https://issuer", "audiences": ["trireme"]},
            "claimValidationRules": [{"expression": "claims.hd == 'example.com'", "message": "not one of us"}],
            "claimMappings": {
                "username": {"expression": "'jwt:' + claims.sub"},
                "groups": {"claim": "roles", "prefix": ""},
                "uid": {"claim": "sub"},
                "extra": [{"key": "example.com/team", "valueExpression": "claims.team"}]},
            "userValidationRules": [{"expression": "!user.username.startsWith('jwt:system:')"}]})
    }

    #[test]
    fn expressions_map_claims_to_the_user() {
        let rules = read(jwt()).expect("good rules");
        let claims = json!({"sub": "ann", "aud": "trireme", "exp": 100, "hd": "example.com", "roles": "dev", "team": ["a", "b"]});
        let user = rules.user(&claims, 99).expect("a user");
        assert_eq!((user.username.as_str(), user.uid.as_str()), ("jwt:ann", "ann"));
        assert_eq!(user.groups, ["dev"]);
        assert_eq!(user.extra["example.com/team"], ["a", "b"]);
        for (claim, value, why) in [
            ("hd", "x", "not one of us"),
            ("sub", "system:admin", "isn't true"),
        ] {
            let mut claims = claims.clone();
            claims[claim] = json!(value);
            let error = rules.user(&claims, 99).expect_err("refused");
            assert!(error.to_string().contains(why), "{error}");
        }
    }

    #[test]
    fn wrong_rules_are_rejected() {
        let mail = json!({"username": {"expression": "claims.email"}});
        for (field, value, why) in [
            ("issuer", json!({}), "issuer.audiences"),
            (
                "claimMappings",
                json!({"username": {"claim": "sub"}}),
                "username.prefix",
            ),
            ("claimMappings", json!({}), "claimMappings.username"),
            ("claimMappings", mail, "email_verified"),
            (
                "claimValidationRules",
                json!([{"expression": "claims."}]),
                "claimValidationRules[0]",
            ),
            (
                "claimValidationRules",
                json!([{"expresion": "false"}]),
                "unknown field `expresion`",
            ),
        ] {
            let mut jwt = jwt();
            jwt[field] = value;
            let Err(error) = read(jwt) else {
                panic!("{field} is accepted")
            };
            assert!(error.to_string().contains(why), "{error}");
        }
    }
    #[test]
    fn a_longer_name_is_another_name() {
        assert!(reads("claims.email + 'x'", "claims.email"));
        assert!(!reads(
            "claims.email_verified && claims.emails == []",
            "claims.email"
        ));
    }
}
