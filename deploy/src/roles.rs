//! Runs the roles in the foreground, configured by flags, until a signal stops them.

mod certificate;
pub mod cli;
pub mod config_file;
mod configuration;
pub mod protection;
mod ranges;
mod readiness;
pub mod reviewers;
mod server_label;
mod together;
mod traces;

pub use configuration::{API_PORT, api_servers, store_tls};

use crate::balancer;
use crate::founding::{self, address, machine, members, past, upkeep};
use crate::operations::backup::schedule;
use crate::operations::restore;
use crate::output::explain;
use crate::pki::{Holder, Pki};
use crate::rotation::{self, Restart};
use crate::store::Notes;
use anyhow::{Context as _, bail};
use apiserver_server::{MoreMetrics, store_record};
use cli::{Agent, ApiClient, ApiServer, Command, Controllers, Server, ServerRole, StoreState};
use controllers::ControllerManager;
use kvstore_server::{Member, MemberConfig, MemberError, Recovered, Succession, recover};
use prometheus::{Registry, TextEncoder};
use scheduler_server::Scheduler;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use support::panics::supervise;
use support::traces::TraceExport;
use support::{Env, telemetry};
use together::Together;
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

/// The subcommand for backups of a store.
const SNAPSHOT: &str = "snapshot";
/// Exit status of a server whose member was removed from the store. Restarting it wouldn't help.
pub const REMOVED: u8 = 64;
const AFTER_REMOVAL: &str = "It was removed, or the cluster was recovered without it. To join again, first run \
                             `trireme leave --force --keep-volumes`";
/// A store of one member is ready within a second, on a busy machine a little later.
const FOUNDING: Duration = Duration::from_secs(60);

/// Runs the role until it ends.
///
/// # Errors
/// The role's own.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let ended = match command {
        Command::Server(ServerRole::LookAfter(action)) => founding::look_after_servers(&action),
        Command::Server(ServerRole::Run(options)) => {
            let traces = traces::export(
                "trireme-server",
                options.protection.tracing_config_file.as_deref(),
            );
            until_stopped(traces, |cancel| server(*options, cancel))
        }
        Command::Kvstore(options) => return Ok(store("trireme kvstore", &options.arguments)),
        Command::Apiserver(options) => {
            let traces = traces::export("apiserver", options.protection.tracing_config_file.as_deref());
            until_stopped(traces, |cancel| {
                apiserver(*options, None, Registry::new(), cancel)
            })
        }
        Command::Scheduler(options) => {
            until_stopped(Ok(None), |cancel| scheduler(options, Registry::new(), cancel))
        }
        Command::Controllers(options) => until_stopped(Ok(None), |cancel| {
            self::controllers(options, Registry::new(), cancel)
        }),
        Command::Agent(options) => {
            until_stopped(traces::export("agent", None), |cancel| agent(options, cancel))
        }
        Command::Balancer(options) => until_stopped(Ok(None), |cancel| balancer::run(options, cancel)),
    };
    match ended {
        Err(error) if is_removed(&error) => {
            eprintln!("trireme: {}. {AFTER_REMOVAL}", explain(&error));
            Ok(ExitCode::from(REMOVED))
        }
        Err(error) if error.is::<Restart>() => Err(rotation::restart()),
        ended => ended.map(|()| ExitCode::SUCCESS),
    }
}

/// Whether this machine's member was removed from the store.
fn is_removed(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(MemberError::Removed))
}

/// Runs a store member, or a subcommand if the first argument isn't a flag.
pub fn store(program: &str, arguments: &[String]) -> ExitCode {
    match arguments.split_first() {
        Some((word, rest)) if word == SNAPSHOT => {
            kvstore_backup_cli::main(&format!("{program} {SNAPSHOT}"), rest)
        }
        _ => kvstore_cli::main(program, arguments),
    }
}

/// Runs a role until it ends, or until SIGTERM or SIGINT.
///
/// # Errors
/// The role's own.
fn until_stopped<F>(
    traces: anyhow::Result<Option<TraceExport>>,
    role: impl FnOnce(CancellationToken) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    telemetry::init(telemetry::Format::Text);
    support::panics::install_hook();
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let _inside = runtime.enter();
    // Dropped before the runtime, which carries the last spans to the collector.
    let _traces = traces?
        .map(|traces| traces.start(&Env::production()))
        .transpose()?;
    tokio::spawn(readiness::at_last());
    runtime.block_on(async { role(support::asked_to_stop()?).await })
}

