//! Runs a component, such as a server, an agent or a scheduler, in the foreground until a signal stops it.
//! For servers and agents, it also runs the machine's background tasks.

mod huge_pages;
mod readiness;

pub use nodeagent_server::{DNS_PROGRAM, SmallPages, run_dns_process};

use crate::backup::schedule;
use crate::convergence;
use crate::desired::local::Local;
use crate::overview::AFTER_REMOVAL;
use crate::restart::{Restart, restart};
use crate::{
    address, duplicate_name, integrity, maintenance, rotation, server_data, setup, topology, unfinished,
};
use anyhow::Context as _;
use kvstore_server::{Member, MemberError};
use nodeagent_server::CertificatePurpose;
use prometheus::Registry;
use std::process::ExitCode;
use support::Env;
use support::panics::supervise;
use tokio_util::sync::CancellationToken;
use trireme_config::flags::{Agent, Command, Server};
use trireme_config::kube_apiserver::KubeApiserver;
use trireme_config::{configuration, machine, members, pki, saved};
use trireme_host::output::explain;
use trireme_host::runtime;
use trireme_roles::components;
use trireme_roles::member::REMOVED;
use trireme_roles::supervisor::Supervisor;
use trireme_roles::{balancer, clock, server_label, simulated_nodes, threads, traces};
use trireme_telemetry::traces::TraceExport;

/// Runs the component that `command` selects, until it exits.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let local = match &command {
        Command::Server(server) => Local::for_process(&server.keys.pki, machine::Part::Server, &server.file),
        Command::Agent(agent) => convergence::node::local(agent),
        _ => None,
    };
    if let Some(Err(error)) = local.as_ref().map(|local| crate::proxy::adopt(local.pki())) {
        eprintln!("warning: failed to use the saved HTTP proxy: {}", explain(&error));
    }
    let server_file = match &command {
        Command::Server(server) => Some(server.file.clone()),
        _ => None,
    };
    // A process keeps its sandbox when it re-executes itself.
    // So if new settings change the unit, it leaves the restart to systemd.
    let restart = || match &server_file {
        Some(file) if readiness::refresh_unit(machine::Part::Server, file) => Ok(ExitCode::SUCCESS),
        _ => Err(restart()),
    };
    // A machine whose disk is full or read-only must still start.
    if local
        .as_ref()
        .is_some_and(|local| local.note_start().unwrap_or(false))
    {
        return restart();
    }
    let ended = match command {
        Command::Server(options) => {
            let traces = traces::export(
                "trireme-server",
                options.protection.tracing_config_file.as_deref(),
            );
            until_stopped(traces, |cancel| huge_pages::while_large(server(*options, cancel)))
        }
        Command::Apiserver(options) => {
            let traces = traces::export("apiserver", options.protection.tracing_config_file.as_deref());
            until_stopped(traces, |cancel| {
                components::apiserver(*options, None, Registry::new(), schedule::metrics, cancel)
            })
        }
        Command::Scheduler(options) => until_stopped(Ok(None), |cancel| {
            components::scheduler(options, Registry::new(), cancel)
        }),
        Command::Controllers(options) => until_stopped(Ok(None), |cancel| {
            components::controllers(options, Registry::new(), cancel)
        }),
        Command::Agent(options) => {
            let _pages = SmallPages::prefer();
            until_stopped_on(&runtime::for_agent()?, traces::export("agent", None), |cancel| {
                agent(options, cancel)
            })
        }
        Command::Balancer(options) => until_stopped(Ok(None), |cancel| balancer::run(options, cancel)),
        Command::SimulatedNodes(options) => simulated_nodes::run(&options),
    };
    let ended = match &local {
        Some(local) => end_trial(local, ended),
        None => ended,
    };
    match ended {
        Err(error) if is_removed(&error) => {
            eprintln!("trireme: {}. {AFTER_REMOVAL}", explain(&error));
            Ok(ExitCode::from(REMOVED))
        }
        Err(error) if error.is::<Restart>() => restart(),
        ended => ended.map(|()| ExitCode::SUCCESS),
    }
}

/// Goes back to the former settings if the process has failed with new ones.
fn end_trial(local: &Local, ended: anyhow::Result<()>) -> anyhow::Result<()> {
    match &ended {
        Err(error) if !error.is::<Restart>() && !is_removed(error) => {
            if local.roll_back(&explain(error)).unwrap_or(false) {
                return Err(Restart.into());
            }
        }
        _ => {
            if let Err(error) = local.note_stop() {
                tracing::warn!(error = explain(&error), "failed to save the machine's revision");
            }
        }
    }
    ended
}

