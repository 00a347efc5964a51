//! The OpenAPI v3 definitions of built-in types, with the shapes and descriptions of `k8s-openapi`.
//!
//! That crate builds each definition with code, which takes megabytes and is slow to compile.
//! So `cargo xtask gen-definitions` runs that code, and the binary has only its compressed results.

use jsontree::{Map, Value};

/// What precedes a definition's name in a reference to it.
pub const REF: &str = "#/components/schemas/";

static TABLE: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/table.rs"));

/// Returns the definitions with these names, and all that they reference.
/// Names of other than built-in types are skipped.
pub fn with_references(mut names: Vec<String>) -> Map {
    let mut definitions = Map::new();
    while let Some(name) = names.pop() {
        if !definitions.contains_key(&name)
            && let Some(definition) = definition(&name)
        {
            add_references(&definition, &mut names);
            definitions.insert(name, definition);
        }
    }
    definitions
}

fn definition(name: &str) -> Option<Value> {
    let index = TABLE.binary_search_by_key(&name, |(name, _)| name).ok()?;
    let json = lz4_flex::block::decompress_size_prepended(TABLE[index].1).expect("the table has LZ4 blocks");
    Some(jsontree::parse(&json).expect("the table has JSON"))
}

fn add_references(value: &Value, names: &mut Vec<String>) {
    match value {
        Value::String(text) => names.extend(text.strip_prefix(REF).map(str::to_owned)),
        Value::Array(items) => items.iter().for_each(|item| add_references(item, names)),
        Value::Object(fields) => fields.values().for_each(|field| add_references(field, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_comes_with_all_that_it_references() {
        let names = ["io.k8s.api.coordination.v1.Lease", "com.example.v1.Toy"];
        let found = with_references(names.map(str::to_owned).into());
        let kinds: Vec<_> = found.keys().filter_map(|name| name.rsplit('.').next()).collect();
        assert_eq!(
            kinds.join(" "),
            "Lease LeaseSpec FieldsV1 ManagedFieldsEntry MicroTime ObjectMeta OwnerReference Time"
        );
    }

    #[test]
    fn every_definition_can_be_read() {
        let names = TABLE.iter().map(|(name, _)| (*name).to_owned());
        assert_eq!(with_references(names.collect()).len(), TABLE.len());
    }
}
