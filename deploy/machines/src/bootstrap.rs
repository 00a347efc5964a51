//! The commands `init`, `join`, `leave` and `token`.
//! Only `trireme init` bootstraps a cluster; `trireme join` never does.

mod admission;
mod call_back;
mod existing;
pub mod init;
pub mod join;
mod reconfigure;
pub(crate) mod start;

use crate::access::Access;
use crate::cli::{Cluster, Command, CreateToken, Output, Target, TokenCommand};
use crate::token::{Token, authority_hash};
use crate::tokens::{self, Source, TokenRole};
use crate::{cluster_record, leave, permissions, rotation, server_data};
use anyhow::{Context as _, bail};
use serde_json::json;
use support::Env;
use trireme_config::machine::{self, Part};
use trireme_config::saved;
use trireme_config::store_error::outlast_timeouts;
use trireme_host::files;
use trireme_host::output::print_json;
use trireme_host::runtime::multi_threaded;

/// Returns an administrator's client of the local cluster with this name.
pub type LocalClient = fn(&str) -> anyhow::Result<kube::Client>;

/// Runs the subcommand.
pub fn run(mut command: Command, local: LocalClient) -> anyhow::Result<()> {
    match &mut command {
        Command::Init(options) => server_data::resolve_flag(&mut options.machine)?,
        Command::Join(options) => server_data::resolve_flag(&mut options.machine)?,
        Command::Leave(options) => server_data::resolve(&mut options.directories)?,
        Command::Token(_) => {}
    }
    multi_threaded()?.block_on(async {
        match command {
            Command::Init(options) => init::init(&options, support::shutdown_signal()?).await,
            Command::Join(options) => join::join(&options, support::shutdown_signal()?).await,
            Command::Leave(options) => leave::leave(&options).await,
            Command::Token(TokenCommand::Create(options)) => {
                create_token(&options, local).await?;
                cluster_record::refresh(&options.target.pki).await;
                Ok(())
            }
            Command::Token(TokenCommand::Generate { for_server, from }) => generate_token(for_server, from),
            Command::Token(TokenCommand::List { target, output }) => {
                list_tokens(&target, output, local).await
            }
            Command::Token(TokenCommand::Delete { id, target }) => {
                tokens::delete(&administrator(&target, local)?, &id).await?;
                cluster_record::refresh(&target.pki).await;
                println!("the token is revoked");
                Ok(())
            }
        }
    })
}

/// Returns an administrator's client for the target cluster.
fn administrator(target: &Target, local: LocalClient) -> anyhow::Result<kube::Client> {
    match target.cluster() {
        Cluster::Local(profile) => local(&profile),
        Cluster::Any(source) => Ok(Access::remote(&source.select()?.access)?.client),
    }
}

async fn create_token(options: &CreateToken, local: LocalClient) -> anyhow::Result<()> {
    let env = Env::production();
    let target = &options.target;
    let right = match (options.for_server, options.for_store) {
        (true, _) => TokenRole::Server,
        (_, true) => TokenRole::Store,
        _ => TokenRole::Node,
    };
    let hours = options
        .hours
        .unwrap_or(if right == TokenRole::Node { 24 } else { 1 });
    let client = administrator(target, local)?;
    let hash = match target.cluster() {
        // The token needs no CA hash: a local cluster is only reachable from this machine, and its nodes
        // already have the CA.
        Cluster::Local(_) => String::new(),
        Cluster::Any(source) => authority_hash(&source.select()?.access.ca_pem)?,
    };
    let own = machine::config(&target.pki, Part::Server);
    if own.exists() && target.cluster() == Cluster::for_machine(&target.pki) {
        let server = saved::read_server(&target.pki)?;
        if outlast_timeouts(|| rotation::command::is_under_way(&env, &server)).await? {
            bail!(
                "the cluster's keys are being replaced: create a token when `trireme keys rotate` has finished"
            );
        }
        permissions::publish(&client, &server).await?;
    }
    if right == TokenRole::Node {
        let token = Token::new(&env.random, hash, false);
        tokens::put(&client, &env.random, &token, right, hours, None).await?;
        let plain = token.authority.is_empty();
        println!("{}", if plain { token.bootstrap() } else { token.text() });
        return Ok(());
    }
    let server = files::read(&own).context(
        "a token for servers can only be created on a server that was set up by `trireme init` or `join`",
    )?;
    let source = Source {
        pki: &target.pki,
        server,
    };
    let token = Token::new(&env.random, hash, true);
    tokens::put(&client, &env.random, &token, right, hours, Some(&source)).await?;
    println!("{}", token.text());
    Ok(())
}

fn generate_token(is_for_servers: bool, from: Option<Token>) -> anyhow::Result<()> {
    let random = Env::production().random;
    let token = match from {
        _ if is_for_servers => Token::prepare(&random, true),
        Some(from) => from
            .derive_for_nodes(&random)
            .ok_or_else(|| anyhow::anyhow!("--from needs a token for servers"))?,
        None => {
            eprintln!(
                "warning: whoever has this token can pose as the cluster to machines that join with it; set \
                 TRIREME_SERVER_TOKEN to derive one that can't"
            );
            Token::prepare(&random, false)
        }
    };
    println!("{}", token.text());
    Ok(())
}

async fn list_tokens(target: &Target, output: Output, local: LocalClient) -> anyhow::Result<()> {
    let tokens = tokens::list(&administrator(target, local)?).await?;
    if output == Output::Json {
        let entries = tokens
            .iter()
            .map(|token| json!({"id": token.id, "for": token.right, "expires": token.expiration}));
        return print_json(&entries.into_iter().collect::<Vec<_>>());
    }
    println!("{:<8} {:<8} EXPIRES", "ID", "FOR");
    for token in tokens {
        println!("{:<8} {:<8} {}", token.id, token.right, token.expiration);
    }
    Ok(())
}
