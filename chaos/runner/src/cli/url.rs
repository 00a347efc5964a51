//! The value of `--probe`.

use http::Uri;
use std::str::FromStr;

/// An `http`, `https` or `tcp` URL with a host and without a password.
#[derive(Debug, Clone)]
pub struct Url(pub(crate) Uri);

#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error(transparent)]
    Syntax(#[from] http::uri::InvalidUri),
    #[error("expected http://HOST[:PORT]/PATH, https://HOST[:PORT]/PATH or tcp://HOST:PORT")]
    Scheme,
    #[error("a probe's URL can't contain a password; use --check")]
    Password,
    #[error("invalid host or port")]
    Authority,
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let uri: Uri = text.parse()?;
        let (Some(scheme @ ("http" | "https" | "tcp")), Some(authority)) =
            (uri.scheme_str(), uri.authority())
        else {
            return Err(UrlError::Scheme);
        };
        if authority.as_str().contains('@') {
            return Err(UrlError::Password);
        }
        if authority.host().is_empty()
            || (authority.port().is_none() && authority.as_str() != authority.host())
        {
            return Err(UrlError::Authority);
        }
        if scheme == "tcp" && (authority.port().is_none() || uri.path().len() > 1) {
            return Err(UrlError::Scheme);
        }
        Ok(Self(uri))
    }
}

impl Url {
    /// Returns the Service's name and namespace if the host is the DNS name of a Service.
    pub(crate) fn service(&self) -> Option<(&str, &str)> {
        let host = self.0.host()?;
        let host = host.strip_suffix(".cluster.local").unwrap_or(host);
        host.strip_suffix(".svc")?.split_once('.')
    }
}
