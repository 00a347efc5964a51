//! `trireme logs`: prints the logs of a local cluster's processes.

use crate::cli::Logs;
use crate::cluster::{CONTROL_PLANE, Cluster};
use crate::simulated;
use anyhow::{Context as _, bail, ensure};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;
use trireme_host::process::Processes;

/// How many bytes at the end of a log are searched for its last lines.
const WINDOW_BYTES: u64 = 4 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Prints the last lines of each log. With `--follow`, keeps printing new lines.
///
/// # Errors
/// When there is no such component or a log can't be read.
pub async fn show(options: &Logs) -> anyhow::Result<()> {
    if let Some(cluster) = simulated::Cluster::find(&options.selected.profile)? {
        ensure!(
            options
                .component
                .as_deref()
                .is_none_or(|name| name == simulated::PROCESS),
            "a simulated cluster has only the component `{}`, which runs the nodes too",
            simulated::PROCESS
        );
        return print(&cluster.processes(), vec![simulated::PROCESS.to_owned()], options).await;
    }
    let cluster = Cluster::open(&options.selected.profile)?;
    let mut names: Vec<String> = cluster.components().into_iter().map(|(name, _)| name).collect();
    if let Some(wanted) = &options.component {
        let profile = &cluster.profile;
        names = match profile.machine(wanted) {
            _ if names.contains(wanted) => vec![wanted.clone()],
            Some(machine) => vec![machine.name.clone()],
            None if wanted == CONTROL_PLANE => {
                let machines = profile
                    .machines()
                    .filter(|machine| machine.role.is_control_plane());
                machines.map(|machine| machine.name.clone()).collect()
            }
            None => bail!(
                "the cluster has no component `{wanted}`; components: {}",
                names.join(", ")
            ),
        };
    }
    print(&cluster.processes, names, options).await
}

async fn print(processes: &Processes, names: Vec<String>, options: &Logs) -> anyhow::Result<()> {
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
