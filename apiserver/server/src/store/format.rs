//! Parses stored objects and classifies unreadable values. No error contains any part of a value.

use jsontree::Value;

/// Why a stored value is unreadable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Defect {
    #[error("it is in kube-apiserver's protobuf format")]
    Protobuf,
    #[error("no configured encryption key decrypts it")]
    Encrypted,
    #[error("it isn't a valid object in JSON")]
    Malformed,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to read the stored value of {key}: {defect}")]
pub(crate) struct Unreadable {
    pub key: String,
    pub defect: Defect,
}

impl Defect {
    pub(super) fn classify(value: &[u8]) -> Self {
        if kubeschema::protobuf::is_protobuf(value) {
            Self::Protobuf
        } else if value.starts_with(super::cipher::ENCRYPTED) {
            Self::Encrypted
        } else {
            Self::Malformed
        }
    }

    pub(crate) fn at(self, key: impl AsRef<[u8]>) -> Unreadable {
        Unreadable {
            key: String::from_utf8_lossy(key.as_ref()).into_owned(),
            defect: self,
        }
    }
}

/// Checks the whole value. Its parts are parsed when they are read.
pub(crate) fn read_object(value: &[u8]) -> Result<Value, Defect> {
    read_version(value, &Value::Null)
}

/// Like [`read_object`], and faster if much of the text is that of `previous`.
pub(crate) fn read_version(value: &[u8], previous: &Value) -> Result<Value, Defect> {
    let object = jsontree::parse_after(value, previous).ok();
    object
        .filter(|object| object["metadata"]["name"].is_string())
        .ok_or_else(|| Defect::classify(value))
}
