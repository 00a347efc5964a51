//! Converts a node's `/metrics/resource` into the CPU and memory metrics of `metrics.k8s.io/v1beta1`.
//!
//! A node reports the CPU time that each container has used so far. Usage is the difference between two
//! readings, divided by the time between them, as metrics-server calculates it.

use std::collections::BTreeMap;

use apiserver_objects_core::tree;
use jiff::{SignedDuration, Timestamp};
use jsontree::{Value, json};
use kubeview::{Object, View};

pub const GROUP: &str = "metrics.k8s.io";
pub const VERSION: &str = "v1beta1";

/// One sample of the CPU and memory usage of a node and its containers.
#[derive(Debug, Clone, PartialEq)]
pub struct Reading {
    at: Timestamp,
    node: Used,
    containers: BTreeMap<PodKey, BTreeMap<String, Used>>,
}

/// A pod's namespace and name.
type PodKey = (String, String);

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Used {
    /// The cumulative CPU time.
    cpu_seconds: f64,
    memory_bytes: f64,
}

impl Used {
    fn set(&mut self, is_cpu: bool, value: f64) {
        if is_cpu {
            self.cpu_seconds = value;
        } else {
            self.memory_bytes = value;
        }
    }

    /// Returns the usage since `before`, or `None` if the CPU counter was reset, as happens when
    /// a container restarts.
    fn since(&self, before: &Self, window: SignedDuration) -> Option<Value> {
        let cpu = (self.cpu_seconds - before.cpu_seconds) / window.as_secs_f64();
        let usable = cpu.is_finite() && cpu >= 0.0;
        usable.then(|| {
            json!({"cpu": format!("{:.0}n", cpu * 1e9), "memory": format!("{:.0}Ki", self.memory_bytes / 1024.0)})
        })
    }
}

impl Reading {
    /// Parses the Prometheus text format, and keeps only the CPU and memory metrics.
    pub fn read(text: &str, at: Timestamp) -> Self {
        let mut reading = Self {
            at,
            node: Used::default(),
            containers: BTreeMap::new(),
        };
        for line in text.lines() {
            // Skip lines that are malformed or contain other metrics.
            let _ = reading.add(line);
        }
        reading
    }

    fn add(&mut self, line: &str) -> Option<()> {
        let name = line.split(['{', ' ']).next()?;
        let (is_cpu, is_node) = match name {
            "node_cpu_usage_seconds_total" => (true, true),
            "node_memory_working_set_bytes" => (false, true),
            "container_cpu_usage_seconds_total" => (true, false),
            "container_memory_working_set_bytes" => (false, false),
            _ => return None,
        };
        // The value may be followed by a timestamp.
        let (labels, rest) = match line.split_once('{') {
            Some((_, rest)) => rest.split_once('}')?,
            None => ("", line.strip_prefix(name)?),
        };
        let value = rest.split_whitespace().next()?.parse().ok()?;
        if is_node {
            self.node.set(is_cpu, value);
            return Some(());
        }
        let label = |wanted: &str| {
            let mut labels = labels.split(',').filter_map(|label| label.split_once('='));
            let (_, value) = labels.find(|(key, _)| key.trim() == wanted)?;
            Some(value.trim_matches('"').to_owned())
        };
        let pod = self
            .containers
            .entry((label("namespace")?, label("pod")?))
            .or_default();
        pod.entry(label("container")?).or_default().set(is_cpu, value);
        Some(())
    }

    pub fn age(&self, now: Timestamp) -> SignedDuration {
        now.duration_since(self.at)
    }

    /// Computes the `NodeMetrics` from this sample and an earlier one.
    pub fn for_node(&self, before: &Self, node: &Value) -> Option<Value> {
        let mut metrics = self.metrics("NodeMetrics", before, node);
        metrics["usage"] = self.node.since(&before.node, self.age_of(before))?;
        Some(metrics)
    }

