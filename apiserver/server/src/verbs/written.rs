//! The object that a write returns.

use super::get::is_plain;
use crate::cache::with_resource_version;
use crate::call::{Call, object_response};
use crate::http::{Encoding, Response, bytes_response};
use crate::objects::set_resource_version;
use apiserver_core::{ApiError, Resource};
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
    pub stored: Vec<u8>,
    tree: Option<Value>,
}

impl Pending {
    /// `stored` is the serialization of `object` for the store.
    pub(super) fn new(resource: &Resource, object: Value, stored: Vec<u8>) -> Self {
        let needs_tree = resource.needs_conversion() || crate::services::is_service(resource);
        Self {
            stored,
            tree: needs_tree.then_some(object),
        }
    }

    /// The tree of a Service, or of an object that is stored in another version.
    pub(super) fn tree(&self) -> Option<&Value> {
        self.tree.as_ref()
    }

    pub(super) fn written(self, revision: i64) -> Written {
        match self.tree {
            Some(mut tree) => {
                set_resource_version(&mut tree, revision);
                Written::Tree(tree)
            }
            None => Written::Json(with_resource_version(self.stored, revision)),
        }
    }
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
            Self::Json(json) if is_plain(call, resource) => {
                Ok(bytes_response(code, Encoding::Json.media_type(), json))
            }
            other => object_response(call, resource, code.as_u16(), &other.into_tree()?),
        }
    }
}
