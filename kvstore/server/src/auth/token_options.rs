//! Parses `--auth-token`: `simple`, `jwt` with its options, or nothing (etcd `server/auth/options.go`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The validity of a JWT if the options don't set one.
const JWT_TTL: Duration = Duration::from_secs(300);

/// The auth settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    #[error("auth: invalid auth options: {0:?}")]
    Options(String),
    #[error("auth: invalid auth signature method {0:?}")]
    Method(String),
    #[error("auth: missing key data")]
    MissingKey,
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    #[error("auth: failed to read {path}")]
    File { path: PathBuf, source: std::io::Error },
    #[error("auth: {what} key for {method}: {why}")]
    Key {
        what: &'static str,
        method: String,
        why: String,
    },
}

/// The kind of tokens that clients get.
#[derive(Debug, PartialEq, Eq)]
pub enum TokenOptions {
    Simple,
    Jwt(JwtOptions),
    /// Nobody can log in. Certificates still identify users.
    None,
}

#[derive(Debug, PartialEq, Eq)]
pub struct JwtOptions {
    pub sign_method: String,
    pub public_key: Option<PathBuf>,
    pub private_key: Option<PathBuf>,
    pub ttl: Duration,
}

impl TokenOptions {
    pub fn parse(text: &str) -> Result<Self, AuthError> {
        let invalid = || AuthError::Options(text.to_owned());
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options = BTreeMap::new();
        for part in parts {
            let (key, value) = part.split_once('=').ok_or_else(invalid)?;
            if value.contains('=') || options.insert(key, value).is_some() {
                return Err(invalid());
            }
        }
        match kind {
            "simple" => Ok(Self::Simple),
            "" => Ok(Self::None),
            "jwt" => {
                let file = |key: &str| {
                    options
                        .get(key)
                        .filter(|path| !path.is_empty())
                        .map(PathBuf::from)
                };
                let ttl = match options.get("ttl").filter(|ttl| !ttl.is_empty()) {
                    None => JWT_TTL,
                    Some(ttl) => {
                        let nanos = duration::parse(ttl).map_err(|_| invalid())?;
                        Duration::from_nanos(u64::try_from(nanos).map_err(|_| invalid())?)
                    }
                };
                for key in options.keys() {
                    if !["sign-method", "pub-key", "priv-key", "ttl"].contains(key) {
                        tracing::warn!(key, "ignoring an unknown JWT option");
                    }
                }
                Ok(Self::Jwt(JwtOptions {
                    sign_method: options.get("sign-method").copied().unwrap_or_default().to_owned(),
                    public_key: file("pub-key"),
                    private_key: file("priv-key"),
                    ttl,
                }))
            }
            _ => Err(invalid()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{JwtOptions, TokenOptions};
    use std::time::Duration;

    #[test]
    fn options_are_read_as_etcd_does() {
        assert_eq!(TokenOptions::parse("simple").ok(), Some(TokenOptions::Simple));
        assert_eq!(TokenOptions::parse("").ok(), Some(TokenOptions::None));
        let jwt = TokenOptions::parse("jwt,pub-key=/p,priv-key=/q,sign-method=RS256,ttl=1h30m");
        assert_eq!(
            jwt.ok(),
            Some(TokenOptions::Jwt(JwtOptions {
                sign_method: "RS256".to_owned(),
                public_key: Some("/p".into()),
                private_key: Some("/q".into()),
                ttl: Duration::from_secs(5400),
            }))
        );
        for wrong in [
            "fancy",
            "jwt,ttl",
            "jwt,ttl=1,ttl=2",
            "jwt,ttl=1",
            "jwt,ttl=-5s",
            "jwt,ttl=a=b",
        ] {
            assert!(TokenOptions::parse(wrong).is_err(), "{wrong}");
        }
    }
}
