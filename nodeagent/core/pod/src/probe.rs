//! The settings, targets and thresholds of probes.
//!
//! Follows kubelet `pkg/kubelet/prober/worker.go`: a result takes effect after `successThreshold`
//! or `failureThreshold` equal outcomes in a row. The initial result is failure for readiness,
//! success for liveness, and unknown for startup. Readiness and liveness probes run only after
//! the startup probe has passed.

use crate::container::expand;
use crate::limits::{Budget, TooLarge};
use crate::pod_model::PodContainer;
use k8s_openapi::api::core::v1::{
    ExecAction, GRPCAction, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;
use std::time::Duration;

/// The size limit for variables that are expanded in a probe's command, because the command stays in memory
/// while the container runs. The value is Linux's limit for one argument.
const MAX_VARIABLE_BYTES: usize = 128 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    Startup,
    Readiness,
    Liveness,
}

impl ProbeKind {
    pub fn probe(self, container: &PodContainer) -> Option<&Probe> {
        match self {
            Self::Startup => container.spec.startup_probe.as_ref(),
            Self::Readiness => container.spec.readiness_probe.as_ref(),
            Self::Liveness => container.spec.liveness_probe.as_ref(),
        }
    }

    /// Returns the probe's name as it appears in `Unhealthy` events.
    pub fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Readiness => "Readiness",
            Self::Liveness => "Liveness",
        }
    }
}

/// The outcome of one run of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeOutcome {
    Success,
    /// The probe counts as successful, but its message is reported as a warning.
    Warning(String),
    /// The probe failed, with the reason.
    Failure(String),
    /// The probe couldn't be run. This counts as neither success nor failure.
    Unknown(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeSettings {
    pub initial_delay: Duration,
    pub period: Duration,
    pub timeout: Duration,
    pub success_threshold: u32,
    pub failure_threshold: u32,
}

pub fn probe_settings(probe: &Probe) -> ProbeSettings {
    let at_least_one = |value: Option<i32>, default: u32| {
        value
            .and_then(|v| u32::try_from(v).ok())
            .filter(|v| *v > 0)
            .unwrap_or(default)
    };
    let seconds = |value: u32| Duration::from_secs(u64::from(value));
    ProbeSettings {
        initial_delay: seconds(
            probe
                .initial_delay_seconds
                .and_then(|v| u32::try_from(v).ok())
                .unwrap_or(0),
        ),
        period: seconds(at_least_one(probe.period_seconds, 10)),
        timeout: seconds(at_least_one(probe.timeout_seconds, 1)),
        success_threshold: at_least_one(probe.success_threshold, 1),
        failure_threshold: at_least_one(probe.failure_threshold, 3),
    }
}

/// Counts consecutive equal outcomes of a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbeTracker {
    last: Option<bool>,
    run: u32,
}

impl ProbeTracker {
    /// Records an outcome. Returns the probe's result once the success or failure threshold is reached.
    pub fn record(&mut self, outcome: &ProbeOutcome, settings: &ProbeSettings) -> Option<bool> {
        let success = match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning(_) => true,
            ProbeOutcome::Failure(_) => false,
            ProbeOutcome::Unknown(_) => return None,
        };
        if self.last == Some(success) {
            self.run = self.run.saturating_add(1);
        } else {
            self.last = Some(success);
            self.run = 1;
        }
        let needed = if success {
            settings.success_threshold
        } else {
            settings.failure_threshold
        };
        (self.run >= needed).then_some(success)
    }
}

/// The target of a probe or hook.
#[derive(Debug, Clone, PartialEq)]
pub enum HandlerTarget {
    Exec(Vec<String>),
    Http {
        https: bool,
        /// The host to connect to. `None` means the pod's IP.
        host: Option<String>,
        port: u16,
        path: String,
        headers: Vec<(String, String)>,
    },
    Tcp {
        host: Option<String>,
        port: u16,
    },
    Grpc {
        port: u16,
        service: String,
    },
    Sleep(Duration),
    /// The container has no such port.
    NoPort(String),
    /// The command is too large after its variables are expanded.
    TooLarge(TooLarge),
}

impl HandlerTarget {
    /// Expands `$(NAME)` in a probe's command, where a variable without a literal value is empty.
    #[must_use]
    pub fn with_variables(self, container: &PodContainer) -> Self {
        let Self::Exec(command) = self else { return self };
        let variables = container.spec.env.iter().flatten();
        let values: BTreeMap<&str, &str> = variables
            .map(|v| (v.name.as_str(), v.value.as_deref().unwrap_or_default()))
            .collect();
        let mut budget = Budget::new("the variables in the command", MAX_VARIABLE_BYTES);
        let words = command
            .iter()
            .map(|word| expand(word, &mut budget, |name| values.get(name).copied()));
        words
            .collect::<Result<_, _>>()
            .map_or_else(Self::TooLarge, Self::Exec)
    }
}

