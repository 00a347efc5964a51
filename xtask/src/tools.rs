//! Programs that the checks need and Debian 12 doesn't have.
//! They are installed into the cache directory, once.

use crate::shell;
use std::path::{Path, PathBuf};

/// A program from crates.io.
pub struct Tool {
    name: &'static str,
    version: &'static str,
}

pub const DENY: Tool = Tool {
    name: "cargo-deny",
    version: "0.20.2",
};
pub const NEXTEST: Tool = Tool {
    name: "cargo-nextest",
    version: "0.9.143",
};

impl Tool {
    /// Returns the program's path. If it isn't on the PATH, the first call builds it, which takes
    /// some minutes.
    ///
    /// # Errors
    /// When it can't be built.
    pub fn find(&self) -> anyhow::Result<PathBuf> {
        let tools = shell::cache()?.join("tools");
        let program = shell::find(self.name).unwrap_or_else(|| tools.join("bin").join(self.name));
        if !program.is_file() {
            // Build outside the workspace, so that its configuration and lock file don't apply.
            // These tools do little work, so a debug build is enough.
            let mut install = shell::cargo(Path::new("/"));
            install.args([
                "install",
                self.name,
                "--locked",
                "--debug",
                "--version",
                self.version,
                "--root",
            ]);
            shell::run(install.arg(&tools).env("CARGO_PROFILE_DEV_DEBUG", "0"))?;
        }
        Ok(program)
    }
}
