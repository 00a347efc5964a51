//! The tokens with which other machines join a cluster that `init` has founded.

use crate::cli::Init;
use crate::token::{Token, authority_hash};
use crate::tokens::{self, Source, TokenRole};
use anyhow::Context as _;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::Part;
use trireme_config::pki::Pki;
use trireme_config::store::StoreClient;
use trireme_host::files;

const NODE_HOURS: u32 = 24;
const SERVER_HOURS: u32 = 1;
/// The prefix of the ids of the prepared tokens that the cluster has had.
/// A repeated `init` must not bring one back that has expired or was revoked.
const PREPARED: &str = "/registry/trireme/prepared-tokens/";

/// Returns the names that the first server's certificate needs for the prepared tokens.
pub fn proofs(options: &Init, pki: &Pki) -> anyhow::Result<Vec<String>> {
    let hash = authority_hash(&pki.ca()?)?;
    let proof = |token: &Token| {
        token.proof(&hash, &options.tokens).with_context(|| {
            format!(
                "token {} needs the token for servers from which `trireme token generate` has derived it",
                token.id
            )
        })
    };
    options.tokens.iter().map(proof).collect()
}

/// Registers the prepared tokens, or else creates new ones. Returns what to tell the user.
pub async fn offer(
    env: &Env,
    client: &kube::Client,
    options: &Init,
    server: &Server,
) -> anyhow::Result<String> {
    let directories = &options.machine.directories;
    let pki = Pki::new(&directories.pki);
    let source = Source {
        pki: &directories.pki,
        server: files::read(&directories.config(Part::Server))?,
    };
    let put = async |token: &Token, hours| {
        let right = if token.key.is_some() {
            TokenRole::Server
        } else {
            TokenRole::Node
        };
        tokens::put(client, &env.random, token, right, hours, Some(&source)).await
    };
    if !options.tokens.is_empty() {
        let store = StoreClient::new(env, server)?;
        let names = pki.api_server_names()?;
        for (token, proof) in options.tokens.iter().zip(proofs(options, &pki)?) {
            let key = format!("{PREPARED}{}", token.id);
            if store.bytes(&key).await?.is_some() {
                continue;
            }
            if !names.contains(&proof) {
                println!(
                    "warning: the token {} is ignored, because the cluster was founded without it",
                    token.id
                );
                continue;
            }
            put(token, options.token_hours).await?;
            store.write(&key, &true).await?;
        }
        return Ok(
            "machines join with their prepared tokens, and later with one from `trireme token create`"
                .to_owned(),
        );
    }
    // The first `init` may have failed before it printed its tokens, so a repeated one makes new ones. With a
    // cluster file, `init` may run at each boot, and would pile up tokens that nobody has asked for.
    if options.no_tokens
        || options.machine.cluster_file()?.is_some() && !tokens::list(client).await?.is_empty()
    {
        return Ok(LATER.to_owned());
    }
    let hash = authority_hash(&pki.ca()?)?;
    let for_servers = Token::new(&env.random, hash.clone(), true);
    let for_nodes = Token::new(&env.random, hash, false);
    tokio::try_join!(put(&for_servers, SERVER_HOURS), put(&for_nodes, NODE_HOURS))?;
    let shared = server.shared_endpoints().into_iter().next();
    let address = shared.unwrap_or_else(|| server.address.to_string());
    Ok(format!(
        "nodes join within {NODE_HOURS} hours by\n  trireme join {address} --token {}\n\
         servers within {SERVER_HOURS} hour by\n  trireme join {address} --server --token {}\n\
         and later with a token from `trireme token create`",
        for_nodes.text(),
        for_servers.text()
    ))
}

/// What to tell the user if no token is shown.
pub const LATER: &str = "machines join with a token from `trireme token create`";
