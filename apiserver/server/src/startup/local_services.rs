//! Marks local APIServices, whose groups this server serves itself, as available.
//!
//! Follows kube-aggregator/pkg/controllers/status/local (Kubernetes 1.36).

use super::built_in;
use crate::cache::Filter;
use crate::state::{State, read_error};
use crate::verbs::{Next, Ownership, change_object};
use crate::writer::Writer;
use apiserver_core::ApiError;
use kubeview::View;
use kubeview::apiregistration_v1::{APIService, APIServiceStatus};
use serde_json::{Value, json};

pub(super) async fn mark_available(state: &State) -> Result<(), ApiError> {
    let services = built_in(state, "apiregistration.k8s.io", "apiservices")?;
    let cache = state.cache_of(&services);
    state
        .caches
        .fresh(&cache)
        .await
        .map_err(|error| read_error(&error))?;
    for entry in cache.list(&Filter::default()).0 {
        let mut writer = Writer::loopback(state.now());
        let now = writer.now_text();
        if available(&entry.value(), &now).is_none() {
            continue;
        }
        writer.subresource = "status".to_owned();
        let mut change = |current: Option<&Value>| {
            let current =
                current.ok_or_else(|| ApiError::not_found(&services.group_resource(), &entry.name))?;
            let object = available(current, &now).unwrap_or_else(|| current.clone());
            Ok(Next {
                object,
                ownership: Ownership::Update,
            })
        };
        change_object(state, &services, &mut writer, "", &entry.name, &mut change).await?;
    }
    Ok(())
}

/// Returns the APIService with the condition `Available` added, or `None` if it has that condition or isn't local.
fn available(service: &Value, now: &str) -> Option<Value> {
    let view = APIService::new(service);
    if view.spec().service().is_set()
        || view
            .status()
            .conditions()
            .iter()
            .any(|c| c.type_() == "Available")
    {
        return None;
    }
    let mut new = service.clone();
    let condition = json!({"type": "Available", "status": "True", "lastTransitionTime": now, "reason": "Local",
        "message": "Local APIServices are always available"});
    APIService::edit(&mut new)
        .status()
        .set(APIServiceStatus::CONDITIONS, [condition]);
    Some(new)
}
