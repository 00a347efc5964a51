//! Keeps the protobuf messages of cached objects, so that a version is transcoded once for all lists, gets and
//! watchers. Their total size is bounded, and the oldest are dropped first.
//!
//! Metadata is transcoded sooner than new memory is mapped for it, so it is kept only from its second list on.

use super::{Entry, Form, Message};
use kubeschema::protobuf::{Encoder, ProtobufError};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};

/// The messages get this part of the server's memory, within the next two bounds.
const SHARE: u64 = 128;
/// This holds two of the largest objects.
const MIN_BYTES: usize = 4 << 20;
const MAX_BYTES: usize = 64 << 20;
/// What a message costs besides its bytes. A weak reference keeps an entry's own allocation.
const OVERHEAD_BYTES: usize = size_of::<Entry>() + 192;

/// An entry's messages: that of the object, and that of its metadata.
#[derive(Debug, Default)]
pub(super) struct Slots(Mutex<Option<Box<[Option<Message>; 2]>>>, AtomicU8);

impl Slots {
    /// Counts a read of the metadata. A list reads each item twice.
    fn is_first_list(&self) -> bool {
        let count = |reads| (reads < 2).then_some(reads + 1);
        self.1
            .try_update(Ordering::Relaxed, Ordering::Relaxed, count)
            .is_ok()
    }
}

struct Kept {
    entry: Weak<Entry>,
    slot: usize,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    oldest_first: VecDeque<Kept>,
    bytes: usize,
}

pub(crate) struct Messages {
    limit: usize,
    queue: Mutex<Queue>,
}

