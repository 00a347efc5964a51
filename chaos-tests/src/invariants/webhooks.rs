//! What is stored has the patch that a webhook has made for it, and no webhook has denied it.
//!
//! Source: `docs/reference/access-authn-authz/extensible-admission-controllers` of Kubernetes.
//! The tenant creates nothing until every API server knows the webhooks, so this also holds for a
//! server that has just restarted.

use super::Change;
use super::Judged as _;
use crate::fields::name;
use crate::tenants::webhook_server::{CONTRABAND, STAMP};
use chaos_store::Violation;

const SECRETS: &str = "/registry/secrets/webhooks/";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| change.is_of(SECRETS)) {
        let Some(secret) = &change.after else { continue };
        let labels = &secret["metadata"]["labels"];
        change.require(
            labels[STAMP] == name(secret),
            "an object is stored with its webhook's patch",
        )?;
        change.require(
            labels[CONTRABAND].is_null(),
            "nothing is stored that a webhook denies",
        )?;
    }
    Ok(())
}
