//! Pod security standards, enforced by namespace labels and the configured defaults.
//! Follows `staging/src/k8s.io/pod-security-admission` of Kubernetes 1.36.

mod checks;
mod configuration;
mod findings;
mod policy;

pub use configuration::{PodSecurityConfig, PodSecurityConfigError};
pub use findings::PodSecurityFinding;

use super::{Context, Operation, Outcome, Request};
use apiserver_objects_core::pod::template_path;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::tree;
use findings::{About, Verdict};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Container, Pod, PodTemplateSpec};
use policy::{Level, PREFIX, Policies, Policy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most pods that are checked when a namespace gets a stricter policy (`defaultNamespaceMaxPodsToCheck`).
const MAX_PODS: usize = 3000;
/// The parts of a pod through which its containers can change.
const POD_SUBRESOURCES: [&str; 3] = ["", "ephemeralcontainers", "resize"];

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let Some(object) = object else { return Ok(()) };
    if !matches!(request.operation, Operation::Create | Operation::Update) {
        return Ok(());
    }
    if request.is("", "namespaces") {
        return namespace(request, object, context);
    }
    let is_pod = request.concerns("", "pods") && POD_SUBRESOURCES.contains(&request.subresource);
    // Violations in a pod template only cause warnings.
    let template = template_path(&request.resource.gvr.group, &request.resource.gvr.resource)
        .filter(|_| request.subresource.is_empty())
        .and_then(|path| tree::at(object, path));
    let pod = match template {
        _ if is_pod => object,
        Some(template) => template,
        None => return Ok(()),
    };
    let about = About::request(request, is_pod);
    let count =
        |context: &mut Context<'_>, outcome| context.findings.push(PodSecurityFinding { outcome, about });
    let PodSecurityConfig { defaults, exemptions } = context.pod_security;
    let exempt = [
        ("namespace", exemptions.has_namespace(request.namespace)),
        ("user", exemptions.has_user(request.user.name)),
        ("runtimeClass", exemptions.has_class_of(pod)),
    ];
    if let Some((reason, _)) = exempt.into_iter().find(|(_, applies)| *applies) {
        annotate(context, "exempt", || Some(reason.to_owned()));
        count(context, Verdict::Exempt);
        return Ok(());
    }
    if is_pod
        && request
            .old
            .is_some_and(|old| !is_significant(Pod::new(object), Pod::new(old)))
    {
        return Ok(());
    }
    let Some(namespace) = context.objects.get("", "namespaces", "", request.namespace) else {
        count(context, Verdict::Error { is_fatal: true });
        // Fail closed: if the namespace is missing, its pod security policy is unknown.
        if is_pod {
            let why = format!("failed to look up namespace \"{}\"", request.namespace);
            return Err(ApiError::internal(why));
        }
        return Ok(());
    };
    let (policies, errors) = policy::from_namespace(&namespace, *defaults);
    if !errors.is_empty() {
        count(context, Verdict::Error { is_fatal: false });
    }
    annotate(context, "enforce-policy", || {
        is_pod.then(|| policies.enforce.to_string())
    });
    if let Some(text) = would_violate(pod, policies.audit) {
        count(context, Verdict::evaluated("audit", policies.audit, false));
        annotate(context, "audit-violations", || Some(text));
    }
    if is_pod {
        let listed = violations(pod, policies.enforce);
        count(
            context,
            Verdict::evaluated("enforce", policies.enforce, listed.is_none()),
        );
        if let Some(listed) = listed {
            return Err(request.forbidden(format!("violates PodSecurity \"{}\": {listed}", policies.enforce)));
        }
    }
    if let Some(text) = would_violate(pod, policies.warn) {
        count(context, Verdict::evaluated("warn", policies.warn, false));
        context.warnings.push(text);
    }
    Ok(())
}

/// Adds an audit annotation. Its value is computed only if the request is audited.
fn annotate(context: &mut Context<'_>, key: &str, value: impl FnOnce() -> Option<String>) {
    if let Some(annotations) = &mut context.annotations {
        annotations.extend(value().map(|value| (format!("{PREFIX}{key}"), value)));
    }
}

fn would_violate(pod: &Value, policy: Policy) -> Option<String> {
    violations(pod, policy).map(|listed| format!("would violate PodSecurity \"{policy}\": {listed}"))
}

/// Whether an update changes the pod's containers or images.
/// Other updates, such as of labels or finalizers, aren't checked (`isSignificantPodUpdate`).
fn is_significant(new: Pod<'_>, old: Pod<'_>) -> bool {
    fn images<'a>(containers: impl Iterator<Item = Container<'a>>) -> BTreeMap<&'a str, &'a str> {
        containers
            .map(|container| (container.name(), container.image()))
            .collect()
    }
    if new.spec().raw() == old.spec().raw() {
        return false;
    }
    let [new, old] = [new.spec(), old.spec()].map(|spec| {
        [
            images(spec.containers().iter()),
            images(spec.init_containers().iter()),
            images(spec.ephemeral_containers().iter().map(View::cast)),
        ]
    });
    new != old
}

