//! Authorizes the reads of the rules, which can't wait for a webhook.
//! A read that needs one is refused and noted, and the rules run again after [`Rights::complete`].

use crate::authz::AccessRequest;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::Resource;
use std::collections::BTreeMap;

/// How many questions to webhooks one run of the rules may raise.
const MAX_PENDING: usize = 16;

pub(super) struct Rights<'a> {
    state: &'a State,
    user: &'a UserInfo,
    /// The decisions about lists, and those of webhooks, by the key in the store.
    decided: BTreeMap<String, bool>,
    pending: BTreeMap<String, AccessRequest>,
}

impl<'a> Rights<'a> {
    pub(super) fn new(state: &'a State, user: &'a UserInfo) -> Self {
        Self {
            state,
            user,
            decided: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    /// Whether the user may read an object, or list them if `name` is empty.
    /// `None` until a webhook has decided.
    pub(super) fn may_read(&mut self, resource: &Resource, namespace: &str, name: &str) -> Option<bool> {
        let listed = if resource.namespaced { namespace } else { "" };
        Some(
            self.user.in_group("system:masters")
                || self.decide(resource, "", "")?
                || self.decide(resource, listed, "")?
                || (!name.is_empty() && self.decide(resource, namespace, name)?),
        )
    }

    fn decide(&mut self, resource: &Resource, namespace: &str, name: &str) -> Option<bool> {
        let key = resource.key(namespace, name);
        if let Some(known) = self.decided.get(&key) {
            return Some(*known);
        }
        let verb = if name.is_empty() { "list" } else { "get" };
        let mut access = AccessRequest::resource(
            verb,
            &resource.gvr.group,
            &resource.gvr.resource,
            "",
            namespace,
            name,
        );
        access.version.clone_from(&resource.gvr.version);
        let Ok(decision) =
            self.state
                .authorizers
                .decide(&self.state.authorizer, &access.attributes(self.user), &[])
        else {
            if self.pending.len() < MAX_PENDING {
                self.pending.insert(key, access);
            }
            return None;
        };
        if name.is_empty() {
            self.decided.insert(key, decision.allowed);
        }
        Some(decision.allowed)
    }

    /// Asks the webhooks. Returns whether there was anything to ask.
    pub(super) async fn complete(&mut self) -> bool {
        let had_questions = !self.pending.is_empty();
        while let Some((key, access)) = self.pending.pop_first() {
            let decision = self
                .state
                .authorizers
                .authorize(&self.state.authorizer, self.user, &access)
                .await;
            self.decided.insert(key, decision.allowed);
        }
        had_questions
    }
}
