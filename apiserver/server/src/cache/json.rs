//! The JSON of a cached object. Its forms for clients are cut from these bytes, without parsing them again.

use super::pool::Pool;
use super::scan::{Outline, Scanner};
use crate::ledger::Extent;
use bytes::Bytes;
use serde_json::{Map, Value};
use std::ops::Range;

/// Objects of this size are kept in one piece, so that they are sent without a copy.
pub(super) const LARGE_BYTES: usize = 32 << 10;
/// Smaller field sets aren't worth an entry in the pool.
const MIN_SHARED_BYTES: usize = 256;

/// Which parts of an object a client gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Form {
    pub omits_managed_fields: bool,
    /// Whether a Node or a Pod is reduced to what other nodes need of it.
    pub is_reduced: bool,
    /// The version of `PartialObjectMetadata`, if the client wants that in place of the object.
    pub metadata_version: Option<&'static str>,
}

pub(crate) const WITHOUT_MANAGED_FIELDS: Form = Form {
    omits_managed_fields: true,
    is_reduced: false,
    metadata_version: None,
};

/// What one pass over a stored object has found.
#[derive(Default)]
pub(super) struct Scanned<'a> {
    text: &'a [u8],
    /// The outlined parts of the object.
    pub value: Value,
    /// The text of `metadata.labels`.
    pub labels: &'a [u8],
    pub has_resource_version: bool,
    pub extent: Extent,
    metadata: Range<usize>,
    /// The member `managedFields`, from after the `{` or `,` before it.
    managed_fields: Option<Range<usize>>,
    field_sets: Vec<Range<usize>>,
}

impl<'a> Scanned<'a> {
    /// Returns `None` unless `text`, at whose start `scanner` is, is an object with metadata.
    pub(super) fn read(text: &'a [u8], mut scanner: Scanner<'a>, outline: &Outline) -> Option<Self> {
        let mut found = Self::default();
        let mut object = Map::new();
        scanner.members(|scanner, name, _| match name {
            "metadata" if found.metadata.is_empty() => {
                let metadata = found.read_metadata(scanner)?;
                object.insert(name.to_owned(), metadata.into());
                Some(())
            }
            "metadata" => None,
            _ => scanner.member(outline, name, &mut object),
        })?;
        found.text = &text[..scanner.position()];
        found.extent = Extent {
            bytes: found.text.len() as u64,
            items: scanner.seen,
        };
        found.value = object.into();
        (scanner.peek().is_none() && found.value["metadata"]["name"].is_string()).then_some(found)
    }

    fn read_metadata(&mut self, scanner: &mut Scanner<'a>) -> Option<Map<String, Value>> {
        let (start, mut metadata) = (scanner.position(), Map::new());
        scanner.members(|scanner, name, before| {
            match name {
                "name" | "namespace" => {
                    metadata.insert(name.to_owned(), scanner.value(&Outline::default())?);
                }
                "labels" => self.labels = scanner.skip()?,
                "managedFields" if scanner.peek()? == b'[' => {
                    let seen = scanner.seen;
                    scanner.items(|scanner| self.read_manager(scanner))?;
                    scanner.seen = seen;
                    self.managed_fields = Some(before..scanner.position());
                }
                _ => {
                    self.has_resource_version |= name == "resourceVersion";
                    scanner.skip()?;
                }
            }
            Some(())
        })?;
        self.metadata = start..scanner.position();
        Some(metadata)
    }

    fn read_manager(&mut self, scanner: &mut Scanner<'a>) -> Option<()> {
        if scanner.peek()? != b'{' {
            return scanner.skip().map(drop);
        }
        scanner.members(|scanner, name, _| {
            let length = scanner.skip()?.len();
            if name == "fieldsV1" && length >= MIN_SHARED_BYTES {
                self.field_sets
                    .push(scanner.position() - length..scanner.position());
            }
            Some(())
        })
    }
}

