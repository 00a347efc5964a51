//! Generates the `.proto` files for etcd and the CRI from upstream's.
//!
//! Only the interface is taken: names, numbers and types. Comments and options are dropped, and with them the
//! imports of Go's code generators. Each package becomes one file, sorted by name.

use crate::protobuf::{self, Type};
use anyhow::{Context as _, ensure};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, ServiceDescriptorProto};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

pub const ETCD_PACKAGES: [&str; 7] = [
    "authpb",
    "etcdserverpb",
    "membershippb",
    "mvccpb",
    "v3electionpb",
    "v3lockpb",
    "versionpb",
];

/// What Trireme adds to the entries of etcd's log. It replaces the closing brace of `InternalRaftRequest`.
const CHECKPOINT: &str = "  // Not etcd's: a place in the log where members compare what they hold.
  CheckpointRequest checkpoint = 20000;
  // Not etcd's: a reading of the clock by which leases age, and the leases that it renews.
  LeaseClockRequest lease_clock = 20025;
}

message LeaseClockRequest {
  // The term whose leader has read its clock. In an entry of another term, the request has no effect.
  uint64 term = 1;
  // How far that clock had run.
  uint64 elapsed_nanos = 2;
  // The index that the leader had applied before it read the clock.
  uint64 applied = 3;
  repeated int64 renewed = 4;
}

message CheckpointRequest {
  // What is hashed, and how.
  uint32 definition = 1;
}";

pub fn etcd(source: &Path, package: &str) -> anyhow::Result<String> {
    let mut files = Vec::new();
    for module in ["api", "server"] {
        collect(&source.join(module), package, &mut files)?;
    }
    ensure!(!files.is_empty(), "{} has no package {package}", source.display());
    render(package, &files)
}

pub fn cri(source: &Path) -> anyhow::Result<String> {
    let path = source.join("staging/src/k8s.io/cri-api/pkg/apis/runtime/v1/api.proto");
    render("runtime.v1", &[protobuf::read(&path)?])
}

/// Searches for the package's directory, whose depth differs between etcd's repository and a vendored copy.
fn collect(directory: &Path, package: &str, files: &mut Vec<FileDescriptorProto>) -> anyhow::Result<()> {
    let entries =
        std::fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))?;
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            collect(&path, package, files)?;
        } else if directory.ends_with(package) && path.extension().is_some_and(|ending| ending == "proto") {
            files.push(protobuf::read(&path)?);
        }
    }
    Ok(())
}

fn render(package: &str, files: &[FileDescriptorProto]) -> anyhow::Result<String> {
    let mut writer = Writer::default();
    for item in sorted(
        files.iter().flat_map(|file| &file.enum_type),
        EnumDescriptorProto::name,
    ) {
        writer.enumeration(item, "")?;
    }
    for item in sorted(
        files.iter().flat_map(|file| &file.message_type),
        DescriptorProto::name,
    ) {
        writer.message(item)?;
    }
    for item in sorted(
        files.iter().flat_map(|file| &file.service),
        ServiceDescriptorProto::name,
    ) {
        writer.service(item)?;
    }
    let mut text =
        String::from("// Written by `cargo xtask gen-proto`; do not edit.\nsyntax = \"proto3\";\n");
    writeln!(text, "package {package};\n")?;
    for import in writer.used_packages.iter().filter(|used| **used != package) {
        writeln!(text, "import \"{import}.proto\";")?;
    }
    Ok(format!("{text}\n{}", writer.body))
}

fn sorted<'a, T>(items: impl Iterator<Item = &'a T>, name: fn(&T) -> &str) -> Vec<&'a T> {
    let by_name: BTreeMap<&str, &T> = items.map(|item| (name(item), item)).collect();
    by_name.into_values().collect()
}

#[derive(Default)]
struct Writer {
    body: String,
    used_packages: BTreeSet<&'static str>,
}

