//! `trireme keys revoke | revoked | unrevoke`: changes the list of revoked certificates, which
//! every API server follows.
//!
//! The commands change the store without the API. So they work with a revoked `admin.conf`.

mod dating;
mod effect;
mod machines;
mod own;
mod stored;

pub use machines::{is_running, remove, revoke_node, wait_for_readiness};
pub use own::keep_valid;

use crate::cli::Output;
use crate::cli::revocation::{Command, Revoke, Selection};
use crate::{cluster_record, records};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::{ClientCertificate, Revocation, RevocationList, Revoked};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use serde_json::json;
use std::path::Path;
use support::Env;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::kubeconfig;
use trireme_config::machine::{Part, config};
use trireme_config::pki::{Pki, is_issued_by};
use trireme_config::saved::server_of;
use trireme_config::store::StoreClient;
use trireme_host::files;
use trireme_host::output::print_json;

const NODE_PREFIX: &str = "system:node:";

/// Runs the subcommand on the server whose keys are in `pki`.
pub async fn run(command: &Command, pki: &Path) -> anyhow::Result<()> {
    match command {
        Command::Revoke(options) => {
            revoke(options, pki).await?;
            cluster_record::refresh(pki).await;
            Ok(())
        }
        Command::Revoked { output, .. } => show(&stored::read(&open(pki)?.1).await?.0, *output),
        Command::Unrevoke { selection, all, .. } => {
            let (_, store) = open(pki)?;
            if *all {
                store
                    .write(RevocationList::KEY, &RevocationList::default())
                    .await?;
                println!("no certificate is revoked any more");
            } else {
                unrevoke(&store, selection).await?;
            }
            cluster_record::refresh(pki).await;
            Ok(())
        }
    }
}

/// Returns this machine's server, and a client of its store.
fn open(pki: &Path) -> anyhow::Result<(Server, StoreClient)> {
    let file = config(pki, Part::Server);
    let text = files::read(&file)
        .context("run this command as root on a server, or name a local cluster with -p")?;
    let server = server_of(&text).with_context(|| format!("in {}", file.display()))?;
    ensure!(
        !server.store_only,
        "this machine is only a store member; run this command on a server"
    );
    let store = StoreClient::new(&Env::production(), &server)?;
    Ok((server, store))
}

async fn revoke(options: &Revoke, pki: &Path) -> anyhow::Result<()> {
    let (server, store) = open(pki)?;
    let pki = Pki::new(&server.keys.pki);
    let (revoked, certificate) = options.selection.read()?;
    if let Some((certificate, text)) = &certificate {
        let authority = pki.ca()?;
        ensure!(
            certificate.serial != own::parse(&authority)?.serial,
            "this is the cluster's authority; `trireme keys rotate` replaces it"
        );
        if !is_issued_by(text, &authority)? {
            eprintln!("warning: the cluster's authority isn't the issuer of this certificate");
        }
    }
    let user = match &revoked {
        Revoked::User(name) => Some(name.as_str()),
        Revoked::Serial(_) => certificate
            .as_ref()
            .map(|(certificate, _)| certificate.user.as_str()),
    };
    own::check(&pki, &revoked, user)?;
    if let Some(node) = user.and_then(|user| user.strip_prefix(NODE_PREFIX)) {
        ensure!(
            !is_server(&store, node).await?,
            "{node} is a server of the cluster; `trireme remove --server {node}` removes it and revokes its node's certificate"
        );
    }
    let mut issued = Vec::new();
    if let Revoked::User(user) = &revoked {
        issued = dating::issued_in_cluster(&api::for_server(&Env::production(), &server)?, user).await;
        issued.extend(dating::issued_on_servers(&pki, user)?);
    }
    let reason = options.reason.as_deref().unwrap_or_default();
    let list = stored::add(&store, &revoked, reason, &issued).await?;
    if let Revoked::User(name) = &revoked
        && let Some(remedy) = effect::remedy_for_tokens(name)
    {
        bail!(
            "{name} still has access: certificates with this name are revoked, but it uses tokens. {remedy}"
        );
    }
    println!("revoked: {}", describe(&revoked));
    if own::replace_revoked(&server, &list)? {
        println!("this server has a new admin.conf");
        return Ok(());
    }
    let Revoked::User(user) = &revoked else {
        if certificate.is_none() {
            eprintln!("the cluster keeps no list of serial numbers; check that the certificate now gets 401");
        }
        return Ok(());
    };
    if let Some(name) = user.strip_prefix(NODE_PREFIX) {
        let nodes = Api::<Node>::all(api::for_server(&Env::production(), &server)?);
        if let Ok(None) = api::bounded(nodes.get_metadata_opt(name)).await {
            eprintln!(
                "warning: the cluster has no node {name}; check the name, unless you have deleted that node"
            );
        }
    } else {
        match effect::mentions(api::for_server(&Env::production(), &server)?).await {
            Ok(mentions) => eprintln!("{}", effect::describe(user, &mentions)),
            Err(error) => {
                eprintln!("warning: failed to check that the cluster knows the user {user}: {error:#}")
            }
        }
    }
    Ok(())
}

