//! The resource usage of containers, read from their nodes (`/metrics/resource` through the node proxy).
//! For clusters without `metrics.k8s.io`. CPU usage is computed from two samples, as in metrics-server.

use super::metrics::{Sample, Samples};
use anyhow::{Context as _, ensure};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use controllers_runtime::runner::Context;
use futures::stream::{self, StreamExt as _};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kubeclient::RequestError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node's scrape is cached for this long and shared between HPAs.
const SCRAPE_TTL: SignedDuration = SignedDuration::from_secs(10);
/// A node's cached scrapes are dropped if no HPA has used them for this long.
const IDLE_TTL: SignedDuration = SignedDuration::from_mins(5);
/// How many nodes are scraped concurrently.
const CONCURRENT_SCRAPES: usize = 16;

#[derive(Default)]
pub struct NodeUsage {
    nodes: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Scrapes>>>>,
    used: Mutex<BTreeMap<String, Timestamp>>,
}

/// The last two scrapes of a node.
#[derive(Default)]
struct Scrapes {
    last: Option<Scrape>,
    before: Option<Scrape>,
}

#[derive(Clone, Debug, PartialEq)]
struct Scrape {
    at: Timestamp,
    /// Values by metric name, namespace, pod and container.
    values: BTreeMap<[String; 4], f64>,
}

const CPU: &str = "container_cpu_usage_seconds_total";
const MEMORY: &str = "container_memory_working_set_bytes";

impl NodeUsage {
    /// Reads the usage of `pods` from their nodes.
    ///
    /// # Errors
    /// Fails if the resource is neither CPU nor memory, or if no node responds.
    pub async fn samples(
        &self,
        resource: &str,
        container: Option<&str>,
        pods: &[Arc<Pod>],
        context: &Context,
    ) -> anyhow::Result<Samples> {
        ensure!(
            matches!(resource, "cpu" | "memory"),
            "nodes report only cpu and memory"
        );
        let nodes: BTreeSet<String> = pods.iter().map(|pod| pod_state::node(pod).to_owned()).collect();
        let nodes = nodes.into_iter().filter(|node| !node.is_empty());
        let mut results: Vec<anyhow::Result<Samples>> = stream::iter(nodes)
            .map(|node| async move { self.node_samples(&node, resource, container, pods, context).await })
            .buffered(CONCURRENT_SCRAPES)
            .collect()
            .await;
        if results.iter().any(Result::is_ok) {
            return Ok(results.into_iter().flatten().flatten().collect());
        }
        results.pop().unwrap_or_else(|| Ok(Samples::new()))
    }

    async fn node_samples(
        &self,
        node: &str,
        resource: &str,
        container: Option<&str>,
        pods: &[Arc<Pod>],
        context: &Context,
    ) -> anyhow::Result<Samples> {
        let scrapes = self.scrapes(node, context.now);
        let mut scrapes = scrapes.lock().await;
        let stale = |scrape: &Scrape| context.now.duration_since(scrape.at) >= SCRAPE_TTL;
        if scrapes.last.as_ref().is_none_or(stale) {
            let scrape = scrape(node, context).await?;
            scrapes.before = scrapes.last.replace(scrape);
        }
        let Some(last) = &scrapes.last else {
            return Ok(Samples::new());
        };
        let here = pods.iter().filter(|pod| pod_state::node(pod) == node);
        let samples = here.filter_map(|pod| {
            let sample = sample(last, scrapes.before.as_ref(), resource, container, pod)?;
            Some((pod.metadata.name().to_owned(), sample))
        });
        Ok(samples.collect())
    }

    fn scrapes(&self, node: &str, now: Timestamp) -> Arc<tokio::sync::Mutex<Scrapes>> {
        let mut nodes = self.nodes.lock();
        let mut used = self.used.lock();
        used.insert(node.to_owned(), now);
        used.retain(|_, at| now.duration_since(*at) < IDLE_TTL);
        nodes.retain(|node, _| used.contains_key(node));
        Arc::clone(nodes.entry(node.to_owned()).or_default())
    }
}

