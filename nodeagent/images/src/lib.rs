//! Builds the images that every node has. They contain a program that is embedded in the binary,
//! so they need no pull.
//!
//! Each image is a reproducible tar archive in the OCI layout. It holds one gzip layer without timestamps or
//! owners, a configuration, a manifest, and an index whose annotations carry the image's name.

use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::io::Write as _;

/// The static program that the build script compiles from `hello/`, compressed.
const HELLO_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hello.lz4"));
/// The path of the program inside each image.
pub const PROGRAM_PATH: &str = "hello";
/// The image of every pod's sandbox.
pub const PAUSE: &str = "localhost/trireme/pause:1";
/// Two versions of the hello image. Their responses differ, so that a rolling update can be observed.
const HELLO: [(&str, &str); 2] = [
    ("docker.io/trireme/hello:1", "1"),
    ("docker.io/trireme/hello:2", "2"),
];

/// The contents of an image.
struct Image<'a> {
    name: &'a str,
    entrypoint: &'a [&'a str],
    environment: &'a [String],
    /// The exposed port, such as `80/tcp`.
    port: Option<&'a str>,
    stop_signal: Option<&'a str>,
}

/// Names of the images that [`builtin`] packs.
pub fn builtin_names() -> Vec<&'static str> {
    std::iter::once(PAUSE)
        .chain(HELLO.iter().map(|(name, _)| *name))
        .collect()
}

/// All built-in images as one archive: pause and hello.
///
/// # Errors
/// When packing fails, which can only happen if memory runs out.
pub fn builtin() -> anyhow::Result<Vec<u8>> {
    with_images(archive)
}

/// Returns an archive for each built-in image.
///
/// # Errors
/// As for [`builtin`].
pub fn builtin_separately() -> anyhow::Result<Vec<Vec<u8>>> {
    with_images(|images| images.chunks(1).map(archive).collect())
}

fn with_images<T>(pack: impl FnOnce(&[Image<'_>]) -> T) -> T {
    let versions =
        HELLO.map(|(name, version)| (name, [format!("HELLO_VERSION={version}"), "PATH=/bin".to_owned()]));
    let mut images = vec![Image {
        name: PAUSE,
        entrypoint: &["/hello", "pause"],
        environment: &[],
        port: None,
        stop_signal: None,
    }];
    images.extend(versions.iter().map(|(name, environment)| Image {
        name,
        entrypoint: &["/hello"],
        environment,
        port: Some("80/tcp"),
        stop_signal: Some("SIGTERM"),
    }));
    pack(&images)
}

fn archive(images: &[Image<'_>]) -> anyhow::Result<Vec<u8>> {
    let layer = layer()?;
    let compressed = gzip(&layer)?;
    let mut files = vec![(
        "oci-layout".to_owned(),
        json!({"imageLayoutVersion": "1.0.0"}).to_string().into_bytes(),
    )];
    let mut manifests = Vec::new();
    for image in images {
        let config = config(image, &layer).to_string().into_bytes();
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor("application/vnd.oci.image.config.v1+json", &config),
            "layers": [descriptor("application/vnd.oci.image.layer.v1.tar+gzip", &compressed)],
        })
        .to_string()
        .into_bytes();
        let mut entry = descriptor("application/vnd.oci.image.manifest.v1+json", &manifest);
        let tag = image
            .name
            .rsplit_once(':')
            .context("a built-in image's name has no tag")?
            .1;
        entry["annotations"] = json!({
            "io.containerd.image.name": image.name,
            "org.opencontainers.image.ref.name": tag,
        });
        manifests.push(entry);
        files.push((blob_path(&config), config));
        files.push((blob_path(&manifest), manifest));
    }
    files.push((blob_path(&compressed), compressed));
    files.push((
        "index.json".to_owned(),
        json!({"schemaVersion": 2, "manifests": manifests})
            .to_string()
            .into_bytes(),
    ));
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in &files {
        append(&mut tar, path, content, 0o644)?;
    }
    Ok(tar.into_inner()?)
}

/// Builds the root file system: the program, and links to it as `/bin/hello` and `/bin/sh`.
fn layer() -> anyhow::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for dir in ["bin/", "etc/", "tmp/"] {
        let mut header = header(
            tar::EntryType::Directory,
            0,
            if dir == "tmp/" { 0o1777 } else { 0o755 },
        );
        tar.append_data(&mut header, dir, std::io::empty())?;
    }
    let program = lz4_flex::block::decompress_size_prepended(HELLO_PROGRAM)?;
    append(&mut tar, PROGRAM_PATH, &program, 0o755)?;
    // CRI-O starts `/pause`, whatever the entrypoint is.
    for name in ["bin/hello", "bin/sh", "pause"] {
        let mut header = header(tar::EntryType::Symlink, 0, 0o777);
        tar.append_link(&mut header, name, format!("/{PROGRAM_PATH}"))?;
    }
    Ok(tar.into_inner()?)
}

fn config(image: &Image<'_>, layer: &[u8]) -> Value {
    let mut inner = json!({"Entrypoint": image.entrypoint, "Env": image.environment, "WorkingDir": "/"});
    if let Some(port) = image.port {
        inner["ExposedPorts"] = json!({port: {}});
    }
    if let Some(signal) = image.stop_signal {
        inner["StopSignal"] = json!(signal);
    }
    json!({
        "architecture": architecture(),
        "os": "linux",
        "config": inner,
        "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
    })
}

/// Returns the OCI name of this CPU architecture.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn append(tar: &mut tar::Builder<Vec<u8>>, path: &str, content: &[u8], mode: u32) -> anyhow::Result<()> {
    let mut header = header(tar::EntryType::Regular, content.len() as u64, mode);
    Ok(tar.append_data(&mut header, path, content)?)
}

/// Builds a tar header without a time or owner, so that equal content has an equal digest.
fn header(kind: tar::EntryType, size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn gzip(bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

fn descriptor(media_type: &str, content: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": digest(content), "size": content.len()})
}

fn digest(content: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}

fn blob_path(content: &[u8]) -> String {
    format!("blobs/sha256/{}", hex::encode(Sha256::digest(content)))
}

#[cfg(test)]
mod tests {
    use super::{builtin, builtin_names, digest};
    use serde_json::Value;
    use std::collections::BTreeMap;
    use std::io::Read as _;

    #[test]
    fn the_archive_is_complete_and_the_same_every_time() {
        let archive = builtin().expect("packed");
        assert_eq!(archive, builtin().expect("packed again"));
        let mut files = BTreeMap::new();
        for entry in tar::Archive::new(archive.as_slice()).entries().expect("a tar") {
            let mut entry = entry.expect("an entry");
            let path = entry.path().expect("a path").to_string_lossy().into_owned();
            let mut content = Vec::new();
            entry.read_to_end(&mut content).expect("content");
            files.insert(path, content);
        }
        for (path, content) in files.iter().filter(|(path, _)| path.starts_with("blobs/")) {
            assert_eq!(digest(content), path.replace("blobs/sha256/", "sha256:"));
        }
        let index: Value = serde_json::from_slice(&files["index.json"]).expect("json");
        let names: Vec<&str> = index["manifests"]
            .as_array()
            .expect("manifests")
            .iter()
            .map(|m| {
                m["annotations"]["io.containerd.image.name"]
                    .as_str()
                    .expect("a name")
            })
            .collect();
        assert_eq!(names, builtin_names());
    }
}
