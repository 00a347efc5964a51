//! Imports images without a registry: the built-in ones, and archives in the agent's `images` directory. Also mounts
//! images as volumes, which the CRI supports only since containerd 2.

use super::builtin;
use crate::NodeAgentConfig;
use crate::runtime::CriRuntime;
use flate2::read::MultiGzDecoder;
use std::io::{self, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// containerd's namespace for images and containers of the CRI.
const NAMESPACE: &str = "k8s.io";
/// The magic number of gzip files.
const GZIP: [u8; 2] = [0x1f, 0x8b];
const RETRY: Duration = Duration::from_secs(2);
/// How often to check that the built-in images still exist.
const RECHECK: Duration = Duration::from_secs(5);

/// The progress of importing preloaded images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Preload {
    Nothing,
    /// The pause image is imported, so sandboxes can be created.
    BuiltIn,
    Complete,
}

/// Imports the built-in images if they are missing, then every archive in the `images` directory, ordered by name. An
/// archive that fails is logged and skipped. Afterwards, restores the built-in images whenever they disappear, until
/// dropped.
pub(crate) async fn preload(
    config: &NodeAgentConfig,
    runtime: &CriRuntime,
    progress: &watch::Sender<Preload>,
) {
    let is_private = config.external_runtime.is_none();
    if is_private && let Err(error) = builtin::discard_damaged(runtime, &config.run_dir.join("pause")).await {
        tracing::warn!(%error, "failed to check the pause image");
    }
    let mut has_imported = loop {
        match builtin::restore(runtime).await {
            Ok(has_imported) => break has_imported,
            Err(error) => tracing::warn!(%error, "failed to import the built-in images"),
        }
        if !is_private {
            // The runtime has a pause image of its own, and the machine may have no `ctr`.
            break false;
        }
        sleep(RETRY).await;
    };
    progress.send_replace(Preload::BuiltIn);
    let socket = runtime.socket();
    for archive in archives(&config.images_dir()) {
        has_imported = true;
        let started = Instant::now();
        match import_image(socket, &archive).await {
            Ok(()) => {
                let took = started.elapsed();
                tracing::info!(archive = %archive.display(), ?took, "images imported");
            }
            Err(error) => {
                tracing::error!(archive = %archive.display(), %error, "failed to import an image archive")
            }
        }
    }
    progress.send_replace(Preload::Complete);
    loop {
        if has_imported && let Err(error) = sync_images(config).await {
            tracing::warn!(%error, "failed to sync imported images");
        }
        sleep(RECHECK).await;
        has_imported = builtin::restore(runtime).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to restore the built-in images");
            false
        });
    }
}

/// Makes imported images survive a power loss. containerd records an image without syncing its unpacked files.
pub(crate) async fn sync_images(config: &NodeAgentConfig) -> io::Result<()> {
    let dir = config.runtime_dir();
    crate::tasks::blocking(move || Ok(rustix::fs::syncfs(std::fs::File::open(dir)?)?)).await
}

fn archives(dir: &Path) -> Vec<PathBuf> {
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => {
            tracing::error!(dir = %dir.display(), %error, "failed to list the image archives");
            return Vec::new();
        }
    };
    let mut found: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| {
            // Skip hidden files, which are archives that are still being written.
            let name = path.file_name().map(|name| name.to_string_lossy());
            path.is_file() && !name.is_some_and(|name| name.starts_with('.'))
        })
        .collect();
    found.sort();
    found
}

/// Imports an OCI or Docker archive into the runtime's image store.
///
/// # Errors
/// When `ctr` cannot be run or rejects the archive.
pub async fn import_image(socket: &Path, archive: &Path) -> io::Result<()> {
    import_archive(socket, archive).await.map(drop)
}

/// Like [`import_image`]. Returns the names of the images.
pub(crate) async fn import_archive(socket: &Path, archive: &Path) -> io::Result<Vec<String>> {
    let source = archive.to_owned();
    // containerd 1.6 only accepts uncompressed archives, but users have the output of `docker save | gzip`.
    let unpacked = crate::tasks::blocking(move || unpack(&source)).await?;
    let path = unpacked.as_deref().unwrap_or(archive).to_string_lossy();
    let output = import(socket, &path, Vec::new()).await;
    if let Some(unpacked) = &unpacked {
        std::fs::remove_file(unpacked)?;
    }
    Ok(imported(&output?))
}

/// Imports from a file, or from `input` if `source` is `-`. Returns the output of `ctr`.
pub(super) async fn import(socket: &Path, source: &str, input: Vec<u8>) -> io::Result<String> {
    let version = ctr(socket, &["--version"], Vec::new()).await?;
    // Without `--local`, containerd 2 imports the archive in the daemon and doesn't report the names of the images.
    let words: &[&str] = if is_before_2(&version) {
        &["images", "import", source]
    } else {
        &["images", "import", "--local", source]
    };
    ctr(socket, words, input).await
}

