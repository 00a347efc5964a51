//! Compiles the small static program that the `hello` and `pause` images contain, for embedding into the main
//! binary. The program isn't a crate of the workspace, because it is built for a different target.

use std::path::PathBuf;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=hello");
    println!("cargo::rerun-if-changed=build.rs");
    let variable = |name: &str| std::env::var_os(name).unwrap_or_else(|| panic!("cargo sets {name}"));
    let out = PathBuf::from(variable("OUT_DIR")).join("hello");
    let mut compiler = Command::new(variable("RUSTC"));
    // Cargo sets `RUSTC_LINKER` when it builds for another architecture.
    if let Some(linker) = std::env::var_os("RUSTC_LINKER") {
        compiler
            .arg("-C")
            .arg(format!("linker={}", linker.to_string_lossy()));
    }
    let status = compiler
        .args([
            "hello/main.rs",
            "--crate-name",
            "hello",
            "--crate-type",
            "bin",
            "--edition",
            "2024",
        ])
        .args([
            "-C",
            "target-feature=+crt-static",
            "-C",
            "opt-level=s",
            "-C",
            "panic=abort",
        ])
        .args([
            "-C",
            "strip=symbols",
            "-C",
            "codegen-units=1",
            "-C",
            "lto=fat",
            "-D",
            "warnings",
        ])
        .arg("--target")
        .arg(variable("TARGET"))
        .arg("-o")
        .arg(&out)
        .status()
        .expect("rustc starts");
    assert!(status.success(), "compiling hello/main.rs failed: {status}");
    let program = std::fs::read(&out).expect("rustc has written the program");
    let compressed = lz4_flex::block::compress_prepend_size(&program);
    std::fs::write(out.with_extension("lz4"), compressed).expect("OUT_DIR is writable");
}