/// A whole control plane.
///
/// # Errors
/// That of the first role that fails.
pub async fn server(options: Server, cancel: CancellationToken) -> anyhow::Result<()> {
    restore::refuse_unfinished(&options.keys.pki)?;
    readiness::refresh_unit(machine::Part::Server, &options.file);
    rotation::machine::finish(&options)?;
    let mut together = Together::default();
    let known = members::known(&options.keys.pki)?;
    let mut store = None;
    if options.external.urls.is_empty() {
        check_place(&options, &known)?;
        let member = Member::new(configuration::member(&options)?, Env::production());
        store = member.as_ref().ok().and_then(Member::cluster);
        if member.is_err() && !machine::moving(&options.keys.pki).exists() {
            // Nothing else may start: it would use the members at the known addresses, whichever cluster they belong to now.
            return member.map(drop).context("store");
        }
        let server = options.clone();
        together.start("store", |stop| own_member(server, member, stop));
    }
    if !options.store_only {
        let (client, controllers) = (options.api_client(), options.controllers());
        let api = options.apiserver(&known)?;
        // The API server serves the metrics of all three.
        let metrics = Registry::new();
        together.start("API server", |stop| apiserver(api, store, metrics.clone(), stop));
        // Until its start-up objects exist, the API server refuses their requests.
        let ready = CancellationToken::new();
        let (server, signal) = (options.clone(), ready.clone());
        tokio::spawn(supervise("readiness check", move || {
            readiness::of_server(server.clone(), signal.clone())
        }));
        together.start("scheduler", |stop| {
            once(
                ready.clone(),
                stop.clone(),
                scheduler(client, metrics.clone(), stop),
            )
        });
        together.start("controllers", |stop| {
            once(
                ready.clone(),
                stop.clone(),
                self::controllers(controllers, metrics, stop),
            )
        });
        if options.virtual_ip.virtual_ip.is_some() {
            together.start("virtual IP", |stop| {
                once(ready, stop.clone(), crate::virtual_ip::run(options.clone(), stop))
            });
        }
    }
    together.start("upkeep", |stop| upkeep::run(options, stop));
    together.run(cancel).await
}

/// Starts the role when `ready` is cancelled, unless it is stopped first.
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

/// Refuses to start a server that only joins a store if it has no data and knows no other member.
fn check_place(options: &Server, known: &[members::Known]) -> anyhow::Result<()> {
    let own = options.peer_url();
    let alone = known.iter().all(|member| member.peer_urls.contains(&own));
    if options.store_state == StoreState::Existing && alone && !options.data.join("CURRENT").exists() {
        bail!(
            "{} holds no store, and no other member is known that would have the data. This server does not begin an \
             empty one: restore a backup, or remove {} and found a new cluster with `trireme init`",
            options.data.display(),
            options.keys.pki.display()
        );
    }
    Ok(())
}

/// Founds the store of a new cluster in the server's folder. In a store from a backup, the machines of that time are
/// marked as gone.
///
/// # Errors
/// When the member can't start.
pub async fn found_store(server: &Server) -> anyhow::Result<()> {
    let env = Env::production();
    let mut config = configuration::member(&Server {
        store_state: StoreState::New,
        ..server.clone()
    })?;
    // Otherwise the ids would follow from the address, and be those of every earlier cluster that was founded here.
    config.cluster_token = env.random.uuid();
    let forgetting = async { past::forget(&Notes::new(&env, server)?, env.clock.now()).await };
    run_once(config, forgetting).await
}

/// Makes the member in the server's folder the only one of a new cluster with the same data.
///
/// # Errors
/// When there is no data, or the member runs.
pub fn recover_store(server: &Server) -> anyhow::Result<Recovered> {
    if !server.data.join("CURRENT").exists() {
        bail!("{} holds no store", server.data.display());
    }
    // API servers without members of their own go on with the recovered store. Those beside former members must not.
    let stamp = |ids: Succession| {
        vec![store_record(
            ids.cluster,
            server.store_only.then_some(ids.replaced),
        )]
    };
    Ok(recover(
        &configuration::member(server)?,
        &Env::production(),
        stamp,
    )?)
}

/// Runs a member until it is ready and `work` is done, and stops it.
async fn run_once(
    config: MemberConfig,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let member = Member::new(config, Env::production())?;
    let (ready, cancel) = (member.ready(), CancellationToken::new());
    let mut running = tokio::spawn(member.run(cancel.clone()));
    tokio::select! {
        biased;
        () = ready.cancelled() => {}
        ended = &mut running => {
            ended.context("the store member")??;
            bail!("the store member ended");
        }
        () = tokio::time::sleep(FOUNDING) => bail!("the store isn't ready after {} s", FOUNDING.as_secs()),
    }
    let done = work.await;
    cancel.cancel();
    running.await.context("the store member")??;
    done
}

/// Runs a server's store member. If the store moves to separate machines, the server continues without one.
async fn own_member(
    server: Server,
    member: Result<Member, MemberError>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let running = async { kvstore(member?, server.store_only, cancel.clone()).await };
    let Err(error) = running.await else {
        return Ok(());
    };
    if !is_removed(&error) || !upkeep::moved(&server)? {
        return Err(error);
    }
    tracing::info!("the store has moved: this server continues without a member");
    cancel.cancelled().await;
    Ok(())
}

/// A member of the store.
///
/// # Errors
/// When it can't start, or its disk fails.
async fn kvstore(member: Member, alone: bool, cancel: CancellationToken) -> anyhow::Result<()> {
    if alone {
        let ready = member.ready();
        tokio::spawn(async move {
            ready.cancelled().await;
            readiness::notify();
        });
    }
    Ok(member.run(cancel).await?)
}