async fn unrevoke(store: &StoreClient, selection: &Selection) -> anyhow::Result<()> {
    let (revoked, certificate) = selection.read()?;
    let mut was_listed = false;
    let list = stored::change(store, |list| was_listed |= list.remove(&revoked)).await?;
    if let Some((certificate, _)) = certificate.filter(|(certificate, _)| list.revokes(certificate)) {
        bail!(
            "the certificate stays revoked, because all certificates of its user are; see `trireme keys unrevoke --user {}`",
            certificate.user
        );
    }
    if was_listed {
        println!("taken back: {}", describe(&revoked))
    } else {
        println!("nothing was changed, because the list has no such revocation")
    }
    Ok(())
}

async fn is_server(store: &StoreClient, name: &str) -> anyhow::Result<bool> {
    Ok(records::all(store)
        .await?
        .iter()
        .any(|machine| machine.name == name))
}

impl Selection {
    /// Returns what the flags select, and for a file also its certificate with the text in PEM.
    fn read(&self) -> anyhow::Result<(Revoked, Option<(ClientCertificate, String)>)> {
        if let Some(file) = &self.certificate {
            let text = certificate_in(file)?;
            let certificate = own::parse(&text).with_context(|| format!("in {}", file.display()))?;
            return Ok((
                Revoked::Serial(certificate.serial.clone()),
                Some((certificate, text)),
            ));
        }
        let node = self.node.as_ref().map(|name| format!("{NODE_PREFIX}{name}"));
        let user = self.user.clone().or(node).map(Revoked::User);
        let revoked = user.or(self.serial.clone().map(Revoked::Serial));
        Ok((
            revoked.context("give --certificate, --serial, --user or --node")?,
            None,
        ))
    }
}

/// Returns the first certificate of a file in PEM, or the client certificate of a kubeconfig's
/// current context.
fn certificate_in(file: &Path) -> anyhow::Result<String> {
    let text = files::read(file)?;
    if let Some(start) = text.find("-----BEGIN CERTIFICATE-----") {
        return Ok(text[start..].to_owned());
    }
    let access = kubeconfig::read(file).with_context(|| {
        format!(
            "{} is neither a certificate in PEM nor a usable kubeconfig",
            file.display()
        )
    })?;
    match access.credentials {
        kubeclient::Credentials::Certificate(identity) => Ok(identity.cert_pem),
        kubeclient::Credentials::Files(identity) => files::read(&identity.cert),
        _ => bail!(
            "the current context of {} has no client certificate",
            file.display()
        ),
    }
}

fn describe(revoked: &Revoked) -> String {
    match revoked {
        Revoked::Serial(serial) => format!("the certificate with the serial number {serial}"),
        Revoked::User(name) => format!("all certificates that {name} has got so far"),
    }
}

fn show(list: &RevocationList, output: Output) -> anyhow::Result<()> {
    let rows = list.iter().map(|(revoked, revocation)| match revoked {
        Revoked::Serial(serial) => ("serial", serial, revocation),
        Revoked::User(name) => ("user", name, revocation),
    });
    if output == Output::Json {
        let entries = rows.map(|(kind, name, Revocation { time, reason })| {
            json!({"kind": kind, "name": name, "time": time, "reason": reason})
        });
        return print_json(&entries.into_iter().collect::<Vec<_>>());
    }
    println!("{:<7} {:<41} {:<21} REASON", "KIND", "NAME", "REVOKED");
    for (kind, name, Revocation { time, reason }) in rows {
        let time = time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let line = format!("{kind:<7} {name:<41} {time:<21} {reason}");
        println!("{}", trireme_host::output::printable(&line));
    }
    Ok(())
}