/// Runs an API server with the arguments of kube-apiserver, until it exits.
pub fn kube_apiserver(arguments: &[String]) -> anyhow::Result<ExitCode> {
    let options = match KubeApiserver::read(arguments) {
        Ok(options) => options,
        Err(error) => error.downcast::<clap::Error>()?.exit(),
    };
    let traces = traces::export("apiserver", options.protection.tracing_config_file.as_deref());
    until_stopped(traces, |cancel| components::kube_apiserver(options, cancel))?;
    Ok(ExitCode::SUCCESS)
}

/// Whether the error means that this machine's member was removed from the store.
fn is_removed(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(MemberError::Removed))
}

/// Runs a component until it ends, or until SIGTERM or SIGINT.
fn until_stopped<F>(
    traces: anyhow::Result<Option<TraceExport>>,
    role: impl FnOnce(CancellationToken) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    until_stopped_on(&runtime::multi_threaded()?, traces, role)
}

fn until_stopped_on<F>(
    runtime: &tokio::runtime::Runtime,
    traces: anyhow::Result<Option<TraceExport>>,
    role: impl FnOnce(CancellationToken) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    trireme_telemetry::init(trireme_telemetry::Format::Text);
    support::panics::install_hook();
    let _inside = runtime.enter();
    // This guard must be dropped before the runtime, because sending the last spans to the
    // collector needs the runtime.
    let _traces = traces?
        .map(|traces| traces.start(&Env::production()))
        .transpose()?;
    support::spawn(readiness::notify_after_timeout());
    runtime.block_on(async { role(support::shutdown_signal()?).await })
}

/// Runs a complete control plane.
///
/// # Errors
/// Returns the error of the first component that fails.
pub async fn server(mut options: Server, cancel: CancellationToken) -> anyhow::Result<()> {
    unfinished::reject_if_restoring(&options.keys.pki)?;
    readiness::refresh_unit(machine::Part::Server, &options.file);
    // Other commands look for the store where a configuration file says.
    if options.file.config.is_none() && options.external.urls.is_empty() {
        options.data = server_data::from_flags(&options.data, &options.keys.pki)?;
    }
    rotation::machine::finish(&options)?;
    options.store_state = integrity::check(&options)?;
    // After a long time without power, the components would otherwise start with expired certificates.
    maintenance::renew_due(&options, Env::production().clock.now());
    let mut supervisor = Supervisor::default();
    let known = members::known(&options.keys.pki)?;
    let mut store = None;
    if options.external.urls.is_empty() {
        let member = Member::new(configuration::member(&options)?, components::env());
        store = member.as_ref().ok().and_then(Member::cluster).map(|id| id.0);
        if member.is_err() && !machine::moving(&options.keys.pki).exists() {
            // The store member failed to open, so start no other component. The API server would connect to
            // the saved member addresses, which may now belong to another cluster.
            return member.map(drop).context("store");
        }
        let server = options.clone();
        supervisor.start("store", |stop| {
            threads::apart(kvstore_server::runtime, own_member(server, member, stop))
        });
    }
    integrity::record(&options);
    if !options.store_only {
        let scheduler = options.scheduler();
        let controllers = options.controllers();
        let api = options.apiserver(&known)?;
        // The API server also serves the metrics of the scheduler and the controllers.
        let metrics = Registry::new();
        supervisor.start("API server", |stop| {
            components::apiserver(api, store, metrics.clone(), schedule::metrics, stop)
        });
        // The scheduler and the controllers wait for this token, because the API server rejects their
        // requests until its bootstrap objects exist.
        let ready = CancellationToken::new();
        let server = options.clone();
        let signal = ready.clone();
        support::spawn(supervise("readiness check", move || {
            readiness::for_server(server.clone(), signal.clone())
        }));
        supervisor.start("scheduler", |stop| {
            once(
                ready.clone(),
                stop.clone(),
                threads::apart(
                    || threads::runtime("scheduler"),
                    components::scheduler(scheduler, metrics.clone(), stop),
                ),
            )
        });
        supervisor.start("controllers", |stop| {
            once(
                ready.clone(),
                stop.clone(),
                threads::apart(
                    || threads::runtime("controllers"),
                    components::controllers(controllers, metrics, stop),
                ),
            )
        });
        if options.virtual_ip.virtual_ip.is_some() {
            supervisor.start("virtual IP", |stop| {
                trireme_roles::virtual_ip::run(options.clone(), ready, stop)
            });
        }
    }
    // These tasks write files, so a hung disk blocks their thread.
    supervisor.start("upkeep", |stop| {
        threads::apart(
            || threads::with_threads("upkeep", 1),
            maintenance::run(options, stop),
        )
    });
    supervisor.run(cancel).await
}

