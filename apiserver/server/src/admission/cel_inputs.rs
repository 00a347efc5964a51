//! Provides the `authorizer` and `params` variables to the CEL expressions of admission.

use super::conversions::Conversions;
use crate::authz::{
    AccessDecision, AccessRequest, WebhookAuthorizer, WebhookDecision, field_equals, field_requirements,
    label_requirements,
};
use crate::cache::Filter;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::admission::policy::{ParamRef, Params, ParamsError};
use apiserver_core::{GroupVersionKind, Resource};
use jsontree::Value;
use kubecel::{Authorizer, Check, Decision};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The CEL variable `authorizer`. It checks permissions of the request's user or of a service account.
///
/// An expression can't wait for an authorization webhook. So the check is recorded,
/// [`DeferredAuthorizer::complete`] calls the webhook, and the expressions are evaluated again.
pub(super) struct DeferredAuthorizer<'a> {
    state: &'a State,
    user: &'a UserInfo,
    webhook_results: Mutex<BTreeMap<String, Vec<WebhookDecision>>>,
    pending: Mutex<Vec<(UserInfo, AccessRequest)>>,
}

impl<'a> DeferredAuthorizer<'a> {
    pub(super) fn new(state: &'a State, user: &'a UserInfo) -> Self {
        Self {
            state,
            user,
            webhook_results: Mutex::default(),
            pending: Mutex::default(),
        }
    }

    /// Calls the webhooks that the last evaluation needed. Returns false if it needed none.
    pub(super) async fn complete(&self) -> bool {
        let pending = std::mem::take(&mut *self.pending.lock());
        for (user, access) in &pending {
            if let Err(webhook) = self.decide(user, access) {
                let result = webhook.authorize(user, access).await;
                let mut webhook_results = self.webhook_results.lock();
                webhook_results.entry(key(user, access)).or_default().push(result);
            }
        }
        !pending.is_empty()
    }

    /// Whether the request's user has this access. Returns false while a webhook's decision is pending.
    pub(super) fn allows(&self, access: AccessRequest) -> bool {
        self.try_authorize(self.user, access)
            .is_some_and(|result| result.allowed)
    }

    /// Authorizes the access. If that needs a webhook call, records the call as pending and returns `None`.
    fn try_authorize(&self, user: &UserInfo, access: AccessRequest) -> Option<AccessDecision> {
        if let Ok(result) = self.decide(user, &access) {
            return Some(result);
        }
        let mut pending = self.pending.lock();
        pending.push((user.clone(), access));
        None
    }

    fn decide(
        &self,
        user: &UserInfo,
        access: &AccessRequest,
    ) -> Result<AccessDecision, &'a WebhookAuthorizer> {
        let webhook_results = self.webhook_results.lock().get(&key(user, access)).cloned();
        let webhook_results = webhook_results.unwrap_or_default();
        let state = self.state;
        state
            .authorizers
            .decide(&state.authorizer, &access.attributes(user), &webhook_results)
    }
}

fn key(user: &UserInfo, access: &AccessRequest) -> String {
    format!("{user:?} {access:?}")
}

impl Authorizer for DeferredAuthorizer<'_> {
    fn authorize(&self, check: &Check<'_>) -> Decision {
        let account = check.service_account.as_ref().map(|(namespace, name)| UserInfo {
            username: format!("system:serviceaccount:{namespace}:{name}"),
            groups: vec![
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{namespace}"),
                "system:authenticated".to_owned(),
            ],
            ..UserInfo::default()
        });
        let user = account.as_ref().unwrap_or(self.user);
        if user.in_group("system:masters") {
            return Decision {
                allowed: true,
                ..Decision::default()
            };
        }
        // An invalid selector is dropped, which can only make the requested access broader.
        let access = AccessRequest {
            verb: check.verb.clone(),
            path: check.path.clone(),
            group: check.group.clone(),
            version: String::new(),
            resource: check.resource.clone(),
            subresource: check.subresource.clone(),
            namespace: check.namespace.clone(),
            name: check.name.clone(),
            field_equals: field_equals(&check.field_selector),
            field_selector: field_requirements(&check.field_selector),
            label_selector: label_requirements(&check.label_selector),
        };
        match self.try_authorize(user, access) {
            Some(result) => Decision {
                allowed: result.allowed,
                reason: result.reason,
                error: Some(result.error).filter(|error| !error.is_empty()),
            },
            None => Decision {
                error: Some("a webhook call is still pending".to_owned()),
                ..Decision::default()
            },
        }
    }
}

/// Looks up the parameter objects of policies in the watch caches.
pub(super) struct Parameters<'a> {
    state: &'a State,
    conversions: &'a Conversions,
}

impl<'a> Parameters<'a> {
    /// Starts the caches for the parameter kinds and waits until they are filled.
    pub(super) async fn load(
        state: &'a State,
        conversions: &'a Conversions,
        kinds: Vec<&GroupVersionKind>,
    ) -> Self {
        for kind in kinds {
            let resource = state.registry().by_kind(kind).cloned();
            if let Some(resource) = resource {
                let cache = state.cache_of(&resource);
                if let Err(error) = state.caches.serving(&cache).await {
                    log_limit::warn!(%error, kind = %kind.kind, "failed to load the parameters of an admission policy");
                }
            }
        }
        Self { state, conversions }
    }

    /// Converts a cached object to the API version that the policy names.
    fn in_version(&self, resource: &Resource, object: Arc<Value>) -> Result<Arc<Value>, ParamsError> {
        if !resource.needs_conversion() {
            return Ok(object);
        }
        let converted = self.conversions.find(resource, &object, &resource.gvk());
        converted.map(Arc::new).map_err(ParamsError::Conversion)
    }
}

impl Params for Parameters<'_> {
    fn find(
        &self,
        kind: &GroupVersionKind,
        reference: &ParamRef,
        namespace: &str,
    ) -> Result<Vec<Arc<Value>>, ParamsError> {
        let registry = self.state.registry();
        let resource = registry.by_kind(kind).ok_or_else(|| ParamsError::UnknownKind {
            api_version: kind.api_version(),
            kind: kind.kind.clone(),
        })?;
        let namespace = match (resource.namespaced, reference.namespace.as_str()) {
            (false, "") => "",
            (false, _) => {
                return Err(ParamsError::ClusterScopedKind);
            }
            (true, "") if namespace.is_empty() => {
                return Err(ParamsError::ClusterScopedRequest);
            }
            (true, "") => namespace,
            (true, given) => given,
        };
        let cache = self.state.cache_of(resource);
        // Until the watch cache has completed its initial list, it can't tell which parameter objects exist.
        if cache.revision() == 0 {
            return Err(ParamsError::NotSynced {
                kind: kind.kind.clone(),
            });
        }
        if !reference.name.is_empty() {
            let key = resource.key(namespace, &reference.name);
            let found = key.strip_prefix(&cache.prefix).and_then(|key| cache.get(key));
            return found
                .map(|entry| self.in_version(resource, entry.shared()))
                .into_iter()
                .collect();
        }
        let filter = Filter::for_object(namespace, "");
        let all = cache.list(&filter).0;
        let objects = all.iter().map(|entry| entry.shared());
        objects
            .filter(|object| {
                reference
                    .selector
                    .as_ref()
                    .is_some_and(|selector| selector.matches(object))
            })
            .map(|object| self.in_version(resource, object))
            .collect()
    }
}
