//! The extensions on which requests depend: admission webhooks, aggregated APIs and CRDs.

use super::{general, service};
use crate::context::{APPLY_WINDOW, Context, GRACE_PERIOD, condition, selector};
use crate::finding::Finding;
use crate::kind;
use crate::references::needs;
use crate::report::Reference;
use crate::source::{Attempt, Lookup};
use crate::words::{Meaning, labelled, list, meaning};
use jsontree::Value;
use kubeview::View;
use kubeview::admissionregistration_v1::ValidatingWebhookConfiguration;
use kubeview::core_v1::Service;

/// Fewer failed calls in a row are only a warning.
const REPEATS: u64 = 3;

#[rustfmt::skip]
const CALLS: &[Meaning] = &[
    ("certificate|x509|cabundle", "its certificate isn't accepted", "Correct caBundle, or give the webhook a valid certificate for its name."),
    ("deadline exceeded|timed out", "it doesn't respond in time", "Check its pods, and that the API servers can reach them."),
];

/// Says why nothing responds behind a Service. Pods that are only starting aren't a reason.
fn dead_backend(context: &Context<'_>, name: &Reference, port: Option<i64>) -> Option<String> {
    let found = match context.source.get(name) {
        Lookup::Found(found) => found,
        Lookup::Absent => return Some(format!("its {name} doesn't exist")),
        Lookup::Unknown => return None,
    };
    let ports = Service::new(&found).spec().ports();
    if let Some(port) = port.filter(|port| !ports.is_empty() && ports.iter().all(|one| one.port() != *port)) {
        return Some(format!("its {name} has no port {port}"));
    }
    (!service::serves(context, name)? && !service::examine(context, &found).is_empty())
        .then(|| format!("its {name} has no endpoints"))
}

pub(super) fn webhooks(context: &Context<'_>, configuration: &Value) -> Vec<Finding> {
    let failures = context
        .source
        .failures(&Reference::to(configuration), Attempt::Webhook);
    let webhooks = ValidatingWebhookConfiguration::new(configuration)
        .webhooks()
        .iter();
    let found = webhooks
        .filter(|webhook| !webhook.rules().is_empty())
        .filter_map(|webhook| {
            let target = webhook.client_config().service();
            let backend = target
                .is_set()
                .then(|| kind::SERVICE.named(target.namespace(), target.name()));
            let failed = failures.iter().find(|series| series.what == webhook.name());
            let dead = backend
                .as_ref()
                .filter(|_| failed.is_some() || context.age(configuration) >= APPLY_WINDOW)
                .and_then(|backend| dead_backend(context, backend, target.port()));
            let repair = "Repair the webhook, or delete this configuration if it was left behind.";
            let (why, remedy) = match &dead {
                Some(why) => (why.as_str(), repair),
                // The Service may be back, although nobody has called the webhook since.
                None if ["no endpoints available", "\" not found"]
                    .iter()
                    .any(|gone| failed.is_some_and(|series| series.error.contains(gone))) =>
                {
                    return None;
                }
                None => meaning(CALLS, &failed?.error).unwrap_or(("its last call failed", repair)),
            };
            let is_skipped = webhook.failure_policy() == Some("Ignore");
            let is_isolated = dead.is_none() && failed.is_some_and(|series| series.count < REPEATS);
            let effect = if is_skipped {
                "is skipped"
            } else {
                "blocks requests"
            };
            let resources = list(webhook.rules().iter().flat_map(|rule| rule.resources()));
            let finding = Finding::failing(
                "webhook",
                &format!("The webhook {} {effect}: {why}.", webhook.name()),
                remedy,
            );
            Some(
                finding
                    .all_evidence(failed.map(|series| &series.error))
                    .evidence(&labelled("It is called for", &resources))
                    .warning_if(is_skipped || is_isolated)
                    .part(why)
                    .only_in(webhook.namespace_selector().present().map(selector))
                    .see(backend)
                    .for_cluster(),
            )
        });
    found.collect()
}

pub(super) fn api_service(context: &Context<'_>, api: &Value) -> Option<Finding> {
    let available = condition(api, "Available");
    if available.status() != "False" || context.lasted(api, available) < GRACE_PERIOD {
        return None;
    }
    let backend = needs(api).0.into_keys().next();
    let why = backend
        .as_ref()
        .and_then(|backend| dead_backend(context, backend, None))
        .unwrap_or_default();
    let cause = format!(
        "Its API isn't available{}. Discovery is incomplete, and namespaces can't be deleted.",
        labelled(":", &why)
    );
    Some(
        Finding::failing(
            "apiservice",
            &cause,
            "Repair its server, or delete the APIService if it was left behind.",
        )
        .evidence(&general::describe(available))
        .see(backend)
        .for_cluster(),
    )
}

pub(super) fn definition(context: &Context<'_>, crd: &Value) -> Option<Finding> {
    let backend = needs(crd)
        .0
        .into_keys()
        .next()
        .filter(|_| context.age(crd) >= GRACE_PERIOD);
    let Some(why) = backend
        .as_ref()
        .and_then(|backend| dead_backend(context, backend, None))
    else {
        return general::bad_condition(context, crd);
    };
    Some(
        Finding::failing(
            "webhook",
            &format!("Its conversion webhook can't be called: {why}."),
            "Repair the webhook, or set the conversion strategy to None.",
        )
        .evidence("Objects can only be read in the version in which they are stored")
        .see(backend),
    )
}
