//! Validates probes and lifecycle hooks (`validateProbe`, `validateHandler`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::core_v1::{Container, HTTPGetAction, Lifecycle, LifecycleHandler, PodSpec, Probe};
use kubeview::{Field, View};

use super::super::check;
use crate::validation::check::supported;

const PROBES: [Field<Container>; 3] = [
    Container::LIVENESS_PROBE,
    Container::READINESS_PROBE,
    Container::STARTUP_PROBE,
];

/// Validates a container's probes and lifecycle hooks.
pub(super) fn all(container: Container<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for hook in [Lifecycle::POST_START, Lifecycle::PRE_STOP] {
        if let Some(value) = container.lifecycle().get_as(hook) {
            errors.extend(handler(value, spec, &path.child("lifecycle").child(hook)));
        }
    }
    for field in PROBES {
        if let Some(value) = container.get_as(field) {
            let is_readiness = field == Container::READINESS_PROBE;
            errors.extend(probe(value, is_readiness, spec, &path.child(field)));
        }
    }
    errors
}

fn probe(probe: Probe<'_>, is_readiness: bool, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = handler(probe.cast(), spec, path);
    let numbers = [
        Probe::INITIAL_DELAY_SECONDS,
        Probe::TIMEOUT_SECONDS,
        Probe::PERIOD_SECONDS,
        Probe::SUCCESS_THRESHOLD,
        Probe::FAILURE_THRESHOLD,
    ];
    errors.extend(check::not_negative(probe, &numbers, path));
    if let Some(seconds) = probe.termination_grace_period_seconds() {
        let path = path.child("terminationGracePeriodSeconds");
        if seconds <= 0 {
            errors.push(FieldError::invalid(&path, seconds, "must be greater than 0"));
        }
        if is_readiness {
            let why = "must not be set for readinessProbes";
            errors.push(FieldError::invalid(&path, seconds, why));
        }
    }
    if !is_readiness && probe.success_threshold() != 1 {
        let path = path.child("successThreshold");
        errors.push(FieldError::invalid(&path, probe.success_threshold(), "must be 1"));
    }
    errors
}

/// Validates the handler of a hook or probe. They have the same fields, except that only hooks have `sleep`
/// and only probes have `grpc`.
fn handler(handler: LifecycleHandler<'_>, spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut found = false;
    let mut visit = |name: &str, is_set: bool, validate: &dyn Fn(&FieldPath) -> ErrorList| {
        if is_set && found {
            let why = "may not specify more than 1 handler type";
            errors.push(FieldError::forbidden(&path.child(name), why));
        } else if is_set {
            found = true;
            errors.extend(validate(&path.child(name)));
        }
    };
    let exec = handler.exec();
    let http = handler.http_get();
    let tcp = handler.tcp_socket();
    let grpc = handler.cast::<Probe>().grpc();
    let sleep = handler.sleep();
    visit("exec", exec.is_set(), &|path| {
        let missing = || FieldError::required(&path.child("command"), "");
        exec.command()
            .is_empty()
            .then(missing)
            .into_iter()
            .collect::<Vec<_>>()
    });
    visit("httpGet", http.is_set(), &|path| http_get(http, path));
    visit("tcpSocket", tcp.is_set(), &|path| {
        check::port(tcp.port(), &path.child("port"))
    });
    visit("grpc", grpc.is_set(), &|path| {
        check::port_number(grpc.port(), &path.child("port"))
    });
    visit("sleep", sleep.is_set(), &|path| {
        sleep_seconds(sleep.seconds(), spec, path)
            .into_iter()
            .collect::<Vec<_>>()
    });
    if !found {
        errors.push(FieldError::required(path, "must specify a handler type"));
    }
    errors
}

fn http_get(action: HTTPGetAction<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::required(action, HTTPGetAction::PATH, path)
        .into_iter()
        .collect();
    errors.extend(check::port(action.port(), &path.child("port")));
    let schemes = ["HTTP", "HTTPS"];
    errors.extend(supported(action.scheme(), &path.child("scheme"), &schemes));
    for header in action.http_headers() {
        let name = header.name();
        if name.is_empty() || !name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-') {
            let why = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex \
                       used for validation is '[-A-Za-z0-9]+')";
            errors.push(FieldError::invalid(&path.child("httpHeaders"), name, why));
        }
    }
    errors
}

fn sleep_seconds(seconds: i64, spec: PodSpec<'_>, path: &FieldPath) -> Option<FieldError> {
    let grace = spec.termination_grace_period_seconds()?;
    let why = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
    (!(0..=grace).contains(&seconds)).then(|| FieldError::invalid(path, seconds, why))
}
