//! The annotations of a container in the runtime. Follows `labels.go` in `pkg/kubelet/kuberuntime` (1.36).

use crate::go_json::object;
use crate::pod_model::{PodContainer, PodModel};
use crate::runtime_spec::annotation;
use k8s_openapi::api::core::v1::{ContainerPort, LifecycleHandler};
use serde_json::json;
use std::collections::BTreeMap;

pub(super) fn annotations(
    model: &PodModel,
    container: &PodContainer,
    attempt: u32,
) -> BTreeMap<String, String> {
    let spec = &container.spec;
    let path = spec.termination_message_path.as_deref();
    let policy = spec.termination_message_policy.as_deref();
    let mut all = vec![
        (annotation::HASH, container.hash()),
        (annotation::RESTART_COUNT, attempt.to_string()),
        (
            annotation::TERMINATION_MESSAGE_PATH,
            path.unwrap_or("/dev/termination-log").to_owned(),
        ),
        (
            annotation::TERMINATION_MESSAGE_POLICY,
            policy.unwrap_or("File").to_owned(),
        ),
        (annotation::GRACE_PERIOD, model.grace_period_seconds().to_string()),
    ];
    if let Some(hook) = spec.lifecycle.as_ref().and_then(|hooks| hooks.pre_stop.as_ref()) {
        all.push((annotation::PRE_STOP, handler(hook)));
    }
    let ports: Vec<String> = spec.ports.iter().flatten().map(port).collect();
    if !ports.is_empty() {
        all.push((annotation::PORTS, format!("[{}]", ports.join(","))));
    }
    all.into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

fn handler(hook: &LifecycleHandler) -> String {
    match &hook.http_get {
        Some(get) => {
            let get = object(&json!(get), &["path", "port", "host", "scheme", "httpHeaders"]);
            format!("{{\"httpGet\":{get}}}")
        }
        None => object(&json!(hook), &["exec", "tcpSocket", "sleep"]),
    }
}

fn port(port: &ContainerPort) -> String {
    object(
        &json!(port),
        &["name", "hostPort", "containerPort", "protocol", "hostIP"],
    )
}
