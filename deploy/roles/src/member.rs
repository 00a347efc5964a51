//! Runs, bootstraps and recovers a store member.

pub use kvstore_backup_cli::Command as SnapshotCommand;
pub use kvstore_cli::usage;

use anyhow::{Context as _, bail};
use apiserver_server::store_record;
use futures::future::LocalBoxFuture;
use kvstore_server::{Member, MemberConfig, Recovered, Succession, recover};
use std::process::ExitCode;
use std::time::Duration;
use support::Env;
use tokio_util::sync::CancellationToken;
use trireme_config::configuration;
use trireme_config::flags::{Server, StoreState};

/// Exit status of a server whose member was removed from the store. Restarting it wouldn't help.
pub const REMOVED: u8 = 64;
/// The subcommand for store snapshots.
const SNAPSHOT: &str = "snapshot";
/// Timeout for bootstrapping. A single-member store is usually ready within a second, but a busy
/// machine takes longer.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a store member, or the `snapshot` subcommand if that is the first argument.
pub fn run(program: &str, arguments: &[String]) -> ExitCode {
    // RocksDB keeps each table file open. Go programs such as etcd raise the limit too.
    trireme_host::process::allow_many_open_files();
    match arguments.split_first() {
        Some((word, rest)) if word == SNAPSHOT => {
            kvstore_backup_cli::main(&format!("{program} {SNAPSHOT}"), rest)
        }
        _ => kvstore_cli::main(program, arguments),
    }
}

/// Bootstraps a new cluster's store in the server's data directory, and runs `work` as its only client.
pub fn bootstrap_store<'a>(
    server: &'a Server,
    work: LocalBoxFuture<'a, anyhow::Result<()>>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let env = Env::production();
        let mut config = configuration::member(&Server {
            store_state: StoreState::New,
            ..server.clone()
        })?;
        // Use a random token. Otherwise the ids would depend only on the address, and match those of earlier
        // clusters on this machine.
        config.cluster_token = env.random.uuid();
        run_once(config, work).await
    })
}

/// Runs `work` while only the store member of a stopped server runs, so that no API server writes.
pub fn with_store<'a>(
    server: &'a Server,
    work: LocalBoxFuture<'a, anyhow::Result<()>>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move { run_once(configuration::member(server)?, work).await })
}

/// Turns the server's store member into the only member of a new cluster with the same data.
/// If that comes from a backup, `original` is the ID of the store that was saved.
///
/// # Errors
/// Fails if there is no data, or the member is running.
pub fn recover_store(server: &Server, original: Option<u64>) -> anyhow::Result<Recovered> {
    if !kvstore_server::holds_store(&server.data) {
        bail!("{} holds no store", server.data.display());
    }
    // If the store runs on dedicated machines, record the former cluster id too, so that the existing API
    // servers may keep using the recovered store. API servers that ran their own member of the former store
    // must not use it.
    let stamp = |ids: Succession| {
        vec![store_record(
            ids.cluster.0,
            original.unwrap_or(ids.replaced.0),
            server.store_only,
        )]
    };
    Ok(recover(
        &configuration::member(server)?,
        &Env::production(),
        stamp,
    )?)
}

/// Starts a member, runs `work` once the member is ready, and then stops the member.
async fn run_once(
    config: MemberConfig,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let member = Member::new(config, Env::production())?;
    let ready = member.ready();
    let cancel = CancellationToken::new();
    let mut running = tokio::spawn(member.run(cancel.clone()));
    tokio::select! {
        biased;
        () = ready.cancelled() => {}
        ended = &mut running => {
            ended.context("the store member's task failed")??;
            bail!("the store member ended before it was ready");
        }
        () = tokio::time::sleep(BOOTSTRAP_TIMEOUT) => bail!("the store isn't ready after {} s", BOOTSTRAP_TIMEOUT.as_secs()),
    }
    let done = work.await;
    cancel.cancel();
    running.await.context("the store member's task failed")??;
    done
}
