//! Deletes issued, denied and failed CSRs after an hour, and pending or unissued ones after a day. Source:
//! `pkg/controller/certificates/cleaner/cleaner.go` (1.36).
//!
//! Upstream also deletes a CSR whose certificate has expired, but looks only once an hour. The hour after the
//! approval keeps that deadline too.

use super::status::is_issued;
use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;

const DECIDED_TTL: SignedDuration = SignedDuration::from_hours(1);
const PENDING_TTL: SignedDuration = SignedDuration::from_hours(24);

pub fn plan(request: &CertificateSigningRequest, now: Timestamp) -> Plan {
    let conditions = request
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref())
        .unwrap_or_default();
    let updated_at = |kind: &str| {
        let condition = conditions.iter().find(|condition| condition.type_ == kind)?;
        condition.last_update_time.as_ref().map(|time| time.0)
    };
    let decided = updated_at("Denied")
        .or_else(|| updated_at("Failed"))
        .or_else(|| updated_at("Approved").filter(|_| is_issued(request)));
    let (since, keep) = match (decided, updated_at("Approved")) {
        (Some(at), _) => (at, DECIDED_TTL),
        (None, Some(at)) => (at, PENDING_TTL),
        (None, None) if conditions.is_empty() => (request.metadata.created_at(), PENDING_TTL),
        // Another controller has added a condition of its own.
        (None, None) => return Plan::nothing(),
    };
    match time_left(keep - now.duration_since(since)) {
        Some(left) => Plan::wait(left),
        // Delete only this version, because the CSR may have been decided in the meantime.
        None => vec![Action::delete_seen(request)].into(),
    }
}

pub struct CsrCleanerController {
    requests: Cache<CertificateSigningRequest>,
}

impl CsrCleanerController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            requests: informers.cache(),
        }
    }
}

impl Controller for CsrCleanerController {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-cleaner-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.requests);
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        self.requests
            .get(key)
            .map(|request| plan(&request, context.now))
            .unwrap_or_default()
    }
}
