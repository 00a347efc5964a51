//! Builds the OpenAPI documents: v3 for each group version, and a single v2 document as JSON and protobuf.
//!
//! Built-in schemas come from `kubeschema` (merge keys, list types, kinds) and `k8s-openapi` (types and
//! descriptions); those of custom resources come from their CRDs. [`OpenApi`] builds each document on first
//! use, and caches only its compressed bytes, because the JSON trees are far larger.
//!
//! The hash of a v3 document is computed from its inputs, not its bytes, so the index is served without
//! building any document.
//!
//! Follows `k8s.io/kube-openapi` (builder, builder3, handler, handler3) as clients see it (1.36).

mod aggregated;
mod constraints;
mod definitions;
mod gnostic;
mod pages;
mod parameters;
mod rest;
mod v2;
mod v3;

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jsontree::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::discovery::{Catalog, CatalogVersion, Document};

pub use aggregated::part;
pub use v3::MEDIA_TYPES;

/// The content type of [`OpenApi::v2_protobuf`]. Clients also request `spec.v2@v1.0`, but Go can't parse a
/// content type with an `@` in a response (`kube-openapi/pkg/handler/handler.go`).
pub const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// A gzip-compressed OpenAPI document with its ETag.
#[derive(Debug, PartialEq, Eq)]
pub struct Compressed {
    /// The response body for clients that accept gzip.
    pub gzip: Vec<u8>,
    /// The ETag, in quotes.
    pub etag: String,
}

impl Compressed {
    fn new(bytes: &[u8]) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(6));
        // Writing into a vector cannot fail.
        let gzip = encoder
            .write_all(bytes)
            .and_then(|()| encoder.finish())
            .unwrap_or_default();
        let etag = format!("\"{}\"", hex::encode_upper(Sha256::digest(&gzip)));
        Self { gzip, etag }
    }

    /// Decompresses the document, for clients that don't accept gzip.
    pub fn plain(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.gzip.len() * 8);
        match GzDecoder::new(self.gzip.as_slice()).read_to_end(&mut bytes) {
            Ok(_) => bytes,
            Err(_) => Vec::new(),
        }
    }
}

/// What a v3 document describes.
#[derive(Debug)]
enum Subject {
    Version(CatalogVersion),
    Page(pages::Page),
}

/// A lazily built v3 document.
#[derive(Debug)]
struct Entry {
    subject: Subject,
    hash: String,
    document: OnceLock<Arc<Compressed>>,
}

/// The OpenAPI documents for one set of served resources. Call [`OpenApi::changed`] when that set changes.
#[derive(Debug)]
pub struct OpenApi {
    catalog: Catalog,
    /// The parts of the v2 document that come from aggregated API servers.
    parts: Vec<Arc<Value>>,
    /// The v3 documents, by their path below `/openapi/v3/`.
    entries: BTreeMap<String, Entry>,
    /// The last index, with which of its entries were proxied.
    v3_index: Mutex<Option<(Vec<bool>, Document)>>,
    v2: OnceLock<Arc<Compressed>>,
    v2_protobuf: OnceLock<Arc<Compressed>>,
}

impl OpenApi {
    pub fn new(catalog: Catalog) -> Self {
        let mut entries = BTreeMap::new();
        for group in &catalog.groups {
            for version in &group.versions {
                entries.insert(
                    path_of(&group.name, &version.version),
                    Entry {
                        subject: Subject::Version(version.clone()),
                        hash: hash_of(&group.name, version),
                        document: OnceLock::new(),
                    },
                );
            }
        }
        for page in pages::all(&catalog) {
            let path = page.path.clone();
            let entry = Entry {
                subject: Subject::Page(page),
                hash: hex::encode_upper(Sha256::digest(format!("{}\n{path}", env!("CARGO_PKG_VERSION")))),
                document: OnceLock::new(),
            };
            entries.insert(path, entry);
        }
        Self {
            catalog,
            parts: Vec::new(),
            entries,
            v3_index: Mutex::default(),
            v2: OnceLock::new(),
            v2_protobuf: OnceLock::new(),
        }
    }

