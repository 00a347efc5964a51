//! Asks the cluster and its nodes what has become of volumes.

use super::claims::{Files, Volume, is_retained, is_unused, node_of};
use super::manifest::{is_terminating, owners, uid};
use super::plan::Plan;
use super::step::{Action, Step};
use crate::history::catalog::Catalog;
use crate::history::requests::{self, Query};
use crate::subject::{escaped, text};
use anyhow::{Context as _, anyhow, ensure};
use apiserver_core::history::ChangeType;
use http::Method;
use serde_json::Value;
use std::time::{Duration, Instant};
use trireme_host::output::explain;
use trireme_host::requests as api;

/// How long the provisioner may take to finish the deletions that it has begun.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the binder and the nodes may take to give the claims their data.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);

pub fn path(name: &str) -> String {
    format!("/api/v1/persistentvolumes/{}", escaped(name))
}

/// Decides what becomes of the data of each claim and volume in the plan.
pub async fn settle(client: &kube::Client, catalog: &Catalog, plan: &mut Plan) -> anyhow::Result<()> {
    let start = Instant::now();
    let mut volumes = Vec::new();
    for step in &mut plan.steps {
        if step.creates_volume() {
            plan.notes.extend(step.retain_volume());
            let loss = loss(&step.earlier, files(client, Method::GET, &step.earlier).await);
            plan.lost
                .extend(loss.map(|loss| format!("the data of {}: {loss}", step.label)));
        }
        let Some(name) = step.volume() else { continue };
        // A deletion can't be stopped safely, and the node keeps the files.
        let attempt = async || {
            let volume = find(client, catalog, name)
                .await
                .with_context(|| format!("failed to read the volume {name}"))?;
            let is_going =
                matches!(&volume, Volume::Found(found) if node_of(found).is_some() && step.has_doomed(found));
            Ok(if is_going && start.elapsed() < DELETION_TIMEOUT {
                Err("it is being deleted")
            } else {
                Ok(volume)
            })
        };
        volumes.push((name.to_owned(), api::wait_for(Duration::MAX, &attempt).await?));
    }
    for (name, volume) in volumes {
        plan.settle_volume(&name, &volume);
    }
    Ok(())
}

async fn find(client: &kube::Client, catalog: &Catalog, name: &str) -> anyhow::Result<Volume> {
    match requests::get(client, &path(name)).await {
        Err(error) if api::is_status(&error, 404) => {}
        Err(error) if api::is_status(&error, 403) => return Ok(Volume::Unreadable),
        found => return found.map(Volume::Found),
    }
    let resource = catalog
        .find("", "persistentvolumes")
        .context("the API server has no volumes")?;
    let query = Query {
        resource: resource.plural.clone(),
        name: name.to_owned(),
        derived: true,
        ..Query::default()
    };
    let listing = requests::changes(client, &query, 1).await?;
    if !listing.forbidden.is_empty() {
        return Ok(Volume::Unreadable);
    }
    let Some(last) = listing.changes.first() else {
        return Ok(Volume::Gone);
    };
    let revision = last.change.at.revision - i64::from(last.change.r#type == ChangeType::Deleted);
    let volume = match requests::objects(client, resource, "", name, Some(revision)).await {
        Err(error) if api::is_status(&error, 410) => None,
        found => found?.remove(name),
    };
    let Some(volume) = volume else {
        return Ok(Volume::Gone);
    };
    let files = files(client, Method::GET, &volume).await;
    Ok(Volume::Deleted(volume, files))
}

/// Asks a volume's node. With `POST`, that first brings the directory back. Of other storage, only the reclaim
/// policy is known.
async fn files(client: &kube::Client, method: Method, volume: &Value) -> Files {
    let Some(node) = node_of(volume) else {
        let was_reclaimed = volume["spec"]["claimRef"]["uid"].is_string() && !is_retained(volume);
        return if was_reclaimed {
            Files::Missing
        } else {
            Files::Present
        };
    };
    let name = escaped(text(&volume["metadata"]["name"]));
    let request = http::Request::builder()
        .method(method)
        .uri(format!("/api/v1/nodes/{}/proxy/volumes/{name}", escaped(node)));
    let answer = async { api::bounded(client.request_text(request.body(Vec::new())?)).await };
    match answer.await.as_deref().map(str::trim) {
        Ok("present") => Files::Present,
        Ok("kept") => Files::Kept,
        Ok("missing") => Files::Missing,
        Ok(_) => Files::Unknown(format!("failed to understand the node {node}")),
        Err(error) => Files::Unknown(format!("failed to ask the node {node}: {}", explain(error))),
    }
}

fn loss(volume: &Value, files: Files) -> Option<String> {
    match files {
        Files::Missing if !is_unused(volume) => Some("its files are gone".to_owned()),
        Files::Unknown(reason) => Some(reason),
        _ => None,
    }
}

/// Waits until the written claims are bound, and their nodes have put the files back. Returns what isn't.
pub async fn await_return(client: &kube::Client, plan: &Plan) -> Vec<String> {
    let start = Instant::now();
    let mut missing = Vec::new();
    let is_expected = |step: &&Step| {
        step.volume()
            .is_none_or(|name| !plan.doubtful_volumes.contains(name))
    };
    for step in plan.steps.iter().filter(is_expected) {
        let left = RETURN_TIMEOUT.saturating_sub(start.elapsed());
        if let Err(error) = api::wait_for(left, || has_data(client, step)).await {
            missing.push(format!("the data of {}: {}", step.label, explain(&error)));
        }
    }
    missing
}

async fn has_data(client: &kube::Client, step: &Step) -> anyhow::Result<Result<(), String>> {
    if let Action::Adopt(previewed) = &step.action {
        let present: Value = requests::get(client, &step.path()).await?;
        ensure!(
            uid(&present) == uid(previewed) && !is_terminating(&present),
            "the garbage collector was faster"
        );
        // A StatefulSet may have condemned the claim again, before it saw its earlier size.
        let has_pod = |object| owners(object).any(|owner| owner["kind"] == "Pod");
        if has_pod(&present) && !has_pod(&step.earlier) {
            return Ok(Err("it is still to be deleted with its pod".to_owned()));
        }
    }
    if step.volume().is_some()
        && requests::get::<Value>(client, &step.path()).await?["status"]["phase"] != "Bound"
    {
        return Ok(Err("the claim isn't bound".to_owned()));
    }
    let Some(volume) = step
        .deleted_volume
        .as_ref()
        .or(step.creates_volume().then_some(&step.object))
    else {
        return Ok(Ok(()));
    };
    match files(client, Method::POST, volume).await {
        Files::Kept => Ok(Err("its node hasn't put the files back".to_owned())),
        Files::Unknown(reason) => Ok(Err(reason)),
        files => loss(volume, files).map_or(Ok(Ok(())), |loss| Err(anyhow!(loss))),
    }
}
