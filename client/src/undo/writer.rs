//! Writes one step of a plan.

use super::managers::{self, FOLLOW_UP, MANAGER};
use super::manifest::{built_in_kind, for_update, is_terminating, owners, release, uid};
use super::revert::revert;
use super::step::{Action, Step};
use super::volumes;
use crate::history::catalog::Catalog;
use crate::history::requests::get;
use crate::subject::{items, text};
use anyhow::{Context as _, bail, ensure};
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::time::Duration;
use trireme_host::output::explain;
use trireme_host::requests as api;

/// The API server's own timeout for a request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// An update is repeated so often while controllers write the object's status.
const UPDATE_ATTEMPTS: usize = 10;

/// The result of a step.
#[derive(Default)]
pub struct Written {
    /// What was done, and how that differs from the earlier state.
    pub remarks: Vec<String>,
    /// What isn't back.
    pub flaws: Vec<String>,
    /// The references to owners that don't exist yet.
    absent_owners: Vec<Value>,
    uid: String,
}

pub async fn write(client: &kube::Client, catalog: &Catalog, step: &Step) -> anyhow::Result<Written> {
    let mut written = Written::default();
    let mut object = step.object.clone();
    let keeps_owners = matches!(&step.action, Action::Update(present) if owners(present).eq(owners(&object)));
    if step.action == Action::Bind {
        written.absent_owners.extend(owners(&step.earlier).cloned());
    } else if !keeps_owners {
        let (living, absent) = find_owners(client, catalog, step, owners(&step.object)).await?;
        object["metadata"]["ownerReferences"] = json!(living);
        written.absent_owners = absent;
    }
    let (verb, stored) = match &step.action {
        Action::Create => (
            "created",
            create(client, step, object, &mut written.remarks).await?,
        ),
        Action::Update(present) | Action::Adopt(present) => {
            ("updated", update(client, step, present, &object).await?)
        }
        Action::Bind => ("bound", object),
    };
    written.remarks.insert(0, verb.to_owned());
    uid(&stored).clone_into(&mut written.uid);
    return_fields(client, step, stored.clone(), &mut written).await;
    bind(client, step, &stored)
        .await
        .context("it exists, but stays pending")?;
    Ok(written)
}

/// Adds the owners that were written after the object. Returns those that are gone.
pub async fn adopt(
    client: &kube::Client,
    catalog: &Catalog,
    step: &Step,
    written: &mut Written,
) -> anyhow::Result<Vec<Value>> {
    let (living, gone) = find_owners(client, catalog, step, written.absent_owners.iter()).await?;
    if living.is_empty() {
        return Ok(gone);
    }
    let present: Value = get(client, &step.path()).await?;
    ensure!(uid(&present) == written.uid, "it has been replaced");
    // A controller may have adopted it already.
    let with_owners = |object: &Value| {
        let is_new = |owner: &&Value| owners(object).all(|other| other["uid"] != owner["uid"]);
        let new: Vec<_> = living.iter().filter(is_new).collect();
        (!new.is_empty()).then(|| owners(object).chain(new).cloned().collect())
    };
    let adopted = follow_up(client, step, present, "ownerReferences", with_owners).await?;
    return_fields(client, step, adopted, written).await;
    Ok(gone)
}

async fn send(client: &kube::Client, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
    send_as(client, MANAGER, method, path, body).await
}

async fn send_as(
    client: &kube::Client,
    manager: &str,
    method: Method,
    path: &str,
    body: &Value,
) -> anyhow::Result<Value> {
    let media_type = if method == Method::PATCH {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let request = http::Request::builder()
        .method(method)
        .uri(format!("{path}?fieldManager={manager}"));
    let request = request
        .header(CONTENT_TYPE, media_type)
        .body(serde_json::to_vec(body)?)?;
    let response = tokio::time::timeout(WRITE_TIMEOUT, client.request_text(request)).await;
    Ok(serde_json::from_str(
        &response.context("the API server didn't answer")??,
    )?)
}

/// Divides references into those whose owner lives, with the UID that it has now, and the others.
/// With one of the others, the garbage collector would delete the object.
async fn find_owners(
    client: &kube::Client,
    catalog: &Catalog,
    step: &Step,
    references: impl Iterator<Item = &Value>,
) -> anyhow::Result<(Vec<Value>, Vec<Value>)> {
    let mut living = Vec::new();
    let mut absent = Vec::new();
    for reference in references {
        let kind = text(&reference["kind"]);
        let name = text(&reference["name"]);
        let mut owner = None;
        if let Some(resource) = catalog.find_kind(text(&reference["apiVersion"]), kind) {
            match get::<Value>(client, &resource.path(step.namespace(), name)).await {
                Ok(found) => owner = Some(found),
                Err(error) if api::is_status(&error, 404) => {}
                Err(error) => return Err(error.context(format!("failed to read its owner {kind} {name}"))),
            }
        }
        let mut reference = reference.clone();
        match owner.filter(|owner| !is_terminating(owner)) {
            Some(owner) => {
                reference["uid"] = json!(uid(&owner));
                living.push(reference);
            }
            None => absent.push(reference),
        }
    }
    Ok((living, absent))
}

async fn create(
    client: &kube::Client,
    step: &Step,
    mut object: Value,
    remarks: &mut Vec<String>,
) -> anyhow::Result<Value> {
    let list = step.resource.path(step.namespace(), "");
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
                let path = step.path();
                return send(client, Method::PATCH, &path, &object).await;
            }
            _ => return Err(error),
        }
    }
}

