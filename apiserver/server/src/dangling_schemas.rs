//! Maintains the `Dangling` condition of FlowSchemas, which says whether their priority level is missing.
//! Clients wait for it before they rely on a new schema. Follows `presyncFlowSchemaStatus` in
//! `apiserver/pkg/util/flowcontrol/apf_controller.go` (1.36).

use crate::cache::{Filter, Start};
use crate::ownership::Ownership;
use crate::state::State;
use crate::verbs::change_existing_as;
use crate::writer::Writer;
use apiserver_core::custom::conditions::set_condition;
use apiserver_core::{ApiError, tree};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::flowcontrol_v1::FlowSchema;
use std::time::Duration;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// The field manager with which upstream applies the condition.
const MANAGER: &str = "api-priority-and-fairness-config-consumer-v1";
/// The pause before each round. It batches changes, and delays the retry after an error.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// Keeps the conditions up to date until dropped.
pub(crate) async fn run(state: &State) {
    loop {
        tokio::time::sleep(BATCH_DELAY).await;
        if let Err(error) = sync_until_change(state).await {
            tracing::debug!(%error, "failed to update the conditions of FlowSchemas; retrying");
        }
    }
}

/// Corrects all conditions, and then waits for a change of a schema or a level.
async fn sync_until_change(state: &State) -> Result<(), ApiError> {
    let schemas = state.filled(GROUP, "flowschemas").await?;
    let levels = state.filled(GROUP, "prioritylevelconfigurations").await?;
    let mut schema_changes = schemas.subscribe(Start::After(schemas.revision()), Filter::default())?;
    let mut level_changes = levels.subscribe(Start::After(levels.revision()), Filter::default())?;
    let resource = state.built_in(GROUP, "flowschemas")?;
    let mut result = Ok(());
    for entry in schemas.list(&Filter::default()).0.iter() {
        let mut writer = Writer::loopback(state.now());
        writer.subresource = "status".to_owned();
        writer.manager = MANAGER.to_owned();
        let now = writer.now_text();
        let wanted = |schema: &Value| with_condition(schema, |level| levels.get(level).is_some(), &now);
        let schema = entry.shared();
        if wanted(&schema) != *schema {
            let applier = writer.clone_without_warnings();
            let change = |current: &Value| {
                let wanted = wanted(current);
                let mut conditions = FlowSchema::new(&wanted).status().conditions().iter();
                let condition = conditions.find(|condition| condition.type_() == "Dangling");
                let config = json!({"apiVersion": resource.api_version(), "kind": resource.kind,
                    "status": {"conditions": [condition.and_then(|condition| condition.raw())]}});
                crate::ownership::force(&config, current, &resource, &applier)
            };
            let name = tree::name(&schema);
            let written =
                change_existing_as(state, &resource, &mut writer, "", name, Ownership::Done, change).await;
            result = result.and(written.map(drop));
        }
    }
    result?;
    tokio::select! {
        biased;
        _ = schema_changes.queue.recv() => {}
        _ = level_changes.queue.recv() => {}
    }
    Ok(())
}

fn with_condition(schema: &Value, level_exists: impl Fn(&str) -> bool, now: &str) -> Value {
    let level = FlowSchema::new(schema)
        .spec()
        .priority_level_configuration()
        .name();
    let (status, reason, end) = if level_exists(level) {
        ("False", "Found", "and it exists")
    } else {
        ("True", "NotFound", "but there is no such object")
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {end}");
    let mut schema = schema.clone();
    set_condition(&mut schema, "Dangling", status, reason, &message, now);
    schema
}

#[cfg(test)]
mod tests {
    use super::with_condition;
    use jsontree::json;

    #[test]
    fn a_schema_dangles_until_its_level_exists_and_then_stays_as_it_is() {
        let schema = json!({"spec": {"priorityLevelConfiguration": {"name": "l"}}});
        let dangling = with_condition(&schema, |_| false, "2026-01-01T00:00:00Z");
        assert_eq!(dangling["status"]["conditions"][0]["reason"], "NotFound");
        let found = with_condition(&dangling, |level| level == "l", "2026-01-01T00:00:01Z");
        assert_eq!(found["status"]["conditions"][0]["status"], "False");
        assert_eq!(with_condition(&found, |_| true, "2026-01-01T00:00:02Z"), found);
    }
}