/// Runs `role` once `ready` is cancelled, unless `stop` is cancelled first.
async fn once(
    ready: CancellationToken,
    stop: CancellationToken,
    role: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        () = ready.cancelled() => role.await,
    }
}

/// Runs a server's store member. If the store moves to dedicated machines, the server continues
/// without a member.
async fn own_member(
    server: Server,
    member: Result<Member, MemberError>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let running = async { kvstore(member?, server.store_only, cancel.clone()).await };
    let Err(error) = running.await else {
        return Ok(());
    };
    if !is_removed(&error) || !topology::follow::moved(&server)? {
        return Err(error);
    }
    tracing::info!("the store has moved to dedicated machines: this server continues without a member");
    cancel.cancelled().await;
    Ok(())
}

/// Runs a store member. With `alone`, it also notifies systemd when the member is ready.
///
/// # Errors
/// Fails if the member can't start, or its disk fails.
async fn kvstore(member: Member, alone: bool, cancel: CancellationToken) -> anyhow::Result<()> {
    if alone {
        let ready = member.ready();
        support::spawn(async move {
            ready.cancelled().await;
            readiness::notify();
        });
    }
    Ok(member.run(cancel).await?)
}

/// Runs a node agent and its background tasks.
///
/// # Errors
/// Fails if the agent can't start, or its container runtime fails permanently.
pub async fn agent(options: Agent, cancel: CancellationToken) -> anyhow::Result<()> {
    readiness::refresh_unit(machine::Part::Agent, &options.file);
    pki::read_trusted(&options.ca)?;
    if address::is_lost(&options) {
        let found = cancel.run_until_cancelled(address::follow(&options)).await;
        return found.map_or(Ok(()), |anew| Err(anew.into()));
    }
    if convergence::node::local(&options).is_some() && !server_label::is_on_server(&options) {
        duplicate_name::refuse_at_start(&Env::production(), &options).await?;
    }
    let mut config = configuration::agent(&options)?;
    if server_label::is_on_server(&options) {
        renew_expired(&options)?;
        config
            .labels
            .insert(server_label::SERVER_LABEL.to_owned(), String::new());
    }
    let env = clock::env();
    let stop = cancel.child_token();
    let agent = options.clone();
    let since = env.clock.now();
    support::spawn(supervise("readiness check", move || {
        readiness::for_agent(agent.clone(), since)
    }));
    support::spawn(readiness::extend_stop(
        options.pods.shutdown_grace_period,
        cancel.clone(),
    ));
    let follower = convergence::node::Follower::new(&env, &options, &config);
    let sandboxes = follower
        .as_ref()
        .and_then(convergence::node::Follower::sandbox_report);
    let restart = async {
        tokio::select! {
            anew = supervise("background task", || rotation::node::follow(&env, &options)) => anew.into(),
            anew = supervise("background task", || address::follow(&options)) => anew.into(),
            () = crate::node_access::gets_needed_token(&options) => Restart.into(),
            end = supervise("background task", || convergence::node::follow(follower.as_ref(), since)) => end,
        }
    };
    let mut running = nodeagent_server::run_on_linux(config, env.clone(), sandboxes, stop.clone());
    tokio::select! {
        biased;
        ended = &mut running => ended,
        never = supervise("background task", || server_label::apply(&env, &options)) => match never {},
        anew = restart => {
            stop.cancel();
            running.await?;
            Err(anew)
        }
    }
}

/// Reissues the certificate of a server's node if it has expired while the machine was off.
fn renew_expired(agent: &Agent) -> anyhow::Result<()> {
    let data = &agent.directories.data;
    let Some(pki) = agent
        .ca
        .parent()
        .filter(|_| crate::node_access::has_expired(&CertificatePurpose::Client.file(data)))
    else {
        return Ok(());
    };
    let server = saved::read_server(pki)?;
    tracing::info!("reissuing the node's certificate, which has expired");
    setup::certify_node_of_server(&server, &agent.name, data)
}
