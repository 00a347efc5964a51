//! Marks local APIServices, whose groups this server serves itself, as available.
//!
//! Follows kube-aggregator/pkg/controllers/status/local (Kubernetes 1.36).

use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::registry::OptionalApi;
use apiserver_core::{ApiError, Registry};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::apiregistration_v1::APIService;

/// Whether the APIService is that of a built-in API that this server has disabled.
pub(super) fn is_disabled(service: &Value, registry: &Registry) -> bool {
    let spec = APIService::new(service).spec();
    let (group, version) = (spec.group(), spec.version());
    OptionalApi::find(&format!("{group}/{version}")).is_some() && !registry.has_version(group, version)
}

pub(super) async fn mark_available(state: &State) -> Result<(), ApiError> {
    let services = state.built_in("apiregistration.k8s.io", "apiservices")?;
    for entry in super::ensure::stored(state, &services).await? {
        let mut writer = Writer::loopback(state.now());
        let now = writer.now_text();
        if available(&entry.value(), &now).is_none() {
            continue;
        }
        writer.subresource = "status".to_owned();
        let change = |current: &Value| Ok(available(current, &now).unwrap_or_else(|| current.clone()));
        change_existing(state, &services, &mut writer, "", &entry.name, change).await?;
    }
    Ok(())
}

/// Returns the APIService with the condition `Available` added, or `None` if it has that
/// condition or isn't local.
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
    APIService::edit(&mut new).status().conditions().set([condition]);
    Some(new)
}