/// Rejects invalid pod security labels. If the level gets stricter, warns about existing pods
/// that violate it.
fn namespace(request: &Request<'_>, new: &Value, context: &mut Context<'_>) -> Outcome {
    let PodSecurityConfig { defaults, exemptions } = context.pod_security;
    let (policies, errors) = policy::from_namespace(new, *defaults);
    let before = request.old.map(|old| policy::from_namespace(old, *defaults));
    if !errors.is_empty() && before.as_ref().is_none_or(|(_, known)| *known != errors) {
        return Err(ApiError::invalid("", "Namespace", tree::name(new), &errors));
    }
    let now = policies.enforce;
    let before = before.map(|(before, _)| before.enforce);
    let is_relaxed = |before: Policy| {
        now.level == Level::Privileged || (now.minor == before.minor && now.level <= before.level)
    };
    if before.is_some_and(is_relaxed) {
        return Ok(());
    }
    if exemptions.has_namespace(tree::name(new)) {
        context
            .warnings
            .extend(ignored_labels(new, policies).filter(|_| policies != *defaults));
        return Ok(());
    }
    if before.is_none() {
        return Ok(());
    }
    let mut pods = context.objects.list("", "pods", tree::name(new));
    pods.retain(|pod| !exemptions.has_class_of(pod));
    context.warnings.extend(existing(tree::name(new), pods, now));
    Ok(())
}

/// Returns the warning for the labels of an exempt namespace, if they restrict anything.
fn ignored_labels(namespace: &Value, policies: Policies) -> Option<String> {
    let modes = [
        ("enforce", policies.enforce),
        ("audit", policies.audit),
        ("warn", policies.warn),
    ];
    let mut ignored = Vec::new();
    for (mode, policy) in modes {
        let has_label = |suffix: &str| tree::label(namespace, &format!("{PREFIX}{mode}{suffix}")).is_some();
        if policy.level != Level::Privileged && (has_label("") || has_label("-version")) {
            ignored.push(format!("{mode}={policy}"));
        }
    }
    (!ignored.is_empty()).then(|| {
        format!(
            "namespace \"{}\" is exempt from Pod Security, and the policy ({}) will be ignored",
            tree::name(namespace),
            ignored.join(", ")
        )
    })
}

/// Returns one warning for each distinct set of violations among existing pods
/// (`EvaluatePodsInNamespace`). A warning names one pod and counts the others. One pod of each
/// controller is checked before the remaining pods.
fn existing(namespace: &str, pods: Vec<Arc<Value>>, policy: Policy) -> Vec<String> {
    let mut controllers = BTreeSet::new();
    let (first, rest): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| {
        let mut owners = Pod::new(pod).metadata().owner_references().iter();
        let controller = owners.find(|owner| owner.controller() == Some(true));
        controller.is_none_or(|owner| controllers.insert(owner.uid().to_owned()))
    });
    let mut found: BTreeMap<String, (&str, usize)> = BTreeMap::new();
    for pod in first.into_iter().chain(rest).take(MAX_PODS) {
        let violations = checks::violations(PodTemplateSpec::new(pod), policy);
        if violations.is_empty() {
            continue;
        }
        let names: Vec<String> = violations.into_iter().map(|violation| violation.name).collect();
        let entry = found.entry(names.join(", ")).or_insert((tree::name(pod), 0));
        entry.0 = entry.0.min(tree::name(pod));
        entry.1 += 1;
    }
    let mut warnings = Vec::new();
    if pods.len() > MAX_PODS {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {MAX_PODS} of {} existing pods",
            pods.len()
        ));
    }
    if !found.is_empty() {
        warnings.push(format!(
            "existing pods in namespace \"{namespace}\" violate the new PodSecurity enforce level \"{policy}\""
        ));
    }
    let mut lines: Vec<String> = found
        .into_iter()
        .map(|(names, (pod, count))| match count {
            1 => format!("{pod}: {names}"),
            2 => format!("{pod} (and 1 other pod): {names}"),
            _ => format!("{pod} (and {} other pods): {names}", count - 1),
        })
        .collect();
    lines.sort();
    warnings.extend(lines);
    warnings
}

fn violations(pod: &Value, policy: Policy) -> Option<String> {
    let found = checks::violations(PodTemplateSpec::new(pod), policy);
    let listed: Vec<String> = found
        .into_iter()
        .map(|violation| format!("{} ({})", violation.name, violation.detail))
        .collect();
    (!listed.is_empty()).then(|| listed.join(", "))
}

#[cfg(test)]
mod tests;
