//! Derives the flags and addresses of a server's components from the flags of the server.

use super::API_PORT;
use crate::flags::{
    ApiClient, ApiServer, ConfigFile, Controllers, ExternalStore, Scheduler, Server, StoreState, UNNAMED,
};
use crate::machine::check_name;
use crate::members::{self, CLIENT_PORT, KnownMember, PEER_PORT};
use crate::pki::{Holder, Names, SERVER_HOLDERS, STORE_HOLDERS};
use anyhow::{Context as _, bail};
use std::net::{IpAddr, SocketAddr};

impl Server {
    /// Builds the flags for this server's store member.
    /// `known` is the member list that this machine saved last.
    pub(super) fn store_flags(&self, known: &[KnownMember]) -> anyhow::Result<Vec<String>> {
        let client = self.client_url();
        let peer = self.peer_url();
        let flag = |name: &str, value: &str| format!("--{name}={value}");
        let mut flags = vec![
            flag("pki", &self.keys.pki.to_string_lossy()),
            flag("name", &self.name),
            flag("data-dir", &self.data.to_string_lossy()),
            flag("listen-client-urls", &client),
            flag("advertise-client-urls", &client),
            flag("listen-peer-urls", &peer),
            flag("initial-advertise-peer-urls", &peer),
            flag("initial-cluster", &self.initial_cluster(known)?),
        ];
        if self.store_state == StoreState::Existing {
            flags.push(flag("initial-cluster-state", "existing"));
        }
        if self.protection.hardened {
            flags.push(flag("tls-min-version", "TLS1.3"));
        }
        flags.extend(self.timers.flags());
        Ok(flags)
    }

    /// Returns the client URL of this server's store member.
    pub fn client_url(&self) -> String {
        format!("https://{}", SocketAddr::new(self.address, CLIENT_PORT))
    }

    /// Returns the peer URL of this server's store member.
    pub fn peer_url(&self) -> String {
        format!("https://{}", SocketAddr::new(self.address, PEER_PORT))
    }

    fn initial_cluster(&self, known: &[KnownMember]) -> anyhow::Result<String> {
        let own = self.peer_url();
        let mut members = vec![format!("{}={own}", self.name)];
        if self.store_state == StoreState::New {
            members = self
                .all_members()?
                .iter()
                .map(|(name, address)| format!("{name}=https://{address}:{PEER_PORT}"))
                .collect();
        }
        // The member names only have to be unique, so they are made up.
        for (number, member) in known.iter().enumerate() {
            if !member.peer_urls.contains(&own) {
                let urls = member.peer_urls.iter().map(|url| format!("known-{number}={url}"));
                members.extend(urls);
            }
        }
        Ok(members.join(","))
    }

    /// Returns `host:port` of each store member. The in-process member comes first, so that losing another
    /// machine doesn't affect this server.
    pub fn store_endpoints(&self, known: &[KnownMember]) -> Vec<String> {
        let mut stores = self.external.endpoints();
        if stores.is_empty() {
            stores.push(format!("{}:{CLIENT_PORT}", self.address));
        }
        let named = self.members.iter().filter_map(|member| member.split_once('='));
        let named = named.map(|(_, address)| format!("{address}:{CLIENT_PORT}"));
        let known = known
            .iter()
            .filter(|_| self.external.is_ours())
            .filter_map(KnownMember::endpoint);
        for store in named.chain(known) {
            if !stores.contains(&store) {
                stores.push(store);
            }
        }
        stores
    }

    /// Returns the store endpoints to publish for joining machines.
    /// The list is empty if the cluster doesn't manage its store.
    pub fn own_store(&self) -> anyhow::Result<Vec<String>> {
        if !self.external.is_ours() {
            return Ok(Vec::new());
        }
        Ok(self.store_endpoints(&members::known(&self.keys.pki)?))
    }

    pub fn apiserver(&self, known: &[KnownMember]) -> anyhow::Result<ApiServer> {
        let external = &self.external;
        let stores = self.store_endpoints(known);
        Ok(ApiServer {
            file: ConfigFile::default(),
            keys: self.keys.clone(),
            listen: self.listen.clone(),
            address: self.address,
            stores,
            plain_store: external.is_plain(),
            store_ca: external.store_ca.clone(),
            store_cert: external.store_cert.clone(),
            store_key: external.store_key.clone(),
            network: self.network.clone(),
            tolerations: self.tolerations.clone(),
            api: self.api.with_history_below(&self.data),
            protection: self.protection.clone(),
        })
    }

