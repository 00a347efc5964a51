//! Serves `/stats/summary`, in the format of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use super::disks::Measured;
use super::system::System;
use super::{RunningPod, running_pods};
use crate::endpoints::Endpoints;
use crate::endpoints::response::{self, Response};
use futures::future::join_all;
use jiff::Timestamp;
use nodeagent_server_host::host::{DiskLoad, DiskUsage, HostLoad, Traffic};
use nodeagent_server_runtime::runtime::ContainerUsage;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The key of the whole node among the CPU rates of containers.
const NODE: &str = "";
/// The interface whose counters also stand for the whole pod or node.
const DEFAULT_INTERFACE: &str = "eth0";

/// What all parts of one summary share.
struct Summary<'a> {
    endpoints: &'a Endpoints,
    now: String,
    load: HostLoad,
    cpu_rates: BTreeMap<String, u64>,
}

pub(in crate::endpoints) async fn summary(endpoints: &Endpoints) -> Response {
    let pods = match running_pods(endpoints).await {
        Ok(pods) => pods,
        Err(failure) => return failure,
    };
    endpoints.statistics.disks.prune();
    let load = endpoints.context.host.load().await;
    let system = System::read(&endpoints.context).await;
    let cpu_rates = {
        let system_times = system
            .containers
            .iter()
            .map(|one| (one.name, one.cpu_nanoseconds));
        let containers = pods.iter().flat_map(|pod| &pod.containers);
        let times = containers.map(|(container, usage)| (container.id.as_str(), usage.cpu_nanoseconds));
        endpoints
            .statistics
            .cpu_rates
            .update(times.chain(system_times).chain([(NODE, load.cpu_nanoseconds)]))
    };
    let summary = Summary {
        endpoints,
        now: endpoints.context.now().to_string(),
        load,
        cpu_rates,
    };
    let pods: Vec<_> = pods.iter().map(|pod| summary.pod(pod)).collect();
    let pods = join_all(pods).await;
    let mut document = json!({"node": summary.node(&system), "pods": pods});
    omit_nulls(&mut document);
    response::json(&document)
}

