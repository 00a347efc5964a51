//! The section `addons` of a cluster file.

use super::catalog::{ADDONS, Wanted};
use super::images::Images;
use super::installation::Installation;
use super::{WAIT_SECONDS, wait_for_all};
use crate::advice::Names;
use anyhow::{Context as _, bail};
use std::time::Duration;

/// # Errors
/// When a name is unknown, or is that of a built-in feature.
pub fn parse(names: &[String]) -> anyhow::Result<Wanted> {
    let wanted = Wanted::by_names(names).context("addons")?;
    if let Some(feature) = wanted.built_in.first() {
        bail!(
            "addons: `{}` is no add-on; `disable` in `servers` turns built-in parts off",
            feature.name
        );
    }
    Ok(wanted)
}

/// Returns the names of the add-ons that the cluster has.
pub async fn installed(client: &kube::Client) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for addon in ADDONS {
        if Installation::new(client, addon)?.is_installed().await? {
            names.push(addon.name.to_owned());
        }
    }
    Ok(names)
}

/// Returns the names of the add-ons that [`apply`] would disable.
pub async fn unwanted(client: &kube::Client, wanted: &Wanted) -> anyhow::Result<Vec<String>> {
    let mut names = installed(client).await?;
    names.retain(|name| wanted.addons.iter().all(|addon| addon.name != name));
    Ok(names)
}

/// Installs the wanted add-ons, and disables the others. Their data is kept, and installed add-ons keep their
/// images. Returns whether the cluster had others. Fails if a wanted one doesn't work.
pub async fn apply(
    client: &kube::Client,
    wanted: &Wanted,
    names: &Names,
    is_dry_run: bool,
) -> anyhow::Result<bool> {
    let mut added = Vec::new();
    let mut present = Vec::new();
    let mut differs = false;
    for addon in ADDONS {
        let installation = Installation::new(client, addon)?;
        let name = addon.name;
        if wanted.addons.iter().any(|wanted| wanted.name == name) {
            if installation.is_complete().await? {
                present.push(installation);
            } else {
                differs = true;
                println!("addons: {name} is to be enabled");
                added.push(installation);
            }
        } else if installation.is_installed().await? {
            differs = true;
            println!("addons: {name} is to be disabled");
            if !is_dry_run {
                let notes = installation
                    .remove(false, Duration::from_secs(WAIT_SECONDS))
                    .await?;
                notes.iter().for_each(|note| println!("  {note}"));
            }
        }
    }
    if is_dry_run {
        return Ok(differs);
    }
    for installation in &added {
        installation.apply(&Images::default()).await?;
    }
    for installation in &present {
        let working = installation.wait(Duration::from_secs(WAIT_SECONDS)).await;
        working.with_context(|| format!("add-on `{}` doesn't work", installation.addon.name))?;
    }
    wait_for_all(&added, WAIT_SECONDS, names).await.map(|()| differs)
}