/// An API server, which also serves `metrics`. `store` is the cluster id of the member beside it.
///
/// # Errors
/// When it can't start.
pub async fn apiserver(
    options: ApiServer,
    store: Option<u64>,
    metrics: Registry,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let config = configuration::apiserver(&options)?;
    let files = Pki::new(&options.keys.pki).identity_files(Holder::ApiServer);
    let mut server = apiserver_server::ApiServer::new(config, Env::production())?
        .with_tolerations(options.tolerations.defaults())
        .with_metrics(more_metrics(&options, metrics))
        .with_encryption_keys(&Pki::new(&options.keys.pki).encryption_keys()?);
    // The members of an external etcd may advertise addresses that can't be reached from here.
    if !options.plain_store && options.store_ca.is_none() {
        server = server.with_members_followed();
    }
    if let Some(store) = store {
        server = server.with_store_cluster(store);
    }
    let accounts = Pki::new(&options.keys.pki).account_public_keys()?;
    let server = options.protection.apply(server.with_account_keys(&accounts)?)?;
    let tls = server
        .tls()
        .context("an API server of this program has a certificate")?;
    // The API server connects to pods and their webhooks, even on machines without an agent.
    let stop = cancel.child_token();
    let routes = pod_routes(&options, stop.clone())?;
    let (result, ()) = tokio::join!(
        async {
            let result = tokio::select! {
                ended = server.run(cancel) => ended,
                never = supervise("upkeep task", || certificate::follow(tls.clone(), files.clone())) => never,
            };
            stop.cancel();
            result
        },
        routes
    );
    result
}

/// `metrics`, the expiry of this server's certificates, and its scheduled backups.
fn more_metrics(options: &ApiServer, metrics: Registry) -> MoreMetrics {
    let pki = Pki::new(&options.keys.pki);
    Arc::new(move || {
        let text = TextEncoder::new().encode_to_string(&metrics.gather());
        certificate::ends(&pki) + &schedule::metrics() + &text.unwrap_or_default()
    })
}

/// Routes to every node's pods.
fn pod_routes(options: &ApiServer, cancel: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    let env = Env::production();
    let settings = match configuration::pod_routes(options)? {
        Some((client, config)) => Some((kubeclient::client(&env, &client)?, config)),
        None => None,
    };
    Ok(async move {
        if let Some((client, config)) = settings {
            supervise("upkeep task", || {
                nodeagent_server::keep_pod_routes(client.clone(), env.clone(), config.clone(), cancel.clone())
            })
            .await;
        }
    })
}

/// A scheduler.
///
/// # Errors
/// When its configuration can't be used.
pub async fn scheduler(
    options: ApiClient,
    metrics: Registry,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let env = Env::production();
    let config = configuration::scheduler(&options, &env)?;
    Scheduler::new(config, env)
        .with_metrics(&metrics)?
        .run(cancel)
        .await;
    Ok(())
}

/// All controllers.
///
/// # Errors
/// When their configuration can't be used.
pub async fn controllers(
    options: Controllers,
    metrics: Registry,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let config = configuration::controllers(&options)?;
    ControllerManager::new(config, Env::production())?
        .with_metrics(&metrics)?
        .run(cancel)
        .await;
    Ok(())
}

/// # Errors
/// When an agent would refuse to start with these flags. Its CA and its token need not exist yet.
pub fn check_agent(options: &Agent) -> anyhow::Result<()> {
    let without_files = Agent {
        ca: "/dev/null".into(),
        token_file: None,
        ..options.clone()
    };
    configuration::agent(&without_files).map(drop)
}

/// A node agent.
///
/// # Errors
/// When it can't start or its runtime fails for good.
pub async fn agent(options: Agent, cancel: CancellationToken) -> anyhow::Result<()> {
    readiness::refresh_unit(machine::Part::Agent, &options.file);
    if address::is_lost(&options) {
        let found = cancel.run_until_cancelled(address::follow(&options)).await;
        return found.map_or(Ok(()), |anew| Err(anew.into()));
    }
    let config = configuration::agent(&options)?;
    let (env, stop) = (Env::production(), cancel.child_token());
    let (agent, since) = (options.clone(), env.clock.now());
    tokio::spawn(supervise("readiness check", move || {
        readiness::of_agent(agent.clone(), since)
    }));
    tokio::spawn(readiness::extend_stop(
        options.pods.shutdown_grace_period,
        cancel.clone(),
    ));
    let restart = async {
        tokio::select! {
            anew = supervise("upkeep task", || rotation::node::follow(&env, &options)) => anew,
            anew = supervise("upkeep task", || address::follow(&options)) => anew,
        }
    };
    let mut running = nodeagent_server::run_on_linux(config, env.clone(), stop.clone());
    tokio::select! {
        biased;
        ended = &mut running => ended,
        never = supervise("upkeep task", || server_label::apply(&env, &options)) => match never {},
        anew = restart => {
            stop.cancel();
            running.await?;
            Err(anew.into())
        }
    }
}
