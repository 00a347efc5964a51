//! Keeps the built-in images in the runtime: without the pause image, no pod can start.

use super::importer::Importer;
use crate::runtime::{CriRuntime, Runtime as _};
use nodeagent_images::{PAUSE, PROGRAM_PATH, builtin_names};
use std::io;
use std::path::Path;

const ELF: &[u8] = b"\x7fELF";

/// Imports the built-in images if any is missing. Returns whether it imported them.
pub(super) async fn restore(runtime: &CriRuntime, importer: &Importer) -> io::Result<bool> {
    let mut is_complete = true;
    for name in builtin_names() {
        is_complete &= runtime.image(name).await.map_err(io::Error::other)?.is_some();
    }
    if !is_complete {
        if let Some(name) = runtime.snapshotter() {
            runtime.containerd().set_default_snapshotter(name).await?;
        }
        importer.import_builtin().await?;
    }
    Ok(!is_complete)
}

/// Removes the built-in images if a power loss has damaged their unpacked files, which containerd doesn't
/// sync to disk. Sandboxes and containers are removed too, because they keep those files in use. Does nothing
/// if a sandbox is running. `dir` is an unused mount point at which the pause image is inspected.
pub(super) async fn discard_damaged(runtime: &CriRuntime, dir: &Path) -> io::Result<()> {
    if runtime.image(PAUSE).await.map_err(io::Error::other)?.is_none() {
        return Ok(());
    }
    let pods = runtime.list_pods().await.map_err(io::Error::other)?;
    if pods
        .values()
        .any(|pod| pod.sandboxes.values().any(|ready| *ready))
    {
        return Ok(());
    }
    std::fs::create_dir_all(dir)?;
    let containerd = runtime.containerd();
    let program = containerd.read_file(PAUSE, PROGRAM_PATH, dir).await?;
    if program.is_ok_and(|program| is_whole(&program)) {
        return Ok(());
    }
    tracing::warn!("the pause image is damaged; importing it again");
    runtime.remove_sandboxes().await.map_err(io::Error::other)?;
    for name in builtin_names() {
        runtime.remove_image(name).await.map_err(io::Error::other)?;
    }
    // Delete all containerd leases. An interrupted import leaves a lease that protects the damaged files from
    // garbage collection for a day, and the next import would reuse those files.
    Ok(containerd.delete_leases().await?)
}

/// Whether a 64-bit ELF file is complete: it has its header, and its section table at the end. Comparing the
/// file with the embedded program wouldn't work, because the image may come from another release.
fn is_whole(program: &[u8]) -> bool {
    let number = |at: usize, bytes: usize| {
        let digits = program.get(at..at + bytes)?.iter().rev();
        Some(digits.fold(0_usize, |number, byte| number << 8 | usize::from(*byte)))
    };
    let sections = || {
        let start = number(0x28, 8)?;
        let size = number(0x3a, 2)?;
        let count = number(0x3c, 2)?;
        program.get(start..start.checked_add(size * count)?)
    };
    program.starts_with(ELF) && sections().is_some_and(|table| table.iter().any(|byte| *byte != 0))
}

#[cfg(test)]
mod tests {
    use super::is_whole;

    #[test]
    fn a_program_that_is_empty_short_or_zeroed_at_its_end_is_damaged() {
        let mut program = std::fs::read("/bin/sh").expect("a program");
        assert!(is_whole(&program));
        let half = program.len() / 2;
        assert!(!is_whole(&[]) && !is_whole(&program[..half]));
        program[half..].fill(0);
        assert!(!is_whole(&program));
    }
}
