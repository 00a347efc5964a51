//! Assigns each pod a service account, and mounts its token, the cluster's CA certificate and the namespace
//! name. Follows `plugin/pkg/admission/serviceaccount/admission.go`.

use super::{Context, Outcome, Request, mountable_secrets};
use apiserver_objects_core::pod::{self, Kind};
use apiserver_objects_core::status::ApiError;
use jsontree::{Value, json};
use kubeview::core_v1::{Container, Pod, PodSpec, ServiceAccount};
use kubeview::{Edit, View};
use std::sync::{Arc, LazyLock};

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
pub const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
/// One hour and seven seconds: the odd number marks tokens that were requested automatically.
const TOKEN_SECONDS: i64 = 3607;

pub(super) fn mutate(request: &Request<'_>, pod: &mut Value, context: &mut Context<'_>) -> Outcome {
    if !request.creates("", "pods") {
        return Ok(());
    }
    if pod::is_mirror(pod) {
        return mirror(request, pod);
    }
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    spec.service_account_name().set_if_zero("default");
    let name = spec.view().service_account_name().to_owned();
    spec.service_account().set(name);
    let account = account_of(request, spec.view(), context)?;
    let account = ServiceAccount::new(&account);
    let automount = spec.view().automount_service_account_token();
    if automount
        .or(account.automount_service_account_token())
        .unwrap_or(true)
    {
        mount_token(spec.reborrow(), context);
    }
    let secrets = account.image_pull_secrets();
    if spec.view().image_pull_secrets().is_empty() && !secrets.is_empty() {
        spec.image_pull_secrets().set(secrets.as_slice());
    }
    Ok(())
}

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let adds_containers = request.concerns("", "pods") && request.subresource == "ephemeralcontainers";
    let Some(pod) = object.filter(|_| request.creates("", "pods") || adds_containers) else {
        return Ok(());
    };
    if pod::is_mirror(pod) {
        return mirror(request, pod);
    }
    let account = account_of(request, Pod::new(pod).spec(), context)?;
    mountable_secrets::check(request, pod, ServiceAccount::new(&account))
}

fn account_of(
    request: &Request<'_>,
    spec: PodSpec<'_>,
    context: &Context<'_>,
) -> Result<Arc<Value>, ApiError> {
    let namespace = request.namespace;
    let name = spec.service_account_name();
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
fn mirror(request: &Request<'_>, pod: &Value) -> Outcome {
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

fn mount_token(mut spec: Edit<'_, PodSpec<'static>>, context: &mut Context<'_>) {
    let existing = spec
        .view()
        .volumes()
        .iter()
        .map(|volume| volume.name())
        .find(|name| name.starts_with(TOKEN_VOLUME_PREFIX))
        .map(str::to_owned);
    let adds_volume = existing.is_none();
    let volume = existing.unwrap_or_else(|| format!("{TOKEN_VOLUME_PREFIX}{}", (context.suffix)()));
    let mut mounted = false;
    let mut add_mount = |mut container: Edit<'_, Container<'static>>| {
        let mounts = container.view().volume_mounts();
        if !mounts.iter().any(|mount| mount.mount_path() == MOUNT_PATH) {
            let mount: Value = [
                ("mountPath", Value::from(MOUNT_PATH)),
                ("name", volume.as_str().into()),
                ("readOnly", true.into()),
            ]
            .into_iter()
            .collect();
            container.list_mut(Container::VOLUME_MOUNTS).push(mount);
            mounted = true;
        }
    };
    spec.init_containers().for_each(&mut add_mount);
    spec.containers().for_each(&mut add_mount);
    if mounted && adds_volume {
        let volume = [
            ("name", Value::from(volume)),
            ("projected", Value::clone(&TOKEN_SOURCE)),
        ];
        spec.list_mut(PodSpec::VOLUMES)
            .push(volume.into_iter().collect::<Value>());
    }
}

/// All pods share this text, so it is built, measured and serialized once.
static TOKEN_SOURCE: LazyLock<Value> = LazyLock::new(|| {
    let source = json!({"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]});
    jsontree::parse_lazily(source.to_string().as_bytes()).unwrap_or(source)
});
