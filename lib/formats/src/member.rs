//! The members of a store, as servers and backups record them.

use proto::etcdserverpb::Member;
use serde::{Deserialize, Serialize};

/// Name prefix of members that run on dedicated machines.
pub const DEDICATED: &str = "store/";

/// Returns `host:port` of a member's URL, whose scheme is optional.
pub fn host_and_port(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_end_matches('/')
}

/// A member in the saved list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMember {
    /// The member id, or `None` if the saved list has no ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
}

impl KnownMember {
    /// Returns the member's client address as `host:port`, or `None` if the member has never started.
    pub fn endpoint(&self) -> Option<String> {
        let url = self.client_urls.first()?;
        Some(
            url.split_once("://")
                .map_or(url.as_str(), |(_, rest)| rest)
                .to_owned(),
        )
    }

    pub fn is_dedicated(&self) -> bool {
        self.name.starts_with(DEDICATED)
    }
}

impl From<&Member> for KnownMember {
    fn from(member: &Member) -> Self {
        Self {
            id: Some(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
            client_urls: member.client_ur_ls.clone(),
        }
    }
}
