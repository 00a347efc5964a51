//! `trireme fault`: injects a single fault, which lasts until the user heals it.

use super::{Adapter, load, names, set_links_and_rates};
use crate::cli::fault::{self as cli, Command};
use crate::cluster::START_TIMEOUT;
use crate::cluster::{Cluster, fault};
use anyhow::{Context as _, bail, ensure};
use chaos_engine::{Choice, Effect, Fault, PodEffect, Target};
use chaos_runner::cluster::Cluster as _;
use chaos_runner::drain;
use chaos_runner::links::{Delay, Link, Links};
use chaos_runner::pod_faults::Onset;
use chaos_runner::workloads::Workloads;
use std::collections::BTreeSet;
use trireme_config::api;
use trireme_host::output::explain;
use trireme_machines::upgrade::host::HostTurn;

/// Runs a `trireme fault` subcommand.
///
/// # Errors
/// When there is no such machine, or the fault can't be injected or healed.
pub async fn run(command: Command) -> anyhow::Result<()> {
    let (guard, cluster) = Cluster::lock(&command.selected().profile)?;
    let adapter = &Adapter::new(cluster, Some(guard));
    let cluster = &adapter.cluster;
    let (fault, machines) = match command {
        Command::Kill(which) => return hit(adapter, Fault::Kill, which.names).await,
        Command::KillAll(_) => (Fault::Kill, control_plane(cluster)),
        Command::Restart(which) => return hit(adapter, Fault::Restart, which.names).await,
        Command::Pause(which) => return hit(adapter, Fault::Pause, which.names).await,
        Command::Drain(which) => return drain_nodes(cluster, &which.machines).await,
        Command::Partition(which) => (Fault::Partition, which.machines),
        Command::OneWay(which) => (Fault::OneWay, which.machines),
        Command::Bridge(which) => (Fault::Bridge, which.machines),
        Command::SlowDisk(slow) => (Fault::SlowDisk(slow.iops), slow.machines.machines),
        Command::FullDisk(which) => (Fault::FullDisk, which.machines),
        Command::HungDisk(which) => (Fault::HungDisk, which.machines),
        Command::PowerCut(which) => (Fault::PowerCut, which.machines),
        Command::Clock(clock) => (Fault::Clock(clock.shift), clock.machines.machines),
        Command::Cut(which) => return add(cluster, &which, Links::cut).await,
        Command::Loss(loss) => {
            return add(cluster, &loss.links, |links, link| links.lose(link, loss.percent)).await;
        }
        Command::Delay(slow) => {
            let delay = Delay {
                rate: slow.rate,
                milliseconds: Some(slow.delay_ms),
            };
            return add(cluster, &slow.links, |links, link| {
                links.slow(link, delay.clone())
            })
            .await;
        }
        Command::Dns(dns) => return hit_pods(adapter, Fault::Dns, &[dns.pods]).await,
        Command::Roll(_) => return roll(adapter).await,
        Command::Heal(which) => return heal(cluster, &which.machines).await,
    };
    inject(adapter, fault, &resolve(cluster, &machines)?).await
}

/// Gives a fault to machines and pods. Only the target of pods has a colon.
async fn hit(adapter: &Adapter, fault: Fault, names: Vec<String>) -> anyhow::Result<()> {
    let (pods, machines): (Vec<String>, Vec<String>) = names.into_iter().partition(|name| name.contains(':'));
    let machines = resolve(&adapter.cluster, &machines)?;
    if !pods.is_empty() {
        let targets: Result<Vec<Target>, _> = pods.iter().map(|target| target.parse()).collect();
        hit_pods(adapter, fault, &targets?).await?;
    }
    if !machines.is_empty() {
        inject(adapter, fault, &machines).await?;
    }
    Ok(())
}