    /// Computes the `PodMetrics` of a pod on this node.
    /// Returns `None` until all its containers are in both samples.
    pub fn for_pod(&self, before: &Self, pod: &Value) -> Option<Value> {
        let key = (tree::namespace(pod).to_owned(), tree::name(pod).to_owned());
        let now = self.containers.get(&key)?;
        let before_of_pod = before.containers.get(&key)?;
        let containers = now.iter().map(|(name, used)| {
            let usage = used.since(before_of_pod.get(name)?, self.age_of(before))?;
            Some(json!({"name": name, "usage": usage}))
        });
        let containers: Vec<Value> = containers.collect::<Option<_>>()?;
        let mut metrics = self.metrics("PodMetrics", before, pod);
        metrics["containers"] = containers.into();
        Some(metrics)
    }

    fn age_of(&self, before: &Self) -> SignedDuration {
        self.at.duration_since(before.at)
    }

    fn metrics(&self, kind: &str, before: &Self, of: &Value) -> Value {
        let at = Timestamp::from_second(self.at.as_second()).unwrap_or(self.at);
        let at = at.to_string();
        let mut metadata = json!({"name": tree::name(of), "creationTimestamp": at});
        if !tree::namespace(of).is_empty() {
            metadata["namespace"] = tree::namespace(of).into();
        }
        if let Some(labels) = Object::new(of).metadata().labels().raw() {
            metadata["labels"] = labels.clone();
        }
        json!({"kind": kind, "apiVersion": format!("{GROUP}/{VERSION}"), "metadata": metadata, "timestamp": at,
            "window": format!("{:.3}s", self.age_of(before).as_secs_f64())})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(second: i64, node: f64, container: f64) -> Reading {
        let text = format!(
            "# TYPE node_cpu_usage_seconds_total counter\nnode_cpu_usage_seconds_total {node} 1767225600000\n\
             node_memory_working_set_bytes 2097152\nscrape_error 0\n\
             container_cpu_usage_seconds_total{{container=\"c\",namespace=\"default\",pod=\"p\"}} {container}\n\
             container_memory_working_set_bytes{{container=\"c\",namespace=\"default\",pod=\"p\"}} 1048576 1767225600000\n\
             container_cpu_usage_seconds_total{{container=\"c\",namespace=\"default\",pod=\"new\"}} 1\n"
        );
        let at = Timestamp::from_second(1_767_225_600 + second).expect("a time");
        Reading::read(&text, at)
    }

    #[test]
    fn usage_is_the_difference_between_two_readings() {
        let before = reading(0, 100.0, 10.0);
        let now = reading(10, 105.0, 12.5);
        let node = json!({"metadata": {"name": "n", "labels": {"a": "b"}}});
        let metrics = now.for_node(&before, &node).expect("metrics");
        assert_eq!(
            metrics,
            json!({"kind": "NodeMetrics", "apiVersion": "metrics.k8s.io/v1beta1",
                "metadata": {"name": "n", "labels": {"a": "b"}, "creationTimestamp": "2026-01-01T00:00:10Z"},
                "timestamp": "2026-01-01T00:00:10Z", "window": "10.000s", "usage": {"cpu": "500000000n", "memory": "2048Ki"}})
        );
        let pod = json!({"metadata": {"name": "p", "namespace": "default"}});
        let metrics = now.for_pod(&before, &pod).expect("metrics");
        assert_eq!(
            metrics["containers"],
            json!([{"name": "c", "usage": {"cpu": "250000000n", "memory": "1024Ki"}}])
        );
    }

    #[test]
    fn a_container_that_restarted_or_is_new_has_no_usage_yet() {
        let before = reading(0, 100.0, 10.0);
        let now = reading(10, 105.0, 0.5);
        let pod = |name: &str| json!({"metadata": {"name": name, "namespace": "default"}});
        assert_eq!(now.for_pod(&before, &pod("p")), None);
        let first = Reading::read("", before.at);
        assert_eq!(now.for_pod(&first, &pod("new")), None);
        assert_eq!(now.for_node(&now, &pod("x")), None, "no time has passed");
    }
}
