//! `trireme logs`: prints the logs of a local cluster's processes.

use crate::cli::Logs;
use crate::driver;
use anyhow::Context as _;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

/// How many bytes at the end of a log are searched for its last lines.
const WINDOW_BYTES: u64 = 4 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Prints the last lines of each log. With `--follow`, keeps printing new lines.
///
/// # Errors
/// When there is no such component or a log can't be read.
pub async fn show(options: &Logs) -> anyhow::Result<()> {
    let (processes, names) = driver::find(&options.selected.profile).logs(options.component.as_deref())?;
    let prefixed = names.len() > 1;
    let mut tails = Vec::new();
    for name in names {
        let mut tail = Tail {
            prefix: if prefixed {
                format!("{name}: ")
            } else {
                String::new()
            },
            position: 0,
        };
        let log = processes.log(&name);
        if log.exists() {
            tail.last(&log, options.tail)?;
        }
        tails.push((log, tail));
    }
    if !options.follow {
        return Ok(());
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for (log, tail) in &mut tails {
            if log.exists() {
                tail.more(log)?;
            }
        }
    }
}

/// The position up to which a log has been printed.
struct Tail {
    prefix: String,
    position: u64,
}

impl Tail {
    fn last(&mut self, log: &Path, count: usize) -> anyhow::Result<()> {
        let length = log.metadata()?.len();
        self.position = length.saturating_sub(WINDOW_BYTES);
        let text = self.read(log)?;
        let lines: Vec<&str> = text.lines().collect();
        self.print(&lines[lines.len().saturating_sub(count)..]);
        Ok(())
    }

    fn more(&mut self, log: &Path) -> anyhow::Result<()> {
        if log.metadata()?.len() < self.position {
            // The file was rotated.
            self.position = 0;
        }
        let text = self.read(log)?;
        self.print(&text.lines().collect::<Vec<_>>());
        Ok(())
    }

    fn read(&mut self, log: &Path) -> anyhow::Result<String> {
        let mut file = File::open(log).with_context(|| format!("failed to open {}", log.display()))?;
        file.seek(SeekFrom::Start(self.position))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        self.position += bytes.len() as u64;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn print(&self, lines: &[&str]) {
        for line in lines {
            println!("{}{line}", self.prefix);
        }
    }
}
