//! `trireme join`: adds a machine to a cluster.
//!
//! This never founds a cluster. The machine's configuration is written last: if it exists, the same command only starts
//! the machine's parts, without token or network. All earlier steps can be repeated after a crash.

use super::cli::{Join, Machine};
use super::discovery;
use super::init;
use super::machine::{self, Part};
use super::members::{self, DEDICATED, Known, Members};
use super::ports;
use super::rights;
use super::setup::{self, Started};
use super::token::Token;
use super::tokens::{self, Right};
use crate::api;
use crate::files;
use crate::local::preflight;
use crate::operations::restore;
use crate::pki::{OF_STORES, Pki};
use crate::roles::cli::{
    Agent, AgentPods, ClusterNetwork, ConfigFile, ExternalStore, Keys, Server, StoreState,
};
use crate::steps::Steps;
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use kubeclient::Credentials;
use std::net::IpAddr;
use support::Env;
use tokio_util::sync::CancellationToken;

/// Joins a cluster, or starts a machine that has joined already.
///
/// # Errors
/// What failed.
pub async fn join(options: &Join, cancel: CancellationToken) -> anyhow::Result<()> {
    let machine = &options.machine;
    preflight::root()?;
    if !(options.as_store || options.as_server && machine.no_node) {
        preflight::check()?;
    }
    restore::refuse_unfinished(&machine.folders.pki)?;
    let env = Env::production();
    let steps;
    let last = if options.as_server || options.as_store {
        Part::Server
    } else {
        Part::Agent
    };
    if !machine.folders.config(last).exists() {
        let joining = Joining::new(&env, options)?;
        steps = Steps::begin(&format!(
            "joining {} to the cluster of {}:",
            joining.name, joining.first
        ));
        tokio::select! {
            biased;
            () = cancel.cancelled() => bail!("asked to stop"),
            result = joining.prepare(&steps) => result?,
        }
    } else {
        steps = Steps::begin("this machine has already joined; starting it:");
        if let Some(token) = &options.token {
            renew_token(machine, token)?;
        }
    }
    let started = Started::new(machine)?;
    let result = tokio::select! {
        biased;
        () = cancel.cancelled() => Err(anyhow::anyhow!("stopped before the machine was ready")),
        result = get_ready(&env, &steps, machine) => result,
    };
    if let Err(error) = result {
        started.abandon().await;
        return Err(error);
    }
    started.stay(cancel).await;
    Ok(())
}

/// A node that never got a certificate may need a newer token than that of its first attempt.
fn renew_token(machine: &Machine, token: &Token) -> anyhow::Result<()> {
    let folders = &machine.folders;
    if !folders.config(Part::Agent).exists() {
        return Ok(());
    }
    match folders.node()?.token_file {
        Some(file) => files::write(&file, token.bootstrap().as_bytes(), files::SECRET),
        None => Ok(()),
    }
}

/// A machine that is about to join.
struct Joining<'a> {
    env: &'a Env,
    machine: &'a Machine,
    right: Right,
    token: &'a Token,
    /// `host:port` of the first contact.
    first: String,
    name: String,
    address: IpAddr,
}

