//! Reads a tar archive of images: an OCI layout, or the output of `docker save`.
//! Nothing is extracted to disk.
//!
//! Follows containerd's `core/images/archive/importer.go` (2.3).

use crate::error::{Error, Result};
use crate::oci::{self, Descriptor, Index, MAX_JSON_BYTES, Manifest, nullable};
use bytes::Bytes;
use digest_io::IoWrapper;
use flate2::read::MultiGzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use tar::EntryType;

const GZIP: &[u8] = b"\x1f\x8b\x08";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar";
/// containerd detects the compression of such a layer, so this also stands for zstd.
const DOCKER_COMPRESSED_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// The table of an archive's contents. Building it reads the whole archive, and blocks.
pub struct Archive {
    pub(crate) index: Index,
    /// The keys are digests.
    pub(crate) blobs: BTreeMap<String, Blob>,
}

#[derive(Clone)]
enum Source {
    File(Arc<File>),
    Memory(Bytes),
}

#[derive(Clone)]
pub(crate) struct Blob {
    source: Source,
    start: u64,
    pub size: u64,
    pub digest: String,
}

/// The files of an archive, by their paths.
struct Files(BTreeMap<String, Blob>);

/// An entry of Docker's `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    #[serde(default, deserialize_with = "nullable")]
    repo_tags: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    layers: Vec<String>,
}

impl Archive {
    /// Reads an uncompressed archive.
    pub fn open(path: &Path) -> Result<Self> {
        let file = Arc::new(File::open(path)?);
        let source = Source::File(Arc::clone(&file));
        Self::read(&mut BufReader::with_capacity(1 << 16, file), &source)
    }

    /// Reads an archive that may be compressed with gzip.
    pub fn from_bytes(mut bytes: Bytes) -> Result<Self> {
        if bytes.starts_with(GZIP) {
            let mut plain = Vec::new();
            MultiGzDecoder::new(&bytes[..]).read_to_end(&mut plain)?;
            bytes = plain.into();
        }
        Self::read(&mut &bytes[..], &Source::Memory(bytes.clone()))
    }

    fn read(reader: &mut dyn Read, source: &Source) -> Result<Self> {
        let mut files = Files::scan(reader, source).map_err(Error::Tar)?;
        let mut archive = Self {
            index: Index {
                manifests: Vec::new(),
            },
            blobs: BTreeMap::new(),
        };
        // Since version 25, Docker writes both formats.
        if files.0.contains_key("oci-layout") {
            if files.json::<Value>("oci-layout")?["imageLayoutVersion"] != "1.0.0" {
                return Err(Error::Format);
            }
            archive.index = files.json("index.json")?;
            for path in ["oci-layout", "index.json", "manifest.json"] {
                files.0.remove(path);
            }
            archive
                .blobs
                .extend(files.0.into_values().map(|blob| (blob.digest.clone(), blob)));
        } else if files.0.contains_key("manifest.json") {
            for saved in files.json::<Vec<Saved>>("manifest.json")? {
                archive.add_saved(&files, &saved)?;
            }
        } else {
            return Err(Error::Format);
        }
        Ok(archive)
    }

    /// Adds an image of `docker save`, with the manifest that it lacks.
    fn add_saved(&mut self, files: &Files, saved: &Saved) -> Result<()> {
        let mut manifest = Manifest {
            schema_version: 2,
            media_type: oci::DOCKER_MANIFEST.to_owned(),
            config: self.add(files.get(&saved.config)?, DOCKER_CONFIG),
            layers: Vec::new(),
        };
        for path in &saved.layers {
            let layer = files.get(path)?;
            let start = layer.read(0, ZSTD.len())?;
            let is_compressed = start.starts_with(GZIP) || start.starts_with(ZSTD);
            let media_type = if is_compressed {
                DOCKER_COMPRESSED_LAYER
            } else {
                DOCKER_LAYER
            };
            manifest.layers.push(self.add(layer, media_type));
        }
        let json = serde_json::to_vec(&manifest).map_err(io::Error::other)?;
        let blob = Blob {
            start: 0,
            size: json.len() as u64,
            digest: oci::digest(Sha256::new_with_prefix(&json)),
            source: Source::Memory(json.into()),
        };
        let mut entry = self.add(&blob, oci::DOCKER_MANIFEST);
        entry.platform = Some(files.json(&saved.config)?);
        if saved.repo_tags.is_empty() {
            self.index.manifests.push(entry.clone());
        }
        for tag in &saved.repo_tags {
            entry
                .annotations
                .insert(oci::NAME.to_owned(), oci::full_name(tag));
            self.index.manifests.push(entry.clone());
        }
        Ok(())
    }

    fn add(&mut self, blob: &Blob, media_type: &str) -> Descriptor {
        self.blobs.insert(blob.digest.clone(), blob.clone());
        Descriptor {
            media_type: media_type.to_owned(),
            digest: blob.digest.clone(),
            size: blob.size.cast_signed(),
            ..Descriptor::default()
        }
    }
}

