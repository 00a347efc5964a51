//! The store keys that mark the API server's replicas as live, and what they tell about each.

use crate::state::State;
use apiserver_core::ApiError;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub(crate) const PREFIX: &str = "/registry/masterleases/";

/// The version of a [`Record`]. Replicas of 0.4.0 write 2, and ignore erasures of the history.
pub(crate) const VERSION: u32 = 3;

/// The value of the store key that marks a replica as live.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) version: u32,
    /// The replica's memory budget in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<u64>,
}

/// Whether all live replicas erase their history on request.
pub(crate) async fn all_replicas_erase(state: &State) -> Result<bool, ApiError> {
    let end = crate::store::layout::prefix_end(PREFIX);
    let replicas = state.store.list(PREFIX.as_bytes(), &end, 0, 0).await?.items;
    let own = own_key(state).unwrap_or_default();
    let erases =
        |value: &[u8]| serde_json::from_slice(value).is_ok_and(|record: Record| record.version >= VERSION);
    Ok(replicas
        .iter()
        .all(|replica| replica.key == own || erases(&replica.value)))
}

/// Returns this replica's store key. Returns `None` if pods can't reach the replica's address,
/// which is then not listed.
pub(crate) fn own_key(state: &State) -> Option<String> {
    let ip: IpAddr = state.config.advertise_address.parse().ok()?;
    if ip.is_loopback() || ip.is_unspecified() {
        return None;
    }
    Some(format!(
        "{PREFIX}{ip}|{}",
        state.config.advertise_port.unwrap_or(6443)
    ))
}
