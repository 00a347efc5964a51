//! An S3 server's error, without the parts that repeat the signed request.

use http::{HeaderMap, StatusCode};
use trireme_host::output::printable;

const MAX_TEXT_CHARS: usize = 300;

#[derive(Debug, Clone, thiserror::Error)]
#[error("{status}{details}")]
pub struct Refusal {
    pub status: StatusCode,
    details: String,
}

impl Refusal {
    /// Reads a response. `secrets` are those that the request had.
    pub fn new(status: StatusCode, headers: &HeaderMap, body: &str, secrets: &[String]) -> Self {
        let secrets = secrets.iter().filter(|secret| !secret.is_empty());
        let body = secrets.fold(body.to_owned(), |body, secret| body.replace(secret, "REDACTED"));
        let element = |name: &str| body.split_once(&format!("<{name}>"))?.1.split('<').next();
        let region = headers
            .get("x-amz-bucket-region")
            .and_then(|region| region.to_str().ok());
        let parts = [
            (": ", element("Code")),
            (": ", element("Message")),
            ("; the bucket's region is ", region.or(element("Region"))),
            ("; its endpoint is ", element("Endpoint")),
        ];
        let details = parts.into_iter().filter_map(|(label, text)| {
            let text: String = text?.trim_end_matches('.').chars().take(MAX_TEXT_CHARS).collect();
            (!text.is_empty()).then(|| format!("{label}{}", printable(&text)))
        });
        Self {
            status,
            details: details.collect(),
        }
    }

    pub fn is_temporary(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 429 | 500 | 502..)
    }
}
