//! The JSON of a cached object. Its forms for clients are cut from these bytes, without parsing them again.

use super::pool::Pool;
use apiserver_core::admission::TOKEN_VOLUME_PREFIX;
use bytes::Bytes;
use jsontree::{Map, Outline, Value};
use kubeschema::protobuf::GAP;
use kubeview::{Object, View};
use std::ops::Range;

/// Objects of this size are kept in one piece, so that they are sent without a copy.
pub(super) const LARGE_BYTES: usize = 32 << 10;
/// Smaller pieces aren't worth an entry in the pool.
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

/// An object's text with its resourceVersion. All ranges are positions in the concatenation of `parts`.
#[derive(Debug)]
pub(super) struct Json {
    /// Slices of the object's own buffer, and between them the pieces that it shares with other objects.
    pub parts: Box<[Bytes]>,
    revision: i64,
    metadata: Range<usize>,
    /// The digits of the resourceVersion, which is the first member of the metadata.
    version: Range<usize>,
    /// The member `managedFields` with the comma before it.
    /// It is an empty range in the metadata if there is none.
    managed_fields: Range<usize>,
    /// Empty if there is none.
    spec: Range<usize>,
    pub outline: Outline,
}

impl Json {
    /// Returns `None` unless `object` is an unedited compact text, with metadata and without a
    /// resourceVersion.
    pub(super) fn new(object: &Value, revision: i64, pool: &mut Pool) -> Option<Self> {
        const NAME: &str = "\"resourceVersion\":\"";
        let text = object.as_object()?.text()?.as_bytes();
        let fields = object["metadata"].as_object()?;
        let metadata = fields
            .span()
            .filter(|_| !fields.contains_key("resourceVersion"))?;
        let inside = metadata.start + 1;
        let member = format!("{NAME}{revision}\",");
        let shared = if text.len() < LARGE_BYTES {
            common_pieces(object, metadata.end)
        } else {
            Vec::new()
        };
        let shared_bytes: usize = shared.iter().map(ExactSizeIterator::len).sum();
        let mut own = Vec::with_capacity(text.len() + member.len() - shared_bytes);
        own.extend_from_slice(&text[..inside]);
        own.extend_from_slice(member.as_bytes());
        let mut copied = inside;
        let mut cuts = Vec::new();
        for piece in &shared {
            own.extend_from_slice(&text[copied..piece.start]);
            cuts.push(own.len());
            copied = piece.end;
        }
        own.extend_from_slice(&text[copied..]);
        let own = Bytes::from(own);
        let mut parts = Vec::with_capacity(2 * shared.len() + 1);
        let mut start = 0;
        for (piece, cut) in shared.iter().zip(cuts) {
            parts.extend([own.slice(start..cut), pool.piece(&text[piece.clone()])]);
            start = cut;
        }
        parts.push(own.slice(start..));
        let added = member.len();
        let version_end = inside + member.len() - "\",".len();
        let moved = |at: usize| if at < inside { at } else { at + added };
        let spec = object["spec"].as_object().and_then(Map::span).unwrap_or_default();
        Some(Self {
            parts: parts.into(),
            revision,
            metadata: metadata.start..moved(metadata.end),
            version: inside + NAME.len()..version_end,
            managed_fields: fields
                .span_of("managedFields")
                .map_or(version_end..version_end, |member| {
                    moved(member.start) - 1..moved(member.end)
                }),
            spec: moved(spec.start)..moved(spec.end),
            outline: Outline::with_member(object, inside..inside + added)?,
        })
    }

    /// Whether both objects have a spec, and its texts are equal.
    pub(super) fn has_spec_of(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|json| {
            let mut pieces = Vec::new();
            json.write_range(json.spec.clone(), &mut |piece| pieces.push(piece));
            pieces
        });
        !own.is_empty() && own == theirs
    }

    /// Like [`Self::joined`], with a [`GAP`] in place of each shared field set. Also returns those.
    pub(super) fn with_gaps(&self, form: Form, revision: i64) -> (Vec<u8>, Vec<Bytes>) {
        let mut offset = 0;
        let in_metadata = self.parts.iter().take_while(|part| {
            offset += part.len();
            offset < self.metadata.end
        });
        let mut shared = in_metadata.skip(1).step_by(2).peekable();
        let size = form
            .metadata_version
            .map_or_else(|| self.len(), |_| self.metadata.len());
        let (mut text, mut sets) = (Vec::with_capacity(size + 128), Vec::new());
        self.write(form, revision, &mut |piece| {
            if shared
                .next_if(|set| set.as_ptr_range() == piece.as_ptr_range())
                .is_some()
            {
                text.extend_from_slice(GAP.as_bytes());
                sets.push(piece);
            } else {
                text.extend_from_slice(&piece);
            }
        });
        (text, sets)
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

/// Returns the parts of an object's text that the others of its template have too, in their order.
fn common_pieces(object: &Value, metadata_end: usize) -> Vec<Range<usize>> {
    let view = Object::new(object);
    let managers = view.metadata().managed_fields().iter();
    let mut pieces: Vec<_> = managers
        .filter_map(|manager| manager.fields_v1()?.as_object()?.span())
        .collect();
    if view.kind() == "Pod"
        && !view.metadata().owner_references().is_empty()
        && let Some(spec) = object["spec"].as_object()
        && let Some((text, span)) = spec.text().zip(spec.span())
        && span.start > metadata_end
    {
        // Replicas differ in the strings that follow these marks. A false match only makes another cut.
        let marks = [TOKEN_VOLUME_PREFIX, r#""nodeName":""#].map(|mark| text.match_indices(mark));
        let mut cuts: Vec<_> = marks
            .into_iter()
            .flatten()
            .map(|(at, mark)| at + mark.len())
            .collect();
        cuts.sort_unstable();
        let mut start = 0;
        for cut in cuts.into_iter().chain([text.len()]) {
            if cut > start {
                pieces.push(span.start + start..span.start + cut);
                start = cut + text[cut..].find('"').unwrap_or(0);
            }
        }
    }
    pieces.retain(|piece| piece.len() >= MIN_SHARED_BYTES);
    pieces
}
