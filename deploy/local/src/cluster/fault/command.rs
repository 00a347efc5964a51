//! `trireme fault`: injects a single fault, which lasts until the user heals it.

use super::{load, names, set_links_and_rates};
use crate::cli::{self, Fault};
use crate::cluster::disk::Disk;
use crate::cluster::{Cluster, fault};
use crate::profile;
use anyhow::{Context as _, ensure};
use chaos_runner::links::{Delay, Link, Links};
use trireme_host::sudo;

/// Runs a `trireme fault` subcommand.
///
/// # Errors
/// When there is no such machine, or the fault can't be injected or healed.
pub async fn run(command: Fault) -> anyhow::Result<()> {
    sudo::require_root()?;
    let selected = match &command {
        Fault::Kill(which)
        | Fault::PowerCut(which)
        | Fault::HungDisk(which)
        | Fault::Pause(which)
        | Fault::FullDisk(which) => &which.selected,
        Fault::SlowDisk(slow) => &slow.machines.selected,
        Fault::Cut(which) => &which.selected,
        Fault::Slow(slow) => &slow.links.selected,
        Fault::Loss(loss) => &loss.links.selected,
        Fault::Heal(which) => &which.selected,
    };
    let _guard = profile::lock(&selected.profile)?;
    let cluster = Cluster::open(&selected.profile)?;
    let profile = &cluster.profile;
    match &command {
        Fault::Kill(which) => {
            for machine in resolve(&cluster, &which.machines)? {
                fault::kill(profile, &machine).await?;
                println!("{machine} is killed");
            }
        }
        Fault::PowerCut(which) => {
            for machine in resolve(&cluster, &which.machines)? {
                fault::cut_power(profile, &machine).await?;
                println!("{machine} has lost its power");
            }
        }
        Fault::HungDisk(which) => {
            for machine in resolve(&cluster, &which.machines)? {
                fault::disks(profile, &machine)?
                    .iter()
                    .try_for_each(Disk::freeze)?;
                println!("the disk of {machine} hangs");
            }
        }
        Fault::Pause(which) => {
            for machine in resolve(&cluster, &which.machines)? {
                fault::pause(profile, &machine);
                println!("{machine} hangs");
            }
        }
        Fault::FullDisk(which) => {
            for machine in resolve(&cluster, &which.machines)? {
                fault::disks(profile, &machine)?.iter().try_for_each(Disk::fill)?;
                println!("the disk of {machine} is full");
            }
        }
        Fault::SlowDisk(slow) => {
            for machine in resolve(&cluster, &slow.machines.machines)? {
                fault::store_disk(profile, &machine)?.slow(&cluster, slow.iops)?;
                println!("the disk of {machine} takes {} writes a second", slow.iops);
            }
        }
        Fault::Cut(which) => add(&cluster, which, Links::cut).await?,
        Fault::Loss(loss) => {
            add(&cluster, &loss.links, |links, link| {
                links.lose(link, loss.percent)
            })
            .await?
        }
        Fault::Slow(slow) => {
            let delay = Delay {
                rate: Some(slow.rate.clone()),
                milliseconds: Some(slow.delay_ms),
            };
            add(&cluster, &slow.links, |links, link| {
                links.slow(link, delay.clone())
            })
            .await?;
        }
        Fault::Heal(which) if which.machines.is_empty() => {
            fault::end_all(&cluster).await?;
            println!("all faults have ended");
            cluster.recover().await?;
        }
        Fault::Heal(which) => {
            let machines = resolve(&cluster, &which.machines)?;
            let mut links = load(profile)?;
            links.heal(&machines);
            set_links_and_rates(&cluster, &links).await?;
            for machine in machines {
                fault::restore_power(profile, &machine).await?;
                fault::heal_disk(profile, &machine)?;
                fault::shift_clock(profile, &machine, 0)?;
                fault::revive(&cluster, &machine)?;
                println!("{machine} works again");
            }
        }
    }
    Ok(())
}

/// Adds a fault to the selected links, and keeps the existing faults.
async fn add(cluster: &Cluster, which: &cli::Links, spoil: impl Fn(&mut Links, Link)) -> anyhow::Result<()> {
    let mut all = load(&cluster.profile)?;
    let mut new = Links::default();
    for link in between(cluster, which)? {
        spoil(&mut all, link.clone());
        spoil(&mut new, link);
    }
    set_links_and_rates(cluster, &all).await?;
    new.describe().iter().for_each(|line| println!("{line}"));
    Ok(())
}

fn between(cluster: &Cluster, which: &cli::Links) -> anyhow::Result<Vec<Link>> {
    let mut machines = resolve(cluster, &which.machines)?.into_iter();
    let from = machines.next().context("a machine is required")?;
    let to = machines.next();
    ensure!(to.as_ref() != Some(&from), "the machine {from} is given twice");
    let there = Link {
        from: Some(from.clone()),
        to: to.clone(),
    };
    let back = Link {
        from: to,
        to: Some(from),
    };
    Ok(if which.one_way {
        vec![there]
    } else {
        vec![there, back]
    })
}

/// Resolves machine names, which may omit the profile's prefix, to full names.
fn resolve(cluster: &Cluster, machines: &[String]) -> anyhow::Result<Vec<String>> {
    let known = names(&cluster.profile);
    let find = |name: &String| {
        let found = cluster.profile.machine(name).map(|machine| machine.name.clone());
        found
            .or_else(|| known.contains(name).then(|| name.clone()))
            .with_context(|| {
                format!(
                    "the cluster has no machine `{name}`; machines: {}",
                    known.join(", ")
                )
            })
    };
    machines.iter().map(find).collect()
}
