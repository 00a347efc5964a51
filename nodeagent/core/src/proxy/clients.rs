//! Carries session affinity over a rewrite of the table. Only the kernel knows which client has which endpoint.

use super::frame::TABLE;

/// A map from clients to their endpoints.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientMap {
    pub(super) ip: &'static str,
    pub(super) name: String,
}

impl ClientMap {
    /// Returns the `nft` command that lists the map.
    pub fn query(&self) -> String {
        format!("list map {} {TABLE} {}", self.ip, self.name)
    }

    /// Returns the statement that adds the clients of a listing again, each with its remaining time. Returns `None` if
    /// there are none.
    pub fn restoration(&self, listing: &str) -> Option<String> {
        let (_, rest) = listing.split_once("elements = {")?;
        let (elements, _) = rest.split_once('}')?;
        Some(format!(
            "add element {} {TABLE} {} {{{elements}}}\n",
            self.ip, self.name
        ))
    }
}
