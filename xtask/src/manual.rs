//! `cargo xtask manual`: builds the manual's site with mdBook, and checks its links with lychee.
//!
//! The site has the layout of the repository, so a relative link works both there and on a forge.

use crate::{shell, tools};
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};

const SUMMARY: &str = "docs/SUMMARY.md";
/// Replaces mdBook's copy of the first chapter, whose relative links would start in the wrong directory.
const INDEX: &str = r#"<!DOCTYPE html>
<title>Trireme</title>
<meta http-equiv="refresh" content="0; url=docs/README.html">
<a href="docs/README.html">Trireme's manual</a>
"#;

/// Builds the site, and returns its directory. Links to other sites aren't checked.
///
/// # Errors
/// When a link or an anchor is broken, or a page is missing from the summary.
pub fn build(root: &Path) -> anyhow::Result<PathBuf> {
    let book = shell::target_dir(root)?.join("manual");
    // `book.toml` has the names of both directories.
    let pages = book.join("pages");
    let site = book.join("site");
    // A file from the last build could hide a broken link.
    disk::remove_tree(&pages)?;
    let chapters = stage(&root.canonicalize()?, &pages)?;
    fs::copy(root.join("book.toml"), book.join("book.toml")).context("failed to copy book.toml")?;
    shell::run(tools::MDBOOK.command()?.arg("build").arg(&book))?;
    fs::write(site.join("index.html"), INDEX)?;

    let mut check = tools::LYCHEE.command()?;
    check.args([
        "--offline",
        "--include-fragments",
        "--no-progress",
        "--index-files=index.html",
    ]);
    check
        .current_dir(&site)
        .arg("--root-dir")
        .arg(&site)
        .arg("index.html");
    check.args(chapters.iter().map(|chapter| chapter.with_extension("html")));
    let status = check.status().context("failed to start lychee")?;
    ensure!(status.success(), "the manual has broken links; see above");
    println!("{}", site.join("index.html").display());
    Ok(site)
}

/// Returns the chapters' relative paths. [`build`] checks that they link to no other Markdown file.
///
/// # Errors
/// When the summary can't be read.
pub fn chapters(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let summary = summary(root)?;
    Ok(links(&summary).map(PathBuf::from).collect())
}

/// Returns the summary, with links that start at `root`.
fn summary(root: &Path) -> anyhow::Result<String> {
    let text = read(&root.join(SUMMARY))?;
    Ok(text.replace("](", "](docs/").replace("](docs/../", "]("))
}

/// Copies the chapters and the files that they link to into `pages`. Returns the chapters' relative paths.
fn stage(root: &Path, pages: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let chapters = chapters(root)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join("docs"))? {
        files.push(entry?.path());
    }
    for chapter in &chapters {
        let page = root.join(chapter);
        let text = read(&page)?;
        let directory = page.parent().context("a page is in a folder")?;
        files.extend(links(&text).map(|link| directory.join(link)));
        files.push(page);
    }
    // The others are URLs, anchors, or broken links that lychee reports.
    files.retain(|file| file.is_file());
    for file in files {
        let file = file.canonicalize()?;
        let relative = file
            .strip_prefix(root)
            .with_context(|| format!("{} is outside of the repository", file.display()))?
            .to_owned();
        let is_page = relative.extension().is_some_and(|extension| extension == "md");
        ensure!(
            !is_page || chapters.contains(&relative) || relative.ends_with(SUMMARY),
            "{} is missing from {SUMMARY}",
            relative.display()
        );
        let copy = pages.join(relative);
        fs::create_dir_all(copy.parent().context("a file is in a folder")?)?;
        fs::write(copy, fs::read(file)?)?;
    }
    // mdBook wants the summary at the top.
    fs::write(pages.join("SUMMARY.md"), summary(root)?)?;
    Ok(chapters)
}

/// Returns the targets of inline links and images, without anchors.
fn links(markdown: &str) -> impl Iterator<Item = &str> {
    markdown
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', '#']).next())
}

fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::{SUMMARY, stage};
    use std::fs;
    use tempfile::TempDir;

    /// Stages a small repository with this summary into its directory `pages`.
    fn staged(summary: &str) -> anyhow::Result<TempDir> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().canonicalize()?;
        fs::create_dir(root.join("docs"))?;
        for (file, text) in [
            (SUMMARY, summary),
            ("docs/a.md", "[b](../B.md#top), [c](../c.yaml), [here](#here)"),
            ("B.md", "# Top"),
            ("c.yaml", ""),
            ("unlinked.yaml", ""),
        ] {
            fs::write(root.join(file), text)?;
        }
        stage(&root, &root.join("pages"))?;
        Ok(directory)
    }

    #[test]
    fn chapters_and_linked_files_keep_their_paths() {
        let directory = staged("- [A](a.md)\n- [B](../B.md)\n").unwrap();
        let pages = directory.path().join("pages");
        let summary = fs::read_to_string(pages.join("SUMMARY.md")).unwrap();
        assert_eq!(summary, "- [A](docs/a.md)\n- [B](B.md)\n");
        let files = ["docs/a.md", "B.md", "c.yaml", "unlinked.yaml"];
        assert_eq!(
            files.map(|file| pages.join(file).exists()),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_page_that_is_in_docs_or_linked_must_be_a_chapter() {
        for (summary, page) in [("- [A](a.md)", "B.md"), ("- [B](../B.md)", "docs/a.md")] {
            let error = staged(summary).unwrap_err().to_string();
            assert_eq!(error, format!("{page} is missing from {SUMMARY}"));
        }
    }
}
