//! Generates `src/generated` from the protocol definitions, with protox, so that protoc isn't needed.
//!
//! The code is committed, because a build script would add protox and its dependencies to every first build.

use prost_types::FileDescriptorSet;
use protox::prost::Message as _;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

type Error = Box<dyn std::error::Error>;

/// Messages with passwords or tokens. `src/secret.rs` implements `Debug` for them without the secrets.
const SECRET: [&str; 9] = [
    ".authpb.User",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.InternalAuthenticateRequest",
    ".csi.v1.NodeStageVolumeRequest",
    ".csi.v1.NodePublishVolumeRequest",
    ".csi.v1.NodeExpandVolumeRequest",
];

/// Each directory with the files to compile.
const PROTOCOLS: [(&str, &[&str]); 7] = [
    (
        "etcd",
        &["etcdserverpb.proto", "v3electionpb.proto", "v3lockpb.proto"],
    ),
    ("cri", &["runtime.proto"]),
    (
        "containerd",
        &[
            "containers.proto",
            "content.proto",
            "diff.proto",
            "images.proto",
            "leases.proto",
            "namespaces.proto",
            "snapshots.proto",
            "tasks.proto",
            "types.proto",
        ],
    ),
    ("csi", &["csi.proto", "pluginregistration.proto"]),
    ("dra", &["dra.proto"]),
    ("devices", &["deviceplugin.proto", "podresources.proto"]),
    ("raft", &["raftpb.proto"]),
];

#[test]
fn the_generated_code_is_up_to_date() -> Result<(), Error> {
    let tests = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let root = tests.join("..");
    let out = tempfile::tempdir()?;
    for (directory, files) in PROTOCOLS {
        let descriptors = protox::compile(files, [root.join(directory)])?;
        if directory == "etcd" {
            // The JSON gateway reads and writes messages by reflection.
            fs::write(out.path().join("etcd.descriptors"), descriptors.encode_to_vec())?;
        }
        generate(descriptors, directory != "containerd", out.path())?;
    }
    let expected = contents(out.path())?;
    let committed = root.join("src/generated");
    if std::env::var_os("TRIREME_GENERATED").is_some_and(|value| value == "write") {
        for name in contents(&committed)?.keys() {
            fs::remove_file(committed.join(name))?;
        }
        for (name, content) in &expected {
            fs::write(committed.join(name), content)?;
        }
    }
    assert!(
        contents(&committed)? == expected,
        "run `TRIREME_GENERATED=write cargo test -p proto-tests --test generated`"
    );
    Ok(())
}

fn generate(descriptors: FileDescriptorSet, has_server: bool, out: &Path) -> std::io::Result<()> {
    // Keys and values use `Bytes`, so that they aren't copied on their way from the socket to the raft log.
    tonic_prost_build::configure()
        .bytes(".")
        .build_server(has_server)
        .skip_debug(SECRET)
        .out_dir(out)
        .compile_fds(descriptors)
}

fn contents(directory: &Path) -> std::io::Result<BTreeMap<OsString, Vec<u8>>> {
    fs::read_dir(directory)?
        .map(|entry| {
            let entry = entry?;
            Ok((entry.file_name(), fs::read(entry.path())?))
        })
        .collect()
}
