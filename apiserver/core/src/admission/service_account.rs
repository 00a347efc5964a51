//! Assigns each pod a service account, and mounts its token, the cluster's CA certificate and the namespace name.
//! Follows `plugin/pkg/admission/serviceaccount/admission.go`.

use super::{Context, Request, mountable_secrets};
use crate::pod::{self, Kind};
use crate::status::ApiError;
use crate::tree;
use serde_json::{Value, json};
use std::sync::Arc;

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_PREFIX: &str = "kube-api-access-";
/// One hour and seven seconds: the odd number marks tokens that were requested automatically.
const TOKEN_SECONDS: i64 = 3607;

pub(super) fn mutate(
    request: &Request<'_>,
    pod: &mut Value,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    if !request.creates("", "pods") {
        return Ok(());
    }
    if pod::is_mirror(pod) {
        return mirror(request, pod);
    }
    if tree::text(pod, &["spec", "serviceAccountName"]).is_empty() {
        tree::set(pod, &["spec", "serviceAccountName"], "default");
    }
    let name = tree::text(pod, &["spec", "serviceAccountName"]).to_owned();
    tree::set(pod, &["spec", "serviceAccount"], name.as_str());
    let account = account_of(request, pod, context)?;
    let automount = |object: &Value, path: &[&str]| tree::at(object, path).and_then(Value::as_bool);
    let wanted = automount(pod, &["spec", "automountServiceAccountToken"])
        .or_else(|| automount(&account, &["automountServiceAccountToken"]))
        .unwrap_or(true);
    if wanted {
        mount_token(pod, context);
    }
    if tree::list(pod, &["spec", "imagePullSecrets"]).is_empty() {
        let secrets = tree::list(&account, &["imagePullSecrets"]);
        if !secrets.is_empty() {
            tree::set(pod, &["spec", "imagePullSecrets"], secrets.to_vec());
        }
    }
    Ok(())
}

pub(super) fn validate(
    request: &Request<'_>,
    object: Option<&Value>,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    let adds_containers = request.concerns("", "pods") && request.subresource == "ephemeralcontainers";
    let Some(pod) = object.filter(|_| request.creates("", "pods") || adds_containers) else {
        return Ok(());
    };
    if pod::is_mirror(pod) {
        return mirror(request, pod);
    }
    let account = account_of(request, pod, context)?;
    mountable_secrets::check(request, pod, &account)
}

fn account_of(request: &Request<'_>, pod: &Value, context: &Context<'_>) -> Result<Arc<Value>, ApiError> {
    let (namespace, name) = (
        request.namespace,
        tree::text(pod, &["spec", "serviceAccountName"]),
    );
    context
        .objects
        .get("", "serviceaccounts", namespace, name)
        .ok_or_else(|| {
            request.forbidden(format!(
                "error looking up service account {namespace}/{name}: serviceaccount \"{name}\" not found"
            ))
        })
}

/// Rejects mirror pods that reference credentials, whoever creates them.
fn mirror(request: &Request<'_>, pod: &Value) -> Result<(), ApiError> {
    let violation = pod::references(pod)
        .iter()
        .find_map(|reference| match reference.kind {
            Kind::ServiceAccount => Some("reference service accounts"),
            Kind::Secret => Some("reference secrets"),
            Kind::Token => Some("use ServiceAccountToken volume projections"),
            _ => None,
        });
    violation.map_or(Ok(()), |what| {
        Err(request.forbidden(format!("a mirror pod may not {what}")))
    })
}

fn mount_token(pod: &mut Value, context: &mut Context<'_>) {
    let existing = tree::list(pod, &["spec", "volumes"])
        .iter()
        .map(|volume| tree::text(volume, &["name"]))
        .find(|name| name.starts_with(VOLUME_PREFIX))
        .map(str::to_owned);
    let adds_volume = existing.is_none();
    let volume = existing.unwrap_or_else(|| format!("{VOLUME_PREFIX}{}", (context.suffix)()));
    let mut mounted = false;
    for list in ["initContainers", "containers"] {
        for container in tree::list_mut(pod, &["spec", list]) {
            let has = tree::list(container, &["volumeMounts"])
                .iter()
                .any(|mount| tree::text(mount, &["mountPath"]) == MOUNT_PATH);
            if !has {
                push(
                    container,
                    "volumeMounts",
                    json!({"name": volume, "readOnly": true, "mountPath": MOUNT_PATH}),
                );
                mounted = true;
            }
        }
    }
    if mounted
        && adds_volume
        && let Some(spec) = tree::at_mut(pod, &["spec"])
    {
        push(spec, "volumes", token_volume(&volume));
    }
}

fn token_volume(name: &str) -> Value {
    json!({"name": name, "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]}})
}

pub(super) fn push(object: &mut Value, field: &str, item: Value) {
    match object.get_mut(field).and_then(Value::as_array_mut) {
        Some(items) => items.push(item),
        None => object[field] = json!([item]),
    }
}
