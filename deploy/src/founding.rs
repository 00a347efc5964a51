//! How machines become a cluster: `trireme init` founds one, `trireme join` never does.

pub mod address;
mod again;
pub mod bundle;
pub mod cli;
pub mod discovery;
pub mod flags;
mod foreground;
pub mod init;
pub mod join;
mod joining;
mod leaving;
pub mod machine;
pub mod members;
pub mod named_files;
pub mod past;
pub mod processes;
pub mod quorum;
pub mod rights;
pub mod servers;
mod setup;
pub mod systemd;
pub mod token;
pub mod tokens;
pub mod upkeep;

pub use foreground::follow_parent;
pub use leaving::refuse_unfinished as refuse_leaving;
pub use setup::{
    CONTROL_PLANE, as_node, node_is_ready, node_reports, prepare_node_of_server, write_kubeconfig,
};

use crate::api;
use crate::files;
use crate::kubeconfig;
use crate::local::cluster;
use crate::rotation;
use anyhow::{Context as _, bail};
use cli::{Cluster, Command, CreateToken, ServerAction, Target, TokenCommand};
use machine::Part;
use std::path::Path;
use support::Env;
use token::{Token, authority_hash};
use tokens::{Right, Source};
use tokio::runtime::{Builder, Runtime};

/// With several threads, because this process may found and run a store.
///
/// # Errors
/// When its threads can't be started.
pub fn runtime() -> anyhow::Result<Runtime> {
    let runtime = Builder::new_multi_thread().enable_all().build();
    runtime.context("starting the runtime")
}

/// `trireme server list` and the other subcommands.
///
/// # Errors
/// The command's own.
pub fn look_after_servers(action: &ServerAction) -> anyhow::Result<()> {
    runtime()?.block_on(servers::run(action))
}

/// Does what the command says.
///
/// # Errors
/// The command's own.
pub fn run(command: Command) -> anyhow::Result<()> {
    runtime()?.block_on(async {
        match command {
            Command::Init(options) => init::init(&options, support::asked_to_stop()?).await,
            Command::Join(options) => joining::join(&options, support::asked_to_stop()?).await,
            Command::Leave(options) => leaving::leave(&options).await,
            Command::Token(TokenCommand::Create(options)) => create_token(&options).await,
            Command::Token(TokenCommand::List(target)) => list_tokens(&target).await,
            Command::Token(TokenCommand::Delete { id, target }) => {
                tokens::delete(&administrator(&target)?, &id).await?;
                println!("the token is revoked");
                Ok(())
            }
        }
    })
}

/// A client with an administrator's rights.
fn administrator(target: &Target) -> anyhow::Result<kube::Client> {
    match target.cluster() {
        Cluster::Local(profile) => cluster::Cluster::open(&profile)?.client(),
        Cluster::Any(file) => client_of(&Env::production(), &file),
    }
}

/// A client of the cluster in a kubeconfig.
fn client_of(env: &Env, file: &Path) -> anyhow::Result<kube::Client> {
    let access = kubeconfig::read(file)?;
    api::client(env, &[access.server], &access.ca_pem, access.credentials)
}

async fn create_token(options: &CreateToken) -> anyhow::Result<()> {
    let (env, target) = (Env::production(), &options.target);
    let right = match (options.for_server, options.for_store) {
        (true, _) => Right::Server,
        (_, true) => Right::Store,
        _ => Right::Node,
    };
    let hours = options.hours.unwrap_or(if right == Right::Node { 24 } else { 1 });
    let client = administrator(target)?;
    let hash = match target.cluster() {
        // Such a cluster is reached from this machine only: its nodes know the authority.
        Cluster::Local(_) => String::new(),
        Cluster::Any(file) => authority_hash(&kubeconfig::read(&file)?.ca_pem)?,
    };
    let own = machine::config(&target.pki, Part::Server);
    if own.exists()
        && let Cluster::Any(file) = target.cluster()
        && file == machine::admin_conf(&target.pki)
    {
        let server = machine::server_of(&files::read(&own)?)?;
        if rotation::command::is_under_way(&env, &server).await? {
            bail!(
                "the cluster's keys are being replaced: create a token when `trireme keys rotate` has finished"
            );
        }
        rights::publish(&client, &server.network, &server.own_store()?).await?;
    }
    if right == Right::Node {
        let token = Token::new(&env.random, hash, false);
        tokens::put(&client, &env.random, &token, right, hours, None).await?;
        let plain = token.authority.is_empty();
        println!("{}", if plain { token.bootstrap() } else { token.text() });
        return Ok(());
    }
    let server = files::read(&own)
        .context("create tokens for servers on a server that `trireme init` or `join` set up")?;
    let source = Source {
        pki: &target.pki,
        server,
    };
    let token = Token::new(&env.random, hash, true);
    tokens::put(&client, &env.random, &token, right, hours, Some(&source)).await?;
    println!("{}", token.text());
    Ok(())
}

async fn list_tokens(target: &Target) -> anyhow::Result<()> {
    let tokens = tokens::list(&administrator(target)?).await?;
    println!("{:<8} {:<8} EXPIRES", "ID", "FOR");
    for token in tokens {
        println!("{:<8} {:<8} {}", token.id, token.right, token.expiration);
    }
    Ok(())
}
