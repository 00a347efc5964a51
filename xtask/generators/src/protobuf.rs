//! Parses single `.proto` files. Imports aren't followed, so the names of types stay as they are written.

use anyhow::Context as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use std::path::Path;

pub fn read(path: &Path) -> anyhow::Result<FileDescriptorProto> {
    let source =
        std::fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))?;
    parse(&source).with_context(|| format!("failed to parse {}", path.display()))
}

pub fn parse(source: &str) -> Result<FileDescriptorProto, protox::Error> {
    Ok(protox::file::File::from_source("input.proto", source)?
        .file_descriptor_proto()
        .clone())
}

/// The type of a field. The names are those of scalars, such as `int32`, or of messages and enums.
pub enum Type {
    Single(String),
    Repeated(String),
    Map { key: String, value: String },
}

impl Type {
    pub fn from_field(field: &FieldDescriptorProto, message: &DescriptorProto) -> Self {
        let mut entries = message.nested_type.iter().filter(|nested| is_map_entry(nested));
        let entry = entries.find(|entry| entry.name() == field.type_name());
        match entry.map(|entry| entry.field.as_slice()) {
            Some([key, value]) => Self::Map {
                key: type_name(key),
                value: type_name(value),
            },
            _ if field.label() == Label::Repeated => Self::Repeated(type_name(field)),
            _ => Self::Single(type_name(field)),
        }
    }
}

/// Says whether the parser has made up this message for a map.
pub fn is_map_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry())
}

fn type_name(field: &FieldDescriptorProto) -> String {
    let scalar = || {
        field
            .r#type()
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase()
    };
    field.type_name.clone().unwrap_or_else(scalar)
}
