//! What one tenant can do to the others through an add-on.

use super::{ADDONS, Manifest, objects, templates};
use serde_json::Value;
use std::process::Command;

fn file(name: &str) -> &'static str {
    let mut files = ADDONS.iter().flat_map(|addon| addon.files);
    files.find(|file| file.0 == name).unwrap().1
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn the_namespace_with_most_logs_loses_its_oldest_hours() {
    let directory = tempfile::tempdir().unwrap();
    let logs = [("quiet", 1), ("noisy", 2), ("noisy", 3), ("noisy", 4)].map(|(namespace, hour)| {
        let pod = directory.path().join(namespace).join("pod");
        std::fs::create_dir_all(&pod).unwrap();
        let log = pod.join(format!("2026-01-01T0{hour}.log"));
        std::fs::write(&log, vec![b'x'; 1 << 20]).unwrap();
        log
    });
    let mut expire = Command::new("sh");
    expire
        .args(["-c", file("expire"), "expire"])
        .arg(directory.path())
        .arg("2560");
    assert!(expire.status().unwrap().success());
    assert_eq!(logs.map(|log| log.metadata().unwrap().len() >> 20), [1, 0, 0, 1]);
}

#[test]
fn only_the_ports_for_ingresses_and_dns_are_open_to_all_pods() {
    let mut open = Vec::new();
    for addon in ADDONS {
        let objects = objects(&Manifest::new(addon).unwrap());
        for template in templates(addon) {
            let name = "app.kubernetes.io/name";
            let policy = objects.iter().map(|object| &object["spec"]).find(|spec| {
                spec["podSelector"]["matchLabels"][name] == template["metadata"]["labels"][name]
            });
            for port in
                items(&template["spec"]["containers"]).flat_map(|container| items(&container["ports"]))
            {
                let port = &port["containerPort"];
                let admits_all = |rule: &Value| {
                    rule["from"].is_null()
                        && (rule["ports"].is_null() || items(&rule["ports"]).any(|own| own["port"] == *port))
                };
                if policy.is_none_or(|policy| items(&policy["ingress"]).any(admits_all)) {
                    open.push(format!("{} {port}", addon.name));
                }
            }
        }
    }
    assert_eq!(
        open,
        [
            "ingress 8000",
            "ingress 8443",
            "coredns 53",
            "coredns 53",
            "coredns 9153"
        ]
    );
}

#[test]
fn the_metrics_of_pods_are_limited_and_fire_no_alert() {
    let read = |name| -> Value { yaml::from_slice(file(name).as_bytes()).unwrap() };
    let settings = read("prometheus.yaml");
    let alerts = read("alerts.yaml");
    let pods = items(&settings["scrape_configs"])
        .find(|job| job["job_name"] == "pods")
        .unwrap();
    assert!(pods["sample_limit"].is_number() && pods["body_size_limit"].is_string());
    assert!(pods["honor_labels"].is_null(), "a pod could name its job");

    let mut series = 0;
    for rule in items(&alerts["groups"]).flat_map(|group| items(&group["rules"])) {
        let words = rule["expr"].as_str().unwrap().split([' ', '(', ')']);
        let is_series = |word: &&str| {
            word.contains(['_', '{']) && !["histogram_quantile", "priority_level"].contains(word)
        };
        for word in words.filter(is_series) {
            assert!(
                word.starts_with("up{job=\"trireme-") || word.contains("{job!~\".*pods\""),
                "{word} must read all jobs but those of pods"
            );
            series += 1;
        }
    }
    assert!(series > 0);
}
