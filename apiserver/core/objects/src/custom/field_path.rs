//! Resolves the `fieldPath` of a validation rule and the `jsonPath` of a selectable field against a schema
//! (`ValidFieldPath` in `pkg/apiserver/schema/cel/validation.go`, 1.36).

use kubeview::View;
use kubeview::apiextensions_v1::JSONSchemaProps as Props;

use super::schema::subschema;
use crate::field_error::FieldPath;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("does not refer to a valid field")]
    NoField,
    #[error("array notation is not allowed")]
    Brackets,
    #[error("unexpected end of JSON path")]
    End,
    #[error("expected a single quoted string in brackets")]
    Key,
    #[error("expected [ or . but got: {0}")]
    Step(String),
}

/// Returns the field that `text` names below `schema`, and its schema.
/// `brackets` allows steps such as `['a.b']`.
pub fn resolve<'a>(
    text: &str,
    mut schema: Props<'a>,
    brackets: bool,
) -> Result<(FieldPath, Props<'a>), PathError> {
    let word = |text: &str| text.find(['.', '[', ']']).unwrap_or(text.len());
    let mut path = FieldPath::default();
    let mut rest = text;
    while !rest.is_empty() {
        let name;
        (name, rest) = match rest.split_at_checked(1) {
            Some((".", "")) => return Err(PathError::End),
            Some((".", after)) => (after[..word(after)].to_owned(), &after[word(after)..]),
            Some(("[", _)) if !brackets => return Err(PathError::Brackets),
            Some(("[", after)) => key(after).ok_or(PathError::Key)?,
            _ => return Err(PathError::Step(rest[..word(rest).max(1)].to_owned())),
        };
        (path, schema) = if !schema.properties().is_empty() {
            (
                path.child(&name),
                schema.properties().get(&name).ok_or(PathError::NoField)?,
            )
        } else if schema.has(Props::ADDITIONAL_PROPERTIES) {
            (
                path.key(&name),
                subschema(schema, Props::ADDITIONAL_PROPERTIES).unwrap_or_default(),
            )
        } else {
            return Err(PathError::NoField);
        };
    }
    Ok((path, schema))
}

/// Reads `'name']`, and returns the name and the rest.
fn key(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut rest = text.strip_prefix('\'')?.chars();
    loop {
        name.push(match rest.next()? {
            '\'' => return Some((name, rest.as_str().strip_prefix(']')?)),
            '\\' => {
                let at = "abfnrtv'\\".find(rest.next()?)?;
                b"\x07\x08\x0c\n\r\t\x0b'\\"[at].into()
            }
            c => c,
        });
    }
}
