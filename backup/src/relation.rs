//! Decides whether a restored cluster takes the original's place, or is a copy.

use crate::archive::Contents;
use crate::inspect;
use crate::objects;
use apiserver_server::Codec;
use apiserver_server::store_health::{MACHINES, host};
use futures::future::join_all;
use std::fs::File;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;
use trireme_formats::identity::Relation;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What ties a machine to the cluster that saved a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    /// It is one of that cluster's machines.
    Member,
    /// It has only that cluster's keys, as does a copy whose restore made no new ones.
    Keys,
    /// It has the address of one of its servers.
    Address,
    /// Its endpoint leads here.
    Endpoint,
    None,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "this machine belongs to the cluster that saved the backup, and a copy here would use its volumes; choose \
         another machine"
    )]
    CopyOnMember,
    #[error(
        "this machine has the keys of the cluster that saved the backup, but the backup doesn't know it. Add \
         --take-over to replace that cluster, or --copy to rehearse"
    )]
    Unclear,
}

/// Returns the relation, and the reason for it.
pub fn decide(asked: Option<Relation>, tie: Tie) -> Result<(Relation, &'static str), Refusal> {
    use Relation::{Copy, Successor};
    Ok(match (asked, tie) {
        (Some(Copy), Tie::Member) => return Err(Refusal::CopyOnMember),
        (None, Tie::Keys) => return Err(Refusal::Unclear),
        (Some(asked), _) => (asked, "you asked for that"),
        (None, Tie::Member) => (Successor, "this machine belongs to it"),
        (None, Tie::Address) => (Successor, "this machine has the address of one of its servers"),
        (None, Tie::Endpoint) => (Successor, "this machine has its endpoint"),
        (None, Tie::None) => (Copy, "this machine has none of its servers' addresses"),
    })
}

/// Where a cluster's machines were when it saved a backup.
pub struct Addresses {
    pub servers: Vec<IpAddr>,
    pub nodes: Vec<IpAddr>,
    endpoints: Vec<String>,
}

impl Addresses {
    /// `address` and `endpoints` are those of the server that saved the backup.
    pub fn from_backup(
        contents: &Contents,
        address: Option<IpAddr>,
        endpoints: Vec<String>,
        snapshot: &File,
        codec: &Codec,
    ) -> anyhow::Result<Self> {
        let urls = contents.about.members.iter().flat_map(|member| &member.peer_urls);
        let mut servers: Vec<_> = urls.filter_map(|url| host(url).parse().ok()).collect();
        servers.extend(address);
        let mut nodes = Vec::new();
        inspect::scan(snapshot, &mut |key, value| {
            servers.extend(
                key.strip_prefix(MACHINES)
                    .and_then(|rest| rest.parse::<IpAddr>().ok()),
            );
            if key.starts_with(objects::NODES)
                && let Some(node) = objects::decode(codec, key, value)
            {
                let addresses = objects::addresses(&node);
                nodes.extend(addresses);
            }
        })?;
        servers.sort();
        servers.dedup();
        Ok(Self {
            servers,
            nodes,
            endpoints,
        })
    }

    /// Returns the tie of a machine that isn't a member. `endpoints` are those on its command line.
    pub async fn tie(&self, address: IpAddr, endpoints: &[String]) -> Tie {
        if self.servers.contains(&address) {
            return Tie::Address;
        }
        // Every machine has these.
        let is_local =
            |name: &str| name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let leads_here = self
            .endpoints
            .iter()
            .filter(|name| !is_local(name))
            .map(|name| async move {
                endpoints.contains(name) || {
                    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0))).await;
                    found
                        .into_iter()
                        .flatten()
                        .flatten()
                        .any(|found| found.ip() == address)
                }
            });
        if join_all(leads_here).await.contains(&true) {
            Tie::Endpoint
        } else {
            Tie::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Relation::{Copy, Successor};

    #[tokio::test]
    async fn only_a_deliberate_step_takes_the_place_of_the_original() {
        let ip = |last| IpAddr::from([192, 0, 2, last]);
        let addresses = Addresses {
            servers: vec![ip(1)],
            nodes: vec![ip(2)],
            endpoints: vec!["192.0.2.3".to_owned(), "localhost".to_owned()],
        };
        for (address, endpoint, asked, expected) in [
            (1, "other", None, Successor),
            (1, "other", Some(Copy), Copy),
            (2, "other", None, Copy),
            (3, "other", None, Successor),
            (4, "localhost", None, Copy),
            (4, "192.0.2.3", None, Successor),
            (4, "other", Some(Successor), Successor),
        ] {
            let tie = addresses.tie(ip(address), &[endpoint.to_owned()]).await;
            assert_eq!(decide(asked, tie).unwrap().0, expected, "{address} {endpoint}");
        }
        assert_eq!(decide(Some(Copy), Tie::Member), Err(Refusal::CopyOnMember));
        assert_eq!(decide(None, Tie::Keys), Err(Refusal::Unclear));
    }
}
