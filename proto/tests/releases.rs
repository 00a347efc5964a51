//! During an upgrade, store members of two releases work together. `tests/releases` records the messages of
//! the release from which a rolling upgrade starts. The present ones may add to that record, but must not
//! change or drop anything.

use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FileDescriptorProto};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// One line for each field, value of an enumeration, and call.
fn lines(file: &FileDescriptorProto) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for message in &file.message_type {
        lines.extend(fields(message));
        let values = message.enum_type.iter().flat_map(|kind| &kind.value);
        lines
            .extend(values.map(|value| format!("{}: {} = {}", message.name(), value.name(), value.number())));
    }
    for kind in &file.enum_type {
        let values = kind.value.iter();
        lines.extend(values.map(|value| format!("{}: {} = {}", kind.name(), value.name(), value.number())));
    }
    for service in &file.service {
        let calls = service.method.iter();
        lines.extend(calls.map(|call| {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            format!(
                "{}.{}({}{}) returns {}{}",
                service.name(),
                call.name(),
                stream(call.client_streaming()),
                call.input_type(),
                stream(call.server_streaming()),
                call.output_type()
            )
        }));
    }
    lines
}

fn fields(message: &DescriptorProto) -> impl Iterator<Item = String> {
    message.field.iter().map(|field| {
        let repeated = if field.label() == Label::Repeated {
            "repeated "
        } else {
            ""
        };
        format!(
            "{} {} = {repeated}{}{}",
            message.name(),
            field.number(),
            field.r#type().as_str_name(),
            field.type_name()
        )
    })
}

#[test]
fn members_of_the_last_release_understand_the_present_messages() {
    let folder = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo"));
    let files = protox::compile(["raftpb.proto"], [folder.join("../raft")]).expect("good");
    let file = files.file.iter().find(|file| file.package() == "raftpb");
    let present = lines(file.expect("the messages of members"));
    for entry in std::fs::read_dir(folder.join("releases")).expect("a folder") {
        let path = entry.expect("a file").path();
        let recorded = std::fs::read_to_string(&path).expect("text");
        let missing: Vec<&str> = recorded.lines().filter(|line| !present.contains(*line)).collect();
        let all: Vec<&str> = present.iter().map(String::as_str).collect();
        assert!(
            missing.is_empty(),
            "{}: {missing:#?}\nnow:\n{}",
            path.display(),
            all.join("\n")
        );
    }
}