/// Whether the output of `ctr --version`, such as `ctr github.com/containerd/containerd 1.6.20~ds1`, names version 1.
fn is_before_2(version: &str) -> bool {
    let mut words = version.split_whitespace().skip(2);
    words
        .next()
        .is_some_and(|number| number.trim_start_matches('v').starts_with("1."))
}

/// Mounts an image's files read-only at `dir`. The image must be kept for as long as it is mounted.
pub(crate) async fn mount_image(socket: &Path, image: &str, dir: &Path) -> io::Result<()> {
    let words = ["images", "mount", image, &dir.to_string_lossy()];
    ctr(socket, &words, Vec::new()).await.map(drop)
}

/// Uncompresses an archive to a hidden file beside it. Returns `None` if it isn't compressed.
fn unpack(archive: &Path) -> io::Result<Option<PathBuf>> {
    let mut file = std::fs::File::open(archive)?;
    let mut start = [0; GZIP.len()];
    if file.read_exact(&mut start).is_err() || start != GZIP {
        return Ok(None);
    }
    file.rewind()?;
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    let target = archive.with_file_name(format!(".{name}.unpacked"));
    let copied = std::fs::File::create(&target)
        .and_then(|mut out| io::copy(&mut MultiGzDecoder::new(BufReader::new(file)), &mut out));
    if let Err(error) = copied {
        let _ = std::fs::remove_file(&target);
        return Err(error);
    }
    Ok(Some(target))
}

/// Extracts image names from lines such as `unpacking docker.io/x:1 (sha256:…)...done`.
fn imported(output: &str) -> Vec<String> {
    let names = output.lines().filter_map(|line| line.strip_prefix("unpacking "));
    names
        .filter_map(|rest| rest.split_once(" ("))
        .map(|(name, _)| name.to_owned())
        .collect()
}

pub(super) async fn ctr(socket: &Path, words: &[&str], input: Vec<u8>) -> io::Result<String> {
    let mut child = Command::new("ctr")
        .arg("--address")
        .arg(socket)
        .args(["--namespace", NAMESPACE])
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to start ctr: {error}")))?;
    let stdin = child.stdin.take();
    let write = async {
        if let Some(mut stdin) = stdin {
            // The program may end early. Its own error message is more useful.
            let _ = stdin.write_all(&input).await;
        }
    };
    let (output, ()) = tokio::join!(child.wait_with_output(), write);
    let output = output?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "ctr {}: {}",
        words.join(" "),
        text.trim()
    )))
}

#[cfg(test)]
mod tests {
    use super::{archives, imported, is_before_2, unpack};
    use std::io::Write as _;

    #[test]
    fn compressed_archives_are_unpacked_and_others_taken_as_they_are() {
        let dir = tempfile::tempdir().expect("a folder");
        let (plain, packed) = (dir.path().join("a.tar"), dir.path().join("b.tgz"));
        std::fs::write(&plain, "an archive").expect("a file");
        let file = std::fs::File::create(&packed).expect("a file");
        let mut gzip = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
        gzip.write_all(b"an archive").expect("packed");
        gzip.finish().expect("packed");
        assert_eq!(unpack(&plain).expect("read"), None);
        let unpacked = unpack(&packed).expect("read").expect("it was compressed");
        assert_eq!(std::fs::read(unpacked).expect("content"), b"an archive");
    }

    #[test]
    fn the_version_is_read_as_ctr_prints_it() {
        assert!(is_before_2(
            "ctr github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3"
        ));
        assert!(is_before_2(
            "ctr github.com/containerd/containerd v1.7.27 05044ec"
        ));
        assert!(!is_before_2("ctr github.com/containerd/containerd/v2 2.3.4 "));
    }

    #[test]
    fn imported_images_are_known_by_their_names() {
        let output =
            "unpacking docker.io/a/b:1 (sha256:00)...done\nunpacking localhost:5000/c:2 (sha256:01)...done\n";
        assert_eq!(imported(output), ["docker.io/a/b:1", "localhost:5000/c:2"]);
    }

    #[test]
    fn archives_are_taken_in_the_order_of_their_names_and_half_ones_are_not() {
        let dir = tempfile::tempdir().expect("a folder");
        for name in ["b.tar", "a.tar.gz", ".upload-1"] {
            std::fs::write(dir.path().join(name), "").expect("a file");
        }
        let found = archives(dir.path());
        let names: Vec<_> = found.iter().filter_map(|path| path.file_name()).collect();
        assert_eq!(names, ["a.tar.gz", "b.tar"]);
        assert!(archives(&dir.path().join("absent")).is_empty());
    }
}
