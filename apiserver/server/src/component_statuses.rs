//! Serves `componentstatuses`, which is deprecated but still used by `kubectl get cs`.
//!
//! Upstream checks ports on its own machine. Here the scheduler and the controllers are healthy while they
//! have a working leader, on any machine.

use crate::call::{Call, list_response, object_response};
use crate::http::Response;
use crate::leaders;
use crate::state::State;
use apiserver_core::options::ListOptions;
use apiserver_core::{ApiError, Resource, tree};
use jsontree::{Value, json};

pub(crate) async fn handle(state: &State, resource: &Resource, call: &Call) -> Result<Response, ApiError> {
    let mut items = Vec::new();
    for component in leaders::COMPONENTS {
        let works = leaders::check(state, component).await;
        items.push(status(component, works));
    }
    let store = crate::health::check_store(state).await;
    items.push(status("etcd-0", store));
    if call.info.verb == "get" {
        let name = &call.info.name;
        let found = items.iter().find(|item| tree::name(item) == name);
        let found = found.ok_or_else(|| ApiError::not_found(&resource.group_resource(), name))?;
        return object_response(call, resource, 200, found);
    }
    let options = ListOptions::from_query(call.query())?;
    resource.field_rule.check(&options.field_selector)?;
    items.retain(|item| {
        options.label_selector.matches_labels(|_| None)
            && options.field_selector.matches(item, &resource.field_rule)
    });
    list_response(call, resource, &items)
}

fn status(name: &str, health: Result<(), impl std::error::Error>) -> Value {
    let condition = match health {
        Ok(()) => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Err(why) => json!({"type": "Healthy", "status": "False", "message": why.to_string()}),
    };
    json!({"kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name}, "conditions": [condition]})
}
