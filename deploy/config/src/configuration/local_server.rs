//! Tells an agent which addresses the server on its machine needs, so that no Service or Node takes them.

use super::API_PORT;
use crate::machine::{self, Part};
use crate::members;
use crate::pki::Pki;
use crate::saved::server_of;
use nodeagent_server::LocalServer;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use trireme_host::files;

/// The directory with the machine's keys and configuration.
#[derive(Debug)]
pub(super) struct ServerFiles(pub PathBuf);

impl LocalServer for ServerFiles {
    fn endpoints(&self) -> Vec<String> {
        self.read().unwrap_or_else(|error| {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to read the addresses of this machine's server"
            );
            Vec::new()
        })
    }
}

impl ServerFiles {
    fn read(&self) -> anyhow::Result<Vec<String>> {
        let file = machine::config(&self.0, Part::Server);
        if !file.try_exists()? {
            // A server that is started with flags has its addresses in its certificate. A worker has none.
            let names = Pki::new(&self.0).api_server_names().unwrap_or_default();
            let addresses = names.iter().filter_map(|name| name.parse::<IpAddr>().ok());
            return Ok(addresses
                .map(|address| SocketAddr::new(address, API_PORT).to_string())
                .collect());
        }
        let server = server_of(&files::read(&file)?)?;
        let own: SocketAddr = server.api_address().parse()?;
        let mut endpoints = server.store_endpoints(&members::known(&self.0)?);
        endpoints.push(own.to_string());
        endpoints.extend(
            server
                .shared_endpoints()
                .iter()
                .map(|host| format!("{host}:{}", own.port())),
        );
        Ok(endpoints)
    }
}

#[cfg(test)]
mod tests {
    use super::{LocalServer as _, Part, ServerFiles, machine};

    #[test]
    fn an_agent_knows_the_store_and_the_virtual_ip_of_the_server_beside_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = ServerFiles(directory.path().into());
        assert!(files.endpoints().is_empty());
        let text = "pki: /keys\naddress: 10.0.0.1\nlisten: ['0.0.0.0:8443']\nvirtual-ip: 10.0.0.100\n\
            store: ['http://10.7.0.1:4001']\n";
        std::fs::write(machine::config(&files.0, Part::Server), text).expect("a file");
        assert_eq!(
            files.endpoints(),
            ["10.7.0.1:4001", "10.0.0.1:8443", "10.0.0.100:8443"]
        );
    }
}
