//! `cargo xtask image`: the container image that `trireme up --driver docker|podman` runs.
//!
//! It has two layers: Debian with the network tools, and the binary with the bundled programs. The archive is an
//! OCI layout that also has the manifest of `docker save`, so every version of both engines loads it.

use crate::platform::Platform;
use crate::{notices, shell};
use anyhow::Context as _;
use serde_json::{Value, json};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The arguments of mmdebstrap.
const SYSTEM: [&str; 6] = [
    "--variant=essential",
    "--format=tar",
    "--include=ca-certificates,curl,e2fsprogs,iproute2,iptables,libseccomp2,libstdc++6,mount,netbase,nftables,procps",
    "--dpkgopt=path-exclude=/usr/share/man/*",
    "--dpkgopt=path-exclude=/usr/share/locale/*",
    "bookworm",
];
const MEDIA: &str = "application/vnd.oci.image";
const CHECK: &str = "deploy/packaging/enclosed.sh";

/// Makes the image of a given binary. With an `engine`, also loads it and tests a cluster in it.
///
/// # Errors
/// When a step fails.
pub fn run(root: &Path, binary: &Path, engine: Option<&str>) -> anyhow::Result<()> {
    let binary = std::path::absolute(binary)?;
    let directory = shell::target_dir(root)?.join("image");
    let archive = directory.join(make(root, &binary, Platform::native()?, &directory)?);
    println!("{}", archive.display());
    let Some(engine) = engine else {
        return Ok(());
    };
    shell::run(Command::new(engine).args(["load", "--input"]).arg(&archive))?;
    shell::step("check", || {
        shell::run(Command::new("sh").arg(root.join(CHECK)).arg(&binary).arg(engine))
    })
}

/// Writes the image of a binary into `directory`, and returns the file's name.
///
/// # Errors
/// When a step fails. The first run needs a Debian mirror, and root or subordinate ids. For another
/// architecture, it also needs `arch-test`, and QEMU in `binfmt_misc`.
pub fn make(root: &Path, binary: &Path, platform: Platform, directory: &Path) -> anyhow::Result<String> {
    let about = shell::output(platform.run(binary).args(["version", "-o", "json"]))?;
    let about: Value = serde_json::from_str(&about)?;
    let version = about["version"].as_str().context("the program has a version")?;
    let time = super::commit_time(&about)?;
    let name = format!("trireme-{version}-{}-linux.oci.tar", platform.machine);
    let stage = directory.join("oci-layout.partial");
    disk::remove_tree(&stage)?;
    let layout = Layout(stage.join("layout"));
    let files = stage.join("files");
    fs::create_dir_all(layout.0.join("blobs/sha256"))?;
    fs::create_dir_all(files.join("usr/bin"))?;

    fs::copy(system(platform)?, layout.next()).context("failed to copy the Debian system")?;
    let system = layout.add("layer.v1.tar")?;
    super::strip(binary, &files.join("usr/bin/trireme"), platform)?;
    notices::write(root, platform, &files.join("usr/share/doc/trireme"))?;
    super::bundle::stage(platform, &files.join("usr"))?;
    std::os::unix::fs::symlink("../lib/trireme/bin/kubectl", files.join("usr/bin/kubectl"))?;
    tar(&files, &["usr"], &time, &layout.next())?;
    let layers = [system, layout.add("layer.v1.tar")?];
    let config = json!({
        "architecture": platform.debian,
        "os": "linux",
        "config": {
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "Cmd": ["bash"],
            // overlayfs can't keep the files of pods on another overlayfs.
            "Volumes": {"/var/lib/trireme": {}},
            "Labels": {"org.opencontainers.image.version": version},
        },
        "rootfs": {"type": "layers", "diff_ids": layers.each_ref().map(|layer| &layer["digest"])},
    });
    layout.finish(
        &format!("localhost/trireme:{}", version.replace('+', "_")),
        &config,
        &layers,
    )?;
    let entries = ["blobs", "index.json", "manifest.json", "oci-layout"];
    tar(&layout.0, &entries, &time, &directory.join(&name))?;
    disk::remove_tree(&stage)?;
    Ok(name)
}

/// Returns the archive of the Debian system, and builds it if the cache doesn't have it.
fn system(platform: Platform) -> anyhow::Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (SYSTEM, platform.debian).hash(&mut hasher);
    let cache = shell::cache()?;
    let file = cache.join(format!("image-{:016x}.tar", hasher.finish()));
    if !file.exists() {
        fs::create_dir_all(&cache)?;
        let partial = file.with_extension("partial");
        let mut build = Command::new("mmdebstrap");
        build.arg(format!("--architectures={}", platform.debian));
        build.args(SYSTEM).arg(&partial).env("SOURCE_DATE_EPOCH", "0");
        // These files would be copies of the builder's.
        build.arg("--customize-hook=rm -f \"$1/etc/hostname\" \"$1/etc/resolv.conf\"");
        shell::step("install Debian", || shell::run(&mut build))?;
        fs::rename(partial, &file)?;
    }
    Ok(file)
}

fn tar(directory: &Path, entries: &[&str], time: &str, archive: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--format=gnu", "--mode=u=rwX,go=rX"]);
    tar.args([
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        &format!("--mtime=@{time}"),
    ]);
    shell::run(
        tar.arg("--file")
            .arg(archive)
            .arg("--directory")
            .arg(directory)
            .args(entries),
    )
}

/// A directory as in the OCI image specification 1.1, image-layout.md.
struct Layout(PathBuf);

impl Layout {
    /// Where the next blob is written.
    fn next(&self) -> PathBuf {
        self.0.join("blobs/next")
    }

    /// Names the next blob after its content, and returns its descriptor.
    fn add(&self, kind: &str) -> anyhow::Result<Value> {
        let sum = shell::output(Command::new("sha256sum").stdin(fs::File::open(self.next())?))?;
        let sum = sum.split_whitespace().next().context("sha256sum prints a sum")?;
        let size = self.next().metadata()?.len();
        fs::rename(self.next(), self.0.join("blobs/sha256").join(sum))?;
        Ok(json!({"mediaType": format!("{MEDIA}.{kind}"), "digest": format!("sha256:{sum}"), "size": size}))
    }

    fn add_json(&self, kind: &str, content: &Value) -> anyhow::Result<Value> {
        fs::write(self.next(), content.to_string())?;
        self.add(&format!("{kind}.v1+json"))
    }

    fn finish(&self, name: &str, config: &Value, layers: &[Value]) -> anyhow::Result<()> {
        let config = self.add_json("config", config)?;
        let kind = format!("{MEDIA}.manifest.v1+json");
        let manifest = json!({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": layers});
        let mut manifest = self.add_json("manifest", &manifest)?;
        manifest["annotations"] =
            json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name});
        let path = |blob: &Value| Some(format!("blobs/{}", blob["digest"].as_str()?.replace(':', "/")));
        let paths: Vec<_> = layers.iter().map(path).collect();
        for (file, content) in [
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
            ("index.json", json!({"schemaVersion": 2, "manifests": [manifest]})),
            (
                "manifest.json",
                json!([{"Config": path(&config), "RepoTags": [name], "Layers": paths}]),
            ),
        ] {
            fs::write(self.0.join(file), content.to_string())?;
        }
        Ok(())
    }
}
