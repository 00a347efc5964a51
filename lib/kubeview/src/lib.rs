//! Typed views of built-in Kubernetes objects. `build.rs` generates them from the schema of `kubeschema`.
//!
//! A view borrows a JSON tree and has a method for each field, so a misspelt field doesn't
//! compile. It is one pointer wide: nothing is decoded or copied, and patches, apply and the
//! store keep working on the same tree.
//!
//! | field in Go | the method returns |
//! |---|---|
//! | `string`, `[]byte` (in base64), an integer, `bool` | `&str`, `i64` or `bool`; the zero value if it is absent |
//! | a pointer to one of these | an `Option` |
//! | a struct, or a pointer to one | its view. An absent struct reads as empty; [`View::is_set`] tells them apart |
//! | a slice or a map | a [`List`] or a [`Map`] |
//! | a time | `Option<&str>` |
//! | a quantity, an integer or string, raw JSON | `Option<&Value>` |
//!
//! `null` reads as absent. A value of the wrong type reads as the zero value; the API server
//! rejects it earlier.
//!
//! An [`Edit`] has the same methods. Those of scalars return a [`Slot`], which takes only values of the
//! field's type. The slots of maps and raw JSON take unchecked JSON. So do [`Edit::set`] and [`Items::set`],
//! which replace a whole struct and a whole list of structs.
//!
//! Each field also has a [`Field`] constant, which identifies it in calls of generic functions.
//!
//! ```
//! use kubeview::View;
//! use kubeview::core_v1::Pod;
//!
//! let mut tree = jsontree::json!({"spec": {"containers": [{"name": "web"}]}});
//! for mut container in Pod::edit(&mut tree).spec().containers() {
//!     container.image().set_default("nginx");
//! }
//! let spec = Pod::new(&tree).spec();
//! assert!(spec.containers().iter().all(|container| container.image() == "nginx"));
//! assert_eq!(spec.security_context().run_as_user(), None);
//! ```

mod collections;
mod conditions;
mod pods;
#[cfg(test)]
mod tests;
mod view;

pub use collections::{Iter, List, Map};
pub use generated::*;
pub use view::{Edit, Field, Fits, IntOrString, Items, Read, Slot, View};

use jsontree::Value;
use view::{child, view};

/// Any object, of which only `apiVersion`, `kind` and `metadata` are read.
pub type Object<'a> = meta_v1::PartialObjectMetadata<'a>;

#[allow(clippy::all, reason = "the names are those of the API")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/views.rs"));
}
