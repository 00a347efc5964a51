//! Validation errors for single fields, with the same types and messages as in Kubernetes.
//!
//! Follows `apimachinery/pkg/util/validation/field/{errors,path}.go` (1.36).

use std::fmt;

use jsontree::Value;
pub use kuberules::names::quote;

const SHORT_BYTES: usize = 62;

/// A path into an object, as users see it: `spec.containers[0].name`, `metadata.labels[app]`.
#[derive(Clone, PartialEq, Eq)]
pub struct FieldPath(Text);

/// Validation builds a path for every field that it visits, so a short one allocates nothing.
#[derive(Clone, PartialEq, Eq)]
enum Text {
    Short(u8, [u8; SHORT_BYTES]),
    Long(String),
}

impl Default for FieldPath {
    fn default() -> Self {
        Self(Text::Short(0, [0; SHORT_BYTES]))
    }
}

impl FieldPath {
    pub fn new(path: &str) -> Self {
        Self::default().followed_by("", path, "")
    }

    pub fn child(&self, field: impl AsRef<str>) -> Self {
        self.member(field.as_ref())
    }

    fn member(&self, name: &str) -> Self {
        match self.0 {
            Text::Short(0, _) => Self::new(name),
            _ => self.followed_by(".", name, ""),
        }
    }

    pub fn index(&self, index: usize) -> Self {
        match "0123456789".get(index..=index) {
            Some(digit) => self.key(digit),
            None => self.key(&index.to_string()),
        }
    }

    pub fn key(&self, key: &str) -> Self {
        self.followed_by("[", key, "]")
    }

    #[inline(always)]
    fn followed_by(&self, before: &str, name: &str, after: &str) -> Self {
        if let Text::Short(length, mut bytes) = self.0 {
            let start = usize::from(length) + before.len();
            let end = start + name.len() + after.len();
            if end <= SHORT_BYTES {
                bytes[usize::from(length)..start].copy_from_slice(before.as_bytes());
                bytes[start..start + name.len()].copy_from_slice(name.as_bytes());
                bytes[start + name.len()..end].copy_from_slice(after.as_bytes());
                return Self(Text::Short(end as u8, bytes));
            }
        }
        Self(Text::Long([self.text(), before, name, after].concat()))
    }

    fn text(&self) -> &str {
        match &self.0 {
            Text::Short(length, bytes) => str::from_utf8(&bytes[..usize::from(*length)]).expect("strings"),
            Text::Long(text) => text,
        }
    }

    /// Returns the path with `[]` in place of each list index.
    pub fn without_indexes(&self) -> String {
        let parts = self.text().split('[').map(|part| {
            let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
            if rest.starts_with(']') { rest } else { part }
        });
        parts.into_iter().collect::<Vec<_>>().join("[")
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        // Upstream prints an empty path as `<nil>`.
        Some(self.text())
            .filter(|text| !text.is_empty())
            .unwrap_or("<nil>")
    }
}

impl fmt::Debug for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kind of a field error; its reason is what clients match on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldErrorKind {
    NotFound,
    Required,
    Duplicate,
    Invalid,
    /// Like `Invalid`, but the message omits the value, which would be a whole object.
    InvalidWhole,
    NotSupported,
    Forbidden,
    TooLong,
    TooMany,
    Internal,
    TypeInvalid,
}

impl FieldErrorKind {
    /// The machine-readable cause (`metav1.CauseType`).
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotFound => "FieldValueNotFound",
            Self::Required => "FieldValueRequired",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Invalid | Self::InvalidWhole => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::Internal => "InternalError",
            Self::TypeInvalid => "FieldValueTypeInvalid",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::NotFound => "Not found",
            Self::Required => "Required value",
            Self::Duplicate => "Duplicate value",
            Self::Invalid | Self::InvalidWhole | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "Too long",
            Self::TooMany => "Too many",
            Self::Internal => "Internal error",
        }
    }
}

/// A validation error for one field.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldError {
    pub kind: FieldErrorKind,
    pub field: FieldPath,
    /// The invalid value. Not shown in errors of the types required, forbidden, too long and internal.
    pub value: Value,
    pub detail: String,
}

impl FieldError {
    fn new(kind: FieldErrorKind, field: &FieldPath, value: Value, detail: impl Into<String>) -> Self {
        Self {
            kind,
            field: field.clone(),
            value,
            detail: detail.into(),
        }
    }

