//! The WebSocket subprotocols of exec, attach and port-forward.
//!
//! Each message belongs to a channel. `v4` and `v5` send a `Status` on the error channel at the end; earlier
//! versions send plain text there, and only when the command failed. Follows apimachinery's
//! `pkg/util/remotecommand`, and `wsstream/conn.go` of `k8s.io/streaming` (Kubernetes 1.36).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut as _, Bytes, BytesMut};
use serde_json::Value;
use tokio_tungstenite::tungstenite::Message;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subprotocol {
    /// Whether messages are text, with the channel as a digit and the data in base64.
    /// Otherwise they are binary, with the channel as the first byte.
    base64: bool,
    /// Whether the command's result is sent as a `Status` object.
    has_status: bool,
}

impl Subprotocol {
    /// Returns the properties of the subprotocol with this name.
    pub fn from_name(protocol: &str) -> Self {
        Self {
            base64: protocol.contains("base64."),
            has_status: protocol.starts_with('v'),
        }
    }

    pub(crate) fn message(self, channel: u8, data: &[u8]) -> Message {
        if self.base64 {
            let text = format!(
                "{}{}",
                char::from(b'0'.wrapping_add(channel)),
                STANDARD.encode(data)
            );
            return Message::Text(text.into());
        }
        let mut bytes = BytesMut::with_capacity(1 + data.len());
        bytes.put_u8(channel);
        bytes.extend_from_slice(data);
        Message::Binary(bytes.freeze())
    }

    /// Converts the runtime's final `Status` for this subprotocol. `None` if nothing is to be sent.
    pub(crate) fn outcome(self, status: Vec<u8>) -> Option<Vec<u8>> {
        if self.has_status || status.is_empty() {
            return Some(status).filter(|status| !status.is_empty());
        }
        match serde_json::from_slice::<Value>(&status) {
            Ok(status) if status["status"] == "Success" => None,
            Ok(status) => Some(status["message"].as_str().unwrap_or_default().as_bytes().to_vec()),
            Err(_) => Some(status),
        }
    }

    /// Decodes a message into its channel and data. Returns `None` for control and malformed messages.
    pub(crate) fn read(self, message: Message) -> Option<(u8, Bytes)> {
        // The kind of frame doesn't matter. The Python client sends strings as text frames in
        // every subprotocol.
        let payload = match message {
            Message::Binary(data) => data,
            Message::Text(text) => text.into(),
            _ => return None,
        };
        let channel = *payload.first()?;
        let data = payload.slice(1..);
        if !self.base64 {
            return Some((channel, data));
        }
        Some((channel.checked_sub(b'0')?, STANDARD.decode(data).ok()?.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::Subprotocol;
    use crate::remote_command::SUBPROTOCOLS;
    use bytes::Bytes;
    use tokio_tungstenite::tungstenite::Message;

    #[test]
    fn what_is_written_is_read_in_every_form() {
        for name in SUBPROTOCOLS {
            let subprotocol = Subprotocol::from_name(name);
            let message = subprotocol.message(1, b"hi\xff");
            assert_eq!(
                subprotocol.read(message),
                Some((1, Bytes::from_static(b"hi\xff"))),
                "{name}"
            );
        }
        let text = Subprotocol::from_name("base64.channel.k8s.io").message(2, b"hi");
        assert_eq!(text, Message::Text("2aGk=".into()));
        assert_eq!(
            Subprotocol::from_name("channel.k8s.io").message(2, b"hi"),
            Message::Binary(Bytes::from_static(b"\x02hi"))
        );
    }

    #[test]
    fn the_first_versions_hear_of_failures_only_and_in_words() {
        let success = br#"{"status":"Success"}"#.to_vec();
        let failure = br#"{"status":"Failure","message":"exit code 3"}"#.to_vec();
        let first = Subprotocol::from_name("channel.k8s.io");
        let fourth = Subprotocol::from_name("v4.channel.k8s.io");
        assert_eq!(first.outcome(success.clone()), None);
        assert_eq!(first.outcome(failure), Some(b"exit code 3".to_vec()));
        assert_eq!(fourth.outcome(success.clone()), Some(success));
    }
}
