//! What `trireme kubeadm import` does on the control planes other than the first: they step down before
//! it, and join after it.

use super::etcd::{self, Change, Etcd};
use super::kubeadm::{API_SERVER, Component, ETCD, endpoint_in};
use super::progress::Progress;
use super::static_pods::{ALL, STATIC_POD_TIMEOUT, StaticPods};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::store_health::host;
use clap::Parser as _;
use kubeclient::Credentials;
use support::Env;
use trireme_config::api;
use trireme_config::machine::Part;
use trireme_host::steps::{self, Steps};
use trireme_machines::cli::operations::Import;
use trireme_machines::cli::{AnyCommand, Cli, Command};
use trireme_machines::{bootstrap, discovery, permissions};

/// Stops this control plane, and removes its member from etcd.
/// The last member then has every write, and the former ones can never form a quorum.
pub async fn step_down(env: &Env, options: &Import) -> anyhow::Result<()> {
    let directory = &options.from;
    let pods = StaticPods(&options.from);
    pods.check()?;
    let api = Component::read(directory, API_SERVER)?;
    let kubelet_endpoint = endpoint_in(&directory.join("kubelet.conf"))?;
    let steps = Steps::begin("stepping down:");
    let manifest = pods.etcd()?;
    let urls = match (Progress::read(directory)?, &manifest) {
        (Some(Progress::SteppedDown(urls)), _) => urls,
        (Some(_), _) => bail!("an import or export was interrupted on this machine; run it again"),
        (None, None) => Vec::new(),
        (None, Some(manifest)) => {
            let own = etcd::peer_url(manifest)?;
            let members = Etcd::new(env, directory)?.members().await?;
            let others = members
                .into_iter()
                .filter(|member| !etcd::has_url(member, own) && !member.is_learner);
            let urls: Vec<_> = others.flat_map(|member| member.client_ur_ls).collect();
            ensure!(
                !urls.is_empty(),
                "this is the last control plane: run `trireme kubeadm import` here"
            );
            urls
        }
    };
    Progress::SteppedDown(urls.clone()).save(directory)?;
    if let Some(manifest) = manifest.filter(|_| pods.is_active(ETCD)) {
        let own = etcd::peer_url(&manifest)?;
        let local = Etcd::new(env, directory)?;
        // The member goes first, so that the control plane keeps running if etcd refuses that.
        let remove = async || {
            let mut last = anyhow::anyhow!("etcd has no other member");
            for other in urls.iter().map(|url| local.at(url)) {
                match other.members().await {
                    Ok(members) => match members.iter().find(|member| etcd::has_url(member, own)) {
                        Some(member) => return other.change(Change::Remove(member.id)).await,
                        None => return Ok(()),
                    },
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        steps
            .step(
                "removing this member from etcd",
                steps::until(STATIC_POD_TIMEOUT, remove),
            )
            .await?;
    }
    steps.step("stopping the control plane", pods.stop(&ALL)).await?;
    steps.finish("this control plane has stepped down; the others go on serving");
    if kubelet_endpoint.is_some_and(|endpoint| Some(host(&endpoint)) == api.value("advertise-address")) {
        println!(
            "WARNING: this machine's kubelet uses only the API server that has stopped. Its node isn't ready until \
             `trireme kubeadm import --join`, and its pods are evicted after five minutes"
        );
    }
    Ok(())
}

/// Makes this control plane a further server of the imported cluster.
pub async fn join(env: &Env, options: &Import, first: &str) -> anyhow::Result<()> {
    let words = ["trireme", "join", "--server", "--no-node", "--", first];
    let AnyCommand::Bootstrap(Command::Join(mut join)) = Cli::try_parse_from(words)?.command else {
        bail!("internal error: the flags aren't those of `join`");
    };
    let api = Component::read(&options.from, API_SERVER)?;
    let advertised = api.value("advertise-address").map(str::parse).transpose()?;
    join.token = options.token.clone().or(join.token);
    join.machine.name.clone_from(&options.name);
    join.machine.address = options.address.or(advertised);
    join.machine.foreground = options.foreground;
    join.machine.directories.clone_from(&options.directories);
    if !options.directories.config(Part::Server).exists() {
        let steps = Steps::begin("replacing this control plane:");
        let token = join
            .token
            .as_ref()
            .context("--token is missing; `trireme kubeadm import` has printed one for servers")?;
        let credentials = Credentials::Token(token.bootstrap());
        let client = api::client(
            env,
            &[discovery::with_port(first)],
            &api.file("client-ca-file")?,
            credentials,
        )?;
        steps
            .step(
                "checking that Trireme serves this cluster there",
                permissions::settings(&client),
            )
            .await?;
        let pods = StaticPods(&options.from);
        ensure!(
            !pods.is_active(ETCD) || !Etcd::new(env, &options.from)?.serves().await?,
            "etcd on this machine still serves, so nothing was changed; stop that cluster first"
        );
        if Progress::read(&options.from)?.is_none() {
            Progress::SteppedDown(Vec::new()).save(&options.from)?;
        }
        steps.step("stopping the control plane", pods.stop_all()).await?;
    }
    bootstrap::join::join(&join, support::shutdown_signal()?).await
}
