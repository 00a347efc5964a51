//! Table printers for Pods and PodTemplates. Follows `printPod` of Kubernetes 1.36.

use super::age::{age, human_duration};
use super::cell::{NONE, cells, containers, images, labels, name, or};
use super::{AGE, NAME, Printer, column, wide};
use jiff::Timestamp;
use jsontree::Value;
use kuberules::status::is_terminal_phase;
use kubeview::View;
use kubeview::core_v1::{ContainerStateTerminated, ContainerStatus, Pod, PodTemplate};

pub const PODS: Printer = Printer {
    columns: &[
        NAME,
        column("Ready"),
        column("Status"),
        column("Restarts"),
        AGE,
        wide("IP"),
        wide("Node"),
        wide("Nominated Node"),
        wide("Readiness Gates"),
    ],
    cells: pod,
};

pub const POD_TEMPLATES: Printer = Printer {
    columns: &[NAME, column("Containers"), column("Images"), column("Pod Labels")],
    cells: |object, _| {
        let template = PodTemplate::new(object).template();
        let spec = template.spec();
        let labels = labels(template.metadata().labels());
        cells![name(object), containers(spec), images(spec), labels]
    },
};

fn pod(object: &Value, now: Timestamp) -> Vec<Value> {
    let pod = Pod::new(object);
    let summary = summarize(pod);
    let restarts = match summary.last_restart {
        Some(at) if summary.restarts > 0 => {
            let ago = human_duration(now.as_second() - at.as_second());
            format!("{} ({ago} ago)", summary.restarts)
        }
        _ => summary.restarts.to_string(),
    };
    cells![
        name(object),
        format!("{}/{}", summary.ready, summary.total),
        summary.reason,
        restarts,
        age(object, now),
        or(pod.status().pod_ip(), NONE),
        or(pod.spec().node_name(), NONE),
        or(pod.status().nominated_node_name(), NONE),
        readiness_gates(pod),
    ]
}

struct Summary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: i64,
    last_restart: Option<Timestamp>,
}

impl Summary {
    fn count_restarts(&mut self, status: ContainerStatus<'_>) {
        self.restarts += status.restart_count();
        let finished = status.last_state().terminated().finished_at();
        self.last_restart = self.last_restart.max(finished.and_then(|at| at.parse().ok()));
    }
}

fn summarize(pod: Pod<'_>) -> Summary {
    let status = pod.status();
    let sidecars = pod.spec().init_containers().iter().filter(|c| c.is_sidecar());
    let sidecars: Vec<&str> = sidecars.map(|c| c.name()).collect();
    let mut summary = Summary {
        ready: 0,
        total: pod.spec().containers().len() + sidecars.len(),
        reason: or(status.reason(), status.phase()).to_owned(),
        restarts: 0,
        last_restart: None,
    };
    let mut conditions = status.conditions().iter();
    if conditions.any(|c| c.type_() == "PodScheduled" && c.reason() == "SchedulingGated") {
        summary.reason = "SchedulingGated".to_owned();
    }
    let initializing = initialization(pod, &sidecars, &mut summary);
    if !initializing || holds(pod, "Initialized") {
        running(pod, &sidecars, &mut summary);
    }
    if pod.metadata().deletion_timestamp().is_some() {
        if status.reason() == "NodeLost" {
            summary.reason = "Unknown".to_owned();
        } else if !is_terminal_phase(status.phase()) {
            summary.reason = "Terminating".to_owned();
        }
    }
    summary
}

/// Adds the init containers' statuses to `summary`. Returns true if the pod is still initializing.
fn initialization(pod: Pod<'_>, sidecars: &[&str], summary: &mut Summary) -> bool {
    for (index, status) in pod.status().init_container_statuses().iter().enumerate() {
        summary.count_restarts(status);
        let terminated = status.state().terminated().present();
        if terminated.is_some_and(|state| state.exit_code() == 0) {
            continue;
        }
        if sidecars.contains(&status.name()) && status.started() == Some(true) {
            summary.ready += usize::from(status.ready());
            continue;
        }
        summary.reason = match (terminated, status.state().waiting().reason()) {
            (Some(terminated), _) => format!("Init:{}", ended(terminated)),
            (None, "" | "PodInitializing") => format!("Init:{index}/{}", pod.spec().init_containers().len()),
            (None, waiting) => format!("Init:{waiting}"),
        };
        return true;
    }
    false
}

