//! Syncs the endpoints with the store's member list, so that an API server uses members that joined after its
//! start and drops removed ones.
//!
//! - Members are reached at the addresses that they advertise. Learners don't serve, so they are left out.
//! - A configured endpoint is used until its member is removed, even if the member advertises other
//!   addresses: these may not be reachable from this machine.

use super::endpoints::Endpoint;
use super::{StoreClient, StoreError};
use futures::future::join_all;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The interval between requests for the member list.
/// The first request and retries wait only `FIRST_INTERVAL`.
const INTERVAL: Duration = Duration::from_secs(5);
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// How long an endpoint may take to identify its member.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// Updates the endpoints from the store's member list until dropped.
pub(crate) async fn sync_members(store: &StoreClient) {
    let configured = store.endpoints.members();
    let mut ids = BTreeMap::new();
    let mut pause = FIRST_INTERVAL;
    loop {
        sleep(pause).await;
        pause = INTERVAL;
        match list_addresses(store, &configured, &mut ids).await {
            Ok(addresses) => store.endpoints.replace(&addresses),
            Err(error) => {
                pause = FIRST_INTERVAL;
                tracing::debug!(%error, "failed to list the store's members; retrying");
            }
        }
    }
}

/// Lists the members and returns the addresses to use.
/// `ids` maps each configured endpoint to its member ID, once that is known.
async fn list_addresses(
    store: &StoreClient,
    configured: &[Arc<Endpoint>],
    ids: &mut BTreeMap<String, u64>,
) -> Result<Vec<String>, StoreError> {
    let listed = store.endpoints.attempt(|channel, _| async move {
        // The list must be linearizable, because a partitioned member may have an old one.
        let request = MemberListRequest { linearizable: true };
        ClusterClient::new(channel).member_list(request).await
    });
    let mut members = listed.await?.members;
    members.retain(|member| !member.is_learner);
    let cluster = store.endpoints.cluster();
    let scheme = if store.endpoints.has_tls() {
        "https://"
    } else {
        "http://"
    };
    let advertised: Vec<(u64, &str)> = members
        .iter()
        .filter_map(|member| Some((member.id, advertised(member, scheme)?)))
        .collect();
    let probes = configured
        .iter()
        .map(|endpoint| identify(endpoint, &advertised, cluster));
    for (endpoint, id) in configured.iter().zip(join_all(probes).await) {
        if let Some(id) = id {
            ids.insert(endpoint.address.clone(), id);
        }
    }
    let configured: Vec<(&str, Option<u64>)> = configured
        .iter()
        .map(|endpoint| (endpoint.address.as_str(), ids.get(&endpoint.address).copied()))
        .collect();
    Ok(addresses(&configured, &advertised))
}

/// Returns a member's client address as `host:port`, or `None` if it was never started or has no
/// URL with `scheme`.
fn advertised<'a>(member: &'a Member, scheme: &str) -> Option<&'a str> {
    let mut urls = member.client_ur_ls.iter();
    let address = urls.find_map(|url| url.strip_prefix(scheme))?;
    Some(address.trim_end_matches('/'))
}

/// Returns the ID of the member at this endpoint, or `None` if it doesn't respond or belongs to
/// another cluster.
async fn identify(endpoint: &Endpoint, advertised: &[(u64, &str)], cluster: Option<u64>) -> Option<u64> {
    let known = advertised
        .iter()
        .find(|(_, address)| *address == endpoint.address);
    if let Some((id, _)) = known {
        return Some(*id);
    }
    let mut client = MaintenanceClient::new(endpoint.channel.clone());
    let status = timeout(IDENTIFY_TIMEOUT, client.status(StatusRequest {}))
        .await
        .ok()?
        .ok()?;
    let header = status.into_inner().header?;
    (Some(header.cluster_id) == cluster).then_some(header.member_id)
}

/// Returns the configured endpoints except those of removed members, followed by the addresses of
/// the other members.
fn addresses(configured: &[(&str, Option<u64>)], advertised: &[(u64, &str)]) -> Vec<String> {
    let is_listed = |id: u64| advertised.iter().any(|(listed, _)| *listed == id);
    let mut used = Vec::new();
    let mut addresses = Vec::new();
    for (address, id) in configured {
        if id.is_none_or(is_listed) {
            used.extend(*id);
            addresses.push((*address).to_owned());
        }
    }
    let others = advertised.iter().filter(|(id, _)| !used.contains(id));
    addresses.extend(others.map(|(_, address)| (*address).to_owned()));
    addresses
}

#[cfg(test)]
mod tests {
    use super::{addresses, advertised};
    use proto::etcdserverpb::Member;

    #[test]
    fn members_that_join_are_added_and_those_that_leave_are_dropped() {
        let configured = [("a:1", Some(1)), ("b:1", Some(2))];
        let listed = [(1, "a:1"), (2, "b:1"), (3, "c:1")];
        assert_eq!(addresses(&configured, &listed), ["a:1", "b:1", "c:1"]);
        assert_eq!(addresses(&configured, &listed[1..]), ["b:1", "c:1"]);
        assert_eq!(addresses(&configured, &listed[2..]), ["c:1"]);
    }

    #[test]
    fn an_endpoint_is_kept_under_the_name_that_it_was_configured_with() {
        let listed = [(1, "localhost:1"), (2, "b:1")];
        assert_eq!(
            addresses(&[("a.example:1", Some(1))], &listed),
            ["a.example:1", "b:1"]
        );
        // This endpoint has never responded, so its member ID is unknown.
        assert_eq!(
            addresses(&[("a.example:1", None)], &listed),
            ["a.example:1", "localhost:1", "b:1"]
        );
    }

    #[test]
    fn members_are_reached_as_the_server_is_configured_to() {
        let member = |urls: &[&str]| Member {
            client_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..Member::default()
        };
        let both = member(&["http://a:1", "https://a:2/"]);
        assert_eq!(advertised(&both, "https://"), Some("a:2"));
        assert_eq!(advertised(&both, "http://"), Some("a:1"));
        assert_eq!(advertised(&member(&[]), "https://"), None);
    }
}
