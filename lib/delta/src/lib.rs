//! The difference between two versions of an object's JSON, as a watch sends it.
//!
//! Every node watches every EndpointSlice, and most changes concern one endpoint of up to a hundred. An API
//! server computes a [`Delta`] once, and each node applies it to the text that it has kept. A JSON patch
//! would need that node to keep a tree, and grows with a list when an item is removed from its middle.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Shorter texts are sent as they are, because a range takes as much room.
const MIN_COPY_BYTES: usize = 12;

/// Builds a new version of an object from the previous one. Both are texts as [`members`] returns them.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The object's `namespace/name`, or its name.
    pub key: String,
    /// The checksum of the new text.
    crc32c: u32,
    parts: Vec<Part>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Part {
    /// The bytes of the previous text from one offset to another.
    Copy(usize, usize),
    Insert(String),
}

/// Returns an object's text after its `{`, and after `kind` and `apiVersion` if those come first.
/// The result is the same for an event and for an item of a list, which lacks these fields.
pub fn members(object: &str) -> &str {
    let text = object.strip_prefix('{').unwrap_or(object);
    after_type(text).unwrap_or(text)
}

/// Like [`members`], but returns `None` unless the object begins with `kind` and `apiVersion`.
pub fn members_after_type(object: &str) -> Option<&str> {
    after_type(object.strip_prefix('{')?)
}

fn after_type(text: &str) -> Option<&str> {
    after_member(after_member(text, r#""kind":""#)?, r#""apiVersion":""#)
}

fn after_member<'a>(text: &'a str, opening: &str) -> Option<&'a str> {
    let (_value, rest) = text.strip_prefix(opening)?.split_once('"')?;
    rest.strip_prefix(',')
}

impl Delta {
    /// Compares the texts in pieces that end with a comma. The time is about linear in their lengths.
    pub fn between(key: String, previous: &str, current: &str) -> Self {
        let mut offsets = BTreeMap::new();
        let mut offset = 0;
        for piece in previous.split_inclusive(',') {
            offsets.entry(piece).or_insert(offset);
            offset += piece.len();
        }
        let mut parts = Vec::new();
        for piece in current.split_inclusive(',') {
            if let Some(Part::Copy(_, end)) = parts.last_mut()
                && previous[*end..].starts_with(piece)
            {
                *end += piece.len();
                continue;
            }
            let found = offsets.get(piece).filter(|_| piece.len() >= MIN_COPY_BYTES);
            match (found, parts.last_mut()) {
                (Some(start), _) => parts.push(Part::Copy(*start, start + piece.len())),
                (None, Some(Part::Insert(text))) => text.push_str(piece),
                (None, _) => parts.push(Part::Insert(piece.to_owned())),
            }
        }
        Self {
            key,
            crc32c: crc32c::crc32c(current.as_bytes()),
            parts,
        }
    }

    /// Returns the new text. Returns `None` if it would be longer than `limit`, or if `previous` isn't the
    /// text from which the delta was made.
    pub fn apply(&self, previous: &str, limit: usize) -> Option<String> {
        let mut current = String::with_capacity(previous.len());
        for part in &self.parts {
            current.push_str(match part {
                Part::Copy(start, end) => previous.get(*start..*end)?,
                Part::Insert(text) => text,
            });
            if current.len() > limit {
                return None;
            }
        }
        (crc32c::crc32c(current.as_bytes()) == self.crc32c).then_some(current)
    }
}

#[cfg(test)]
mod tests {
    use super::{Delta, members};
    use serde_json::json;

    fn slice(revision: u32, hosts: impl IntoIterator<Item = u32>) -> String {
        let endpoints = hosts.into_iter().map(|host| {
            json!({"addresses": [format!("10.0.{host}.2")], "conditions": {"ready": true, "serving": true},
                "nodeName": format!("node-{host}"), "targetRef": {"kind": "Pod", "name": format!("web-{host}")}})
        });
        json!({"metadata": {"resourceVersion": revision.to_string()}, "endpoints": endpoints.into_iter().collect::<Vec<_>>()})
            .to_string()
    }

    /// Returns the size of the delta as it is sent.
    fn round_trip(previous: &str, current: &str) -> usize {
        let sent = serde_json::to_string(&Delta::between("a/b".to_owned(), previous, current)).unwrap();
        let received: Delta = serde_json::from_str(&sent).unwrap();
        assert_eq!(received.apply(previous, usize::MAX).as_deref(), Some(current));
        sent.len()
    }

    #[test]
    fn the_size_follows_the_change_and_not_the_object() {
        let before = slice(1, 0..100);
        assert!(before.len() > 12_000);
        for after in [slice(2, 0..101), slice(2, (0..100).filter(|host| *host != 40))] {
            assert!(round_trip(&before, &after) < 400);
        }
    }

    #[test]
    fn any_text_can_be_built_from_any_other() {
        let texts = [
            "",
            ",",
            ",,",
            "ä,öööööööööööö,",
            "öööööööööööö,ä",
            "öööööööööööö",
            "\"\\\n",
        ];
        for previous in texts {
            for current in texts {
                round_trip(previous, current);
            }
        }
    }

    #[test]
    fn another_previous_text_and_an_oversized_result_are_refused() {
        let before = slice(1, 0..9);
        let after = slice(2, 0..10);
        let delta = Delta::between(String::new(), &before, &after);
        for other in [slice(1, 1..10), slice(1, 0..2), "ä".repeat(before.len())] {
            assert_eq!(delta.apply(&other, usize::MAX), None);
        }
        assert_eq!(delta.apply(&before, after.len() - 1), None);
    }

    #[test]
    fn an_event_and_an_item_of_a_list_have_the_same_members() {
        assert_eq!(members(r#"{"kind":"A","apiVersion":"b/v1","c":1}"#), r#""c":1}"#);
        assert_eq!(members(r#"{"c":1}"#), r#""c":1}"#);
        assert_eq!(members(r#"{"kind":"A","c":1}"#), r#""kind":"A","c":1}"#);
    }
}
