//! Loads the programs of a release with the oldest libraries that `docs/requirements.md` names.
//!
//! The packaging compares only symbol versions, and libseccomp has none.

use crate::platform::Platform;
use crate::{package, tools};
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Fails if `binary` or a bundled program lacks a library or a symbol.
pub fn check(binary: &Path, platform: Platform) -> anyhow::Result<()> {
    let oldest = tools::OLDEST_LIBRARIES.directory()?.join("lib");
    let bundle = tools::bundle(platform, tools::Bundle::Programs)?
        .directory()?
        .join("files/lib/trireme");
    let loader = oldest.join("ld-linux-x86-64.so.2");
    let directories = [oldest, bundle.join("lib")];
    let mut programs = package::elf_files(&bundle)?;
    programs.push(binary.to_owned());
    for program in programs {
        // This is what `ldd -r` does. It exits with 0 even if something is missing.
        let output = Command::new(&loader)
            .arg("--library-path")
            .arg(std::env::join_paths(&directories)?)
            .arg(&program)
            .envs(["LD_TRACE_LOADED_OBJECTS", "LD_BIND_NOW", "LD_WARN"].map(|name| (name, "1")))
            .output()
            .with_context(|| format!("failed to start {}", loader.display()))?;
        let trace = [output.stdout, output.stderr].concat();
        let trace = String::from_utf8_lossy(&trace);
        ensure!(
            output.status.success() && is_resolved(&trace, &directories),
            "{} doesn't load with only the oldest libraries:\n{trace}",
            program.display()
        );
    }
    Ok(())
}

/// The loader falls back on this machine's libraries, which don't count.
fn is_resolved(trace: &str, directories: &[PathBuf]) -> bool {
    trace.lines().map(str::trim).all(|line| {
        let Some((mapped, _address)) = line.split_once(" (0x") else {
            return line == "statically linked";
        };
        let file = mapped.split_once(" => ").map_or(mapped, |(_, file)| file);
        file == "linux-vdso.so.1" || directories.iter().any(|own| Path::new(file).starts_with(own))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_symbol_or_a_library_of_this_machine_is_refused() {
        let loaded = "\tlinux-vdso.so.1 (0x7ffd)\n\tlibc.so.6 => /old/libc.so.6 (0x7f01)\n";
        let is_resolved = |line: &str| super::is_resolved(&format!("{loaded}{line}"), &["/old".into()]);
        assert!(is_resolved("\t/old/ld-linux-x86-64.so.2 (0x7f03)"));
        for line in [
            "undefined symbol: seccomp_precompute\t(runc)",
            "/old/a: /old/libc.so.6: version `GLIBC_2.38' not found (required by /old/a)",
            "\tlibmnl.so.0 => not found",
            "\tlibstdc++.so.6 => /lib/x86_64-linux-gnu/libstdc++.so.6 (0x7f02)",
        ] {
            assert!(!is_resolved(line), "{line}");
        }
    }
}
