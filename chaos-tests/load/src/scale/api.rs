//! Requests that are repeated after transient errors.

use super::{items, retry};
use crate::client::{Client, JSON, MERGE};
use bytes::Bytes;
use http::Method;
use serde_json::Value;

const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// The rows of one response. A whole list of pods would add to the server's peak of memory.
const PAGE: u32 = 2000;

#[derive(Clone)]
pub struct Api {
    /// For timed requests, whose failures are part of the result.
    pub client: Client,
}

impl Api {
    pub async fn bytes(&self, path: &str, accept: &str) -> anyhow::Result<Bytes> {
        retry::request(|| self.client.call(Method::GET, path, accept, String::new())).await
    }

    pub async fn get(&self, path: &str, accept: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.bytes(path, accept).await?)?)
    }

    /// Lists a table without its objects, and returns what `read` finds in the cells of each row.
    pub async fn rows<T>(&self, path: &str, read: impl Fn(&Value) -> Option<T>) -> anyhow::Result<Vec<T>> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let first = format!("{path}{separator}includeObject=None&limit={PAGE}");
        let mut page = self.get(&first, TABLE).await?;
        let mut rows = Vec::new();
        loop {
            rows.extend(items(&page["rows"]).filter_map(|row| read(&row["cells"])));
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(rows),
                Some(token) => page = self.get(&format!("{first}&continue={token}"), TABLE).await?,
            }
        }
    }

    pub async fn write(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<()> {
        let kind = if method == Method::PATCH { MERGE } else { JSON };
        let attempt = || self.client.call(method.clone(), path, kind, body.to_string());
        retry::write(method.as_str(), attempt).await
    }
}
