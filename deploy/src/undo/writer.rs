//! Writes one step of a plan.

use super::manifest::{built_in_kind, for_update, release};
use super::plan::Step;
use super::revert::revert;
use crate::history::catalog::Catalog;
use crate::history::requests::get;
use crate::subject::{escaped, items, text};
use anyhow::{Context as _, bail, ensure};
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::time::Duration;
use trireme_config::api;
use trireme_host::output::explain;

const MANAGER: &str = "trireme-undo";
/// The API server's own timeout for a request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// An update is repeated so often while controllers write the object's status.
const UPDATE_ATTEMPTS: usize = 10;

/// Returns what was done, and how that differs from the earlier state.
pub async fn write(client: &kube::Client, catalog: &Catalog, step: &Step) -> anyhow::Result<String> {
    if step.only_binds() {
        return rebind(client, step, &step.object)
            .await
            .map(|()| "bound".to_owned());
    }
    let mut object = step.object.clone();
    let mut remarks = Vec::new();
    let owners = |object: &Value| object["metadata"]["ownerReferences"].clone();
    if step.present.as_ref().map(owners).unwrap_or_default() != owners(&object) {
        repair_owners(client, catalog, &mut object, &mut remarks).await?;
    }
    let verb = if let Some(present) = &step.present {
        update(client, step, present, &object).await?;
        "updated"
    } else {
        let created = create(client, step, object, &mut remarks).await?;
        if let Err(error) = return_fields(client, step, &created).await {
            remarks.push(format!("its fields have a new manager: {}", explain(&error)));
        }
        if let Err(error) = rebind(client, step, &created).await {
            bail!(
                "it was created, but stays pending until its volume's claimRef is removed: {}",
                explain(&error)
            );
        }
        "created"
    };
    remarks.insert(0, verb.to_owned());
    Ok(remarks.join("; "))
}

fn namespace(step: &Step) -> &str {
    text(&step.object["metadata"]["namespace"])
}

async fn send(client: &kube::Client, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
    let media_type = if method == Method::PATCH {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let request = http::Request::builder()
        .method(method)
        .uri(format!("{path}?fieldManager={MANAGER}"));
    let request = request
        .header(CONTENT_TYPE, media_type)
        .body(serde_json::to_vec(body)?)?;
    let response = tokio::time::timeout(WRITE_TIMEOUT, client.request_text(request)).await;
    Ok(serde_json::from_str(
        &response.context("the API server didn't answer")??,
    )?)
}

/// Gives each owner reference the UID that its owner has now.
/// With any other, the garbage collector would delete the object.
async fn repair_owners(
    client: &kube::Client,
    catalog: &Catalog,
    object: &mut Value,
    remarks: &mut Vec<String>,
) -> anyhow::Result<()> {
    let mut owners = Vec::new();
    for owner in items(&object["metadata"]["ownerReferences"]) {
        let kind = text(&owner["kind"]);
        let name = text(&owner["name"]);
        let mut uid = None;
        if let Some(resource) = catalog.of_kind(text(&owner["apiVersion"]), kind) {
            match get::<Value>(
                client,
                &resource.path(text(&object["metadata"]["namespace"]), name),
            )
            .await
            {
                Ok(mut found) => uid = Some(found["metadata"]["uid"].take()),
                Err(error) if api::is_status(&error, 404) => {}
                Err(error) => return Err(error.context(format!("failed to read its owner {kind} {name}"))),
            }
        }
        match uid {
            Some(uid) => {
                let mut owner = owner.clone();
                owner["uid"] = uid;
                owners.push(owner);
            }
            None => remarks.push(format!("without its owner {kind} {name}, which is gone")),
        }
    }
    object["metadata"]["ownerReferences"] = json!(owners);
    Ok(())
}

async fn create(
    client: &kube::Client,
    step: &Step,
    mut object: Value,
    remarks: &mut Vec<String>,
) -> anyhow::Result<Value> {
    let list = step.resource.path(namespace(step), "");
    loop {
        let error = match send(client, Method::POST, &list, &object).await {
            Ok(created) => return Ok(created),
            Err(error) => error,
        };
        match built_in_kind(&step.object) {
            "Service" if api::is_status(&error, 422) => match release(&mut object, &explain(&error)) {
                Some(lost) => remarks.push(format!("its {lost} is taken, so it has a new one")),
                None => return Err(error),
            },
            // A controller adds this account to a new namespace at once.
            "ServiceAccount" if step.name() == "default" && api::is_status(&error, 409) => {
                let path = step.resource.path(namespace(step), step.name());
                return send(client, Method::PATCH, &path, &object).await;
            }
            _ => return Err(error),
        }
    }
}

/// Updates the object, unless somebody has changed more than its status since it was `previewed`.
async fn update(client: &kube::Client, step: &Step, previewed: &Value, object: &Value) -> anyhow::Result<()> {
    let path = step.resource.path(namespace(step), step.name());
    let mut next = object.clone();
    for _ in 0..UPDATE_ATTEMPTS {
        match send(client, Method::PUT, &path, &next).await {
            Err(error) if api::is_status(&error, 409) => {}
            result => return result.map(drop),
        }
        let present: Value = get(client, &path).await?;
        let is_same = present["metadata"]["uid"] == previewed["metadata"]["uid"]
            && for_update(&present) == for_update(previewed);
        let rebased = revert("", Some(object), Some(previewed), Some(&present))
            .ok()
            .flatten();
        next = rebased
            .filter(|_| is_same)
            .context("it has changed since the preview")?;
    }
    bail!("it keeps changing")
}

/// Gives a created object's fields back to their earlier managers.
/// Otherwise their next server-side apply would conflict.
async fn return_fields(client: &kube::Client, step: &Step, created: &Value) -> anyhow::Result<()> {
    let entries = items(&step.earlier["metadata"]["managedFields"]);
    let entries = Vec::from_iter(entries.filter(|entry| entry["subresource"] != "status"));
    if entries.iter().any(|entry| entry["operation"] == "Apply") {
        let patch = json!({"metadata": {"uid": created["metadata"]["uid"], "managedFields": entries}});
        send(
            client,
            Method::PATCH,
            &step.resource.path(namespace(step), step.name()),
            &patch,
        )
        .await?;
    }
    Ok(())
}

/// Reserves a retained volume for the claim that replaces its former one.
async fn rebind(client: &kube::Client, step: &Step, claim: &Value) -> anyhow::Result<()> {
    let Some(name) = step.volume() else {
        return Ok(());
    };
    let path = format!("/api/v1/persistentvolumes/{}", escaped(name));
    let volume: Value = match get(client, &path).await {
        // The preview has said so.
        Err(error) if api::is_status(&error, 403) => return Ok(()),
        volume => volume?,
    };
    let holder = &volume["spec"]["claimRef"]["uid"];
    if holder.is_null() || *holder == claim["metadata"]["uid"] {
        return Ok(());
    }
    ensure!(
        *holder == step.earlier["metadata"]["uid"],
        "the volume belongs to another claim now"
    );
    let patch = json!({
        "metadata": {"resourceVersion": volume["metadata"]["resourceVersion"]},
        "spec": {"claimRef": {"uid": claim["metadata"]["uid"], "resourceVersion": null}},
    });
    send(client, Method::PATCH, &path, &patch).await.map(drop)
}
