//! Reads a log that may grow and be rotated meanwhile. Each complete line is returned once, in order.

use nodeagent_core::tail_offset;
use nodeagent_server_host::host::{NodeHost, is_plain_log};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum number of bytes per read. The runtime splits lines into entries of 16 KiB.
const MAX_READ: usize = 128 << 10;

pub(super) struct LogReader {
    host: Arc<dyn NodeHost>,
    path: PathBuf,
    /// The inode of the file that is being read. It stays the same when the file is rotated.
    file: u64,
    offset: usize,
    /// The offset in `file` at which reading ends. `None` follows the log.
    end: Option<usize>,
}

impl LogReader {
    /// Creates a reader that starts at `offset` of the file with the inode `file`.
    pub fn new(host: Arc<dyn NodeHost>, path: PathBuf, file: u64, offset: usize) -> Self {
        Self {
            host,
            path,
            file,
            offset,
            end: None,
        }
    }

    /// Leaves out the entries that begin at or after `end`, and those of newer files.
    pub fn stop_at(&mut self, end: usize) {
        self.end = Some(end);
    }

    /// Moves back over the last `lines` lines, at most to the start of the file.
    pub async fn rewind(&mut self, mut lines: usize) {
        if lines == 0 {
            return;
        }
        while self.offset > 0 {
            let start = self.offset.saturating_sub(MAX_READ);
            let Some(data) = self.read_from(start).await else {
                return;
            };
            // Skip the chunk's first log entry, which may be incomplete. The next iteration reads that entry.
            let first_end = data.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
            let skipped = first_end
                .filter(|end| start > 0 && *end < data.len())
                .unwrap_or(0);
            self.offset = start + skipped;
            if let Some(found) = tail_offset(&data[skipped..], &mut lines) {
                self.offset += found;
                return;
            }
        }
    }

    /// The bytes between `start` and the current offset.
    async fn read_from(&self, start: usize) -> Option<Vec<u8>> {
        for path in self.files().await.into_iter().rev() {
            if let Ok(part) = self.host.read_part(&path, start, self.offset - start).await
                && part.file == self.file
            {
                return Some(part.data);
            }
        }
        None
    }

    /// The next complete lines. Empty if there are none yet.
    pub async fn next(&mut self) -> Vec<u8> {
        if self.end.is_some_and(|end| self.offset >= end) {
            return Vec::new();
        }
        if let Some(lines) = self.lines_of(&self.path.clone()).await {
            return lines;
        }
        let files = self.files().await;
        for (index, path) in files.iter().enumerate() {
            // The runtime writes to the old file until the new one exists, so look for that
            // before the last read.
            let newer = self.inode(files.get(index + 1)).await;
            match (self.lines_of(path).await, newer) {
                (None, _) => {}
                (Some(lines), Some(newer)) if lines.is_empty() => {
                    return self.begin(newer, &files[index + 1]).await;
                }
                (Some(lines), _) => return lines,
            }
        }
        // The file was compressed before it was read to its end, unless a rotation has just renamed it.
        let is_gone = files == self.files().await;
        match self.inode(files.first()).await {
            Some(oldest) if is_gone => self.begin(oldest, &files[0]).await,
            _ => Vec::new(),
        }
    }

    /// Returns the log's uncompressed files, oldest first.
    async fn files(&self) -> Vec<PathBuf> {
        let mut files = self.host.rotated_logs(&self.path).await.unwrap_or_default();
        files.retain(|path| is_plain_log(path));
        files.push(self.path.clone());
        files
    }

    async fn inode(&self, path: Option<&PathBuf>) -> Option<u64> {
        Some(self.host.read_part(path?, 0, 0).await.ok()?.file)
    }

    async fn begin(&mut self, file: u64, path: &Path) -> Vec<u8> {
        if self.end.is_some() {
            return Vec::new();
        }
        (self.file, self.offset) = (file, 0);
        self.lines_of(path).await.unwrap_or_default()
    }

