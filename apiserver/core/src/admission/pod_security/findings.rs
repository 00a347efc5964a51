//! What the plugin reports for the metrics (`pod-security-admission/metrics`, 1.36).
//! Every label has a fixed set of values, so clients can't create series without limit.

use super::policy::{LATEST, Level, NONE, Policy};
use crate::admission::{Operation, Request};

/// One increment of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodSecurityFinding {
    pub(super) outcome: Verdict,
    pub(super) about: About,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Evaluated {
        mode: &'static str,
        is_allowed: bool,
        level: Level,
        minor: Option<u32>,
    },
    Exempt,
    Error {
        is_fatal: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct About {
    operation: &'static str,
    resource: &'static str,
    subresource: &'static str,
}

impl Verdict {
    pub(super) fn evaluated(mode: &'static str, policy: Policy, is_allowed: bool) -> Self {
        let minor = policy.minor.filter(|_| policy.level != Level::Privileged);
        Self::Evaluated {
            mode,
            is_allowed,
            level: policy.level,
            minor: minor.map(|minor| minor.min(LATEST + 1)),
        }
    }
}

impl About {
    pub(super) fn request(request: &Request<'_>, is_pod: bool) -> Self {
        let known = super::POD_SUBRESOURCES
            .into_iter()
            .find(|&known| known == request.subresource);
        Self {
            operation: if request.operation == Operation::Create {
                "create"
            } else {
                "update"
            },
            resource: if is_pod { "pod" } else { "controller" },
            subresource: known.unwrap_or_default(),
        }
    }
}

impl PodSecurityFinding {
    /// Returns the series that exist from the start, so that a rate sees their first increment.
    pub fn usual() -> Vec<Self> {
        let allowed = Verdict::evaluated("enforce", NONE, true);
        let kinds = [
            (allowed, "pod"),
            (Verdict::Exempt, "pod"),
            (Verdict::Exempt, "controller"),
        ];
        let with_operations = |(outcome, resource)| {
            ["create", "update"].map(|operation| Self {
                outcome,
                about: About {
                    operation,
                    resource,
                    subresource: "",
                },
            })
        };
        kinds.into_iter().flat_map(with_operations).collect()
    }

    /// Returns the metric's name and the labels.
    pub fn series(self) -> (&'static str, Vec<(&'static str, String)>) {
        let About {
            operation,
            resource,
            subresource,
        } = self.about;
        let (name, mut labels) = match self.outcome {
            Verdict::Exempt => ("pod_security_exemptions_total", Vec::new()),
            Verdict::Error { is_fatal } => {
                ("pod_security_errors_total", vec![("fatal", is_fatal.to_string())])
            }
            Verdict::Evaluated {
                mode,
                is_allowed,
                level,
                minor,
            } => {
                let decision = if is_allowed { "allow" } else { "deny" };
                let level = level.name();
                let version = match minor {
                    None => "latest".to_owned(),
                    Some(minor) if minor > LATEST => "future".to_owned(),
                    Some(minor) => format!("v1.{minor}"),
                };
                let labels = vec![
                    ("decision", decision.to_owned()),
                    ("mode", mode.to_owned()),
                    ("policy_level", level.to_owned()),
                    ("policy_version", version),
                ];
                ("pod_security_evaluations_total", labels)
            }
        };
        labels.extend([
            ("request_operation", operation.to_owned()),
            ("resource", resource.to_owned()),
            ("subresource", subresource.to_owned()),
        ]);
        (name, labels)
    }
}
