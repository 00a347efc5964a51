//! The JSONPath of printer columns and selectable fields: `.spec.ports[0].name`,
//! `.metadata.labels['a\.b/c']`, `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Follows `client-go/util/jsonpath` (1.36) for simple paths.
//! Unions, steps in slices and recursive descent aren't supported.

use jsontree::Value;

/// A parsed JSONPath.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// A list index. Negative values count from the end.
    Index(i64),
    /// The items from a start index up to an end index, either of which may be missing.
    Slice(Option<i64>, Option<i64>),
    All,
    Filter(Filter),
}

#[derive(Clone, Debug, PartialEq)]
struct Filter {
    path: JsonPath,
    /// The operator and literal to compare with. If `None`, the filter only tests that the path exists.
    compared: Option<(&'static str, Value)>,
}

const OPERATORS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

impl JsonPath {
    /// Parses a JSONPath. Returns `None` if it is invalid or unsupported.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let text = text
            .strip_prefix('{')
            .and_then(|text| text.strip_suffix('}'))
            .unwrap_or(text);
        let mut rest = text.strip_prefix(['$', '@']).unwrap_or(text);
        let mut steps = Vec::new();
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix('[') {
                let end = closing(after)?;
                steps.push(bracket(after[..end].trim())?);
                rest = &after[end + 1..];
            } else {
                let after = rest.strip_prefix('.').unwrap_or(rest);
                let (field, end) = name(after);
                match field.as_str() {
                    // `.[0]` is the same as `[0]`.
                    "" if after.starts_with('[') => {}
                    "" => return None,
                    "*" => steps.push(Step::All),
                    _ => steps.push(Step::Field(field)),
                }
                rest = &after[end..];
            }
        }
        Some(Self(steps))
    }

    /// Returns all values that the path selects.
    pub(super) fn find<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let mut found = vec![value];
        for step in &self.0 {
            found = found.into_iter().flat_map(|value| step.next(value)).collect();
        }
        found
    }
}

impl Step {
    fn next<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match (self, value) {
            (Self::Field(name), value) => value.get(name).into_iter().collect(),
            (Self::Index(index), Value::Array(list)) => offset(*index, list)
                .and_then(|at| list.get(at))
                .into_iter()
                .collect::<Vec<_>>(),
            (Self::Slice(start, end), Value::Array(list)) => {
                let start = offset(start.unwrap_or(0), list);
                let end = end.map_or(Some(list.len()), |end| offset(end, list));
                start
                    .zip(end)
                    .and_then(|(start, end)| list.get(start..end))
                    .unwrap_or_default()
                    .iter()
                    .collect::<Vec<_>>()
            }
            (Self::All, Value::Array(list)) => list.iter().collect(),
            (Self::All, Value::Object(map)) => map.values().collect(),
            (Self::Filter(filter), Value::Array(list)) => {
                list.iter().filter(|item| filter.matches(item)).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Converts an index, which counts from the end if it is negative.
fn offset(index: i64, list: &[Value]) -> Option<usize> {
    let size = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 {
        list.len().checked_sub(size)
    } else {
        Some(size)
    }
}

impl Filter {
    fn matches(&self, item: &Value) -> bool {
        let found = self.path.find(item);
        let Some((operator, wanted)) = &self.compared else {
            return !found.is_empty();
        };
        let Some(found) = found.first() else { return false };
        let order = match (found, wanted) {
            (Value::Number(a), Value::Number(b)) => a.as_f64().partial_cmp(&b.as_f64()),
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
            _ => None,
        };
        let Some(order) = order else {
            return *operator == "!=";
        };
        match *operator {
            "==" => order.is_eq(),
            "!=" => order.is_ne(),
            "<=" => order.is_le(),
            ">=" => order.is_ge(),
            "<" => order.is_lt(),
            _ => order.is_gt(),
        }
    }
}

/// Reads a field name up to the next unescaped `.` or `[`, and returns it with its end position.
fn name(text: &str) -> (String, usize) {
    let mut name = String::new();
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => {
                name.push(c);
                escaped = false;
            }
            '\\' => escaped = true,
            '.' | '[' => return (name, at),
            _ => name.push(c),
        }
    }
    (name, text.len())
}

/// Finds the `]` that closes a `[` that comes just before `text`. Brackets inside quotes are ignored.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0;
    let mut quote = None;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match (quote, c) {
            _ if escaped => escaped = false,
            (_, '\\') => escaped = true,
            (Some(open), c) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') if depth == 0 => return Some(at),
            (None, ']') => depth -= 1,
            (None, _) => {}
        }
    }
    None
}

fn bracket(inner: &str) -> Option<Step> {
    if inner == "*" {
        return Some(Step::All);
    }
    if let Some(condition) = inner.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        return filter(condition).map(Step::Filter);
    }
    let bound = |text: &str| {
        if text.is_empty() {
            Some(None)
        } else {
            text.parse().ok().map(Some)
        }
    };
    if let Some((start, end)) = inner
        .split_once(':')
        .and_then(|(start, end)| bound(start).zip(bound(end)))
    {
        return Some(Step::Slice(start, end));
    }
    match literal(inner)? {
        Value::String(name) => Some(Step::Field(name)),
        Value::Number(index) => index.as_i64().map(Step::Index),
        _ => None,
    }
}

fn filter(condition: &str) -> Option<Filter> {
    let found = (0..condition.len())
        .filter(|at| condition.is_char_boundary(*at))
        .find_map(|at| {
            let operator = OPERATORS
                .into_iter()
                .find(|known| condition[at..].starts_with(known))?;
            Some((at, operator))
        });
    let Some((at, operator)) = found else {
        return Some(Filter {
            path: JsonPath::parse(condition)?,
            compared: None,
        });
    };
    let value = literal(condition[at + operator.len()..].trim())?;
    Some(Filter {
        path: JsonPath::parse(&condition[..at])?,
        compared: Some((operator, value)),
    })
}

/// Parses a quoted string, a number or a boolean.
fn literal(text: &str) -> Option<Value> {
    for quote in ['\'', '"'] {
        if let Some(inner) = text.strip_prefix(quote).and_then(|text| text.strip_suffix(quote)) {
            return Some(Value::String(inner.replace('\\', "")));
        }
    }
    jsontree::parse(text.as_bytes()).ok()
}
