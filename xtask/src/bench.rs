//! `cargo xtask bench` and `scale` build and run the client in `chaos-tests/load`.

use crate::platform::Platform;
use crate::{package, rocksdb, shell, test};
use std::path::Path;
use std::process::Command;

const CLIENT: &str = "chaos-load";

/// Passes `arguments` to the client. Without a benchmark's name, measures the footprint of this
/// clone's build.
///
/// # Errors
/// When a build or the benchmark fails.
pub fn run(root: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let release = |program| package::build_program(root, program, true, Platform::native()?);
    let (binary, client) = match arguments {
        [] => {
            rocksdb::ensure(root)?;
            let binary = test::build_binary(root)?;
            shell::run(shell::cargo(root).args([
                "build",
                "--locked",
                "--workspace",
                "--example=empty",
                "--bin",
                CLIENT,
            ]))?;
            let client = binary.with_file_name(CLIENT);
            (binary, client)
        }
        ["--release"] => (release("trireme")?, release(CLIENT)?),
        _ => return shell::run(Command::new(release(CLIENT)?).arg("bench").args(arguments)),
    };
    shell::run(
        Command::new(client)
            .args(["bench", "footprint", "--rounds", "1", "--binary"])
            .arg(binary),
    )
}

/// The paths in `arguments` are relative to the caller's directory.
pub fn scale(root: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let run = ["run", "--locked", "-p", CLIENT, "--", "scale"];
    shell::run(shell::cargo(root).current_dir(".").args(run).args(arguments))
}
