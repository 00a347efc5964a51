//! Serves the web console: its static files, and two endpoints beyond the Kubernetes API.
//!
//! - The files are the same for all users and served without credentials. Everything else that the console
//!   does is an ordinary request with its user's token, so RBAC alone decides what it may do.
//! - `GET /console/api/store` shows the store's members.
//!   Like `/metrics`, it is authorized by `nonResourceURLs`.
//! - `POST /console/api/token` exchanges a client certificate for a token, which browsers need.
//!   `DELETE` revokes that token. See [`session`].
//!
//! The source is in `apiserver/console`, and its built files are committed there.

mod session;
mod store;

pub(crate) use session::{Session, sign_in};
pub(crate) use store::members;

use crate::http::{Response, bytes_response, redirect};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, ETAG, HeaderName, IF_NONE_MATCH, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use sha2::{Digest as _, Sha256};

/// The path at which a client certificate is exchanged for a console token.
pub(crate) const TOKEN_PATH: &str = "/console/api/token";

/// The content security policy: it forbids other origins, inline code, and framing of the page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self'; \
                      connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($($name:literal: $kind:literal,)*) => {
        &[$(($name, $kind, include_bytes!(concat!("../../console/dist/", $name)))),*]
    };
}

const FILES: &[(&str, &str, &[u8])] = files! {
    "index.html": "text/html; charset=utf-8",
    "first.js": "text/javascript; charset=utf-8",
    "index.js": "text/javascript; charset=utf-8",
    "index.css": "text/css; charset=utf-8",
    "feed-worker.js": "text/javascript; charset=utf-8",
    "editor.js": "text/javascript; charset=utf-8",
    "yaml.js": "text/javascript; charset=utf-8",
    "terminal.js": "text/javascript; charset=utf-8",
    "terminal.css": "text/css; charset=utf-8",
    "icon.svg": "image/svg+xml",
    "sofia-sans-semi-condensed-latin-wght-normal.woff2": "font/woff2",
    "licenses.md": "text/markdown; charset=utf-8",
    "font-license.txt": "text/plain; charset=utf-8",
};

/// Serves a static file of the console. Returns `None` for other requests.
pub(crate) fn file(parts: &Parts) -> Option<Response> {
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return None;
    }
    let name = match parts.uri.path().strip_prefix("/console")? {
        // After a redirect, browsers keep the URL's fragment, which may hold a token.
        "" => {
            let directory = HeaderValue::from_static("/console/");
            return Some(redirect(StatusCode::PERMANENT_REDIRECT, Some(directory)));
        }
        "/" => "index.html",
        rest => rest.strip_prefix('/')?,
    };
    let (_, kind, content) = FILES.iter().find(|(known, ..)| *known == name)?;
    let tag = format!("\"{}\"", &hex::encode(Sha256::digest(content))[..32]);
    let known = parts
        .headers
        .get(IF_NONE_MATCH)
        .is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let mut response = if known {
        bytes_response(StatusCode::NOT_MODIFIED, kind, Vec::new())
    } else {
        bytes_response(StatusCode::OK, kind, *content)
    };
    let headers = response.headers_mut();
    headers.insert(ETAG, HeaderValue::from_str(&tag).expect("hexadecimal digits"));
    for (header, value) in [
        // Browsers must revalidate each file, so that they never mix old and new files after an upgrade.
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (
            HeaderName::from_static("cross-origin-opener-policy"),
            "same-origin",
        ),
    ] {
        headers.insert(header, HeaderValue::from_static(value));
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::{FILES, file};
    use http::header::{CONTENT_SECURITY_POLICY, ETAG, IF_NONE_MATCH, LOCATION};
    use http::{Request, StatusCode};
    use std::collections::BTreeSet;
    use std::path::Path;

    fn ask(path: &str, tag: Option<&http::HeaderValue>) -> Option<crate::http::Response> {
        let mut request = Request::get(path);
        if let Some(tag) = tag {
            request = request.header(IF_NONE_MATCH, tag);
        }
        file(&request.body(()).expect("a request").into_parts().0)
    }

    #[test]
    fn the_console_is_there_without_credentials_and_nothing_else_is() {
        let page = ask("/console/", None).expect("the page");
        assert_eq!(page.status(), StatusCode::OK);
        let policy = page.headers()[CONTENT_SECURITY_POLICY].to_str().expect("text");
        assert!(!policy.contains("unsafe"), "{policy}");
        let again = ask("/console/", page.headers().get(ETAG)).expect("the page");
        assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(
            ask("/console", None).expect("the folder").headers()[LOCATION],
            "/console/"
        );
        for other in [
            "/console/api/store",
            "/console/../api",
            "/consoles",
            "/api",
            "/console//",
        ] {
            assert!(ask(other, None).is_none(), "{other}");
        }
    }

    #[test]
    fn every_built_file_is_served() {
        let directory =
            Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo")).join("../console/dist");
        let built: BTreeSet<String> = std::fs::read_dir(directory)
            .expect("the built files")
            .map(|entry| entry.expect("a file").file_name().to_string_lossy().into_owned())
            .collect();
        let served: BTreeSet<String> = FILES.iter().map(|(name, ..)| (*name).to_owned()).collect();
        assert_eq!(built, served);
    }
}
