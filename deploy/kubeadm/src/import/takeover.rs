//! `trireme kubeadm import` without a snapshot: stops kubeadm's control plane, and starts it again if the
//! import fails.

use crate::etcd::{self, Etcd};
use crate::handover;
use crate::import::{self, Translated};
use crate::kubeadm::{API_SERVER, Component, ETCD};
use crate::progress::Progress;
use crate::static_pods::{ALL, STATIC_POD_TIMEOUT, StaticPods, WRITERS};
use anyhow::{Context as _, bail, ensure};
use std::cell::Cell;
use std::path::PathBuf;
use support::Env;
use trireme_config::flags::Server;
use trireme_host::steps::{self, Steps};
use trireme_machines::cli::operations::Import;
use trireme_machines::doctor::{self, Subject};
use trireme_machines::unfinished;

pub async fn take_over(env: &Env, options: &Import) -> anyhow::Result<()> {
    let directory = &options.from;
    let directories = &options.directories;
    let pods = StaticPods(&options.from);
    let is_repeated = match Progress::read(directory)? {
        None => false,
        Some(Progress::Importing) if options.dry_run => {
            bail!("`trireme kubeadm import` was interrupted on this machine; run it again without --dry-run")
        }
        Some(Progress::Importing) => true,
        Some(Progress::SteppedDown(_)) => {
            bail!("this control plane has stepped down; import on the last one, then use --join here")
        }
        Some(_) => bail!("`trireme kubeadm export` was interrupted on this machine; run it again"),
    };
    let steps = Steps::begin("importing a cluster:");
    let is_installing = || unfinished::reject_if_restoring(&directories.pki).is_err();
    if is_repeated && !directories.parts().is_empty() && !is_installing() {
        // The server may have taken writes, so there is no going back.
        return import::start(env, &steps, options, &Cell::new(false)).await;
    }
    if !is_repeated {
        unfinished::reject_if_restoring(&directories.pki)?;
    }
    import::require_unused(directories)?;
    pods.check()?;
    let manifest = pods.etcd()?;
    let etcd = Etcd::new(env, directory)?;
    let source = Source {
        env,
        steps: &steps,
        options,
        manifest,
        etcd,
    };
    if !is_repeated {
        source.rehearse().await?;
        if options.dry_run {
            steps.finish("the cluster can be imported; nothing was changed");
            return Ok(());
        }
        // Save this before stopping anything, so that a repeated import knows that it must start etcd again.
        Progress::Importing.save(directory)?;
    }

    let is_installed = Cell::new(false);
    let has_served = Cell::new(false);
    let moving = async {
        if is_repeated {
            pods.start(&[ETCD])?;
            let answering = steps::until(STATIC_POD_TIMEOUT, async || source.etcd.members().await);
            steps.step("waiting for etcd", answering).await?;
            source.rehearse().await?;
        }
        let translated = source.stop().await?;
        import::install(env, &steps, translated).await?;
        is_installed.set(true);
        import::start(env, &steps, options, &has_served).await
    };
    let error = match Box::pin(moving).await {
        Err(error) if !has_served.get() => error,
        result => return result,
    };
    let undoing = async {
        // Stop our server before kubeadm's starts, so that two control planes never run with different data.
        if is_installed.get() || is_installing() {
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

/// The control plane that is taken over.
struct Source<'a> {
    env: &'a Env,
    steps: &'a Steps,
    options: &'a Import,
    /// etcd's manifest, or `None` if etcd is external.
    manifest: Option<Component>,
    etcd: Etcd,
}

impl Source<'_> {
    /// Makes every check that is possible while the control plane runs. This is all of a dry run.
    async fn rehearse(&self) -> anyhow::Result<()> {
        let reading = async { import::translate(self.env, self.options, self.etcd.snapshot().await?) };
        let rehearsed = self
            .steps
            .step("reading its data, keys and settings", reading)
            .await?;
        import::accept(&rehearsed, self.options).await?;
        check_ports(&rehearsed.settings.server, self.manifest.is_some())?;
        if let Some(manifest) = &self.manifest {
            let file = database(manifest)?;
            ensure!(
                file.is_file(),
                "etcd's database isn't {}, so nothing was changed",
                file.display()
            );
        }
        let others = others(&self.etcd, self.manifest.as_ref(), &rehearsed, self.options).await?;
        if others.is_empty() {
            return Ok(());
        }
        ensure!(
            self.options.dry_run,
            "other control planes could still write, so nothing was changed. Run `trireme kubeadm import --step-down` on: {others}. \
             `etcdctl member remove` removes the member of a lost one"
        );
        println!("  first run `trireme kubeadm import --step-down` on: {others}");
        Ok(())
    }

    /// Stops the control plane, and translates its data with the last writes.
    async fn stop(&self) -> anyhow::Result<Translated> {
        let steps = self.steps;
        let pods = StaticPods(&self.options.from);
        // Stop the writers before reading the data, so that no acknowledged write is lost.
        let stopping = pods.stop(&WRITERS);
        steps
            .step(
                "stopping the API server, the scheduler and the controllers",
                stopping,
            )
            .await?;
        let source = match &self.manifest {
            Some(manifest) => {
                steps.step("stopping etcd", pods.stop(&[ETCD])).await?;
                import::open(&database(manifest)?)?
            }
            None => self.etcd.snapshot().await?,
        };
        let reading = async { import::translate(self.env, self.options, source) };
        let translated = steps.step("reading the last writes", reading).await?;
        ensure!(
            translated.losses.is_empty() || self.options.allow_partial,
            "not carried over: {}",
            translated.losses.join("; ")
        );
        doctor::require_ports(&Subject::planned(Some(&translated.settings.server), None))?;
        Ok(translated)
    }
}

fn database(etcd: &Component) -> anyhow::Result<PathBuf> {
    Ok(etcd.data_directory()?.join("member/snap/db"))
}

/// Checks the ports that stay in use when the static pods have stopped.
fn check_ports(server: &Server, is_stacked: bool) -> anyhow::Result<()> {
    let mut subject = Subject::planned(Some(server), None);
    subject.listen.clear();
    subject.member.take_if(|_| is_stacked);
    doctor::require_ports(&subject).context("nothing was changed")
}

/// Names the control planes that could still write: a stacked etcd's other members, or an
/// external one's API servers.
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
        return Ok(others.cloned().collect::<Vec<_>>().join(", "));
    };
    let own = etcd::peer_url(manifest)?;
    let members = etcd.members().await?;
    let others = members.iter().filter(|member| !etcd::has_url(member, own));
    let names = others.map(|member| format!("{} ({})", member.name, member.peer_ur_ls.join(",")));
    Ok(names.into_iter().collect::<Vec<_>>().join(", "))
}
