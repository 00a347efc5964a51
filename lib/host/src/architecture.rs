//! The CPU architectures of machines and programs, under Kubernetes' names.

use anyhow::{Context as _, ensure};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The architectures for which Trireme is built.
pub const ALL: [&str; 2] = ["amd64", "arm64"];
/// The architecture of this program.
pub const OWN: &str = if cfg!(target_arch = "x86_64") {
    "amd64"
} else if cfg!(target_arch = "aarch64") {
    "arm64"
} else {
    std::env::consts::ARCH
};

/// Returns the architecture of a program without running it, because an emulator may run a foreign one.
/// A script has none.
///
/// # Errors
/// Fails if the file can't be read.
pub fn detect(program: &Path) -> anyhow::Result<Option<&'static str>> {
    let mut header = Vec::new();
    let read = File::open(program).and_then(|file| file.take(20).read_to_end(&mut header));
    read.with_context(|| format!("failed to read {}", program.display()))?;
    // `e_machine` follows the identification and the type; see elf(5).
    Ok(
        match header.strip_prefix(b"\x7fELF").and_then(|rest| rest.get(14..)) {
            Some([62, 0]) => Some("amd64"),
            Some([183, 0]) => Some("arm64"),
            Some(_) if ALL.contains(&OWN) => Some("another architecture"),
            _ => None,
        },
    )
}

/// # Errors
/// Fails if the file can't be read, or is built for another architecture than this program.
pub fn require_own(program: &Path) -> anyhow::Result<()> {
    let found = detect(program)?.unwrap_or(OWN);
    ensure!(
        found == OWN,
        "{} is built for {found}, but this machine is {OWN}; nothing was installed",
        program.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{OWN, require_own};

    #[test]
    fn a_program_of_another_architecture_is_refused() {
        require_own(&std::env::current_exe().unwrap()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("trireme");
        for (machine, name) in [(62, "amd64"), (183, "arm64"), (243, "another architecture")] {
            let header = [&b"\x7fELF\x02\x01\x01"[..], &[0; 9], &[3, 0, machine, 0]].concat();
            std::fs::write(&program, header).unwrap();
            let said = require_own(&program).map_or_else(|error| error.to_string(), |()| String::new());
            assert_eq!(
                said.contains(&format!("is built for {name}")),
                name != OWN,
                "{said}"
            );
        }
        std::fs::write(&program, "#!/bin/sh\necho trireme 1.0.0").unwrap();
        require_own(&program).unwrap();
    }
}
