//! `trireme import` without a snapshot: stops kubeadm's control plane, and starts it again if the import fails.

use super::etcd::{self, Etcd};
use super::handover;
use super::import::{self, Translated};
use super::kubeadm::{API_SERVER, Component, ETCD};
use super::progress::Progress;
use super::static_pods::{ALL, PATIENCE, StaticPods, WRITERS};
use crate::cli::operations::Import;
use crate::doctor::{self, Subject};
use crate::unfinished;
use anyhow::{Context as _, bail, ensure};
use std::cell::Cell;
use support::Env;
use trireme_config::flags::Server;
use trireme_host::steps::{self, Steps};

pub async fn take_over(env: &Env, options: &Import) -> anyhow::Result<()> {
    let (directory, directories, pods) = (&options.from, &options.directories, StaticPods(&options.from));
    let is_repeated = match Progress::read(directory)? {
        None => false,
        Some(Progress::Importing) => true,
        Some(Progress::SteppedDown(_)) => {
            bail!("this control plane has stepped down; import on the last one, then use --join here")
        }
        Some(_) => bail!("`trireme export` was interrupted on this machine; run it again"),
    };
    let steps = Steps::begin("importing a cluster:");
    if !options.dry_run {
        let is_installed =
            !directories.parts().is_empty() && unfinished::reject_if_restoring(&directories.pki).is_ok();
        if is_repeated && is_installed {
            // The server may have taken writes, so there is no going back.
            return import::start(env, &steps, options, &Cell::new(false)).await;
        }
        import::require_unused(directories)?;
    }
    pods.check()?;
    let (manifest, etcd) = (pods.etcd()?, Etcd::of(env, directory)?);
    if is_repeated && !options.dry_run {
        pods.start(&[ETCD])?;
        steps
            .step(
                "waiting for etcd",
                steps::until(PATIENCE, async || etcd.members().await),
            )
            .await?;
    }
    let reading = async { import::translate(env, options, etcd.snapshot().await?) };
    let rehearsed = steps.step("reading its data, keys and settings", reading).await?;
    import::accept(&rehearsed, options).await?;
    check_ports(&rehearsed.settings.server, manifest.is_some())?;
    let others = others(&etcd, manifest.as_ref(), &rehearsed, options).await?;
    if options.dry_run {
        if !others.is_empty() {
            println!("  first run `trireme import --step-down` on: {others}");
        }
        steps.finish("the cluster can be imported; nothing was changed");
        return Ok(());
    }
    ensure!(
        others.is_empty(),
        "other control planes could still write, so nothing was changed. Run `trireme import --step-down` on: {others}. \
         `etcdctl member remove` removes the member of a lost one"
    );

    Progress::Importing.save(directory)?;
    let (was_installing, has_served) = (Cell::new(false), Cell::new(false));
    let moving = async {
        steps
            .step(
                "stopping the API server, the scheduler and the controllers",
                pods.stop(&WRITERS),
            )
            .await?;
        let source = match &manifest {
            Some(manifest) => {
                steps.step("stopping etcd", pods.stop(&[ETCD])).await?;
                import::open(&manifest.data_directory()?.join("member/snap/db"))?
            }
            None => etcd.snapshot().await?,
        };
        let translated = steps
            .step("reading the last writes", async {
                import::translate(env, options, source)
            })
            .await?;
        let losses = &translated.losses;
        ensure!(
            losses.is_empty() || options.allow_partial,
            "not carried over: {}",
            losses.join("; ")
        );
        doctor::require_ports(&Subject::planned(Some(&translated.settings.server), None))?;
        was_installing.set(true);
        import::install(env, &steps, translated).await?;
        import::start(env, &steps, options, &has_served).await
    };
    let error = match moving.await {
        Err(error) if !has_served.get() => error,
        result => return result,
    };
    let undoing = async {
        if was_installing.get() || unfinished::reject_if_restoring(&directories.pki).is_err() {
            handover::retire_server(directories).await?;
        }
        pods.start(&ALL)?;
        Progress::clear(directory)
    };
    Err(match undoing.await {
        Ok(()) => error.context("the import failed, so the manifests of kubeadm's control plane are back"),
        Err(second) => error.context(format!(
            "the import failed, and couldn't be undone ({second:#}); run it again"
        )),
    })
}

/// Checks the ports that stay in use when the static pods have stopped.
fn check_ports(server: &Server, is_stacked: bool) -> anyhow::Result<()> {
    let mut subject = Subject::planned(Some(server), None);
    subject.listen.clear();
    subject.member.take_if(|_| is_stacked);
    doctor::require_ports(&subject).context("nothing was changed")
}

/// Names the control planes that could still write: a stacked etcd's other members, or an external one's API servers.
async fn others(
    etcd: &Etcd,
    manifest: Option<&Component>,
    rehearsed: &Translated,
    options: &Import,
) -> anyhow::Result<String> {
    let Some(manifest) = manifest else {
        let api = Component::read(&options.from, API_SERVER)?;
        let own = api
            .value("advertise-address")
            .map_or_else(|| rehearsed.settings.server.address.to_string(), str::to_owned);
        let others = rehearsed.api_servers.iter().filter(|address| **address != own);
        return Ok(Vec::from_iter(others.cloned()).join(", "));
    };
    let (own, members) = (etcd::peer_url(manifest)?, etcd.members().await?);
    let others = members.iter().filter(|member| !etcd::has_url(member, own));
    let names = others.map(|member| format!("{} ({})", member.name, member.peer_ur_ls.join(",")));
    Ok(Vec::from_iter(names).join(", "))
}
