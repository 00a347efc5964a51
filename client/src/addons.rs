//! `trireme addons`: installs other projects' programs into any cluster, from the manifests in
//! `client/addons`. It also turns built-in parts off and on.

mod catalog;
mod cluster_dns;
pub mod declared;
mod images;
mod installation;
mod manifest;
mod parts;
mod readiness;
#[cfg(test)]
mod tests;

pub use catalog::Wanted;

use crate::advice::{self, Names};
use crate::cluster::Cluster;
use crate::output::Output;
use crate::selection::On;
use anyhow::{Context as _, bail};
use catalog::{ADDONS, Addon, BUILT_IN, Switch};
use clap::{Args, Subcommand};
use images::Images;
use installation::Installation;
use kuberules::built_in::{Disabled, Part};
use parts::Position;
use serde::Serialize;
use std::time::Duration;
use trireme_host::output::explain;

/// The default time for an add-on to start or end. It allows for pulls over a slow network.
const WAIT_SECONDS: u64 = 300;

#[derive(Debug, Subcommand)]
pub enum Command<S: Args> {
    /// List the add-ons with their state, and the features that are built in
    List(On<List, S>),
    /// Install or update add-ons, and wait until they work; or turn built-in parts on
    Enable(On<Enable, S>),
    /// Remove add-ons, or turn built-in parts off; stored data is kept
    Disable(On<Disable, S>),
}

#[derive(Debug, Args)]
pub struct List {
    /// Format of the output
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct Enable {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    images: Images,
}

#[derive(Debug, Args)]
pub struct Disable {
    #[command(flatten)]
    selection: Selection,
    /// Also delete the stored images, metrics or logs
    #[arg(long)]
    delete_data: bool,
}

#[derive(Debug, Args)]
struct Selection {
    /// `ingress`, `registry`, `monitoring`, `logging`, `coredns`, or a built-in part such as `load-balancer`
    #[arg(value_name = "NAME", required = true, value_delimiter = ',')]
    names: Vec<String>,
    /// Seconds to wait for each add-on
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_SECONDS)]
    wait: u64,
}

/// Runs a `trireme addons` subcommand.
pub async fn run(command: &Command<impl Args>, cluster: &dyn Cluster) -> anyhow::Result<()> {
    match command {
        Command::List(On { options, .. }) => list(options, cluster).await,
        Command::Enable(On { options, .. }) => enable(options, cluster).await,
        Command::Disable(On { options, .. }) => disable(options, cluster).await,
    }
}

/// Applies `--addons` and `--disable` of `trireme up`. Add-ons that are installed already keep their images.
pub async fn after_up(
    connect: impl FnOnce() -> anyhow::Result<kube::Client>,
    names: &Names,
    wanted: &Wanted,
    disabled: &[Part],
) -> anyhow::Result<()> {
    tell_built_in(wanted);
    if wanted.addons.is_empty() && wanted.parts.is_empty() && disabled.is_empty() {
        return Ok(());
    }
    let client = connect()?;
    parts::turn(&client, &wanted.parts, Position::On).await?;
    parts::turn(&client, disabled, Position::Off).await?;
    let installations = installations(&client, wanted)?;
    for installation in &installations {
        if !installation.is_complete().await? {
            installation.apply(&Images::default()).await?;
        }
    }
    wait_for_all(&installations, WAIT_SECONDS, names).await
}

async fn enable(options: &Enable, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let Selection { names, wait } = &options.selection;
    let wanted = Wanted::by_names(names)?;
    tell_built_in(&wanted);
    if wanted.addons.is_empty() && wanted.parts.is_empty() {
        return Ok(());
    }
    let client = cluster.as_administrator()?;
    let installations = installations(&client, &wanted)?;
    let programs = installations.iter().flat_map(Installation::images);
    options.images.check(&programs.into_iter().collect::<Vec<_>>())?;
    parts::turn(&client, &wanted.parts, Position::On).await?;
    // All add-ons start at the same time.
    for installation in &installations {
        installation.apply(&options.images).await?;
    }
    wait_for_all(&installations, *wait, &cluster.names()).await
}

