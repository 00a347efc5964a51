//! A sandbox that is a container of Docker or Podman.
//! Each start has a new container; the state is in a volume.

use super::holder;
use super::invocation::Invocation;
use super::record::{Engine, Kind, SOCKETS, SOCKETS_INSIDE, STATE_INSIDE, Sandbox};
use anyhow::{Context as _, ensure};
use std::ffi::OsString;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use trireme_config::kubeconfig;
use trireme_host::command::run;
use trireme_host::{sudo, version};
use trireme_machines::doctor;

const IMAGE: &str = "TRIREME_IMAGE";
/// The image's own trees, and the other directories that it needs. None of this machine may cover them.
const TREES: [&str; 10] = [
    "/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr",
];
const NEEDED: [&str; 3] = [STATE_INSIDE, "/var/log", "/opt/cni"];
/// Variables that name programs, libraries or directories of this machine.
const OF_THIS_MACHINE: [&str; 6] = [
    "PATH",
    "SHELL",
    "TMPDIR",
    "LD_LIBRARY_PATH",
    "LD_PRELOAD",
    "LOCPATH",
];

/// Records the image and the directories for the next start.
pub fn plan(sandbox: &mut Sandbox, invocation: &Invocation) -> anyhow::Result<()> {
    let record = &mut sandbox.record;
    let chosen = std::env::var(IMAGE).ok().filter(|image| !image.is_empty());
    record.image = chosen.or(record.image.take());
    let usual = [
        std::env::home_dir(),
        std::env::current_dir().ok(),
        Some(std::env::temp_dir()),
    ];
    let around = used_files(invocation)?.into_iter().filter_map(|file| {
        let directory = file.ancestors().find(|directory| directory.is_dir())?;
        let is_plain = !directory.iter().any(|part| part == "..");
        is_plain.then(|| directory.to_owned())
    });
    let wanted = usual.into_iter().flatten().filter(|directory| directory.is_dir());
    record.shared = shareable(wanted.chain(around).collect());
    sandbox.save()
}

/// Checks that the container sees the files of a command.
pub fn admit(sandbox: &Sandbox, invocation: &Invocation) -> anyhow::Result<()> {
    ensure!(
        !invocation.is(&["upgrade"]),
        "cluster `{}` runs the release of its image; load the new image, then run `trireme stop` and `trireme start`",
        sandbox.name
    );
    let shared = &sandbox.record.shared;
    for file in used_files(invocation)? {
        ensure!(
            shared.iter().any(|directory| file.starts_with(directory)),
            "the container of cluster `{}` doesn't see {}; use a path in {}",
            sandbox.name,
            file.display(),
            Vec::from_iter(shared.iter().map(|path| path.to_string_lossy())).join(" or ")
        );
    }
    // The user couldn't empty a directory that the container's root has created.
    if let Some(report) = &invocation.report {
        std::fs::create_dir_all(report).with_context(|| format!("failed to create {}", report.display()))?;
    }
    Ok(())
}

fn used_files(invocation: &Invocation) -> anyhow::Result<Vec<PathBuf>> {
    let kubeconfigs = kubeconfig::paths()?.into_iter().map(std::path::absolute);
    Ok([kubeconfigs.collect::<Result<_, _>>()?, invocation.files()?].concat())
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

/// Starts the container, and returns the engine's process that is attached to it.
pub fn start(sandbox: &Sandbox) -> anyhow::Result<Child> {
    let record = &sandbox.record;
    let name = name(sandbox);
    let engine = record.kind.driver();
    ensure!(doctor::is_installed(engine), "{engine} isn't installed");
    let image = record.image.clone().unwrap_or_else(|| own_image(version::get()));
    let found = run(engine, &["image", "inspect", "--", &image]);
    if found.is_err() {
        run(engine, &["version"]).with_context(|| format!("failed to reach {engine}"))?;
    }
    found.with_context(|| {
        format!(
            "failed to find the image {image}; load it with `{engine} load --input trireme-VERSION-ARCH-linux.oci.tar`, \
             or name another one in {IMAGE}"
        )
    })?;
    remove_leftover(sandbox);
    let mut command = Command::new(engine);
    command.args([
        "run",
        "--rm",
        "--interactive",
        "--privileged",
        "--cgroupns=private",
    ]);
    command.args(["--name", &name, "--entrypoint=sh"]);
    if record.kind == Kind::Container(Engine::Podman) {
        command.arg("--pids-limit=-1");
    }
    let mut share = |source: &Path, target: &Path, options: &str| {
        command.arg(format!(
            "--volume={}:{}{options}",
            source.display(),
            target.display()
        ));
    };
    share(Path::new(&name), Path::new(STATE_INSIDE), "");
    share(&sandbox.directory.join(SOCKETS), Path::new(SOCKETS_INSIDE), "");
    for directory in &record.shared {
        share(directory, directory, "");
    }
    if let Some(kubectl) = own_kubectl() {
        share(&kubectl, Path::new("/usr/local/bin/kubectl"), ":ro");
    }
    command.args(["--", &image]).args(holder::INIT).arg("trireme");
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    started.with_context(|| format!("failed to start {engine}"))
}

/// Removes the container that a failed start or a crash of the engine has left behind.
fn remove_leftover(sandbox: &Sandbox) {
    let _none_is_left = run(sandbox.record.kind.driver(), &["rm", "--force", &name(sandbox)]);
}

pub fn remove_volume(sandbox: &Sandbox) -> anyhow::Result<()> {
    remove_leftover(sandbox);
    run(
        sandbox.record.kind.driver(),
        &["volume", "rm", "--force", &name(sandbox)],
    )
    .map(drop)
}

/// The environment of a command inside.
pub fn environment() -> Vec<(OsString, OsString)> {
    let is_foreign = |name: &OsString| {
        OF_THIS_MACHINE.iter().any(|own| name == own)
            || (sudo::user().is_none() && name.as_encoded_bytes().starts_with(b"SUDO_"))
    };
    // The image's /etc/passwd doesn't know the user.
    let home = sudo::home().or_else(std::env::home_dir);
    let kept = std::env::vars_os().filter(|(name, _)| !is_foreign(name));
    kept.chain(home.map(|home| ("SUDO_HOME".into(), home.into())))
        .collect()
}

/// The name of the container and of its volume.
fn name(sandbox: &Sandbox) -> String {
    format!("trireme-{}-{:08x}", sandbox.name, sandbox.record.id)
}

/// The name that `cargo xtask image` gives the image of this version. A tag can't have a plus sign.
fn own_image(version: &str) -> String {
    format!("localhost/trireme:{}", version.replace('+', "_"))
}

/// The user's kubectl, unless it is a script or a launcher. It is usually newer than the image's.
fn own_kubectl() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let file =
        std::env::split_paths(&path).find_map(|directory| directory.join("kubectl").canonicalize().ok())?;
    let mut magic = [0; 4];
    File::open(&file).ok()?.read_exact(&mut magic).ok()?;
    (file.ends_with("kubectl") && magic == *b"\x7fELF").then_some(file)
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
