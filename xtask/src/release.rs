//! `cargo xtask release VERSION`: makes the files of a release. It doesn't tag, sign or publish them;
//! `RELEASING.md` has those steps.

use crate::platform::Platform;
use crate::{manual, package, setup, shell};
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::Path;

const NOTES: &str = "RELEASE-NOTES.md";

/// Writes the release to `dist/VERSION` in the target directory, which appears only when it is complete.
///
/// # Errors
/// When the checkout isn't ready for this version, the directory exists, or a step fails.
pub fn run(root: &Path, version: &str) -> anyhow::Result<()> {
    check_version(&fs::read_to_string(root.join("Cargo.toml"))?, version)?;
    let notes = notes(&fs::read_to_string(root.join("CHANGELOG.md"))?, version)?;
    let commit = clean_commit(root, version)?;
    let releases = shell::target_dir(root)?.join("dist");
    let finished = releases.join(version);
    // It may have been signed or published.
    ensure!(
        !finished.exists(),
        "{} exists; move it away first",
        finished.display()
    );

    setup::packages()?;
    let site = shell::step("manual", || manual::build(root))?;
    let platform = Platform::native()?;
    let binary = shell::step("build", || package::build(root, true, platform))?;
    let partial = releases.join(format!("{version}.{}.partial", std::process::id()));
    fs::create_dir_all(&releases)?;
    fs::create_dir(&partial).with_context(|| format!("failed to create {}", partial.display()))?;
    package::pack_into(root, binary.clone(), platform, &partial)?;
    package::add_image(root, &binary, platform, &partial)?;
    let time = git(root, &["log", "-1", "--no-show-signature", "--format=%ct"])?;
    let name = format!("trireme-{version}-manual");
    fs::rename(site, partial.join(&name)).context("failed to move the manual")?;
    package::add_checksum(&partial, &package::compress(&partial, &name, &time)?)?;
    fs::write(partial.join(NOTES), notes)?;
    package::add_checksum(&partial, NOTES)?;

    ensure!(
        clean_commit(root, version)? == commit,
        "the checkout has changed during the build"
    );
    fs::rename(&partial, &finished)?;
    println!(
        "{} has the release. RELEASING.md says how to sign it.",
        finished.display()
    );
    Ok(())
}

fn check_version(manifest: &str, version: &str) -> anyhow::Result<()> {
    let declared = manifest
        .lines()
        .skip_while(|line| *line != "[workspace.package]")
        .find_map(|line| line.strip_prefix("version = \"")?.split('"').next())
        .context("Cargo.toml has no version")?;
    ensure!(
        declared == version,
        "Cargo.toml has the version {declared}, not {version}"
    );
    Ok(())
}

/// Returns the changelog's first section. Its heading must start with the version.
fn notes(changelog: &str, version: &str) -> anyhow::Result<String> {
    let section = changelog
        .split("\n## ")
        .nth(1)
        .context("CHANGELOG.md has no section")?;
    let heading = section.lines().next().unwrap_or_default();
    ensure!(
        heading.split([' ', ',']).next() == Some(version),
        "the first section of CHANGELOG.md is `{heading}`, not `{version}`"
    );
    let body = section[heading.len()..].trim();
    ensure!(!body.is_empty(), "the section {version} of CHANGELOG.md is empty");
    Ok(format!("{body}\n"))
}

/// Returns the checkout's commit. Fails if the tree differs from it, or if the version's tag names another.
fn clean_commit(root: &Path, version: &str) -> anyhow::Result<String> {
    let changes = git(root, &["status", "--porcelain", "--untracked-files=normal"])?;
    ensure!(changes.is_empty(), "the tree has uncommitted files:\n{changes}");
    let tag = format!("v{version}");
    let anywhere = git(root, &["tag", "--list", &tag])?;
    let here = git(root, &["tag", "--points-at=HEAD", "--list", &tag])?;
    ensure!(anywhere == here, "the tag {tag} names another commit");
    git(root, &["rev-parse", "HEAD"])
}

fn git(root: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = shell::in_workspace("git", root);
    // In a hook, these would select another repository than the one in `root`.
    for variable in ["GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
        command.env_remove(variable);
    }
    Ok(shell::output(command.args(arguments))?.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::{check_version, clean_commit, git, notes};

    #[test]
    fn the_version_must_be_the_workspaces() {
        let manifest = "[other]\nversion = \"1\"\n[workspace.package]\nversion = \"0.3.0\"\n";
        check_version(manifest, "0.3.0").unwrap();
        for other in ["1", "0.3", "v0.3.0", "../0.3.0"] {
            assert!(check_version(manifest, other).is_err(), "{other}");
        }
    }

    #[test]
    fn the_notes_are_the_first_section_which_must_have_the_version() {
        let with = |first: &str| {
            notes(
                &format!("# Changelog\n\n## {first}\n\n## 0.2.0\n\nold\n"),
                "0.3.0",
            )
        };
        assert_eq!(with("0.3.0\n\n### Fixed\n\nnew").unwrap(), "### Fixed\n\nnew\n");
        for first in [
            "Unreleased\n\nnewer\n\n## 0.3.0\n\nnew",
            "0.3.0-rc.1\n\nnew",
            "0.3.0",
        ] {
            assert!(with(first).is_err(), "{first}");
        }
    }

    #[test]
    fn uncommitted_files_and_a_tag_on_another_commit_stop_a_release() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let run = |line: &str| git(root, &line.split(' ').collect::<Vec<_>>()).unwrap();
        let commit = "-c user.name=test -c user.email=test commit --no-gpg-sign --allow-empty -m test";
        let refusal = || clean_commit(root, "1.0.0").unwrap_err().to_string();
        run("init --quiet");
        run(commit);
        let first = clean_commit(root, "1.0.0").unwrap();
        run("tag --no-sign v1.0.0");
        assert_eq!(clean_commit(root, "1.0.0").unwrap(), first);
        run(commit);
        assert!(refusal().contains("another commit"));
        std::fs::write(root.join("forgotten"), "").unwrap();
        assert!(refusal().contains("forgotten"));
    }
}
