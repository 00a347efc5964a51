//! Lists and removes servers and store members.

use crate::access::{Access, client_of};
use crate::cli::Output;
use crate::cli::revocation::Remove;
use crate::overview::{self, Overview};
use crate::revocation::{self, is_running, revoke_node, wait_for_readiness};
use crate::setup::CONTROL_PLANE;
use crate::turn::{Purpose, Turn, health};
use crate::{records, topology};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::store_health::{Machine, Quorum, host};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use proto::etcdserverpb::Member;
use serde_json::json;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_config::api;
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, admin_conf};
use trireme_config::members::{DEDICATED, Members};
use trireme_config::saved::saved_server;
use trireme_config::store::StoreClient;
use trireme_host::output::print_json;
use trireme_roles::server_label::SERVER_LABEL;

/// Connect timeout for checking that a server to be removed is really down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a machine that has neither a store member nor a record isn't removed.
#[derive(Debug, thiserror::Error)]
enum NotRemovable {
    #[error("no server `{0}`; `trireme server list` lists them")]
    Unknown(String),
    #[error("{0} is a worker; `trireme remove {0}` removes it")]
    Worker(String),
    #[error("the node {0} is still running; run `trireme leave --force` on it first")]
    Running(String),
}

/// Returns a store membership client with this server's configuration. It tries the local member first.
///
/// # Errors
/// Fails if the cluster uses a third-party store, or the keys can't be read.
pub fn store(env: &Env, server: &Server) -> anyhow::Result<Members> {
    if !server.external.is_ours() {
        bail!(
            "the cluster's store is external ({}): use its own tools",
            server.external.urls.join(", ")
        );
    }
    server.store_members(env)
}

/// Lists the servers and store members of this machine's cluster.
pub async fn list(directories: &Directories, output: Output) -> anyhow::Result<()> {
    let mut server = directories.server()?;
    // A local cluster's machine sees its keys under another path.
    server.keys.pki.clone_from(&directories.pki);
    let overview = health::control_plane(&Env::production(), &server).await?;
    if server.external.is_ours() {
        return show(&overview, output);
    }
    if output == Output::Json {
        return print_json(&json!({"servers": overview.servers, "external_store": server.external.urls}));
    }
    println!("API SERVER");
    for api in &overview.servers {
        let state = if api.healthy { "serving" } else { "down" };
        println!(
            "{:<16} {:<24} {state}",
            host(&api.name),
            api.machine.as_deref().unwrap_or("-")
        );
    }
    println!(
        "the cluster has an external store: {}",
        server.external.urls.join(", ")
    );
    Ok(())
}

/// Lists the servers and store members of a cluster that has our own store.
pub async fn list_of(access: &Access, output: Output) -> anyhow::Result<()> {
    show(&Overview::for_control_plane(access).await.0, output)
}

fn show(overview: &Overview, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Text => table(overview).iter().for_each(|line| println!("{line}")),
        Output::Json => print_json(
            &json!({"servers": overview.servers, "store": overview.store, "quorum": overview.quorum}),
        )?,
    }
    ensure!(
        overview.quorum != Quorum::Lost && overview.store.iter().any(|member| member.healthy),
        "the store has no quorum, or can't be reached; `trireme status` shows more"
    );
    Ok(())
}

/// Formats a table with one row for each member, then one for each server without a member.
fn table(overview: &Overview) -> Vec<String> {
    let line = |[name, address, store, api, lag, rest]: [&str; 6]| {
        let name = if name.is_empty() { "-" } else { name };
        format!("{name:<24} {address:<16} {store:<10} {api:<10} {lag:>8} {rest}")
    };
    let state = |api: &overview::Part| if api.healthy { "serving" } else { "down" };
    let mut lines = vec![line(["NAME", "ADDRESS", "STORE", "API", "LAG", "VERSION"])];
    for member in &overview.store {
        let address = host(&member.endpoint);
        let role = match (member.healthy, member.leads, member.learner) {
            (false, ..) => "down",
            (_, true, _) => "leader",
            (.., true) => "learner",
            _ => "voter",
        };
        let api = match overview.servers.iter().find(|api| host(&api.name) == address) {
            Some(api) => state(api),
            None if member.name.starts_with(DEDICATED) => "-",
            None => "unknown",
        };
        let lag = member
            .lag
            .map_or_else(|| "unknown".to_owned(), |lag| lag.to_string());
        let rest = member.message.as_ref().or(member.release.as_ref());
        lines.push(line([
            &member.name,
            address,
            role,
            api,
            &lag,
            rest.map_or("unknown", |rest| rest),
        ]));
    }
    for api in &overview.servers {
        let address = host(&api.name);
        if overview
            .store
            .iter()
            .all(|member| host(&member.endpoint) != address)
        {
            let name = api.machine.as_deref().unwrap_or_default();
            let rest = api.message.as_ref().or(api.release.as_ref());
            lines.push(line([
                name,
                address,
                "-",
                state(api),
                "-",
                rest.map_or("unknown", |rest| rest),
            ]));
        }
    }
    lines
}

