//! The rules that hold for any kind, including custom resources.

use crate::context::{
    APPLY_WINDOW, Context, GRACE_PERIOD, LONG_GRACE_PERIOD, conditions, has_ended, holds, is_deleted,
    metadata,
};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::plane::{CONTROLLERS, lease_of};
use crate::references::{claims, needs, template};
use crate::report::Reference;
use crate::source::Lookup;
use crate::words::{labelled, list, span};
use jsontree::Value;
use kubeview::core_v1::{PersistentVolume, Pod};
use kubeview::meta_v1::Condition;
use kubeview::{List, Map, Read, View};

/// The endings of condition types that should be false. They are tried first, because of `NotReady`.
const BAD: &str = "Failed Failure Failing Error Errors Degraded Stalled Pressure Unavailable Unhealthy NotReady Invalid \
                   Denied Conflicted Dangling Problem Deadlock ReadonlyFilesystem Restart";
/// The endings of condition types that should be true.
const GOOD: &str =
    "Ready Available Healthy Synced Reconciled Established Accepted Programmed ResolvedRefs Valid Succeeded";
const BAD_PHASES: [&str; 6] = ["failed", "failure", "error", "degraded", "unhealthy", "invalid"];
/// The warnings that special rules judge, mostly because their cause shows in the object's state
/// while it holds.
const JUDGED: &str = "BackOff Failed FailedScheduling FailedCreate FailedCreatePodSandBox NetworkNotReady \
    FailedAttachVolume ErrImageNeverPull NodeNotReady ProvisioningFailed FailedBinding PortConflict SlowedCreate \
    NotListening NetworkLost";
/// A warning repeats once it has occurred this often.
const REPEATS: i64 = 3;
/// So many missing objects or keys of one object are reported.
const MAX_MISSING: usize = 8;

pub(super) fn is_bad(condition: Condition<'_>) -> bool {
    let ends_in = |endings: &str| {
        endings
            .split(' ')
            .any(|ending| condition.type_().ends_with(ending))
    };
    let is_negated = condition
        .type_()
        .strip_prefix("No")
        .is_some_and(|rest| rest.starts_with(char::is_uppercase));
    match condition.status() {
        "True" => ends_in(BAD) && !is_negated,
        "False" if ends_in(BAD) => is_negated,
        "False" => ends_in(GOOD),
        _ => condition.type_() == "Ready",
    }
}

pub(super) fn describe(condition: Condition<'_>) -> String {
    let reason = labelled(",", condition.reason());
    format!(
        "{} is {}{reason}{}",
        condition.type_(),
        condition.status(),
        labelled(":", condition.message())
    )
}

