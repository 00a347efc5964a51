//! Tokens for the next page of a list.
//!
//! The format is upstream's (`apiserver/pkg/storage/continue.go`, 1.36): unpadded URL-safe base64 of a small
//! JSON document with the resource version and the key to resume from, relative to the listed prefix.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

const VERSION: &str = "meta.k8s.io/v1";

/// The position at which a paginated list resumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinueToken {
    /// The resource version of the first page, or -1 to continue inconsistently at the latest version.
    pub resource_version: i64,
    /// The first key of the next page, without the listed prefix.
    pub start_key: String,
}

/// The reason why a token is invalid. The messages are upstream's, and include the cause because
/// clients see them.
#[derive(Debug, thiserror::Error)]
pub enum InvalidToken {
    #[error("continue key is not valid: {0}")]
    Base64(base64::DecodeError),
    #[error("continue key is not valid: {0}")]
    Json(serde_json::Error),
    #[error("continue key is not valid: server does not recognize this encoded version {0:?}")]
    UnknownVersion(String),
    #[error("continue key is not valid: incorrect encoded start resourceVersion (version meta.k8s.io/v1)")]
    NoResourceVersion,
    #[error("continue key is not valid: encoded start key empty (version meta.k8s.io/v1)")]
    NoStartKey,
    #[error("invalid start key: {0}")]
    OutsidePrefix(String),
}

#[derive(Serialize, Deserialize)]
struct Document {
    #[serde(rename = "v", default)]
    version: String,
    #[serde(rename = "rv", default)]
    resource_version: i64,
    #[serde(default)]
    start: String,
}

impl ContinueToken {
    pub fn encode(&self) -> String {
        let document = Document {
            version: VERSION.to_owned(),
            resource_version: self.resource_version,
            start: self.start_key.clone(),
        };
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&document).expect("strings and numbers always serialize"))
    }

    pub fn decode(token: &str) -> Result<Self, InvalidToken> {
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(InvalidToken::Base64)?;
        let document: Document = serde_json::from_slice(&bytes).map_err(InvalidToken::Json)?;
        if document.version != VERSION {
            return Err(InvalidToken::UnknownVersion(document.version));
        }
        if document.resource_version == 0 {
            return Err(InvalidToken::NoResourceVersion);
        }
        if document.start.is_empty() {
            return Err(InvalidToken::NoStartKey);
        }
        // The client could have altered the token, so make sure that the key stays within the listed prefix.
        if document.start.split('/').any(|part| part == ".." || part == ".")
            || document.start.starts_with('/')
        {
            return Err(InvalidToken::OutsidePrefix(document.start));
        }
        Ok(Self {
            resource_version: document.resource_version,
            start_key: document.start,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_back_as_it_was() {
        let token = ContinueToken {
            resource_version: 42,
            start_key: "default/pod-1\0".to_owned(),
        };
        assert_eq!(ContinueToken::decode(&token.encode()).unwrap(), token);
    }

    #[test]
    fn foreign_tokens_are_rejected() {
        for document in [
            r#"{"v":"v0","rv":1,"start":"a"}"#,
            r#"{"v":"meta.k8s.io/v1","rv":0,"start":"a"}"#,
            r#"{"v":"meta.k8s.io/v1","rv":1,"start":""}"#,
            r#"{"v":"meta.k8s.io/v1","rv":1,"start":"../secrets"}"#,
            "nothing",
        ] {
            assert!(
                ContinueToken::decode(&URL_SAFE_NO_PAD.encode(document)).is_err(),
                "{document}"
            );
        }
        assert!(
            ContinueToken::decode("%%%")
                .unwrap_err()
                .to_string()
                .starts_with("continue key is not valid: ")
        );
    }
}
