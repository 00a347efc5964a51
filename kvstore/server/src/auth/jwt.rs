//! Signed tokens. Anyone with the key can verify them, so members needn't remember them (etcd
//! `server/auth/jwt.go`). A token contains the auth revision at which it was issued. Each change of users or
//! roles invalidates all tokens.

use super::jwt_key::{JwtKey, KeyError};
use super::token_options::{AuthError, JwtOptions};
use jwt::Header;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use support::WallClock;

#[derive(Serialize)]
struct Given<'a> {
    username: &'a str,
    revision: u64,
    /// Seconds since 1970.
    exp: i64,
}

/// The claims of a received token. Numbers are floats, because other issuers may write them with a fraction.
#[derive(Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
}

/// The user and auth revision in a token.
#[derive(Debug, PartialEq, Eq)]
pub struct Bearer {
    pub username: String,
    pub revision: u64,
}

/// Issues and verifies JWTs.
pub struct Jwt {
    key: JwtKey,
    ttl: Duration,
    clock: Arc<dyn WallClock>,
}

impl Jwt {
    /// # Errors
    /// When a key is missing or invalid, or the two keys don't belong together.
    pub fn new(options: &JwtOptions, clock: Arc<dyn WallClock>) -> Result<Self, AuthError> {
        let jwt = Self {
            key: JwtKey::load(options)?,
            ttl: options.ttl,
            clock,
        };
        if jwt.key.signing.is_some() {
            // Signs a test token, so that a bad key is found before the first client needs it.
            let probe = jwt.sign("", 0).map_err(|why| AuthError::Key {
                what: "private",
                method: options.sign_method.clone(),
                why: why.to_string(),
            })?;
            if jwt.claims(&probe).is_none() {
                return Err(AuthError::KeyMismatch);
            }
        }
        Ok(jwt)
    }

    /// A token for `username` at an auth revision.
    ///
    /// # Errors
    /// When there is no private key.
    pub fn sign(&self, username: &str, revision: u64) -> Result<String, KeyError> {
        let signing = self.key.signing.as_ref().ok_or(KeyError::VerifyOnly)?;
        let claims = Given {
            username,
            revision,
            exp: self
                .clock
                .now()
                .as_second()
                .saturating_add_unsigned(self.ttl.as_secs()),
        };
        Ok(jwt::sign(&Header::new(self.key.algorithm), &claims, signing)?)
    }

    /// The user of a token, if the token is valid now.
    pub fn check(&self, token: &str) -> Option<Bearer> {
        let claims = self.claims(token)?;
        let now = self.clock.now().as_second() as f64;
        if claims.exp.is_some_and(|exp| now >= exp) || claims.nbf.is_some_and(|nbf| now < nbf) {
            return None;
        }
        Some(Bearer {
            username: claims.username,
            // Convert the number as etcd does, which truncates a fraction.
            revision: claims.revision as u64,
        })
    }

    /// The claims of a token with a valid signature. The caller checks the expiry.
    fn claims(&self, token: &str) -> Option<Claims> {
        jwt::verify(token, &self.key.checking, self.key.algorithm).ok()
    }
}

#[cfg(test)]
mod tests;