    /// Returns the client flags that connect the scheduler and the controllers to the API server
    /// in this process.
    pub fn api_client(&self) -> ApiClient {
        ApiClient {
            file: ConfigFile::default(),
            keys: self.keys.clone(),
            servers: vec![self.api_address()],
            server_name: Some(self.name.clone()).filter(|name| name != UNNAMED && check_name(name).is_ok()),
            network: self.network.clone(),
        }
    }

    /// Returns `host:port` of this server's API server.
    pub fn api_address(&self) -> String {
        SocketAddr::new(self.address, self.api_port()).to_string()
    }

    fn api_port(&self) -> u16 {
        let port = self.listen.first().and_then(|listen| listen.rsplit_once(':'));
        port.and_then(|(_, port)| port.parse().ok()).unwrap_or(API_PORT)
    }

    pub fn scheduler(&self) -> Scheduler {
        Scheduler {
            client: self.api_client(),
            scheduling: self.scheduling.clone(),
        }
    }

    pub fn controllers(&self) -> Controllers {
        Controllers {
            virtual_ip: self.virtual_ip.virtual_ip.map(|ip| (ip, self.api_port()).into()),
            client: self.api_client(),
            monitoring: self.monitoring.clone(),
            controllers: controllers::Selection::default(),
            leader_elect: None,
            job_backoff: None,
            pod_gc_delay: None,
        }
    }

    /// Returns the names and addresses that all API servers share: `--endpoint` and the virtual IP.
    pub fn shared_endpoints(&self) -> Vec<String> {
        let address = self.virtual_ip.virtual_ip.map(|address| address.to_string());
        let address = address.filter(|address| !self.endpoints.contains(address));
        self.endpoints.iter().cloned().chain(address).collect()
    }

    /// Returns the shared endpoints and this server's external address.
    pub fn all_endpoints(&self) -> Vec<String> {
        let mut all = self.shared_endpoints();
        let external = self.nat.external_address.map(|address| address.to_string());
        all.extend(external.filter(|address| !all.contains(address)));
        all
    }

    /// Returns the names and addresses that this server's certificates must cover.
    pub fn names(&self) -> anyhow::Result<Names> {
        Ok(Names {
            own: [self.address.to_string()]
                .into_iter()
                .chain(self.all_endpoints())
                .collect(),
            service: self.network.api()?,
            domain: self.network.cluster_domain.clone(),
        })
    }

    /// Returns the components for which this machine needs certificates.
    pub fn holders(&self) -> &'static [Holder] {
        if self.store_only {
            &STORE_HOLDERS
        } else {
            &SERVER_HOLDERS
        }
    }

    /// Returns the listen addresses with this server's IP address replaced by `address`.
    pub fn listen_at(&self, address: IpAddr) -> Vec<String> {
        let moved = |listen: &String| match listen.parse::<SocketAddr>() {
            Ok(socket) if socket.ip() == self.address => SocketAddr::new(address, socket.port()).to_string(),
            _ => listen.clone(),
        };
        self.listen.iter().map(moved).collect()
    }

    /// Returns the name and address of every server. Without `--member`, that is only this server.
    fn all_members(&self) -> anyhow::Result<Vec<(String, String)>> {
        if self.members.is_empty() {
            return Ok(vec![(self.name.clone(), self.address.to_string())]);
        }
        let mut members = Vec::new();
        for member in &self.members {
            let (name, address) = member
                .split_once('=')
                .filter(|(_, address)| !address.is_empty())
                .with_context(|| format!("--member {member}: expected NAME=ADDRESS"))?;
            members.push((name.to_owned(), address.to_owned()));
        }
        let Some((_, address)) = members.iter().find(|(name, _)| *name == self.name) else {
            bail!(
                "--name is {}, but no --member has that name; this server must be one of the members",
                self.name
            );
        };
        // Only IP addresses are compared. The store resolves host names itself.
        if address
            .parse::<IpAddr>()
            .is_ok_and(|address| address != self.address)
        {
            bail!(
                "--member says that the address of {} is {address}, but --address says {}",
                self.name,
                self.address
            );
        }
        Ok(members)
    }
}

impl ExternalStore {
    /// Returns `host:port` of every member.
    pub fn endpoints(&self) -> Vec<String> {
        let host = |url: &String| members::host_and_port(url).to_owned();
        self.urls.iter().map(host).collect()
    }

    /// Whether this external store uses certificates from the cluster's own store CA, and not
    /// from a third party's.
    pub fn is_ours(&self) -> bool {
        !self.is_plain() && self.store_ca.is_none()
    }

    pub fn is_plain(&self) -> bool {
        self.urls.iter().any(|url| url.starts_with("http://"))
    }
}