    /// Reads the next lines. Returns `None` if `path` isn't the file that this reader is reading.
    async fn lines_of(&mut self, path: &Path) -> Option<Vec<u8>> {
        let part = self.host.read_part(path, self.offset, MAX_READ).await.ok()?;
        if part.file != self.file {
            return None;
        }
        let mut lines = part.data;
        if let Some(left) = self.end.map(|end| end - self.offset) {
            // An entry that was half written at the end is returned whole.
            let last = (left - 1..lines.len()).find(|at| lines[*at] == b'\n');
            lines.truncate(last.map_or(lines.len(), |at| at + 1));
        }
        let end = lines.iter().rposition(|byte| *byte == b'\n');
        // A full chunk without a newline isn't a valid entry. Pass it on anyway, so that reading continues.
        if end.is_some() || lines.len() < MAX_READ {
            lines.truncate(end.map_or(0, |at| at + 1));
        }
        self.offset += lines.len();
        Some(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::LogReader;
    use nodeagent_server_host::config::NodeAgentConfig;
    use nodeagent_server_host::host::{LinuxHost, NodeHost};
    use std::io::Write as _;
    use std::sync::Arc;
    use support::Env;

    #[tokio::test]
    async fn nothing_is_lost_or_repeated_when_a_log_is_rotated() {
        let dir = tempfile::tempdir().expect("a directory");
        let ip = "127.0.0.1".parse().expect("an address");
        let config = NodeAgentConfig::new("n1", ip, dir.path().join("data"), dir.path().join("run"));
        let host: Arc<dyn NodeHost> = Arc::new(LinuxHost::new(&config, &Env::production()));
        let path = dir.path().join("0.log");
        let open = || {
            let mut options = std::fs::OpenOptions::new();
            options.create(true).append(true).open(&path).expect("a log")
        };
        let mut log = open();
        writeln!(log, "1").expect("written");
        let start = host.read_part(&path, 0, 10).await.expect("read");
        let mut reader = LogReader::new(Arc::clone(&host), path.clone(), start.file, start.data.len());
        writeln!(log, "2").expect("written");
        write!(log, "3").expect("written");
        assert_eq!(reader.next().await, b"2\n");

        assert!(host.rotate_log(&path, 0, 5).await.expect("rotated").is_some());
        // Until the runtime opens a new file, it writes to the old one.
        writeln!(log).expect("written");
        assert_eq!(reader.next().await, b"3\n");
        assert_eq!(reader.next().await, b"");
        writeln!(log, "4").expect("written");
        let mut log = open();
        writeln!(log, "5").expect("written");
        // The reader is slow, and the log is rotated once more.
        std::fs::rename(&path, dir.path().join("0.log.99990101-000000")).expect("rotated");
        writeln!(open(), "6").expect("written");
        let mut read = Vec::new();
        for _ in 0..4 {
            read.extend(reader.next().await);
        }
        assert_eq!(read, b"4\n5\n6\n");
    }

    #[tokio::test]
    async fn a_tail_of_any_length_is_found_and_read_in_small_parts() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("0.log");
        let config = NodeAgentConfig::new("n1", [127, 0, 0, 1].into(), "data".into(), "run".into());
        let host: Arc<dyn NodeHost> = Arc::new(LinuxHost::new(&config, &Env::production()));
        let line = |n| format!("t stdout P {n:16000}\nt stdout F {n}\n");
        let mut lines: Vec<String> = (0..40).map(line).collect();
        lines[0] = "\0".repeat(3 * super::MAX_READ) + "\n";
        std::fs::write(&path, lines.concat()).expect("a log");
        let log = host.read_part(&path, 0, 0).await.expect("a log");
        for tail in [0, 1, 8, 9, 16, 17, 38, usize::MAX] {
            let mut reader = LogReader::new(Arc::clone(&host), path.clone(), log.file, log.file_bytes);
            reader.stop_at(log.file_bytes);
            reader.rewind(tail).await;
            assert!(
                rest(&mut reader).await == lines[lines.len().saturating_sub(tail)..].concat(),
                "tail {tail}"
            );
        }
    }

    #[tokio::test]
    async fn a_tail_leaves_out_what_is_written_after_the_request() {
        let config = NodeAgentConfig::new("n1", [127, 0, 0, 1].into(), "data".into(), "run".into());
        let host: Arc<dyn NodeHost> = Arc::new(LinuxHost::new(&config, &Env::production()));
        let whole = "t stdout F one\nt stdout F two\nt stdout F three\n";
        // What the file has at the request and at the read, whether it is rotated between them, and the tail.
        for (before, after, is_rotated, tail) in [
            (30, whole.len(), false, "t stdout F two\n"),
            (30, whole.len(), true, "t stdout F two\n"),
            (28, whole.len(), false, "t stdout F two\n"),
            (28, 28, true, ""),
            (0, whole.len(), false, ""),
        ] {
            let directory = tempfile::tempdir().expect("a directory");
            let path = directory.path().join("0.log");
            std::fs::write(&path, &whole[..before]).expect("a log");
            let log = host.read_part(&path, 0, 0).await.expect("a log");
            let mut reader = LogReader::new(Arc::clone(&host), path.clone(), log.file, log.file_bytes);
            reader.stop_at(log.file_bytes);
            reader.rewind(1).await;
            std::fs::write(&path, &whole[..after]).expect("written");
            if is_rotated {
                assert!(host.rotate_log(&path, 0, 5).await.expect("rotated").is_some());
                std::fs::write(&path, "t stdout F four\n").expect("a new log");
            }
            assert_eq!(rest(&mut reader).await, tail, "{before}, {after}, {is_rotated}");
        }
    }

    async fn rest(reader: &mut LogReader) -> String {
        let mut read = Vec::new();
        loop {
            let part = reader.next().await;
            if part.is_empty() {
                return String::from_utf8(read).expect("text");
            }
            assert!(part.len() <= super::MAX_READ);
            read.extend(part);
        }
    }
}
