//! Keeps this machine's paths out of binaries, so that builds in different directories are identical.

use anyhow::Context as _;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directories of a build, each with the path that replaces it in the output.
/// Later entries take precedence.
pub struct Paths(Vec<(PathBuf, &'static str)>);

impl Paths {
    /// Returns the path mappings for building the workspace `root` into `target`.
    ///
    /// # Errors
    /// When a directory doesn't exist or the user's home isn't known.
    pub fn new(root: &Path, target: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(target).with_context(|| format!("making {}", target.display()))?;
        Ok(Self(vec![
            (root.canonicalize()?, "/trireme"),
            (target.canonicalize()?, "/build"),
            (cargo_home()?, "/cargo"),
        ]))
    }

    /// Adds the flags that remap these paths to a `cargo build` command.
    pub fn remove_from(&self, build: &mut Command) {
        let flags = self.0.iter().map(|(directory, name)| {
            let flag = format!("--remap-path-prefix={}={name}", directory.display());
            serde_json::Value::String(flag).to_string()
        });
        let flags: Vec<String> = flags.collect();
        // Unlike `RUSTFLAGS`, `--config` adds to the flags in `.cargo/config.toml` instead of replacing them.
        build.arg("--config");
        build.arg(format!("build.rustflags=[{}]", flags.join(",")));
        for variable in ["CFLAGS", "CXXFLAGS"] {
            let given = env::var(variable).unwrap_or_default();
            build.env(variable, format!("{given} {}", self.c_flags().join(" ")).trim());
        }
    }

    /// Returns the flags that remap the paths for C and C++ compilers.
    fn c_flags(&self) -> Vec<String> {
        let flag = |(directory, name): &(PathBuf, &str)| c_flag(directory, name);
        self.0.iter().map(flag).collect()
    }
}

/// Returns the C compiler flag that remaps cargo's home directory, which holds the sources of dependencies.
///
/// # Errors
/// When the user's home isn't known.
pub fn c_flag_of_libraries() -> anyhow::Result<String> {
    Ok(c_flag(&cargo_home()?, "/cargo"))
}

fn c_flag(directory: &Path, name: &str) -> String {
    format!("-ffile-prefix-map={}={name}", directory.display())
}

fn cargo_home() -> anyhow::Result<PathBuf> {
    if let Some(directory) = env::var_os("CARGO_HOME") {
        return Ok(directory.into());
    }
    let home = env::var_os("HOME").context("neither CARGO_HOME nor HOME is set")?;
    Ok(PathBuf::from(home).join(".cargo"))
}

#[cfg(test)]
mod tests {
    use super::Paths;
    use std::path::Path;
    use std::process::Command;

    const MANIFEST: &str =
        "[package]\nname = \"small\"\nversion = \"1.0.0\"\nedition = \"2024\"\n[workspace]\n";
    /// A build script whose generated code embeds its own path through `file!()`, as real generated code may.
    const BUILD: &str = r#"fn main() {
        let out = std::env::var("OUT_DIR").unwrap();
        std::fs::write(format!("{out}/made.rs"), "pub fn place() -> &'static str { file!() }").unwrap();
    }"#;
    const MAIN: &str = r#"include!(concat!(env!("OUT_DIR"), "/made.rs"));
        fn main() { println!("{} {}", file!(), place()); }"#;

    fn build(directory: &Path) -> Vec<u8> {
        std::fs::create_dir_all(directory.join("src")).expect("made");
        for (file, text) in [
            ("Cargo.toml", MANIFEST),
            ("build.rs", BUILD),
            ("src/main.rs", MAIN),
        ] {
            std::fs::write(directory.join(file), text).expect("written");
        }
        let target = directory.join("target");
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(directory)
            .args(["build", "--quiet", "--offline"]);
        cargo.env("CARGO_TARGET_DIR", &target);
        cargo.env("CARGO_BUILD_BUILD_DIR", &target);
        Paths::new(directory, &target)
            .expect("folders")
            .remove_from(&mut cargo);
        assert!(cargo.status().expect("cargo").success());
        std::fs::read(target.join("debug/small")).expect("built")
    }

    #[test]
    fn builds_in_different_folders_give_the_same_program() {
        let directory = tempfile::tempdir().expect("a folder");
        let first = build(&directory.path().join("a"));
        let second = build(&directory.path().join("another/place"));
        assert!(first == second, "the programs differ");
    }
}