    /// Returns the documents for a new catalog, reusing the v3 documents that are unchanged.
    pub fn changed(&self, catalog: Catalog) -> Self {
        let new = Self::new(catalog);
        for (path, entry) in &new.entries {
            if let Some(old) = self.entries.get(path)
                && old.hash == entry.hash
                && let Some(document) = old.document.get()
            {
                let _ = entry.document.set(document.clone());
            }
        }
        new
    }

    /// Adds the v2 documents of aggregated API servers, as extracted by [`part`].
    #[must_use]
    pub fn with_parts(self, parts: Vec<Arc<Value>>) -> Self {
        Self { parts, ..self }
    }

    /// Returns the index document for `GET /openapi/v3`.
    /// A URL that `is_proxied` gets no hash, because the aggregated server would redirect to its own.
    pub fn v3_index(&self, is_proxied: &dyn Fn(&str) -> bool) -> Document {
        let url = |path: &str| ["/openapi/v3/", path].concat();
        let proxied: Vec<_> = self.entries.keys().map(|path| is_proxied(&url(path))).collect();
        let mut last = self.v3_index.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, index)) = last.as_ref().filter(|(known, _)| *known == proxied) {
            return index.clone();
        }
        let paths: Map = self
            .entries
            .iter()
            .zip(&proxied)
            .map(|((path, entry), is_proxied)| {
                let mut url = url(path);
                if !is_proxied {
                    url.extend(["?hash=", &entry.hash]);
                }
                (path.clone(), json!({"serverRelativeURL": url}))
            })
            .collect();
        let index = Document::new(&json!({"paths": paths}));
        *last = Some((proxied, index.clone()));
        index
    }

    /// Returns the current hash of a v3 document. A request with a stale hash is redirected (301), and a
    /// response for the current hash may be cached forever (`Cache-Control: public, immutable`).
    pub fn v3_hash(&self, path: &str) -> Option<&str> {
        self.entries.get(path).map(|entry| entry.hash.as_str())
    }

    /// Returns the JSON document for `GET /openapi/v3/PATH`, where PATH is a key of the index.
    pub fn v3(&self, path: &str) -> Option<Arc<Compressed>> {
        let entry = self.entries.get(path)?;
        let document = entry.document.get_or_init(|| {
            let value = match &entry.subject {
                Subject::Version(version) => v3::document(version),
                Subject::Page(page) => page.document(),
            };
            Arc::new(Compressed::new(value.to_string().as_bytes()))
        });
        Some(document.clone())
    }

    fn v2_document(&self) -> Value {
        let mut document = v2::document(&self.catalog);
        for part in &self.parts {
            aggregated::merge(&mut document, part);
        }
        document
    }

    /// Returns the JSON document for `GET /openapi/v2`.
    pub fn v2(&self) -> Arc<Compressed> {
        let document = self.v2.get_or_init(|| {
            let value = self.v2_document();
            Arc::new(Compressed::new(value.to_string().as_bytes()))
        });
        document.clone()
    }

    /// Returns the document for `GET /openapi/v2` with the content type [`V2_PROTOBUF`].
    pub fn v2_protobuf(&self) -> Arc<Compressed> {
        let document = self.v2_protobuf.get_or_init(|| {
            let value = self.v2_document();
            Arc::new(Compressed::new(&gnostic::encode(&value)))
        });
        document.clone()
    }
}

/// Returns the URL path of a group version, such as `api/v1` or `apis/apps/v1`.
fn path_of(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("api/{version}")
    } else {
        format!("apis/{group}/{version}")
    }
}

fn hash_of(group: &str, version: &CatalogVersion) -> String {
    let mut hasher = Sha256::new();
    hasher.update(env!("CARGO_PKG_VERSION"));
    for resource in &version.resources {
        hasher.update(format!(
            "\n{group}/{}/{}",
            resource.gvr.version, resource.gvr.resource
        ));
        for sub in &resource.subresources {
            hasher.update(format!(",{}", sub.name));
        }
        if let Some(version) = &resource.defined_by {
            hasher.update(version.definition.spec_id());
        }
    }
    hex::encode_upper(hasher.finalize())
}

#[cfg(test)]
mod tests;
