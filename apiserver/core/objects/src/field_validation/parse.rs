//! Parses JSON and YAML, and finds duplicate and unknown fields in the same pass.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use jsontree::{Map, Number, Value};
use kubeschema::{Schema, Shape};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::check::is_custom;

/// Problems beyond this number are not listed (`sigs.k8s.io/json`: `maxStrictErrors`).
const MAX_PROBLEMS: usize = 100;

/// A parsed document, and the unknown and duplicate fields that it had.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed {
    /// The document without unknown fields. For a duplicate field, the last value wins, except that the
    /// structs and maps of built-in types are merged.
    pub value: Value,
    /// Messages such as `unknown field "spec.foo"` and `duplicate field "spec.bar"`.
    /// All duplicate keys of a YAML document form one multi-line message that starts with [`YAML_ERRORS`].
    pub problems: Vec<String>,
}

/// The prefix of errors from upstream's YAML parser.
pub(super) const YAML_ERRORS: &str = "yaml: unmarshal errors:\n";

/// The input isn't valid JSON or YAML.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SyntaxError(String);

impl From<yaml::Error> for SyntaxError {
    fn from(error: yaml::Error) -> Self {
        Self(format!("error parsing YAML: {error}"))
    }
}

/// Parses JSON. Without a schema, only duplicate fields are reported.
pub fn parse_json(text: &[u8], schema: Option<Schema<'_>>) -> Result<Parsed, SyntaxError> {
    // One check of the whole text is cheaper than one of each string.
    let unicode = str::from_utf8(text).map_err(|error| SyntaxError(error.to_string()));
    let parsed = unicode.and_then(|text| parse_unicode_json(text, schema));
    parsed.or_else(|error| match with_valid_unicode(text) {
        Some(repaired) => parse_unicode_json(&repaired, schema),
        None => Err(error),
    })
}

/// Replaces invalid UTF-8 and the escapes of lone surrogates with U+FFFD, as Go's decoder does.
/// Returns `None` if there are none.
pub fn with_valid_unicode(json: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(json);
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut repaired = String::with_capacity(text.len());
    let mut rest = &*text;
    while let Some(at) = rest.find('\\') {
        repaired.push_str(&rest[..at]);
        rest = &rest[at..];
        let (length, is_valid) = match (unit(rest), rest.get(6..).and_then(unit)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (12, true),
            (Some(0xd800..=0xdfff), _) => (6, false),
            _ => (1 + usize::from(rest.starts_with("\\\\")), true),
        };
        repaired.push_str(if is_valid { &rest[..length] } else { "\u{fffd}" });
        rest = &rest[length..];
    }
    repaired.push_str(rest);
    (repaired.as_bytes() != json).then_some(repaired)
}

/// Returns the schema that a member has, if any, or `None` for an unknown field.
#[inline]
fn member<'s>(holder: Option<Schema<'s>>, name: &str) -> Option<Option<Schema<'s>>> {
    let schema = holder.and_then(|holder| holder.field(name));
    let object = || holder.and_then(Schema::object);
    (schema.is_some() || object().is_none_or(|object| object.def.preserve_unknown)).then_some(schema)
}

/// Parses a compact text without any problem in one pass.
fn parse_usual_json(text: &str, schema: Option<Schema<'_>>) -> Option<Value> {
    jsontree::parse_guided(text, schema, |holder, name| match name {
        Some(name) => member(holder, name),
        None => Some(holder.and_then(Schema::item)),
    })
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.values().any(has_float),
        Value::Array(items) => items.iter().any(has_float),
        other => other.is_f64(),
    }
}

fn parse_unicode_json(text: &str, schema: Option<Schema<'_>>) -> Result<Parsed, SyntaxError> {
    if let Some(value) = parse_usual_json(text, schema) {
        let problems = Vec::new();
        return Ok(Parsed { value, problems });
    }
    let mut problems = Problems::new(schema);
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let seed = problems.seed(schema);
    let value = seed
        .deserialize(&mut deserializer)
        .and_then(|value| deserializer.end().map(|()| value))
        .map_err(|e| SyntaxError(format!("couldn't get version/kind; json parse error: {e}")))?;
    Ok(Parsed {
        value,
        problems: problems.into_list(),
    })
}

/// Parses the first YAML document.
pub fn parse_yaml(text: &[u8], schema: Option<Schema<'_>>) -> Result<Parsed, SyntaxError> {
    // Most clients send JSON as YAML. Both read it alike, except that YAML makes `1.0` an integer.
    let json = str::from_utf8(text).ok().filter(|text| text.starts_with('{'));
    if let Some(value) = json.and_then(|json| parse_usual_json(json, schema))
        && !has_float(&value)
    {
        let problems = Vec::new();
        return Ok(Parsed { value, problems });
    }
    let yaml::Document {
        root,
        repeated_keys: repeated,
        ..
    } = yaml::Document::parse(text)?;
    let value = root.to_json()?;
    drop(root);
    let mut problems = Problems::new(schema);
    if !repeated.is_empty() {
        let lines: Vec<String> = repeated
            .iter()
            .take(MAX_PROBLEMS)
            .map(|problem| format!("  {problem}"))
            .collect();
        let text = format!("{YAML_ERRORS}{}", lines.join("\n"));
        problems.list.push((Step::Decoding, text));
    }
    let seed = problems.seed(schema);
    let value = seed
        .deserialize(value)
        .map_err(|e: serde_json::Error| SyntaxError(format!("error parsing YAML: {e}")))?;
    Ok(Parsed {
        value,
        problems: problems.into_list(),
    })
}

