//! The objects of a request in other versions, for rules and parameters that name one.
//!
//! The definition of a custom resource may have a webhook that converts its objects, and expressions can't wait for it.
//! What they need is noted, [`Conversions::complete`] asks the webhook, and the expressions are evaluated again. Nothing is
//! converted twice for one request.

use crate::state::State;
use apiserver_core::{ApiError, GroupVersionKind, Resource, conversion};
use serde_json::Value;
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub(super) struct Conversions {
    cached: Mutex<Vec<Converted>>,
    pending: Mutex<Vec<Pending>>,
}

struct Converted {
    object: Value,
    kind: GroupVersionKind,
    converted: Result<Value, ApiError>,
}

struct Pending {
    resource: Resource,
    object: Value,
    kind: GroupVersionKind,
}

impl Conversions {
    /// An object of `resource` as `kind`.
    ///
    /// # Errors
    /// The webhook has failed, or has to be asked first.
    pub(super) fn find(
        &self,
        resource: &Resource,
        object: &Value,
        kind: &GroupVersionKind,
    ) -> Result<Value, ApiError> {
        if !resource.has_conversion_webhook() {
            let mut object = object.clone();
            conversion::convert(&mut object, kind);
            return Ok(object);
        }
        if let Some(cached) = self.cached(object, kind) {
            return cached;
        }
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        pending.push(Pending {
            resource: resource.clone(),
            object: object.clone(),
            kind: kind.clone(),
        });
        Err(ApiError::internal("a webhook has to be asked"))
    }

    fn cached(&self, object: &Value, kind: &GroupVersionKind) -> Option<Result<Value, ApiError>> {
        let cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let found = cached
            .iter()
            .find(|cached| cached.kind == *kind && cached.object == *object);
        found.map(|cached| cached.converted.clone())
    }

    /// Asks webhooks for what was missing; false if nothing was.
    pub(super) async fn complete(&self, state: &State) -> bool {
        let pending = std::mem::take(&mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner));
        let any = !pending.is_empty();
        for Pending {
            resource,
            object,
            kind,
        } in pending
        {
            if self.cached(&object, &kind).is_some() {
                continue;
            }
            let result = crate::custom::to_version(state, vec![object.clone()], &resource, &kind).await;
            let converted = result.and_then(|objects| {
                let object = objects.into_iter().next();
                object.ok_or_else(|| ApiError::internal(format!("conversion to {kind} gave no object")))
            });
            let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
            cached.push(Converted {
                object,
                kind,
                converted,
            });
        }
        any
    }

    /// As [`Conversions::find`], for those who can wait.
    ///
    /// # Errors
    /// The webhook has failed.
    pub(super) async fn convert(
        &self,
        state: &State,
        resource: &Resource,
        object: &Value,
        kind: &GroupVersionKind,
    ) -> Result<Value, ApiError> {
        loop {
            let found = self.find(resource, object, kind);
            if !self.complete(state).await {
                return found;
            }
        }
    }
}
