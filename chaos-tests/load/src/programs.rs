//! The programs of a side.

use results::{Side, version_of};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use test_harness::{Daemons, StoreMember};

pub enum Programs {
    Trireme(PathBuf),
    Upstream {
        etcd: PathBuf,
        /// The other programs of Kubernetes are in its directory.
        kube_apiserver: Option<PathBuf>,
    },
}

/// What a round starts its servers from. The paths of programs are absolute.
pub struct Setup<'a> {
    pub side: &'a Programs,
    /// The build that creates keys and certificates for upstream's programs.
    pub trireme: &'a Path,
    /// kube-apiserver, if it is the peer.
    pub stock: Option<&'a Path>,
    /// The parent of the servers' temporary directory.
    pub directory: &'a Path,
}

impl Programs {
    pub fn describe(&self) -> anyhow::Result<Side> {
        Ok(match self {
            Self::Trireme(binary) => Side::trireme(binary)?,
            Self::Upstream {
                etcd,
                kube_apiserver: None,
            } => Side {
                name: "etcd".to_owned(),
                version: version_of(etcd)?,
            },
            Self::Upstream {
                etcd,
                kube_apiserver: Some(server),
            } => Side {
                name: "Kubernetes".to_owned(),
                version: format!("{} with etcd {}", version_of(server)?, version_of(etcd)?),
            },
        })
    }

    /// Starts a store member for each client port. Its peers reach it at the next port.
    pub fn spawn_store(&self, servers: &mut Daemons, ports: &[u16]) -> anyhow::Result<()> {
        ports
            .iter()
            .try_for_each(|port| self.spawn_member(servers, ports, *port))
    }

    /// Starts one of those members.
    pub fn spawn_member(&self, servers: &mut Daemons, ports: &[u16], port: u16) -> anyhow::Result<()> {
        let member = |port: &u16| StoreMember {
            name: format!("store-{port}"),
            address: (Ipv4Addr::LOCALHOST, *port).into(),
            peer_port: port + 1,
            data: format!("store-{port}"),
        };
        let (program, mut args) = match self {
            Self::Trireme(binary) => (binary, vec!["kvstore".to_owned()]),
            Self::Upstream { etcd, .. } => (etcd, Vec::new()),
        };
        let own = member(&port);
        args.extend(own.flags("http", &ports.iter().map(member).collect::<Vec<_>>()));
        args.push("--quota-backend-bytes=17000000000".to_owned());
        servers.spawn(&own.name, program, args)
    }
}

pub fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// Parses a flag that names a file. Makes it absolute, because servers run in directories of their own.
pub fn existing(path: &str) -> std::io::Result<PathBuf> {
    std::fs::metadata(path).and_then(|_| std::path::absolute(path))
}