/// Returns the host of a member's first peer URL.
pub fn address(member: &Member) -> &str {
    member.peer_ur_ls.first().map_or("", |url| host(url))
}

/// Runs `trireme remove`, for a machine of any role.
pub async fn remove_machine(options: &Remove) -> anyhow::Result<()> {
    let env = Env::production();
    let name = &options.name;
    let server = saved_server(&options.pki)?.context("run this command as root on a server")?;
    let members = if server.external.is_ours() {
        store(&env, &server)?.list().await?
    } else {
        Vec::new()
    };
    let machines = records::all(&StoreClient::new(&env, &server)?).await?;
    let admin = admin_conf(&options.pki);
    // A dedicated store member has no access to the API.
    let node = if server.store_only {
        None
    } else {
        let nodes = kube::Api::<Node>::all(client_of(&env, &admin)?);
        api::with_retries(|| nodes.get_opt(name)).await?
    };
    let find = |name: &str| server_endpoints(name, &members, &machines);
    let dedicated = find(&format!("{DEDICATED}{name}")).filter(|_| node.is_none());
    let Some(mut endpoints) = find(name).or(dedicated) else {
        return revocation::remove(options).await;
    };
    // A script that cleans up silent nodes must not remove a server that is only cut off.
    ensure!(
        options.server,
        "{name} is a server; if it is lost for good, add --server"
    );
    // The machine isn't lost while its agent runs. Its Node would still look ready just after a power cut.
    let hosts = endpoints.iter().map(|endpoint| host(endpoint));
    let hosts = hosts.chain(node.as_ref().and_then(api::internal_address));
    let agents: Vec<_> = hosts.map(|host| format!("{host}:{AGENT_PORT}")).collect();
    endpoints.extend(agents);
    endpoints.dedup();
    for endpoint in endpoints {
        ensure!(
            options.force || !is_listening(&env, &endpoint).await,
            "{name} is a server and still running at {endpoint}; run `trireme leave` on it, or turn it off"
        );
    }
    remove(name, &server, &admin).await
}

/// Returns where the server with this name or address listens while it runs, or `None` if there is no such server.
fn server_endpoints(name: &str, members: &[Member], machines: &[Machine]) -> Option<Vec<String>> {
    let members = members
        .iter()
        .filter(|member| member.name == name || address(member) == name);
    let machines = machines
        .iter()
        .filter(|machine| machine.name == name || machine.address == name);
    let peers = members.map(|member| Some(member.peer_ur_ls.first()?.split_once("://")?.1.to_owned()));
    let found: Vec<_> = peers.chain(machines.map(|machine| machine.api.clone())).collect();
    (!found.is_empty()).then(|| found.into_iter().flatten().collect())
}

async fn is_listening(env: &Env, endpoint: &str) -> bool {
    matches!(
        timeout(CONNECT_TIMEOUT, env.net.connect(endpoint)).await,
        Ok(Ok(_))
    )
}

/// Removes a server. `server` and the kubeconfig `admin` are those of this machine.
pub(crate) async fn remove(name: &str, server: &Server, admin: &Path) -> anyhow::Result<()> {
    let env = Env::production();
    let notes = StoreClient::new(&env, server)?;
    let dedicated = format!("{DEDICATED}{name}");
    let is_meant = |own: &str, address: &str| own == name || own == dedicated || address == name;
    let store = server
        .external
        .is_ours()
        .then(|| store(&env, server))
        .transpose()?;
    let members = match &store {
        Some(store) => store.list().await?,
        None => Vec::new(),
    };
    let mut meant = members
        .iter()
        .filter(|member| is_meant(&member.name, address(member)));
    let member = meant.next();
    ensure!(
        meant.next().is_none(),
        "several servers are called `{name}`; name one by its address"
    );
    let mut machines = records::all(&notes).await?;
    machines.retain(|machine| match member {
        // A record has an IP address, but `--member` also takes host names.
        Some(member) if address(member).parse::<IpAddr>().is_err() => machine.name == member.name,
        Some(member) => machine.address == address(member),
        None => is_meant(&machine.name, &machine.address),
    });
    let name = match (member, &machines[..]) {
        (Some(member), _) if !member.name.is_empty() => &member.name,
        (_, [machine]) => &machine.name,
        (Some(_), _) => name,
        // A dedicated store member has no access to the API.
        (None, []) if server.store_only => return Err(NotRemovable::Unknown(name.to_owned()).into()),
        (None, []) => {
            let nodes = kube::Api::<Node>::all(client_of(&env, admin)?);
            let node = wait_for_readiness(async || api::bounded(nodes.get_opt(name)).await).await?;
            check_former_server(name, node.as_ref())?;
            name
        }
        (None, _) => bail!("several servers are called `{name}`; name one by its address"),
    };
    // A cluster that has no topology yet gets one that still counts this machine. A damaged one must not
    // keep a lost server in the cluster.
    let wanted = topology::Record::read(&env, server).await.ok();
    let has_node = owns_node(name, &machines, &records::current(&notes).await?);
    if let (Some(store), Some(member)) = (&store, member) {
        ensure!(members.len() > 1, "{name} has the only copy of the data");
        store.remove(member.id).await?;
        println!("{name} has left the store");
    } else if let Some(api) = machines.iter().find_map(|machine| machine.api.as_ref()) {
        // Check that the API server is down: unlike a store member, an API server doesn't notice
        // that it was removed.
        ensure!(
            !is_listening(&env, api).await,
            "{name} is still running; run `trireme leave` on it"
        );
    }
    if has_node {
        let client = client_of(&env, admin)?;
        revoke_node(&notes, &client, name).await.with_context(|| {
            format!("failed to revoke the node's certificate; run `trireme remove --server {name}`")
        })?;
        api::delete_node(&client, name)
            .await
            .context("failed to remove the server's Node object")?;
        println!("node {name} is removed");
        crate::stranded_claims::report(&client, name).await;
    }
    // A move of the store would otherwise wait until the turn of a server that died in its step has expired.
    let lost = Server {
        name: name.to_owned(),
        ..server.clone()
    };
    if wanted
        .as_ref()
        .is_some_and(|wanted| wanted.topology.moving.is_some())
    {
        Turn::among_servers(&env, &lost, Purpose::StoreMove)
            .release()
            .await?;
    }
    // The record goes last, because a repeated command finds the server only through it.
    for machine in &machines {
        records::remove(&notes, &machine.address).await?;
    }
    if member.is_none() {
        println!("{name} is no longer a server of the cluster");
    }
    if let Some(wanted) = wanted {
        println!(
            "the cluster's size stays {}: join a replacement, or run `trireme store shrink`",
            wanted.topology.size
        );
    }
    println!(
        "{name} may still have the keys of the cluster's authorities: unless you erase its disk, replace them with \
         `trireme keys rotate`"
    );
    Ok(())
}

