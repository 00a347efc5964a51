//! Redirects a path with doubled slashes or dots to its clean form, as Go's `http.ServeMux` does for etcd.
//! Scripts send such paths when they append `/v3/...` to an endpoint that ends with a slash.

use http::header::LOCATION;
use http::{Response, StatusCode, Uri};
use tonic::body::Body;

/// Returns `None` if the path is clean.
pub fn to_clean_path(uri: &Uri) -> Option<Response<Body>> {
    let path = uri.path();
    let mut segments = Vec::new();
    for segment in path.strip_prefix('/')?.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    if path.ends_with('/') {
        segments.push("");
    }
    let clean = format!("/{}", segments.join("/"));
    if clean == path {
        return None;
    }
    // A browser takes a backslash for a slash, and would go to another host.
    let clean = clean.replace('\\', "%5C");
    let location = match uri.query() {
        Some(query) => format!("{clean}?{query}"),
        None => clean,
    };
    // With this status, a client repeats its POST.
    let response = Response::builder().status(StatusCode::TEMPORARY_REDIRECT);
    response.header(LOCATION, location).body(Body::empty()).ok()
}
