//! Rejects new external IPs of Services, with which a user could intercept traffic to any address.
//! Follows `plugin/pkg/admission/network/denyserviceexternalips`.

use super::{Context, Outcome, Request};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::Service;

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, _: &mut Context<'_>) -> Outcome {
    let Some(service) = object.filter(|_| request.is("", "services")) else {
        return Ok(());
    };
    let old = request.old.map(Service::new).unwrap_or_default().spec();
    let mut wanted = Service::new(service).spec().external_ips().iter();
    if wanted.all(|address| old.external_ips().contains(address)) {
        return Ok(());
    }
    Err(request.forbidden("Use of external IPs is denied by admission control"))
}
