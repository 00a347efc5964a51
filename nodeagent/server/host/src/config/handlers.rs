//! Additional runtime handlers of the agent's containerd, which RuntimeClasses refer to.

use kuberules::names::is_dns1123_label;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The handler of pods without a RuntimeClass.
pub const DEFAULT: &str = "runc";
const SHIM: &str = "containerd-shim-";

/// A runtime handler, parsed from `NAME=PROGRAM`, or from `NAME` if the program has the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeHandler {
    pub name: String,
    /// An OCI runtime that accepts runc's command line, or a containerd shim.
    /// A bare name is looked up in `PATH`.
    program: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandlerError {
    #[error("the name must be a valid RuntimeClass handler: up to 63 lowercase letters, digits and `-`")]
    Name,
    #[error("the program must be a name or an absolute path")]
    Program,
    #[error("the program {} isn't installed", .0.display())]
    Missing(PathBuf),
    #[error("gVisor runs pods only through its own shim; specify containerd-shim-runsc-v1 as the program")]
    NeedsShim,
}

impl FromStr for RuntimeHandler {
    type Err = HandlerError;

    fn from_str(text: &str) -> Result<Self, HandlerError> {
        let (name, program) = text.split_once('=').unwrap_or((text, text));
        if !is_dns1123_label(name) {
            return Err(HandlerError::Name);
        }
        if program.is_empty() || (program.contains('/') && !program.starts_with('/')) {
            return Err(HandlerError::Program);
        }
        if Path::new(program).ends_with("runsc") {
            return Err(HandlerError::NeedsShim);
        }
        Ok(Self {
            name: name.to_owned(),
            program: program.into(),
        })
    }
}

impl RuntimeHandler {
    /// Checks that the handler's program is installed.
    pub fn check(&self) -> Result<(), HandlerError> {
        if crate::programs::find(&self.program.to_string_lossy()).is_some() {
            return Ok(());
        }
        Err(HandlerError::Missing(self.program.clone()))
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns the runtime type of a shim, such as `io.containerd.runsc.v1` for `containerd-shim-runsc-v1`.
    /// `None` for other programs.
    pub fn shim_type(&self) -> Option<String> {
        let name = self.program.file_name()?.to_str()?;
        let (runtime, version) = name.strip_prefix(SHIM)?.rsplit_once('-')?;
        Some(format!("io.containerd.{runtime}.{version}"))
    }
}
