//! Checks the API servers, including those that are down and only known from their machine records.

use super::Part;
use crate::access::Access;
use apiserver_server::store_health::{Machine, StoreHealth, host};
use futures::future::join_all;
use std::time::Duration;
use tokio::time::timeout;
use trireme_client::status::answers;
use trireme_config::flags::Location;
use trireme_host::output::explain;

/// The timeout for a server that isn't among the endpoints, and whose store member has just
/// failed to respond.
const UNLISTED_SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Queries the endpoints of the `kubernetes` Service concurrently.
pub(super) async fn probe_listed(access: &Access) -> anyhow::Result<Vec<Part>> {
    let listed = access.api_servers().await?;
    let part = async |address: &String| Part::new(address.clone(), send_probe(access, address).await);
    Ok(join_all(listed.iter().map(part)).await)
}

/// Adds the machines' records to the `listed` servers, and queries the servers that only have a record.
pub(super) async fn complete(access: &Access, listed: &[Part], store: Option<&StoreHealth>) -> Vec<Part> {
    let machines = store.map_or(&[][..], |store| &store.machines);
    let members = store.map_or(&[][..], |store| &store.members);
    let recorded = async |machine: &Machine| {
        let address = machine.api.as_ref()?;
        let is_silent = members.iter().any(|member| {
            member.peer.as_ref() == Some(&machine.address)
                && member.healthy == Some(false)
                && member.version.is_none()
        });
        let said = match listed.iter().find(|part| part.name == *address) {
            Some(part) => part.message.clone().map_or(Ok(()), Err),
            None if is_silent => timeout(UNLISTED_SERVER_TIMEOUT, send_probe(access, address))
                .await
                .unwrap_or_else(|_| Err("doesn't answer".to_owned())),
            None => send_probe(access, address).await,
        };
        Some(Part {
            machine: Some(machine.name.clone()),
            release: Some(machine.release.clone()),
            place: Location::from(machine),
            ..Part::new(address.clone(), said)
        })
    };
    let mut parts: Vec<Part> = join_all(machines.iter().map(recorded))
        .await
        .into_iter()
        .flatten()
        .collect();
    let mut others = listed.to_vec();
    others.retain(|other| parts.iter().all(|part| host(&part.name) != host(&other.name)));
    parts.extend(others);
    parts.sort_by(|a, b| (&a.machine, &a.name).cmp(&(&b.machine, &b.name)));
    parts
}

async fn send_probe(access: &Access, address: &str) -> Result<(), String> {
    let client = access.client_of(address).map_err(|error| explain(&error))?;
    answers(&client).await
}