impl Messages {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let share = usize::try_from(memory_bytes / SHARE).unwrap_or(usize::MAX);
        Self {
            limit: share.clamp(MIN_BYTES, MAX_BYTES),
            queue: Mutex::default(),
        }
    }

    /// Calls `read` with the message of `entry` in `form`, with `revision` as its resourceVersion. `encoder` is
    /// that of the stored kind, or of `PartialObjectMetadata` if the form has only the metadata.
    pub(crate) fn read<T>(
        &self,
        entry: &Arc<Entry>,
        form: Form,
        revision: i64,
        encoder: &Encoder,
        read: impl FnOnce(&Message) -> T,
    ) -> Result<T, ProtobufError> {
        let transcode = || entry.transcode(form, revision, encoder);
        // Only Trireme's own clients ask for less, and they read JSON. An entry without another holder isn't cached.
        if form.omits_managed_fields
            || form.is_reduced
            || revision != entry.revision
            || Arc::strong_count(entry) == 1
            || form.metadata_version.is_some() && entry.messages.is_first_list()
        {
            return Ok(read(&transcode()?));
        }
        let slot = usize::from(form.metadata_version.is_some());
        let (outcome, bytes) = {
            let mut slots = entry.messages.0.lock();
            let place = &mut slots.get_or_insert_default()[slot];
            if let Some(message) = place {
                return Ok(read(message));
            }
            let message = place.insert(transcode()?);
            (read(message), message.own_bytes() + OVERHEAD_BYTES)
        };
        self.note(Kept {
            entry: Arc::downgrade(entry),
            slot,
            bytes,
        });
        Ok(outcome)
    }

    fn note(&self, new: Kept) {
        let mut dropped = Vec::new();
        {
            let mut queue = self.queue.lock();
            queue.bytes += new.bytes;
            queue.oldest_first.push_back(new);
            while queue.bytes > self.limit
                && let Some(oldest) = queue.oldest_first.pop_front()
            {
                queue.bytes -= oldest.bytes;
                dropped.push(oldest);
            }
        }
        for Kept { entry, slot, .. } in dropped {
            if let Some(entry) = entry.upgrade() {
                let mut slots = entry.messages.0.lock();
                slots.take_if(|slots| {
                    slots[slot] = None;
                    slots.iter().all(Option::is_none)
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Encoder, Entry, Form, MIN_BYTES, Messages};
    use crate::cache::Decoding;
    use apiserver_core::GroupVersionKind;
    use apiserver_core::field_selector::FieldRule;
    use kubeschema::protobuf::decode;

    fn entry(bytes: usize) -> Arc<Entry> {
        let decoding = Decoding::new(FieldRule::built_in("", "configmaps", true), None);
        let data = "x".repeat(bytes);
        let json = format!(
            r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"a"}},"data":{{"a":"{data}"}}}}"#
        );
        Arc::new(Entry::decode("a".to_owned(), json.as_bytes(), 7, &decoding, None).expect("readable"))
    }

    impl Messages {
        fn get_or_encode(
            &self,
            entry: &Arc<Entry>,
            form: Form,
            revision: i64,
            encoder: &Encoder,
        ) -> Option<bytes::Bytes> {
            self.read(entry, form, revision, encoder, |message| message.whole().cloned())
                .ok()?
        }
    }

    fn encoder() -> Encoder {
        Encoder::new(&GroupVersionKind::new("", "v1", "ConfigMap")).expect("built in")
    }

    #[test]
    fn a_message_is_shared_until_newer_ones_have_taken_its_room() {
        let messages = Messages::new(0);
        let entries = [0; 3].map(|_| entry(MIN_BYTES / 3));
        let _cache = entries.clone();
        let of = |at: usize| {
            messages
                .get_or_encode(&entries[at], Form::default(), 7, &encoder())
                .expect("a message")
        };
        let (first, second) = (of(0), of(1));
        assert_eq!(of(0).as_ptr(), first.as_ptr());
        of(2);
        assert!(first.is_unique() && !second.is_unique());
        assert_eq!(of(0), first);
    }

    #[test]
    fn metadata_is_kept_from_its_second_list_on() {
        let (messages, entry) = (Messages::new(0), entry(1));
        let _cache = Arc::clone(&entry);
        let form = Form {
            metadata_version: Some("v1"),
            ..Form::default()
        };
        let kind = GroupVersionKind::new("meta.k8s.io", "v1", "PartialObjectMetadata");
        let encoder = Encoder::new(&kind).expect("built in");
        let reads = [0; 4].map(|_| {
            messages
                .get_or_encode(&entry, form, 7, &encoder)
                .expect("a message")
        });
        assert!(reads.iter().all(|message| *message == reads[0]));
        assert_eq!(
            reads.each_ref().map(|message| message.is_unique()),
            [true, true, false, false]
        );
    }

    #[test]
    fn shared_field_sets_give_the_same_bytes_as_the_whole_text() {
        let decoding = Decoding::new(FieldRule::built_in("", "configmaps", true), None);
        let metadata = GroupVersionKind::new("meta.k8s.io", "v1", "PartialObjectMetadata");
        // Lengths of one, two and three bytes precede these.
        for lengths in [[1, 300, 1], [300, 300, 17_000], [1, 1, 1]] {
            let managers = lengths.map(|length| {
                format!(
                    r#"{{"fieldsV1":{{"f:{}":{{}}}},"manager":"m"}}"#,
                    "x".repeat(length)
                )
            });
            let json = format!(
                r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"managedFields":[{}],"name":"a"}},"data":{{}}}}"#,
                managers.join(",")
            );
            let entry = Entry::decode("a".to_owned(), json.as_bytes(), 7, &decoding, None).expect("readable");
            for (metadata_version, omits_managed_fields, revision) in
                [(None, false, 7), (None, true, 7), (Some("v1"), false, 12)]
            {
                let form = Form {
                    metadata_version,
                    omits_managed_fields,
                    is_reduced: false,
                };
                let encoder =
                    metadata_version.map_or_else(encoder, |_| Encoder::new(&metadata).expect("built in"));
                let whole = encoder
                    .message(&entry.json_as(form, revision))
                    .expect("a message");
                let message = entry.transcode(form, revision, &encoder).expect("a message");
                assert_eq!(message.seal(&encoder), encoder.seal(&whole));
                assert_eq!(
                    message.whole().is_some(),
                    omits_managed_fields || lengths == [1, 1, 1]
                );
            }
        }
    }

    #[test]
    fn a_deletion_has_its_own_revision() {
        let (messages, entry) = (Messages::new(0), entry(1));
        let _cache = Arc::clone(&entry);
        for revision in [7, 9, 7] {
            let message = messages.get_or_encode(&entry, Form::default(), revision, &encoder());
            let (_, object) = decode(&encoder().seal(&message.expect("a message"))).expect("protobuf");
            assert_eq!(object["metadata"]["resourceVersion"], *revision.to_string());
        }
    }
}
