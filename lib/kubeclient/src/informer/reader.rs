//! Splits a response into the items of a list or the lines of a watch, as it arrives.

use super::error::Error;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::io::BufRead as _;
use tokio::task::coop::consume_budget;

pub(super) struct Reader {
    chunks: BoxStream<'static, Result<Bytes, kube::Error>>,
    buffer: BytesMut,
    has_ended: bool,
}

/// The part of the metadata of a list or a bookmark that informers read.
#[derive(Deserialize)]
pub(super) struct Versioned {
    #[serde(rename = "resourceVersion")]
    pub(super) version: Option<String>,
}

impl Reader {
    pub(super) fn new(chunks: BoxStream<'static, Result<Bytes, kube::Error>>) -> Self {
        Self {
            chunks,
            buffer: BytesMut::new(),
            has_ended: false,
        }
    }

    /// Returns the next line, or `None` at the end. An incomplete last line is dropped.
    pub(super) async fn line(&mut self) -> Result<Option<BytesMut>, Error> {
        consume_budget().await;
        let mut searched = 0;
        loop {
            searched += (&self.buffer[searched..]).skip_until(b'\n').unwrap_or_default();
            if self.buffer[..searched].ends_with(b"\n") {
                return Ok(Some(self.buffer.split_to(searched)));
            }
            if self.has_ended {
                return Ok(None);
            }
            self.fill(searched + 1).await?;
        }
    }

    /// Passes each item of a list to `item`, and returns the list's revision.
    pub(super) async fn list(
        mut self,
        mut item: impl FnMut(&str) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let mut version = None;
        self.expect(b'{').await?;
        while !self.skip(b'}').await? {
            let key: String = serde_json::from_slice(&self.value().await?)?;
            self.expect(b':').await?;
            if key == "items" && self.skip(b'[').await? {
                while !self.skip(b']').await? {
                    let json = self.value().await?;
                    item(str::from_utf8(&json).map_err(|_| Error::Malformed)?)?;
                    self.skip(b',').await?;
                    consume_budget().await;
                }
            } else {
                let value = self.value().await?;
                if key == "metadata" {
                    version = serde_json::from_slice::<Versioned>(&value)?.version;
                }
            }
            self.skip(b',').await?;
        }
        // A body that is dropped before its end resets its stream, which the server counts as a
        // cancelled request.
        self.fill(usize::MAX).await?;
        version
            .filter(|version| !version.is_empty())
            .ok_or(Error::NoResourceVersion)
    }

    /// Reads until the buffer has `length` bytes or the response ends.
    async fn fill(&mut self, length: usize) -> Result<(), Error> {
        while self.buffer.len() < length && !self.has_ended {
            match self.chunks.next().await {
                Some(chunk) => self.buffer.extend_from_slice(&chunk?),
                None => self.has_ended = true,
            }
        }
        Ok(())
    }

    /// Skips white space, and then `byte` if it comes next. Returns whether it did.
    async fn skip(&mut self, byte: u8) -> Result<bool, Error> {
        loop {
            self.fill(1).await?;
            let next = *self.buffer.first().ok_or(Error::Malformed)?;
            if next != byte && !next.is_ascii_whitespace() {
                return Ok(false);
            }
            self.buffer.advance(1);
            if next == byte {
                return Ok(true);
            }
        }
    }

    async fn expect(&mut self, byte: u8) -> Result<(), Error> {
        self.skip(byte).await?.then_some(()).ok_or(Error::Malformed)
    }

    /// Returns the text of the next JSON value, which must be inside an object or an array.
    async fn value(&mut self) -> Result<BytesMut, Error> {
        loop {
            let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
            let is_value = matches!(values.next(), Some(Ok(_)));
            let end = values.byte_offset();
            // A number at the end of the buffer may continue in the next chunk.
            if is_value && end < self.buffer.len() {
                return Ok(self.buffer.split_to(end));
            }
            if self.has_ended {
                return Err(Error::Malformed);
            }
            // The buffer doubles, so that a large value is scanned only a few times.
            self.fill(self.buffer.len() * 2 + 1).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reader;
    use bytes::Bytes;
    use futures::{StreamExt as _, stream};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Returns a reader of `text` in chunks of `size`, and the number of bytes that it has received.
    fn reader(text: &str, size: usize) -> (Reader, Arc<AtomicUsize>) {
        let chunks: Vec<Bytes> = text.as_bytes().chunks(size).map(Bytes::copy_from_slice).collect();
        let received = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&received);
        let chunks = stream::iter(chunks).map(move |chunk| {
            counted.fetch_add(chunk.len(), Ordering::Relaxed);
            Ok(chunk)
        });
        (Reader::new(chunks.boxed()), received)
    }

    #[tokio::test]
    async fn a_list_is_split_however_it_is_cut_and_fails_if_it_is_incomplete() {
        let text =
            r#"{"n": -12.5, "items": [ {"a":"]}\"ä"} ,{"b":[{}]}], "metadata":{"resourceVersion":"7"}}"#;
        for size in 1..=text.len() {
            let mut items = Vec::new();
            let version = reader(text, size).0.list(|item| {
                items.push(item.to_owned());
                Ok(())
            });
            assert_eq!(version.await.unwrap(), "7");
            assert_eq!(items, [r#"{"a":"]}\"ä"}"#, r#"{"b":[{}]}"#]);
            if let Some(part) = text.get(..size - 1) {
                assert!(reader(part, 3).0.list(|_| Ok(())).await.is_err(), "{part}");
            }
        }
    }

    #[tokio::test]
    async fn a_list_is_never_buffered_as_a_whole() {
        let items = vec![r#"{"kind":"Pod"}"#; 10_000].join(",");
        let text = format!(r#"{{"metadata":{{"resourceVersion":"7"}},"items":[{items}]}}"#);
        let (reader, received) = reader(&text, 100);
        let mut passed = 0;
        let version = reader.list(|item| {
            passed += item.len() + 1;
            assert!(received.load(Ordering::Relaxed) < passed + 300);
            Ok(())
        });
        version.await.unwrap();
        assert_eq!(passed, items.len() + 1);
    }

    #[tokio::test]
    async fn only_complete_lines_are_returned() {
        for size in 1..12 {
            let (mut reader, _) = reader("one\ntwo\nthr", size);
            assert_eq!(&reader.line().await.unwrap().unwrap()[..], b"one\n");
            assert_eq!(&reader.line().await.unwrap().unwrap()[..], b"two\n");
            assert!(reader.line().await.unwrap().is_none());
        }
    }
}
