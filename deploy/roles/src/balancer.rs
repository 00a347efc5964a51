//! Runs the load balancer. With a kubeconfig, it watches the cluster's list of API servers, and can save it
//! for its next start.

use anyhow::{Context as _, bail};
use balancer::{Backend, Backends, LoadCredentials, Prober, relay};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kubeclient::{ClientConfig, ClientHandle, Informer};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Traffic, panics};
use tokio_util::sync::CancellationToken;
use trireme_config::flags;
use trireme_config::kubeconfig::{self, Access};
use trireme_host::{files, process};

/// Interval between checks whether the kubeconfig was replaced.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the balancer until cancelled.
///
/// # Errors
/// Fails if the listen address can't be bound, or the CA certificate can't be used.
pub async fn run(options: flags::Balancer, cancel: CancellationToken) -> anyhow::Result<()> {
    process::allow_many_open_files();
    let env = Env::production();
    let access = options.kubeconfig.as_deref().map(kubeconfig::read).transpose()?;
    let ca_pem = match (&options.ca, &access) {
        (Some(ca), _) => files::read(ca)?,
        (None, Some(access)) => access.ca_pem.clone(),
        (None, None) => bail!("--ca or --kubeconfig is required"),
    };
    let mut servers = options.servers.clone();
    let kept = options.keep.as_deref().map(kept).transpose()?.unwrap_or_default();
    let named = access.iter().map(|access| access.server.clone());
    for server in named.chain(kept) {
        // Skip the balancer's own address, because the balancer would otherwise connect to itself in a loop.
        if !servers.contains(&server) && server != options.listen {
            servers.push(server);
        }
    }
    let listener = env
        .net
        .listen(&options.listen)
        .await
        .with_context(|| format!("failed to listen on {}", options.listen))?;
    let backends = Arc::new(Backends::new(&servers));
    let probing = Probing {
        env: env.clone(),
        ca_pem: ca_pem.clone(),
        credentials: options
            .kubeconfig
            .clone()
            .map(|file| -> LoadCredentials { Arc::new(move || Ok(kubeconfig::read(&file)?.credentials)) }),
    };
    probing.begin(backends.all())?;
    let following = async {
        match access {
            Some(access) => follow(&env, &options, access, servers.clone(), &backends, &probing).await,
            None => std::future::pending().await,
        }
    };
    tracing::info!(listen = options.listen, ?servers, "balancing");
    let accepting = async {
        loop {
            let client = env.descriptors.accept(&*listener, Traffic::Relayed).await;
            let env = env.clone();
            let backends = Arc::clone(&backends);
            panics::spawn("connection", async move {
                if let Err(error) = relay(client.stream, &env, &backends).await {
                    tracing::debug!(%error, "a connection ended");
                }
            });
        }
    };
    tokio::select! {
        biased;
        () = cancel.cancelled() => Ok(()),
        ended = accepting => ended,
        ended = following => ended,
    }
}

/// The settings for starting a prober for each server.
struct Probing {
    env: Env,
    ca_pem: String,
    credentials: Option<LoadCredentials>,
}

impl Probing {
    fn begin(&self, servers: Vec<Arc<Backend>>) -> anyhow::Result<()> {
        for server in servers {
            support::spawn(Prober::new(&self.env, &self.ca_pem, self.credentials.clone(), server)?.run());
        }
        Ok(())
    }
}

/// Watches the cluster's list of API servers, and updates the backends.
async fn follow(
    env: &Env,
    options: &flags::Balancer,
    access: Access,
    servers: Vec<String>,
    backends: &Backends,
    probing: &Probing,
) -> anyhow::Result<()> {
    let config = ClientConfig {
        servers,
        ca_pem: Some(access.ca_pem),
        credentials: access.credentials,
        user_agent: "trireme-balancer".to_owned(),
    };
    let (client, handle) = kubeclient::replaceable_client(env, &config)?;
    let slices: Informer<EndpointSlice> = Informer::all(Api::namespaced(client, "default"), env);
    let learned = |servers: &[String]| {
        if let Err(error) = probing.begin(backends.replace(servers)) {
            tracing::warn!(%error, "failed to start health probes for the new API servers");
        }
        if let Some(file) = &options.keep
            && let Err(error) = files::write(file, servers.join("\n").as_bytes(), files::PUBLIC)
        {
            tracing::warn!(error = format!("{error:#}"), "failed to save the list of servers");
        }
    };
    tokio::join!(
        panics::supervise("background task", || handle.servers().sync_with(&slices, learned)),
        panics::supervise("background task", || renew(options, &handle))
    );
    Ok(())
}

/// Reloads the credentials when the kubeconfig changes, as it does whenever the administrator's
/// certificate is renewed.
async fn renew(options: &flags::Balancer, handle: &ClientHandle) {
    let Some(file) = &options.kubeconfig else { return };
    let mut used = files::read(file).unwrap_or_default();
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Ok(text) = files::read(file) else { continue };
        if text == used {
            continue;
        }
        let renewed = kubeconfig::read(file).and_then(|access| Ok(handle.replace(&access.credentials)?));
        match renewed {
            Ok(()) => used = text,
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "the new kubeconfig can't be used yet"
            ),
        }
    }
}

/// Reads the server list that an earlier run saved, one address per line.
fn kept(file: &Path) -> anyhow::Result<Vec<String>> {
    if !file.exists() {
        return Ok(Vec::new());
    }
    Ok(files::read(file)?.lines().map(str::to_owned).collect())
}