async fn scrape(node: &str, context: &Context) -> anyhow::Result<Scrape> {
    let path = format!("/api/v1/nodes/{node}/proxy/metrics/resource");
    let request = http::Request::get(path).body(Vec::new())?;
    let text = context.client.request_text(request).await;
    let text = text
        .map_err(RequestError)
        .with_context(|| format!("node {node}"))?;
    Ok(Scrape {
        at: context.now,
        values: read(&text),
    })
}

/// Parses the containers' CPU and memory series from the Prometheus text format.
fn read(text: &str) -> BTreeMap<[String; 4], f64> {
    let line = |line: &str| {
        let (name, rest) = line.split_once('{')?;
        let (labels, rest) = rest.split_once('}')?;
        let label = |wanted: &str| {
            let mut labels = labels.split(',').filter_map(|label| label.split_once('='));
            let (_, value) = labels.find(|(key, _)| key.trim() == wanted)?;
            Some(value.trim_matches('"').to_owned())
        };
        let value = rest.split_whitespace().next()?.parse().ok()?;
        let key = [
            name.to_owned(),
            label("namespace")?,
            label("pod")?,
            label("container")?,
        ];
        Some((key, value))
    };
    let mine = text
        .lines()
        .filter(|line| line.starts_with(CPU) || line.starts_with(MEMORY));
    mine.filter_map(line).collect()
}

/// Computes a pod's usage. CPU usage is a rate, so it is `None` until the container has been scraped twice.
fn sample(
    last: &Scrape,
    before: Option<&Scrape>,
    resource: &str,
    container: Option<&str>,
    pod: &Pod,
) -> Option<Sample> {
    let metric = if resource == "cpu" { CPU } else { MEMORY };
    let mine = last
        .values
        .iter()
        .filter(|([name, namespace, pod_name, in_pod], _)| {
            name == metric
                && namespace == pod.metadata.namespace()
                && pod_name == pod.metadata.name()
                && container.is_none_or(|container| container == in_pod)
        });
    let mut sum = 0.0;
    let mut any = false;
    let window = before.map(|before| last.at.duration_since(before.at));
    for (key, value) in mine {
        sum += if resource == "cpu" {
            let used = value - before?.values.get(key)?;
            // If the counter went down, the container was restarted.
            let used = Some(used).filter(|used| *used >= 0.0)?;
            used / window?.as_secs_f64()
        } else {
            *value
        };
        any = true;
    }
    any.then(|| Sample {
        // The cast saturates.
        value: (sum * 1000.0).round() as i64,
        at: last.at,
        window: window.unwrap_or(SignedDuration::ZERO),
    })
}

#[cfg(test)]
mod tests {
    use super::{Scrape, read, sample};
    use controllers_runtime::testing::{now, pod};
    use jiff::SignedDuration;
    use serde_json::json;

    #[test]
    fn cpu_is_what_was_used_between_two_scrapes() {
        let text = |seconds: &str| {
            format!(
                "# TYPE container_cpu_usage_seconds_total counter\n\
                 container_cpu_usage_seconds_total{{container=\"c\",namespace=\"default\",pod=\"p\"}} {seconds} 1700\n\
                 container_cpu_usage_seconds_total{{container=\"d\",namespace=\"default\",pod=\"p\"}} 5\n\
                 container_memory_working_set_bytes{{container=\"c\",namespace=\"default\",pod=\"p\"}} 1048576\n"
            )
        };
        let scrape = |seconds, used: &str| Scrape {
            at: now() + SignedDuration::from_secs(seconds),
            values: read(&text(used)),
        };
        let first = scrape(0, "10");
        let second = scrape(10, "12.5");
        let pod = pod("p", None, json!({}));
        let value = |resource: &str, container| {
            sample(&second, Some(&first), resource, container, &pod).map(|sample| sample.value)
        };
        assert_eq!(value("cpu", None), Some(250));
        assert_eq!(value("cpu", Some("d")), Some(0));
        assert_eq!(value("memory", None), Some(1_048_576_000));
        assert_eq!(sample(&second, None, "cpu", None, &pod), None);
        assert_eq!(
            sample(&first, Some(&second), "cpu", None, &pod),
            None,
            "restarted"
        );
    }
}
