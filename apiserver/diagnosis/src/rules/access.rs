//! Clients that lack a permission or a certificate.

use crate::context::{Context, GRACE_PERIOD, condition, holds};
use crate::finding::Finding;
use crate::report::Reference;
use crate::source::Attempt;
use crate::words::count;
use jsontree::Value;
use kubeview::View;
use kubeview::certificates_v1::CertificateSigningRequest;

/// Programs try once or twice to find out what they may do.
const REPEATS: u64 = 3;

pub(super) fn denials(context: &Context<'_>, account: &Value) -> Option<Finding> {
    let mut denials = context.source.failures(&Reference::to(account), Attempt::Request);
    denials.retain(|series| series.count >= REPEATS);
    let cause = format!(
        "Its requests are forbidden: it may not {}.",
        denials.first()?.what
    );
    let remedy = "If it needs this, bind a role that allows it. Check the role's apiGroups, resources and verbs, and the \
                  namespaces of the binding and its subject.";
    Some(
        Finding::warning("forbidden", &cause, remedy).all_evidence(
            denials
                .iter()
                .map(|series| format!("{} to {}", count(series.count, "attempt"), series.what)),
        ),
    )
}

pub(super) fn signing_request(context: &Context<'_>, request: &Value) -> Option<Finding> {
    const RULE: &str = "signing-request";
    let view = CertificateSigningRequest::new(request);
    // A denial is somebody's decision.
    if !view.status().certificate().is_empty()
        || holds(request, "Denied")
        || context.unchanged_for(request) < GRACE_PERIOD
    {
        return None;
    }
    let finding = if holds(request, "Failed") {
        Finding::warning(
            RULE,
            "Its signer has refused it.",
            "Correct the request, and create it again.",
        )
        .evidence(condition(request, "Failed").message())
    } else if holds(request, "Approved") {
        Finding::warning(
            RULE,
            "It is approved, but nobody signs it.",
            "Correct signerName, or start that signer.",
        )
    } else {
        Finding::warning(
            RULE,
            "It waits for approval.",
            "Check who asks for what, then use `kubectl certificate approve` or `deny`.",
        )
        .evidence(&context.reported(request, &["NotAutoApproved"]))
    };
    Some(finding.evidence(&format!(
        "{} asks the signer {}",
        view.spec().username(),
        view.spec().signer_name()
    )))
}