fn running(pod: Pod<'_>, sidecars: &[&str], summary: &mut Summary) {
    (summary.restarts, summary.last_restart) = (0, None);
    for status in pod.status().init_container_statuses() {
        if sidecars.contains(&status.name()) {
            summary.count_restarts(status);
        }
    }
    let mut any_running = false;
    let mut failure = None;
    for status in pod.status().container_statuses().iter().rev() {
        summary.count_restarts(status);
        let state = status.state();
        if !state.waiting().reason().is_empty() {
            summary.reason = state.waiting().reason().to_owned();
        } else if state.terminated().is_set() {
            summary.reason = ended(state.terminated());
            if state.terminated().exit_code() != 0 {
                failure = Some(summary.reason.clone());
            }
        } else if status.ready() && state.running().is_set() {
            any_running = true;
            summary.ready += 1;
        }
    }
    // The pod isn't completed if another container still runs or has failed.
    if summary.reason == "Completed" {
        match failure {
            _ if any_running && holds(pod, "Ready") => summary.reason = "Running".to_owned(),
            Some(failure) => summary.reason = failure,
            None if any_running => summary.reason = "NotReady".to_owned(),
            None => {}
        }
    }
}

fn ended(terminated: ContainerStateTerminated<'_>) -> String {
    match (terminated.reason(), terminated.signal()) {
        ("", 0) => format!("ExitCode:{}", terminated.exit_code()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn readiness_gates(pod: Pod<'_>) -> String {
    let gates = pod.spec().readiness_gates();
    if gates.is_empty() {
        return NONE.to_owned();
    }
    let met = gates.iter().filter(|gate| holds(pod, gate.condition_type()));
    format!("{}/{}", met.count(), gates.len())
}

/// Whether the pod's condition of type `kind` is true.
fn holds(pod: Pod<'_>, kind: &str) -> bool {
    let found = pod.status().conditions().find_type(kind);
    found.is_some_and(|c| c.status() == "True")
}

#[cfg(test)]
mod tests {
    use super::PODS;
    use jiff::Timestamp;
    use jsontree::{Value, json};

    fn cells(pod: &Value) -> Vec<String> {
        let now = Timestamp::from_second(1_000).expect("in range");
        (PODS.cells)(pod, now)
            .iter()
            .map(|c| c.as_str().expect("text").to_owned())
            .collect()
    }

    fn pod(spec: Value, status: Value) -> Value {
        json!({"metadata": {"name": "p", "creationTimestamp": "1970-01-01T00:16:00Z"}, "spec": spec, "status": status})
    }

    #[test]
    fn a_running_pod_shows_its_ready_containers_and_restarts() {
        let object = pod(
            json!({"containers": [{"name": "a"}, {"name": "b"}], "nodeName": "n1"}),
            json!({"phase": "Running", "podIP": "10.0.0.1", "containerStatuses": [
                {"name": "a", "ready": true, "restartCount": 2, "state": {"running": {}},
                 "lastState": {"terminated": {"finishedAt": "1970-01-01T00:16:30Z"}}},
                {"name": "b", "ready": false, "restartCount": 0, "state": {"running": {}}},
            ]}),
        );
        assert_eq!(
            cells(&object),
            [
                "p",
                "1/2",
                "Running",
                "2 (10s ago)",
                "40s",
                "10.0.0.1",
                "n1",
                "<none>",
                "<none>"
            ]
        );
    }

    #[test]
    fn the_reason_of_the_first_failing_container_is_the_status() {
        let spec = json!({"containers": [{"name": "a"}]});
        let waiting = |reason: &str| json!({"phase": "Pending", "containerStatuses": [{"name": "a", "state": {"waiting": {"reason": reason}}}]});
        assert_eq!(
            cells(&pod(spec.clone(), waiting("CrashLoopBackOff")))[2],
            "CrashLoopBackOff"
        );
        let ended = json!({"phase": "Failed", "containerStatuses": [{"name": "a", "state": {"terminated": {"exitCode": 3}}}]});
        assert_eq!(cells(&pod(spec, ended))[2], "ExitCode:3");
    }

    #[test]
    fn an_init_container_is_counted_until_it_is_done() {
        let spec = json!({"containers": [{"name": "a"}], "initContainers": [{"name": "i"}, {"name": "j"}]});
        let status = json!({"phase": "Pending", "initContainerStatuses": [
            {"name": "i", "state": {"terminated": {"exitCode": 0}}}, {"name": "j", "state": {"running": {}}}]});
        assert_eq!(cells(&pod(spec, status))[2], "Init:1/2");
    }

    #[test]
    fn a_deleted_pod_is_terminating_until_it_is_terminal() {
        let mut object = pod(
            json!({"containers": [{"name": "a"}]}),
            json!({"phase": "Running"}),
        );
        object["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:16:30Z");
        assert_eq!(cells(&object)[2], "Terminating");
        object["status"]["phase"] = json!("Succeeded");
        assert_eq!(cells(&object)[2], "Succeeded");
    }
}