pub(super) fn bad_condition(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let remedy = "Correct what it reports. The log of its controller says more.";
    let status = &object["status"];
    // The Gateway API has conditions for each parent and listener.
    let parts = status.as_object()?.values().filter_map(Value::as_array).flatten();
    let nested = parts.flat_map(|part| List::<Condition<'_>>::read(part.get("conditions")));
    let is_working = holds(object, "Progressing") || holds(object, "Reconciling");
    let grace_period = if is_working {
        LONG_GRACE_PERIOD
    } else {
        GRACE_PERIOD
    };
    let all = conditions(object).iter().chain(nested);
    let bad: Vec<_> = all
        .filter(|one| is_bad(*one) && context.lasted(object, *one) >= grace_period)
        .collect();
    let finding = match bad.first() {
        Some(first) => {
            let cause = format!("Its condition {} is {}.", first.type_(), first.status());
            Finding::failing("condition", &cause, remedy)
                .warning_if(holds(object, "Ready") || first.status() == "Unknown")
                .all_evidence(bad.into_iter().map(describe))
        }
        None => {
            let mut phases = [&status["phase"], &status["state"], &status["health"]["status"]]
                .into_iter()
                .filter_map(Value::as_str);
            let phase = phases.find(|phase| BAD_PHASES.contains(&phase.to_lowercase().as_str()))?;
            Finding::failing("condition", &format!("Its state is {phase}."), remedy)
                .all_evidence(status["message"].as_str())
        }
    };
    Some(finding.vague().suspect(needs(object).0.into_keys()))
}

/// Finds a warning that repeats, and whose next repetition isn't overdue.
pub(super) fn warning(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let kind = Kind::from_object(object);
    if kind == kind::AUTOSCALER || (kind == kind::POD && (has_ended(object) || !holds(object, "Ready"))) {
        return None;
    }
    let is_built_in = !kind.group().contains('.');
    let ready = conditions(object).find_true("Ready");
    let recovered = ready.map_or(i64::MAX, |ready| context.lasted(object, ready));
    let event = context.events(object).into_iter().find(|event| {
        let is_judged = is_built_in && JUDGED.split(' ').any(|reason| reason == event.reason);
        let repeats = event.is_warning && event.count >= REPEATS && event.seconds >= GRACE_PERIOD;
        repeats
            && !is_judged
            && event.age < recovered
            && event.age <= (3 * event.seconds / (event.count - 1)).clamp(60, 600)
    })?;
    let cause = format!("The warning {} keeps repeating.", event.reason);
    let times = format!(
        "{} times in {}, last {} ago",
        event.count,
        span(event.seconds),
        span(event.age)
    );
    Some(
        Finding::warning("warning", &cause, "Correct what the warning says.")
            .evidence(&event.message)
            .evidence(&times)
            .vague()
            .explains_nothing(),
    )
}

pub(super) fn unobserved(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let kind = Kind::from_object(object);
    let is_ours = template(object).is_some() && kind.group() != "batch";
    let from_conditions = conditions(object)
        .iter()
        .map(Condition::observed_generation)
        .max()
        .filter(|seen| *seen > 0);
    let seen = object["status"]["observedGeneration"]
        .as_i64()
        .or(from_conditions)
        .or(is_ours.then_some(0))?;
    let generation = metadata(object).generation();
    // These two don't record each generation that they have seen.
    if seen >= generation
        || matches!(kind, kind::POD | kind::AUTOSCALER)
        || context.unchanged_for(object) < GRACE_PERIOD
    {
        return None;
    }
    let finding = Finding::warning(
        "unobserved",
        "No controller has acted on its latest change.",
        "Check that its controller or operator runs, and read its log.",
    );
    Some(
        finding
            .evidence(&format!(
                "Its generation is {generation}, and its status is that of generation {seen}"
            ))
            .suspect(is_ours.then(|| lease_of(CONTROLLERS)))
            .vague(),
    )
}

pub(super) fn references(context: &Context<'_>, object: &Value) -> Vec<Finding> {
    if context.age(object) < APPLY_WINDOW {
        return Vec::new();
    }
    let kind = Kind::from_object(object);
    let is_workload = kind == kind::POD || template(object).is_some();
    // Pods that run go on, and a custom resource may name what its controller will create.
    let is_fatal = matches!(kind, kind::INGRESS | kind::AUTOSCALER | kind::CRON_JOB);
    if !is_workload && holds(object, "Ready") {
        return Vec::new();
    }
    // A StatefulSet's claim templates replace its volumes of the same names.
    let makes_claims = object["spec"].get("volumeClaimTemplates").is_some();
    let wanted = needs(object)
        .0
        .into_iter()
        .filter(|(needed, _)| !(makes_claims && needed.kind() == kind::CLAIM));
    let missing = wanted.filter_map(|(needed, keys)| {
        let named = format!("{} {}", needed.kind, needed.name);
        let finding = match context.source.get(&needed) {
            Lookup::Unknown => return None,
            Lookup::Absent => Finding::failing(
                "reference",
                &format!("It names the {named}, which doesn't exist."),
                &format!("Create the {}, or correct the name.", needed.kind),
            )
            .evidence(&format!("There is no {needed}")),
            Lookup::Found(found) => {
                let maps = ["data", "binaryData"].map(|field| Map::<&str>::read(found.get(field)));
                let key = keys
                    .iter()
                    .find(|key| !maps.iter().any(|map| map.contains_key(key)))?;
                Finding::failing(
                    "reference",
                    &format!("It needs the key {key}, which the {named} lacks."),
                    "Add the key, or correct its name.",
                )
                .evidence(&labelled(
                    "It has the keys",
                    &list(maps.into_iter().flat_map(Map::keys)),
                ))
            }
        };
        let finding = finding.warning_if(!is_fatal).part(&named);
        Some(if is_workload { finding.vague() } else { finding })
    });
    missing.take(MAX_MISSING).collect()
}

pub(super) fn deletion(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let own = Reference::to(object);
    // A pod's timestamp is the end of its grace period.
    let late = context
        .since(metadata(object).deletion_timestamp())
        .filter(|late| *late >= GRACE_PERIOD)?;
    let finalizers = metadata(object).finalizers();
    let stuck = |why: &str, remedy: &str| {
        Finding::warning("deletion", &format!("Its deletion is stuck: {why}."), remedy)
            .evidence(&format!("It should have been gone {} ago", span(late)))
            .evidence(&labelled("It has the finalizers", &list(finalizers)))
    };
    let is_stopping = |pod: &Value| {
        context
            .since(metadata(pod).deletion_timestamp())
            .is_some_and(|late| late < GRACE_PERIOD)
    };
    let waits_for_pods = |namespace: &str| {
        late < 2 * GRACE_PERIOD || context.visible(kind::POD, namespace).any(|pod| is_stopping(&pod))
    };
    let finding = match own.kind() {
        // A node confirms with a grace period of zero. It reports the end of the containers before it
        // releases the pod's network and volumes, so the phase says nothing.
        kind::POD if metadata(object).deletion_grace_period_seconds() != Some(0) => {
            let node = Pod::new(object).spec().node_name();
            let failure = context.reported(object, &["FailedKillPod", "FailedUnMount"]);
            let finding = if failure.is_empty() {
                stuck(
                    &format!("node {node} hasn't confirmed the pod's end"),
                    "Check the node. If it is gone for good, delete the Node.",
                )
                .evidence(&context.reported(object, &["FailedPreStopHook"]))
            } else {
                stuck(
                    &format!("node {node} fails to stop the pod, or to release its network or volumes"),
                    "Repair the runtime, network plugin or driver that the error names. The node keeps trying.",
                )
                .evidence(&failure)
            };
            finding.part(node).suspect([kind::NODE.named("", node)])
        }
        kind::NAMESPACE if waits_for_pods(&own.name) => return None,
        kind::NAMESPACE => {
            let finding = if holds(object, "NamespaceDeletionDiscoveryFailure") {
                stuck(
                    "an API doesn't respond, so its objects can't be listed",
                    "Repair or delete the APIService that isn't available.",
                )
            } else {
                stuck(
                    "objects or finalizers remain in it",
                    "Start the controllers that own these finalizers, or remove the finalizers from the objects.",
                )
            };
            finding.all_evidence(
                conditions(object)
                    .iter()
                    .filter(|one| one.status() == "True")
                    .map(Condition::message),
            )
        }
        kind::CLAIM if finalizers.contains("kubernetes.io/pvc-protection") => {
            let user = context
                .visible(kind::POD, &own.namespace)
                .find(|pod| claims(pod).contains(&own));
            if user.as_ref().map_or(late < 2 * GRACE_PERIOD, is_deleted) {
                return None;
            }
            stuck("a pod still uses it", "Delete the pods that mount it.")
                .see(user.as_ref().map(Reference::to))
        }
        kind::VOLUME if PersistentVolume::new(object).status().phase() == "Bound" => {
            let claim = PersistentVolume::new(object).spec().claim_ref();
            let claim = kind::CLAIM.named(claim.namespace(), claim.name());
            stuck(&format!("it is still bound to the {claim}"), "Delete the claim.").suspect([claim])
        }
        _ if finalizers.contains("foregroundDeletion") && waits_for_pods(&own.namespace) => return None,
        _ => stuck(
            "its finalizers haven't been removed",
            "Check the controllers that own these finalizers. If one is gone for good, clean up after it and remove its finalizer.",
        ),
    };
    Some(finding)
}
