//! Writes a status with PUT if the client may not patch it.
//! Upstream's roles for controllers grant only `update`.
//!
//! Invariants:
//! - The PUT stores what the patch would have stored. The patch is applied to the server's own text of the
//!   object, because a cached object may be trimmed, and a decoded one lacks unknown fields.
//! - Only a patch with a resourceVersion is replaced.
//!   The PUT carries that version, so it has the same conflicts.

use super::tree;
use crate::transport::{ResponseBody, Transport};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tower::BoxError;

const JSON: &str = "application/json";
/// After this time a patch is tried again, because roles change and a PUT costs a read.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// For each resource, when a PUT last succeeded right after a forbidden patch.
#[derive(Default)]
pub(crate) struct StatusFallback(Mutex<BTreeMap<String, Instant>>);

impl StatusFallback {
    /// Sends a merge patch of a status. The response is 403 only if the patch itself is forbidden.
    pub(super) async fn send(
        &self,
        transport: &Transport,
        resource: &str,
        parts: Parts,
        patch: Bytes,
    ) -> Result<Response<ResponseBody>, BoxError> {
        let since = self.0.lock().get(resource).copied();
        let prefers_put = since.is_some_and(|since| since.elapsed() < REMEMBERED_FOR);
        if prefers_put && let Some(response) = Box::pin(put(transport, &parts, &patch)).await? {
            return Ok(response);
        }
        let patched = transport.send(parts.clone(), patch.clone()).await?;
        if prefers_put && patched.status().is_success() {
            self.0.lock().remove(resource);
        }
        if prefers_put || patched.status() != StatusCode::FORBIDDEN {
            return Ok(patched);
        }
        let response = Box::pin(put(transport, &parts, &patch)).await?.unwrap_or(patched);
        if response.status().is_success() {
            self.0.lock().insert(resource.to_owned(), Instant::now());
        }
        Ok(response)
    }
}

/// Reads the object and writes it back patched. Returns `None` if that is forbidden, or the patch
/// is unconditional.
async fn put(
    transport: &Transport,
    parts: &Parts,
    patch: &[u8],
) -> Result<Option<Response<ResponseBody>>, BoxError> {
    let patch = str::from_utf8(patch)?;
    if tree::string_at(patch, &["metadata", "resourceVersion"]).is_none_or(|version| version.is_empty()) {
        return Ok(None);
    }
    let mut write = parts.clone();
    write.method = Method::PUT;
    write.headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    // Roles grant `get` on the object, not on its status.
    let path = parts.uri.path().strip_suffix("/status").unwrap_or_default();
    let response = get(transport, parts, path).await?;
    let stored = match response.status() {
        StatusCode::FORBIDDEN => find_in_list(transport, parts, path).await?,
        status if status.is_success() => Some(text(response).await?),
        _ => return Ok(Some(response)),
    };
    let Some(stored) = stored else {
        return Ok(None);
    };
    let response = transport.send(write, Bytes::from(merged(&stored, patch))).await?;
    Ok((response.status() != StatusCode::FORBIDDEN).then_some(response))
}

/// Reads an object through its collection. A controller's informer needs `list`, so every role grants that.
async fn find_in_list(transport: &Transport, parts: &Parts, path: &str) -> Result<Option<String>, BoxError> {
    let (collection, name) = path.rsplit_once('/').unwrap_or_default();
    let uri = format!("{collection}?fieldSelector=metadata.name%3D{name}");
    let list = text(get(transport, parts, &uri).await?).await?;
    let items = tree::members(&list).and_then(|mut members| members.remove("items"));
    Ok(items.and_then(|items| tree::items(&items)?.next().map(str::to_owned)))
}

async fn get(transport: &Transport, parts: &Parts, uri: &str) -> Result<Response<ResponseBody>, BoxError> {
    let mut read = parts.clone();
    read.method = Method::GET;
    read.uri = uri.parse::<Uri>()?;
    read.headers.remove(CONTENT_TYPE);
    read.headers.insert(ACCEPT, HeaderValue::from_static(JSON));
    transport.send(read, Bytes::new()).await
}

async fn text(response: Response<ResponseBody>) -> Result<String, BoxError> {
    let body = response.into_body().collect().await?.to_bytes();
    Ok(String::from_utf8(body.into())?)
}

/// Applies a JSON merge patch. Values that it doesn't touch keep their text.
fn merged(json: &str, patch: &str) -> String {
    let Some(changes) = tree::members(patch) else {
        return patch.to_owned();
    };
    let mut members = tree::members(json).unwrap_or_default();
    for (key, change) in changes {
        let old = members.remove(&key).unwrap_or_default();
        if change != "null" {
            members.insert(key, merged(&old, &change).into());
        }
    }
    tree::object(&members)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_merge_keeps_the_text_of_all_that_the_patch_leaves_out() {
        let stored = r#"{"spec":{"z":1e999,"a":null},"status":{"gone":1,"kept":1.0,"list":[1,2]}}"#;
        let patch = r#"{"status":{"gone":null,"list":[3],"new":{"a":null,"b":"null"}}}"#;
        let expected = r#"{"spec":{"z":1e999,"a":null},"status":{"kept":1.0,"list":[3],"new":{"b":"null"}}}"#;
        assert_eq!(super::merged(stored, patch), expected);
    }
}
