//! The value of `--probe`.

use http::Uri;
use std::str::FromStr;

/// An `http` or `https` URL with a host and without a password.
#[derive(Debug, Clone)]
pub struct Url(pub(crate) Uri);

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse().map_err(|error| format!("{error}"))?;
        let (Some("http" | "https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err("expected http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH".to_owned());
        };
        if authority.as_str().contains('@') {
            return Err("a probe's URL can't contain a password; use --check".to_owned());
        }
        if authority.host().is_empty()
            || (authority.port().is_none() && authority.as_str() != authority.host())
        {
            return Err("invalid host or port".to_owned());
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
