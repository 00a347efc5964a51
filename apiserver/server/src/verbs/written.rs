//! The object that a write returns.

use super::get::{is_plain, json_response};
use crate::cache::{stored_bytes, with_resource_version};
use crate::call::{Call, object_response};
use crate::http::Response;
use crate::objects::{set_resource_version, to_served_version};
use crate::state::State;
use crate::store::{Guard, Put, StoreError, term_first};
use apiserver_core::{ApiError, Resource, apply};
use bytes::Bytes;
use http::StatusCode;
use jsontree::Value;

/// An object in the version of the request.
///
/// A tree takes several times the memory of its JSON. Hundreds of writes may wait for the store, and their
/// trees wouldn't fit into the processor's cache. So a write drops its tree before it waits, if the stored
/// bytes can replace it.
#[derive(Debug)]
pub(crate) enum Written {
    Tree(Value),
    Json(Bytes),
}

/// What a write keeps of an object while it waits for the store.
pub(super) struct Pending {
    stored: Vec<u8>,
    tree: Option<Value>,
    /// Whether `managedFields` must be stored. An apply depends on them.
    needs_owners: bool,
}

impl Pending {
    /// `stored` is the serialization of `object` for the store.
    pub(super) fn new(resource: &Resource, mut object: Value, stored: Vec<u8>, needs_owners: bool) -> Self {
        let needs_tree = add_defaults(&mut object, resource)
            || resource.needs_conversion()
            || crate::services::is_service(resource);
        Self {
            stored,
            tree: needs_tree.then_some(object),
            needs_owners,
        }
    }

    /// Writes the object. As upstream, one that is too large for the store is tried without `managedFields`.
    pub(super) async fn put(
        &mut self,
        state: &State,
        key: &str,
        guard: Guard<'_>,
        lease: i64,
    ) -> Result<Put, StoreError> {
        loop {
            match state.store.put(key, &self.stored, guard, lease).await {
                Err(StoreError::TooLarge(_)) if !self.needs_owners && self.drop_owners() => {}
                outcome => return outcome,
            }
        }
    }

    /// Removes `managedFields`. Returns whether there were any.
    fn drop_owners(&mut self) -> bool {
        let mut stored = jsontree::parse_lazily(&self.stored).unwrap_or_default();
        if apply::take_managed_fields(&mut stored).is_none() {
            return false;
        }
        self.stored = term_first(&stored).unwrap_or_else(|| stored_bytes(&stored));
        if let Some(tree) = &mut self.tree {
            apply::take_managed_fields(tree);
        }
        true
    }

    /// The tree of an object that a read wouldn't return as it is stored, or of a Service.
    pub(super) fn tree(&self) -> Option<&Value> {
        self.tree.as_ref()
    }

    /// Returns the object as a read would. The storage version of a custom resource may have other fields and
    /// defaults. If its webhook fails now, the write has still succeeded, and returns what was sent.
    pub(super) async fn written(self, state: &State, resource: &Resource, revision: i64) -> Written {
        let Some(mut tree) = self.tree else {
            return Written::Json(with_resource_version(self.stored, revision));
        };
        if let Some(version) = &resource.defined_by
            && resource.needs_conversion()
            && !version.converts_in_name_only()
            && let Ok(stored) = jsontree::parse(&self.stored)
            && let Ok(read) = Box::pin(to_served_version(state, stored, resource)).await
        {
            tree = read;
        }
        set_resource_version(&mut tree, revision);
        Written::Tree(tree)
    }
}

/// Adds the defaults that a read of a custom resource would add. Returns whether there were any.
pub(super) fn add_defaults(object: &mut Value, resource: &Resource) -> bool {
    let version = resource.defined_by.as_ref();
    version.is_some_and(|version| version.add_defaults(object))
}

impl Written {
    pub(crate) fn into_tree(self) -> Result<Value, ApiError> {
        match self {
            Self::Tree(tree) => Ok(tree),
            Self::Json(json) => jsontree::parse_lazily(&json)
                .map_err(|error| ApiError::internal(format!("failed to decode the written object: {error}"))),
        }
    }

    pub(super) fn respond(
        self,
        call: &Call,
        resource: &Resource,
        code: StatusCode,
    ) -> Result<Response, ApiError> {
        match self {
            Self::Json(json) if is_plain(call, resource) => Ok(json_response(call, resource, code, &json)),
            other => object_response(call, resource, code.as_u16(), &other.into_tree()?),
        }
    }
}
