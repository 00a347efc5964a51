//! Builds a control plane as an operator does: `trireme init` on the first machine,
//! `trireme join` on the others. Afterwards, each machine runs its part as systemd would, with
//! the configuration that these commands wrote.

use super::machines::Machines;
use crate::places::{Places, address};
use crate::processes::{Launch, Processes};
use anyhow::{Context as _, bail, ensure};
use chaos_tests::Role;
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The startup timeout. It allows for a first start on a slow, busy machine.
const PATIENCE: Duration = Duration::from_secs(180);
const LOOK: Duration = Duration::from_millis(50);

/// The directory with a machine's keys and configuration. It is on the machine's disk, but not in the data
/// directory that the fault `wipe` removes.
pub fn keys(places: &Places, place: usize) -> PathBuf {
    places.disk(place).join("keys")
}

/// Creates a cluster from these machines. Returns the processes that each one runs from now on.
///
/// # Errors
/// When a machine doesn't become ready.
pub async fn make(machines: &Machines, program: &Path, places: &Places) -> anyhow::Result<Vec<Vec<Launch>>> {
    let apis = machines.places_of(Role::Api);
    let founder = *apis.first().context("a control plane has an API server")?;
    let launch = |place: usize, first: &[&str]| {
        let path = |path: PathBuf| path.display().to_string();
        let address = address(place);
        let directory = path(keys(places, place));
        let mut words = first.to_vec();
        words.extend(["--name", places.names()[place], "--address", &address]);
        words.extend(["--foreground", "--no-node", "--pki", &directory]);
        let data = path(places.data(place));
        words.extend(["--server-data", &data]);
        Launch {
            name: format!("{}-{}", places.names()[place], first[0]),
            program: program.into(),
            words: words.into_iter().map(Into::into).collect(),
        }
    };
    let mut running = vec![start(places, vec![(founder, launch(founder, &["init"]))]).await?];
    // The members of an external store come first, so that servers that join later don't get their own.
    let stores: Vec<usize> = machines.places_of(Role::Store);
    let stores = stores.into_iter().filter(|place| !apis.contains(place)).collect();
    let servers = apis.iter().copied().filter(|place| *place != founder).collect();
    for (places_of, kind) in [(stores, "--store"), (servers, "--server")] {
        let places_of: Vec<usize> = places_of;
        if places_of.is_empty() {
            continue;
        }
        let token = token(program, &keys(places, founder), kind)?;
        let first = address(founder);
        let words = ["join", &first, kind, "--token", &token];
        let joining = places_of.iter().map(|place| (*place, launch(*place, &words)));
        running.push(start(places, joining.collect()).await?);
        if kind == "--store" {
            moved(program, &keys(places, founder), places_of.len()).await?;
        }
    }
    for processes in &mut running {
        stop(processes, places).await?;
    }
    let part = |place: usize| Launch {
        name: format!("{}-server", places.names()[place]),
        program: program.into(),
        words: vec![
            "server".into(),
            "--config".into(),
            keys(places, place).join("server.yaml").into(),
        ],
    };
    Ok((0..places.names().len()).map(|place| vec![part(place)]).collect())
}

/// Starts these processes, and waits until all of them report to be ready.
async fn start(places: &Places, launches: Vec<(usize, Launch)>) -> anyhow::Result<Processes<'_>> {
    let mut all: Vec<Vec<Launch>> = places.names().iter().map(|_| Vec::new()).collect();
    let logs: Vec<PathBuf> = launches
        .iter()
        .map(|(_, launch)| places.log(&launch.name))
        .collect();
    for (place, launch) in launches {
        all[place].push(launch);
    }
    let mut processes = Processes::start(places, all)?;
    let until = Instant::now() + PATIENCE;
    for log in logs {
        loop {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            if said.lines().any(|line| line.starts_with("ready")) {
                break;
            }
            let ended = processes.ended()?;
            ensure!(
                ended.is_empty() && Instant::now() < until,
                "{} doesn't become ready: {ended:?}\n{said}",
                log.display()
            );
            sleep(LOOK).await;
        }
    }
    Ok(processes)
}

/// Asks all processes to stop, and waits until they have.
async fn stop(processes: &mut Processes<'_>, places: &Places) -> anyhow::Result<()> {
    let running: Vec<usize> = (0..places.names().len())
        .filter(|place| processes.has(*place))
        .collect();
    for place in &running {
        processes.signal(*place, Signal::TERM)?;
    }
    let until = Instant::now() + PATIENCE;
    while running.iter().any(|place| processes.has(*place)) {
        processes.ended()?;
        ensure!(Instant::now() < until, "the machines didn't stop");
        sleep(LOOK).await;
    }
    Ok(())
}

fn token(program: &Path, keys: &Path, kind: &str) -> anyhow::Result<String> {
    ask(program, &["token", "create", kind, "--pki"], keys).map(|token| token.trim().to_owned())
}

/// Waits until the store has only members on these machines.
async fn moved(program: &Path, keys: &Path, members: usize) -> anyhow::Result<()> {
    let until = Instant::now() + PATIENCE;
    loop {
        let listed = ask(program, &["server", "list", "--pki"], keys).unwrap_or_default();
        let count = |word: &str| listed.lines().filter(|line| line.contains(word)).count();
        if count("store/") == members && count("leader") + count("voter") == members {
            return Ok(());
        }
        ensure!(Instant::now() < until, "the store hasn't moved: {listed}");
        sleep(LOOK * 4).await;
    }
}

/// Runs a command as an administrator on the machine with these keys. Returns its output.
fn ask(program: &Path, words: &[&str], keys: &Path) -> anyhow::Result<String> {
    let output = Command::new(program).args(words).arg(keys).output()?;
    if !output.status.success() {
        bail!("{words:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?)
}
