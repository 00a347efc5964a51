//! URLs of listeners and members (etcd `client/pkg/types/urls.go`, `embed.checkBindURLs`).

use std::fmt;
use std::net::IpAddr;
use url_syntax::{Reference, check_port};

/// The scheme of a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
    Unix,
    Unixs,
}

/// A URL without a path (`http`, `https`), or the path of a socket (`unix`, `unixs`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    scheme: Scheme,
    /// `host:port`, or the socket's path.
    host: String,
    /// The original text.
    text: String,
}

/// Why a URL is invalid. The messages are those of etcd and of Go's `net/url`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("parse {0:?}: {1}")]
    Syntax(String, url_syntax::UrlError),
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    Address(String),
    #[error("URL must not contain a path: {0}")]
    Path(String),
    #[error("expected IP in URL for binding ({0})")]
    NotAnIp(Url),
    #[error("unexpected empty host ({0})")]
    EmptyHost(Url),
}

impl Url {
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let syntax = |why| UrlError::Syntax(text.to_owned(), why);
        let url = Reference::split(text).map_err(syntax)?;
        let scheme = match url.scheme.unwrap_or_default().to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        let host = match scheme {
            Scheme::Unix | Scheme::Unixs => {
                // A socket's path may have any character.
                let (_, rest) = text.split_once(':').unwrap_or_default();
                rest.strip_prefix("//").unwrap_or(rest).to_owned()
            }
            Scheme::Http | Scheme::Https => {
                let host = url.authority.unwrap_or_default();
                check_port(host).map_err(syntax)?;
                if split_host_port(host).is_none() {
                    return Err(UrlError::Address(text.to_owned()));
                }
                if !url.path.is_empty() || url.query.is_some() || url.fragment.is_some() {
                    return Err(UrlError::Path(text.to_owned()));
                }
                host.to_owned()
            }
        };
        Ok(Self {
            scheme,
            host,
            text: text.to_owned(),
        })
    }

    /// Builds an `http` or `https` URL from `host:port`.
    pub fn new(scheme: Scheme, host: &str) -> Self {
        let prefix = if scheme == Scheme::Https { "https" } else { "http" };
        Self {
            scheme,
            host: host.to_owned(),
            text: format!("{prefix}://{host}"),
        }
    }

    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    pub fn is_secure(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    pub fn is_socket(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
    }

    /// `host:port`, or the socket's path.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The host without its port and brackets, or the socket's path.
    pub fn hostname(&self) -> &str {
        if self.is_socket() {
            return &self.host;
        }
        split_host_port(&self.host).map_or(&self.host, |(host, _)| host)
    }

    pub fn port(&self) -> &str {
        split_host_port(&self.host).map_or("", |(_, port)| port)
    }

    /// The address to listen on: `host:port`, or `unix:` and a path.
    /// `localhost` means IPv4, as etcd's clients expect.
    pub fn bind_address(&self) -> String {
        if self.is_socket() {
            format!("unix:{}", self.host)
        } else if self.hostname() == "localhost" {
            format!("127.0.0.1:{}", self.port())
        } else {
            self.host.clone()
        }
    }

    /// # Errors
    /// When the host is a name other than `localhost`, because a name can have several or changing addresses.
    pub fn check_bind(&self) -> Result<(), UrlError> {
        if self.is_socket() || self.hostname() == "localhost" || self.hostname().parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        Err(UrlError::NotAnIp(self.clone()))
    }

    /// # Errors
    /// When the host is empty, so that clients can't connect to it.
    pub fn check_host(&self) -> Result<(), UrlError> {
        if !self.is_socket() && self.hostname().is_empty() {
            return Err(UrlError::EmptyHost(self.clone()));
        }
        Ok(())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialOrd for Url {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Url {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.text.cmp(&other.text)
    }
}

pub fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

/// The URLs, separated by commas.
pub fn join(urls: &[Url]) -> String {
    texts(urls).join(",")
}

/// Splits `host:port` like Go's `net.SplitHostPort`, and removes the host's brackets. Returns `None` if it is
/// malformed.
fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(inner) => Some((inner.strip_suffix(']')?, port)),
        None if host.contains([':', '[', ']']) => None,
        None => Some((host, port)),
    }
}

#[cfg(test)]
mod tests {
    use super::Url;

    fn error(text: &str) -> String {
        Url::parse(text).expect_err("not a URL for etcd").to_string()
    }

    #[test]
    fn what_etcd_refuses_is_refused_in_its_words() {
        assert_eq!(
            error("127.0.0.1:2379"),
            "parse \"127.0.0.1:2379\": first path segment in URL cannot contain colon"
        );
        assert_eq!(
            error("localhost:2379"),
            "URL scheme must be http, https, unix, or unixs: localhost:2379"
        );
        assert_eq!(
            error("http://127.0.0.1"),
            "URL address does not have the form \"host:port\": http://127.0.0.1"
        );
        assert_eq!(
            error("http://127.0.0.1:2379/path"),
            "URL must not contain a path: http://127.0.0.1:2379/path"
        );
        assert_eq!(
            error("ftp://a:1"),
            "URL scheme must be http, https, unix, or unixs: ftp://a:1"
        );
        assert_eq!(
            error("http://a:b"),
            "parse \"http://a:b\": invalid port \":b\" after host"
        );
        assert_eq!(error(":1"), "parse \":1\": missing protocol scheme");
    }

    #[test]
    fn hosts_ports_and_sockets_are_told_apart() {
        let url = Url::parse("https://[::1]:2379").expect("a URL");
        assert_eq!(
            (url.hostname(), url.port(), url.is_secure()),
            ("::1", "2379", true)
        );
        assert_eq!(url.bind_address(), "[::1]:2379");
        let socket = Url::parse("unix:///run/etcd.sock").expect("a socket");
        assert_eq!(socket.bind_address(), "unix:/run/etcd.sock");
        let relative = Url::parse("unix://localhost:2379").expect("a socket");
        assert_eq!(relative.bind_address(), "unix:localhost:2379");
    }

    #[test]
    fn listeners_bind_addresses_and_not_names() {
        let check = |text: &str| Url::parse(text).expect("a URL").check_bind();
        assert_eq!(check("http://0.0.0.0:2379"), Ok(()));
        assert_eq!(check("http://localhost:2379"), Ok(()));
        assert_eq!(
            check("http://example.com:2379").expect_err("a name").to_string(),
            "expected IP in URL for binding (http://example.com:2379)"
        );
        let host = Url::parse("http://:2379").expect("a URL").check_host();
        assert_eq!(
            host.expect_err("no host").to_string(),
            "unexpected empty host (http://:2379)"
        );
    }
}
