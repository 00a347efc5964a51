//! Builds images with this machine's Docker or Podman. The nodes run containerd, so the images are loaded into them
//! afterwards.

use crate::cli::minikube::Build;
use crate::load;
use anyhow::{Context as _, bail, ensure};
use std::process::{Command, Stdio};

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
    let saved = Command::new(engine)
        .args(["save", &options.tag])
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("failed to start {engine}"))?;
    ensure!(saved.status.success(), "{engine} save failed ({})", saved.status);
    load::load_archive(&options.target, saved.stdout)
}

/// Always fails. In minikube, `docker-env` points the Docker client at an engine inside the cluster, but Trireme has no
/// such engine. Failing keeps a script from building an image that no pod can use.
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
