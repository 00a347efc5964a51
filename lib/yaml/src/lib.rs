//! YAML by the rules of Kubernetes and etcd. Every request body and every file in YAML goes
//! through this crate.
//!
//! - Scalars have the types of YAML 1.1: `yes` is a boolean, `0644` is octal, `8e+09` is an integer.
//! - `<<` merges maps. If a key has two values, the later one wins, even if it comes from a merge.
//! - Only the first document is read. Byte order marks and UTF-16 are understood.
//! - The depth of a document and the size to which its aliases expand are limited.
//! - An error about a type names the line and the key, but not the value, which may be a secret.
//!
//! One rule differs from upstream. In a file's string fields, `no` and `0123` keep their literal text.
//! YAML 1.2 reads them that way, and existing files rely on it.
//!
//! Follows `sigs.k8s.io/yaml` and `go.yaml.in/yaml/v2` (Kubernetes 1.36).

mod deserializer;
mod document;
mod encoding;
mod error;
mod loader;
mod node;
mod scalar;
mod syntax;
#[cfg(test)]
mod tests;
mod writer;

pub use deserializer::Object;
pub use document::{from_slice, from_slice_strict, object_from_slice};
pub use encoding::decode;
pub use error::Error;
pub use node::{Content, Document, Map, Node};
pub use scalar::Scalar;
pub use writer::to_string;
