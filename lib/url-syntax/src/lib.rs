//! Splits URLs into their parts, as Go's `net/url` does. Nothing is decoded or normalized.

/// Why a text isn't a URL. The messages are Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("empty url")]
    Empty,
    #[error("net/url: invalid control character in URL")]
    ControlCharacter,
    #[error("invalid URI for request")]
    Relative,
    #[error("missing protocol scheme")]
    MissingScheme,
    #[error("first path segment in URL cannot contain colon")]
    Colon,
    #[error("invalid port {0:?} after host")]
    Port(String),
    #[error("missing ']' in host")]
    MissingBracket,
    #[error("invalid character {0:?} in host name")]
    HostCharacter(String),
    #[error("invalid URL escape {0:?}")]
    Escape(String),
}

/// The parts of a URL that may be relative (RFC 3986, section 4.1).
#[derive(Debug, Default)]
pub struct Reference<'a> {
    pub scheme: Option<&'a str>,
    /// The user, the host and the port.
    pub authority: Option<&'a str>,
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub fragment: Option<&'a str>,
}

impl<'a> Reference<'a> {
    /// Splits `text` without checking its parts.
    ///
    /// # Errors
    /// When its first segment has a colon that ends no scheme.
    pub fn split(text: &'a str) -> Result<Self, UrlError> {
        let (rest, fragment) = split_at_first(text, '#');
        let (rest, query) = split_at_first(rest, '?');
        let (scheme, rest) = split_scheme(rest)?;
        if scheme.is_none() && split_at_first(rest, '/').0.contains(':') {
            return Err(UrlError::Colon);
        }
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if scheme.is_some() || !rest.starts_with('/') => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (Some(authority), path)
            }
            _ => (None, rest),
        };
        Ok(Self {
            scheme,
            authority,
            path,
            query,
            fragment,
        })
    }

    /// Parses a URL as Go's `Parse` does, but leaves the authority to the caller.
    ///
    /// # Errors
    /// When `text` can't be split, or has a control character or an invalid escape.
    pub fn parse(text: &'a str) -> Result<Self, UrlError> {
        check_characters(split_at_first(text, '#').0)?;
        let url = Self::split(text)?;
        check_escapes(url.path)?;
        Ok(url)
    }

    /// Parses a URL as Go's `ParseRequestURI` does, but splits off the fragment as `Parse` does.
    ///
    /// # Errors
    /// Fails unless `text` is an absolute URL or an absolute path.
    pub fn parse_request(text: &'a str) -> Result<Self, UrlError> {
        if text.is_empty() {
            return Err(UrlError::Empty);
        }
        check_characters(text)?;
        if split_scheme(text)?.0.is_none() && !text.starts_with('/') {
            return Err(UrlError::Relative);
        }
        let mut url = Self::split(text)?;
        if url.scheme.is_none() {
            // In a request, `//a/b` is a path.
            url.authority = None;
            url.path = text.split(['?', '#']).next().unwrap_or_default();
        } else if !url.path.starts_with('/') {
            // An opaque URL such as `mailto:a@b` has neither a host nor a path.
            url.path = "";
        }
        check_host(url.host())?;
        check_escapes(url.path)?;
        Ok(url)
    }

    /// The user, including the password if there is one.
    pub fn user(&self) -> Option<&'a str> {
        Some(self.authority?.rsplit_once('@')?.0)
    }

    /// The host, including the port if there is one.
    pub fn host(&self) -> &'a str {
        let authority = self.authority.unwrap_or_default();
        authority.rsplit_once('@').map_or(authority, |(_, host)| host)
    }
}

fn split_at_first(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator)
        .map_or((text, None), |(before, after)| (before, Some(after)))
}

/// Splits `host:port` at the last colon, unless that is inside an IPv6 address.
pub fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, Some(port)),
        _ => (host, None),
    }
}

/// The scheme, and what follows its colon.
fn split_scheme(text: &str) -> Result<(Option<&str>, &str), UrlError> {
    for (at, c) in text.char_indices() {
        match c {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if at > 0 => {}
            ':' if at == 0 => return Err(UrlError::MissingScheme),
            ':' => return Ok((Some(&text[..at]), &text[at + 1..])),
            _ => break,
        }
    }
    Ok((None, text))
}

/// # Errors
/// When the port of `host` has a character other than a digit.
pub fn check_port(host: &str) -> Result<(), UrlError> {
    match split_port(host).1 {
        Some(port) if !port.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(UrlError::Port(format!(":{port}")))
        }
        _ => Ok(()),
    }
}

fn check_host(host: &str) -> Result<(), UrlError> {
    check_port(host)?;
    let name = split_port(host).0;
    if name.starts_with('[') {
        return if name.ends_with(']') {
            Ok(())
        } else {
            Err(UrlError::MissingBracket)
        };
    }
    if let Some(wrong) = name
        .chars()
        .find(|c| matches!(c, ' ' | '<' | '>' | '"' | '\\' | '^' | '`' | '{' | '|' | '}'))
    {
        return Err(UrlError::HostCharacter(wrong.to_string()));
    }
    check_escapes(name)
}

fn check_escapes(text: &str) -> Result<(), UrlError> {
    for (at, _) in text.match_indices('%') {
        let code = text.get(at + 1..at + 3).unwrap_or_default();
        if code.len() != 2 || !code.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(UrlError::Escape(text[at..].chars().take(3).collect()));
        }
    }
    Ok(())
}

fn check_characters(text: &str) -> Result<(), UrlError> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err(UrlError::ControlCharacter);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Reference, UrlError};

    #[test]
    fn a_request_has_a_host_only_after_a_scheme() {
        for (text, expected) in [
            ("https://u:p@[::1]:1/a?b#c", Ok((Some("u:p"), "[::1]:1", "/a"))),
            ("//u@a:b/c?d", Ok((None, "", "//u@a:b/c"))),
            ("mailto:a%@b", Ok((None, "", ""))),
            ("1:2", Err(UrlError::Relative)),
            ("http://a:b", Err(UrlError::Port(":b".to_owned()))),
            ("/%zz", Err(UrlError::Escape("%zz".to_owned()))),
        ] {
            let parts = Reference::parse_request(text).map(|url| (url.user(), url.host(), url.path));
            assert_eq!(parts, expected, "{text}");
        }
    }
}
