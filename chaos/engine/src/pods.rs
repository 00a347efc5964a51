//! Pods as the targets of faults.

use kuberules::names::{is_dns1123_label, is_dns1123_subdomain};
use std::fmt;
use std::time::Duration;

/// Names pods by what they are at the moment, because their names change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pods {
    pub namespace: String,
    pub choice: Choice,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Choice {
    /// One of the pods that this label selector selects.
    One(String),
    All(String),
    /// The pod that holds the Lease with this name.
    Holder(String),
}

/// A pod that runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pod {
    /// The number by which [`Machines`](crate::Machines) knows this pod. No other pod ever gets it.
    pub id: usize,
    /// `NAMESPACE/NAME`.
    pub name: String,
    pub machine: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodEffect {
    /// The containers are killed once. The node starts them again as the restart policy says.
    Kill,
    /// The pod is deleted with its grace period.
    Delete,
    Pause,
    Cut,
    /// The pod reaches no other pod and no Service.
    /// Clients outside of the cluster and its node still reach it.
    Partition,
    Delay(Duration),
    Loss(u8),
    Dns,
    /// What the pod with this [`Pod::id`] sends to it is dropped.
    Apart(usize),
    /// Its workload replaces all of its pods, as after `kubectl rollout restart`.
    Rollout,
    /// Busy processes compete with its containers.
    Cpu,
    /// A process fills most of each container's memory limit.
    Memory,
}

#[derive(Debug, thiserror::Error)]
#[error("`{word}:{text}` isn't of the form {word}:[NAMESPACE/]{placeholder}")]
pub struct ParsePodsError {
    word: String,
    text: String,
    placeholder: &'static str,
}

impl Pods {
    /// Parses what follows `word:` in a target. Returns `None` if the word isn't one for pods.
    pub(crate) fn parse(word: &str, text: &str) -> Option<Result<Self, ParsePodsError>> {
        // The prefix of a label's key ends with a slash too, but it is a domain.
        let named = text.split_once('/').filter(|(first, _)| is_dns1123_label(first));
        let (namespace, rest) = named.unwrap_or(("default", text));
        let is_selector = !rest.trim().is_empty() && kuberules::selector::parse(rest).is_ok();
        let (choice, is_valid) = match word {
            "pod" => (Choice::One(rest.to_owned()), is_selector),
            "pods" => (Choice::All(rest.to_owned()), is_selector),
            "lease" => (Choice::Holder(rest.to_owned()), is_dns1123_subdomain(rest)),
            _ => return None,
        };
        let namespace = namespace.to_owned();
        let placeholder = if word == "lease" { "NAME" } else { "SELECTOR" };
        let pods = is_valid.then_some(Self { namespace, choice });
        Some(pods.ok_or_else(|| ParsePodsError {
            word: word.to_owned(),
            text: text.to_owned(),
            placeholder,
        }))
    }
}

impl fmt::Display for Pods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, rest) = match &self.choice {
            Choice::One(selector) => ("pod", selector),
            Choice::All(selector) => ("pods", selector),
            Choice::Holder(lease) => ("lease", lease),
        };
        write!(f, "{word}:{}/{rest}", self.namespace)
    }
}

#[cfg(test)]
mod tests {
    use crate::Target;

    #[test]
    fn a_namespace_is_told_from_the_prefix_of_a_label() {
        for (given, understood) in [
            ("pod:app=web", "pod:default/app=web"),
            ("pods:shop/app=web,tier in (a)", "pods:shop/app=web,tier in (a)"),
            (
                "pod:app.kubernetes.io/name=web",
                "pod:default/app.kubernetes.io/name=web",
            ),
            ("node-of:lease:shop/leader", "node-of:lease:shop/leader"),
        ] {
            assert_eq!(given.parse::<Target>().unwrap().to_string(), understood);
        }
        for bad in ["pod", "pods:", "pods:shop/", "lease:a=b", "node-of:leader"] {
            assert!(bad.parse::<Target>().is_err(), "{bad}");
        }
    }
}