async fn inject(adapter: &Adapter, fault: Fault, machines: &[String]) -> anyhow::Result<()> {
    let inventory = adapter.inventory();
    let layout = &inventory.layout;
    if let Some(reason) = layout.impossible.get(&fault.kind()) {
        bail!("{reason}");
    }
    let index = |name: &String| layout.machines.iter().position(|machine| machine.name == *name);
    let victims: Vec<_> = machines.iter().filter_map(index).collect();
    if let Fault::Partition | Fault::OneWay | Fault::Bridge = fault {
        let effects = fault.effects(&[victims], layout, 0)?;
        return change_links(&adapter.cluster, |links| links.add(inventory, &effects)).await;
    }
    if let Fault::Restart | Fault::Clock(_) = fault {
        adapter.cluster.ensure_serving()?;
    }
    // Each machine must be able to have the fault before any gets it.
    let mut effects = BTreeSet::new();
    for victim in victims {
        let own = fault.effects(&[vec![victim]], layout, 0);
        effects.extend(own.with_context(|| adapter.name(victim).to_owned())?);
    }
    for effect in effects {
        adapter.begin(effect).await?;
        announce(adapter, effect);
        if let Some(reason) = adapter.idleness(effect) {
            eprintln!("warning: {reason}");
        }
    }
    Ok(())
}

fn announce(adapter: &Adapter, effect: Effect) {
    let name = |machine| adapter.name(machine);
    match effect {
        Effect::Kill(machine) => println!("{} is killed", name(machine)),
        Effect::Stop(machine) => println!("{} is stopped", name(machine)),
        Effect::Pause(machine) => println!("{} hangs", name(machine)),
        Effect::PowerCut(machine) => println!("{} has lost its power", name(machine)),
        Effect::FullDisk(machine) => println!("the disk of {} is full", name(machine)),
        Effect::HungDisk(machine) => println!("the disk of {} hangs", name(machine)),
        Effect::SlowDisk(machine, iops) => {
            println!("the disk of {} takes {iops} writes a second", name(machine))
        }
        Effect::Clock(machine, seconds) => println!("the clock of {} is off by {seconds:+} s", name(machine)),
        _ => {}
    }
}

async fn hit_pods(adapter: &Adapter, fault: Fault, targets: &[Target]) -> anyhow::Result<()> {
    let effect = fault.pod_effect()?;
    let workloads = Workloads::new(adapter.inventory(), adapter.cluster.client()?);
    let mut victims = Vec::new();
    for target in targets {
        let Target::Pods(wanted) = target else {
            bail!("`{target}` doesn't name pods; give a target such as `pods:app=web`")
        };
        let mut pods = workloads.find(wanted).await?;
        ensure!(!pods.is_empty(), "no running pod matches {wanted}");
        if let Choice::One(_) = wanted.choice {
            pods.truncate(1);
        }
        victims.extend(pods);
    }
    let outcome = match effect {
        PodEffect::Kill => "is killed",
        PodEffect::Delete => "is being deleted",
        PodEffect::Pause => "hangs",
        _ => "gets no DNS responses",
    };
    let mut has_hit = false;
    for pod in victims {
        workloads.end(pod.id, effect)?;
        workloads.begin(pod.id, effect, Onset::Now).await?;
        match workloads.why_missed(pod.id, effect) {
            Some(reason) => eprintln!("warning: pod {} {reason}, and is left out", pod.name),
            None => {
                println!("pod {} {outcome}", pod.name);
                has_hit = true;
            }
        }
    }
    ensure!(has_hit, "no pod got the fault");
    Ok(())
}

async fn drain_nodes(cluster: &Cluster, machines: &[String]) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let nodes = resolve(cluster, machines)?;
    for node in &nodes {
        drain::cordon(&client, node).await?;
    }
    for node in &nodes {
        println!(
            "evicting the pods of {node}, for up to {} s",
            START_TIMEOUT.as_secs()
        );
        let emptied = api::wait_for(START_TIMEOUT, || async {
            let drain::Progress { left, refused, .. } = drain::evict_pods(&client, node).await?;
            if left == 0 {
                return Ok(Ok(()));
            }
            tokio::time::sleep(drain::RETRY_DELAY).await;
            Ok(Err(match refused.first() {
                Some(pod) => format!("the eviction of pod {pod} is refused; see its PodDisruptionBudget"),
                None => format!("{left} pods haven't ended"),
            }))
        });
        emptied
            .await
            .with_context(|| format!("failed to drain {node}, which stays cordoned until `heal`"))?;
        println!("{node} is drained");
    }
    Ok(())
}

