//! Checks that programs need no more of a machine than `docs/requirements.md` says.

use crate::platform::Platform;
use crate::shell;
use anyhow::ensure;
use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The oldest glibc that the packages run with. RHEL 9 has it.
pub const GLIBC: &str = "2.34";
/// The newest symbol version of each kind. That of libgcc is RHEL 9's too.
const NEWEST: [(&str, &str); 2] = [("GLIBC_", GLIBC), ("GCC_", "11.0")];
/// The libraries of glibc and libgcc.
const SYSTEM: [&str; 6] = [
    "ld-linux-aarch64.so.1",
    "ld-linux-x86-64.so.2",
    "libc.so.6",
    "libgcc_s.so.1",
    "libm.so.6",
    "libresolv.so.2",
];

/// Checks a program, or all programs and libraries in a directory. Besides glibc and libgcc, they may need
/// each other and `others`.
pub fn check(path: &Path, platform: Platform, others: &[&str]) -> anyhow::Result<()> {
    let files = elf_files(path)?;
    ensure!(!files.is_empty(), "{} has no program", path.display());
    let names = files.iter().filter_map(|file| file.file_name()?.to_str());
    let provided: Vec<_> = names.chain(others.iter().copied()).collect();
    for file in &files {
        let mut read = Command::new("readelf");
        read.args(["--wide", "--program-headers", "--dynamic", "--version-info"]);
        let text = shell::output(read.arg(file).env("LC_ALL", "C"))?;
        let excess: Vec<_> = excess(&text, &provided, platform.max_page_bytes)
            .into_iter()
            .collect();
        ensure!(
            excess.is_empty(),
            "{} needs {}, but packages must run with only glibc {GLIBC}; build them on Debian 12",
            file.display(),
            excess.join(", ")
        );
    }
    Ok(())
}

/// Checks that a program's GOT is read-only once it runs.
pub fn check_relro(program: &Path) -> anyhow::Result<()> {
    let mut read = Command::new("readelf");
    read.args(["--wide", "--program-headers", "--dynamic"]);
    let text = shell::output(read.arg(program).env("LC_ALL", "C"))?;
    ensure!(
        text.contains("GNU_RELRO") && text.contains("BIND_NOW"),
        "{} lacks full RELRO",
        program.display()
    );
    Ok(())
}

/// Returns the programs and libraries at or below `path`.
pub fn elf_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            files.extend(elf_files(&entry?.path())?);
        }
    } else {
        let mut magic = Vec::new();
        fs::File::open(path)?.take(4).read_to_end(&mut magic)?;
        files.extend((magic == b"\x7fELF").then(|| path.to_owned()));
    }
    Ok(files)
}

/// Returns the needs in the output of `readelf` that the oldest supported machine doesn't meet.
fn excess(readelf: &str, provided: &[&str], page_bytes: u64) -> BTreeSet<String> {
    let mut excess = BTreeSet::new();
    let mut library = "";
    for line in readelf.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["LOAD", .., alignment] => {
                let bytes = u64::from_str_radix(alignment.trim_start_matches("0x"), 16);
                if !bytes.is_ok_and(|bytes| bytes >= page_bytes) {
                    excess.insert(format!("pages of at most {alignment} bytes"));
                }
            }
            [_, "(NEEDED)", .., name] => {
                let name = name.trim_matches(['[', ']']);
                if !SYSTEM.contains(&name) && !provided.contains(&name) {
                    excess.insert(name.to_owned());
                }
            }
            [_, "Version:", _, "File:", name, ..] => library = name,
            [_, "Name:", version, ..] if SYSTEM.contains(&library) && !is_old_enough(version) => {
                excess.insert(version.to_owned());
            }
            _ => {}
        }
    }
    excess
}

fn is_old_enough(symbol_version: &str) -> bool {
    let numbers = |text: &str| -> Option<Vec<u32>> { text.split('.').map(|n| n.parse().ok()).collect() };
    NEWEST.into_iter().any(|(prefix, newest)| {
        let version = symbol_version.strip_prefix(prefix).and_then(numbers);
        version.is_some() && version <= numbers(newest)
    })
}

#[cfg(test)]
mod tests {
    use super::{GLIBC, excess};

    const READELF: &str = "
  LOAD           0x000000 0x0000000000000000 0x0000000000000000 0x01b0e4 0x01b0e4 R E 0x1000
 0x0000000000000001 (NEEDED)             Shared library: [libstdc++.so.6]
 0x0000000000000001 (NEEDED)             Shared library: [libmnl.so.0]
 0x0000000000000001 (NEEDED)             Shared library: [libc.so.6]
  000000: Version: 1  File: libmnl.so.0  Cnt: 1
  0x0010:   Name: LIBMNL_1.0  Flags: none  Version: 13
  0x0020: Version: 1  File: libgcc_s.so.1  Cnt: 2
  0x0030:   Name: GCC_4.2.0  Flags: none  Version: 15
  0x0040:   Name: GCC_12.0.0  Flags: none  Version: 9
  0x0060: Version: 1  File: libc.so.6  Cnt: 4
  0x0070:   Name: GLIBC_2.9  Flags: none  Version: 18
  0x0080:   Name: GLIBC_2.34  Flags: none  Version: 17
  0x0090:   Name: GLIBC_2.36  Flags: none  Version: 16
  0x00a0:   Name: GLIBC_ABI_DT_RELR  Flags: none  Version: 14
";

    #[test]
    fn other_libraries_and_newer_or_unknown_symbol_versions_are_refused() {
        assert_eq!(
            excess(READELF, &["libmnl.so.0"], 4096)
                .into_iter()
                .collect::<Vec<_>>(),
            ["GCC_12.0.0", "GLIBC_2.36", "GLIBC_ABI_DT_RELR", "libstdc++.so.6"]
        );
    }

    #[test]
    fn segments_must_be_aligned_to_the_largest_pages() {
        assert!(excess(READELF, &[], 65536).contains("pages of at most 0x1000 bytes"));
    }

    #[test]
    fn the_manual_and_the_installer_name_the_oldest_glibc() {
        for file in ["docs/requirements.md", "deploy/packaging/install.sh"] {
            let text = std::fs::read_to_string(format!("../{file}")).unwrap();
            assert!(text.contains(&format!("glibc {GLIBC} or later")), "{file}");
        }
    }
}