async fn wait_for_all(installations: &[Installation], seconds: u64, names: &Names) -> anyhow::Result<()> {
    for installation in installations {
        let addon = installation.addon;
        let working = installation.wait(Duration::from_secs(seconds)).await;
        let working = working.with_context(|| {
            format!(
                "add-on `{}` is installed and keeps trying, but doesn't work yet",
                addon.name
            )
        })?;
        println!("add-on `{}` works", addon.name);
        for note in &working.notes {
            println!("  {note}");
        }
        let kubectl = format!("kubectl {}", advice::quoted(&names.kubectl));
        let next = addon.next.replace("{kubectl}", &kubectl);
        for line in next.replace("{address}", &working.address).lines() {
            println!("  {line}");
        }
    }
    Ok(())
}

async fn disable(options: &Disable, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let Selection { names, wait } = &options.selection;
    let wanted = Wanted::by_names(names)?;
    for feature in &wanted.built_in {
        match feature.switch {
            Switch::Of(_) => {}
            Switch::AlwaysOn => bail!("`{}` is built in and can't be disabled", feature.name),
            Switch::NotIncluded => bail!("`{}` isn't included: {}", feature.name, feature.description),
        }
    }
    let client = cluster.as_administrator()?;
    parts::turn(&client, &wanted.parts, Position::Off).await?;
    for installation in installations(&client, &wanted)? {
        let name = installation.addon.name;
        let removal = installation.remove(options.delete_data, Duration::from_secs(*wait));
        let notes = removal
            .await
            .with_context(|| format!("failed to disable add-on `{name}`"))?;
        println!("add-on `{name}` is disabled");
        for note in notes {
            println!("  {note}");
        }
    }
    Ok(())
}

#[derive(Serialize)]
struct Row {
    name: &'static str,
    state: &'static str,
    description: &'static str,
    images: Vec<String>,
}

/// Prints the list even if no cluster answers, because it also tells what there is to choose from.
async fn list(options: &List, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let (disabled, states) = match states(cluster).await {
        Ok((disabled, states)) => (Some(disabled), states),
        Err(error) => {
            eprintln!("the state of the add-ons is unknown: {}", explain(&error));
            let mut states = Vec::new();
            for addon in ADDONS {
                states.push(("available", manifest::Manifest::new(addon)?.images()));
            }
            (None, states)
        }
    };
    let mut rows: Vec<_> = BUILT_IN
        .iter()
        .map(|feature| Row {
            name: feature.name,
            state: state_of(feature.switch, disabled),
            description: feature.description,
            images: Vec::new(),
        })
        .collect();
    for (addon, (state, images)) in ADDONS.iter().zip(states) {
        rows.push(Row {
            name: addon.name,
            state,
            description: addon.description,
            images,
        });
    }
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&rows)?),
        Output::Text => {
            for row in rows {
                println!("{:<22} {:<13} {}", row.name, row.state, row.description);
            }
        }
    }
    Ok(())
}

fn state_of(switch: Switch, disabled: Option<Disabled>) -> &'static str {
    match (switch, disabled) {
        (Switch::NotIncluded, _) => "not included",
        (Switch::Of(_), None) => "available",
        (Switch::Of(part), Some(disabled)) if disabled.contains(part) => "disabled",
        _ => "built in",
    }
}

async fn states(cluster: &dyn Cluster) -> anyhow::Result<(Disabled, Vec<(&'static str, Vec<String>)>)> {
    let client = cluster.as_administrator()?;
    let mut states = Vec::new();
    for addon in ADDONS {
        states.push(Installation::new(&client, addon)?.state().await?);
    }
    Ok((parts::read(&client).await?.0, states))
}

fn installations(client: &kube::Client, wanted: &Wanted) -> anyhow::Result<Vec<Installation>> {
    let of = |addon: &&'static Addon| Installation::new(client, addon);
    wanted.addons.iter().map(of).collect()
}

fn tell_built_in(wanted: &Wanted) {
    for feature in &wanted.built_in {
        let state = match feature.switch {
            Switch::Of(_) => continue,
            Switch::AlwaysOn => "is built in and always on",
            Switch::NotIncluded => "isn't included",
        };
        println!("`{}` {state}: {}", feature.name, feature.description);
    }
}
