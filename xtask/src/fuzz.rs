//! `cargo xtask fuzz`: runs the targets of `chaos-tests/fuzz` under libFuzzer, on the stable toolchain.

use crate::shell;
use std::path::Path;
use std::process::Command;

const TARGETS: [&str; 9] = [
    "cel",
    "protobuf",
    "patches",
    "selectors",
    "spdy",
    "hpack",
    "store-requests",
    "log-frames",
    "snapshot-files",
];

#[derive(Debug, clap::Args)]
pub struct Options {
    /// How long each target runs
    #[arg(long, default_value_t = 600)]
    seconds: u32,
    /// The targets [default: all]
    #[arg(value_name = "TARGET", value_parser = TARGETS, default_values = TARGETS, hide_default_value = true)]
    targets: Vec<String>,
}

/// Runs the targets one after the other. Corpora and failing inputs stay in `target/fuzz`.
///
/// # Errors
/// When an input makes a target crash, hang or use more than 2 GiB.
pub fn run(root: &Path, Options { seconds, targets }: &Options) -> anyhow::Result<()> {
    let mut build = shell::cargo(root);
    build.args(["build", "--locked", "-p", "chaos-fuzz", "--features", "libfuzzer"]);
    shell::run(build.env(
        "RUSTC_WORKSPACE_WRAPPER",
        root.join("chaos-tests/fuzz/instrument"),
    ))?;
    let built = shell::target_dir(root)?;
    for name in targets {
        let corpus = built.join("fuzz").join(name);
        std::fs::create_dir_all(&corpus)?;
        let mut fuzzer = Command::new(built.join("debug/fuzz"));
        fuzzer
            .env("FUZZ_TARGET", name)
            .env("FUZZ_CORPUS", &corpus)
            .arg(&corpus);
        fuzzer.arg(format!("-artifact_prefix={}-", corpus.display()));
        fuzzer.arg(format!("-max_total_time={seconds}"));
        fuzzer.args([
            "-timeout=60",
            "-rss_limit_mb=2048",
            "-print_final_stats=1",
            "-print_funcs=0",
        ]);
        shell::step(name, || shell::run(&mut fuzzer))?;
    }
    Ok(())
}