impl<'a> Joining<'a> {
    fn new(env: &'a Env, options: &'a Join) -> anyhow::Result<Self> {
        let machine = &options.machine;
        let token = options.token.as_ref().context(
            "--token is missing; `trireme init` prints one, and `trireme token create` on a server creates others",
        )?;
        let first = match options
            .server
            .trim_start_matches("https://")
            .trim_end_matches('/')
        {
            ip if ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) => {
                format!("[{ip}]:{}", crate::roles::API_PORT)
            }
            host if host.contains(':') => host.to_owned(),
            host => format!("{host}:{}", crate::roles::API_PORT),
        };
        let name = match &machine.name {
            Some(name) => name.clone(),
            None => machine::host_name()?,
        };
        machine::check_name(&name)?;
        let address = match machine.address {
            Some(address) => address,
            None => machine::own_address(&first)?,
        };
        let right = match (options.as_server, options.as_store) {
            (true, _) => Right::Server,
            (_, true) => Right::Store,
            _ => Right::Node,
        };
        if right == Right::Node && machine.timers.is_set() {
            bail!(
                "--heartbeat-interval and --election-timeout need --server or --store: a node has no store member"
            );
        }
        // A member that was added and can't start would count against the quorum.
        machine.timers.check()?;
        let mut listeners = match right {
            Right::Server => ports::of_server(),
            // Whether a server has a member depends on the cluster.
            Right::Store => ports::of_store(address),
            Right::Node => Vec::new(),
        };
        if right != Right::Store && !machine.no_node {
            listeners.extend(ports::of_node(address));
        }
        ports::check(&listeners)?;
        Ok(Self {
            env,
            machine,
            right,
            token,
            first,
            name,
            address,
        })
    }

    /// Creates all files; the configuration is the last one.
    async fn prepare(&self, steps: &Steps) -> anyhow::Result<()> {
        let finding = discovery::authority(self.env, &self.first, &self.token.authority);
        let ca_pem = steps.step("checking the cluster's authority", finding).await?;
        let credentials = Credentials::Token(self.token.bootstrap());
        let client = api::client(self.env, std::slice::from_ref(&self.first), &ca_pem, credentials)?;
        let asking = rights::settings(&client);
        let settings = steps.step("asking for the cluster's settings", asking).await?;
        match self.right {
            Right::Node => self.prepare_node(settings.network, &ca_pem),
            Right::Server => self.prepare_server(steps, &client, settings.store).await,
            Right::Store => self.prepare_store(steps, &client, settings.store, &ca_pem).await,
        }
    }

    fn prepare_node(&self, network: ClusterNetwork, ca_pem: &str) -> anyhow::Result<()> {
        let folders = &self.machine.folders;
        files::private_folder(&folders.pki)?;
        let (ca, token_file) = (folders.pki.join("ca.crt"), folders.pki.join("join-token"));
        files::write(&ca, ca_pem.as_bytes(), files::PUBLIC)?;
        files::write(&token_file, self.token.bootstrap().as_bytes(), files::SECRET)?;
        let agent = Agent {
            file: ConfigFile::default(),
            name: self.name.clone(),
            address: self.address,
            servers: vec![self.first.clone()],
            ca,
            token_file: Some(token_file),
            place: self.machine.place.clone(),
            folders: folders.agent(),
            runtime: self.machine.runtime.clone(),
            pods: AgentPods::default(),
            node_lease_duration_seconds: 12,
            node_status_update_frequency: std::time::Duration::from_secs(5),
            network,
        };
        folders.write(Part::Agent, &agent)
    }

    async fn prepare_server(
        &self,
        steps: &Steps,
        client: &kube::Client,
        store: Vec<String>,
    ) -> anyhow::Result<()> {
        let folders = &self.machine.folders;
        let pki = Pki::new(&folders.pki);
        let getting = async {
            let bundle = tokens::fetch(client, self.token, Right::Server).await?;
            let first =
                machine::server_of(&bundle.server).context("the configuration of the first server")?;
            let server = self.server(&first);
            files::private_folder(&folders.pki)?;
            for (name, text) in &bundle.files {
                let public = name.ends_with(".crt") || name.ends_with(".pub");
                let mode = if public { files::PUBLIC } else { files::SECRET };
                files::write(&folders.pki.join(name), text.as_bytes(), mode)?;
            }
            for remark in bundle.named.put_back(&server)? {
                eprintln!("{remark}");
            }
            pki.ensure_named(&server.names()?, &self.env.random, Timestamp::now())?;
            setup::write_kubeconfig(&folders.pki, &server)?;
            anyhow::Ok(server)
        };
        let mut server = steps
            .step(
                "fetching the servers' shared keys and creating certificates",
                getting,
            )
            .await?;
        if server.external.is_ours() {
            if server.external.urls.is_empty() {
                ports::check(&ports::of_store(self.address))?;
            }
            let joining = self.join_store(&pki, &server, store);
            server.external.urls = steps.step("joining the store", joining).await?;
        }
        if !self.machine.no_node {
            let agent = init::agent(self.machine, &server);
            setup::prepare_node_of_server(self.machine, &server, &agent)?;
        }
        folders.write(Part::Server, &server)
    }

    async fn prepare_store(
        &self,
        steps: &Steps,
        client: &kube::Client,
        store: Vec<String>,
        ca_pem: &str,
    ) -> anyhow::Result<()> {
        let folders = &self.machine.folders;
        let pki = Pki::new(&folders.pki);
        let getting = async {
            let bundle = tokens::fetch(client, self.token, Right::Store).await?;
            let first =
                machine::server_of(&bundle.server).context("the configuration of the first server")?;
            let mut server = self.server(&first);
            server.name = format!("{DEDICATED}{}", self.name);
            server.store_only = true;
            files::private_folder(&folders.pki)?;
            files::write(&folders.pki.join("ca.crt"), ca_pem.as_bytes(), files::PUBLIC)?;
            for name in crate::pki::SHARED_BY_STORES {
                let text = bundle
                    .files
                    .get(name)
                    .with_context(|| format!("{name} is missing"))?;
                let mode = if name.ends_with(".crt") {
                    files::PUBLIC
                } else {
                    files::SECRET
                };
                files::write(&folders.pki.join(name), text.as_bytes(), mode)?;
            }
            pki.issue(&OF_STORES, &server.names()?, Timestamp::now())?;
            anyhow::Ok((server, first.external))
        };
        let (mut server, external) = steps
            .step(
                "fetching the store's shared keys and creating certificates",
                getting,
            )
            .await?;
        if !external.is_ours() {
            bail!("the cluster's store is external: add members to it with its own tools");
        }
        server.external = ExternalStore::default();
        let joining = self.join_store(&pki, &server, store);
        steps.step("joining the store", joining).await?;
        folders.write(Part::Server, &server)
    }

    /// Derives this machine's configuration from that of another server.
    fn server(&self, first: &Server) -> Server {
        let folders = &self.machine.folders;
        let mut server = Server {
            file: ConfigFile::default(),
            keys: Keys {
                pki: folders.pki.clone(),
            },
            address: self.address,
            data: folders.server_data.clone(),
            name: self.name.clone(),
            members: Vec::new(),
            store_state: StoreState::Existing,
            store_only: false,
            place: self.machine.place.clone(),
            // The members of a store should agree on their timers.
            timers: match self.machine.timers {
                own if own.is_set() => own,
                _ => first.timers,
            },
            ..first.clone()
        };
        // Copies of these files are part of the bundle.
        let here = |file: &mut Option<std::path::PathBuf>| {
            if let Some(name) = file.as_ref().and_then(|file| file.file_name()) {
                *file = Some(folders.pki.join(name));
            }
        };
        here(&mut server.external.store_ca);
        here(&mut server.external.store_cert);
        here(&mut server.external.store_key);
        server
    }

    /// Adds this machine's member to the store and saves the list of the others. If the store is on separate machines, a
    /// server has no member: then this gives the URLs of the store.
    async fn join_store(
        &self,
        pki: &Pki,
        server: &Server,
        endpoints: Vec<String>,
    ) -> anyhow::Result<Vec<String>> {
        let store = Members::new(self.env, pki, endpoints)?;
        let mut members: Vec<Known> = store.list().await?.iter().map(Known::from).collect();
        let elsewhere = !server.store_only && members.iter().all(Known::is_dedicated);
        if !elsewhere {
            members = store
                .ensure(&server.peer_url())
                .await?
                .iter()
                .map(Known::from)
                .collect();
        }
        members::remember(&server.keys.pki, &members)?;
        let urls = members
            .into_iter()
            .filter(|_| elsewhere)
            .flat_map(|member| member.client_urls);
        Ok(urls.collect())
    }
}

async fn get_ready(env: &Env, steps: &Steps, machine: &Machine) -> anyhow::Result<()> {
    let (folders, parts) = (&machine.folders, machine.folders.parts());
    let mut admin = None;
    if parts.contains(&Part::Server) {
        let server = folders.server()?;
        // The API server is ready before the own member is, because it uses the others. Wait until the member counts, so
        // that another one may fail.
        if server.external.urls.is_empty() {
            setup::wait_for_member(env, steps, &server).await?;
        }
        if !server.store_only {
            admin = Some(setup::wait_for_server(env, steps, &server).await?);
        }
    }
    if parts.contains(&Part::Agent) {
        let agent = folders.node()?;
        setup::wait_for_node(env, steps, &agent).await?;
        if let Some(client) = &admin {
            setup::mark_server(client, &agent.name)
                .await
                .context("marking the node")?;
        }
    }
    steps.finish("ready");
    Ok(())
}
