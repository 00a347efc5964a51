//! Builds images with this machine's Docker or Podman, and takes images from them.
//! The nodes run containerd, so the images are loaded into them afterwards.

use crate::cli::minikube::Build;
use crate::load;
use anyhow::{Context as _, bail, ensure};
use nodeagent_containerd::full_name;
use std::process::{Command, Stdio};
use trireme_host::command;

/// Container engines with a Docker-compatible command line, in order of preference.
const ENGINES: [&str; 2] = ["docker", "podman"];
const NO_ENGINE: &str = "building images needs Docker or Podman on this machine, and neither answers. Images that were built \
                         elsewhere are loaded with `trireme image load FILE`";

/// Builds an image and loads it into all nodes.
///
/// # Errors
/// When there is no engine, the build fails, or a node rejects the image.
pub fn build(options: &Build) -> anyhow::Result<()> {
    let engine = running_engine().context(NO_ENGINE)?;
    let mut build = Command::new(engine);
    build.args(["build", "--tag", &options.tag]);
    if let Some(file) = &options.file {
        build.arg("--file").arg(file);
    }
    let built = build.arg(&options.directory).status();
    let built = built.with_context(|| format!("failed to start {engine}"))?;
    ensure!(built.success(), "{engine} build failed ({built})");
    load::load_archive(&options.target, save(engine, &options.tag)?)
}

/// Returns an archive of an image from the first engine that has it. A pod finds the image under `name`.
///
/// # Errors
/// When no engine has the image, or it can't be saved.
pub fn saved(name: &str) -> anyhow::Result<Vec<u8>> {
    let has_it = |engine: &&str| command::run(engine, &["image", "inspect", "--", name]).is_ok();
    let engine = ENGINES.into_iter().find(has_it).with_context(|| {
        format!(
            "failed to read {name}: there is no such file, and neither Docker nor Podman has such an image"
        )
    })?;
    save(engine, name)
}

fn save(engine: &str, name: &str) -> anyhow::Result<Vec<u8>> {
    // `docker` may be a wrapper of Podman.
    if !command::run(engine, &["--version"])?.starts_with("podman") {
        return command::filter(engine, &["save", "--", name], &[]);
    }
    // `podman save app:1` would call the image only `localhost/app:1`. This adds the name that pods use.
    let target = format!("docker-archive:/dev/stdout:{}", full_name(name));
    command::filter(engine, &["push", "--quiet", "--", name, &target], &[])
}

/// Always fails. In minikube, `docker-env` points the Docker client at an engine inside the cluster, but
/// Trireme has no such engine. Failing keeps a script from building an image that no pod can use.
pub fn docker_env() -> anyhow::Result<()> {
    let Some(engine) = running_engine() else {
        bail!(
            "the nodes run containerd, not Docker, so there is no engine to point `docker` at; {NO_ENGINE}"
        );
    };
    bail!(
        "the nodes run containerd, not Docker: there is no engine to point `docker` at. Build with {engine} as usual, then \
         load the image: `trireme image build -t app:1 .` does both, `{engine} save app:1 | trireme image load -` only loads"
    )
}

fn running_engine() -> Option<&'static str> {
    ENGINES.into_iter().find(|engine| {
        let mut version = Command::new(engine);
        version.arg("info").stdout(Stdio::null()).stderr(Stdio::null());
        version.status().is_ok_and(|status| status.success())
    })
}
