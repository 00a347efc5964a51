//! The functions that read a YAML text. They differ in how strict they are.

use crate::deserializer::{Object, Strings, deserialize};
use crate::{Document, Error, Node, decode, syntax};
use serde::de::DeserializeOwned;

/// Reads a file as upstream's `Unmarshal` does. A string field takes any scalar, and null is the
/// same as an absent key.
///
/// # Errors
/// When the text isn't YAML, exceeds a limit, or doesn't fit the type.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    Ok(deserialize(&Document::parse(bytes)?.root, "", Strings::Coerced)?.value)
}

/// Like [`from_slice`], but doesn't ignore any part of the file.
/// Whether unknown fields are errors depends on `T`.
///
/// # Errors
/// As `from_slice`, and also when a key is repeated or a second document has content.
pub fn from_slice_strict<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    Ok(deserialize(&Document::parse(bytes)?.into_strict()?, "", Strings::Coerced)?.value)
}

/// Reads a file as upstream's decoder of Kubernetes objects does.
///
/// # Errors
/// As [`from_slice`], and when a string field has a number or a boolean.
pub fn object_from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<Object<T>, Error> {
    let document = Document::parse(bytes)?;
    let mut object = deserialize(&document.root, "", Strings::Exact)?;
    object.ignored.extend(document.ignored());
    Ok(object)
}

impl Node {
    /// Reads this part of a file as [`from_slice`] does.
    ///
    /// # Errors
    /// When it doesn't fit the type. The error's location begins with `path`.
    pub fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(deserialize(self, path, Strings::Coerced)?.value)
    }
}

impl Document {
    /// Parses the first document of a text.
    ///
    /// # Errors
    /// When the text isn't YAML or exceeds a limit.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        syntax::parse(decode(bytes)?.trim_start_matches('\u{feff}'))
    }

    /// Returns the parts of the text that are ignored: duplicate keys and further documents.
    pub fn ignored(&self) -> Vec<Error> {
        let unread = self
            .unread_line
            .map(|line| Error::new("text after the first document").at(line, ""));
        self.repeated_keys.iter().cloned().chain(unread).collect()
    }

    /// Returns the root node if no part of the text is ignored.
    ///
    /// # Errors
    /// When a key is repeated or a second document has content.
    pub fn into_strict(self) -> Result<Node, Error> {
        self.ignored().into_iter().next().map_or(Ok(self.root), Err)
    }
}
