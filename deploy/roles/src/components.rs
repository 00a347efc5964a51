//! Runs an API server, a scheduler or the controllers until they are cancelled.

use crate::{certificate, clock, threads};
use anyhow::Context as _;
use apiserver_server::{CertificateExpiries, MoreMetrics};
use controllers::ControllerManager;
use prometheus::{Registry, TextEncoder};
use scheduler_server::Scheduler;
use std::sync::{Arc, LazyLock};
use support::panics::supervise;
use support::shortcut::Shortcuts;
use support::{Env, MachineFaults};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_config::configuration;
use trireme_config::flags::{self, ApiServer, Controllers, Server};
use trireme_config::kube_apiserver::KubeApiserver;
use trireme_config::pki::{Holder, Pki};

static SHORTCUTS: LazyLock<Arc<Shortcuts>> = LazyLock::new(|| Shortcuts::new(Env::production().random));
static MACHINE_FAULTS: LazyLock<Arc<MachineFaults>> = LazyLock::new(Arc::default);

/// Returns the environment of a part of the control plane.
/// The parts in one process reach each other through shortcuts.
pub fn env() -> Env {
    Env {
        shortcuts: Some(Arc::clone(&SHORTCUTS)),
        machine_faults: Some(Arc::clone(&MACHINE_FAULTS)),
        ..clock::env()
    }
}

/// Runs an API server, which also serves `metrics` and the output of `backup_metrics`.
/// `store` is the cluster id of the in-process store member.
pub async fn apiserver(
    options: ApiServer,
    store: Option<u64>,
    metrics: Registry,
    backup_metrics: fn() -> String,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let pki = Pki::new(&options.keys.pki);
    let files = pki.identity_files(Holder::ApiServer);
    let ends = watch::Sender::new(certificate::ends(&pki));
    let mut server = configured(&options)?
        .with_certificate_expiries(ends.subscribe())
        .with_metrics(more_metrics(ends.subscribe(), metrics, backup_metrics));
    // Discover further store endpoints only from Trireme's own store: an external etcd may advertise
    // addresses that are unreachable from here.
    if !options.plain_store && options.store_ca.is_none() {
        server = server.with_member_sync();
    }
    if let Some(store) = store {
        server = server.with_store_cluster(store);
    }
    let tls = server.tls().context("the API server has no certificate")?;
    // The API server needs routes to pods, such as webhooks, even on machines without an agent.
    let stop = cancel.child_token();
    let routes = pod_routes(&options, stop.clone())?;
    let (result, ()) = tokio::join!(
        async {
            let result = tokio::select! {
                ended = server.run(cancel) => ended,
                never = supervise("background task", || certificate::follow(tls.clone(), files.clone())) => never,
                never = supervise("background task", || certificate::follow_ends(&pki, &ends)) => never,
            };
            stop.cancel();
            result
        },
        routes
    );
    result
}

/// Builds an API server from its flags and keys. No socket is opened yet.
fn configured(options: &ApiServer) -> anyhow::Result<apiserver_server::ApiServer> {
    let pki = Pki::new(&options.keys.pki);
    let server = apiserver_server::ApiServer::new(configuration::apiserver(options)?, env())?
        .with_tolerations(options.tolerations.defaults())
        .with_untimely_renewal(options.protection.untimely_renewal())
        .with_budgets(crate::budgets::for_process(&options.api.budgets)?)
        .with_encryption_keys(&pki.encryption_keys()?)
        .with_account_keys(&pki.account_public_keys()?)?;
    options.protection.apply(options.api.apply(server)?)
}

/// Checks that the components of a server accept its flags and keys, without running them.
pub fn check(server: &Server) -> anyhow::Result<()> {
    configured(&server.apiserver(&[])?)?;
    configuration::scheduler(&server.scheduler(), &Env::production())?;
    configuration::controllers(&server.controllers()).map(drop)
}

/// Runs an API server with the flags of kube-apiserver.
pub async fn kube_apiserver(options: KubeApiserver, cancel: CancellationToken) -> anyhow::Result<()> {
    for notice in &options.notices {
        tracing::warn!("{notice}");
    }
    let budgets = crate::budgets::for_process(&options.api.budgets)?;
    let server = options.server(Env::production())?.with_budgets(budgets);
    let tls = server.tls().context("the API server has no certificate")?;
    tokio::select! {
        ended = server.run(cancel) => ended,
        never = supervise("background task", || certificate::follow(tls.clone(), options.serving_files())) => never,
    }
}

/// Returns a function that renders `metrics`, the certificate expiry metrics and the backup metrics.
fn more_metrics(
    ends: watch::Receiver<CertificateExpiries>,
    metrics: Registry,
    backup_metrics: fn() -> String,
) -> MoreMetrics {
    Arc::new(move || {
        // The default registry has the metrics of the process and of its API clients.
        let families = [metrics.gather(), prometheus::gather()].concat();
        let text = TextEncoder::new().encode_to_string(&families);
        let ends = certificate::metrics(&ends.borrow());
        ends + &backup_metrics() + &SHORTCUTS.metrics() + &text.unwrap_or_default()
    })
}

/// Returns a task that maintains routes to every node's pods.
fn pod_routes(options: &ApiServer, cancel: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    let env = Env::production();
    let settings = match configuration::pod_routes(options)? {
        Some((client, config)) => Some((kubeclient::client(&env, &client)?, config)),
        None => None,
    };
    Ok(async move {
        if let Some((client, config)) = settings {
            supervise("background task", || {
                nodeagent_server::keep_pod_routes(client.clone(), env.clone(), config.clone(), cancel.clone())
            })
            .await;
        }
    })
}

/// Runs a scheduler until cancelled.
pub async fn scheduler(
    options: flags::Scheduler,
    metrics: Registry,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let env = env();
    let (mut config, client) = configuration::scheduler(&options, &env)?;
    config.lease_lane = Some(threads::lease_lane(&env, &client)?);
    Scheduler::new(config, env)
        .with_metrics(&metrics)?
        .run(cancel)
        .await;
    Ok(())
}

/// Runs all controllers until cancelled.
pub async fn controllers(
    options: Controllers,
    metrics: Registry,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let config = configuration::controllers(&options)?;
    let env = env();
    let lane = threads::lease_lane(&env, &config.client)?;
    ControllerManager::new(config, env)?
        .with_lease_lane(lane)
        .with_metrics(&metrics)?
        .run(cancel)
        .await;
    Ok(())
}
