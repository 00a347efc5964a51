//! The driver of clusters whose machines are network namespaces.

mod health;

use super::report::Report;
use super::{Driver, Operation};
use crate::cli::{Snapshot, Up};
use crate::cluster::{self, CONTROL_PLANE, Cluster};
use crate::profile::{self, Profile};
use crate::{context, preflight, sandbox, snapshot, twin};
use anyhow::bail;
use kuberules::built_in::Part;
use trireme_client::addons;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::kubeconfig::{self, Destination};
use trireme_config::pki::Pki;
use trireme_host::output::is_for_person;
use trireme_host::process::Processes;
use trireme_machines::access::Access;
use trireme_machines::cli::{Cluster as Which, DEFAULT_PROFILE};

pub struct Namespaces<'a>(pub &'a str);

impl Driver for Namespaces<'_> {
    fn up<'a>(&'a self, options: &'a Up, file: Option<&'a ClusterFile>) -> Operation<'a> {
        Box::pin(up(options, file))
    }

    fn stop(&self) -> Operation<'_> {
        Box::pin(cluster::stop(self.0))
    }

    fn delete(&self) -> Operation<'_> {
        Box::pin(cluster::delete(self.0, super::is_at))
    }

    fn snapshot<'a>(&'a self, command: &'a Snapshot) -> Operation<'a> {
        Box::pin(async move {
            preflight::check()?;
            let (_guard, cluster) = Cluster::lock(self.0)?;
            snapshot::run(&cluster, command).await
        })
    }

    fn report(&self) -> Operation<'_, Report> {
        Box::pin(async move {
            Ok(match Profile::load(self.0)? {
                Some(_) => health::examine(&Cluster::open(self.0)?).await,
                None => Report::absent(self.0),
            })
        })
    }

    fn logs(&self, component: Option<&str>) -> anyhow::Result<(Processes, Vec<String>)> {
        let cluster = Cluster::open(self.0)?;
        let mut names: Vec<String> = cluster.components().into_iter().map(|(name, _)| name).collect();
        if let Some(wanted) = component {
            let profile = &cluster.profile;
            names = match profile.machine(wanted) {
                _ if names.iter().any(|name| name == wanted) => vec![wanted.to_owned()],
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
        Ok((cluster.processes, names))
    }

    fn write_kubeconfig(&self) -> anyhow::Result<()> {
        let _guard = profile::lock_existing(self.0)?;
        Cluster::open(self.0)?.write_kubeconfig()
    }

    fn is_at(&self, destination: &Destination) -> bool {
        Profile::load(self.0).ok().flatten().is_some_and(|profile| {
            context::leads_to(
                destination,
                &sandbox::api_address(&profile),
                &Pki::new(&profile.pki()),
            )
        })
    }

    fn entry(&self) -> anyhow::Result<kubeconfig::Access> {
        let cluster = Cluster::open(self.0)?;
        cluster.ensure_serving()?;
        let profile = &cluster.profile;
        kubeconfig::Access::as_admin(sandbox::api_address(profile), &Pki::new(&profile.pki()))
    }

    fn access(&self) -> anyhow::Result<Access> {
        Cluster::open(self.0)?.access()
    }
}

async fn up(options: &Up, file: Option<&ClusterFile>) -> anyhow::Result<()> {
    // A wrong name is reported before anything is created.
    let wanted = addons::Wanted::by_names(&options.addons)?;
    if let Some(part) = wanted.parts.iter().find(|part| options.disable.contains(part)) {
        bail!("`{part}` is in both --addons and --disable");
    }
    match file {
        Some(file) => twin::up(options, file).await?,
        None => cluster::up(options).await?,
    }
    let connect = || Cluster::open(&options.selected.profile)?.client();
    let names = context::names(&Which::Local(options.selected.profile.clone()));
    let mut disabled = options.disable.clone();
    disabled.extend(options.upstream_timings.then_some(Part::ServiceFailover));
    addons::after_up(connect, &names, &wanted, &disabled).await?;
    if is_for_person() {
        let flag = match &*options.selected.profile {
            DEFAULT_PROFILE => String::new(),
            name => format!(" -p {name}"),
        };
        println!(
            "next: `kubectl get nodes`; `trireme dashboard{flag}` opens the console; `trireme addons list{flag}` shows add-ons"
        );
    }
    Ok(())
}
