//! Imports images without a registry: the built-in ones, and archives in the agent's `images` directory.

use super::builtin;
use super::importer::Importer;
use crate::runtime::CriRuntime;
use flate2::read::MultiGzDecoder;
use nodeagent_server_host::config::NodeAgentConfig;
use std::io::{self, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The magic number of gzip files.
const GZIP: [u8; 2] = [0x1f, 0x8b];
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How often to check that the built-in images still exist.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often to check the built-in images in an external runtime.
/// This is longer, because CRI-O logs every lookup.
const SHARED_RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The progress of importing preloaded images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Preload {
    Nothing,
    /// The pause image is imported, so sandboxes can be created.
    BuiltIn,
    Complete,
}

/// Imports the built-in images if they are missing, then every archive in the `images` directory: by name,
/// and uploaded ones last. An archive that fails is logged and skipped. Afterwards, the future keeps running,
/// and imports the built-in images again whenever they disappear.
pub async fn preload(
    config: &NodeAgentConfig,
    runtime: &CriRuntime,
    importer: &Importer,
    progress: &watch::Sender<Preload>,
) {
    let is_private = config.external_runtime.is_none();
    if is_private && let Err(error) = builtin::discard_damaged(runtime, &config.run_dir.join("pause")).await {
        tracing::warn!(%error, "failed to check the pause image");
    }
    let mut has_imported = loop {
        match builtin::restore(runtime, importer).await {
            Ok(has_imported) => break has_imported,
            Err(error) => tracing::warn!(%error, "failed to import the built-in images"),
        }
        if !is_private {
            // Don't retry: an external runtime has its own pause image, and the import tool may
            // not be installed.
            break false;
        }
        sleep(RETRY_DELAY).await;
    };
    progress.send_replace(Preload::BuiltIn);
    for archive in archives(&config.images_dir()) {
        has_imported = true;
        let started = Instant::now();
        match import_archive(importer, &archive).await {
            Ok(_) => {
                let took = started.elapsed();
                tracing::info!(archive = %archive.display(), ?took, "imported an image archive");
            }
            Err(error) => {
                tracing::error!(archive = %archive.display(), %error, "failed to import an image archive")
            }
        }
    }
    progress.send_replace(Preload::Complete);
    loop {
        if has_imported && let Err(error) = sync_images(config).await {
            tracing::warn!(%error, "failed to sync the imported images to disk");
        }
        sleep(if is_private {
            RECHECK_INTERVAL
        } else {
            SHARED_RECHECK_INTERVAL
        })
        .await;
        has_imported = builtin::restore(runtime, importer).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to restore the built-in images");
            false
        });
    }
}

/// Makes imported images survive a power loss. containerd records an image without syncing its
/// unpacked files.
pub async fn sync_images(config: &NodeAgentConfig) -> io::Result<()> {
    let dir = config.runtime_dir();
    nodeagent_server_host::tasks::blocking(move || Ok(rustix::fs::syncfs(std::fs::File::open(dir)?)?)).await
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
    found.sort_by_cached_key(|path| (uploaded_at(path), path.clone()));
    found
}

/// Returns when an archive was uploaded, if it is named after its digest.
/// Such archives come last and in that order, so that a name ends up with the image that was loaded last.
fn uploaded_at(archive: &Path) -> Option<std::time::SystemTime> {
    let digest = archive.file_name()?.to_str()?.strip_suffix(".tar")?;
    hex::decode(digest).ok().filter(|digest| digest.len() == 32)?;
    archive.metadata().ok()?.modified().ok()
}

/// Imports an OCI or Docker archive, which may be compressed. Returns the names of its images.
pub async fn import_archive(importer: &Importer, archive: &Path) -> io::Result<Vec<String>> {
    let source = archive.to_owned();
    // An import needs random access, but users have the output of `docker save | gzip`.
    let unpacked = nodeagent_server_host::tasks::blocking(move || unpack(&source)).await?;
    let names = importer.import_file(unpacked.as_deref().unwrap_or(archive)).await;
    if let Some(unpacked) = &unpacked {
        std::fs::remove_file(unpacked)?;
    }
    names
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

#[cfg(test)]
mod tests {
    use super::{archives, unpack};
    use std::io::Write as _;

    #[test]
    fn compressed_archives_are_unpacked_and_others_taken_as_they_are() {
        let dir = tempfile::tempdir().expect("a directory");
        let plain = dir.path().join("a.tar");
        let packed = dir.path().join("b.tgz");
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
    fn archives_are_taken_in_the_order_of_their_names_and_half_ones_are_not() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["b.tar", "a.tar.gz", ".upload-1"] {
            std::fs::write(dir.path().join(name), "").expect("a file");
        }
        let found = archives(dir.path());
        let names: Vec<_> = found.iter().filter_map(|path| path.file_name()).collect();
        assert_eq!(names, ["a.tar.gz", "b.tar"]);
        assert!(archives(&dir.path().join("absent")).is_empty());
    }

    #[test]
    fn uploaded_archives_are_taken_last_and_oldest_first() {
        let dir = tempfile::tempdir().expect("a directory");
        let names =
            ["z", &"f".repeat(64), &"0".repeat(64)].map(|name| dir.path().join(format!("{name}.tar")));
        for (name, seconds) in names.iter().zip([9, 1, 2]) {
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            let file = std::fs::File::create(name).expect("a file");
            file.set_modified(time).expect("a time");
        }
        assert_eq!(archives(dir.path()), names);
    }
}
