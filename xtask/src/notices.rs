//! Collects the licence notices of everything that is in the binary.
//!
//! A crate's notices are the licence files anywhere in its source, so bundled C and C++ libraries count too.
//! Files in [`SUPPLEMENTS`] add what those lack.
//!
//! cargo-about 0.9 reports only the licences that a crate declares, so without an entry for each such file it
//! would silently drop the BSD licence of the LZ4 in `lz4-sys` and the NOTICE of `object_store`.

use crate::platform::Platform;
use crate::{bill_of_materials, shell};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Has a file `CRATE.txt` for each crate whose source lacks a notice, or has it only in comments.
const SUPPLEMENTS: &str = "deploy/packaging/notices";
/// What doesn't come from crates, and the file with its notices. The console's build writes those in `dist`.
const OTHER_PARTS: [(&str, &str); 4] = [
    ("libstdc++", "deploy/packaging/notices/libstdc++.txt"),
    ("derived data", "deploy/packaging/notices/derived-data.txt"),
    ("the console's npm packages", "apiserver/console/dist/licenses.md"),
    ("the console's font", "apiserver/console/dist/font-license.txt"),
];
/// The notices of statically linked C and C++ code, by crate. The crate's own notice doesn't replace them.
const BUNDLED: [(&str, &str); 6] = [
    ("aws-lc-sys", "aws-lc/LICENSE"),
    ("aws-lc-sys", "aws-lc/third_party/fiat/LICENSE"),
    ("librocksdb-sys", "rocksdb/LICENSE.Apache"),
    ("librocksdb-sys", "rocksdb/LICENSE.leveldb"),
    ("lz4-sys", "liblz4/lib/LICENSE"),
    ("tikv-jemalloc-sys", "jemalloc/COPYING"),
];
/// The ends of paths in a crate whose licences don't apply to the binary.
const IGNORED: [&str; 8] = [
    // Code that isn't compiled.
    ".github",
    "examples",
    "tests",
    "liblz4/contrib",
    "liblz4/programs",
    "lock/range/range_tree",
    // The GPL, where it is an alternative to Apache-2.0.
    "rocksdb/COPYING",
    "LICENSE-GPLv2",
];
const FILE_NAMES: [&str; 6] = [
    "copying",
    "copyright",
    "licence",
    "license",
    "notice",
    "unlicense",
];
/// The notice of a crate without a licence file. Unlike MIT's, this licence's text is the same for everyone.
const APACHE: &str = "Used under the Apache License 2.0, whose text is in the file `copyright`.";
const INTRODUCTION: &str = "\
Trireme contains the following works of others. Each notice follows the list of the works that have it.
The list includes crates that only generate code, and bundled libraries that may not be linked.
The notices of Rust's standard library are in THIRD-PARTY-NOTICES-rust.html.
";

/// Writes Trireme's licence and all notices into `directory`.
///
/// # Errors
/// When a notice is missing, or a file can't be written.
pub fn write(root: &Path, platform: Platform, directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    for (name, text) in files(root, platform)? {
        fs::write(directory.join(name), text).with_context(|| format!("failed to write {name}"))?;
    }
    Ok(())
}

/// Collects the notices without writing them.
///
/// # Errors
/// When a notice is missing.
pub fn check(root: &Path) -> anyhow::Result<()> {
    files(root, Platform::native()?).map(drop)
}

/// Returns each file's text by its name.
fn files(root: &Path, platform: Platform) -> anyhow::Result<BTreeMap<&'static str, String>> {
    let mut notices = Notices::default();
    for package in &bill_of_materials::libraries(root, platform)? {
        notices.add_crate(package, &root.join(SUPPLEMENTS))?;
    }
    for (part, file) in OTHER_PARTS {
        notices.add(part.to_owned(), &read(&root.join(file))?);
    }
    let toolchain = shell::output(shell::in_workspace("rustc", root).args(["--print", "sysroot"]))?;
    let rust = Path::new(toolchain.trim()).join("share/doc/rust/COPYRIGHT-library.html");
    Ok(BTreeMap::from([
        ("copyright", read(&root.join("LICENSE"))?),
        ("THIRD-PARTY-NOTICES.txt", notices.render()?),
        ("THIRD-PARTY-NOTICES-rust.html", read(&rust)?),
    ]))
}

/// Each distinct text, with the works that have it.
#[derive(Default)]
struct Notices(BTreeMap<String, BTreeSet<String>>);

impl Notices {
    fn add(&mut self, work: String, text: &str) {
        self.0.entry(text.trim_end().to_owned()).or_default().insert(work);
    }

