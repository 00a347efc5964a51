//! `trireme join`: adds a machine to a cluster.
//!
//! This never bootstraps a cluster. The machine's configuration is written last, and all earlier steps can be
//! repeated after a crash. If the configuration exists, running the command again applies changed flags
//! ([`reconfigure`]) and starts the machine's server or agent. That needs neither a token nor the network.

mod contact;

use super::start::Membership;
use super::{call_back, existing, init};
use crate::bootstrap::reconfigure;
use crate::cli::{Join, Machine};
use crate::convergence;
use crate::desired::record::Record;
use crate::discovery::{self, UnverifiedServer};
use crate::doctor::{self, Subject};
use crate::duplicate_name;
use crate::ownership::Ownership;
use crate::setup;
use crate::token::{Token, hash_of};
use crate::tokens::{self, TokenRole};
use crate::topology::{self, StoreKind};
use crate::{address, cluster_record, integrity, unfinished};
use anyhow::{Context as _, bail, ensure};
use contact::Contact;
use jiff::Timestamp;
use std::net::IpAddr;
use support::Env;
use tokio_util::sync::CancellationToken;
use trireme_config::check;
use trireme_config::configuration::api_servers;
use trireme_config::flags::{Agent, ConfigFile, ExternalStore, Keys, Server, StoreState};
use trireme_config::machine::Part;
use trireme_config::members::{self, DEDICATED, KnownMember, Members};
use trireme_config::pki::{Holder, Pki, STORE_HOLDERS, mode_of, read_trusted};
use trireme_config::store::StoreClient;
use trireme_config::{api, saved};
use trireme_host::output::explain;
use trireme_host::steps::Steps;
use trireme_host::{files, ip, sudo};

const TOKEN_FILE: &str = "join-token";

/// Joins a cluster, or starts a machine that has joined already.
pub async fn join(options: &Join, cancel: CancellationToken) -> anyhow::Result<()> {
    let machine = &options.machine;
    sudo::require_root()?;
    unfinished::reject_if_restoring(&machine.directories.pki)?;
    unfinished::reject_if_leaving(&machine.directories.pki)?;
    ensure!(
        !machine.no_node || options.as_server || options.as_store,
        "--no-node needs --server: a machine that is neither a node nor a server would have nothing to do"
    );
    let env = Env::production();
    let steps;
    let mut membership = Membership::New;
    let last = if options.as_server || options.as_store {
        Part::Server
    } else {
        Part::Agent
    };
    if !machine.directories.config(last).exists() {
        let joining = cancel.run_until_cancelled(Joining::new(&env, options)).await;
        let joining = joining.context("the join was stopped by a signal")??;
        steps = Steps::begin(&format!(
            "joining {} to the cluster of {}:",
            joining.name, joining.first
        ));
        tokio::select! {
            biased;
            () = cancel.cancelled() => bail!("the join was stopped by a signal"),
            result = joining.prepare(&steps) => result?,
        }
    } else {
        steps = Steps::begin("this machine has already joined:");
        let former = repeat(&env, options).await?;
        membership = Membership::Existing { former };
    }
    let ready = async |since| get_ready(&env, &steps, machine, since).await;
    super::start::run(&steps, machine, "machine", &membership, ready, cancel).await
}

