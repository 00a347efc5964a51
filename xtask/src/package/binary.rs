//! Builds the binary as it is shipped. `up --release` and the benchmarks use the same build.

use crate::paths::Paths;
use crate::platform::Platform;
use crate::{rocksdb, shell};
use std::path::{Path, PathBuf};
use std::process::Command;

/// With full RELRO, rustc calls other crates' functions through the GOT. Without it, the calls are direct,
/// and the linker's flag still makes the GOT read-only.
const DIRECT_CALLS: &str = r#"build.rustflags=["-Crelro-level=partial", "-Clink-arg=-Wl,-z,now"]"#;

/// Builds the binary that packages contain, and returns its path.
///
/// # Errors
/// When the build fails.
pub fn build(root: &Path, is_release: bool, platform: Platform) -> anyhow::Result<PathBuf> {
    build_program(root, "trireme", is_release, platform)
}

/// Builds the program of a crate with the flags and features of the binary, so that both share
/// their dependencies.
pub fn build_program(
    root: &Path,
    name: &str,
    is_release: bool,
    platform: Platform,
) -> anyhow::Result<PathBuf> {
    let library = rocksdb::library(root, platform.cross_compiler(), rocksdb::Build::new(is_release))?;
    let target = shell::target_dir(root)?;
    // Use a separate target directory: the flags differ from other builds', so each would invalidate the
    // other's artifacts.
    let built = target.join("package-build");
    let mut build = shell::cargo(root);
    build.args(["build", "--locked", "-p", "trireme", "-p", name, "--bin", name]);
    build.env("CARGO_TARGET_DIR", &built);
    build.env("CARGO_BUILD_BUILD_DIR", &built);
    build.env("ROCKSDB_LIB_DIR", library);
    // C libraries may embed their build time. Use a constant instead of the commit time, because cargo
    // doesn't rebuild them for each commit.
    build.env("SOURCE_DATE_EPOCH", "0");
    // Otherwise the crate links an AWS-LC that it finds on the machine.
    build.env("AWS_LC_SYS_USE_SYSTEM", "0");
    // jemalloc would take these from the machine that builds it, and doesn't start with larger pages.
    for (name, bits) in [
        ("PAGE", platform.max_page_bytes.ilog2()),
        ("HUGEPAGE", 21),
        ("VADDR", 48),
    ] {
        build.env(format!("JEMALLOC_SYS_WITH_LG_{name}"), bits.to_string());
    }
    platform.select(&mut build);
    if is_release {
        build.arg("--release");
    }
    build.args(["--config", DIRECT_CALLS]);
    Paths::new(root, &built)?.remove_from(&mut build);
    shell::run(&mut build)?;
    // With `--target`, cargo puts its output into a subdirectory named after the target.
    let target_directory = if platform.is_native() {
        built
    } else {
        built.join(platform.target())
    };
    Ok(target_directory
        .join(if is_release { "release" } else { "debug" })
        .join(name))
}

/// Writes the binary as it is shipped: without symbols. A panic still names its file and line.
///
/// # Errors
/// When `strip` fails.
pub fn strip(built: &Path, shipped: &Path, platform: Platform) -> anyhow::Result<()> {
    let mut strip = Command::new(platform.tool("strip"));
    shell::run(strip.arg("--strip-unneeded").arg(built).arg("-o").arg(shipped))
}
