//! The strategy of CertificateSigningRequests (`pkg/registry/certificates/certificates/strategy.go`).

use std::collections::BTreeMap;

use jsontree::Value;
use kubeview::certificates_v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestSpec as CsrSpec,
    CertificateSigningRequestStatus as CsrStatus,
};
use kubeview::{Edit, View};

use super::hooks::reset;

/// Clears the requester's identity in a new CSR, so that it can't be forged.
/// The server then fills in `username`, `uid`, `groups` and `extra` from the authenticated user.
pub(super) fn prepare_create(csr: &mut Value) {
    for field in [CsrSpec::USERNAME, CsrSpec::UID, CsrSpec::GROUPS, CsrSpec::EXTRA] {
        Csr::edit(csr).spec().remove(field);
    }
}

/// Keeps only the changes of the conditions, and for `status` also that of the certificate.
pub(super) fn prepare_subresource(subresource: &str, new: &mut Value, old: &Value) {
    let wanted = reset(new, old);
    let mut csr = Csr::edit(new);
    let wanted = Csr::new(&wanted).status();
    csr.status().copy_from(wanted, CsrStatus::CONDITIONS);
    if subresource == "status" {
        csr.status().copy_from(wanted, CsrStatus::CERTIFICATE);
        keep_decisions(csr.status(), Csr::new(old).status());
    }
}

/// Restores the `Approved` and `Denied` conditions, so that a signer can't edit them.
/// Validation rejects adding or removing them.
fn keep_decisions(mut new: Edit<'_, CsrStatus<'static>>, old: CsrStatus<'_>) {
    for kind in ["Approved", "Denied"] {
        let stored = old
            .conditions()
            .iter()
            .filter(|condition| condition.type_() == kind);
        let sent = new
            .conditions()
            .filter(|condition| condition.view().type_() == kind);
        for (mut sent, stored) in sent.zip(stored.filter_map(|stored| stored.raw()?.as_object())) {
            sent.ensure().clone_from(stored);
        }
    }
}

/// Sets the missing times of conditions (`populateConditionTimestamps`).
pub(super) fn set_condition_times(new: &mut Value, old: Option<&Value>, now: &str) {
    let old = old.map(Csr::new).unwrap_or_default().status();
    let mut csr = Csr::edit(new);
    // An update that leaves the conditions alone must stay a no-op, even if stored conditions
    // lack their times.
    if csr.view().status().conditions().as_slice() == old.conditions().as_slice() {
        return;
    }
    let known = old.conditions().iter();
    let known: BTreeMap<_, _> = known
        .filter_map(|known| Some(((known.type_(), known.status()), known.last_transition_time()?)))
        .collect();
    for mut condition in csr.status().conditions() {
        let since = known.get(&(condition.view().type_(), condition.view().status()));
        let since = since.map_or(now, |since| since).to_owned();
        condition.last_update_time().set_default(now);
        condition.last_transition_time().set_default(since);
    }
}