impl Writer {
    /// Notes the package of a type, and returns its name.
    fn used<'a>(&mut self, name: &'a str) -> &'a str {
        let first = name.split('.').next();
        self.used_packages
            .extend(ETCD_PACKAGES.into_iter().find(|package| first == Some(package)));
        name
    }

    fn message(&mut self, message: &DescriptorProto) -> std::fmt::Result {
        writeln!(self.body, "message {} {{", message.name())?;
        for nested in sorted(message.enum_type.iter(), EnumDescriptorProto::name) {
            self.enumeration(nested, "  ")?;
        }
        for nested in message
            .nested_type
            .iter()
            .filter(|nested| !protobuf::is_map_entry(nested))
        {
            self.message(nested)?;
        }
        for fields in message
            .field
            .chunk_by(|one, next| one.oneof_index == next.oneof_index)
        {
            // The parser makes up a oneof for each `optional` field.
            let index = fields[0].oneof_index.filter(|_| !fields[0].proto3_optional());
            let oneof = index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
            if let Some(oneof) = oneof {
                writeln!(self.body, "  oneof {} {{", oneof.name())?;
            }
            for field in fields {
                let written = match Type::from_field(field, message) {
                    Type::Single(name) if field.proto3_optional() => format!("optional {}", self.used(&name)),
                    Type::Single(name) => self.used(&name).to_owned(),
                    Type::Repeated(name) => format!("repeated {}", self.used(&name)),
                    Type::Map { key, value } => format!("map<{key},{}>", self.used(&value)),
                };
                writeln!(self.body, "  {written} {} = {};", field.name(), field.number())?;
            }
            if oneof.is_some() {
                writeln!(self.body, "  }}")?;
            }
        }
        let end = if message.name() == "InternalRaftRequest" {
            CHECKPOINT
        } else {
            "}"
        };
        writeln!(self.body, "{end}\n")
    }

    fn enumeration(&mut self, item: &EnumDescriptorProto, indent: &str) -> std::fmt::Result {
        let mut values: Vec<(i32, &str)> = item
            .value
            .iter()
            .map(|value| (value.number(), value.name()))
            .collect();
        values.sort_unstable();
        writeln!(self.body, "{indent}enum {} {{", item.name())?;
        if values.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            writeln!(self.body, "{indent}  option allow_alias = true;")?;
        }
        for (number, name) in values {
            writeln!(self.body, "{indent}  {name} = {number};")?;
        }
        writeln!(self.body, "{indent}}}\n")
    }

    fn service(&mut self, service: &ServiceDescriptorProto) -> std::fmt::Result {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        writeln!(self.body, "service {} {{", service.name())?;
        for method in sorted(service.method.iter(), |method| method.name()) {
            let input = [stream(method.client_streaming()), self.used(method.input_type())].concat();
            let output = [stream(method.server_streaming()), self.used(method.output_type())].concat();
            writeln!(
                self.body,
                "  rpc {}( {input} ) returns ( {output} );",
                method.name()
            )?;
        }
        writeln!(self.body, "}}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_files_are_as_the_generator_writes_them() {
        for committed in [
            include_str!("../../../proto/cri/runtime.proto"),
            include_str!("../../../proto/etcd/etcdserverpb.proto"),
            include_str!("../../../proto/etcd/v3electionpb.proto"),
        ] {
            let upstream = protobuf::parse(&committed.replace(CHECKPOINT, "}")).unwrap();
            let package = upstream.package().to_owned();
            assert_eq!(render(&package, &[upstream]).unwrap(), committed);
        }
    }

    #[test]
    fn optional_fields_stay_optional_and_options_go() {
        let source = r#"syntax = "proto3"; import "gogo.proto";
            message A { optional int64 size = 1 [(gogo.nullable) = false]; }"#;
        let text = render("p", &[protobuf::parse(source).unwrap()]).unwrap();
        assert!(
            text.ends_with("package p;\n\n\nmessage A {\n  optional int64 size = 1;\n}\n\n"),
            "{text}"
        );
    }
}