    pub fn required(field: &FieldPath, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Required, field, Value::Null, detail)
    }

    pub fn invalid(field: &FieldPath, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Invalid, field, value.into(), detail)
    }

    /// Creates an `Invalid` error that omits the value, for whole objects and lists.
    pub fn invalid_without_value(field: &FieldPath, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::InvalidWhole, field, Value::Null, detail)
    }

    pub fn type_invalid(field: &FieldPath, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::TypeInvalid, field, value.into(), detail)
    }

    pub fn duplicate(field: &FieldPath, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::Duplicate, field, value.into(), "")
    }

    pub fn not_found(field: &FieldPath, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::NotFound, field, value.into(), "")
    }

    pub fn not_supported(field: &FieldPath, value: impl Into<Value>, supported: &[&str]) -> Self {
        let quoted: Vec<String> = supported.iter().map(|value| quote(value)).collect();
        let detail = if quoted.is_empty() {
            String::new()
        } else {
            format!("supported values: {}", quoted.join(", "))
        };
        Self::new(FieldErrorKind::NotSupported, field, value.into(), detail)
    }

    pub fn forbidden(field: &FieldPath, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Forbidden, field, Value::Null, detail)
    }

    pub fn too_long(field: &FieldPath, max_bytes: usize) -> Self {
        Self::new(
            FieldErrorKind::TooLong,
            field,
            Value::Null,
            format!("may not be more than {max_bytes} bytes"),
        )
    }

    pub fn too_many(field: &FieldPath, actual: usize, max: usize) -> Self {
        let noun = if max == 1 { "item" } else { "items" };
        Self::new(
            FieldErrorKind::TooMany,
            field,
            actual.into(),
            format!("must have at most {max} {noun}"),
        )
    }

    pub fn internal(field: &FieldPath, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Internal, field, Value::Null, detail)
    }

    /// Formats the error without its field path, for the message of a `StatusCause`.
    pub fn body(&self) -> String {
        use FieldErrorKind as Kind;
        let mut text = self.kind.text().to_owned();
        if !matches!(
            self.kind,
            Kind::Required | Kind::Forbidden | Kind::TooLong | Kind::Internal | Kind::InvalidWhole
        ) {
            text.push_str(": ");
            match &self.value {
                Value::String(value) => text.push_str(&quote(value)),
                Value::Null => text.push_str("null"),
                value => text.push_str(&value.to_string()),
            }
        }
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.body())
    }
}

/// All validation errors of one object, in the order of its fields.
pub type ErrorList = Vec<FieldError>;

/// Returns one `Invalid` error for each of `reasons`.
pub fn invalid(path: &FieldPath, value: &str, reasons: Vec<String>) -> ErrorList {
    let error = |why| FieldError::invalid(path, value, why);
    reasons.into_iter().map(error).collect()
}

/// Joins errors into one message without duplicates. Several errors are enclosed in brackets.
pub fn aggregate<T: fmt::Display>(errors: &[T]) -> String {
    let mut texts: Vec<String> = Vec::new();
    for error in errors {
        let text = error.to_string();
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    if texts.len() == 1 {
        texts.remove(0)
    } else {
        format!("[{}]", texts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn errors_read_as_upstream() {
        let path = FieldPath::new("spec").child("containers").index(0).child("name");
        let cases = [
            (
                FieldError::required(&path, ""),
                "spec.containers[0].name: Required value",
            ),
            (
                FieldError::invalid(&path, "X", "bad"),
                "spec.containers[0].name: Invalid value: \"X\": bad",
            ),
            (
                FieldError::invalid(&path, -1, "bad"),
                "spec.containers[0].name: Invalid value: -1: bad",
            ),
            (
                FieldError::invalid(&path, json!({"a": 1}), "bad"),
                "spec.containers[0].name: Invalid value: {\"a\":1}: bad",
            ),
            (
                FieldError::duplicate(&path, "a"),
                "spec.containers[0].name: Duplicate value: \"a\"",
            ),
            (
                FieldError::not_supported(&path, "a", &["b", "c"]),
                "spec.containers[0].name: Unsupported value: \"a\": supported values: \"b\", \"c\"",
            ),
            (
                FieldError::forbidden(&path, "no"),
                "spec.containers[0].name: Forbidden: no",
            ),
            (
                FieldError::too_long(&path, 63),
                "spec.containers[0].name: Too long: may not be more than 63 bytes",
            ),
            (
                FieldError::too_many(&path, 5, 3),
                "spec.containers[0].name: Too many: 5: must have at most 3 items",
            ),
        ];
        for (error, text) in cases {
            assert_eq!(error.to_string(), text);
        }
    }

    #[test]
    fn several_errors_are_bracketed_and_repeats_dropped() {
        let path = FieldPath::new("a");
        let one = FieldError::required(&path, "");
        assert_eq!(aggregate(std::slice::from_ref(&one)), "a: Required value");
        let two = FieldError::forbidden(&path, "x");
        assert_eq!(
            aggregate(&[one.clone(), one, two]),
            "[a: Required value, a: Forbidden: x]"
        );
    }

    #[test]
    fn a_path_of_any_length_equals_its_text() {
        for name in (1..2 * SHORT_BYTES).map(|length| "a".repeat(length)) {
            let path = FieldPath::default().child(&name).index(10).child("é");
            assert_eq!(path.as_str(), format!("{name}[10].é"));
            assert_eq!(path, FieldPath::new(path.as_str()));
        }
    }
}
