//! URLs by RFC 3986, as in Go's `net/url`. The crate `url` has a browser's rules, which would
//! rewrite a probe's path.

use http::Uri;
use http::uri::Authority;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::fmt;
use url_syntax::Reference;

const NOT_IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');
const NOT_IN_PATH: &AsciiSet = &NOT_IN_QUERY
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid or unsupported URL {0:?}")]
pub struct InvalidUrl(String);

/// An HTTP or HTTPS URL without user and fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_https: bool,
    /// An IPv6 address has no brackets here.
    pub(super) host: String,
    port: Option<u16>,
    path: String,
    query: Option<String>,
}

impl Url {
    /// Returns the URL of an `HTTPGetAction`. Its `path` may have a query.
    /// If it doesn't parse, all of it is the path.
    pub fn from_action(is_https: bool, host: &str, port: u16, path: &str) -> Self {
        let literal = path.replace('%', "%25");
        let reference = Reference::parse(path).unwrap_or(Reference {
            path: &literal,
            ..Reference::default()
        });
        let slash = if reference.path.starts_with('/') { "" } else { "/" };
        Self {
            is_https,
            host: host.to_owned(),
            port: Some(port),
            path: format!("{slash}{}", reference.path),
            query: reference.query.map(str::to_owned),
        }
    }

    /// # Errors
    /// When the text isn't an absolute HTTP or HTTPS URL.
    pub fn parse(text: &str) -> Result<Self, InvalidUrl> {
        let parse = || {
            let (host, _) = host_and_port(Reference::parse(text).ok()?.authority?)?;
            Self::from_action(false, &host, 0, "/").redirected(text).ok()?
        };
        parse().ok_or_else(|| InvalidUrl(text.to_owned()))
    }

    /// Resolves a redirect's `location`, which may lead to another host.
    pub(super) fn join(&self, location: &str) -> Result<Self, InvalidUrl> {
        match self.redirected(location)? {
            Some(url) => Ok(url),
            None if self.is_https && !is_absolute(location) => Self::parse(&format!("https:{location}")),
            None => Self::parse(location),
        }
    }

    /// Resolves a redirect's `location`. Returns `None` if it leads to another host.
    pub(super) fn redirected(&self, location: &str) -> Result<Option<Self>, InvalidUrl> {
        let invalid = || InvalidUrl(location.to_owned());
        let reference = Reference::parse(location).map_err(|_| invalid())?;
        let (host, port) = match (reference.authority, reference.scheme) {
            (None, None) => (self.host.clone(), self.port),
            (None | Some(""), _) => return Ok(None),
            (Some(authority), _) => host_and_port(authority).ok_or_else(invalid)?,
        };
        if host != self.host {
            return Ok(None);
        }
        let is_https = match reference.scheme.map(str::to_ascii_lowercase).as_deref() {
            None => self.is_https,
            Some("http") => false,
            Some("https") => true,
            Some(_) => return Err(invalid()),
        };
        let (path, query) = if reference.authority.is_some() || reference.path.starts_with('/') {
            (reference.path.to_owned(), reference.query)
        } else if reference.path.is_empty() {
            (self.path.clone(), reference.query.or(self.query.as_deref()))
        } else {
            let directory = self.path.rsplit_once('/').unwrap_or_default().0;
            (format!("{directory}/{}", reference.path), reference.query)
        };
        Ok(Some(Self {
            is_https,
            host,
            port,
            path: without_dots(&path),
            query: query.map(str::to_owned),
        }))
    }

    /// Returns `host:port`.
    pub fn address(&self) -> String {
        self.address_or(if self.is_https { 443 } else { 80 })
    }

    pub(super) fn address_or(&self, default_port: u16) -> String {
        match self.port {
            Some(_) => self.authority(),
            None => format!("{}:{default_port}", self.authority()),
        }
    }

    pub(super) fn authority(&self) -> String {
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        if self.host.contains(':') {
            return format!("[{}]{port}", self.host);
        }
        format!("{}{port}", self.host)
    }

    pub(super) fn request_target(&self) -> Result<Uri, InvalidUrl> {
        self.path_and_query()
            .parse()
            .map_err(|_| InvalidUrl(self.to_string()))
    }

    fn path_and_query(&self) -> String {
        let path = utf8_percent_encode(&self.path, NOT_IN_PATH);
        match &self.query {
            Some(query) => format!("{path}?{}", utf8_percent_encode(query, NOT_IN_QUERY)),
            None => path.to_string(),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.path_and_query())
    }
}

pub(super) fn is_absolute(text: &str) -> bool {
    Reference::parse(text).is_ok_and(|reference| reference.scheme.is_some())
}

fn host_and_port(authority: &str) -> Option<(String, Option<u16>)> {
    let authority: Authority = authority.parse().ok()?;
    Some((
        authority.host().trim_matches(['[', ']']).to_owned(),
        authority.port_u16(),
    ))
}

/// Removes the segments `.` and `..` from a path that is absolute or empty.
fn without_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}
