//! Reads the user from the headers of an authenticating proxy.
//!
//! Source: `apiserver/pkg/authentication/request/headerrequest/requestheader.go` (1.36).

use crate::user::UserInfo;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

/// The headers in which a proxy describes the user.
#[derive(Debug, Clone)]
pub struct RequestHeaders {
    /// The first of these that has a value counts.
    pub username: Vec<HeaderName>,
    /// The first of these that has a value counts.
    pub uid: Vec<HeaderName>,
    pub groups: Vec<HeaderName>,
    /// The rest of such a header's name is the percent-encoded key of an extra attribute.
    pub extra_prefixes: Vec<HeaderName>,
}

fn text(value: &HeaderValue) -> Option<String> {
    let text = str::from_utf8(value.as_bytes()).ok()?;
    (!text.is_empty()).then(|| text.to_owned())
}

impl RequestHeaders {
    /// Returns `None` if the headers name no user. The caller must have verified the proxy's certificate.
    pub(crate) fn user(&self, headers: &HeaderMap) -> Option<UserInfo> {
        let first = |names: &[HeaderName]| names.iter().find_map(|name| text(headers.get(name)?));
        let groups = self.groups.iter().flat_map(|name| headers.get_all(name));
        let mut user = UserInfo {
            username: first(&self.username)?,
            uid: first(&self.uid).unwrap_or_default(),
            groups: groups.filter_map(text).collect(),
            ..UserInfo::default()
        };
        let is_marked = |group: &String| group == "system:authenticated" || group == "system:unauthenticated";
        if user.username != "system:anonymous" && !user.groups.iter().any(is_marked) {
            user.groups.push("system:authenticated".to_owned());
        }
        for prefix in &self.extra_prefixes {
            for (name, value) in headers {
                if let Some(key) = name.as_str().strip_prefix(prefix.as_str()) {
                    let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
                    user.extra.entry(key).or_default().extend(text(value));
                }
            }
        }
        Some(user)
    }

    /// Removes these headers, so that they never reach a backend that trusts this server as its proxy.
    pub(crate) fn remove_from(&self, headers: &mut HeaderMap) {
        let is_extra = |name: &&HeaderName| {
            let mut prefixes = self.extra_prefixes.iter();
            prefixes.any(|prefix| name.as_str().starts_with(prefix.as_str()))
        };
        let extras: Vec<_> = headers.keys().filter(is_extra).cloned().collect();
        for name in [&self.username, &self.uid, &self.groups, &extras]
            .into_iter()
            .flatten()
        {
            headers.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, HeaderName, HeaderValue, RequestHeaders};

    #[test]
    fn only_the_headers_that_describe_a_user_are_removed() {
        let one = |name| vec![HeaderName::from_static(name)];
        let described = RequestHeaders {
            username: one("x-user"),
            uid: one("x-uid"),
            groups: one("x-group"),
            extra_prefixes: one("x-extra-"),
        };
        let mut headers = HeaderMap::new();
        for name in ["x-user", "x-uid", "x-group", "x-group", "x-extra-a", "accept"] {
            headers.append(name, HeaderValue::from_static("a"));
        }
        described.remove_from(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["accept"]);
    }
}