    /// Adds a package of `cargo metadata`.
    fn add_crate(&mut self, package: &Value, supplements: &Path) -> anyhow::Result<()> {
        let field = |key: &str| package[key].as_str().unwrap_or_default();
        let name = field("name");
        let title = format!("{name} {} ({})", field("version"), field("license"));
        let source = Path::new(field("manifest_path"))
            .parent()
            .context("a manifest is in a folder")?;
        let files = licence_files(source)?;
        for (_, file) in BUNDLED.into_iter().filter(|(owner, _)| *owner == name) {
            ensure!(
                files.contains(&source.join(file)),
                "{title} lacks the notice {file}"
            );
        }
        for file in &files {
            self.add(
                format!("{title}: {}", file.strip_prefix(source)?.display()),
                &read(file)?,
            );
        }
        let supplement = supplements.join(format!("{name}.txt"));
        if supplement.exists() {
            self.add(title, &read(&supplement)?);
        } else if !files.iter().any(|file| file.parent() == Some(source)) {
            ensure!(
                offers_apache(field("license")),
                "{title} has no licence file; copy its notice to {}",
                supplement.display()
            );
            let mut credit = vec![title.as_str()];
            let authors = package["authors"].as_array().into_iter().flatten();
            credit.extend(authors.filter_map(Value::as_str));
            credit.extend(package["repository"].as_str());
            self.add(credit.join(", "), APACHE);
        }
        Ok(())
    }

    fn render(&self) -> anyhow::Result<String> {
        let mut sections: Vec<_> = self.0.iter().map(|(text, works)| (works, text)).collect();
        sections.sort_unstable();
        let rule = "=".repeat(80);
        let mut page = INTRODUCTION.to_owned();
        for (works, text) in sections {
            writeln!(page, "\n{rule}")?;
            for work in works {
                writeln!(page, "{work}")?;
            }
            writeln!(page, "{rule}\n\n{text}")?;
        }
        Ok(page)
    }
}

/// Whether Apache-2.0 alone satisfies a licence expression. Older crates write `/` for `OR`.
fn offers_apache(expression: &str) -> bool {
    let mut choices = expression.split('/').flat_map(|part| part.split(" OR "));
    !expression.contains(" AND ") && choices.any(|choice| choice.trim() == "Apache-2.0")
}

fn licence_files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))? {
        let entry = entry?;
        let path = entry.path();
        if IGNORED.iter().any(|end| path.ends_with(end)) {
            continue;
        }
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let first_word = name.split(['.', '-', '_']).next().unwrap_or_default();
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&path)?);
        } else if FILE_NAMES.contains(&first_word) {
            files.push(path);
        }
    }
    Ok(files)
}

fn read(file: &Path) -> anyhow::Result<String> {
    let text = fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))?;
    ensure!(!text.trim().is_empty(), "the notice {} is empty", file.display());
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::{APACHE, Notices};
    use serde_json::json;
    use std::fs;

    /// Renders the notices of a crate whose source is in `crate/`. The supplements are beside that.
    fn render(name: &str, licence: &str, files: &[&str]) -> anyhow::Result<String> {
        let directory = tempfile::tempdir()?;
        fs::create_dir(directory.path().join("crate"))?;
        for file in files {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().expect("a folder"))?;
            fs::write(path, format!("text of {file}"))?;
        }
        let package = json!({
            "name": name, "version": "1.0.0", "license": licence, "authors": ["its authors"],
            "manifest_path": directory.path().join("crate/Cargo.toml"),
        });
        let mut notices = Notices::default();
        notices.add_crate(&package, directory.path())?;
        notices.render()
    }

    #[test]
    fn bundled_code_has_its_notice_and_tests_do_not() {
        let files = ["crate/LICENSE-MIT", "crate/c/NOTICE.txt", "crate/tests/COPYING"];
        let page = render("a", "MIT", &files).unwrap();
        assert_eq!(files.map(|file| page.contains(file)), [true, true, false]);
        assert!(page.contains("a 1.0.0 (MIT): c/NOTICE.txt"), "{page}");
    }

    #[test]
    fn a_crate_without_a_licence_file_needs_a_supplement_unless_it_offers_apache() {
        for licence in ["MIT", "", "Apache-2.0 OR MIT AND ISC"] {
            let error = render("a", licence, &["crate/c/LICENSE"]).unwrap_err();
            assert!(error.to_string().contains("has no licence file"), "{error}");
        }
        assert!(render("a", "MIT", &["a.txt"]).unwrap().contains("text of a.txt"));
        let page = render("a", "MIT/Apache-2.0", &[]).unwrap();
        assert!(page.contains(APACHE) && page.contains("its authors"), "{page}");
    }

    #[test]
    fn a_linked_c_library_must_have_its_own_notice() {
        let error = render("lz4-sys", "MIT", &["crate/LICENSE"]).unwrap_err();
        assert!(error.to_string().contains("liblz4/lib/LICENSE"), "{error}");
    }
}
