//! The history of a server with its own store, as `docs/history.md` describes it.

use super::server::Server;
use crate::world::wait;
use serde_json::{Value, json};

const CHANGES: &str =
    "/apis/apps/v1/namespaces/default/deployments?history=changes&fieldSelector=metadata.name=hello";

#[test]
fn the_history_tells_who_changed_a_deployment_that_is_gone() {
    let mut server = Server::prepare();
    server.start("history-retention: 1h\n");
    server.rolls_out_a_deployment();
    server.kubectl("set image deployment/hello hello=trireme/hello:2 --field-manager=night-shift");
    server.kubectl("delete deployment hello");
    let mut found = Value::Null;
    let is_deleted = wait(|| {
        found = serde_json::from_str(&server.kubectl(&format!("get --raw {CHANGES}"))).expect("JSON");
        found["changes"][0]["type"] == "Deleted"
    });
    assert!(is_deleted, "{found}");
    let mut changes = found["changes"].as_array().expect("changes").iter();
    let change = changes.find(|change| change["managers"] == json!(["night-shift"]));
    let image = json!({
        "path": "spec.template.spec.containers[hello].image",
        "before": "\"trireme/hello:1\"",
        "after": "\"trireme/hello:2\"",
    });
    assert_eq!(
        change.map(|change| &change["fields"]),
        Some(&json!([image])),
        "{found}"
    );
    assert!(server.path("data/history").is_dir());
}