impl Summary<'_> {
    fn node(&self, system: &System) -> Value {
        let context = &self.endpoints.context;
        let load = &self.load;
        let now = &self.now;
        let used = context.host_facts.memory_bytes - load.memory_available_bytes;
        let containers = system.containers.iter().map(|one| {
            json!({"name": one.name, "startTime": one.started_at.map(|at| at.to_string()),
                "cpu": {"time": now, "usageCoreNanoSeconds": one.cpu_nanoseconds,
                    "usageNanoCores": self.cpu_rates.get(one.name)},
                "memory": {"time": now, "workingSetBytes": one.working_set_bytes}})
        });
        json!({
            "nodeName": context.config.node_name,
            "startTime": system.booted_at.map(|at| at.to_string()),
            "systemContainers": containers.collect::<Vec<_>>(),
            "network": self.network(&system.interfaces),
            "cpu": {"time": now, "usageCoreNanoSeconds": load.cpu_nanoseconds,
                "usageNanoCores": self.cpu_rates.get(NODE)},
            "memory": {"time": now, "availableBytes": load.memory_available_bytes,
                "workingSetBytes": used, "usageBytes": used},
            "fs": self.file_system(load.node_disk, load.node_disk.used()),
            "runtime": {"imageFs": self.file_system(load.image_disk, load.image_disk.used())},
            "rlimit": {"time": now, "maxpid": load.pids.capacity, "curproc": load.pids.capacity - load.pids.available},
        })
    }

    async fn pod(&self, pod: &RunningPod) -> Value {
        let context = &self.endpoints.context;
        let disks = &self.endpoints.statistics.disks;
        let model = &pod.view.model;
        let now = &self.now;
        let (cgroups, volumes, logs) = tokio::join!(
            pod.cgroups(context),
            disks.volumes(context, &pod.view, false),
            disks.logs(context, &pod.view)
        );
        let own_volumes = volumes
            .iter()
            .filter(|volume| volume.is_ephemeral)
            .map(|volume| &volume.measured);
        let files = own_volumes.chain(logs.values()).map(|measured| measured.used);
        let ephemeral = files
            .chain(pod.containers.iter().map(|(_, usage)| usage.layer()))
            .sum();
        let volumes = volumes.iter().map(|volume| {
            let mut stats = self.file_system(volume.measured.disk, volume.measured.used);
            stats["name"] = json!(volume.name);
            stats["pvcRef"] = json!(
                volume
                    .claim
                    .as_ref()
                    .map(|name| json!({"name": name, "namespace": model.namespace}))
            );
            stats
        });
        let containers = pod.containers.iter().map(|(container, usage)| {
            let mut stats = self.container(usage, logs.get(&container.name));
            stats["startTime"] = json!(container.started_at.map(|at| at.to_string()));
            stats
        });
        let rates = pod
            .containers
            .iter()
            .map(|(container, _)| self.cpu_rates.get(&container.id));
        json!({
            "podRef": {"name": model.name, "namespace": model.namespace, "uid": model.uid},
            "startTime": pod.view.status.start_time,
            "cpu": {"time": now, "usageCoreNanoSeconds": pod.sum(|c| c.cpu_nanoseconds),
                "usageNanoCores": rates.sum::<Option<u64>>()},
            "memory": {"time": now, "workingSetBytes": pod.sum(|c| c.working_set_bytes),
                "usageBytes": pod.sum(|c| c.usage_bytes), "rssBytes": pod.sum(|c| c.rss_bytes)},
            "containers": containers.collect::<Vec<_>>(),
            "network": cgroups.for_network(pod.sandbox_id()).map(|cgroup| self.network(&cgroup.interfaces)),
            "volume": volumes.collect::<Vec<_>>(),
            "ephemeral-storage": self.file_system(self.load.node_disk, ephemeral),
        })
    }

    fn container(&self, usage: &ContainerUsage, logs: Option<&Measured>) -> Value {
        let time = Timestamp::from_nanosecond(i128::from(usage.timestamp_ns))
            .unwrap_or_default()
            .to_string();
        json!({
            "name": usage.name,
            "cpu": {"time": time, "usageCoreNanoSeconds": usage.cpu_nanoseconds,
                "usageNanoCores": self.cpu_rates.get(&usage.container_id)},
            "memory": {"time": time, "workingSetBytes": usage.working_set_bytes,
                "usageBytes": usage.usage_bytes, "rssBytes": usage.rss_bytes},
            "rootfs": self.file_system(self.load.image_disk, usage.layer()),
            "logs": logs.map(|logs| self.file_system(logs.disk, logs.used)),
        })
    }

    fn network(&self, interfaces: &BTreeMap<String, (Traffic, Traffic)>) -> Value {
        let interfaces = interfaces.iter().map(|(name, (received, transmitted))| {
            json!({"name": name, "rxBytes": received.bytes, "rxErrors": received.errors,
                "txBytes": transmitted.bytes, "txErrors": transmitted.errors})
        });
        let interfaces: Vec<Value> = interfaces.collect();
        let default = interfaces
            .iter()
            .find(|interface| interface["name"] == DEFAULT_INTERFACE);
        let mut stats = default.cloned().unwrap_or_else(|| json!({"name": ""}));
        stats["time"] = json!(self.now);
        stats["interfaces"] = json!(interfaces);
        stats
    }

    fn file_system(&self, disk: DiskLoad, used: DiskUsage) -> Value {
        json!({"time": self.now, "availableBytes": disk.space.available, "capacityBytes": disk.space.capacity,
            "usedBytes": used.bytes, "inodesFree": disk.inodes.available, "inodes": disk.inodes.capacity,
            "inodesUsed": used.inodes})
    }
}

/// Removes the fields whose value isn't known.
fn omit_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(omit_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(omit_nulls),
        _ => {}
    }
}