/// An object's text with its resourceVersion. All ranges are positions in the concatenation of `parts`.
#[derive(Debug)]
pub(super) struct Json {
    /// Slices of the object's own buffer, and between them the field sets that it shares with other objects.
    parts: Box<[Bytes]>,
    revision: i64,
    metadata: Range<usize>,
    /// The digits of the resourceVersion, which is the first member of the metadata.
    version: Range<usize>,
    /// The member `managedFields` with the comma before it. It is an empty range in the metadata if there is none.
    managed_fields: Range<usize>,
}

impl Json {
    pub(super) fn new(scanned: &Scanned<'_>, revision: i64, pool: &mut Pool) -> Self {
        const NAME: &str = "\"resourceVersion\":\"";
        let (text, inside) = (scanned.text, scanned.metadata.start + 1);
        let member = format!("{NAME}{revision}\",");
        let shared: &[_] = if text.len() < LARGE_BYTES {
            &scanned.field_sets
        } else {
            &[]
        };
        let shared_bytes: usize = shared.iter().map(ExactSizeIterator::len).sum();
        let mut own = Vec::with_capacity(text.len() + member.len() - shared_bytes);
        own.extend_from_slice(&text[..inside]);
        own.extend_from_slice(member.as_bytes());
        let (mut copied, mut cuts) = (inside, Vec::new());
        for set in shared {
            own.extend_from_slice(&text[copied..set.start]);
            cuts.push(own.len());
            copied = set.end;
        }
        own.extend_from_slice(&text[copied..]);
        let (own, mut parts, mut start) = (Bytes::from(own), Vec::with_capacity(2 * shared.len() + 1), 0);
        for (set, cut) in shared.iter().zip(cuts) {
            parts.extend([own.slice(start..cut), pool.field_set(&text[set.clone()])]);
            start = cut;
        }
        parts.push(own.slice(start..));
        let (added, version_end) = (member.len(), inside + member.len() - "\",".len());
        let managed_fields = scanned.managed_fields.as_ref();
        Self {
            parts: parts.into(),
            revision,
            metadata: scanned.metadata.start..scanned.metadata.end + added,
            version: inside + NAME.len()..version_end,
            managed_fields: managed_fields.map_or(version_end..version_end, |member| {
                member.start + added - 1..member.end + added
            }),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Passes the pieces of the object to `push`, with `revision` as its resourceVersion.
    pub(super) fn write(&self, form: Form, revision: i64, push: &mut impl FnMut(Bytes)) {
        let mut rest = 0..self.len();
        if let Some(version) = form.metadata_version {
            let head = format!(
                r#"{{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/{version}","metadata":"#
            );
            push(head.into());
            rest = self.metadata.clone();
        }
        if revision != self.revision {
            self.write_range(rest.start..self.version.start, push);
            push(revision.to_string().into());
            rest.start = self.version.end;
        }
        if form.omits_managed_fields && !self.managed_fields.is_empty() {
            self.write_range(rest.start..self.managed_fields.start, push);
            rest.start = self.managed_fields.end;
        }
        self.write_range(rest, push);
        if form.metadata_version.is_some() {
            push(Bytes::from_static(b"}"));
        }
    }

    fn write_range(&self, range: Range<usize>, push: &mut impl FnMut(Bytes)) {
        let mut offset = 0;
        for part in &self.parts {
            let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(offset).min(part.len()));
            if start < end {
                push(part.slice(start..end));
            }
            offset += part.len();
        }
    }

    /// Returns the pieces of [`Self::write`] as one. A single piece isn't copied.
    pub(super) fn joined(&self, form: Form, revision: i64) -> Bytes {
        let mut pieces = Vec::with_capacity(8);
        self.write(form, revision, &mut |piece| pieces.push(piece));
        match pieces.as_slice() {
            [only] => only.clone(),
            all => all.concat().into(),
        }
    }
}
