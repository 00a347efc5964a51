//! Compiles the protocol definitions with protox, so that protoc isn't needed.

use prost_types::FileDescriptorSet;
use protox::prost::Message as _;
use std::path::{Path, PathBuf};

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

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=etcd");
    println!("cargo:rerun-if-changed=cri");
    println!("cargo:rerun-if-changed=containerd");
    println!("cargo:rerun-if-changed=csi");
    println!("cargo:rerun-if-changed=dra");
    println!("cargo:rerun-if-changed=devices");
    println!("cargo:rerun-if-changed=raft");
    let etcd = compile(
        "etcd",
        &["etcdserverpb.proto", "v3electionpb.proto", "v3lockpb.proto"],
    )?;
    // The descriptors are saved for the JSON gateway, which reads and writes messages by reflection.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("etcd.descriptors"), etcd.encode_to_vec())?;
    compile("cri", &["runtime.proto"])?;
    compile(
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
    )?;
    compile("csi", &["csi.proto", "pluginregistration.proto"])?;
    compile("dra", &["dra.proto"])?;
    compile("devices", &["deviceplugin.proto", "podresources.proto"])?;
    if Path::new("raft/raftpb.proto").exists() {
        compile("raft", &["raftpb.proto"])?;
    }
    Ok(())
}

fn compile(folder: &str, files: &[&str]) -> Result<FileDescriptorSet, Box<dyn std::error::Error>> {
    let descriptors = protox::compile(files, [folder])?;
    // Keys and values use `Bytes`, so that they aren't copied on their way from the socket to the raft log.
    tonic_prost_build::configure()
        .bytes(".")
        .build_server(folder != "containerd")
        .skip_debug(SECRET)
        .compile_fds(descriptors.clone())?;
    Ok(descriptors)
}
