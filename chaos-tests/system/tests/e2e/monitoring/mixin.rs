//! The dashboards and alerts of kube-prometheus find their metrics.

use crate::world::{World, wait};
use std::collections::BTreeSet;

/// A pod with a CPU limit and a claim, which some metrics need.
const WORKLOAD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: measured}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: measured}
spec:
  terminationGracePeriodSeconds: 1
  nodeSelector: {kubernetes.io/hostname: NODE}
  volumes: [{name: data, persistentVolumeClaim: {claimName: measured}}]
  containers:
    - name: c
      image: trireme/hello:1
      resources: {limits: {cpu: 100m}}
      volumeMounts: [{name: data, mountPath: /data}]
";

/// Runs a pod on `node`, and checks the metrics while it runs. So does `also`.
pub fn its_metrics_are_served(world: &World, node: &str, also: impl FnOnce()) {
    world.apply(&WORKLOAD.replace("NODE", node), &[]);
    world.kubectl(&["wait", "--for=condition=Ready", "pod/measured", "--timeout=120s"]);
    let mut absent = Vec::new();
    let complete = wait(|| {
        absent = missing(world, node);
        absent.is_empty()
    });
    assert!(complete, "these metrics have no samples: {absent:?}");
    also();
    world.kubectl(&["delete", "pod/measured", "pvc/measured"]);
}

fn missing(world: &World, node: &str) -> Vec<&'static str> {
    // Only the leaders have the metrics of the scheduler and the controllers, so ask every server.
    let addresses = "jsonpath={.endpoints[*].addresses[0]}";
    let addresses = world.kubectl(&["get", "endpointslice", "kubernetes", "-o", addresses]);
    let servers = addresses.split_whitespace().map(|address| {
        let server = format!("--server=https://{address}:6443");
        world.kubectl(&[&server, "get", "--raw", "/metrics"])
    });
    let from_node =
        |path: &str| world.kubectl(&["get", "--raw", &format!("/api/v1/nodes/{node}/proxy{path}")]);
    let texts = [
        servers.collect(),
        from_node("/metrics"),
        from_node("/metrics/cadvisor"),
    ];
    for server in ["apiserver", "store"] {
        let series = format!("trireme_shortcut_requests_total{{server=\"{server}\"}} ");
        let mut counts = texts[0].lines().filter_map(|line| line.strip_prefix(&series));
        assert!(
            counts.any(|count| count != "0"),
            "no request has taken a shortcut to the {server}"
        );
    }
    let [server, node, cadvisor] = texts.each_ref().map(|text| sampled(text));
    let lines = include_str!("mixin_metrics.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    let missing = lines.filter_map(|line| {
        let (name, place) = line.split_once(' ').expect("a name and a place");
        let is_served = match place {
            "server" => server.contains(name),
            "node" => node.contains(name),
            "both" => server.contains(name) && node.contains(name),
            "cadvisor" => cadvisor.contains(name),
            conditional if conditional.contains(' ') => true,
            other => panic!("{other} isn't a place"),
        };
        (!is_served).then_some(name)
    });
    missing.collect()
}

/// The names of the metrics that have samples.
fn sampled(text: &str) -> BTreeSet<&str> {
    text.lines()
        .filter_map(|line| line.split([' ', '{']).next())
        .collect()
}
