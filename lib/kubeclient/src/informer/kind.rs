//! The only part of an informer that depends on the type of its objects.
//! The rest is compiled once for all kinds.

use crate::adapter::Decoder;
use kube::core::ObjectMeta;
use std::any::Any;
use std::sync::Arc;

/// A stored object. The typed handles of a store ensure that all its objects have one type.
pub(super) type Object = Arc<dyn Any + Send + Sync>;

const ONE_TYPE: &str = "a store holds only objects of its own type";

pub(super) fn typed<K: Send + Sync + 'static>(object: Object) -> Arc<K> {
    object.downcast().expect(ONE_TYPE)
}

pub(super) fn typed_ref<K: 'static>(object: &Object) -> &K {
    object.downcast_ref().expect(ONE_TYPE)
}

/// A decoded object. It is converted only if the store needs it.
pub(super) trait Received {
    fn meta(&self) -> &ObjectMeta;
    fn convert(self: Box<Self>) -> Object;
}

/// Wraps an object that is stored without a conversion.
pub(super) fn unconverted<K: kube::Resource + Send + Sync + 'static>(object: K) -> Box<dyn Received> {
    Box::new(Decoded::<K, K> {
        object,
        convert: &std::convert::identity,
    })
}

struct Decoded<'a, R, K> {
    object: R,
    convert: &'a (dyn Fn(R) -> K + Send + Sync),
}

impl<R: kube::Resource, K: Send + Sync + 'static> Received for Decoded<'_, R, K> {
    fn meta(&self) -> &ObjectMeta {
        self.object.meta()
    }

    fn convert(mut self: Box<Self>) -> Object {
        self.object.meta_mut().managed_fields = None;
        Arc::new((self.convert)(self.object))
    }
}

pub(super) trait Kind: Send + Sync {
    fn decode(&self, json: &str) -> serde_json::Result<Box<dyn Received + '_>>;
}

/// A kind that is received as `R` and stored as `K`.
pub(super) struct Converting<R, K> {
    pub(super) decoder: Decoder,
    pub(super) from_json: fn(&str) -> serde_json::Result<R>,
    pub(super) convert: Box<dyn Fn(R) -> K + Send + Sync>,
}

impl<R: kube::Resource, K: Send + Sync + 'static> Kind for Converting<R, K> {
    fn decode(&self, json: &str) -> serde_json::Result<Box<dyn Received + '_>> {
        Ok(Box::new(Decoded {
            object: self.decoder.decode(json, self.from_json)?,
            convert: &*self.convert,
        }))
    }
}