impl Blob {
    pub fn from_text(text: String) -> Self {
        Self {
            start: 0,
            size: text.len() as u64,
            digest: format!("sha256:{}", hex::encode(Sha256::digest(&text))),
            source: Source::Memory(text.into()),
        }
    }

    /// Reads `limit` bytes at `offset`, or fewer at the end.
    pub fn read(&self, offset: u64, limit: usize) -> io::Result<Bytes> {
        let offset = offset.min(self.size);
        let start = self.start + offset;
        let length = (self.size - offset).min(limit as u64) as usize;
        match &self.source {
            Source::Memory(bytes) => Ok(bytes.slice(start as usize..start as usize + length)),
            Source::File(file) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, start)?;
                Ok(bytes.into())
            }
        }
    }
}

impl Files {
    fn scan(reader: &mut dyn Read, source: &Source) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut links = Vec::new();
        for entry in tar::Archive::new(reader).entries()? {
            let mut entry = entry?;
            let path = clean(&String::from_utf8_lossy(&entry.path_bytes()));
            let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
            match entry.header().entry_type() {
                // Docker saves a repeated layer as a link.
                EntryType::Symlink => links.push((clean(&format!("{path}/../{target}")), path)),
                EntryType::Link => links.push((clean(&target), path)),
                EntryType::Regular => {
                    let start = entry.raw_file_position();
                    let size = entry.size();
                    let mut hash = IoWrapper(Sha256::new());
                    if io::copy(&mut entry, &mut hash)? != size {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    let source = source.clone();
                    let digest = oci::digest(hash.0);
                    files.insert(
                        path,
                        Blob {
                            source,
                            start,
                            size,
                            digest,
                        },
                    );
                }
                _ => {}
            }
        }
        for (target, path) in links {
            if let Some(blob) = files.get(&target).cloned() {
                files.insert(path, blob);
            }
        }
        Ok(Self(files))
    }

    fn get(&self, path: &str) -> Result<&Blob> {
        self.0
            .get(&clean(path))
            .ok_or_else(|| Error::Missing(path.to_owned()))
    }

    fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let blob = self.get(path)?;
        if blob.size > MAX_JSON_BYTES as u64 {
            return Err(Error::TooLarge(path.to_owned()));
        }
        oci::parse(path, &blob.read(0, MAX_JSON_BYTES)?)
    }
}

fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

pub(crate) fn append(tar: &mut tar::Builder<Vec<u8>>, path: &str, content: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    tar.append_data(&mut header, path, content)
}

#[cfg(test)]
mod tests {
    use super::{Archive, DOCKER_COMPRESSED_LAYER, DOCKER_LAYER, Error, GZIP, Manifest, append, oci};
    use bytes::Bytes;
    use serde_json::json;

    fn saved(layers: &[&str]) -> Bytes {
        let mut tar = tar::Builder::new(Vec::new());
        append(&mut tar, "c.json", br#"{"os": "linux", "architecture": "amd64"}"#).unwrap();
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        tar.append_link(&mut link, "b/layer.tar", "../a/layer.tar")
            .unwrap();
        append(&mut tar, "a/layer.tar", b"plain").unwrap();
        append(&mut tar, "packed", GZIP).unwrap();
        let images = json!([{"Config": "./c.json", "RepoTags": ["a", "b/c:1"], "Layers": layers},
            {"Config": "c.json", "RepoTags": null, "Layers": null}]);
        append(&mut tar, "manifest.json", images.to_string().as_bytes()).unwrap();
        tar.into_inner().unwrap().into()
    }

    #[test]
    fn a_saved_image_gets_a_manifest_and_all_its_tags() {
        let archive = Archive::from_bytes(saved(&["b/layer.tar", "packed"])).unwrap();
        let named = archive.index.named("x86_64", "").unwrap();
        let names: Vec<_> = named.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["docker.io/library/a:latest", "docker.io/b/c:1"]);
        let read = |digest: &str| archive.blobs[digest].read(0, 4096).unwrap();
        let Manifest { layers, .. } = oci::parse("", &read(&named[0].1.digest)).unwrap();
        assert_eq!(read(&layers[0].digest), "plain");
        assert_eq!(layers[0].media_type, DOCKER_LAYER);
        assert_eq!(layers[1].media_type, DOCKER_COMPRESSED_LAYER);
        std::assert_matches!(archive.index.named("aarch64", ""), Err(Error::Platform));
    }

    #[test]
    fn an_incomplete_archive_is_refused() {
        let whole = saved(&["absent"]);
        std::assert_matches!(Archive::from_bytes(whole.slice(..520)).err(), Some(Error::Tar(_)));
        std::assert_matches!(
            Archive::from_bytes(whole.slice(..1024)).err(),
            Some(Error::Format)
        );
        std::assert_matches!(Archive::from_bytes(whole).err(), Some(Error::Missing(_)));
    }
}
