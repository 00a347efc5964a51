//! Objects made at random from their schemas go through protobuf and come back whole.

use jsontree::{Map, Value, json};
use kubeschema::{AnyKind, GroupVersionKind, Scalar, Schema, Shape, protobuf};

/// A sequence that is the same every time (splitmix64).
struct Sequence(u64);

impl Sequence {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    /// A value that isn't the zero of its type: zeros are left out, or written, as the type says.
    fn scalar(&mut self, scalar: Scalar) -> Value {
        let number = 1 + self.below(99);
        match scalar {
            Scalar::String => format!("t{number}é").into(),
            Scalar::Int32 | Scalar::Int64 => (i64::try_from(number).unwrap_or(1) - 200).into(),
            Scalar::Bool => true.into(),
            Scalar::Double => json!(number as f64 + 0.5),
            Scalar::Bytes => "aGVsbG8=".into(),
            Scalar::Quantity => format!("{number}Mi").into(),
            Scalar::IntOrString if number.is_multiple_of(2) => number.into(),
            Scalar::IntOrString => format!("{number}%").into(),
            Scalar::Time => "2026-01-02T03:04:05Z".into(),
            Scalar::MicroTime => "2026-01-02T03:04:05.000007Z".into(),
            Scalar::Duration => format!("{number}s").into(),
        }
    }

    /// `None` where a value would be too deep.
    fn value(&mut self, schema: Schema<'_>, depth: u32) -> Option<Value> {
        match schema.shape() {
            Shape::Scalar(scalar) => Some(self.scalar(scalar)),
            Shape::Any(AnyKind::FieldsV1) => Some(json!({"f:a": {}})),
            Shape::Any(AnyKind::SchemaOrBool) => Some(true.into()),
            Shape::Any(AnyKind::SchemaOrArray | AnyKind::SchemaOrStrings) => None,
            Shape::Any(_) => Some(json!({"apiVersion": "v1", "kind": "X", "a": [1, 2.5, null]})),
            _ if depth == 0 => None,
            Shape::List { item, .. } => {
                let count = 1 + self.below(2);
                let items: Option<Vec<Value>> = (0..count).map(|_| self.value(item, depth - 1)).collect();
                items.map(Value::Array)
            }
            Shape::Map { value, .. } => {
                let mut map = Map::new();
                for key in 0..=self.below(2) {
                    map.insert(format!("k{key}"), self.value(value, depth - 1)?);
                }
                Some(Value::Object(map))
            }
            Shape::Object(object) => {
                let mut map = Map::new();
                for (field, schema) in object.fields() {
                    // Only the envelope has them, for the object as a whole.
                    let of_envelope =
                        object.def.resource && matches!(field.json.as_ref(), "apiVersion" | "kind");
                    let chosen = !of_envelope && self.below(3) == 0;
                    if chosen && let Some(value) = self.value(schema, depth - 1) {
                        map.insert(field.json.to_string(), value);
                    }
                }
                Some(Value::Object(map))
            }
        }
    }
}

/// Checks that everything in `sent` is in `back`, which may also have the fields that a type always writes.
fn lost(sent: &Value, back: &Value, path: &str) -> Option<String> {
    match (sent, back) {
        (Value::Object(sent), Value::Object(back)) => sent.iter().find_map(|(key, value)| {
            let path = format!("{path}.{key}");
            match back.get(key) {
                Some(back) => lost(value, back, &path),
                None => Some(format!("{path} {value}")),
            }
        }),
        (Value::Array(sent), Value::Array(back)) if sent.len() == back.len() => {
            let mut pairs = sent.iter().zip(back).enumerate();
            pairs.find_map(|(i, (sent, back))| lost(sent, back, &format!("{path}[{i}]")))
        }
        _ => (sent != back).then(|| format!("{path}: {sent} became {back}")),
    }
}

#[test]
fn every_kind_goes_through_protobuf_and_comes_back_whole() {
    let mut sequence = Sequence(7);
    let mut kinds = Vec::new();
    for group in &kubeschema::discovery().groups {
        for version in &group.versions {
            let of_version = version.resources.iter();
            kinds.extend(
                of_version
                    .map(|resource| GroupVersionKind::new(&group.name, &version.version, &resource.kind)),
            );
        }
    }
    assert!(kinds.len() > 50, "{} kinds", kinds.len());
    for kind in kinds {
        let schema = kubeschema::schema_for(&kind.group, &kind.version, &kind.kind)
            .unwrap_or_else(|| panic!("{kind:?} has a schema"));
        for _ in 0..20 {
            let mut object = sequence.value(schema, 9).expect("an object");
            object["apiVersion"] = kind.api_version().into();
            object["kind"] = kind.kind.clone().into();
            let bytes = protobuf::encode(&object).unwrap_or_else(|error| panic!("{error}: {object}"));
            let (_, back) = protobuf::decode(&bytes).unwrap_or_else(|error| panic!("{error}: {object}"));
            assert_eq!(lost(&object, &back, &kind.kind), None, "{object}");
            let again = protobuf::encode(&back).expect("what was read can be written");
            assert_eq!(protobuf::decode(&again).expect("readable").1, back);
        }
    }
}
