//! Installs programs that Debian lacks from conda-forge.

use crate::shell;
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// A program that has the name of its package, in a pinned version.
pub struct Program {
    name: &'static str,
    version: &'static str,
}

pub const ACTIONLINT: Program = Program {
    name: "actionlint",
    version: "1.7.12",
};
pub const LYCHEE: Program = Program {
    name: "lychee",
    version: "0.23.0",
};
pub const MDBOOK: Program = Program {
    name: "mdbook",
    version: "0.5.2",
};

impl Program {
    /// Returns a command that runs the program. The first call installs it into the cache directory.
    ///
    /// # Errors
    /// When it can't be installed.
    pub fn command(&self) -> anyhow::Result<Command> {
        let Self { name, version } = self;
        let prefix = shell::cache()?.join(format!("{name}-{version}"));
        let program = prefix.join("bin").join(name);
        if !program.is_file() {
            install(&prefix, &[&format!("{name}=={version}")])
                .with_context(|| format!("failed to install {name}"))?;
        }
        Ok(Command::new(program))
    }
}

/// Installs `packages` in `prefix`, where their programs are in `bin`.
///
/// # Errors
/// When micromamba is missing, or fails.
pub fn install(prefix: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let micromamba =
        shell::find("micromamba").context("micromamba is needed, to get programs from conda-forge")?;
    let mut install = Command::new(micromamba);
    install.args(["create", "--yes", "--override-channels", "--channel=conda-forge"]);
    shell::run(install.arg("--prefix").arg(prefix).args(packages))
}