/// Applies the arguments of a repeated `join` to a machine that has already joined. Returns what
/// [`reconfigure::apply`] does.
async fn repeat(env: &Env, options: &Join) -> anyhow::Result<Option<String>> {
    let machine = &options.machine;
    let directories = &options.machine.directories;
    let server = saved::saved_server(&directories.pki)?;
    if let Some(server) = &server {
        let (role, differs) = if server.store_only {
            ("store member", options.as_server)
        } else {
            ("server", options.as_store)
        };
        ensure!(
            !differs,
            "this machine has joined as a {role}; run `trireme leave` to join in another role"
        );
        integrity::prepare(server)?;
    }
    let ca_pem = read_trusted(&directories.pki.join("ca.crt"))?;
    let is_ours = |token: &Token| {
        let authorities = pem::parse_many(&ca_pem).unwrap_or_default();
        authorities
            .iter()
            .any(|ca| hash_of(ca.contents()).is_ok_and(|hash| hash == token.authority))
    };
    let worker = server.is_none().then(|| directories.node()).transpose()?;
    let first = options.server.as_deref().map(discovery::with_port);
    let mut given = machine.given.clone();
    let is_new_address = (worker.as_ref().zip(first.as_ref()))
        .is_some_and(|(agent, first)| !api_servers(agent).contains(first));
    // An unknown CA hash doesn't prove that the token is for another cluster: the token may predate a key
    // rotation. So check the server's certificate against this machine's CA.
    if let Some(first) = first
        && (is_new_address || options.token.as_ref().is_some_and(|token| !is_ours(token)))
    {
        match UnverifiedServer::at(&first).await {
            Ok(unverified) => {
                let address = unverified.verify(&ca_pem).with_context(|| {
                    format!("{first} isn't a server of this machine's cluster, or ca.crt is outdated; run `trireme leave` to join another one")
                })?;
                if worker
                    .as_ref()
                    .is_some_and(|agent| !api_servers(agent).contains(&address))
                {
                    given.insert("server", vec![address].into());
                }
            }
            Err(error) => println!("warning: going on with the known servers: {}", explain(&error)),
        }
    }
    let former = reconfigure::apply(env, machine, &given).await?;
    // Save the new token. A node that never got a certificate still needs a token, and its first
    // one may have expired.
    if let (Some(token), Some(file)) = (&options.token, worker.and_then(|agent| agent.token_file)) {
        files::write(&file, token.bootstrap().as_bytes(), files::SECRET)?;
    }
    Ok(former)
}

/// A machine that is about to join.
struct Joining<'a> {
    env: &'a Env,
    machine: &'a Machine,
    right: TokenRole,
    token: &'a Token,
    /// `host:port` of the server to contact first.
    first: String,
    name: String,
    address: IpAddr,
}

