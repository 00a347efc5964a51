//! Applies the failure policy to a failed pod. Source: `pkg/controller/job/pod_failure_policy.go` (1.36).

use controllers_runtime::object::Key;
use k8s_openapi::api::batch::v1::{JobSpec, PodFailurePolicyRule};
use k8s_openapi::api::core::v1::Pod;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Count,
    Ignore,
    FailIndex,
    FailJob(String),
}

/// Applies the first rule of the `podFailurePolicy` that matches. If none does, the failure is counted.
pub fn apply_failure_policy(spec: &JobSpec, pod: &Pod) -> Verdict {
    let rules = spec
        .pod_failure_policy
        .as_ref()
        .map(|policy| policy.rules.as_slice());
    for (at, rule) in rules.unwrap_or_default().iter().enumerate() {
        if let Some(what) = matched(rule, pod) {
            return match rule.action.as_str() {
                "Ignore" => Verdict::Ignore,
                "FailIndex" => Verdict::FailIndex,
                "FailJob" => Verdict::FailJob(format!("{what} matching FailJob rule at index {at}")),
                _ => Verdict::Count,
            };
        }
    }
    Verdict::Count
}

/// Describes how the pod matches the rule. Returns `None` if it doesn't.
fn matched(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let key = Key::from_meta(&pod.metadata);
    if let Some(codes) = &rule.on_exit_codes {
        let containers = status
            .container_statuses
            .iter()
            .chain(&status.init_container_statuses)
            .flatten();
        for container in containers {
            let named = codes
                .container_name
                .as_ref()
                .is_none_or(|name| *name == container.name);
            let ended = container
                .state
                .as_ref()
                .and_then(|state| state.terminated.as_ref());
            let Some(code) = ended
                .map(|ended| ended.exit_code)
                .filter(|&code| named && code != 0)
            else {
                continue;
            };
            if codes.values.contains(&code) == (codes.operator == "In") {
                let name = &container.name;
                return Some(format!(
                    "Container {name} for pod {key} failed with exit code {code}"
                ));
            }
        }
        return None;
    }
    let matching = status.conditions.iter().flatten().find(|condition| {
        rule.on_pod_conditions.iter().flatten().any(|pattern| {
            condition.type_ == pattern.type_
                && condition.status == pattern.status.as_deref().unwrap_or("True")
        })
    })?;
    Some(format!("Pod {key} has condition {}", matching.type_))
}
