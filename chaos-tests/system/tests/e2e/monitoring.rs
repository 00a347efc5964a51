//! Dashboards and alert rules in `deploy/monitoring` name metrics: each one must be served by a
//! running cluster.

mod mixin;

use crate::world::{World, succeed};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use test_harness::paths;

/// Prometheus makes it itself.
const SCRAPE_SUCCESS: &str = "up";
/// Served only while there is an alarm (`kvstore/server/src/metrics/snapshot.rs`).
const ALARMS: &str = "etcd_debugging_server_alarms";
/// Served only once something has happened: a rejection, a backup, a diagnosis or a panic.
const OCCASIONAL: [&str; 7] = [
    "apiserver_flowcontrol_rejected_requests_total",
    "trireme_backup_changes_shipped_timestamp_seconds",
    "trireme_backup_interval_seconds",
    "trireme_backup_last_success_timestamp_seconds",
    "trireme_diagnosis_gaps",
    "trireme_panics_total",
    "trireme_problems",
];

/// The cluster must have several members of the store, a topology, and a node.
pub fn every_named_metric_is_served(world: &World) {
    let node = format!("{}-1", world.profile);
    mixin::its_metrics_are_served(world, &node, || our_own_files_name_served_metrics(world));
}

fn our_own_files_name_served_metrics(world: &World) {
    let mut served = served(world);
    served.extend(OCCASIONAL.map(str::to_owned));
    let directory = Path::new(&paths::repository("deploy")).join("monitoring");
    let mut expressions = rules(&directory.join("alerts.yaml"));
    assert!(expressions.len() > 5, "{expressions:?}");
    for entry in std::fs::read_dir(directory.join("dashboards")).expect("a folder") {
        let found = panels(&entry.expect("a file").path());
        assert!(found.len() > 5, "{found:?}");
        expressions.extend(found);
    }
    for expression in expressions {
        for name in metrics(&expression) {
            let known = served.contains(&name) || [SCRAPE_SUCCESS, ALARMS].contains(&name.as_str());
            assert!(known, "nobody serves {name}, which is in {expression}");
        }
    }
}

/// Names of all series that the components serve.
fn served(world: &World) -> BTreeSet<String> {
    let server = format!("{}-server-1", world.profile);
    let address = "jsonpath={.status.addresses[?(@.type==\"InternalIP\")].address}";
    let address = world.kubectl(&["get", "node", &server, "-o", address]);
    let keys = PathBuf::from(format!(
        "/var/lib/trireme/{}/nodes/{server}/root/etc/trireme",
        world.profile
    ));
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--cacert"]);
    curl.arg(keys.join("store-ca.crt"));
    curl.arg("--cert").arg(keys.join("apiserver-store-client.crt"));
    curl.arg("--key").arg(keys.join("apiserver-store-client.key"));
    curl.arg(format!("https://{address}:2379/metrics"));
    let mut texts = vec![succeed(curl), world.kubectl(&["get", "--raw", "/metrics"])];
    let node = format!("/api/v1/nodes/{}-1/proxy", world.profile);
    for path in ["/metrics", "/metrics/resource", "/metrics/cadvisor"] {
        texts.push(world.kubectl(&["get", "--raw", &format!("{node}{path}")]));
    }
    let name = |line: &str| {
        // The samples of a histogram have suffixes, so its own name is only in this line.
        let line = line.strip_prefix("# TYPE ").unwrap_or(line);
        let end = line.find([' ', '{']).unwrap_or(line.len());
        line[..end].to_owned()
    };
    texts.iter().flat_map(|text| text.lines().map(name)).collect()
}

fn rules(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).expect("a file");
    let rules: Value = yaml::from_slice(text.as_bytes()).expect("yaml");
    strings(&rules, "expr")
}

fn panels(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).expect("a file");
    strings(&serde_json::from_str(&text).expect("json"), "expr")
}

/// All texts with this key, however deep.
fn strings(value: &Value, key: &str) -> Vec<String> {
    match value {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, field)| match field {
                Value::String(text) if name == key => vec![text.clone()],
                field => strings(field, key),
            })
            .collect(),
        Value::Array(items) => items.iter().flat_map(|item| strings(item, key)).collect(),
        _ => Vec::new(),
    }
}

/// The metrics of a PromQL expression: names that are neither functions, nor labels, nor words of
/// the language.
fn metrics(expression: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut rest = expression;
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphabetic() || "{[\"".contains(c)) {
        rest = &rest[start..];
        // Selectors, ranges and texts hold no metrics.
        if let Some(closing) = [('{', '}'), ('[', ']'), ('"', '"')]
            .iter()
            .find(|(opening, _)| rest.starts_with(*opening))
            .map(|(_, closing)| *closing)
        {
            let end = rest[1..].find(closing).expect("it is closed") + 2;
            rest = &rest[end..];
            continue;
        }
        let end = rest
            .find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')
            .unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        rest = after;
        match word {
            "by" | "on" | "without" | "ignoring" => {
                let end = rest.find(')').expect("labels are in parentheses") + 1;
                rest = &rest[end..];
            }
            "offset" => rest = rest.trim_start().trim_start_matches(char::is_alphanumeric),
            "bool" | "and" | "or" | "unless" => {}
            _ if rest.trim_start().starts_with('(') => {}
            // `sum by (x) (...)`
            _ if rest.trim_start().starts_with("by") || rest.trim_start().starts_with("without") => {}
            _ => {
                names.insert(word.to_owned());
            }
        }
    }
    names
}

#[test]
fn metrics_are_told_from_functions_and_labels() {
    let expression = "histogram_quantile(0.99, sum by (le, verb) (rate(a_bucket{code=\"x y\"}[5m]))) / on (instance) b_total offset 5m > bool 5";
    let names: Vec<String> = metrics(expression).into_iter().collect();
    assert_eq!(names, ["a_bucket", "b_total"]);
}
