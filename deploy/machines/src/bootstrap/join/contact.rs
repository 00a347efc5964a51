//! A joining machine's first contact with its cluster, which may not exist yet.

use crate::cli::Join;
use crate::discovery::{self, UnverifiedServer};
use crate::permissions::{self, Settings};
use crate::token::{Token, prepared};
use crate::tokens::{self, TokenRole};
use anyhow::ensure;
use kubeclient::Credentials;
use std::time::Duration;
use support::Env;
use trireme_config::api;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_host::ip;
use trireme_host::steps::{Steps, until};

/// How long a machine with a cluster file waits for the first server.
const FIRST_SERVER_TIMEOUT: Duration = Duration::from_secs(3600);

/// A verified server, and what it has said.
pub struct Contact {
    /// `host:port` for which the server's certificate is valid.
    pub address: String,
    pub ca_pem: String,
    pub client: kube::Client,
    pub settings: Settings,
    /// The names in its certificate that prove the CA to the holders of prepared tokens.
    pub proofs: Vec<String>,
}

impl Contact {
    pub async fn with(env: &Env, server: &str, token: &Token) -> anyhow::Result<Self> {
        let unverified = UnverifiedServer::at(server).await?;
        let ca_pem = unverified.authority_for(token)?;
        let address = unverified.verify(&ca_pem)?;
        let credentials = Credentials::Token(token.bootstrap());
        let client = api::client(env, std::slice::from_ref(&address), &ca_pem, credentials)?;
        Ok(Self {
            settings: permissions::settings(&client).await?,
            proofs: unverified
                .names()
                .into_iter()
                .filter(|name| prepared::is_proof(name))
                .collect(),
            address,
            ca_pem,
            client,
        })
    }
}

/// Returns `host:port` of the server to join through.
/// With `--wait` or a cluster file, that is the first one that accepts the token.
pub async fn find(env: &Env, options: &Join, token: &Token, right: TokenRole) -> anyhow::Result<String> {
    let file = options.machine.cluster_file()?;
    let servers = candidates(options, file.as_ref())?;
    let Some(time_limit) = options.wait.or(file.map(|_| FIRST_SERVER_TIMEOUT)) else {
        return Ok(servers[0].clone());
    };
    let attempt = async |server: &str| {
        if options.machine.address.is_none() {
            ip::towards(server)?;
        }
        let contact = Contact::with(env, server, token).await?;
        // A token exists a moment before the keys that belong to it.
        if right != TokenRole::Node && token.key.is_some() {
            tokens::fetch(&contact.client, token, right).await?;
        }
        anyhow::Ok(())
    };
    let finding = until(time_limit, async || {
        let mut reasons = Vec::new();
        for server in &servers {
            match attempt(server).await {
                Ok(()) => return Ok(server.clone()),
                Err(error) => reasons.push(format!("{error:#}")),
            }
        }
        anyhow::bail!("{}", reasons.join("; "))
    });
    let steps = Steps::begin(&format!("looking for the cluster at {}:", servers.join(", ")));
    steps
        .step("waiting for a server to accept the token", finding)
        .await
}

fn candidates(options: &Join, file: Option<&ClusterFile>) -> anyhow::Result<Vec<String>> {
    let servers = match (&options.server, file) {
        (Some(server), _) => vec![server.clone()],
        (None, Some(file)) => file.contacts(&options.machine.checked_name()?),
        (None, None) => Vec::new(),
    };
    ensure!(
        !servers.is_empty(),
        "name a server of the cluster: `trireme join ADDRESS`. The first server of a new cluster runs `trireme init`"
    );
    Ok(servers
        .iter()
        .map(|server| discovery::with_port(server))
        .collect())
}