/// Checks that `node` is that of a server that is gone. A restore leaves nothing else of the former servers.
fn check_former_server(name: &str, node: Option<&Node>) -> Result<(), NotRemovable> {
    let node = node.ok_or_else(|| NotRemovable::Unknown(name.to_owned()))?;
    let labels = node.labels();
    if !labels.contains_key(SERVER_LABEL) && !labels.contains_key(CONTROL_PLANE) {
        return Err(NotRemovable::Worker(name.to_owned()));
    }
    if is_running(node) {
        return Err(NotRemovable::Running(name.to_owned()));
    }
    Ok(())
}

/// Whether the Node `name` belongs to the server with the records `own`, and not to a successor.
fn owns_node(name: &str, own: &[Machine], current: &[Machine]) -> bool {
    let has_same_name =
        |other: &Machine| other.name == name && own.iter().all(|own| own.address != other.address);
    !name.starts_with(DEDICATED) && !current.iter().any(has_same_name)
}

#[cfg(test)]
mod tests {
    use super::{CONTROL_PLANE, Machine, Node, NotRemovable, SERVER_LABEL, check_former_server, owns_node};
    use serde_json::json;

    #[test]
    fn a_server_is_known_by_its_member_or_its_record_and_a_worker_by_neither() {
        let members = [super::Member {
            name: "store/w".to_owned(),
            peer_ur_ls: vec!["https://192.0.2.1:2380".to_owned()],
            ..Default::default()
        }];
        let machines = [Machine {
            name: "m".to_owned(),
            api: Some("192.0.2.2:6443".to_owned()),
            ..Machine::default()
        }];
        for (name, expected) in [
            ("store/w", Some("192.0.2.1:2380")),
            ("192.0.2.1", Some("192.0.2.1:2380")),
            ("m", Some("192.0.2.2:6443")),
            ("w", None),
        ] {
            let endpoints = super::server_endpoints(name, &members, &machines);
            assert_eq!(endpoints.map(|all| all.concat()).as_deref(), expected);
        }
    }

    #[test]
    fn without_a_record_only_the_silent_node_of_a_server_is_removed() {
        let check = |label: &str, status: &str| {
            let node = json!({"metadata": {"labels": {label: ""}},
                "status": {"conditions": [{"type": "Ready", "status": status}]}});
            let node: Node = serde_json::from_value(node).unwrap();
            check_former_server("a", Some(&node))
        };
        check(SERVER_LABEL, "Unknown").unwrap();
        check(CONTROL_PLANE, "Unknown").unwrap();
        for status in ["True", "False"] {
            std::assert_matches!(check(SERVER_LABEL, status), Err(NotRemovable::Running(_)));
        }
        std::assert_matches!(check("other", "Unknown"), Err(NotRemovable::Worker(_)));
        std::assert_matches!(check_former_server("a", None), Err(NotRemovable::Unknown(_)));
    }

    #[test]
    fn a_removed_server_leaves_the_node_to_the_server_that_has_taken_its_name() {
        let all =
            [("a", "192.0.2.1"), ("b", "192.0.2.2"), ("a", "192.0.2.3")].map(|(name, address)| Machine {
                name: name.to_owned(),
                address: address.to_owned(),
                ..Machine::default()
            });
        assert!(owns_node("a", &all[..1], &all[..2]));
        assert!(!owns_node("a", &all[..1], &all));
    }
}
