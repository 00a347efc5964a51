//! Builds a control plane as an operator does: `trireme init` on the first machine,
//! `trireme join` on the others. Afterwards, each machine runs its part as systemd would, with
//! the configuration that these commands wrote.

use super::machines::Machines;
use crate::places::{Launch, Places, address};
use anyhow::{Context as _, ensure};
use chaos_tests::Role;
use std::path::{Path, PathBuf};
use test_harness::Daemons;
use test_harness::nonblocking::output;
use tokio::process::Command;

/// The directory with a machine's keys and configuration. It is on the machine's disk, but not in the data
/// directory that the fault `wipe` removes.
pub fn keys(places: &Places, place: usize) -> PathBuf {
    places.disk(place).join("keys")
}

/// Creates a cluster from these machines. Returns the processes that each one runs from now on.
///
/// # Errors
/// When a machine doesn't become ready.
pub async fn create(machines: &Machines, program: &Path, places: &Places) -> anyhow::Result<Vec<Launch>> {
    let apis = machines.places_of(Role::Api);
    let founder = *apis.first().context("a control plane has an API server")?;
    let path = |path: PathBuf| path.display().to_string();
    let trireme = |place: usize, args: &[&str]| {
        let name = format!("{}-{}", places.names()[place], args[0]);
        let mut words = vec![path(program.into())];
        words.extend(args.iter().map(ToString::to_string));
        Launch { place, name, words }
    };
    let launch = |place: usize, first: &[&str]| {
        let address = address(place).to_string();
        let directory = path(keys(places, place));
        let data = path(places.data(place));
        let mut args = first.to_vec();
        args.extend(["--name", places.names()[place], "--address", &address]);
        args.extend([
            "--foreground",
            "--no-node",
            "--pki",
            &directory,
            "--server-data",
            &data,
        ]);
        trireme(place, &args)
    };
    let mut running = vec![start(places, vec![launch(founder, &["init"])]).await?];
    // The members of an external store come first, so that servers that join later don't get their own.
    let stores: Vec<usize> = machines.places_of(Role::Store);
    let stores = stores.into_iter().filter(|place| !apis.contains(place)).collect();
    let servers = apis.iter().copied().filter(|place| *place != founder).collect();
    for (places_of, kind) in [(stores, "--store"), (servers, "--server")] {
        let places_of: Vec<usize> = places_of;
        if places_of.is_empty() {
            continue;
        }
        let token = ask(program, &["token", "create", kind], &keys(places, founder)).await?;
        let first = address(founder).to_string();
        let words = ["join", &first, kind, "--token", token.trim()];
        let joining = places_of.iter().map(|place| launch(*place, &words));
        running.push(start(places, joining.collect()).await?);
        if kind == "--store" {
            ask(
                program,
                &["store", "move", "--to", "external"],
                &keys(places, founder),
            )
            .await?;
        }
    }
    for daemons in &mut running {
        daemons.stop().await?;
    }
    let part = |place: usize| {
        let config = path(keys(places, place).join("server.yaml"));
        trireme(place, &["server", "--config", &config])
    };
    Ok((0..places.names().len()).map(part).collect())
}

/// Starts these processes, and waits until all of them report to be ready.
async fn start(places: &Places, launches: Vec<Launch>) -> anyhow::Result<Daemons> {
    let mut daemons = Daemons::new(&places.base);
    for launch in &launches {
        places.start(launch, &mut daemons)?;
    }
    for Launch { name, .. } in launches {
        let log = daemons.log(&name);
        let probe = async || {
            let said = std::fs::read_to_string(&log)?;
            let is_ready = said.lines().any(|line| line.starts_with("ready"));
            ensure!(is_ready, "{name} isn't ready:\n{said}");
            Ok(())
        };
        daemons.ready(probe).await?;
    }
    Ok(daemons)
}

/// Runs a command as an administrator on the machine with these keys. Returns its output.
async fn ask(program: &Path, words: &[&str], keys: &Path) -> anyhow::Result<String> {
    output(Command::new(program).args(words).arg("--pki").arg(keys)).await
}
