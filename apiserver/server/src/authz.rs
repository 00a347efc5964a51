//! The configured authorizers, by default Node and RBAC.
//!
//! The rules are indexed from the watch caches, so an authorization check never reads the store.

mod access_request;
mod chain;
mod configuration;
mod index;
mod webhook;

pub(crate) use access_request::{AccessDecision, AccessRequest, field_requirements, label_requirements};
use apiserver_core::field_selector;
use chain::ChainEntry;
pub(crate) use chain::{Authorizers, WebhookDecision};
pub use configuration::AuthorizerConfig;
pub(crate) use index::{Authorizer, INDEXED};
pub use webhook::AuthorizationWebhookConfig;
pub(crate) use webhook::WebhookAuthorizer;

/// Returns the equality requirements of a field selector.
pub(crate) fn field_equals(text: &str) -> Vec<(String, String)> {
    let selector = field_selector::parse(text).unwrap_or_default();
    selector
        .requirements
        .into_iter()
        .filter(|requirement| !requirement.negated)
        .map(|requirement| (requirement.field, requirement.value))
        .collect()
}