/// Updates the object, unless somebody has changed more than its status since it was `previewed`.
async fn update(
    client: &kube::Client,
    step: &Step,
    previewed: &Value,
    object: &Value,
) -> anyhow::Result<Value> {
    let path = step.path();
    let mut next = object.clone();
    for _ in 0..UPDATE_ATTEMPTS {
        match send(client, Method::PUT, &path, &next).await {
            Err(error) if api::is_status(&error, 409) => {}
            result => return result,
        }
        let present: Value = get(client, &path).await?;
        let is_same = present["metadata"]["uid"] == previewed["metadata"]["uid"]
            && !is_terminating(&present)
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

/// Sets a list in the object's metadata, unless `wanted` returns `None`.
async fn follow_up(
    client: &kube::Client,
    step: &Step,
    mut object: Value,
    field: &str,
    wanted: impl Fn(&Value) -> Option<Vec<Value>>,
) -> anyhow::Result<Value> {
    for _ in 0..UPDATE_ATTEMPTS {
        let Some(list) = wanted(&object) else {
            return Ok(object);
        };
        let patch =
            json!({"metadata": {"resourceVersion": object["metadata"]["resourceVersion"], field: list}});
        match send_as(client, FOLLOW_UP, Method::PATCH, &step.path(), &patch).await {
            Err(error) if api::is_status(&error, 409) => {}
            result => return result,
        }
        let present: Value = get(client, &step.path()).await?;
        ensure!(uid(&present) == uid(&object), "it has been replaced");
        object = present;
    }
    bail!("it keeps changing")
}

async fn return_fields(client: &kube::Client, step: &Step, stored: Value, written: &mut Written) {
    let returned = |object: &Value| managers::returned(&step.earlier, object);
    let result = follow_up(client, step, stored, "managedFields", returned).await;
    // Only a server-side apply is hindered by another manager.
    let was_applied =
        items(&step.earlier["metadata"]["managedFields"]).any(|entry| entry["operation"] == "Apply");
    if let Some(error) = result.err().filter(|_| was_applied) {
        written.flaws.push(format!(
            "the field managers of {}: {}",
            step.label,
            explain(&error)
        ));
    }
}

/// Gives a volume to the claim that replaces its former one. It names the claim's UID, so no other claim gets it.
async fn bind(client: &kube::Client, step: &Step, claim: &Value) -> anyhow::Result<()> {
    let Some(name) = step.volume() else {
        return Ok(());
    };
    if let Some(mut volume) = step.deleted_volume.clone() {
        volume["spec"]["claimRef"] = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "namespace": step.namespace(), "name": step.name(), "uid": uid(claim)});
        return send(client, Method::POST, "/api/v1/persistentvolumes", &volume)
            .await
            .map(drop);
    }
    let path = volumes::path(name);
    for _ in 0..UPDATE_ATTEMPTS {
        let volume: Value = match get(client, &path).await {
            // The preview has said so.
            Err(error) if api::is_status(&error, 403) => return Ok(()),
            volume => volume?,
        };
        let holder = &volume["spec"]["claimRef"]["uid"];
        if holder.is_null() || holder == uid(claim) || step.has_doomed(&volume) {
            return Ok(());
        }
        ensure!(step.had(&volume), "the volume belongs to another claim now");
        let patch = json!({
            "metadata": {"resourceVersion": volume["metadata"]["resourceVersion"]},
            "spec": {"claimRef": {"uid": uid(claim), "resourceVersion": null}},
        });
        match send_as(client, FOLLOW_UP, Method::PATCH, &path, &patch).await {
            Err(error) if api::is_status(&error, 409) => {}
            result => return result.map(drop),
        }
    }
    bail!("its volume keeps changing")
}
