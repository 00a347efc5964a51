//! The chain of authorizers, which are tried in order until one allows or denies.
//!
//! CEL expressions of policies use the chain too, and they can't wait for a webhook. So
//! [`Authorizers::decide`] takes the webhook results so far and returns the next webhook that is needed. The
//! caller calls that webhook, then runs `decide` again with the additional result.

use super::{AccessDecision, AccessRequest, Authorizer, WebhookAuthorizer};
use crate::user::UserInfo;
use apiserver_core::authorization::{AbacPolicy, Attributes, Decision, Rule, Subject};

/// One authorizer of the chain: a value of `--authorization-mode`, or a type in an
/// `AuthorizationConfiguration`.
pub(super) enum ChainEntry {
    Node,
    Rbac,
    Abac(AbacPolicy),
    AlwaysAllow,
    AlwaysDeny,
    Webhook(Box<WebhookAuthorizer>),
}

pub(crate) struct Authorizers {
    entries: Vec<ChainEntry>,
}

impl Default for Authorizers {
    fn default() -> Self {
        Self::new(vec![ChainEntry::Node, ChainEntry::Rbac])
    }
}

#[derive(Debug, Clone)]
pub(crate) struct WebhookDecision {
    pub decision: Decision,
    /// The error if the webhook call failed, otherwise empty.
    pub error: String,
}

impl Authorizers {
    pub(super) fn new(entries: Vec<ChainEntry>) -> Self {
        Self { entries }
    }

    /// Whether the chain needs neither the store nor a webhook, so that it can always decide.
    pub(crate) fn are_static(&self) -> bool {
        let is_static = |entry: &ChainEntry| {
            matches!(
                entry,
                ChainEntry::Abac(_) | ChainEntry::AlwaysAllow | ChainEntry::AlwaysDeny
            )
        };
        self.entries.iter().all(is_static)
    }

    pub(crate) fn has_webhook(&self) -> bool {
        self.entries
            .iter()
            .any(|entry| matches!(entry, ChainEntry::Webhook(_)))
    }

    /// Returns what the authorizers that have rules allow the user in a namespace.
    pub(crate) fn rules_for(&self, rules: &Authorizer, user: Subject<'_>, namespace: &str) -> Vec<Rule> {
        let for_entry = |entry: &ChainEntry| match entry {
            ChainEntry::Rbac => rules.rules_for(user, namespace),
            ChainEntry::Abac(policy) => policy.rules_for(user, namespace),
            ChainEntry::AlwaysAllow => vec![Rule::everything()],
            ChainEntry::Node | ChainEntry::AlwaysDeny | ChainEntry::Webhook(_) => Vec::new(),
        };
        self.entries.iter().flat_map(for_entry).collect()
    }

    /// Runs the chain without calling webhooks. `webhook_results` are the results of the webhooks
    /// called so far, in order.
    ///
    /// # Errors
    /// The webhook that must be called next.
    pub(crate) fn decide(
        &self,
        rules: &Authorizer,
        attributes: &Attributes<'_>,
        webhook_results: &[WebhookDecision],
    ) -> Result<AccessDecision, &WebhookAuthorizer> {
        let mut webhook_results = webhook_results.iter();
        let mut reasons = Vec::new();
        let mut errors = Vec::new();
        for entry in &self.entries {
            let earlier_errors = errors.len();
            let decision = match entry {
                ChainEntry::Node => rules.by_node(attributes),
                ChainEntry::Rbac => rules.by_rbac(attributes),
                ChainEntry::Abac(policy) => policy.authorize(attributes),
                ChainEntry::AlwaysAllow => Decision::Allow(String::new()),
                ChainEntry::AlwaysDeny => Decision::NoOpinion("Everything is forbidden.".to_owned()),
                ChainEntry::Webhook(webhook) => {
                    let result = webhook_results.next().ok_or(webhook.as_ref())?;
                    if !result.error.is_empty() {
                        errors.push(result.error.clone());
                    }
                    result.decision.clone()
                }
            };
            let (allowed, reason) = match decision {
                Decision::Allow(reason) => (true, reason),
                Decision::Deny(reason) => (false, reason),
                Decision::NoOpinion(reason) => {
                    reasons.push(reason);
                    continue;
                }
            };
            return Ok(AccessDecision {
                allowed,
                denied: !allowed,
                reason,
                // As upstream, a decision has only the error of the authorizer that makes it.
                error: errors[earlier_errors..].concat(),
            });
        }
        reasons.retain(|reason| !reason.is_empty());
        Ok(AccessDecision {
            reason: reasons.join(", "),
            error: errors.join(", "),
            ..AccessDecision::default()
        })
    }

    /// Runs the chain and calls webhooks as needed.
    pub(crate) async fn authorize(
        &self,
        rules: &Authorizer,
        user: &UserInfo,
        access: &AccessRequest,
    ) -> AccessDecision {
        let attributes = access.attributes(user);
        let mut webhook_results = Vec::new();
        loop {
            match self.decide(rules, &attributes, &webhook_results) {
                Ok(result) => return result,
                Err(webhook) => webhook_results.push(webhook.authorize(user, access).await),
            }
        }
    }
}
