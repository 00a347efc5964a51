//! Converts the objects of an admission request to the API version that a rule or a parameter names.
//!
//! A CRD may have a conversion webhook, and CEL expressions can't wait for it. So the needed conversions are
//! recorded, [`Conversions::complete`] calls the webhook, and the expressions are evaluated again. No object
//! is converted twice for one request.

use crate::state::State;
use apiserver_core::{ApiError, GroupVersionKind, Resource, conversion};
use jsontree::Value;
use parking_lot::Mutex;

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
    /// Returns `object` converted to `kind`. If that needs a webhook call, records the call as pending.
    ///
    /// # Errors
    /// When the webhook has failed or hasn't been called yet.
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
        let mut pending = self.pending.lock();
        pending.push(Pending {
            resource: resource.clone(),
            object: object.clone(),
            kind: kind.clone(),
        });
        Err(ApiError::internal("a webhook call is still pending"))
    }

    fn cached(&self, object: &Value, kind: &GroupVersionKind) -> Option<Result<Value, ApiError>> {
        let cached = self.cached.lock();
        let found = cached
            .iter()
            .find(|cached| cached.kind == *kind && cached.object == *object);
        found.map(|cached| cached.converted.clone())
    }

    /// Calls the webhooks for all pending conversions. Returns false if none was pending.
    pub(super) async fn complete(&self, state: &State) -> bool {
        let pending = std::mem::take(&mut *self.pending.lock());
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
            let result = crate::objects::to_version(state, vec![object.clone()], &resource, &kind).await;
            let converted = result.and_then(|objects| {
                let object = objects.into_iter().next();
                object.ok_or_else(|| ApiError::internal(format!("conversion to {kind} returned no object")))
            });
            let mut cached = self.cached.lock();
            cached.push(Converted {
                object,
                kind,
                converted,
            });
        }
        any
    }

    /// Like [`Conversions::find`], but waits for the webhook.
    ///
    /// # Errors
    /// When the webhook fails.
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
