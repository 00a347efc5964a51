//! Shares directories with an engine on the same Linux machine. `trireme node mount` needs that, and so do
//! the scripts that a chaos run executes. Mounts can't be added later, so each start decides.

use crate::needs::{Needs, Purpose};
use crate::record::{self, STATE_INSIDE, Sandbox};
use crate::{container, environment};
use anyhow::{Context as _, ensure};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The image's own trees, and the other directories that it needs. None of this machine may cover them.
const TREES: [&str; 10] = [
    "/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr",
];
const NEEDED: [&str; 3] = [STATE_INSIDE, "/var/log", "/opt/cni"];

/// Checks that the container can run a command, and sees its files if it gets no copies.
///
/// # Errors
/// When it can't, or the directory for reports can't be created.
pub(crate) fn admit(sandbox: &Sandbox, needs: &Needs, sudo_home: Option<&Path>) -> anyhow::Result<()> {
    let (name, shared) = (&sandbox.name, &sandbox.record.shared);
    ensure!(
        needs.purpose != Purpose::Upgrade,
        "cluster `{name}` runs the release of its image; load the new image, then run `trireme stop` and `trireme start`"
    );
    if shared.is_empty() {
        ensure!(
            needs.purpose != Purpose::Mount,
            "the engine of cluster `{name}` shares no files with this machine; `trireme node cp` copies a file"
        );
        return Ok(());
    }
    for file in used_files(needs, sudo_home)? {
        ensure!(
            shared.iter().any(|directory| file.starts_with(directory)),
            "the container of cluster `{name}` doesn't see {}; use a path in {}",
            file.display(),
            shared
                .iter()
                .map(|path| path.to_string_lossy())
                .collect::<Vec<_>>()
                .join(" or ")
        );
    }
    // The user couldn't empty a directory that the container's root has created.
    if let Some(report) = &needs.report {
        std::fs::create_dir_all(report).with_context(|| format!("failed to create {}", report.display()))?;
    }
    Ok(())
}

/// Chooses the directories for the next start.
pub(crate) fn plan(
    sandbox: &mut Sandbox,
    image: &str,
    needs: &Needs,
    sudo_home: Option<&Path>,
) -> anyhow::Result<()> {
    let usual = [
        std::env::home_dir(),
        std::env::current_dir().ok(),
        Some(std::env::temp_dir()),
    ];
    let around = used_files(needs, sudo_home)?.into_iter().filter_map(|file| {
        let directory = file.ancestors().find(|directory| directory.is_dir())?;
        let is_plain = !directory.iter().any(|part| part == "..");
        is_plain.then(|| directory.to_owned())
    });
    let wanted = usual.into_iter().flatten().filter(|directory| directory.is_dir());
    sandbox.record.owner = cfg!(target_os = "linux").then(|| probe(sandbox, image)).flatten();
    sandbox.record.shared = match sandbox.record.owner {
        Some(_) => shareable(wanted.chain(around).collect()),
        None => Vec::new(),
    };
    Ok(())
}

/// Returns the owner of the user's files as a container sees it, or `None` if the engine doesn't see them.
/// Unlike `--volume`, `--mount` fails if its source is missing. A virtual machine may share only the home.
fn probe(sandbox: &Sandbox, image: &str) -> Option<(u32, u32)> {
    let name = format!("trireme-probe-{:08x}", record::random());
    let files = [std::env::temp_dir().join(&name), sandbox.directory.join(&name)];
    let attempt = || {
        let mut mounts = Vec::new();
        for (index, file) in files.iter().enumerate() {
            File::create_new(file).ok()?;
            let source = file.to_str()?.replace('"', "\"\"");
            mounts.push(format!(
                "--mount=type=bind,\"source={source}\",target=/probe{index}"
            ));
        }
        // The container is privileged so that SELinux lets it see the files.
        let mut arguments = vec![
            "run",
            "--rm",
            "--privileged",
            "--network=none",
            "--entrypoint=stat",
        ];
        arguments.extend(mounts.iter().map(String::as_str));
        arguments.extend(["--", image, "--format=%u:%g", "/probe1"]);
        let owner = container::engine(sandbox).ok()?.run(&arguments).ok()?;
        let (user, group) = owner.trim().split_once(':')?;
        Some((user.parse().ok()?, group.parse().ok()?))
    };
    let owner = attempt();
    for file in &files {
        let _never_created = std::fs::remove_file(file);
    }
    owner
}

fn used_files(needs: &Needs, sudo_home: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    let kubeconfigs = environment::changed_kubeconfigs(sudo_home);
    let kubeconfigs = kubeconfigs.into_iter().map(std::path::absolute);
    Ok([kubeconfigs.collect::<Result<_, _>>()?, needs.files()?].concat())
}

/// Leaves out the directories that the container needs for itself, and those inside of others.
fn shareable(mut directories: Vec<PathBuf>) -> Vec<PathBuf> {
    directories.retain(|directory| {
        directory.to_str().is_some_and(|text| !text.contains(':'))
            && !TREES.iter().any(|tree| directory.starts_with(tree))
            && !NEEDED
                .iter()
                .any(|needed| Path::new(needed).starts_with(directory))
    });
    directories.sort();
    directories.dedup_by(|inner, outer| inner.starts_with(outer));
    directories
}

#[cfg(test)]
mod tests {
    use super::shareable;
    use std::path::PathBuf;

    #[test]
    fn no_directory_of_the_machine_covers_one_that_the_image_needs() {
        let wanted = [
            "/",
            "/var",
            "/usr/src",
            "/home/a/b",
            "/home/a",
            "/a:b",
            "/var/lib/ci",
            "/home/ab",
        ];
        assert_eq!(
            shareable(wanted.map(PathBuf::from).to_vec()),
            ["/home/a", "/home/ab", "/var/lib/ci"].map(PathBuf::from)
        );
    }
}
