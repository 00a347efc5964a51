use crate::{
    ConfigError, ContainerConfig, EnvironmentSources, HandlerTarget, NodeInfo, PodModel, VolumePaths,
    container_config,
};
use serde_json::{Value, from_value, json};
use std::sync::Arc;

fn model(mut container: Value) -> PodModel {
    container["name"] = json!("c");
    PodModel::new(Arc::new(
        from_value(json!({"spec": {"containers": [container]}})).expect("a pod"),
    ))
}

/// A ConfigMap and an env file of 1 MiB each.
fn sources() -> EnvironmentSources {
    let text = "#".repeat(1 << 20);
    let map = from_value(json!({"data": {"k": text}})).expect("a ConfigMap");
    EnvironmentSources {
        config_maps: [("m".to_owned(), map)].into(),
        files: [(("v".to_owned(), "f".to_owned()), text)].into(),
        ..EnvironmentSources::default()
    }
}

fn config(container: Value) -> Result<ContainerConfig, ConfigError> {
    let model = model(container);
    let paths = VolumePaths::default();
    container_config(
        &model,
        &model.containers[0],
        0,
        &sources(),
        &paths,
        &NodeInfo::default(),
    )
}

/// Defines variables that double in size: `Vn` has 2^n bytes.
fn doubling(last: usize) -> Vec<Value> {
    let double = |n: usize| json!({"name": format!("V{}", n + 1), "value": format!("$(V{n})$(V{n})")});
    std::iter::once(json!({"name": "V0", "value": "x"}))
        .chain((0..last).map(double))
        .collect()
}

#[test]
fn variables_and_arguments_that_expand_beyond_the_limit_are_an_error_of_the_container() {
    let fitting = config(json!({"env": doubling(16), "args": ["$(V16)"]})).expect("a configuration");
    assert_eq!(fitting.args[0].len(), 1 << 16);
    assert_eq!(fitting.environment[2], ("V2".to_owned(), "xxxx".to_owned()));
    let key = json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "k"}}});
    let file = json!({"volumeName": "v", "path": "f", "key": "k", "optional": true});
    let containers = [
        json!({"env": doubling(26)}),
        json!({"env": doubling(16), "args": vec!["$(V16)"; 65]}),
        json!({"env": doubling(16), "command": ["$(V16)".repeat(65)]}),
        json!({"envFrom": vec![json!({"configMapRef": {"name": "m"}}); 5]}),
        json!({"env": vec![key; 5]}),
        json!({"env": vec![json!({"name": "A", "valueFrom": {"fileKeyRef": file}}); 65]}),
    ];
    for (index, container) in containers.into_iter().enumerate() {
        std::assert_matches!(config(container), Err(ConfigError::TooLarge(_)), "case {index}");
    }
}

#[test]
fn a_probe_whose_command_expands_beyond_the_limit_is_not_run() {
    let model = model(json!({"env": [{"name": "A", "value": "x".repeat(1024)}]}));
    let target =
        |words| HandlerTarget::Exec(vec!["$(A)".to_owned(); words]).with_variables(&model.containers[0]);
    std::assert_matches!(target(128), HandlerTarget::Exec(_));
    std::assert_matches!(target(129), HandlerTarget::TooLarge(_));
}