/// The step in which upstream finds a problem. It decodes a custom resource without its schema, and removes the
/// unknown fields afterwards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Decoding,
    Metadata,
    Pruning,
    EmbeddedMetadata,
}

/// The current field path, and the unknown and duplicate fields found so far.
struct Problems {
    is_custom: bool,
    path: String,
    list: Vec<(Step, String)>,
}

impl Problems {
    fn new(schema: Option<Schema<'_>>) -> Self {
        Self {
            is_custom: schema.is_some_and(is_custom),
            path: String::new(),
            list: Vec::new(),
        }
    }

    /// Decoding reports in the order of the document, and each later step in that of the paths.
    fn into_list(self) -> Vec<String> {
        let (mut list, mut later): (Vec<_>, Vec<_>) = self
            .list
            .into_iter()
            .partition(|(step, _)| *step == Step::Decoding);
        later.sort();
        list.append(&mut later);
        list.into_iter().map(|(_, text)| text).collect()
    }

    fn push_unknown(&mut self, holder: Option<Schema<'_>>, field: &str) {
        let step = if !self.is_custom {
            Step::Decoding
        } else if holder.is_some_and(is_custom) {
            Step::Pruning
        } else if self.path.split('.').next() == Some("metadata") {
            Step::Metadata
        } else {
            Step::EmbeddedMetadata
        };
        self.push(step, "unknown", field);
    }

    fn seed<'s>(&mut self, schema: Option<Schema<'s>>) -> Seed<'s, '_> {
        let problems = self;
        Seed { schema, problems }
    }

    fn push(&mut self, step: Step, what: &str, field: &str) {
        if self.list.len() >= MAX_PROBLEMS {
            return;
        }
        let dot = if self.path.is_empty() { "" } else { "." };
        let text = format!("{what} field \"{}{dot}{field}\"", self.path);
        let problem = (step, text);
        if !self.list.contains(&problem) {
            self.list.push(problem);
        }
    }
}

struct Seed<'s, 'p> {
    schema: Option<Schema<'s>>,
    problems: &'p mut Problems,
}

impl<'de> DeserializeSeed<'de> for Seed<'_, '_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

/// Sets a field of `map`, whose schema is `holder`.
/// Go decodes a repeated field of a struct into its earlier value.
fn set_field(map: &mut Map, key: String, value: Value, holder: Option<Schema<'_>>) {
    let mergeable = || {
        let holder = holder.filter(|holder| std::ptr::eq(holder.table(), kubeschema::builtin()))?;
        let (_, schema) = holder.object()?.field(&key)?;
        matches!(schema.shape(), Shape::Object(_) | Shape::Map { .. }).then_some(schema)
    };
    match (map.get_mut(&key), value) {
        (Some(Value::Object(earlier)), Value::Object(later)) if mergeable().is_some() => {
            let schema = mergeable();
            for (key, value) in later {
                set_field(earlier, key, value, schema);
            }
        }
        (_, value) => drop(map.insert(key, value)),
    }
}

impl<'de> Visitor<'de> for Seed<'_, '_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        let mut unknown = BTreeSet::new();
        while let Some(key) = access.next_key::<String>()? {
            let is_repeated = map.contains_key(&key) || (self.problems.is_custom && unknown.contains(&key));
            if is_repeated {
                self.problems.push(Step::Decoding, "duplicate", &key);
            }
            let Some(schema) = member(self.schema, &key) else {
                self.problems.push_unknown(self.schema, &key);
                access.next_value::<IgnoredAny>()?;
                unknown.insert(key);
                continue;
            };
            let length = self.problems.path.len();
            if length > 0 {
                self.problems.path.push('.');
            }
            self.problems.path.push_str(&key);
            let value = access.next_value_seed(self.problems.seed(schema))?;
            self.problems.path.truncate(length);
            if is_repeated {
                set_field(&mut map, key, value, self.schema);
            } else {
                map.insert(key, value);
            }
        }
        Ok(Value::Object(map))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let schema = self.schema.and_then(Schema::item);
        let mut list = Vec::new();
        let length = self.problems.path.len();
        loop {
            write!(self.problems.path, "[{}]", list.len()).unwrap_or_default();
            let item = access.next_element_seed(self.problems.seed(schema))?;
            self.problems.path.truncate(length);
            match item {
                Some(item) => list.push(item),
                None => return Ok(Value::Array(list)),
            }
        }
    }

    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }

    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(Value::from(v))
    }

    fn visit_u64<E>(self, v: u64) -> Result<Value, E> {
        Ok(Value::from(v))
    }

    fn visit_f64<E: de::Error>(self, v: f64) -> Result<Value, E> {
        Number::from_f64(v)
            .map(Value::Number)
            .ok_or_else(|| E::custom("infinity and NaN cannot be represented in JSON"))
    }

    fn visit_str<E>(self, v: &str) -> Result<Value, E> {
        Ok(Value::String(v.to_owned()))
    }

    fn visit_string<E>(self, v: String) -> Result<Value, E> {
        Ok(Value::String(v))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
}
