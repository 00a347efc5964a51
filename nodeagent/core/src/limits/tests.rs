use crate::{
    ConfigError, ContainerConfig, DnsCache, DnsOutcome, DnsZone, EnvironmentSources, HandlerTarget, NodeInfo,
    PodModel, VolumeError, VolumePaths, container_config, respond, volume_plan,
};
use serde_json::{Value, from_value, json};
use std::sync::Arc;
use std::time::Duration;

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
    let (model, paths) = (model(container), VolumePaths::default());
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
        assert!(
            matches!(config(container), Err(ConfigError::TooLarge(_))),
            "case {index}"
        );
    }
}

#[test]
fn a_probe_whose_command_expands_beyond_the_limit_is_not_run() {
    let model = model(json!({"env": [{"name": "A", "value": "x".repeat(1024)}]}));
    let target =
        |words| HandlerTarget::Exec(vec!["$(A)".to_owned(); words]).with_variables(&model.containers[0]);
    assert!(matches!(target(128), HandlerTarget::Exec(_)));
    assert!(matches!(target(129), HandlerTarget::TooLarge(_)));
}

#[test]
fn a_volume_that_repeats_a_key_beyond_the_limit_is_an_error() {
    let plan = |copies: usize| {
        let items: Vec<Value> = (0..copies)
            .map(|n| json!({"key": "k", "path": n.to_string()}))
            .collect();
        let volume = from_value(json!({"name": "v", "configMap": {"name": "m", "items": items}}));
        volume_plan(&model(json!({})), &volume.expect("a volume"), &sources()).map(drop)
    };
    assert_eq!(plan(31), Ok(()));
    assert!(matches!(plan(33), Err(VolumeError::TooLarge(_))));
}

#[test]
fn large_dns_responses_are_not_cached() {
    let query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\x01b\0\0\x01\0\x01";
    let DnsOutcome::Reply(mut response) = respond(&DnsZone::new("b"), query, false) else {
        panic!("no response");
    };
    for (bytes, is_kept) in [(1500, true), (60_000, false)] {
        response.resize(bytes, 0);
        let mut cache = DnsCache::default();
        cache.put(query, &response, Duration::ZERO);
        assert_eq!(cache.get(query, Duration::ZERO).is_some(), is_kept);
    }
}
