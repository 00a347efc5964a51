//! Reads an API server's history. `docs/history.md` describes the requests.

use super::catalog::Resource;
use crate::subject::{escaped, text};
use anyhow::{Context as _, bail};
use apiserver_core::history::{Entry, Listing, PATH};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use trireme_host::requests as api;

const CHANGES_PAGE: usize = 1000;
const OBJECTS_PAGE: usize = 500;

/// An empty field selects all.
#[derive(Debug, Clone, Default)]
pub struct Query {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Revisions, both exclusive.
    pub after: Option<i64>,
    pub before: Option<i64>,
    pub namespace: String,
    pub group: String,
    pub resource: String,
    /// One name, or several with slashes between them.
    pub name: String,
    pub user: String,
    pub derived: bool,
}

impl Query {
    fn path(&self, limit: usize) -> String {
        let number = |number: Option<i64>| number.map(|number| number.to_string()).unwrap_or_default();
        let fields = [
            ("since", &number(self.since.map(Timestamp::as_millisecond))),
            ("until", &number(self.until.map(Timestamp::as_millisecond))),
            ("after", &number(self.after)),
            ("before", &number(self.before)),
            ("namespace", &self.namespace),
            ("group", &self.group),
            ("resource", &self.resource),
            ("name", &self.name),
            ("user", &self.user),
        ];
        let given = fields.iter().filter(|(_, value)| !value.is_empty());
        let given: Vec<_> = given
            .map(|(key, value)| format!("&{key}={}", escaped(value)))
            .collect();
        format!("{PATH}?limit={limit}&derived={}{}", self.derived, given.concat())
    }
}

pub async fn get<T: serde::de::DeserializeOwned>(client: &kube::Client, path: &str) -> anyhow::Result<T> {
    let request = http::Request::get(path).body(Vec::new())?;
    let text = api::with_retries(|| client.request_text(request.clone())).await?;
    serde_json::from_str(&text).context("failed to decode the API server's response")
}

/// Returns the latest changes, at most `most`.
pub async fn changes(client: &kube::Client, query: &Query, most: usize) -> anyhow::Result<Listing> {
    let mut query = query.clone();
    let mut changes = Vec::new();
    loop {
        let mut page: Listing =
            match get(client, &query.path(most.clamp(CHANGES_PAGE / 10, CHANGES_PAGE))).await {
                // Another Kubernetes treats the path like any unknown one.
                Err(error) if api::is_status(&error, 404) => {
                    bail!("the API server lists no changes: it may be another Kubernetes than Trireme")
                }
                page => page.context("failed to read the history")?,
            };
        changes.append(&mut page.changes);
        if changes.len() > most {
            changes.truncate(most);
            page.before = changes.last().map(|last| last.change.at.revision);
        }
        if page.before.is_none() || changes.len() == most {
            return Ok(Listing { changes, ..page });
        }
        query.before = page.before;
    }
}

/// Erases the earlier values of the one object that `query` names.
pub async fn erase(client: &kube::Client, query: &Query) -> anyhow::Result<()> {
    let request = http::Request::delete(query.path(1)).body(Vec::new())?;
    let erased = api::with_retries(|| client.request_text(request.clone())).await;
    erased.map(drop).context("failed to erase the object's past")
}

/// Returns the change with this revision.
pub async fn change(client: &kube::Client, revision: i64) -> anyhow::Result<Entry> {
    let query = Query {
        after: Some(revision - 1),
        before: Some(revision + 1),
        derived: true,
        ..Query::default()
    };
    let found = changes(client, &query, 1).await?.changes.pop();
    found.with_context(|| format!("the history has no change {revision} that you may read"))
}

/// Lists objects by name, as they were at `revision` or as they are. An empty `name` selects all.
pub async fn objects(
    client: &kube::Client,
    resource: &Resource,
    namespace: &str,
    name: &str,
    revision: Option<i64>,
) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut list = format!("{}?limit={OBJECTS_PAGE}", resource.path(namespace, ""));
    if !name.is_empty() {
        let name = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        list += &format!("&fieldSelector=metadata.name%3D{}", escaped(&name));
    }
    let mut position = String::new();
    if let Some(revision) = revision {
        list += "&history=objects";
        position = format!("&resourceVersion={revision}&resourceVersionMatch=Exact");
    }
    let mut objects = BTreeMap::new();
    loop {
        let mut page: Value = get(client, &format!("{list}{position}")).await?;
        for mut object in page["items"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default()
        {
            object["apiVersion"] = json!(resource.api_version());
            object["kind"] = json!(resource.kind);
            objects.insert(text(&object["metadata"]["name"]).to_owned(), object);
        }
        match text(&page["metadata"]["continue"]) {
            "" => return Ok(objects),
            token => position = format!("&continue={}", escaped(token)),
        }
    }
}
