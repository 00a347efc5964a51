//! Administrator access to a cluster: a local cluster, this machine's cluster, or any cluster
//! with a kubeconfig.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kubeclient::Credentials;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use support::Env;
use trireme_config::flags::{Keys, Server};
use trireme_config::kubeconfig::{Destination, Source};
use trireme_config::machine::admin_conf;
use trireme_config::members::{self, Members};
use trireme_config::pki::Pki;
use trireme_config::saved::saved_server;
use trireme_config::simulated_nodes::real_nodes;
use trireme_config::{api, kubeconfig};

pub struct Access {
    pub env: Env,
    pub client: kube::Client,
    /// `host:port` to which `client` connects.
    server: String,
    ca_pem: String,
    credentials: Credentials,
    /// A server's PKI directory, if there is one on this machine.
    pub keys: Option<PathBuf>,
    /// `host:port` of the known store members. Empty for an external store.
    pub stores: Vec<String>,
}

impl Access {
    /// Creates access with the administrator's certificate in `keys`.
    /// If that directory has no server configuration, the store is taken to have a single member at `store`.
    pub fn by_keys(keys: &Path, api_server: String, store: Ipv4Addr) -> anyhow::Result<Self> {
        let entry = kubeconfig::Access::as_admin(api_server, &Pki::new(keys))?;
        Ok(Self {
            stores: stores(keys)?.unwrap_or_else(|| vec![format!("{store}:{}", members::CLIENT_PORT)]),
            keys: Some(keys.to_owned()),
            ..Self::remote(&entry)?
        })
    }

    /// Creates access from a kubeconfig. If it is in a server's PKI directory, that server's keys
    /// are used too.
    pub fn by_kubeconfig(file: &Path) -> anyhow::Result<Self> {
        Self::from_source(&Source::from_file(file))
    }

    /// Like [`Self::by_kubeconfig`], for any context. A server's keys aren't used for another cluster.
    pub fn from_source(source: &Source) -> anyhow::Result<Self> {
        let selection = source.select()?;
        let remote = Self::remote(&selection.access)?;
        let is_own = |pki: &&Path| {
            *source == Source::from_file(&admin_conf(pki)) || is_of_machine(&selection.destination(), pki)
        };
        let Some(directory) = source.file.as_deref().and_then(Path::parent).filter(is_own) else {
            return Ok(remote);
        };
        Ok(Self {
            stores: stores(directory)?.unwrap_or_default(),
            keys: directory
                .join("server.yaml")
                .exists()
                .then(|| directory.to_owned()),
            ..remote
        })
    }

    /// Creates access that uses only the API, not the store.
    pub fn remote(entry: &kubeconfig::Access) -> anyhow::Result<Self> {
        let env = Env::production();
        let credentials = entry.credentials.clone();
        Ok(Self {
            client: api::client(
                &env,
                std::slice::from_ref(&entry.server),
                &entry.ca_pem,
                credentials.clone(),
            )?,
            env,
            server: entry.server.clone(),
            ca_pem: entry.ca_pem.clone(),
            credentials,
            stores: Vec::new(),
            keys: None,
        })
    }

    /// Returns the configuration of the server whose keys are used, if there is one.
    pub fn own_server(&self) -> anyhow::Result<Option<Server>> {
        self.keys.as_deref().map_or(Ok(None), saved_server)
    }

    /// Like [`Self::own_server`], with the path at which this process finds the keys.
    /// The host of a local cluster sees them at another path than the server does.
    pub(crate) fn server_from_here(&self) -> anyhow::Result<Option<Server>> {
        let found = self.own_server()?.zip(self.keys.clone());
        Ok(found.map(|(server, pki)| Server {
            keys: Keys { pki },
            ..server
        }))
    }

    /// Returns a client for a single API server or node agent.
    pub fn client_of(&self, server: &str) -> anyhow::Result<kube::Client> {
        api::client(
            &self.env,
            &[server.to_owned()],
            &self.ca_pem,
            self.credentials.clone(),
        )
    }

    /// Returns a client for store membership, or `None` if the store is external or its keys
    /// aren't on this machine.
    pub fn members(&self) -> anyhow::Result<Option<Members>> {
        match &self.keys {
            Some(keys) if !self.stores.is_empty() => {
                Members::new(&self.env, &Pki::new(keys), self.stores.clone()).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Lists the nodes that aren't simulated.
    pub async fn real_nodes(&self) -> anyhow::Result<Vec<Node>> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let real = real_nodes();
        Ok(api::with_retries(|| nodes.list(&real)).await?.items)
    }

    /// Returns `host:port` of every API server in the `kubernetes` EndpointSlice.
    pub async fn api_servers(&self) -> anyhow::Result<Vec<String>> {
        let slices: Api<EndpointSlice> = Api::namespaced(self.client.clone(), "default");
        let is_loopback = self
            .server
            .parse()
            .is_ok_and(|server: SocketAddr| server.ip().is_loopback());
        let slice = match api::bounded(slices.get("kubernetes")).await {
            // A server doesn't publish a loopback address.
            Err(error) if is_loopback && api::is_status(&error, 404) => return Ok(vec![self.server.clone()]),
            slice => slice?,
        };
        let port = slice.ports.into_iter().flatten().find_map(|port| port.port);
        let port = port.unwrap_or(i32::from(trireme_config::configuration::API_PORT));
        let endpoints = slice.endpoints.into_iter().flatten();
        Ok(endpoints
            .flat_map(|endpoint| endpoint.addresses)
            .map(|address| format!("{address}:{port}"))
            .collect())
    }
}

/// Whether a context is known to lead to the cluster of the machine whose keys are in `pki`.
/// A restored cluster may have the CA of its original, so a server compares the address too.
pub fn is_of_machine(destination: &Destination, pki: &Path) -> bool {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let knows_address = || {
        let Some(server) = saved_server(pki)? else {
            return anyhow::Ok(true);
        };
        let mut hosts = server.endpoints.clone();
        hosts.push(server.address.to_string());
        hosts.extend(server.virtual_ip.virtual_ip.map(|address| address.to_string()));
        let others = stores(pki)?.unwrap_or_default().into_iter();
        let own = kubeconfig::read(&admin_conf(pki)).map(|own| own.server);
        hosts.extend(others.chain(own).filter_map(|address| host(&address)));
        Ok(host(&destination.server).is_some_and(|host| hosts.contains(&host)))
    };
    Pki::new(pki).ca().is_ok_and(|ca| destination.trusts(&ca)) && knows_address().unwrap_or(false)
}

/// Returns the store endpoints known to the server whose PKI directory is `keys`.
/// The list is empty for a third-party store. Returns `None` if the directory has no server configuration.
fn stores(keys: &Path) -> anyhow::Result<Option<Vec<String>>> {
    let Some(server) = saved_server(keys)? else {
        return Ok(None);
    };
    if !server.external.is_ours() {
        return Ok(Some(Vec::new()));
    }
    Ok(Some(server.store_endpoints(&members::known(keys)?)))
}

/// Returns a client for the current context of a kubeconfig.
pub fn client_of(env: &Env, file: &Path) -> anyhow::Result<kube::Client> {
    let access = kubeconfig::read(file)?;
    api::client(env, &[access.server], &access.ca_pem, access.credentials)
}