impl<'a> Joining<'a> {
    async fn new(env: &'a Env, options: &'a Join) -> anyhow::Result<Self> {
        let machine = &options.machine;
        doctor::require_ipv4(machine.address)?;
        let token = options.token.as_ref().context(
            "--token is missing; `trireme init` prints one, and `trireme token create` on a server creates others",
        )?;
        let name = machine.checked_name()?;
        let right = match (options.as_server, options.as_store) {
            (true, _) => TokenRole::Server,
            (_, true) => TokenRole::Store,
            _ => TokenRole::Node,
        };
        if right == TokenRole::Node && machine.timers.is_set() {
            bail!(
                "--lease-reads, --heartbeat-interval and --election-timeout need --server or --store: a node has no store member"
            );
        }
        // Validate the timers early: a member that is added but can't start would count against the quorum.
        machine.timers.check()?;
        let first = contact::find(env, options, token, right).await?;
        let address = match machine.address {
            Some(address) => address,
            None => ip::towards(&first)?,
        };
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

    /// Checks the machine, then creates all files. The configuration is written last.
    async fn prepare(&self, steps: &Steps) -> anyhow::Result<()> {
        let asking = Contact::with(self.env, &self.first, self.token);
        let contact = steps
            .step("checking the cluster's CA and asking for its settings", asking)
            .await;
        // Run the preflight checks even if contacting the server failed, because they may explain
        // the failure.
        let checked = doctor::require(&self.subject(contact.as_ref().ok())).await;
        let contact = match (contact, checked) {
            (Err(error), Err(found)) => bail!("{}\n{found}", explain(&error)),
            (contact, checked) => checked.and(contact)?,
        };
        existing::refuse_other_cluster(self.machine, contact.settings.cluster)?;
        let agent = self.agent(&contact);
        match self.machine.cluster_file()? {
            Some(_) => check::joining_agent(&agent)?,
            None => check::own_agent(None, &agent)?,
        }
        if !self.has_node() {
            self.machine.given.warn_of_unused(&[Part::Server]);
        }
        let client = &contact.client;
        let store = contact.settings.store.clone();
        match self.right {
            TokenRole::Node => {
                duplicate_name::refuse_at_join(client, &self.name, self.address).await?;
                self.prepare_node(&agent, &contact.ca_pem)
            }
            TokenRole::Server => self.prepare_server(steps, &contact).await,
            TokenRole::Store => self.prepare_store(steps, client, store, &contact.ca_pem).await,
        }
    }

    /// Notes the files that this machine has before it joins.
    fn claim(&self) -> anyhow::Result<Ownership> {
        let server = (self.right != TokenRole::Node).then_some(Part::Server);
        let parts: Vec<_> = server
            .into_iter()
            .chain(self.has_node().then_some(Part::Agent))
            .collect();
        let ownership = Ownership::survey(&self.machine.directories, &parts)?;
        ownership.save()?;
        Ok(ownership)
    }

    fn has_node(&self) -> bool {
        self.right != TokenRole::Store && !self.machine.no_node
    }

    fn subject(&self, contact: Option<&Contact>) -> Subject {
        let directories = &self.machine.directories;
        let store = contact.map_or(&[][..], |contact| &contact.settings.store);
        // The cluster lists no members if its store is external.
        let has_member =
            self.right == TokenRole::Store || self.right == TokenRole::Server && !store.is_empty();
        let mut subject = Subject {
            address: Some(self.address),
            listen: Subject::default_listen(self.right == TokenRole::Server),
            member: has_member.then(|| directories.server_data.clone()),
            node: self.has_node().then(|| doctor::Node {
                data: directories.agent_data.clone(),
                runtime: self.machine.runtime.clone(),
            }),
            network: contact.map(|contact| contact.settings.network.clone()),
            servers: vec![contact.map_or(&self.first, |contact| &contact.address).clone()],
            ..Subject::default()
        };
        if has_member {
            subject.add_members(store);
        }
        subject
    }

    /// Builds the configuration of a worker's agent.
    fn agent(&self, contact: &Contact) -> Agent {
        let server = contact.address.clone();
        let network = &contact.settings.network;
        Agent {
            token_file: Some(self.machine.directories.pki.join(TOKEN_FILE)),
            ..self.machine.agent(&self.name, self.address, server, network)
        }
    }

    fn prepare_node(&self, agent: &Agent, ca_pem: &str) -> anyhow::Result<()> {
        let directories = &self.machine.directories;
        let mut ownership = self.claim()?;
        ownership.put_key("ca.crt", ca_pem, files::PUBLIC)?;
        ownership.put_key(TOKEN_FILE, &self.token.bootstrap(), files::SECRET)?;
        let follows = self.machine.address.is_none() && !directories.config(Part::Server).exists();
        address::note_detected(&directories.pki, follows.then_some(self.address))?;
        directories.write(Part::Agent, agent)
    }

    async fn prepare_server(&self, steps: &Steps, contact: &Contact) -> anyhow::Result<()> {
        let client = &contact.client;
        let store = contact.settings.store.clone();
        let directories = &self.machine.directories;
        let pki = Pki::new(&directories.pki);
        let getting = async {
            let bundle = tokens::fetch(client, self.token, TokenRole::Server).await?;
            let first = saved::server_of(&bundle.server)
                .context("failed to read the first server's configuration")?;
            let server = self.server(&first);
            let mut ownership = self.claim()?;
            for (name, text) in &bundle.files {
                ownership.put_key(name, text, mode_of(name))?;
            }
            pki.ensure_named(&saved::names(&server)?, &self.env.random, Timestamp::now())?;
            let admin = api::as_admin(self.env, std::slice::from_ref(&contact.address), &pki)?;
            if self.has_node() {
                duplicate_name::refuse_at_join(&admin, &self.name, self.address).await?;
            }
            let server = match self.with_present_settings(&server, admin, &store).await? {
                Some(server) => Server {
                    protection: (server.protection.clone())
                        .or_hardened(self.machine.runtime.containers.hardened),
                    ..server
                },
                // No server has stored a desired state yet, so the token has the only settings.
                None => {
                    crate::named_files::put_back(&bundle.named, &server)?
                        .iter()
                        .for_each(|remark| eprintln!("{remark}"));
                    server
                }
            };
            let mut names = saved::names(&server)?;
            names.own.extend(contact.proofs.iter().cloned());
            pki.issue(&[Holder::ApiServer], &names, Timestamp::now())?;
            setup::write_kubeconfig(&directories.pki, &server)?;
            anyhow::Ok(server)
        };
        let mut server = steps
            .step(
                "fetching the servers' shared keys and creating certificates",
                getting,
            )
            .await?;
        // Add the member only now, so that a failed check or missing keys leave the store's membership
        // unchanged.
        if server.external.is_ours() {
            let joining = self.join_store(&pki, &server, store);
            server.external.urls = steps.step("joining the store", joining).await?;
        }
        if !self.machine.no_node {
            // The machine may have been a worker with an auto-detected address. A server's address is fixed.
            address::note_detected(&directories.pki, None)?;
            let agent = init::agent(self.machine, &server);
            setup::prepare_node_of_server(self.machine, &server, &agent)?;
        }
        // This comes last, because a repeated `join` skips the preparation once the file exists.
        directories.write(Part::Server, &server)
    }

    /// Returns `server` with the cluster's desired state, which may be newer than the token.
    async fn with_present_settings(
        &self,
        server: &Server,
        admin: kube::Client,
        store: &[String],
    ) -> anyhow::Result<Option<Server>> {
        let record = Record::new(self.env, &from_outside(server, store), admin)?;
        convergence::server::settings_for(&record, server).await
    }

    async fn prepare_store(
        &self,
        steps: &Steps,
        client: &kube::Client,
        store: Vec<String>,
        ca_pem: &str,
    ) -> anyhow::Result<()> {
        let directories = &self.machine.directories;
        let pki = Pki::new(&directories.pki);
        let getting = async {
            let bundle = tokens::fetch(client, self.token, TokenRole::Store).await?;
            let first = saved::server_of(&bundle.server)
                .context("failed to read the first server's configuration")?;
            // Check this first, so that a refused machine doesn't keep the key of the store's CA.
            if !first.external.is_ours() {
                bail!("the cluster's store is external: add members to it with its own tools");
            }
            let mut server = self.server(&first);
            server.name = format!("{DEDICATED}{}", self.name);
            server.store_only = true;
            let mut ownership = self.claim()?;
            ownership.put_key("ca.crt", ca_pem, files::PUBLIC)?;
            for name in trireme_config::pki::SHARED_BY_STORES {
                let text = bundle
                    .files
                    .get(name)
                    .with_context(|| format!("{name} is missing from the shared keys"))?;
                ownership.put_key(name, text, mode_of(name))?;
            }
            pki.issue(&STORE_HOLDERS, &server.names()?, Timestamp::now())?;
            anyhow::Ok(server)
        };
        let mut server = steps
            .step(
                "fetching the store's shared keys and creating certificates",
                getting,
            )
            .await?;
        server.external = ExternalStore::default();
        let joining = self.join_store(&pki, &server, store);
        steps.step("joining the store", joining).await?;
        directories.write(Part::Server, &server)
    }

    /// Derives this machine's configuration from that of another server.
    fn server(&self, first: &Server) -> Server {
        let directories = &self.machine.directories;
        let mut server = Server {
            file: ConfigFile::default(),
            keys: Keys {
                pki: directories.pki.clone(),
            },
            address: self.address,
            data: directories.server_data.clone(),
            name: self.name.clone(),
            members: Vec::new(),
            store_state: StoreState::Existing,
            store_only: false,
            place: self.machine.place.clone(),
            nat: self.machine.nat,
            // Copy the other server's Raft timers unless flags override them, because all store members
            // should use the same values.
            timers: self.machine.timers.or(first.timers),
            protection: (first.protection.clone()).or_hardened(self.machine.runtime.containers.hardened),
            ..first.clone()
        };
        // The external store's TLS files came with the shared keys, so point the settings to their copies in
        // the PKI directory.
        let here = |file: &mut Option<std::path::PathBuf>| {
            if let Some(name) = file.as_ref().and_then(|file| file.file_name()) {
                *file = Some(directories.pki.join(name));
            }
        };
        here(&mut server.external.store_ca);
        here(&mut server.external.store_cert);
        here(&mut server.external.store_key);
        server
    }

    /// Adds this machine's member to the store and saves the member list. If the cluster's store is
    /// external, a server gets no member, and this returns the store's client URLs.
    async fn join_store(
        &self,
        pki: &Pki,
        server: &Server,
        endpoints: Vec<String>,
    ) -> anyhow::Result<Vec<String>> {
        let wanted =
            topology::stated(&StoreClient::new(self.env, &from_outside(server, &endpoints))?).await?;
        ensure!(
            !server.store_only
                || !wanted.is_some_and(|it| it.store == StoreKind::Stacked && it.moving.is_some()),
            "the store is moving to the servers, which would remove this machine again; join it afterwards, or run \
             `trireme store shrink` to end the move"
        );
        let store = Members::new(self.env, pki, endpoints)?;
        let mut members: Vec<KnownMember> = store.list().await?.iter().map(KnownMember::from).collect();
        let is_other = |member: &&KnownMember| {
            member.name == server.name && !member.peer_urls.contains(&server.peer_url())
        };
        if let Some(other) = members.iter().find(is_other) {
            bail!(
                "the store has a member {} already, at {}. Give this machine another name with --name. If the other one is \
                 gone, run `trireme remove --server {0}` on a server first",
                other.name,
                other.peer_urls.join(", ")
            );
        }
        let is_external = match wanted {
            Some(wanted) => wanted.store == StoreKind::External,
            // The servers run 0.4.0, which states no topology, or haven't stated it yet.
            None => members.iter().all(KnownMember::is_dedicated),
        };
        let elsewhere = !server.store_only && is_external;
        if !elsewhere {
            members = store
                .ensure(&server.peer_url())
                .await?
                .iter()
                .map(KnownMember::from)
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

/// Returns `server` as a client of the members at `endpoints`, while it has no member itself.
fn from_outside(server: &Server, endpoints: &[String]) -> Server {
    let mut outside = server.clone();
    if server.external.is_ours() {
        outside.external.urls = endpoints
            .iter()
            .map(|member| format!("https://{member}"))
            .collect();
    }
    outside
}

async fn get_ready(env: &Env, steps: &Steps, machine: &Machine, since: Timestamp) -> anyhow::Result<()> {
    let directories = &machine.directories;
    let parts = machine.directories.parts();
    let mut admin = None;
    if parts.contains(&Part::Server) {
        let server = directories.server()?;
        // The API server can be ready before the local member is, because it uses the other members.
        // Wait until the local member is a voter, so that the store can tolerate the loss of another member.
        if server.external.urls.is_empty() {
            setup::wait_for_member(env, steps, &server).await?;
        }
        if !server.store_only {
            admin = Some(setup::wait_for_server(env, steps, &server).await?);
            cluster_record::refresh(&directories.pki).await;
        }
        let wanted = topology::note_arrival(env, &server).await;
        if server.store_only && wanted.is_some_and(|wanted| wanted.store == StoreKind::Stacked) {
            println!(
                "  the servers keep their members; `trireme store move --to external` on one of them moves the store"
            );
        }
    }
    if parts.contains(&Part::Agent) {
        let agent = directories.node()?;
        setup::wait_for_node(env, steps, &agent, since).await?;
        // The heartbeat may have been that of a machine that has joined under this name at the same time.
        duplicate_name::refuse_at_start(env, &agent).await?;
        if let Some(client) = &admin {
            setup::mark_server(
                client,
                &agent.name,
                directories.server()?.dedication.dedicated_servers,
            )
            .await
            .context("failed to label the node")?;
        }
        if call_back::is_unreachable(env, &agent).await {
            steps.finish("ready, but the servers can't connect to this node");
            return Ok(());
        }
        if let Some(client) = setup::as_node(env, &agent)? {
            trireme_client::pod_network::warn_of_faults(&client, &agent.name).await;
        }
    }
    steps.finish("ready");
    Ok(())
}
