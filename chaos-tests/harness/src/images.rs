//! Images of programs that are installed on this machine, packed without a container engine or a registry.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The name of an image that has nothing but busybox.
pub const BUSYBOX: &str = "docker.io/test/busybox:1";

/// A root file system in the making: files of this machine, under their own paths.
pub struct Image {
    layer: tar::Builder<Vec<u8>>,
    added: BTreeSet<PathBuf>,
}

impl Default for Image {
    fn default() -> Self {
        Self::new()
    }
}

impl Image {
    /// With busybox, its shell, and folders for temporary files.
    pub fn new() -> Self {
        let mut image = Self {
            layer: tar::Builder::new(Vec::new()),
            added: BTreeSet::new(),
        };
        for directory in ["tmp", "var/run", "etc"] {
            image.directory(directory, if directory == "tmp" { 0o1777 } else { 0o755 });
        }
        let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");
        image.file("bin/busybox", &busybox, 0o755);
        for name in [
            "sh", "sleep", "touch", "rm", "cat", "chmod", "id", "wget", "httpd", "timeout", "grep", "find",
            "du", "cut", "sort", "head", "ls", "rmdir",
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            image
                .layer
                .append_link(&mut header, format!("bin/{name}"), "busybox")
                .expect("a link");
        }
        image
    }

    pub fn directory(&mut self, path: &str, mode: u32) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Directory);
        header.set_mode(mode);
        header.set_size(0);
        self.layer
            .append_data(&mut header, format!("{path}/"), std::io::empty())
            .expect("a folder");
    }

    pub fn file(&mut self, path: &str, content: &[u8], mode: u32) {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        self.layer
            .append_data(&mut header, path, content)
            .expect("a file");
    }

    /// A file or folder of this machine, links followed.
    pub fn copy(&mut self, path: &Path) {
        if !self.added.insert(path.to_owned()) {
            return;
        }
        let inside = path.strip_prefix("/").expect("an absolute path");
        if path.is_dir() {
            let entries = std::fs::read_dir(path).expect("a folder");
            for entry in entries {
                self.copy(&entry.expect("an entry").path());
            }
            return;
        }
        let content = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        self.file(&inside.to_string_lossy(), &content, 0o755);
    }

    /// A program or library with all that it is linked to.
    pub fn copy_linked(&mut self, path: &Path) {
        self.copy(path);
        let output = Command::new("ldd").arg(path).output().expect("ldd");
        let text = String::from_utf8_lossy(&output.stdout);
        // `libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x…)`, and the loader by its path alone.
        let libraries = text.lines().filter_map(|line| {
            line.split_whitespace()
                .find(|word| word.starts_with('/'))
                .map(PathBuf::from)
        });
        for library in libraries {
            self.copy(&library);
        }
    }

    /// An archive for `trireme image load`.
    pub fn pack(self, name: &str, target: &Path) {
        pack_layer(&self.layer.into_inner().expect("a layer"), name, target);
    }
}

/// Writes an image archive whose only layer is this tar archive.
pub fn pack_layer(layer: &[u8], name: &str, target: &Path) {
    let config = json!({
        "architecture": if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" },
        "os": "linux",
        "config": {"Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
    });
    let config = config.to_string().into_bytes();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("application/vnd.oci.image.config.v1+json", &config),
        "layers": [descriptor("application/vnd.oci.image.layer.v1.tar", layer)],
    });
    let manifest = manifest.to_string().into_bytes();
    let mut entry = descriptor("application/vnd.oci.image.manifest.v1+json", &manifest);
    entry["annotations"] = json!({"io.containerd.image.name": name});
    let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();
    let file = std::fs::File::create(target).expect("an archive");
    let mut archive = tar::Builder::new(file);
    let mut add = |path: &str, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, content).expect("an entry");
    };
    add("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#);
    add("index.json", index.as_bytes());
    for blob in [layer, &config, &manifest] {
        add(&format!("blobs/sha256/{}", &digest(blob)[7..]), blob);
    }
    archive.finish().expect("an archive");
}

fn descriptor(media_type: &str, content: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": digest(content), "size": content.len()})
}

fn digest(content: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}
