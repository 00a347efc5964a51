//! Starts and removes a cluster's container. Each start has a new container; the state is in a volume.

use crate::engine::Engine;
use crate::record::{JOBS, Kind, STATE_INSIDE, Sandbox, is_inside};
use anyhow::{Context as _, bail};
use std::fs::File;
use std::io::Read as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const IMAGE: &str = "TRIREME_IMAGE";
/// The words before the arguments of [`crate::helper::run`].
pub(crate) const HELPER: [&str; 2] = ["enclosure", "container"];
/// The image's own program.
const PROGRAM: &str = "trireme";
const OWN_KUBECTL: &str = "/usr/local/bin/kubectl";
/// As it waits for its command, the shell also reaps orphans.
const INIT: &str = "\"$0\" \"$@\"; exit";

/// Whether the sandbox's container runs.
///
/// # Errors
/// When the engine doesn't respond.
pub fn is_running(sandbox: &Sandbox) -> anyhow::Result<bool> {
    let (engine, name) = (engine(sandbox)?, name(sandbox));
    let listed = engine.run(&["ps", "--format={{.Names}}", &format!("--filter=name={name}")]);
    let listed = listed.with_context(|| format!("failed to reach {}", engine.program()))?;
    Ok(listed.lines().any(|line| line == name))
}

/// Removes the container, and its volume with all data.
///
/// # Errors
/// When the engine fails.
pub(crate) fn remove(sandbox: &Sandbox) -> anyhow::Result<()> {
    let _none_is_left = close(sandbox);
    engine(sandbox)?
        .run(&["volume", "rm", "--force", &name(sandbox)])
        .map(drop)
}

/// Returns the image for the next start, and records the user's choice.
pub(crate) fn choose_image(sandbox: &mut Sandbox, version: &str) -> anyhow::Result<String> {
    let engine = engine(sandbox)?;
    let record = &mut sandbox.record;
    let chosen = std::env::var(IMAGE).ok().filter(|image| !image.is_empty());
    record.image = chosen.or(record.image.take());
    let image = record.image.clone().unwrap_or_else(|| own_image(engine, version));
    engine.run(&["image", "inspect", "--", &image]).with_context(|| {
        format!(
            "failed to find the image {image}; load it with `{} load --input trireme-VERSION-ARCH-linux.oci.tar`, \
             or name another one in {IMAGE}",
            engine.program()
        )
    })?;
    Ok(image)
}

/// Saves the record, and starts the container that it describes.
pub(crate) fn start(sandbox: &mut Sandbox, image: &str) -> anyhow::Result<()> {
    let (engine, name) = (engine(sandbox)?, name(sandbox));
    // A failed start or a restart of the engine leaves a container behind.
    let _none_is_left = close(sandbox);
    let port = listen(sandbox.record.api_port)?.local_addr()?.port();
    sandbox.record.api_port = port;
    sandbox.save()?;
    let record = &sandbox.record;
    let mut options = vec![
        format!("--name={name}"),
        format!("--publish=127.0.0.1:{port}:{port}"),
        format!("--volume={name}:{STATE_INSIDE}"),
    ];
    if engine == Engine::Podman {
        options.push("--pids-limit=-1".to_owned());
    }
    let shared = record.shared.iter();
    options.extend(shared.map(|directory| format!("--volume={0}:{0}", directory.display())));
    if let Some(kubectl) = own_kubectl().filter(|_| !record.shared.is_empty()) {
        options.push(format!("--volume={}:{OWN_KUBECTL}:ro", kubectl.display()));
    }
    let port = port.to_string();
    let mut arguments = vec!["run", "--detach", "--privileged", "--cgroupns=private"];
    // The shell ignores SIGTERM, and Podman would wait for it.
    arguments.extend(["--entrypoint=sh", "--stop-signal=SIGKILL"]);
    arguments.extend(options.iter().map(String::as_str));
    arguments.extend(["--", image, "-c", INIT, PROGRAM]);
    arguments.extend(HELPER.into_iter().chain(["serve", &port]));
    engine.run(&arguments).map(drop)
}

/// Removes the container, and keeps its volume.
pub(crate) fn close(sandbox: &Sandbox) -> anyhow::Result<()> {
    engine(sandbox)?.run(&["rm", "--force", &name(sandbox)]).map(drop)
}

/// Returns the command line with which a user can do what [`close`] does.
pub(crate) fn removal_command(sandbox: &Sandbox) -> anyhow::Result<String> {
    Ok(format!(
        "{} rm --force {}",
        engine(sandbox)?.program(),
        name(sandbox)
    ))
}

/// Returns the command that runs the helper in the container. `options` are those of the engine's `exec`.
pub(crate) fn exec(sandbox: &Sandbox, options: &[&str], arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(engine(sandbox)?.program());
    command.args(["exec", "--workdir=/"]).args(options);
    command.args([&name(sandbox), PROGRAM]);
    command.args(HELPER).args(arguments);
    Ok(command)
}

/// Listens on a port of 127.0.0.1. It is `preferred` if that is free.
pub(crate) fn listen(preferred: u16) -> anyhow::Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let bound = bind(preferred).or_else(|_| bind(0));
    bound.context("failed to listen on 127.0.0.1")
}

pub(crate) fn engine(sandbox: &Sandbox) -> anyhow::Result<Engine> {
    match sandbox.record.kind {
        Kind::Container(engine) => Ok(engine),
        Kind::Namespaces => bail!("cluster `{}` isn't in a container", sandbox.name),
    }
}

/// The name that `cargo xtask image` gives the image of this version. A tag can't have a plus sign.
/// A version without a build stands for its newest build, whose name begins with its time.
fn own_image(engine: Engine, version: &str) -> String {
    const REPOSITORY: &str = "localhost/trireme";
    let own = version.replace('+', "_");
    let tags = engine
        .run(&["images", "--format={{.Tag}}", REPOSITORY])
        .unwrap_or_default();
    let builds = tags.lines().filter(|tag| tag.starts_with(&format!("{own}_")));
    format!("{REPOSITORY}:{}", builds.max().unwrap_or(&own))
}

/// The name of the container and of its volume.
fn name(sandbox: &Sandbox) -> String {
    format!("trireme-{}-{:08x}", sandbox.name, sandbox.record.id)
}

/// Whether this command runs in a cluster's container that has only the image's kubectl.
pub fn hides_own_kubectl() -> bool {
    is_inside() && Path::new("/").join(JOBS).is_dir() && !Path::new(OWN_KUBECTL).exists()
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
