//! Serves `/logs/`: the files and directories of the node's log directory, like the kubelet's file server.
//!
//! Unlike there, a symbolic link can't lead out of the directory. Pods that mount it can create such links.

use super::response::{self, Response};
use bytes::BytesMut;
use http::{HeaderValue, StatusCode, header};
use nodeagent_server_host::tasks::blocking;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use support::panics;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;
/// The most entries that are listed for one directory.
const MAX_ENTRIES: usize = 100_000;

#[derive(Debug)]
enum Found {
    File(File),
    /// The names in a directory. Those of directories end with a slash.
    Directory(Vec<String>),
}

pub(super) async fn handle(root: &Path, path: &[&str]) -> Response {
    let root = root.to_owned();
    let path = path.join("/");
    match blocking(move || open(&root, &path)).await {
        Ok(Found::File(file)) => send(file),
        Ok(Found::Directory(names)) => listing(&names),
        Err(_) => response::text(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

fn open(root: &Path, path: &str) -> io::Result<Found> {
    let root = root.canonicalize()?;
    let target = root.join(path).canonicalize()?;
    let below = target.strip_prefix(&root).map_err(io::Error::other)?;
    // Resolve the path again without links, because one of its parts may have been replaced meanwhile.
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let opened = openat2(
        File::open(&root)?,
        Path::new(".").join(below),
        flags,
        Mode::empty(),
        resolve,
    )?;
    let through = format!("/proc/self/fd/{}", opened.as_raw_fd());
    // Anything else is treated as a directory, so a FIFO or a device is never opened.
    if fs::metadata(&through)?.is_file() {
        return File::open(&through).map(Found::File);
    }
    let entries = fs::read_dir(&through)?.flatten().take(MAX_ENTRIES);
    let names = entries.map(|entry| {
        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            "/"
        } else {
            ""
        };
        format!("{}{slash}", entry.file_name().to_string_lossy())
    });
    let mut names: Vec<String> = names.collect();
    names.sort();
    Ok(Found::Directory(names))
}

fn send(file: File) -> Response {
    let (sender, chunks) = mpsc::channel(1);
    panics::spawn("request", async move {
        let mut file = tokio::fs::File::from_std(file);
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            let has_data = file.read_buf(&mut chunk).await.is_ok_and(|count| count > 0);
            if !has_data || sender.send(chunk.freeze()).await.is_err() {
                return;
            }
        }
    });
    response::stream(chunks)
}

fn listing(names: &[String]) -> Response {
    const NOT_IN_LINKS: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC
        .remove(b'/')
        .remove(b'.')
        .remove(b'-')
        .remove(b'_');
    let links = names.iter().map(|name| {
        let text = name
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        format!(
            "<a href=\"{}\">{text}</a>\n",
            utf8_percent_encode(name, NOT_IN_LINKS)
        )
    });
    let links: String = links.collect();
    let mut response = response::text(StatusCode::OK, format!("<!doctype html>\n<pre>\n{links}</pre>\n"));
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, html);
    response
}

#[cfg(test)]
mod tests {
    use super::{Found, open};
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_are_followed_only_within_the_log_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().join("log");
        let outside = dir.path().join("outside");
        fs::create_dir_all(root.join("pods")).expect("a directory");
        fs::write(root.join("pods/0.log"), "line").expect("a file");
        fs::write(&outside, "private").expect("a file");
        symlink(root.join("pods/0.log"), root.join("in")).expect("a link");
        symlink(&outside, root.join("out")).expect("a link");
        std::assert_matches!(open(&root, ""), Ok(Found::Directory(names)) if names == ["in", "out", "pods/"]);
        std::assert_matches!(open(&root, "in"), Ok(Found::File(_)));
        for path in ["out", "../outside", &outside.to_string_lossy(), "missing"] {
            assert!(open(&root, path).is_err(), "{path}");
        }
    }
}