/// A common view of the actions of probes and lifecycle hooks.
pub struct Handler<'a> {
    exec: Option<&'a ExecAction>,
    http_get: Option<&'a HTTPGetAction>,
    tcp_socket: Option<&'a TCPSocketAction>,
    grpc: Option<&'a GRPCAction>,
    sleep_seconds: Option<i64>,
}

impl<'a> From<&'a Probe> for Handler<'a> {
    fn from(probe: &'a Probe) -> Self {
        Self {
            exec: probe.exec.as_ref(),
            http_get: probe.http_get.as_ref(),
            tcp_socket: probe.tcp_socket.as_ref(),
            grpc: probe.grpc.as_ref(),
            sleep_seconds: None,
        }
    }
}

impl<'a> From<&'a LifecycleHandler> for Handler<'a> {
    fn from(hook: &'a LifecycleHandler) -> Self {
        Self {
            exec: hook.exec.as_ref(),
            http_get: hook.http_get.as_ref(),
            tcp_socket: hook.tcp_socket.as_ref(),
            grpc: None,
            sleep_seconds: hook.sleep.as_ref().map(|sleep| sleep.seconds),
        }
    }
}

/// Resolves the action of a probe or hook. Returns `None` if it has no valid action.
pub fn handler_target<'a>(
    handler: impl Into<Handler<'a>>,
    container: &PodContainer,
) -> Option<HandlerTarget> {
    let handler = handler.into();
    if let Some(exec) = handler.exec {
        return Some(HandlerTarget::Exec(exec.command.clone().unwrap_or_default()));
    }
    let no_port = |port: &IntOrString| {
        let name = match port {
            IntOrString::Int(number) => number.to_string(),
            IntOrString::String(name) => name.clone(),
        };
        Some(HandlerTarget::NoPort(name))
    };
    if let Some(http) = handler.http_get {
        let Some(port) = resolve_port(&http.port, container) else {
            return no_port(&http.port);
        };
        return Some(HandlerTarget::Http {
            https: http.scheme.as_deref() == Some("HTTPS"),
            host: http.host.clone().filter(|h| !h.is_empty()),
            port,
            path: http.path.clone().unwrap_or_default(),
            headers: http
                .http_headers
                .iter()
                .flatten()
                .map(|h| (h.name.clone(), h.value.clone()))
                .collect(),
        });
    }
    if let Some(tcp) = handler.tcp_socket {
        let Some(port) = resolve_port(&tcp.port, container) else {
            return no_port(&tcp.port);
        };
        return Some(HandlerTarget::Tcp {
            host: tcp.host.clone().filter(|h| !h.is_empty()),
            port,
        });
    }
    if let Some(grpc) = handler.grpc {
        return Some(HandlerTarget::Grpc {
            port: u16::try_from(grpc.port).ok()?,
            service: grpc.service.clone().unwrap_or_default(),
        });
    }
    let seconds = u64::try_from(handler.sleep_seconds?).ok()?;
    Some(HandlerTarget::Sleep(Duration::from_secs(seconds)))
}

/// Resolves a port that is given as a number or as the name of a container port.
pub fn resolve_port(port: &IntOrString, container: &PodContainer) -> Option<u16> {
    match port {
        IntOrString::Int(number) => u16::try_from(*number).ok().filter(|p| *p > 0),
        IntOrString::String(name) => {
            let mut ports = container.spec.ports.iter().flatten();
            let named = ports.find(|p| p.name.as_deref() == Some(name));
            match named {
                Some(port) => u16::try_from(port.container_port).ok(),
                None => name.parse().ok().filter(|p| *p > 0),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ProbeOutcome, ProbeTracker, probe_settings};
    use k8s_openapi::api::core::v1::Probe;

    #[test]
    fn a_result_needs_as_many_equal_outcomes_in_a_row_as_its_threshold_says() {
        let settings = probe_settings(&Probe {
            failure_threshold: Some(2),
            ..Probe::default()
        });
        let mut tracker = ProbeTracker::default();
        let failure = ProbeOutcome::Failure("no".to_owned());
        assert_eq!(tracker.record(&failure, &settings), None);
        assert_eq!(tracker.record(&ProbeOutcome::Success, &settings), Some(true));
        assert_eq!(tracker.record(&failure, &settings), None);
        assert_eq!(
            tracker.record(&ProbeOutcome::Unknown(String::new()), &settings),
            None
        );
        assert_eq!(tracker.record(&failure, &settings), Some(false));
    }
}