async fn roll(adapter: &Adapter) -> anyhow::Result<()> {
    fault::ensure_restartable(&adapter.cluster.profile).context("`roll` needs a healthy cluster")?;
    let health = adapter.check_health().await;
    health.context("`roll` needs a healthy cluster")?;
    let cluster = &adapter.cluster;
    let access = cluster.access()?;
    let machines = cluster.profile.all_machines();
    for machine in machines.filter(|machine| machine.role.is_control_plane()) {
        let restarting = Box::pin(async {
            cluster.restart(&machine.name).await?;
            let health = || async { Ok(adapter.check_health().await.map_err(|error| explain(&error))) };
            api::wait_for(START_TIMEOUT, health).await
        });
        // The only server of a cluster without a topology has no other to take turns with.
        if machine.is_beside_switch() {
            restarting.await?;
        } else {
            let turn = HostTurn::for_restart(&access)?;
            turn.acquire(&cluster.profile.address_of(machine).to_string())
                .await?;
            turn.hold(restarting).await?;
        }
        println!("{} has restarted", machine.name);
    }
    Ok(())
}

fn control_plane(cluster: &Cluster) -> Vec<String> {
    let machines = cluster
        .profile
        .all_machines()
        .filter(|machine| machine.role.is_control_plane());
    machines.map(|machine| machine.name.clone()).collect()
}

async fn heal(cluster: &Cluster, machines: &[String]) -> anyhow::Result<()> {
    if machines.is_empty() {
        fault::end_all(cluster).await?;
        println!("all faults have ended");
        cluster.recover().await?;
        let client = cluster.client()?;
        for node in drain::drained(&client).await? {
            drain::uncordon(&client, &node).await?;
            println!("{node} is uncordoned");
        }
        return Ok(());
    }
    let machines = resolve(cluster, machines)?;
    change_links(cluster, |links| links.heal(&machines)).await?;
    for machine in machines {
        fault::heal_machine(&cluster.profile, &machine).await?;
        cluster.start_again(&machine)?;
        // Other faults may keep the API away, and most machines aren't drained.
        if cluster.profile.with_runtime().any(|node| node.name == machine)
            && let Err(error) = drain::uncordon(&cluster.client()?, &machine).await
        {
            eprintln!(
                "warning: if {machine} was drained, it stays so: {}",
                explain(&error)
            );
        }
        println!("{machine} works again");
    }
    Ok(())
}

/// Changes the list of faulty links, and prints what the change adds.
async fn change_links(cluster: &Cluster, change: impl Fn(&mut Links)) -> anyhow::Result<()> {
    let mut all = load(&cluster.profile)?;
    all.keep_only(&names(&cluster.profile));
    change(&mut all);
    set_links_and_rates(cluster, &all).await?;
    let mut new = Links::default();
    change(&mut new);
    new.describe().iter().for_each(|line| println!("{line}"));
    Ok(())
}

/// Adds a fault to the selected links, and keeps the existing faults.
async fn add(cluster: &Cluster, which: &cli::Links, spoil: impl Fn(&mut Links, Link)) -> anyhow::Result<()> {
    let selected = between(cluster, which)?;
    change_links(cluster, |links| {
        selected.iter().for_each(|link| spoil(links, link.clone()))
    })
    .await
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
        anyhow::ensure!(
            !name.starts_with("pods:"),
            "this command needs a machine, not `{name}`; a scenario of `trireme chaos run` can cut off or delay pods"
        );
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
